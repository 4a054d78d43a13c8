//! The fast path of `vote.rs`, for a block of plain transfers that the shard sees for the first
//! time. Nearly all blocks are such. It looks for no stored vote, and writes the votes of
//! consecutive successes in one step.

use super::accounts::{Block, Lock, WrapsLock};
use super::guards::{PUT_OFF, guards_hold};
use super::registers::TxnRef;
use super::session::Register;
use super::session_table::ActiveSession;
use super::vote::vote_no;
use super::{Participant, SlotTally, TxnStatus};
use crate::bank::command::{GuardBlock, TxnRange};
use crate::base::types::Reason;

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
