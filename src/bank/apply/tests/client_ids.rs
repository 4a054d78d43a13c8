//! Transactions with client-chosen ids: a register belongs to one id and one transfer (T1).

use super::*;
use crate::bank::command::with_client_id;
use crate::bank::{Incoming, client_id_window};

const REUSED: Status = Status::Aborted(Reason::IdReused);

impl Log {
    fn named_transfer(&mut self, session: Session, seq: u64, transfer: Transfer) -> Status {
        self.put(|out| with_client_id::put_transfers(out, one(session, seq), &[transfer]))[0]
    }

    fn prepare_with_client_id(&mut self, session: Session, seq: u64, transfer: Transfer) -> Status {
        self.put(|out| with_client_id::put_prepare(out, one(session, seq), BOTH, &[transfer]))[0]
    }

    fn outcome_with_client_id(
        &mut self,
        session: Session,
        seq: u64,
        transfer: Transfer,
        commit: bool,
    ) -> Status {
        self.put(|out| {
            with_client_id::put_outcome(out, one(session, seq), &[u8::from(commit)], &[transfer.into()])
        })[0]
    }

    fn fence_with_client_id(&mut self, session: Session, seq: u64, transfer: Transfer) -> Status {
        self.put(|out| with_client_id::put_fence(out, one(session, seq), &[transfer.into()]))[0]
    }
}

#[test]
fn the_same_transfer_again_is_answered_from_the_record() {
    let (mut log, s) = Log::new();
    for _ in 0..2 {
        assert_eq!(log.named_transfer(s, 1, t(1, 2, 3)), Status::Committed);
        assert_eq!(log.named_transfer(s, 2, t(1, 2, 30)), Status::Aborted(Reason::InsufficientBalance));
    }
    assert_eq!((log.balance(1), log.balance(2)), (7, 13));
}

/// Two servers execute two transfers with the same id. If the register of one transfer were
/// accepted as the vote on the other, money would leave one account and never reach another.
#[test]
fn another_transfer_under_the_same_id_is_a_no_and_changes_nothing() {
    let across = t(1, 5, 3);
    let other = t(2, 5, 4);
    let set: [fn(&mut Log, Session, Transfer) -> Status; 4] = [
        |log, s, t| log.prepare_with_client_id(s, 1, t),
        |log, s, t| log.fence_with_client_id(s, 1, t),
        |log, s, t| log.outcome_with_client_id(s, 1, t, false),
        |log, s, _| log.named_transfer(s, 1, self::t(1, 2, 3)),
    ];
    for (n, set) in set.into_iter().enumerate() {
        let (mut log, s) = Log::new();
        set(&mut log, s, across);
        let before = log.bank.sessions().status(TxnId { session: s, seq: 1 });
        let locks = log.bank.locks().clone();
        assert!(before.is_some());
        let balances = [1, 2].map(|account| log.balance(account));
        assert_eq!(log.prepare_with_client_id(s, 1, other), REUSED, "{n}");
        assert_eq!(log.fence_with_client_id(s, 1, other), REUSED);
        assert_eq!(log.named_transfer(s, 1, t(2, 3, 1)), REUSED);
        assert_eq!(
            log.outcome_with_client_id(s, 1, other, false),
            Status::Done,
            "an abort of what never was"
        );
        assert_eq!(log.outcome_with_client_id(s, 1, other, true), Status::Invalid);
        // The transactions of a coordinator's own session have no fingerprint.
        assert_eq!(log.prepare(s, 1, across), REUSED);
        assert_eq!(log.fence(s, 1), REUSED);
        assert_eq!(log.bank.sessions().status(TxnId { session: s, seq: 1 }), before);
        assert_eq!((log.bank.locks(), [1, 2].map(|account| log.balance(account))), (&locks, balances));
    }
}

