//! Puts a transaction off unless its predecessors have firm votes in this shard (O2).

use super::vote::{TxnRef, existing_answer};
use crate::bank::command::GuardBlock;
use crate::bank::participant::Status;
use crate::bank::participant::session::Register;
use crate::bank::participant::session_table::ActiveSession;
use crate::base::types::{Reason, TxnId};

/// The vote on a transaction that is put off. It does not count as an abort.
pub(super) const PUT_OFF: Register = Register::No(Reason::LockContention);

/// Votes NO if a guard of the transaction fails. The next step finds that register, and answers as
/// it does to a repetition.
#[inline]
pub(super) fn check(block: &mut Option<GuardBlock<'_>>, session: &mut ActiveSession, txn: TxnRef) {
    if !guards_hold(block, session, txn.id, (0, Register::Empty))
        && existing_answer(session, txn, true).is_none()
    {
        session.record(txn.id, txn.fingerprint, PUT_OFF);
    }
}

/// Checks the guards of the next transaction. The last `unrecorded` transactions before it have
/// the vote `success`, which their registers do not show yet.
#[inline(always)]
pub(super) fn guards_hold(
    block: &mut Option<GuardBlock<'_>>,
    session: &ActiveSession,
    id: TxnId,
    (unrecorded, success): (usize, Register),
) -> bool {
    let Some(block) = block else { return true };
    let GuardBlock { needs_success, needs_outcome, .. } = *block;
    let is_enough = |vote: Status| vote.is_firm(needs_success) && !(needs_outcome && vote == Status::Yes);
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
