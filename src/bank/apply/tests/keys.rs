//! Transactions of numbered accounts with idempotency keys.

use super::*;
use crate::bank::KeyAnswer;
use crate::bank::command::{AttemptKey, Intent, hash_contents};
use crate::base::config::Rules;
use crate::base::config::rules::HIGHEST_LEVEL;

const DONE: TxnStatus = TxnStatus::Keyed(KeyAnswer::Done);
const LATE: TxnStatus = TxnStatus::Keyed(KeyAnswer::Late);

impl Log {
    /// Applies an attempt with `key` that is valid until the shard time `until`.
    fn keyed(&mut self, session: Session, seq: u64, key: &str, until: u64, transfer: Transfer) -> TxnStatus {
        let account = transfer.from;
        let contents = hash_contents(&[transfer]);
        let key = AttemptKey { account, text: key.as_bytes(), contents, until, intent: Intent::Pay };
        let id = TxnId { session, seq };
        let shards = if transfer.to.0 > 4 { &BOTH[..] } else { &BOTH[..1] };
        self.put(|out| command::put_transaction(out, id, shards, &[transfer], None, Some(key)))[0]
    }

    fn clock(&mut self, now: u64, forgotten: u64) {
        assert_eq!(self.put(|out| command::put_clock(out, now, forgotten)), [TxnStatus::Done]);
    }

    fn with_keys() -> (Log, Session) {
        let (mut log, session) = Log::new();
        log.put(|out| command::put_level(out, Rules { level: 2, locks: Locks::Shared }, ""));
        (log, session)
    }
}

#[test]
fn money_moves_once_under_a_key() {
    let (mut log, s) = Log::with_keys();
    assert_eq!(log.keyed(s, 1, "a", 1, t(1, 2, 3)), TxnStatus::Committed);
    assert_eq!(log.keyed(s, 2, "a", 1, t(1, 2, 3)), DONE);
    assert_eq!(log.keyed(s, 2, "a", 1, t(1, 2, 3)), DONE, "a repetition of the attempt");
    assert_eq!(log.keyed(s, 3, "a", 1, t(1, 2, 4)), TxnStatus::Keyed(KeyAnswer::Taken));
    assert_eq!([1, 2].map(|account| log.balance(account)), [7, 13]);
    // Each account has keys of its own.
    assert_eq!(log.keyed(s, 4, "a", 1, t(2, 1, 3)), TxnStatus::Committed);
}

#[test]
fn an_in_doubt_attempt_keeps_its_key_and_an_aborted_one_frees_it() {
    let (mut log, s) = Log::with_keys();
    assert_eq!(log.keyed(s, 1, "a", 1, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.keyed(s, 2, "a", 1, t(1, 5, 3)), TxnStatus::Keyed(KeyAnswer::Pending));
    assert_eq!(log.outcome(s, 1, false), TxnStatus::Done);
    assert_eq!(
        log.keyed(s, 2, "a", 1, t(1, 5, 3)),
        TxnStatus::Keyed(KeyAnswer::Pending),
        "it keeps its vote"
    );
    assert_eq!(log.keyed(s, 3, "a", 1, t(1, 5, 99)), TxnStatus::Aborted(Reason::InsufficientBalance));
    assert_eq!(log.keyed(s, 4, "a", 1, t(1, 5, 4)), TxnStatus::Yes, "the key stands for nothing yet");
    assert_eq!(log.outcome(s, 4, true), TxnStatus::Done);
    assert_eq!(log.keyed(s, 5, "a", 1, t(1, 5, 4)), DONE);
    assert_eq!(log.balance(1), 6);
}

/// An attempt that was on its way for longer than the key lives would otherwise pay again.
#[test]
fn a_shard_forgets_a_key_after_the_last_attempt() {
    let (mut log, s) = Log::with_keys();
    log.clock(100, 0);
    assert_eq!(log.keyed(s, 1, "a", 150, t(1, 2, 3)), TxnStatus::Committed);
    log.clock(200, 100);
    assert_eq!(log.keyed(s, 2, "a", 301, t(1, 2, 3)), DONE);
    log.clock(300, 101);
    assert_eq!(log.keyed(s, 3, "a", 300, t(1, 2, 3)), LATE);
    assert_eq!(log.balance(1), 7);
    assert_eq!(log.keyed(s, 4, "a", 301, t(1, 2, 3)), TxnStatus::Committed);
    // Time never goes back, whichever leader proposed it.
    log.clock(250, 0);
    assert_eq!(log.bank.keys().clock().now, 300);
}

/// Transactions in doubt are not forgotten, however old they are.
#[test]
fn the_clock_leaves_in_doubt_attempts_alone() {
    let (mut log, s) = Log::with_keys();
    assert_eq!(log.keyed(s, 1, "a", 1, t(1, 5, 3)), TxnStatus::Yes);
    for now in 1..200 {
        log.clock(now * 1000, now * 1000);
    }
    assert_eq!(log.keyed(s, 2, "a", u64::MAX, t(1, 5, 3)), TxnStatus::Keyed(KeyAnswer::Pending));
    log.outcome(s, 1, true);
    assert_eq!((log.bank.keys().table.len(), log.balance(1)), (1, 7));
    for now in 200..400 {
        log.clock(now * 1000, now * 1000);
    }
    assert!(log.bank.keys().table.is_empty());
}

/// The client has been told that another shard refused its transfer, and requests a smaller amount
/// through another coordinator. That request arrives before the abort.
#[test]
fn other_contents_wait_for_the_outcome_of_an_in_doubt_attempt() {
    let taken = TxnStatus::Keyed(KeyAnswer::Taken);
    for (commit, after) in [(false, TxnStatus::Yes), (true, taken)] {
        let (mut log, s) = Log::with_keys();
        assert_eq!(log.keyed(s, 1, "a", 1, t(1, 5, 3)), TxnStatus::Yes);
        log.put(|out| command::put_level(out, Rules { level: 3, locks: Locks::Shared }, ""));
        assert_eq!(log.keyed(s, 2, "a", 1, t(1, 5, 2)), taken, "old logs keep their meaning");
        log.put(|out| command::put_level(out, Rules { level: HIGHEST_LEVEL, locks: Locks::Shared }, ""));
        assert_eq!(log.keyed(s, 3, "a", 1, t(1, 5, 2)), TxnStatus::Keyed(KeyAnswer::Pending));
        log.outcome(s, 1, commit);
        assert_eq!(log.keyed(s, 4, "a", 1, t(1, 5, 2)), after);
    }
}
