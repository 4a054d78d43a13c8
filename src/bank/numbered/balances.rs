//! The balances of a shard by account number, and their share of the digest.
//!
//! The accounts with which the bank began stay where they are. Later ones (B5) go to the shards in
//! turn, so their numbers alone tell where they are ([`crate::base::config::Placement`]). Each
//! shard keeps the number of all accounts of the bank, and knows of its own ones for certain.

use std::collections::VecDeque;
use std::iter::repeat_n;
use std::sync::Arc;

use super::accounts::{Account, Accounts};
use crate::bank::tables::digest::{BALANCE, Shares, digest_balances, share_of, stem, vectorised};
use crate::bank::tables::{Impossible, part_bytes};
use crate::base::config::Topology;
use crate::base::types::{AccountId, ShardId};

/// The accounts of one shard. The *index* of an account is its position here: the first accounts
/// come first, and later ones follow.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Balances {
    topology: Topology,
    shard: ShardId,
    first_account: u64,
    /// The number of accounts with which this shard began.
    first_count: usize,
    /// The number of accounts in the whole bank, as far as this shard has heard.
    total: u64,
    accounts: Accounts,
    shares: Shares,
    /// The changes that are not in `shares` yet: the number by which the digest knows the account,
    /// its balance before, and its balance afterwards. There are none between two slots.
    changes: Vec<[u64; 3]>,
}

/// The shares of so many changes are computed together, which is several times as fast.
const CHANGES: usize = 128;

/// The amount by which these changes move the sum of the shares.
fn share_of_changes(changes: &[[u64; 3]]) -> u64 {
    vectorised(|| {
        changes.iter().fold(0, |sum: u64, &[key, before, after]| {
            let stem = stem(BALANCE, key);
            sum.wrapping_add(share_of(stem, after).wrapping_sub(share_of(stem, before)))
        })
    })
}

