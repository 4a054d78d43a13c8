//! The balances of a shard by account number, and their contribution to the digest.
//!
//! The *first* accounts are those with which the bank began. *Later* accounts, which `bank grow`
//! adds (B5), go to the shards in turn. Each shard stores the number of accounts in the whole bank,
//! but is authoritative only for its own.
//!
//! An account that a reshard has moved away (B6) leaves an unused place with a balance of 0, so
//! that the index of every other account still follows from its number.

use std::collections::VecDeque;
use std::iter::repeat_n;
use std::sync::Arc;

use super::accounts::{AccountArray, PackedAccount};
use crate::bank::tables::digest::{BALANCE, DigestSum, contribution_of, digest_balances, stem, vectorised};
use crate::bank::tables::{ImpossibleState, part_bytes};
use crate::base::config::{AccountMap, MovedAccounts, Topology};
use crate::base::types::{AccountId, ShardId};

/// The numbered accounts of one shard. The *index* of an account is its position in the array,
/// which has the first accounts, then those that have moved here, and then the later ones.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NumberedBalances {
    topology: Topology,
    shard: ShardId,
    first_account: u64,
    /// The number of accounts with which this shard began.
    first_count: usize,
    map: AccountMap,
    /// The numbers of accounts that have moved into this shard, and out of it.
    arrived: usize,
    left: usize,
    /// The number of accounts in the whole bank, according to this shard's log.
    total: u64,
    accounts: AccountArray,
    digest_sum: DigestSum,
    /// The changes that are not in `digest_sum` yet. Each consists of the account's digest key, its
    /// old balance and its new balance. The list is empty between two slots.
    changes: Vec<[u64; 3]>,
}

/// The number of changes whose contributions to the digest are computed in one batch, which is
/// several times as fast as one by one.
const CHANGE_BATCH: usize = 128;

/// Returns the wrapping amount by which `changes` move the digest.
fn contribution_of_changes(changes: &[[u64; 3]]) -> u64 {
    vectorised(|| {
        changes.iter().fold(0, |sum: u64, &[key, before, after]| {
            let stem = stem(BALANCE, key);
            sum.wrapping_add(contribution_of(stem, after).wrapping_sub(contribution_of(stem, before)))
        })
    })
}

impl NumberedBalances {
    /// Creates the balances of a shard that has none of its accounts yet.
    pub(in crate::bank) fn empty(topology: Topology, shard: ShardId) -> NumberedBalances {
        let (first_account, last) = topology.placement().first_accounts(shard).into_inner();
        let first_count = (last + 1 - first_account) as usize;
        let total = topology.accounts;

        NumberedBalances {
            topology,
            shard,
            first_account,
            first_count,
            map: topology.unmoved(),
            arrived: 0,
            left: 0,
            total,
            accounts: AccountArray::default(),
            digest_sum: DigestSum::default(),
            changes: Vec::new(),
        }
    }

    #[inline(always)]
    pub(crate) fn map(&self) -> &AccountMap {
        &self.map
    }

    /// The number of accounts in this shard.
    pub(in crate::bank) fn own_accounts(&self) -> usize {
        self.accounts.len() - self.left
    }

    pub(crate) fn accounts(&self) -> &AccountArray {
        &self.accounts
    }

    /// The number of accounts in the whole bank, according to this shard's log.
    pub(in crate::bank) fn total_accounts(&self) -> u64 {
        self.total
    }

    /// Returns the index of an account, if it is in this shard.
    #[inline(always)]
    pub(in crate::bank) fn index(&self, account: AccountId) -> Option<usize> {
        let by_range = self.index_by_range(account);
        // An account that has left has no money here. The caller reads the balance anyway, whereas
        // the table would be another cache miss.
        if self.map.moved().is_empty() || by_range.is_some_and(|index| self.get(index).available() > 0) {
            return by_range;
        }
        match self.map.moved().get(account) {
            Some(arrival) => {
                (arrival.shard == self.shard).then_some(self.first_count + usize::from(arrival.rank))
            }
            None => by_range,
        }
    }

    #[inline(always)]
    fn index_by_range(&self, account: AccountId) -> Option<usize> {
        let index = account.0.checked_sub(self.first_account)? as usize;
        if index < self.first_count {
            Some(index)
        } else if account.0 <= self.topology.accounts {
            None
        } else {
            self.later_index(account)
        }
    }

    /// Prefetches an account, if it is in this shard.
    #[inline(always)]
    pub(in crate::bank) fn prefetch(&self, account: AccountId) {
        let index = account.0.wrapping_sub(self.first_account) as usize;
        if account.0 <= self.topology.accounts && self.first_count > 0 {
            // Clamp the index instead of branching, because the CPU cannot predict which account of
            // a cross-shard transfer is in this shard.
            self.accounts.prefetch(index.min(self.first_count - 1));
        } else if let Some(index) = self.later_index(account) {
            self.accounts.prefetch(index);
        }
    }

    #[cold]
    fn later_index(&self, account: AccountId) -> Option<usize> {
        let (home, offset) = self.topology.placement().later_place(account)?;
        let index = self.first_count + self.arrived + offset as usize;
        (home == self.shard && index < self.accounts.len()).then_some(index)
    }

    #[inline]
    pub(in crate::bank) fn get(&self, index: usize) -> PackedAccount {
        self.accounts.get(index)
    }

    /// Sets the available balance of an account.
    #[inline(always)]
    pub(in crate::bank) fn set(&mut self, index: usize, balance: u64) {
        let before = self.accounts.set_balance(index, balance);
        self.changes.push([self.digest_key(index), before, balance]);
        if self.changes.len() >= CHANGE_BATCH {
            self.flush();
        }
    }

