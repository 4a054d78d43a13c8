//! Determines whether all transactions that locked an account at a given time have ended.
//!
//! Listing these *earlier* transactions would require a scan of all locks of the shard. A leader
//! instead records the *later* transactions, which lock the account after it began to watch the
//! account. The earlier ones have ended when the account has only later ones.

use std::collections::BTreeMap;

use crate::bank::{Bank, SlotEffects};
use crate::base::types::{AccountId, Slot, TxnId};

/// The transactions in doubt that locked some accounts after the watch on these accounts began.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LaterLocks {
    accounts: BTreeMap<AccountId, Watched>,
    transactions: BTreeMap<TxnId, LaterTransaction>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Watched {
    /// The last slot that was applied when the watch began.
    since: Slot,
    /// The number of in-doubt transactions of later slots on this account.
    later: u32,
}

/// A transaction in doubt that was prepared in `slot`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct LaterTransaction {
    slot: Slot,
    /// The transaction's accounts that were being watched when it was prepared.
    accounts: Vec<AccountId>,
}

impl LaterLocks {
    /// Starts or restarts the watch on an account. All of its current locks count as earlier ones.
    pub(crate) fn watch(&mut self, account: AccountId, bank: &Bank) {
        self.accounts.insert(account, Watched { since: bank.applied(), later: 0 });
    }

    pub(crate) fn unwatch(&mut self, account: AccountId) {
        self.accounts.remove(&account);
        if self.accounts.is_empty() {
            self.transactions.clear();
        }
    }

    /// Stops watching accounts, in order, up to the first one that an earlier transaction still
    /// locks.
    pub(crate) fn unwatch_ended(&mut self, bank: &Bank) {
        while let Some(account) = self.accounts.keys().next().copied()
            && !self.has_earlier(account, bank)
        {
            self.unwatch(account);
        }
    }

    /// Whether `account` is watched, and is locked by a transaction that was prepared before the
    /// watch began.
    pub(crate) fn has_earlier(&self, account: AccountId, bank: &Bank) -> bool {
        self.accounts.get(&account).is_some_and(|watched| watched.later < bank.locks_on(account))
    }

    /// Returns the watched accounts that the in-doubt transaction `id` locked after their watch
    /// began.
    pub(crate) fn accounts_of(&self, id: TxnId) -> impl Iterator<Item = AccountId> + '_ {
        self.transactions.get(&id).into_iter().flat_map(|LaterTransaction { slot, accounts }| {
            let is_later = |account: &AccountId| self.accounts.get(account).is_some_and(|w| w.since < *slot);
            accounts.iter().copied().filter(is_later)
        })
    }

    /// Updates the counts for the slot that the bank has just applied.
    pub(crate) fn applied(&mut self, bank: &Bank, effects: &SlotEffects) {
        if self.accounts.is_empty() {
            return;
        }
        for range in &effects.tally.resolved {
            let ids = range.id(range.first)..range.id(range.seqs().end);
            for (_, LaterTransaction { slot, accounts }) in self.transactions.extract_if(ids, |_, _| true) {
                for account in accounts {
                    if let Some(watched) = self.accounts.get_mut(&account).filter(|w| w.since < slot) {
                        watched.later -= 1;
                    }
                }
            }
        }
        for id in effects.tally.prepared.iter().flat_map(|range| range.seqs().map(|seq| range.id(seq))) {
            // The same slot may have ended the transaction.
            let Some(lock) = bank.locks().get(&id) else { continue };
            let mut accounts: Vec<_> = lock.accounts().filter(|a| self.accounts.contains_key(a)).collect();
            // A transaction locks an account once, however many of its transfers name it.
            accounts.sort_unstable();
            accounts.dedup();
            for account in &accounts {
                self.accounts.entry(*account).and_modify(|watched| watched.later += 1);
            }
            if !accounts.is_empty() {
                self.transactions.insert(id, LaterTransaction { slot: bank.applied(), accounts });
            }
        }
    }
}
