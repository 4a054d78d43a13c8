//! Puts a transaction off unless its predecessors have firm votes in this shard (O2).

use super::TxnRef;
use super::commit::existing_answer;
use crate::bank::command::{Guard, GuardBlock};
use crate::bank::session::Register;
use crate::bank::session_table::ActiveSession;
use crate::types::Reason;

/// Votes NO if a guard of the transaction fails. The next step finds that register, and answers as
/// it does to a repetition.
#[inline]
pub(super) fn check_guards(block: &mut Option<GuardBlock<'_>>, session: &mut ActiveSession, txn: TxnRef) {
    let Some(block) = block else { return };
    let needs_success = block.needs_success;
    let state = session.state();
    let holds = |guard: &Guard| {
        let seq = txn.id.seq.saturating_sub(guard.distance().into());
        seq >= state.mark() && state.get(seq).status().is_some_and(|vote| vote.is_firm(needs_success))
    };
    if !block.take(txn.id).iter().all(holds) && existing_answer(session, txn, true).is_none() {
        session.record(txn.id, txn.name, Register::No(Reason::LockContention));
    }
}
