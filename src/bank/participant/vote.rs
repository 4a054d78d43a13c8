//! A shard's vote on a transaction: the participant's half of the prepare phase.
//!
//! The shard checks the transaction against its accounts and locks. If it cannot commit, it votes
//! NO. Otherwise it takes the locks and votes YES, or executes the transaction at once if no other
//! shard takes part. The vote is stored, so a repeated request gets the same answer (T1).

use super::accounts::{Block, Lock, NoVote, ParticipantVote, WrapsLock, YesVote};
use super::guards::put_off_if_guard_fails;
use super::registers::{TxnRef, existing_answer};
use super::session::Register;
use super::session_table::ActiveSession;
use super::{LockRef, Participant, SlotTally, TxnStatus, VoteNote};
use crate::bank::command::{GuardBlock, TxnRange};
use crate::bank::levels::Feature;
use crate::base::types::{Reason, ShardId};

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

        // The usual case has a shortcut: new plain transfers need no search for earlier votes.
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

/// Votes NO, and returns the response.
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

/// Writes a vote into its empty register, and returns the response.
#[inline(always)]
fn record(session: &mut ActiveSession, txn: TxnRef, vote: ParticipantVote) -> (TxnStatus, Option<VoteNote>) {
    session.record(txn.id, txn.fingerprint, vote.register);
    (vote.register.status().expect("a vote fills its register"), vote.note)
}
