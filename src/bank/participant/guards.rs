//! Keeps the transactions of a pipeline in order (O2).
//!
//! A *guard* names a predecessor of a transaction. The transaction is *put off* with a NO vote
//! unless each of its predecessors has a *firm* vote in this shard, which is one that its
//! coordinator will not retry.

use super::TxnStatus;
use super::registers::{TxnRef, existing_answer};
use super::session::Register;
use super::session_table::ActiveSession;
use crate::bank::command::GuardBlock;
use crate::base::types::{Reason, TxnId};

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
