//! Shared locks: transactions in progress on one account do not exclude each other.

use super::*;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Locks, Rules};

const SHARED: Rules = Rules { level: 1, locks: Locks::Shared };
const EXCLUSIVE: Rules = Rules { level: 1, locks: Locks::Exclusive };

fn change_rules(log: &mut Log, rules: Rules) -> TxnStatus {
    log.put(|out| command::put_level(out, rules, "0.2.0"))[0]
}

fn shared() -> (Log, Session) {
    let (mut log, session) = Log::new();
    assert_eq!(change_rules(&mut log, SHARED), TxnStatus::Done);
    (log, session)
}

/// A hundred payments to one merchant at the same time.
#[test]
fn credits_never_wait_for_each_other() {
    let (mut log, s) = shared();
    for seq in 1..=100 {
        assert_eq!(log.prepare(s, seq, t(5, 1, 2)), TxnStatus::Yes);
    }
    assert_eq!((log.balance(1), log.bank.locks().len()), (10, 100));
    for seq in 1..=100 {
        assert!(log.bank.is_locked(AccountId(1)));
        assert_eq!(log.outcome(s, seq, seq % 2 == 0), TxnStatus::Done);
    }
    assert_eq!((log.balance(1), log.bank.is_locked(AccountId(1))), (110, false));
}

/// If a prepared debit stayed in the available balance, both debits would get a YES, and one commit
/// would make the balance negative.
#[test]
fn a_debit_reserves_its_money() {
    let (mut log, s) = shared();
    assert_eq!(log.prepare(s, 1, t(1, 5, 6)), TxnStatus::Yes);
    assert_eq!(log.prepare(s, 2, t(1, 5, 6)), TxnStatus::Contended);
    assert_eq!(log.prepare(s, 3, t(1, 5, 4)), TxnStatus::Yes);
    assert_eq!((log.balance(1), log.bank.total()), (10, 40), "nothing is decided yet");
    assert_eq!(log.outcome(s, 1, false), TxnStatus::Done);
    assert_eq!(log.prepare(s, 4, t(1, 5, 6)), TxnStatus::Yes);
    assert_eq!((log.outcome(s, 3, true), log.outcome(s, 4, true)), (TxnStatus::Done, TxnStatus::Done));
    assert_eq!((log.balance(1), log.bank.total()), (0, 30));
}

/// The reason for a refusal says whether waiting can help.
#[test]
fn money_in_progress_tells_contention_from_a_lack_of_money() {
    let (mut log, s) = shared();
    assert_eq!(log.transfer(s, 1, t(1, 2, 11)), TxnStatus::Aborted(Reason::InsufficientBalance));
    assert_eq!(log.prepare(s, 2, t(5, 1, 5)), TxnStatus::Yes);
    assert_eq!(log.transfer(s, 3, t(1, 2, 15)), TxnStatus::Contended, "the credit may arrive");
    assert_eq!(log.transfer(s, 4, t(1, 2, 16)), TxnStatus::Aborted(Reason::InsufficientBalance));
    assert_eq!(log.transfer(s, 5, t(1, 2, 10)), TxnStatus::Committed, "beside the credit");
    assert_eq!(log.transfer(s, 3, t(1, 2, 15)), TxnStatus::Contended, "from its record");
    assert_eq!(log.outcome(s, 2, true), TxnStatus::Done);
    assert_eq!(log.transfer(s, 6, t(1, 2, 5)), TxnStatus::Committed);
    // Nobody has checked yet whether the payers have so much.
    for seq in 7..12 {
        assert_eq!(log.prepare(s, seq, t(5, 1, i64::MAX)), TxnStatus::Yes);
    }
    assert_eq!(log.transfer(s, 12, t(1, 2, i64::MAX)), TxnStatus::Contended);
}

#[test]
fn exclusive_locks_keep_everybody_else_away() {
    let (mut log, s) = Log::new();
    assert_eq!(change_rules(&mut log, EXCLUSIVE), TxnStatus::Done);
    assert_eq!(log.prepare(s, 1, t(1, 5, 3)), TxnStatus::Yes);
    let refused = TxnStatus::Aborted(Reason::LockContention);
    assert_eq!(log.prepare(s, 2, t(5, 1, 1)), refused);
    assert_eq!(log.transfer(s, 3, t(2, 1, 1)), refused);
    assert_eq!(log.outcome(s, 1, true), TxnStatus::Done);
    assert_eq!(log.transfer(s, 4, t(2, 1, 1)), TxnStatus::Committed);
    assert_eq!((log.balance(1), log.balance(2)), (8, 9));
}

/// A transaction may begin under other rules than those under which it ends.
#[test]
fn locks_outlive_a_change_of_the_rules() {
    for commit in [true, false] {
        let (mut log, s) = Log::new();
        assert_eq!(log.prepare(s, 1, t(1, 5, 3)), TxnStatus::Yes);
        assert_eq!(log.prepare(s, 2, t(5, 2, 3)), TxnStatus::Yes);
        assert_eq!(change_rules(&mut log, SHARED), TxnStatus::Done);
        assert_eq!((log.balance(1), log.bank.total()), (10, 40));
        assert_eq!(log.prepare(s, 3, t(1, 5, 8)), TxnStatus::Contended, "3 units are reserved");
        assert_eq!(log.prepare(s, 4, t(1, 5, 7)), TxnStatus::Yes);
        assert_eq!(change_rules(&mut log, EXCLUSIVE), TxnStatus::Done);
        assert_eq!(log.transfer(s, 5, t(3, 1, 1)), TxnStatus::Aborted(Reason::LockContention));
        for seq in [1, 2, 4] {
            assert_eq!(log.outcome(s, seq, commit), TxnStatus::Done);
        }
        let balances = if commit { (0, 13) } else { (10, 10) };
        assert_eq!((log.balance(1), log.balance(2)), balances);
        assert_eq!(log.bank.digest(), digest_anew(&log.bank));
    }
}

/// A leader of an earlier ballot may propose rules that are out of date.
#[test]
fn the_level_never_sinks_and_unknown_rules_stop_the_server() {
    let (mut log, _) = shared();
    let mut old = log.bank.clone();
    let newest = Rules { level: HIGHEST_LEVEL, locks: Locks::Shared };
    assert_eq!(change_rules(&mut log, newest), TxnStatus::Done);
    assert_eq!((change_rules(&mut log, SHARED), log.bank.rules()), (TxnStatus::Invalid, newest));

    let later = Rules { level: 99, locks: Locks::Shared };
    let mut bytes = Vec::new();
    let mut effects = SlotEffects::default();
    command::put_level(&mut bytes, later, "9.0.0");
    // The blocks after the new rules may be unreadable for this release.
    bytes.extend([0; 7]);
    old.apply(old.applied().next(), &Value(bytes.into()), &mut effects);
    let why = effects.newer_rules.expect("this server does not know level 99").to_string();
    assert!(why.contains("9.0.0"), "{why}");
}
