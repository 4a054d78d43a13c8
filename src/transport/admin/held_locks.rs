//! Lists which transaction holds which lock, for operators.

use serde::{Deserialize, Serialize};

use crate::bank::{Bank, TxnLock};
use crate::base::types::{AccountId, Transfer, TxnId};
use crate::ledger::{Account, NamedTransfer};

/// The list ends once it has this many transfers, so that it fits into a frame.
const MAX_TRANSFERS: usize = 2000;

/// The locks of a shard on one server.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldLocks {
    pub listed: Vec<(TxnId, HeldLock)>,
    /// The number of further transactions that hold locks.
    pub unlisted: u64,
}

/// The transfers of a transaction in doubt that concern a shard, and the accounts that it locks
/// there. Each account comes with the change of its balance if the transaction commits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HeldLock {
    Numbered { transfers: Vec<Transfer>, accounts: Vec<(AccountId, i128)> },
    Named { transfers: Vec<NamedTransfer>, accounts: Vec<(Account, i128)> },
}

impl HeldLocks {
    pub(crate) fn of(bank: &Bank) -> HeldLocks {
        let mut listed = Vec::new();
        let mut size = 0;
        for (id, lock) in bank.locks().iter() {
            if size >= MAX_TRANSFERS {
                break;
            }
            let held = HeldLock::of(lock, bank);
            size += match &held {
                HeldLock::Numbered { transfers, .. } => transfers.len().max(1),
                HeldLock::Named { transfers, .. } => transfers.len().max(1),
            };
            listed.push((id, held));
        }
        HeldLocks { unlisted: (bank.locks().len() - listed.len()) as u64, listed }
    }
}

impl HeldLock {
    fn of(lock: TxnLock<'_>, bank: &Bank) -> HeldLock {
        if let Some(named) = lock.ledger() {
            let rows = bank.ledger().rows();
            let accounts = named.legs.iter().map(|leg| (rows.get(leg.position).name.clone(), leg.change()));
            let transfers = named.entry().to_request().transfers().to_vec();
            return HeldLock::Named { transfers, accounts: accounts.collect() };
        }
        let accounts =
            bank.changes_of(lock).into_iter().map(|(account, change)| (account, change.into())).collect();
        HeldLock::Numbered { transfers: lock.transfers().to_vec(), accounts }
    }
}
