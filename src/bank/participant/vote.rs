//! Applies the three requests that a participant's log can hold: a request for a vote, a fence, and
//! an outcome. Each of them first reads the transaction's register, which stores the vote and is
//! written once. So a request may arrive twice or late.
//!
//! Nearly all blocks of plain transfers have only unused sequence numbers. Their fast path looks
//! for no stored vote, and writes the registers and statuses of consecutive successes in one step.
//!
//! A transaction of a pipeline may have guards (O2). It is *put off* with a NO vote unless each of
//! its predecessors has a *firm* vote in this shard, which is one that its coordinator will not
//! retry.

use super::accounts::{Block, Decision, Lock, NoVote, ParticipantVote, Settle, WrapsLock, YesVote};
use super::notes::NoteRange;
use super::session::Register;
use super::session_table::ActiveSession;
use super::{LockRef, Participant, SlotTally, TxnStatus, VoteNote};
use crate::bank::command::{Command, Fingerprint, GuardBlock, TxnRange};
use crate::base::config::rules::Feature;
use crate::base::types::{Reason, ShardId, TxnId};

/// A transaction that a decided block refers to.
///
/// Several coordinators may execute a transfer with a client-chosen id, one after the other or at
/// once, and a client may give one id to two transfers. Each pair of id and transfer is a
/// transaction of its own, so that neither takes effect in only one of its shards. Only one of them
/// gets the register of a shard. The others get a NO there for as long as the register is kept
/// (T1).
#[derive(Clone, Copy)]
pub(super) struct TxnRef {
    /// The index of the transaction in its block.
    pub index: usize,
    pub id: TxnId,
    /// The fingerprint, if a client chose the id.
    pub fingerprint: Option<Fingerprint>,
}

/// Returns the transactions of a fence or of a block of outcomes.
fn transactions<'a>(range: TxnRange, command: &'a Command<'_>) -> impl Iterator<Item = TxnRef> + 'a {
    let (Command::Outcome { fingerprints, .. } | Command::Fence { fingerprints, .. }) = *command else {
        unreachable!("other blocks are voted on")
    };
    range.seqs().enumerate().map(move |(index, seq)| TxnRef {
        index,
        id: range.id(seq),
        fingerprint: fingerprints.get(index).map(|fingerprint| fingerprint.get().into()),
    })
}

