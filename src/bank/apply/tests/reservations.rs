//! Reservations of numbered accounts.

use super::*;
use crate::bank::command::{AttemptKey, Deadline, Intent, hash_contents};
use crate::bank::{IncomingImage, KeyAnswer};
use crate::base::config::Rules;
use crate::base::config::rules::HIGHEST_LEVEL;

const DONE: TxnStatus = TxnStatus::Keyed(KeyAnswer::Done);
const TAKEN: TxnStatus = TxnStatus::Keyed(KeyAnswer::Taken);
const GONE: TxnStatus = TxnStatus::Keyed(KeyAnswer::Gone);
const HOLD: Intent<Deadline> = Intent::Hold(Deadline(1000));

struct Reserver {
    log: Log,
    session: Session,
    seq: u64,
    until: u64,
}

impl Reserver {
    fn new() -> Reserver {
        let (mut log, session) = Log::new();
        log.put(|out| command::put_level(out, Rules { level: 2, locks: Locks::Shared }, ""));
        Reserver { log, session, seq: 0, until: u64::MAX }
    }

    /// Applies one more attempt under the only key.
    fn attempt(&mut self, intent: Intent<Deadline>, transfer: Transfer) -> TxnStatus {
        self.attempt_all(intent, &[transfer])
    }

    /// Applies a void or a cancellation.
    fn attempt_on_key(&mut self, intent: Intent<Deadline>) -> TxnStatus {
        self.attempt_all(intent, &[])
    }

    fn attempt_all(&mut self, intent: Intent<Deadline>, all: &[Transfer]) -> TxnStatus {
        self.seq += 1;
        let account = all.first().map_or(AccountId(1), |first| first.from);
        let contents = hash_contents(all);
        let key = AttemptKey { account, text: b"a", contents, until: self.until, intent };
        let shards =
            if all.iter().any(|t| t.to.0 > 4) && !intent.is_local() { &BOTH[..] } else { &BOTH[..1] };
        let id = TxnId { session: self.session, seq: self.seq };
        let own: Vec<Transfer> = all.iter().copied().filter(|t| t.from.0.min(t.to.0) <= 4).collect();
        self.log.put(|out| command::put_transaction(out, id, shards, &own, None, Some(key)))[0]
    }

    fn upgrade(&mut self) {
        self.log.put(|out| command::put_level(out, Rules { level: HIGHEST_LEVEL, locks: Locks::Shared }, ""));
    }

    fn outcome(&mut self, commit: bool) {
        assert_eq!(self.log.outcome(self.session, self.seq, commit), TxnStatus::Done);
    }

    fn clock(&mut self, now: u64) {
        self.log.put(|out| command::put_clock(out, now, 0));
    }

    /// Returns the balances of the accounts 1 and 2, the money reserved on account 1, and the
    /// shard's total.
    fn money(&self) -> (u64, u64, u64, u128) {
        let bank = &self.log.bank;
        (self.log.balance(1), self.log.balance(2), bank.reservations().of(AccountId(1)), bank.total())
    }
}

#[test]
fn reserved_money_goes_to_the_receiver_or_comes_back() {
    let mut bank = Reserver::new();
    assert_eq!(bank.attempt(HOLD, t(1, 2, 7)), DONE);
    assert_eq!((bank.attempt(HOLD, t(1, 2, 7)), bank.attempt(HOLD, t(1, 2, 6))), (DONE, TAKEN));
    assert_eq!(bank.money(), (3, 10, 7, 40));
    assert_eq!(bank.attempt(Intent::Pay, t(1, 2, 7)), TAKEN);
    // A `POST` may neither move more money than was reserved, nor pay another receiver.
    assert_eq!(
        (bank.attempt(Intent::Post, t(1, 2, 8)), bank.attempt(Intent::Post, t(1, 3, 7))),
        (TAKEN, TAKEN)
    );
    assert_eq!(bank.attempt(Intent::Post, t(1, 2, 5)), TxnStatus::Committed);
    assert_eq!((bank.money(), bank.log.committed[0].transfer), ((5, 15, 0, 40), t(1, 2, 5)));
    assert_eq!((bank.attempt(Intent::Post, t(1, 2, 5)), bank.attempt_on_key(Intent::Void)), (DONE, TAKEN));
    assert_eq!(bank.attempt(HOLD, t(1, 2, 5)), TAKEN, "nothing is reserved");
    assert_eq!(bank.money(), (5, 15, 0, 40));

    let mut bank = Reserver::new();
    assert_eq!((bank.attempt_on_key(Intent::Void), bank.attempt(Intent::Post, t(1, 2, 7))), (GONE, GONE));
    assert_eq!(bank.attempt(HOLD, t(1, 2, 11)), TxnStatus::Aborted(Reason::InsufficientBalance));
    assert_eq!((bank.attempt(HOLD, t(1, 2, 10)), bank.attempt_on_key(Intent::Void)), (DONE, DONE));
    assert_eq!((bank.attempt_on_key(Intent::Void), bank.attempt(Intent::Post, t(1, 2, 7))), (DONE, GONE));
    assert_eq!(bank.attempt(HOLD, t(1, 2, 10)), TAKEN, "a late copy");
    assert_eq!(bank.money(), (10, 10, 0, 40));
}

