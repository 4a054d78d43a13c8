//! Adds numbered accounts to the bank (B5), and defines the error of a server whose configuration
//! omits a cluster (G2).

use crate::bank::{Bank, command};
use crate::shard::proposing::requests::ProposalQueue;

/// The maximum number of accounts that one slot adds to the bank. Applying such a slot takes a few
/// milliseconds.
const MAX_NEW_ACCOUNTS_PER_SLOT: u64 = 1 << 20;

/// Queues a leader's proposal to grow the bank towards `total` accounts. It does not matter if the
/// proposal is lost, because operators resend their request until the bank has grown.
pub(crate) fn propose_growth(total: u64, bank: &Bank, queue: &mut ProposalQueue) {
    let current_total = bank.total_accounts();
    if total > current_total {
        let mut bytes = Vec::new();
        command::put_grow(&mut bytes, total.min(current_total + MAX_NEW_ACCOUNTS_PER_SLOT));
        queue.push_own(bytes);
    }
}

/// The error of a server whose configuration omits a cluster that has joined the bank. The server
/// stops, because it could neither close sessions nor finish transactions in that cluster (G2).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error(
    "the bank has grown to {0} clusters, but this server's cluster.toml lacks C{0}; start it with the file that `bank add` wrote"
)]
pub struct UnlistedCluster(pub u16);
