//! Tells whether the transactions that locked an account at some moment have all ended.
//!
//! Listing these transactions would take a look at all locks of the shard. A leader instead notes
//! the ones that come later. The earlier ones have ended when the account has no others.

use std::collections::BTreeMap;

use crate::bank::{AccountRef, Bank, Effects};
use crate::base::types::{Slot, TxnId};

/// The undecided transactions that came to lock some accounts while these were watched.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LaterLocks {
    accounts: BTreeMap<AccountRef, Watched>,
    transactions: BTreeMap<TxnId, Prepared>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Watched {
    /// The last slot that was applied when the watch began.
    since: Slot,
    /// The number of undecided transactions of later slots on this account.
    later: u32,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Prepared {
    slot: Slot,
    /// Those of its accounts that were watched then.
    accounts: Vec<AccountRef>,
}

impl LaterLocks {
    /// Begins to watch an account, or begins anew: all of its present locks are earlier ones.
    pub(crate) fn watch(&mut self, account: AccountRef, bank: &Bank) {
        self.accounts.insert(account, Watched { since: bank.applied(), later: 0 });
    }

    pub(crate) fn unwatch(&mut self, account: AccountRef) {
        self.accounts.remove(&account);
        if self.accounts.is_empty() {
            self.transactions.clear();
        }
    }

    /// Stops watching accounts, up to the first one that an earlier transaction still locks.
    pub(crate) fn unwatch_ended(&mut self, bank: &Bank) {
        while let Some(account) = self.accounts.keys().next().copied()
            && !self.has_earlier(account, bank)
        {
            self.unwatch(account);
        }
    }

    /// Whether an account is watched, and locked by a transaction from before that.
    pub(crate) fn has_earlier(&self, account: AccountRef, bank: &Bank) -> bool {
        self.accounts.get(&account).is_some_and(|watched| watched.later < bank.locks_on(account))
    }

    /// The watched accounts for which an undecided transaction is a later one.
    pub(crate) fn accounts_of(&self, id: TxnId) -> impl Iterator<Item = AccountRef> + '_ {
        self.transactions.get(&id).into_iter().flat_map(|Prepared { slot, accounts }| {
            let is_later = |account: &AccountRef| self.accounts.get(account).is_some_and(|w| w.since < *slot);
            accounts.iter().copied().filter(is_later)
        })
    }

    /// Follows the slot that the bank has just applied.
    pub(crate) fn applied(&mut self, bank: &Bank, effects: &Effects) {
        if self.accounts.is_empty() {
            return;
        }
        for range in &effects.tally.settled {
            let ids = range.id(range.first)..range.id(range.seqs().end);
            for (_, Prepared { slot, accounts }) in self.transactions.extract_if(ids, |_, _| true) {
                for account in accounts {
                    if let Some(watched) = self.accounts.get_mut(&account).filter(|w| w.since < slot) {
                        watched.later -= 1;
                    }
                }
            }
        }
        for id in effects.tally.prepared.iter().flat_map(|range| range.seqs().map(|seq| range.id(seq))) {
            // The same slot may have ended it.
            let Some(lock) = bank.locks().get(&id) else { continue };
            let mut accounts: Vec<_> =
                lock.account_refs().filter(|a| self.accounts.contains_key(a)).collect();
            // A transaction locks an account once, however many of its transfers name it.
            accounts.sort_unstable();
            accounts.dedup();
            for account in &accounts {
                self.accounts.entry(*account).and_modify(|watched| watched.later += 1);
            }
            if !accounts.is_empty() {
                self.transactions.insert(id, Prepared { slot: bank.applied(), accounts });
            }
        }
    }
}