impl<L: Lock> Participant<L> {
    /// Votes on each transaction of a block (T1). A transaction without other participants takes
    /// effect at once. `guards` are the conditions that the coordinator has put on the block, if
    /// any.
    #[inline(always)]
    pub(in crate::bank) fn vote<B: Block>(
        &mut self,
        block: &mut B,
        guards: &mut Option<GuardBlock<'_>>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) where
        L: WrapsLock<B::Lock>,
    {
        let range = block.range();
        if let Some(success) = block.batch_register()
            && session.state().is_unused(&range.seqs())
        {
            return self.vote_on_batch(block, success, guards.take(), session, tally);
        }
        let mut free_bytes = None;
        for (index, seq) in range.seqs().enumerate() {
            block.prefetch_ahead_of(index);
            let txn = TxnRef { index, id: range.id(seq), fingerprint: block.fingerprint(index) };
            put_off_if_guard_fails(guards, session, txn);
            let (status, note) = match existing_answer(session, txn, true) {
                Some(status) => self.stored_vote(block, txn, status),
                None => self.first_vote(block, txn, &mut free_bytes, session, tally),
            };
            if B::HAS_NOTES {
                tally.noted.push(self.for_client(status).code(), note);
            } else {
                tally.statuses.push(self.for_client(status));
            }
        }
        if let Some(record) = block.take_record() {
            self.locks.general.insert(&tally.lock_ranges, &record.into());
            tally.lock_ranges.clear();
        }
        self.notes.set_all(range.session, tally.noted.note_ranges(range.first));
    }

    /// Votes on a transaction whose register is empty, and writes the register, unless the response
    /// is `Busy`. `free_bytes` is what the lock table has left for the block, once a lock has
    /// needed any.
    #[inline(always)]
    fn first_vote<B: Block>(
        &mut self,
        block: &mut B,
        txn: TxnRef,
        free_bytes: &mut Option<u64>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) -> (TxnStatus, Option<VoteNote>)
    where
        L: WrapsLock<B::Lock>,
    {
        let plan = match block.plan(txn.index, &self.locks) {
            Ok(plan) => plan,
            Err(no) => return vote_no(session, txn, no, tally),
        };
        if !block.needs_lock(&plan) {
            let vote = block.execute(txn.index, plan);
            if vote.register == Register::Committed {
                block.committed(txn.index..txn.index + 1);
            }
            return record(session, txn, vote);
        }
        if let Some(bytes) = block.lock_bytes(txn.index, &plan) {
            let free = free_bytes.get_or_insert_with(|| self.free_lock_bytes(&block.charged_participants()));
            if bytes > *free {
                // *Busy* makes a coordinator resend the transaction again and again, which delays
                // others. Rules with a lock quota therefore vote NO (Q3).
                return match self.rules.has(Feature::LockQuota) {
                    true => vote_no(session, txn, Reason::LockContention.into(), tally),
                    false => (TxnStatus::Busy, None),
                };
            }
            *free -= bytes;
        }
        // T5: from here on, the shard can commit, and keeps that promise until the outcome arrives.
        let YesVote { lock, note } = block.lock(txn.index, plan);
        match lock {
            Some(lock) => self.locks.insert(txn.id, lock.into()),
            None => TxnRange::extend(&mut tally.lock_ranges, txn.id),
        }
        TxnRange::extend(&mut tally.prepared, txn.id);
        record(session, txn, ParticipantVote { register: Register::Yes, note })
    }

    /// Answers a duplicate request for a vote. An in-doubt YES is valid only for the transaction
    /// that got it (T2).
    fn stored_vote<B: Block>(
        &self,
        block: &B,
        txn: TxnRef,
        status: TxnStatus,
    ) -> (TxnStatus, Option<VoteNote>)
    where
        L: WrapsLock<B::Lock>,
    {
        let is_taken = status == TxnStatus::Yes
            && !block.owns_lock(txn.index, self.locks.get(&txn.id).and_then(LockRef::as_kind));
        let status = if is_taken { TxnStatus::Aborted(Reason::IdReused) } else { status };
        (status, self.notes.get(txn.id))
    }

    /// Reports the vote on each transaction of a fence, and votes NO where there is none yet (T4).
    /// A request for a vote that arrives later finds that NO. The reason for the NO is *no quorum*,
    /// which is used for any request that has not reached its shard in time.
    pub(in crate::bank) fn fence(
        &self,
        range: TxnRange,
        command: &Command<'_>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) {
        for txn in transactions(range, command) {
            let status = existing_answer(session, txn, false)
                .unwrap_or_else(|| vote_no(session, txn, Reason::NoQuorum.into(), tally).0);
            tally.statuses.push(status);
        }
        let notes = range.seqs().map(|seq| self.notes.get(range.id(seq)));
        if self.notes.has(range.session) && notes.clone().any(|note| note.is_some()) {
            tally.noted = tally.statuses.iter().map(|status| status.code()).zip(notes).collect();
        }
    }

    /// Applies a block of outcomes. `decision` returns the outcome of the transaction at an index,
    /// if it has one. A commit whose note the accounts do not accept is `Invalid`, and its lock
    /// stays.
    pub(in crate::bank) fn apply_outcomes(
        &mut self,
        range: TxnRange,
        command: &Command<'_>,
        decision: impl Fn(usize) -> Option<Decision>,
        accounts: &mut impl Settle<L>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) {
        let mut general_locks = self.locks.general.cursor();
        for txn in transactions(range, command) {
            accounts.prefetch_ahead_of(txn.index, &mut self.locks.plain);
            let Some(decision) = decision(txn.index) else {
                tally.statuses.push(TxnStatus::Done);
                continue;
            };
            let status = match (existing_answer(session, txn, false), decision) {
                (Some(TxnStatus::Yes), decision) if let Some(lock) = self.locks.plain.remove(txn.id) => {
                    accounts.settle(txn.index, LockRef::only(&lock), decision);
                    record_outcome(session, txn, decision, tally)
                }
                (Some(TxnStatus::Yes), decision) => {
                    let lock = general_locks.get(txn.id).expect("T5: a transaction in doubt has its lock");
                    if let Decision::Commit(note) = decision {
                        if !accounts.accepts(lock, note) {
                            tally.statuses.push(TxnStatus::Invalid);
                            continue;
                        }
                        tally.add_general_commit(txn.id, lock.record.participants());
                    }
                    if let Some(note) = accounts.settle(txn.index, lock, decision) {
                        NoteRange::extend(&mut tally.commit_notes, txn.id.seq, note);
                    }
                    TxnRange::extend(&mut tally.lock_ranges, txn.id);
                    record_outcome(session, txn, decision, tally)
                }
                // The abort has overtaken the request for a vote, which will find this NO.
                (None, Decision::Abort) => {
                    session.record(txn.id, txn.fingerprint, Register::No(Reason::NoQuorum));
                    tally.aborted.push(None);
                    TxnStatus::Done
                }
                // L3: a duplicate commit must have the same note as the first.
                (Some(TxnStatus::YesCommitted), Decision::Commit(note))
                    if self.notes.get(txn.id).is_none_or(|first| first == note) =>
                {
                    TxnStatus::Done
                }
                (Some(TxnStatus::YesAborted | TxnStatus::Declined), Decision::Abort)
                | (Some(TxnStatus::Aborted(_) | TxnStatus::Closed | TxnStatus::Keyed(_)), Decision::Abort) => {
                    TxnStatus::Done
                }
                (Some(status @ (TxnStatus::Finished | TxnStatus::Expired | TxnStatus::Busy)), _) => status,
                // T2: no commit without this shard's YES, and no second, different decision.
                (None, Decision::Commit(_)) | (Some(_), _) => TxnStatus::Invalid,
            };
            tally.statuses.push(status);
        }
        self.locks.general.remove(&tally.lock_ranges);
        tally.lock_ranges.clear();
        self.notes.set_all(range.session, tally.commit_notes.drain(..));
    }

    /// Returns the number of bytes that further locks with these participants may take.
    fn free_lock_bytes(&self, participants: &[ShardId]) -> u64 {
        match self.rules.has(Feature::LockQuota) {
            true => self.locks.free_quota(participants, self.lock_bytes),
            false => self.locks.free_bytes(),
        }
    }

    /// Returns the status to report to the client. With shared locks, lock contention becomes
    /// `Contended`, which says that the transfer may succeed under another id.
    #[inline]
    pub(super) fn for_client(&self, status: TxnStatus) -> TxnStatus {
        let may_succeed = status == TxnStatus::Aborted(Reason::LockContention) && !self.rules.excludes();
        if may_succeed { TxnStatus::Contended } else { status }
    }
}

/// Returns the response to a transaction if its register, the low-water mark or the state of its
/// session already determines it. `None` means that this request may set the register.
///
/// `is_vote_request` limits the request to the session's window. Outcomes and fences may also set
/// registers beyond the window.
#[inline(always)]
pub(super) fn existing_answer(
    session: &ActiveSession,
    txn: TxnRef,
    is_vote_request: bool,
) -> Option<TxnStatus> {
    let id = txn.id;
    let state = session.state();
    if id.seq < state.mark() {
        return Some(TxnStatus::Finished);
    }
    let register = state.get(id.seq).status();
    if register.is_some() && state.fingerprint(id.seq) != txn.fingerprint {
        return Some(TxnStatus::Aborted(Reason::IdReused));
    }
    if state.is_closed() {
        return register.or(Some(TxnStatus::Closed));
    }
    let fits = state.in_window(id.seq) && (txn.fingerprint.is_none() || state.in_client_id_window(id.seq));
    if is_vote_request && !fits {
        return Some(TxnStatus::Busy);
    }
    register.or_else(|| (!state.has_space_for(id.seq)).then_some(TxnStatus::Busy))
}

/// Writes a vote into its empty register, and returns the response.
#[inline(always)]
fn record(session: &mut ActiveSession, txn: TxnRef, vote: ParticipantVote) -> (TxnStatus, Option<VoteNote>) {
    session.record(txn.id, txn.fingerprint, vote.register);
    (vote.register.status().expect("a vote fills its register"), vote.note)
}

/// Replaces the YES in a register with the outcome, and returns the response.
#[inline(always)]
fn record_outcome(
    session: &mut ActiveSession,
    txn: TxnRef,
    decision: Decision,
    tally: &mut SlotTally,
) -> TxnStatus {
    if decision == Decision::Abort {
        tally.aborted.push(None);
    }
    let register = if decision == Decision::Abort { Register::YesAborted } else { Register::YesCommitted };
    session.record(txn.id, txn.fingerprint, register);
    TxnRange::extend(&mut tally.resolved, txn.id);
    TxnStatus::Done
}

pub(super) fn vote_no(
    session: &mut ActiveSession,
    txn: TxnRef,
    no: NoVote,
    tally: &mut SlotTally,
) -> (TxnStatus, Option<VoteNote>) {
    if let Some(reason) = no.abort_reason {
        tally.aborted.push(Some(reason));
    }
    record(session, txn, no.vote)
}

impl<L: Lock> Participant<L> {
    /// Like [`Participant::vote`]. A transfer that succeeds gets the register value `success`,
    /// which is either a commit or a YES.
    // If inlined into a larger function, the loop keeps its variables on the stack, and is slower.
    #[inline(never)]
    pub(super) fn vote_on_batch<B: Block>(
        &mut self,
        block: &mut B,
        success: Register,
        mut guards: Option<GuardBlock<'_>>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) where
        L: WrapsLock<B::Lock>,
    {
        let range = block.range();
        for (index, seq) in range.seqs().enumerate() {
            block.prefetch_ahead_of(index);
            let id = range.id(seq);
            let unrecorded = index - tally.statuses.len();
            if !guards_hold(&mut guards, session, id, unrecorded, success) {
                record_successes(block, index, success, session, tally);
                session.record(id, None, PUT_OFF);
                tally.statuses.push(self.for_client(TxnStatus::Aborted(Reason::LockContention)));
                continue;
            }
            match block.plan(index, &self.locks) {
                Ok(plan) if block.needs_lock(&plan) => {
                    let lock = block.lock(index, plan).lock.expect("a plain transfer has a lock of its own");
                    self.locks.insert(id, lock.into());
                }
                Ok(plan) => _ = block.execute(index, plan),
                Err(no) => {
                    record_successes(block, index, success, session, tally);
                    let (status, _) = vote_no(session, TxnRef { index, id, fingerprint: None }, no, tally);
                    tally.statuses.push(self.for_client(status));
                }
            }
        }
        record_successes(block, range.count as usize, success, session, tally);
    }
}

/// Writes the registers and statuses of the transfers before the index `end` that have none yet.
/// All of them have succeeded.
#[inline(always)]
fn record_successes(
    block: &mut impl Block,
    end: usize,
    success: Register,
    session: &mut ActiveSession,
    tally: &mut SlotTally,
) {
    let start = tally.statuses.len();
    let range = block.range();
    let successes = TxnRange { first: range.first + start as u64, count: (end - start) as u32, ..range };
    session.record_all(successes.seqs(), success);
    tally.statuses.resize(end, success.status().expect("a success is recorded"));
    if success == Register::Committed {
        block.committed(start..end);
    } else if start < end {
        successes.add_to(&mut tally.prepared);
    }
}

/// The vote on a transaction that is put off. It is not counted as an abort.
pub(super) const PUT_OFF: Register = Register::No(Reason::LockContention);

/// Writes NO into the register if a guard of the transaction fails, unless the transaction has a
/// response already. The caller then finds that register, and responds as it does to a retry.
#[inline(always)]
pub(super) fn put_off_if_guard_fails(
    block: &mut Option<GuardBlock<'_>>,
    session: &mut ActiveSession,
    txn: TxnRef,
) {
    if !guards_hold(block, session, txn.id, 0, Register::Empty)
        && existing_answer(session, txn, true).is_none()
    {
        session.record(txn.id, txn.fingerprint, PUT_OFF);
    }
}

/// Returns whether all guards of `id`, which must be the block's next transaction, hold. The
/// `unrecorded` transactions directly before `id` have the vote `success`, which their registers do
/// not show yet.
#[inline(always)]
pub(super) fn guards_hold(
    block: &mut Option<GuardBlock<'_>>,
    session: &ActiveSession,
    id: TxnId,
    unrecorded: usize,
    success: Register,
) -> bool {
    let Some(block) = block else { return true };
    let GuardBlock { needs_success, needs_outcome, accepts_aborted, .. } = *block;
    let is_enough = |vote: TxnStatus| match vote {
        TxnStatus::Yes => !needs_outcome,
        // O7: an outcome does not change the vote. The NO behind it is checked where it was cast,
        // or at a gate.
        TxnStatus::YesAborted => accepts_aborted,
        vote => vote.is_firm(needs_success),
    };
    let state = session.state();
    block.take(id).iter().all(|guard| {
        let seq = id.seq.saturating_sub(guard.distance().into());
        let register = match usize::from(guard.distance()) {
            distance if (1..=unrecorded).contains(&distance) => success,
            _ if seq < state.mark() => Register::Empty,
            _ => state.get(seq),
        };
        register.status().is_some_and(is_enough)
    })
}