#[test]
fn the_outcome_of_the_right_transfer_settles_it_and_its_name_stays() {
    let (mut log, s) = Log::new();
    assert_eq!(log.prepare_with_client_id(s, 1, t(1, 5, 3)), Status::Yes);
    assert!(log.bank.locks().iter().all(|(_, lock)| lock.name().is_some()));
    assert_eq!(log.outcome_with_client_id(s, 1, t(1, 5, 3), true), Status::Done);
    assert_eq!(log.balance(1), 7);
    assert_eq!(log.fence_with_client_id(s, 1, t(1, 5, 3)), Status::YesCommitted);
    // A recoverer of the other transfer must not read a commit here.
    assert_eq!(log.fence_with_client_id(s, 1, t(2, 5, 3)), REUSED);
    // Nor does the register of a transaction without a client-chosen id answer for one that has
    // such an id.
    assert_eq!(log.prepare(s, 2, t(1, 5, 3)), Status::Yes);
    assert_eq!(log.prepare_with_client_id(s, 2, t(1, 5, 3)), REUSED);
}

/// Fingerprints take memory, so the window for client-chosen ids is smaller.
#[test]
fn a_client_may_name_as_many_as_its_window_takes() {
    let (mut log, s) = Log::new();
    let last = client_id_window(SESSION_WINDOW);
    assert_eq!(log.named_transfer(s, last, t(1, 2, 1)), Status::Committed);
    assert_eq!(log.named_transfer(s, last + 1, t(1, 2, 1)), Status::Busy);
    assert_eq!(log.transfer(s, last + 1, t(1, 2, 1)), Status::Committed);
}

/// Low-water marks pass the finished transactions of a coordinator's session. If such a transaction
/// had a client-chosen id, another coordinator would read *forgotten* in one shard and a vote in
/// the other.
#[test]
fn only_what_was_opened_for_names_takes_them() {
    let (mut log, own) = Log::new();
    log.put(with_client_id::put_open);
    let BlockResult::Opened(clients) = log.effects.results[0] else { panic!("an open opens") };
    let mut touch = |session| log.put(|out| command::put_touch(out, session))[0];
    assert_eq!(touch(clients), Status::Done);
    let elsewhere = Session::new(ShardId(2), 1);
    for session in [own, Session::new(D1, 3), elsewhere] {
        assert_eq!(touch(session), Status::Expired, "{session}");
    }
    assert_eq!(log.bank.sessions().count(), 2, "nothing is taken up for that");
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
    log.close(clients);
    assert_eq!(log.put(|out| command::put_touch(out, clients)), [Status::Done]);
    assert_eq!(log.expire(clients, &[]), Status::Done);
    assert_eq!(log.put(|out| command::put_touch(out, clients)), [Status::Expired]);
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
}

/// Fingerprints are part of the state (P4): of its digest and of its image. They disappear with
/// their session.
#[test]
fn names_are_part_of_the_state() {
    let (mut log, s) = Log::new();
    let (mut other, _) = Log::new();
    log.named_transfer(s, 1, t(1, 2, 3));
    other.transfer(s, 1, t(1, 2, 3));
    assert_ne!(log.bank.digest(), other.bank.digest());
    log.prepare_with_client_id(s, 2, t(2, 5, 3));
    let mut image = log.bank.image(8);
    let mut incoming = Incoming::new(image.info(), &log.bank.topology, D1).expect("of this shard");
    while incoming.wanted().is_some() {
        assert!(incoming.push(&image.next_piece()));
    }
    let copy = incoming.finish().expect("the same state");
    assert_eq!(copy, log.bank);
    assert_eq!(copy.digest(), copy.compute_digest());

    log.outcome_with_client_id(s, 2, t(2, 5, 3), false);
    log.mark(s, 2);
    assert_eq!(log.bank.digest(), log.bank.compute_digest(), "a fingerprint was forgotten with its register");
    log.close(s);
    assert_eq!(log.expire(s, &[]), Status::Done);
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
    assert_eq!(log.fence_with_client_id(s, 1, t(1, 2, 3)), Status::Expired);
}
