//! Lets the bank get more accounts (B5).

use crate::bank::{Bank, command};
use crate::config::rules::EXTENDED;
use crate::shard::requests::ProposalQueue;

/// The most accounts that one slot adds to the bank. Applying it takes a few milliseconds.
const MAX_NEW_ACCOUNTS_PER_SLOT: u64 = 1 << 20;

/// Queues a leader's proposal for more accounts. It does not matter if the proposal gets lost,
/// because operators repeat their order until the bank has grown.
pub(super) fn propose_growth(total: u64, bank: &Bank, queue: &mut ProposalQueue) {
    let known = bank.total_accounts();
    if total > known && bank.rules().level >= EXTENDED {
        let mut bytes = Vec::new();
        command::put_grow(&mut bytes, total.min(known + MAX_NEW_ACCOUNTS_PER_SLOT));
        queue.push_own(bytes);
    }
}
