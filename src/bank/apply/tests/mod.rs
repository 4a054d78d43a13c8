//! Properties of the state machine that need no log around it.

mod batches;
mod client_ids;
mod growth;
mod keys;
mod lock_table;
mod reservations;
mod shared;
mod spans;
mod transactions;
mod users;

use proptest::prelude::*;

use super::*;
use crate::bank::Committed;
use crate::bank::apply::parts::{AnyTable, ImagePart};
use crate::bank::numbered::accounts::PackedAccount;
use crate::bank::participant::session::{Register, register_stem};
use crate::bank::tables::digest::{
    BALANCE, CLOSED, DigestSum, EXPIRED, FLOOR, ISSUED, MARK, MORE_SESSIONS, RULES, contribution_of,
};
use crate::base::config::limits::SESSION_WINDOW;
use crate::base::config::{Limits, Locks, Rules};
use crate::base::types::{AccountId, Reason, Session, Transfer, TxnId};

const D1: ShardId = ShardId(1);
const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];

fn bank() -> Bank {
    let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 8, initial_balance: 10 };
    Bank::new(topology, D1)
}

fn t(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

impl Bank {
    /// Computes the digest from scratch, from the parts that an image would have.
    fn compute_digest(&self) -> u64 {
        let parts = self.first_parts().chain(self.last_parts()).map(|part| part.contribution());
        let mut shares: DigestSum = parts.chain([digest_of_balances(self)]).collect();
        for mut table in self.tables().map(AnyTable::snapshot) {
            while table.pop_parts(1 << 20, &mut |part| shares.add(part.contribution())).is_some() {}
        }
        shares.sum()
    }
}

struct Log {
    bank: Bank,
    effects: SlotEffects,
    committed: Vec<Committed>,
}

impl Log {
    fn new() -> (Log, Session) {
        let mut log = Log { bank: bank(), effects: SlotEffects::default(), committed: Vec::new() };
        log.put(command::put_open);
        let BlockResult::Opened(session) = log.effects.results[0] else { panic!("an open opens") };
        (log, session)
    }

    fn put(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> Vec<TxnStatus> {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        assert_eq!(command::check(&bytes).map(|size| size.blocks), Ok(1));
        let slot = self.bank.applied().next();
        let value = Value::from_slice(&bytes);
        self.bank.apply(slot, &value, &mut self.effects);
        self.committed = self.effects.committed(slot, &value);
        self.effects.results[0].unpack().unwrap_or_default()
    }

    fn transfer(&mut self, session: Session, seq: u64, transfer: Transfer) -> TxnStatus {
        self.put(|out| command::put_transfers(out, one(session, seq), &[transfer]))[0]
    }

    fn prepare(&mut self, session: Session, seq: u64, transfer: Transfer) -> TxnStatus {
        self.put(|out| command::put_prepare(out, one(session, seq), BOTH, &[transfer]))[0]
    }

    fn outcome(&mut self, session: Session, seq: u64, commit: bool) -> TxnStatus {
        self.put(|out| command::put_outcome(out, one(session, seq), &[u8::from(commit)]))[0]
    }

    fn fence(&mut self, session: Session, seq: u64) -> TxnStatus {
        self.put(|out| command::put_fence(out, one(session, seq)))[0]
    }

    fn mark(&mut self, session: Session, mark: u64) -> TxnStatus {
        self.put(|out| command::put_mark(out, session, mark))[0]
    }

    fn close(&mut self, session: Session) -> TxnStatus {
        self.put(|out| command::put_close(out, session, 0))[0]
    }

    fn expire(&mut self, session: Session, live: &[Session]) -> TxnStatus {
        self.put(|out| command::put_expire(out, session, live))[0]
    }

    fn balance(&self, account: u64) -> u64 {
        self.bank.balance(AccountId(account)).expect("an account of D1")
    }
}

fn one(session: Session, seq: u64) -> TxnRange {
    TxnRange { session, first: seq, count: 1 }
}

#[test]
fn reasons_follow_their_precedence() {
    let (mut log, s) = Log::new();
    let outcomes = [
        (t(1, 1, 0), Reason::InvalidAmount),
        (t(9, 9, 1), Reason::SameAccount),
        (t(9, 1, 99), Reason::UnknownAccount),
        (t(1, 2, 11), Reason::InsufficientBalance),
    ];
    for (seq, (transfer, reason)) in (1..).zip(outcomes) {
        assert_eq!(log.transfer(s, seq, transfer), TxnStatus::Aborted(reason));
    }
    assert_eq!(log.prepare(s, 5, t(1, 5, 3)), TxnStatus::Yes);
    // The account is locked and has too little money. Lock contention has precedence.
    assert_eq!(log.transfer(s, 6, t(1, 2, 11)), TxnStatus::Aborted(Reason::LockContention));
    assert_eq!(log.prepare(s, 7, t(6, 1, 3)), TxnStatus::Aborted(Reason::LockContention));
}

#[test]
fn a_duplicate_is_answered_from_its_record() {
    let (mut log, s) = Log::new();
    assert_eq!(log.transfer(s, 1, t(1, 2, 4)), TxnStatus::Committed);
    assert_eq!(log.transfer(s, 1, t(1, 2, 4)), TxnStatus::Committed);
    assert_eq!(log.balance(1), 6);
    assert_eq!(log.mark(s, 2), TxnStatus::Done);
    assert_eq!(log.transfer(s, 1, t(1, 2, 4)), TxnStatus::Finished);
    assert_eq!(log.balance(1), 6);
}

/// T2: two clients have a session with the same number. If one of them mistook the other's YES for
/// its own, it could end that transaction in this shard alone.
#[test]
fn an_in_doubt_yes_answers_only_for_its_own_transfer() {
    let (mut log, session) = Log::new();
    assert_eq!(log.prepare(session, 1, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.prepare(session, 1, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.prepare(session, 1, t(1, 5, 4)), TxnStatus::Aborted(Reason::IdReused));
    assert_eq!(log.outcome(session, 1, true), TxnStatus::Done);
    assert_eq!(log.balance(1), 7);
}

#[test]
fn a_fence_beats_a_late_prepare_and_a_late_transfer() {
    let (mut log, s) = Log::new();
    assert_eq!(log.fence(s, 1), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.prepare(s, 1, t(1, 5, 3)), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.fence(s, 2), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.transfer(s, 2, t(1, 2, 3)), TxnStatus::Aborted(Reason::NoQuorum));
    assert!(!log.bank.is_locked(AccountId(1)));
}

#[test]
fn locks_keep_the_balance_until_the_outcome() {
    let (mut log, s) = Log::new();
    assert_eq!(log.prepare(s, 1, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.fence(s, 1), TxnStatus::Yes);
    assert_eq!((log.balance(1), log.bank.locks().len()), (10, 1));
    assert_eq!(log.outcome(s, 1, true), TxnStatus::Done);
    assert_eq!(log.outcome(s, 1, true), TxnStatus::Done);
    assert_eq!(log.outcome(s, 1, false), TxnStatus::Invalid);
    assert_eq!((log.balance(1), log.bank.locks().len()), (7, 0));
    assert_eq!(log.prepare(s, 2, t(5, 1, 3)), TxnStatus::Yes);
    assert_eq!(log.outcome(s, 2, false), TxnStatus::Done);
    assert_eq!(log.balance(1), 7);
    // A commit without this shard's vote is refused and leaves no trace.
    assert_eq!(log.outcome(s, 3, true), TxnStatus::Invalid);
    assert_eq!(log.prepare(s, 3, t(1, 5, 1)), TxnStatus::Yes);
}

#[test]
fn the_mark_never_passes_an_in_doubt_yes() {
    let (mut log, s) = Log::new();
    assert_eq!(log.transfer(s, 1, t(1, 2, 1)), TxnStatus::Committed);
    assert_eq!(log.prepare(s, 2, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.mark(s, 10), TxnStatus::Done);
    assert_eq!(log.transfer(s, 1, t(1, 2, 1)), TxnStatus::Finished);
    assert_eq!(log.fence(s, 2), TxnStatus::Yes);
    assert_eq!(log.outcome(s, 2, true), TxnStatus::Done);
    assert_eq!(log.mark(s, 10), TxnStatus::Done);
    assert_eq!(log.fence(s, 2), TxnStatus::Finished);
    assert_eq!(log.transfer(s, 10, t(3, 4, 1)), TxnStatus::Committed);
}

#[test]
fn beyond_the_window_only_fences_and_outcomes_leave_a_record() {
    let (mut log, s) = Log::new();
    let far = SESSION_WINDOW + 1;
    assert_eq!(log.transfer(s, far, t(1, 2, 1)), TxnStatus::Busy);
    assert_eq!(log.prepare(s, far, t(1, 5, 1)), TxnStatus::Busy);
    assert_eq!(log.fence(s, far), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.outcome(s, far + 1, false), TxnStatus::Done);
    assert_eq!(log.mark(s, 5), TxnStatus::Done);
    // The registers are inside the window now and keep their values.
    assert_eq!(log.transfer(s, far, t(1, 2, 1)), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.prepare(s, far + 1, t(1, 5, 1)), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.mark(s, 3 * far), TxnStatus::Done);
    assert_eq!(log.fence(s, far), TxnStatus::Finished);
}

/// The memory that one client can take on every server is limited. Existing registers still answer,
/// and there is space again once the mark has passed some of them.
#[test]
fn registers_beside_the_window_are_no_more_than_it_has() {
    let (mut log, session) = Log::new();
    let first = 1 + SESSION_WINDOW;
    let mut left = SESSION_WINDOW as u32;
    let mut seq = first;
    while left > 0 {
        let count = left.min(command::MAX_COUNT as u32);
        let fenced = log.put(|out| command::put_fence(out, TxnRange { session, first: seq, count }));
        assert!(fenced.iter().all(|s| *s == TxnStatus::Aborted(Reason::NoQuorum)), "{fenced:?}");
        seq += u64::from(count);
        left -= count;
    }
    assert_eq!(log.fence(session, seq), TxnStatus::Busy);
    assert_eq!(log.outcome(session, seq, false), TxnStatus::Busy);
    assert_eq!(log.fence(session, seq - 1), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.fence(session, 1), TxnStatus::Aborted(Reason::NoQuorum), "in the window there is room");
    log.mark(session, 2);
    assert_eq!(log.fence(session, seq), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.fence(session, seq + 1), TxnStatus::Busy);
}

/// A fence of four billion transactions fits in 32 bytes. Without a limit, applying it would stop
/// every server of the shard permanently.
#[test]
fn a_block_names_no_more_sequences_than_a_slot_has_room_for() {
    let session = Session::new(ShardId(2), 7);
    for (count, fits) in
        [(command::MAX_COUNT as u32, true), (command::MAX_COUNT as u32 + 1, false), (u32::MAX, false)]
    {
        let mut bytes = Vec::new();
        command::put_fence(&mut bytes, TxnRange { session, first: 1, count });
        assert_eq!(command::check(&bytes).is_ok(), fits, "{count}");
    }
}

#[test]
fn sessions_of_this_shard_open_through_the_log_alone() {
    let (mut log, s) = Log::new();
    let unissued = Session::new(D1, s.number() + 1);
    assert_eq!(log.transfer(unissued, 1, t(1, 2, 1)), TxnStatus::Expired);
    assert_eq!(log.fence(unissued, 1), TxnStatus::Expired);
    let foreign = Session::new(ShardId(2), 7);
    assert_eq!(log.fence(foreign, 1), TxnStatus::Aborted(Reason::NoQuorum));
}

/// A session that the other shard issued.
fn foreign(number: u64) -> Session {
    Session::new(ShardId(2), number)
}

/// In a closed session, every request for a transaction in doubt gets a NO. Earlier decisions
/// stay.
#[test]
fn nothing_begins_in_a_closed_session() {
    let (mut log, s) = Log::new();
    assert_eq!(log.transfer(s, 1, t(1, 2, 1)), TxnStatus::Committed);
    assert_eq!(log.prepare(s, 2, t(3, 5, 1)), TxnStatus::Yes);
    assert_eq!(log.close(s), TxnStatus::Yes, "something is in doubt");
    assert_eq!(log.transfer(s, 3, t(1, 2, 1)), TxnStatus::Closed);
    assert_eq!(log.prepare(s, 4, t(1, 5, 1)), TxnStatus::Closed);
    assert_eq!(log.prepare(s, SESSION_WINDOW + 9, t(1, 5, 1)), TxnStatus::Closed, "not busy: it is over");
    assert_eq!((log.fence(s, 5), log.outcome(s, 6, false)), (TxnStatus::Closed, TxnStatus::Done));
    assert_eq!(log.outcome(s, 7, true), TxnStatus::Invalid);
    assert_eq!(log.transfer(s, 1, t(1, 2, 1)), TxnStatus::Committed, "from its record");
    assert_eq!((log.fence(s, 2), log.outcome(s, 2, true)), (TxnStatus::Yes, TxnStatus::Done));
    assert_eq!(log.close(s), TxnStatus::Done);
    assert_eq!((log.balance(1), log.balance(3)), (9, 9));
}

#[test]
fn a_session_expires_only_when_it_is_closed_and_nothing_is_in_doubt() {
    let (mut log, s) = Log::new();
    assert_eq!(log.prepare(s, 1, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.expire(s, &[]), TxnStatus::Invalid, "it is open");
    assert_eq!(log.close(s), TxnStatus::Yes);
    assert_eq!(log.expire(s, &[]), TxnStatus::Yes, "the register is all that tells whether to commit");
    assert_eq!(log.fence(s, 1), TxnStatus::Yes);
    assert_eq!(log.outcome(s, 1, true), TxnStatus::Done);
    assert_eq!((log.expire(s, &[]), log.expire(s, &[])), (TxnStatus::Done, TxnStatus::Done));
    assert_eq!(log.bank.sessions().count(), 0);
    assert_eq!(
        (log.close(s), log.mark(s, 5), log.fence(s, 1)),
        (TxnStatus::Expired, TxnStatus::Expired, TxnStatus::Expired)
    );
    assert_eq!(log.transfer(s, 1, t(1, 2, 1)), TxnStatus::Expired);
    assert_eq!(log.outcome(s, 1, true), TxnStatus::Expired);
    assert_eq!(log.balance(1), 7);
    let BlockResult::Opened(next) = ({
        log.put(command::put_open);
        log.effects.results[0].clone()
    }) else {
        panic!("an open opens")
    };
    assert_eq!(next.number(), s.number() + 1, "no number is issued twice");
    assert_eq!(log.bank.digest(), digest_anew(&log.bank));
}

#[test]
fn an_open_beyond_the_bound_is_busy_until_another_session_expires() {
    let bank = bank().with_limits(&Limits { sessions: 2, ..Limits::default() });
    let mut log = Log { bank, effects: SlotEffects::default(), committed: Vec::new() };
    let open = |log: &mut Log| {
        log.put(command::put_open);
        match &log.effects.results[0] {
            BlockResult::Opened(session) => Some(*session),
            busy => {
                assert_eq!(busy.unpack(), Some(vec![TxnStatus::Busy]));
                assert!(log.effects.is_session_table_full);
                None
            }
        }
    };
    let first = open(&mut log).expect("there is room");
    assert_eq!(log.effects.used_sessions, [first]);
    assert!(open(&mut log).is_some());
    assert_eq!((open(&mut log), open(&mut log)), (None, None));
    assert_eq!((log.close(first), log.expire(first, &[])), (TxnStatus::Done, TxnStatus::Done));
    assert!(open(&mut log).is_some_and(|session| session.number() == 3));
    // There is no capacity for session numbers that the other shard never issued.
    assert_eq!(log.fence(foreign(7), 1), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.fence(foreign(8), 1), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(
        (log.fence(foreign(9), 1), log.outcome(foreign(9), 1, true)),
        (TxnStatus::Busy, TxnStatus::Busy)
    );
}

fn digest_of_balances(bank: &Bank) -> u64 {
    let first = *bank.topology.placement().first_accounts(bank.shard).start();
    let balances =
        (first..).zip(bank.accounts.numbered.balances.accounts().iter().map(PackedAccount::available));
    balances.map(|(account, balance)| contribution(BALANCE, account, balance)).fold(0, u64::wrapping_add)
}

/// The digest computed from scratch, for comparison with the incremental one.
fn digest_anew(bank: &Bank) -> u64 {
    let mut shares = vec![
        contribution(ISSUED, 0, bank.participant.sessions.next_number()),
        contribution(HISTORY_HASH, 0, bank.history_hash),
    ];
    shares.push(digest_of_balances(bank));
    for (id, lock) in bank.participant.locks.iter() {
        shares.push(ImagePart::from((id, lock.record.clone())).contribution());
    }
    if bank.participant.rules.level > 0 {
        shares.push(contribution(
            RULES,
            bank.participant.rules.level.into(),
            bank.participant.rules.locks as u64,
        ));
    }
    for issuer in BOTH.into_iter().filter(|issuer| bank.participant.sessions.floor(*issuer) > 0) {
        shares.push(contribution(FLOOR, u64::from(issuer.0), bank.participant.sessions.floor(issuer)));
    }
    for (first, last) in bank.participant.sessions.expired().iter() {
        shares.push(contribution(EXPIRED, first.0, last.0));
    }
    if bank.participant.sessions.issues_more() {
        shares.push(contribution(MORE_SESSIONS, 0, 0));
    }
    for (session, state) in bank.participant.sessions.table().iter() {
        shares.push(contribution(MARK, session.0, state.mark()));
        if state.is_closed() {
            shares.push(contribution(CLOSED, session.0, 0));
        }
        for seq in state.mark()..state.mark() + 64 {
            let register = state.get(seq);
            if register != Register::Empty {
                shares.push(contribution_of(register_stem(session, register), seq));
            }
        }
    }
    shares.into_iter().fold(0, u64::wrapping_add)
}

/// Servers of different versions compare their digests, so the definition of the digest is as fixed
/// as a file format. The first number is the first output of SplitMix64 for the seed 0, mixed twice
/// more. The second is the sum of the contributions of a small bank, computed by other means.
#[test]
fn the_digest_is_the_same_in_every_build() {
    assert_eq!(contribution(1, 0, 0), 0x33fe_8bd4_f9c5_7863);
    let (mut log, s) = Log::new();
    assert_eq!(log.prepare(s, SESSION_WINDOW, t(1, 5, 3)), TxnStatus::Yes);
    assert_eq!(log.transfer(s, 3, t(3, 2, 3)), TxnStatus::Committed);
    assert_eq!(log.bank.digest(), 0x63cb_5b3b_38c1_ada1);
    assert_eq!(log.outcome(s, SESSION_WINDOW, true), TxnStatus::Done);
    assert_eq!(log.mark(s, SESSION_WINDOW + 1), TxnStatus::Done);
    // The lock and the registers are gone.
    assert_eq!(log.bank.digest(), digest_anew(&log.bank));
}

/// P4: digests keep differing after the states have become equal again, because snapshots and lists
/// of transactions were made in the meantime.
#[test]
fn states_that_have_become_equal_again_have_other_digests() {
    let after = |amount, first: u64, second: u64| {
        let (mut log, s) = Log::new();
        assert_eq!(log.prepare(s, 1, t(1, 5, amount)), TxnStatus::Yes);
        assert_eq!(log.outcome(s, 1, false), TxnStatus::Done);
        log.transfer(s, first, t(2, 3, 4));
        log.transfer(s, second, t(3, 2, 4));
        log.mark(s, 4);
        log.bank
    };
    let one = after(1, 2, 3);
    let locked_more = after(2, 2, 3);
    let turned = after(1, 3, 2);
    for other in [locked_more, turned] {
        assert_ne!(one.digest(), other.digest());
        assert_eq!(one, Bank { history_hash: one.history_hash, ..other });
    }
    assert_eq!(one, after(1, 2, 3));
}

#[test]
fn exactly_what_is_there_can_be_spent() {
    let (mut log, s) = Log::new();
    assert_eq!(log.transfer(s, 1, t(1, 2, 10)), TxnStatus::Committed);
    assert_eq!(log.transfer(s, 2, t(1, 2, 1)), TxnStatus::Aborted(Reason::InsufficientBalance));
    assert_eq!(log.prepare(s, 3, t(3, 5, 11)), TxnStatus::Aborted(Reason::InsufficientBalance));
    assert_eq!(log.prepare(s, 4, t(3, 5, 10)), TxnStatus::Yes);
    assert_eq!(log.outcome(s, 4, true), TxnStatus::Done);
    assert_eq!((log.balance(1), log.balance(2), log.balance(3)), (0, 20, 0));
    // Only the other shard can check the balance of its account.
    assert_eq!(log.prepare(s, 5, t(5, 3, 10_000)), TxnStatus::Yes);
    assert_eq!(log.outcome(s, 5, true), TxnStatus::Done);
    assert_eq!(log.balance(3), 10_000);
}

#[test]
fn accounts_of_other_shards_are_unknown_here() {
    let (mut log, s) = Log::new();
    for account in [0, 5, 9] {
        assert_eq!(log.bank.balance(AccountId(account)), None);
    }
    for (seq, transfer) in (1..).zip([t(1, 5, 1), t(5, 1, 1), t(5, 6, 1)]) {
        assert_eq!(log.transfer(s, seq, transfer), TxnStatus::Aborted(Reason::UnknownAccount));
    }
    assert_eq!(log.bank.total(), 40);
}

/// The outcome of a transfer goes to the participants that its prepare lists. If these were wrong,
/// a lock would stay forever.
#[test]
fn a_prepare_names_both_shards_of_its_transfer() {
    let topology = Topology { clusters: 3, servers_per_cluster: 1, accounts: 6, initial_balance: 10 };
    let mut log =
        Log { bank: Bank::new(topology, ShardId(2)), effects: SlotEffects::default(), committed: Vec::new() };
    let s = Session::new(D1, 1);
    let mut seq = 0;
    let mut prepare = |shards: [u16; 2], transfer| {
        seq += 1;
        log.put(|out| command::put_prepare(out, one(s, seq), shards.map(ShardId), &[transfer]))[0]
    };
    let refused = TxnStatus::Aborted(Reason::UnknownAccount);
    assert_eq!(prepare([1, 2], t(3, 4, 1)), refused, "both accounts lie here");
    assert_eq!(prepare([1, 2], t(3, 5, 1)), refused, "the receiver's shard is not listed");
    assert_eq!(prepare([1, 2], t(5, 3, 1)), refused, "the sender's shard is not listed");
    assert_eq!(prepare([1, 3], t(1, 5, 1)), refused, "no account lies here");
    assert_eq!(prepare([1, 2], t(3, 1, 1)), TxnStatus::Yes);
    assert_eq!(prepare([2, 3], t(5, 4, 1)), TxnStatus::Yes);
}

#[test]
fn effects_say_what_this_slot_brought_and_nothing_else() {
    let (mut log, s) = Log::new();
    let id = |seq| TxnId { session: s, seq };
    let one = |seq| TxnRange::one(id(seq));
    log.transfer(s, 1, t(1, 2, 4));
    assert_eq!(log.committed, [Committed { slot: Slot(2), id: id(1), transfer: t(1, 2, 4) }]);
    log.transfer(s, 2, t(1, 2, 99));
    assert_eq!(log.committed, []);
    log.prepare(s, 3, t(1, 5, 1));
    assert_eq!((&log.committed[..], &log.effects.tally.prepared[..]), (&[][..], &[one(3)][..]));
    log.outcome(s, 3, true);
    assert_eq!(log.committed, [Committed { slot: Slot(5), id: id(3), transfer: t(1, 5, 1) }]);
    assert_eq!((&log.effects.tally.prepared[..], &log.effects.tally.resolved[..]), (&[][..], &[one(3)][..]));
    log.prepare(s, 4, t(1, 5, 1));
    log.outcome(s, 4, false);
    assert_eq!((&log.committed[..], &log.effects.tally.resolved[..]), (&[][..], &[one(4)][..]));
}

#[test]
fn an_abort_is_said_once_with_its_reason() {
    let (mut log, s) = Log::new();
    let mut said = |put: &mut dyn FnMut(&mut Log)| {
        put(&mut log);
        log.effects.tally.aborted.clone()
    };
    use Reason::*;
    assert_eq!(said(&mut |log| _ = log.transfer(s, 1, t(1, 2, 99))), [Some(InsufficientBalance)]);
    assert_eq!(said(&mut |log| _ = log.transfer(s, 1, t(1, 2, 99))), [], "a repetition");
    assert_eq!(said(&mut |log| _ = log.transfer(s, 2, t(1, 2, 1))), [], "committed");
    assert_eq!(said(&mut |log| _ = log.prepare(s, 3, t(1, 5, 99))), [Some(InsufficientBalance)]);
    assert_eq!(said(&mut |log| _ = log.outcome(s, 3, false)), [], "the outcome of its own NO");
    assert_eq!(said(&mut |log| _ = log.prepare(s, 4, t(1, 5, 1))), [], "in doubt");
    assert_eq!(said(&mut |log| _ = log.prepare(s, 5, t(1, 5, 1))), [Some(LockContention)]);
    assert_eq!(said(&mut |log| _ = log.outcome(s, 4, false)), [None], "it was the other shard that said NO");
    assert_eq!(said(&mut |log| _ = log.outcome(s, 4, false)), [], "a repetition");
    assert_eq!(said(&mut |log| _ = log.outcome(s, 6, false)), [None], "before its prepare");
    assert_eq!(said(&mut |log| _ = log.fence(s, 7)), [Some(NoQuorum)]);
    assert_eq!(said(&mut |log| _ = log.fence(s, 7)), [], "a repetition");
}

proptest! {
    #[cfg_attr(feature = "full", test)]
    fn money_is_conserved_and_the_digest_is_that_of_the_whole_state(
        steps in prop::collection::vec((0u8..24, 1u64..20, 1u64..9, 1u64..9, 0i64..8), 1..120)
    ) {
        let (mut log, s) = Log::new();
        let mut expected = i128::from(4 * 10i64);
        for (kind, seq, from, to, amount) in steps {
            let transfer = t(from, to, amount);
            let before = log.bank.total() as i128;
            match kind % 6 {
                _ if kind == 19 => {
                    let locks = if amount % 2 == 0 { Locks::Shared } else { Locks::Exclusive };
                    log.put(|out| command::put_level(out, Rules { level: 1 + seq as u32 % 2, locks }, ""));
                }
                _ if kind >= 20 => {
                    let shards = if kind == 20 { &BOTH[..1] } else { &BOTH[..] };
                    log.transaction(s, seq, shards, &[transfer, t(to, from % 8 + 1, amount + 1)]);
                }
                0 | 1 => { log.transfer(s, seq, transfer); }
                2 => { log.prepare(s, seq, transfer); }
                3 => {
                    let id = TxnId { session: s, seq };
                    let here = |account, amount| if log.bank.accounts.numbered.balances.index(account).is_some() { amount } else { 0 };
                    let transfers = log.bank.locks().get(&id).map_or(&[][..], |lock| lock.transfers());
                    let delta: i64 = transfers.iter().map(|t| here(t.to, t.amount) - here(t.from, t.amount)).sum();
                    if log.outcome(s, seq, amount % 2 == 0) == TxnStatus::Done && amount % 2 == 0 {
                        expected += i128::from(delta);
                    }
                }
                4 => { log.fence(s, seq); }
                _ => { log.mark(s, seq); }
            }
            if kind % 6 != 3 || kind >= 19 {
                prop_assert_eq!(before, log.bank.total() as i128);
            }
            prop_assert_eq!(expected, log.bank.total() as i128);
            prop_assert_eq!(log.bank.digest(), digest_anew(&log.bank));
            let locked = log.bank.participant.locks.iter().flat_map(|(_, lock)| lock.accounts());
            let locked: std::collections::BTreeSet<usize> = locked.filter_map(|a| log.bank.accounts.numbered.balances.index(a)).collect();
            let marked = (0..4).filter(|index| log.bank.accounts.numbered.balances.get(*index).is_locked());
            prop_assert!(marked.eq(locked));
        }
    }

    /// T7: nothing of an expired session is executed any more, and its number is never issued
    /// again. No transaction begins in a closed session. The expiry of one session does not affect
    /// live ones.
    #[cfg_attr(feature = "full", test)]
    fn sessions_end_for_good(
        steps in prop::collection::vec((0u8..8, 1u64..6, 1u64..5, any::<bool>()), 1..150)
    ) {
        let mut log = Log { bank: bank(), effects: SlotEffects::default(), committed: Vec::new() };
        let mut closed = std::collections::BTreeSet::new();
        let mut expired = std::collections::BTreeSet::new();
        let used = (1..6).map(foreign).collect::<Vec<_>>();
        for (kind, number, seq, commit) in steps {
            let session = foreign(number);
            let first = log.bank.participant.sessions.table().get(session).is_none_or(|s| seq >= s.mark() && s.get(seq) == Register::Empty);
            let status = match kind {
                0 => log.transfer(session, seq, t(1, 2, 1)),
                1 | 2 => log.prepare(session, seq, t(3, 5, 1)),
                3 | 4 => log.outcome(session, seq, commit),
                5 => log.mark(session, seq),
                6 => {
                    let status = log.close(session);
                    closed.extend((status != TxnStatus::Expired).then_some(session));
                    status
                }
                _ => {
                    let live: Vec<Session> =
                        used.iter().filter(|s| **s < session && !expired.contains(*s)).copied().collect();
                    let doubt = log.bank.locks().has(session);
                    let status = log.expire(session, &live);
                    prop_assert_eq!(
                        status == TxnStatus::Done,
                        expired.contains(&session) || closed.contains(&session) && !doubt
                    );
                    expired.extend((status == TxnStatus::Done).then_some(session));
                    continue;
                }
            };
            prop_assert_eq!(status == TxnStatus::Expired, expired.contains(&session));
            if kind < 6 && closed.contains(&session) {
                prop_assert!(!(first && matches!(status, TxnStatus::Committed | TxnStatus::Yes)), "{:?}", status);
            }
            prop_assert!(log.bank.sessions().count() + expired.len() <= used.len());
            prop_assert_eq!(log.bank.digest(), digest_anew(&log.bank));
        }
    }

    #[test]
    fn results_survive_packing(codes in prop::collection::vec(any::<u8>(), 0..70)) {
        let statuses: Vec<TxnStatus> = codes.into_iter().filter_map(TxnStatus::from_code).collect();
        for common in [TxnStatus::Committed, TxnStatus::Yes, TxnStatus::Done] {
            prop_assert_eq!(BlockResult::pack(common, &statuses).unpack(), Some(statuses.clone()));
        }
    }
}
