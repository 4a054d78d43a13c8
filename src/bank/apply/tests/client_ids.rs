//! Transactions with client-chosen ids: a register belongs to one id and one transfer (T1).

use super::*;
use crate::bank::command::with_client_id;
use crate::bank::{IncomingImage, client_id_window};

const REUSED: TxnStatus = TxnStatus::Aborted(Reason::IdReused);

impl Log {
    fn transfer_with_client_id(&mut self, session: Session, seq: u64, transfer: Transfer) -> TxnStatus {
        self.put(|out| with_client_id::put_transfers(out, one(session, seq), &[transfer]))[0]
    }

    fn prepare_with_client_id(&mut self, session: Session, seq: u64, transfer: Transfer) -> TxnStatus {
        self.put(|out| with_client_id::put_prepare(out, one(session, seq), BOTH, &[transfer]))[0]
    }

    fn outcome_with_client_id(
        &mut self,
        session: Session,
        seq: u64,
        transfer: Transfer,
        commit: bool,
    ) -> TxnStatus {
        self.put(|out| {
            with_client_id::put_outcome(out, one(session, seq), &[u8::from(commit)], &[transfer.into()])
        })[0]
    }

    fn fence_with_client_id(&mut self, session: Session, seq: u64, transfer: Transfer) -> TxnStatus {
        self.put(|out| with_client_id::put_fence(out, one(session, seq), &[transfer.into()]))[0]
    }
}

#[test]
fn the_same_transfer_again_is_answered_from_the_record() {
    let (mut log, s) = Log::new();
    for _ in 0..2 {
        assert_eq!(log.transfer_with_client_id(s, 1, t(1, 2, 3)), TxnStatus::Committed);
        assert_eq!(
            log.transfer_with_client_id(s, 2, t(1, 2, 30)),
            TxnStatus::Aborted(Reason::InsufficientBalance)
        );
    }
    assert_eq!((log.balance(1), log.balance(2)), (7, 13));
}

/// Two servers execute two transfers with the same id. If the register of one transfer were
/// accepted as the vote on the other, money would leave one account and never reach another.
#[test]
fn another_transfer_under_the_same_id_is_a_no_and_changes_nothing() {
    let across = t(1, 5, 3);
    let other = t(2, 5, 4);
    let set: [fn(&mut Log, Session, Transfer) -> TxnStatus; 4] = [
        |log, s, t| log.prepare_with_client_id(s, 1, t),
        |log, s, t| log.fence_with_client_id(s, 1, t),
        |log, s, t| log.outcome_with_client_id(s, 1, t, false),
        |log, s, _| log.transfer_with_client_id(s, 1, self::t(1, 2, 3)),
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
        assert_eq!(log.transfer_with_client_id(s, 1, t(2, 3, 1)), REUSED);
        assert_eq!(
            log.outcome_with_client_id(s, 1, other, false),
            TxnStatus::Done,
            "an abort of what never was"
        );
        assert_eq!(log.outcome_with_client_id(s, 1, other, true), TxnStatus::Invalid);
        // The transactions of a coordinator's own session have no fingerprint.
        assert_eq!(log.prepare(s, 1, across), REUSED);
        assert_eq!(log.fence(s, 1), REUSED);
        assert_eq!(log.bank.sessions().status(TxnId { session: s, seq: 1 }), before);
        assert_eq!((log.bank.locks(), [1, 2].map(|account| log.balance(account))), (&locks, balances));
    }
}

#[test]
fn the_outcome_of_the_right_transfer_settles_it_and_its_fingerprint_stays() {
    let (mut log, s) = Log::new();
    assert_eq!(log.prepare_with_client_id(s, 1, t(1, 5, 3)), TxnStatus::Yes);
    assert!(log.bank.locks().iter().all(|(_, lock)| lock.fingerprint().is_some()));
    assert_eq!(log.outcome_with_client_id(s, 1, t(1, 5, 3), true), TxnStatus::Done);
    assert_eq!(log.balance(1), 7);
    assert_eq!(log.fence_with_client_id(s, 1, t(1, 5, 3)), TxnStatus::YesCommitted);
    // A recoverer of the other transfer must not read a commit here.
    assert_eq!(log.fence_with_client_id(s, 1, t(2, 5, 3)), REUSED);
    // Nor does the register of a transaction without a client-chosen id answer for one that has
    // such an id.
    assert_eq!(log.prepare(s, 2, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.prepare_with_client_id(s, 2, t(1, 5, 3)), REUSED);
}

/// Fingerprints take memory, so the window for client-chosen ids is smaller.
#[test]
fn a_client_may_choose_as_many_ids_as_its_window_takes() {
    let (mut log, s) = Log::new();
    let last = client_id_window(SESSION_WINDOW);
    assert_eq!(log.transfer_with_client_id(s, last, t(1, 2, 1)), TxnStatus::Committed);
    assert_eq!(log.transfer_with_client_id(s, last + 1, t(1, 2, 1)), TxnStatus::Busy);
    assert_eq!(log.transfer(s, last + 1, t(1, 2, 1)), TxnStatus::Committed);
}

/// Low-water marks pass the finished transactions of a coordinator's session. If such a transaction
/// had a client-chosen id, another coordinator would read *forgotten* in one shard and a vote in
/// the other.
#[test]
fn only_a_session_opened_for_client_ids_accepts_them() {
    let (mut log, own) = Log::new();
    log.put(with_client_id::put_open);
    let BlockResult::Opened(clients) = log.effects.results[0] else { panic!("an open opens") };
    let mut touch = |session| log.put(|out| command::put_touch(out, session))[0];
    assert_eq!(touch(clients), TxnStatus::Done);
    let elsewhere = Session::new(ShardId(2), 1);
    for session in [own, Session::new(D1, 3), elsewhere] {
        assert_eq!(touch(session), TxnStatus::Expired, "{session}");
    }
    assert_eq!(log.bank.sessions().count(), 2, "nothing is taken up for that");
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
    log.close(clients);
    assert_eq!(log.put(|out| command::put_touch(out, clients)), [TxnStatus::Done]);
    assert_eq!(log.expire(clients, &[]), TxnStatus::Done);
    assert_eq!(log.put(|out| command::put_touch(out, clients)), [TxnStatus::Expired]);
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
}

/// Fingerprints are part of the state (P4): of its digest and of its image. They disappear with
/// their session.
#[test]
fn fingerprints_are_part_of_the_state() {
    let (mut log, s) = Log::new();
    let (mut other, _) = Log::new();
    log.transfer_with_client_id(s, 1, t(1, 2, 3));
    other.transfer(s, 1, t(1, 2, 3));
    assert_ne!(log.bank.digest(), other.bank.digest());
    log.prepare_with_client_id(s, 2, t(2, 5, 3));
    let mut image = log.bank.image(8);
    let mut incoming = IncomingImage::new(image.info(), &log.bank.topology, D1).expect("of this shard");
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
    assert_eq!(log.expire(s, &[]), TxnStatus::Done);
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
    assert_eq!(log.fence_with_client_id(s, 1, t(1, 2, 3)), TxnStatus::Expired);
}
