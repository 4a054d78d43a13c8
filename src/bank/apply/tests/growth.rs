//! Adding numbered accounts to a bank (B5).

use super::*;
use crate::bank::IncomingImage;
use crate::base::config::Rules;

const UNKNOWN: TxnStatus = TxnStatus::Aborted(Reason::UnknownAccount);
/// The first account that growth adds to the second shard. The first shard gets 1024 accounts
/// before it.
const FAR: u64 = 8 + 1024 + 1;

impl Log {
    fn grow(&mut self, total: u64) -> TxnStatus {
        self.put(|out| command::put_grow(out, total))[0]
    }

    /// The first of two shards with four accounts each, where the bank may grow.
    fn that_may_grow() -> (Log, Session) {
        let (mut log, session) = Log::new();
        log.put(|out| command::put_level(out, Rules { level: 3, locks: Locks::Shared }, ""));
        (log, session)
    }
}

#[test]
fn later_accounts_begin_without_money_and_stay() {
    let (mut log, s) = Log::that_may_grow();
    assert_eq!((log.transfer(s, 1, t(1, 9, 4)), log.bank.balance(AccountId(9))), (UNKNOWN, None));
    for (total, own) in [(10, 6), (10, 6), (9, 6), (FAR, 4 + 1024), (FAR + 1024, 4 + 1024 + 1)] {
        assert_eq!((log.grow(total), log.bank.own_accounts()), (TxnStatus::Done, own), "{total}");
    }
    assert_eq!((log.bank.total_accounts(), log.balance(10), log.bank.total()), (FAR + 1024, 0, 40));
    assert_eq!(log.transfer(s, 2, t(1, 9, 4)), TxnStatus::Committed);
    assert_eq!(
        (log.transfer(s, 3, t(9, 10, 3)), log.balance(9), log.balance(10)),
        (TxnStatus::Committed, 1, 3)
    );
    assert_eq!(log.bank.balance(AccountId(FAR)), None, "it is in the other shard");
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
}

/// An existing account must not pay one that does not exist, because the money would be lost.
#[test]
fn each_shard_knows_its_own_accounts() {
    let (mut log, s) = Log::that_may_grow();
    let one = [D1];
    assert_eq!(log.transaction(s, 1, &one, &[t(1, 9, 4), t(1, 2, 1)]), UNKNOWN);
    assert_eq!(log.prepare(s, 2, t(1, 9, 4)), UNKNOWN, "no transfer across shards");
    // Only the other shard knows whether this account exists.
    assert_eq!((log.prepare(s, 3, t(1, FAR, 4)), log.prepare(s, 4, t(9, FAR, 4))), (TxnStatus::Yes, UNKNOWN));
    assert_eq!((log.outcome(s, 3, false), log.grow(9)), (TxnStatus::Done, TxnStatus::Done));
    assert_eq!(log.transaction(s, 5, &one, &[t(1, 9, 4), t(1, 2, 1)]), TxnStatus::Committed);
    assert_eq!(log.transaction(s, 6, &BOTH, &[t(9, FAR, 4), t(1, 2, 1)]), TxnStatus::Yes);
    assert_eq!((log.outcome(s, 6, true), log.balance(9), log.bank.total()), (TxnStatus::Done, 0, 36));
}

#[test]
fn older_rules_know_no_later_accounts() {
    let (mut log, s) = Log::new();
    log.put(|out| command::put_level(out, Rules { level: 2, locks: Locks::Shared }, ""));
    assert_eq!((log.grow(10), log.bank.own_accounts()), (TxnStatus::Invalid, 4));
    assert_eq!((log.prepare(s, 1, t(1, FAR, 4)), log.transfer(s, 2, t(1, 9, 4))), (UNKNOWN, UNKNOWN));
    log.put(|out| command::put_level(out, Rules { level: 3, locks: Locks::Shared }, ""));
    assert_eq!((log.grow(Topology::MAX_ACCOUNTS + 1), log.bank.own_accounts()), (TxnStatus::Invalid, 4));
}

#[test]
fn an_image_has_later_accounts() {
    let (mut log, s) = Log::that_may_grow();
    log.grow(8 + 300);
    for (seq, account) in [9, 132, 133, 134, 308].into_iter().enumerate() {
        assert_eq!(log.transfer(s, seq as u64 + 1, t(1, account, 1)), TxnStatus::Committed);
    }
    assert_eq!(log.prepare(s, 6, t(308, 5, 1)), TxnStatus::Yes);
    for piece_bytes in [8, 1024, 1 << 20] {
        let mut image = log.bank.image(piece_bytes);
        let mut incoming = IncomingImage::new(image.info(), &log.bank.topology, D1).expect("a possible size");
        while incoming.wanted().is_some() {
            assert!(incoming.push(&image.next_piece()));
        }
        assert_eq!(incoming.finish().as_ref(), Ok(&log.bank));
        assert_eq!(image.next_piece(), [0; 0]);
    }
}
