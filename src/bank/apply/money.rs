//! The money in the numbered accounts of a shard, in a form from which an operator can add up the
//! total of the whole bank.

use serde::{Deserialize, Serialize};

use crate::bank::{Bank, TxnStatus};
use crate::base::types::{AccountId, Slot, Transfer, TxnId};

/// The maximum number of transactions that a request or a response lists. A list of this length
/// fits into a client's frame.
pub(crate) const MAX_LISTED: usize = 10_000;

/// The money in the numbered accounts of a shard, as one server has it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Money {
    /// The last applied slot when the money was counted.
    pub applied: Slot,
    /// The sum of all balances and reservations. Transactions in doubt have not changed it yet.
    pub total: u128,
    /// The part of `total` that is reserved.
    pub reserved: u128,
    /// The transactions in doubt, each with the change of `total` if it commits. The change is 0
    /// for a transaction of named accounts.
    pub in_doubt: Vec<(TxnId, i128)>,
    /// The number of transactions in doubt that did not fit into `in_doubt`.
    pub unlisted: u64,
    /// The transactions listed in the request whose commit this shard has applied and still
    /// remembers.
    pub committed: Vec<TxnId>,
}

impl Money {
    /// Counts the money of a shard, and looks up the transactions in `about`. This visits every
    /// numbered account.
    pub fn count(bank: &Bank, mut about: Vec<TxnId>) -> Money {
        let is_here =
            |account: AccountId| i128::from(bank.account_map().home_of(account) == Some(bank.shard));
        let change = |t: &Transfer| i128::from(t.amount) * (is_here(t.to) - is_here(t.from));
        let locks = bank.locks().iter().take(MAX_LISTED);
        let in_doubt = locks.map(|(id, lock)| (id, lock.transfers().iter().map(change).sum())).collect();
        about.retain(|id| bank.sessions().status(*id) == Some(TxnStatus::YesCommitted));
        Money {
            applied: bank.applied(),
            total: bank.total(),
            reserved: bank.reservations().total(),
            in_doubt,
            unlisted: bank.locks().len().saturating_sub(MAX_LISTED) as u64,
            committed: about,
        }
    }
}