/// A gateway was suspended with a request for an earlier reservation under the same key.
#[test]
fn late_requests_leave_a_new_reservation_alone() {
    let mut bank = Reserver::new();
    assert_eq!(bank.attempt(HOLD, t(1, 2, 7)), DONE);
    bank.clock(500);
    bank.until = 500;
    for (intent, all) in [(Intent::Void, &[][..]), (Intent::Post, &[t(1, 2, 7)])] {
        assert_eq!(bank.attempt_all(intent, all), TxnStatus::Keyed(KeyAnswer::Late));
    }
    assert_eq!(bank.money(), (3, 10, 7, 40));
}

/// Another attempt may have moved the money, and the key may be forgotten since.
#[test]
fn late_requests_learn_nothing() {
    let mut bank = Reserver::new();
    bank.clock(500);
    bank.until = 500;
    let newer = |bank: &mut Reserver, level| {
        bank.log.put(|out| command::put_level(out, Rules { level, locks: Locks::Shared }, ""));
        [bank.attempt_on_key(Intent::Void), bank.attempt(Intent::Post, t(1, 2, 7))]
    };
    // Servers with older rules decide as they always did.
    assert_eq!(newer(&mut bank, 2), [GONE; 2]);
    assert_eq!(newer(&mut bank, Feature::Growth.level()), [TxnStatus::Keyed(KeyAnswer::Late); 2]);
}

#[test]
fn money_comes_back_when_its_time_is_over() {
    let mut bank = Reserver::new();
    assert_eq!(bank.attempt(HOLD, t(1, 2, 7)), DONE);
    bank.clock(999);
    assert_eq!(bank.money(), (3, 10, 7, 40));
    bank.clock(1000);
    assert_eq!((bank.money(), bank.attempt(Intent::Post, t(1, 2, 7))), ((10, 10, 0, 40), GONE));
}

/// The deadline may pass while a transaction spends the reservation. Only the transaction's outcome
/// decides where the money goes.
#[test]
fn an_in_doubt_transaction_keeps_what_it_spends() {
    for (commit, after) in [(true, (4, 10, 0, 34)), (false, (10, 10, 0, 40))] {
        let mut bank = Reserver::new();
        assert_eq!(
            (bank.attempt(HOLD, t(1, 5, 7)), bank.attempt(Intent::Post, t(1, 5, 6))),
            (DONE, TxnStatus::Yes)
        );
        let post = bank.seq;
        for (intent, all) in [(Intent::Void, &[][..]), (Intent::Post, &[t(1, 5, 6)])] {
            assert_eq!(bank.attempt_all(intent, all), TxnStatus::Keyed(KeyAnswer::Pending));
        }
        bank.clock(5000);
        assert_eq!((bank.money(), bank.log.bank.is_locked(AccountId(1))), ((3, 10, 7, 40), true));
        bank.seq = post;
        bank.outcome(commit);
        assert_eq!((bank.money(), bank.log.bank.is_locked(AccountId(1))), (after, false));
    }
    // An abort before the deadline leaves the money reserved.
    let mut bank = Reserver::new();
    assert_eq!(
        (bank.attempt(HOLD, t(1, 5, 7)), bank.attempt(Intent::Post, t(1, 5, 6))),
        (DONE, TxnStatus::Yes)
    );
    bank.outcome(false);
    assert_eq!((bank.money(), bank.attempt(Intent::Post, t(1, 5, 7))), ((3, 10, 7, 40), TxnStatus::Yes));
}