    /// Sets the available balances of two different accounts, each given as its index and its new
    /// balance. This is faster than two calls of `set`.
    #[inline(always)]
    pub(in crate::bank) fn set_both(&mut self, [(from, debited), (to, credited)]: [(usize, u64); 2]) {
        let debit = [self.digest_key(from), self.accounts.set_balance(from, debited), debited];
        let credit = [self.digest_key(to), self.accounts.set_balance(to, credited), credited];
        self.changes.extend_from_slice(&[debit, credit]);
        if self.changes.len() >= CHANGE_BATCH {
            self.flush();
        }
    }

    /// Adds the pending changes to the digest. Until then, equal balances may compare as different.
    #[inline(never)]
    pub(in crate::bank) fn flush(&mut self) {
        self.digest_sum.add(contribution_of_changes(&self.changes));
        self.changes.clear();
    }

    /// Adds `change` to the available balance of an account.
    #[inline(always)]
    pub(in crate::bank) fn change(&mut self, index: usize, change: i64) {
        let balance = self.get(index).available().checked_add_signed(change);
        self.set(index, balance.expect("B1: a debit is checked before it is made"));
    }

    #[inline]
    pub(in crate::bank) fn set_locked(&mut self, index: usize, locked: bool) {
        self.accounts.set_locked(index, locked);
    }

    /// Adds the accounts that this shard has in a bank of `total` accounts. New accounts get
    /// `balance`. The total never decreases, because a leader of an earlier ballot may have
    /// proposed a lower one.
    pub(in crate::bank) fn grow(&mut self, total: u64, balance: u64) {
        self.total = self.total.max(total);
        self.append(repeat_n(balance, self.expected() - self.accounts.len()));
    }

    /// Whether this shard has exactly as many accounts as the bank's total assigns to it.
    pub(in crate::bank) fn is_complete(&self) -> bool {
        self.accounts.len() == self.expected()
    }

    fn expected(&self) -> usize {
        self.first_count + self.arrived + self.map.ranges().later_accounts(self.shard, self.total) as usize
    }

    /// Returns these balances under another table. `available` gives the balance of any account.
    pub(super) fn rearranged(
        &self,
        moved: MovedAccounts,
        available: impl Fn(AccountId) -> u64,
    ) -> NumberedBalances {
        let mut new = NumberedBalances::empty(self.topology, self.shard);
        new.restore_total(self.total);
        new.restore_moved(moved.clone());
        let kept = |index| self.get(index).available();
        new.append((0..self.first_count).map(kept));
        new.append(repeat_n(0, new.arrived));
        new.append((self.first_count + self.arrived..self.accounts.len()).map(kept));
        for &(account, _) in self.map.moved().all().iter().chain(moved.all()) {
            if let Some(index) = new.index_by_range(account) {
                new.set(index, 0);
            }
            if let Some(index) = new.index(account) {
                new.set(index, available(account));
            }
        }
        new.flush();
        new
    }

    fn append(&mut self, balances: impl Iterator<Item = u64> + Clone) {
        self.digest_sum.add(digest_balances(self.digest_key(self.accounts.len()), balances.clone()));
        self.accounts.extend(balances);
    }

    /// Returns the key under which the account at `index` contributes to the digest.
    #[inline]
    fn digest_key(&self, index: usize) -> u64 {
        self.first_account + index as u64
    }

    /// Returns the contribution of all balances to the digest.
    pub(in crate::bank) fn contribution(&self) -> u64 {
        self.digest_sum.sum().wrapping_add(contribution_of_changes(&self.changes))
    }

    /// Returns the contribution that the balances had in the new bank.
    pub(in crate::bank) fn initial_contribution(&self) -> u64 {
        digest_balances(self.digest_key(0), repeat_n(self.topology.initial_balance, self.first_count))
    }

    /// The number of accounts in the bank, if it has grown.
    pub(in crate::bank) fn grown_total(&self) -> Option<u64> {
        (self.total > self.topology.accounts).then_some(self.total)
    }

    /// Returns the size in bytes of all balances in an image.
    pub(in crate::bank) fn image_bytes(&self) -> u64 {
        let later_parts = self.accounts.chunks_from(self.first_count) as u64;
        (self.accounts.len() * size_of::<u64>()) as u64
            + later_parts * part_bytes(&(0_u64, Vec::<u64>::new()))
    }

    /// Returns the chunks of the first accounts and of all other accounts, which an image shares
    /// with the live state, and the digest key of the first of the others.
    pub(in crate::bank) fn snapshot(&self) -> ([VecDeque<Arc<[PackedAccount]>>; 2], u64) {
        (self.accounts.clone().into_chunks(self.first_count), self.digest_key(self.first_count))
    }

    pub(in crate::bank) fn restore_total(&mut self, total: u64) {
        self.total = total;
    }

    pub(in crate::bank) fn restore_moved(&mut self, moved: MovedAccounts) {
        self.map = AccountMap::new(&self.topology, moved);
        let (arrived, left) = self.map.arrived_and_left(self.shard);
        self.arrived = arrived;
        self.left = left;
    }

    /// Appends balances from an image.
    pub(in crate::bank) fn restore(&mut self, balances: &[u64]) -> Result<(), ImpossibleState> {
        if balances.iter().any(|balance| *balance > PackedAccount::MAX_BALANCE) {
            return Err(ImpossibleState("a balance exceeds all money"));
        }
        self.append(balances.iter().copied());
        Ok(())
    }
}
