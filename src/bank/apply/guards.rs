//! Puts a transaction off unless its predecessors have firm votes in this shard (O2).

use super::TxnRef;
use super::commit::existing_answer;
use crate::bank::command::GuardBlock;
use crate::bank::session::Register;
use crate::bank::session_table::ActiveSession;
use crate::types::{Reason, TxnId};

/// The vote on a transaction that is put off. It does not count as an abort.
pub(super) const PUT_OFF: Register = Register::No(Reason::LockContention);

/// Votes NO if a guard of the transaction fails. The next step finds that register, and answers as
/// it does to a repetition.
#[inline]
pub(super) fn check_guards(block: &mut Option<GuardBlock<'_>>, session: &mut ActiveSession, txn: TxnRef) {
    if !guards_hold(block, session, txn.id, 0) && existing_answer(session, txn, true).is_none() {
        session.record(txn.id, txn.name, PUT_OFF);
    }
}

/// Checks the guards of the next transaction. The last `unrecorded` transactions before it have
/// succeeded, and have no registers yet.
#[inline(always)]
pub(super) fn guards_hold(
    block: &mut Option<GuardBlock<'_>>,
    session: &ActiveSession,
    id: TxnId,
    unrecorded: usize,
) -> bool {
    let Some(block) = block else { return true };
    let needs_success = block.needs_success;
    let state = session.state();
    block.take(id).iter().all(|guard| {
        let seq = id.seq.saturating_sub(guard.distance().into());
        (1..=unrecorded).contains(&guard.distance().into())
            || seq >= state.mark() && state.get(seq).status().is_some_and(|vote| vote.is_firm(needs_success))
    })
}
