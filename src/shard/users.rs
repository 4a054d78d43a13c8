//! Stores changes of the bank's users in the log (U1).

use crate::bank::{Bank, command};
use crate::config::rules::LEDGER;
use crate::shard::requests::ProposalQueue;
use crate::types::records::Records;

/// Proposes the records that a leader's state lacks. It does not matter if the proposal gets lost,
/// because drivers repeat the input until the state has them.
pub(super) fn propose_users(records: &Records, bank: &Bank, queue: &mut ProposalQueue) {
    let newer = records.newer_than(bank.users().records());
    if bank.rules().level >= LEDGER && !newer.is_empty() {
        let mut bytes = Vec::new();
        command::put_users(&mut bytes, &newer);
        queue.push_own(bytes);
    }
}
