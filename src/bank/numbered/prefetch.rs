//! Prefetches accounts and idempotency keys into the CPU cache before they are needed.
//!
//! Among millions of accounts nearly every access is a cache miss. Memory serves several misses at
//! once, but a CPU limits how many are outstanding, so accounts are prefetched in batches of
//! [`BATCH`] transactions, [`DISTANCE`] transactions ahead.

use super::NumberedAccounts;
use super::lock::NumberedLock;
use crate::bank::command::{self, TransferRecords};
use crate::bank::numbered::keys::hash_key;
use crate::base::types::Transfer;

const DISTANCE: usize = 32;
const BATCH: usize = 16;
/// Up to this many balances stay in the CPU's cache, so prefetching them only costs time.
const CACHED_ACCOUNTS: usize = 32 * 1024;

/// Returns the indices of the transactions whose accounts are prefetched before transaction `index`
/// is executed, in a block of `count` transactions.
#[inline]
pub(in crate::bank) fn batch(index: usize, count: usize) -> std::ops::Range<usize> {
    if !index.is_multiple_of(BATCH) {
        return 0..0;
    }
    let first = if index == 0 { 0 } else { index + DISTANCE };
    first.min(count)..(index + DISTANCE + BATCH).min(count)
}

/// Decodes the transfers of a block before they are executed, and prefetches their accounts.
pub(in crate::bank) struct TransfersAhead<'a> {
    records: TransferRecords<'a>,
    /// A ring buffer of decoded transfers, by their index in the block modulo its length.
    next: [Transfer; 2 * DISTANCE],
}

impl<'a> TransfersAhead<'a> {
    #[inline(always)]
    pub(in crate::bank) fn new(records: TransferRecords<'a>) -> TransfersAhead<'a> {
        TransfersAhead { records, next: [records.get(0); 2 * DISTANCE] }
    }

    /// Makes the transfer at `index` available to `get`. Calls must come with the indices 0, 1, 2
    /// and so on.
    #[inline(always)]
    pub(super) fn prefetch_ahead_of(&mut self, accounts: &NumberedAccounts, index: usize) {
        let later = batch(index, self.records.len());
        if !later.is_empty() {
            self.load(accounts, later);
        }
    }

    /// Returns the transfer at `index`, which must be the index of the latest call of `advance`.
    #[inline(always)]
    pub(super) fn get(&self, index: usize) -> Transfer {
        self.next[index % self.next.len()]
    }

    /// Decodes the transfers with the indices in `later`, and prefetches their accounts. Finding an
    /// account's chunk is a cache miss of its own, and these misses overlap only in a short loop.
    #[inline(never)]
    fn load(&mut self, accounts: &NumberedAccounts, later: std::ops::Range<usize>) {
        for index in later.clone() {
            self.next[index % (2 * DISTANCE)] = self.records.get(index);
        }
        if accounts.balances.accounts().len() <= CACHED_ACCOUNTS {
            return;
        }
        for transfer in later.map(|index| &self.next[index % (2 * DISTANCE)]) {
            accounts.balances.prefetch(transfer.from);
            accounts.balances.prefetch(transfer.to);
        }
    }
}

impl NumberedAccounts {
    /// Prefetches the accounts of a lock that is about to be settled.
    #[inline]
    pub(in crate::bank) fn prefetch_lock(&self, lock: &NumberedLock) {
        for leg in lock.legs() {
            self.balances.accounts().prefetch(leg.index);
        }
    }
}

/// Hashes a slot's idempotency keys of numbered accounts, [`DISTANCE`] at a time, and prefetches
/// their entries in the tables. A slot without keys costs nothing.
pub(in crate::bank) struct KeyHashes<'a> {
    /// The blocks whose keys are not hashed yet.
    rest: command::Blocks<'a>,
    hashes: [u128; DISTANCE],
    unread: std::ops::Range<usize>,
}

impl<'a> KeyHashes<'a> {
    pub(crate) fn new(value: &'a [u8]) -> KeyHashes<'a> {
        KeyHashes { rest: command::blocks(value), hashes: [0; DISTANCE], unread: 0..0 }
    }

    /// Returns the hash of the slot's next key.
    pub(crate) fn next(&mut self, accounts: &NumberedAccounts) -> u128 {
        if self.unread.is_empty() {
            self.unread = 0..0;
            let attempts = self.rest.by_ref().filter_map(|block| block.ok()?.attempt());
            for (hash, attempt) in self.hashes.iter_mut().zip(attempts) {
                *hash = hash_key(attempt.account, attempt.text);
                self.unread.end += 1;
            }
            let hashes = &self.hashes[self.unread.clone()];
            accounts.keys.table.prefetch(hashes);
            accounts.reservations.table().prefetch(hashes);
        }
        self.hashes[self.unread.next().expect("the caller has found a key in the same blocks")]
    }
}