impl Balances {
    /// A shard that has none of its accounts yet.
    pub(in crate::bank) fn empty(topology: Topology, shard: ShardId) -> Balances {
        let (first_account, last) = topology.placement().first_accounts(shard).into_inner();
        let first_count = (last + 1 - first_account) as usize;
        let total = topology.accounts;
        let (accounts, shares, changes) = Default::default();
        Balances { topology, shard, first_account, first_count, total, accounts, shares, changes }
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// The number of accounts in the whole bank, as far as this shard has heard.
    pub(in crate::bank) fn total_accounts(&self) -> u64 {
        self.total
    }

    /// The index of an account, if it is in this shard.
    #[inline]
    pub(in crate::bank) fn index(&self, account: AccountId) -> Option<usize> {
        let index = account.0.checked_sub(self.first_account)? as usize;
        if index < self.first_count {
            Some(index)
        } else if account.0 <= self.topology.accounts {
            None
        } else {
            self.later_index(account)
        }
    }

    /// Requests an account for the cache, if it is in this shard.
    #[inline(always)]
    pub(in crate::bank) fn prefetch(&self, account: AccountId) {
        let index = account.0.wrapping_sub(self.first_account) as usize;
        if account.0 <= self.topology.accounts && self.first_count > 0 {
            // Which side of a transfer across shards is here cannot be predicted.
            self.accounts.prefetch(index.min(self.first_count - 1));
        } else if let Some(index) = self.later_index(account) {
            self.accounts.prefetch(index);
        }
    }

    #[cold]
    fn later_index(&self, account: AccountId) -> Option<usize> {
        let (home, place) = self.topology.placement().later_place(account)?;
        let index = self.first_count + place as usize;
        (home == self.shard && index < self.accounts.len()).then_some(index)
    }

    #[inline]
    pub(in crate::bank) fn get(&self, index: usize) -> Account {
        self.accounts.get(index)
    }

    /// Sets the available balance of an account.
    #[inline(always)]
    pub(in crate::bank) fn set(&mut self, index: usize, balance: u64) {
        let before = self.accounts.set_balance(index, balance);
        self.changes.push([self.digest_key(index), before, balance]);
        if self.changes.len() >= CHANGES {
            self.flush();
        }
    }

    /// Sets the available balances of two different accounts, faster than one after the other.
    #[inline(always)]
    pub(in crate::bank) fn set_both(&mut self, [(from, debited), (to, credited)]: [(usize, u64); 2]) {
        let debit = [self.digest_key(from), self.accounts.set_balance(from, debited), debited];
        let credit = [self.digest_key(to), self.accounts.set_balance(to, credited), credited];
        self.changes.extend_from_slice(&[debit, credit]);
        if self.changes.len() >= CHANGES {
            self.flush();
        }
    }

    /// Ends a series of changes. Until then, equal balances may compare as different.
    #[inline(never)]
    pub(in crate::bank) fn flush(&mut self) {
        self.shares.add(share_of_changes(&self.changes));
        self.changes.clear();
    }

    /// Adds to the available balance of an account.
    #[inline(always)]
    pub(in crate::bank) fn change(&mut self, index: usize, change: i64) {
        let balance = self.get(index).available().checked_add_signed(change);
        self.set(index, balance.expect("B1: a debit is checked before it is made"));
    }

    #[inline]
    pub(in crate::bank) fn set_locked(&mut self, index: usize, locked: bool) {
        self.accounts.set_locked(index, locked);
    }

    /// Gives this shard its accounts of a bank with `total`. New ones get this balance. The number
    /// never sinks, because a leader of an earlier ballot may have proposed it.
    pub(in crate::bank) fn grow(&mut self, total: u64, balance: u64) {
        self.total = self.total.max(total);
        self.append(repeat_n(balance, self.expected() - self.accounts.len()));
    }

    /// Whether this shard has exactly its accounts of the bank.
    pub(in crate::bank) fn is_complete(&self) -> bool {
        self.accounts.len() == self.expected()
    }

    fn expected(&self) -> usize {
        self.first_count + self.topology.placement().later_accounts(self.shard, self.total) as usize
    }

    fn append(&mut self, balances: impl Iterator<Item = u64> + Clone) {
        self.shares.add(digest_balances(self.digest_key(self.accounts.len()), balances.clone()));
        self.accounts.extend(balances);
    }

    /// The number by which the digest knows an account.
    #[inline]
    fn digest_key(&self, index: usize) -> u64 {
        self.first_account + index as u64
    }

    /// The sum of the shares of all balances.
    pub(in crate::bank) fn share(&self) -> u64 {
        self.shares.sum().wrapping_add(share_of_changes(&self.changes))
    }

    /// The number of accounts in the bank, if it has grown.
    pub(in crate::bank) fn grown_total(&self) -> Option<u64> {
        (self.total > self.topology.accounts).then_some(self.total)
    }

    /// The size of all balances in an image.
    pub(in crate::bank) fn image_bytes(&self) -> u64 {
        let later_parts = self.accounts.chunks_from(self.first_count) as u64;
        (self.accounts.len() * size_of::<u64>()) as u64
            + later_parts * part_bytes(&(0_u64, Vec::<u64>::new()))
    }

    /// Shares the first and the later accounts with an image, and returns the number by which the
    /// digest knows the first of the later ones.
    pub(in crate::bank) fn snapshot(&self) -> ([VecDeque<Arc<[Account]>>; 2], u64) {
        (self.accounts.clone().into_chunks(self.first_count), self.digest_key(self.first_count))
    }

    pub(in crate::bank) fn restore_total(&mut self, total: u64) {
        self.total = total;
    }

    /// Appends balances from an image.
    pub(in crate::bank) fn restore(&mut self, balances: &[u64]) -> Result<(), Impossible> {
        if balances.iter().any(|balance| *balance > Account::MAX_BALANCE) {
            return Err(Impossible("a balance exceeds all money"));
        }
        self.append(balances.iter().copied());
        Ok(())
    }
}