/// The client may know already that the money is spent. It must not be told that the money is
/// reserved.
#[test]
fn every_request_waits_while_a_transaction_spends_the_reservation() {
    let mut bank = Reserver::new();
    bank.log.put(|out| command::put_level(out, Rules { level: HIGHEST_LEVEL, locks: Locks::Shared }, ""));
    assert_eq!(
        (bank.attempt(HOLD, t(1, 5, 7)), bank.attempt(Intent::Post, t(1, 5, 7))),
        (DONE, TxnStatus::Yes)
    );
    for intent in [HOLD, Intent::Pay, Intent::Post] {
        for amount in [7, 8] {
            assert_eq!(bank.attempt(intent, t(1, 5, amount)), TxnStatus::Keyed(KeyAnswer::Pending));
        }
    }
}

#[test]
fn a_cancelled_key_is_not_used_and_a_used_one_not_cancelled() {
    let mut bank = Reserver::new();
    assert_eq!(bank.attempt_on_key(Intent::Cancel), TxnStatus::Invalid, "these rules do not know it");
    bank.upgrade();
    assert_eq!([0; 2].map(|_| bank.attempt_on_key(Intent::Cancel)), [DONE; 2]);
    assert_eq!([Intent::Pay, HOLD, Intent::Post].map(|intent| bank.attempt(intent, t(1, 2, 1))), [GONE; 3]);
    assert_eq!(bank.money(), (10, 10, 0, 40));
    for intent in [Intent::Pay, HOLD] {
        let mut bank = Reserver::new();
        bank.upgrade();
        bank.attempt(intent, t(1, 2, 1));
        assert_eq!(bank.attempt_on_key(Intent::Cancel), TAKEN);
    }
}

#[test]
fn a_post_and_further_transfers_are_one_transaction() {
    let all = [t(1, 5, 4), t(1, 2, 5), t(5, 6, 1)];
    let mut bank = Reserver::new();
    assert_eq!(bank.attempt(HOLD, t(1, 5, 7)), DONE);
    assert_eq!(bank.attempt_all(Intent::Post, &all), TxnStatus::Invalid, "these rules do not know it");
    bank.upgrade();
    let too_much = [t(1, 5, 4), t(1, 2, 7)];
    assert_eq!(bank.attempt_all(Intent::Post, &too_much), TxnStatus::Aborted(Reason::InsufficientBalance));
    for (commit, money) in [(false, (3, 10, 7, 40)), (true, (1, 15, 0, 36))] {
        assert_eq!(bank.attempt_all(Intent::Post, &all), TxnStatus::Yes);
        let mut image = bank.log.bank.image(1 << 20);
        let mut incoming =
            IncomingImage::new(image.info(), &bank.log.bank.topology, D1).expect("a likely size");
        assert!(incoming.push(&image.next_piece()));
        assert_eq!(incoming.finish().as_ref(), Ok(&bank.log.bank));
        bank.outcome(commit);
        assert_eq!(bank.money(), money);
    }
    // The retry is compared with the transfer of the other shard, too.
    assert_eq!(
        [&all[..], &all[..2], &all[..1]].map(|all| bank.attempt_all(Intent::Post, all)),
        [DONE, TAKEN, TAKEN]
    );
}

/// Servers of all releases have to agree on such a block, although no coordinator sends it (P4).
#[test]
fn a_cancellation_concerns_the_account_in_its_record() {
    let mut bank = Reserver::new();
    bank.upgrade();
    let id = TxnId { session: bank.session, seq: 1 };
    let key = AttemptKey {
        account: AccountId(1),
        text: b"a",
        contents: 0,
        until: u64::MAX,
        intent: Intent::Cancel,
    };

    let statuses = bank.log.put(|out| {
        command::put_transaction(out, id, &BOTH[..1], &[], None, Some(key));
        let record = out.len() - size_of::<command::TransferRecord>();
        out[record] = 99;
    });
    assert_eq!(statuses[0], TxnStatus::Aborted(Reason::UnknownAccount));
}
