//! The numbered accounts of one shard, in chunks that a snapshot shares with the live state until
//! they change.
//!
//! A snapshot of ten million accounts increments some eighty thousand reference counts between two
//! slots. Its memory cost is one copy of each chunk that changes before the snapshot is written.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use crate::base::prefetch::prefetch;

/// The number of accounts in a chunk of 1 KiB, which is copied at most once for each snapshot.
/// Larger chunks would slow down the slots after a snapshot, which touch many chunks. Smaller
/// chunks would slow down the snapshot itself, which increments the reference count of every chunk.
const CHUNK: usize = 128;

/// The available balance of one account, and whether a transaction in doubt locks it (T5), packed
/// into one word. Among millions of accounts nearly every access is a cache miss, and code that
/// reads one of the two values needs the other next.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PackedAccount(u64);

/// The bit that marks an account as locked. No balance reaches this bit, because all money together
/// fits into 63 bits ([`Topology::validate`](crate::base::config::Topology::validate)).
const LOCKED: u64 = 1 << 63;

impl PackedAccount {
    pub(crate) const MAX_BALANCE: u64 = LOCKED - 1;

    #[inline]
    pub(crate) fn available(self) -> u64 {
        self.0 & !LOCKED
    }

    #[inline]
    pub(crate) fn is_locked(self) -> bool {
        self.0 & LOCKED != 0
    }
}

/// A dense array of accounts. Cloning it shares every chunk.
#[derive(Default, Debug)]
pub(crate) struct AccountArray {
    chunks: Vec<Arc<[PackedAccount]>>,
    len: usize,
    /// Whether this array was cloned since `shared` was last updated.
    cloned: AtomicBool,
    /// One bit for each chunk, set if the chunk may be shared. The reference count of a chunk is
    /// stored next to its accounts, so reading it would nearly always be a cache miss.
    shared: Vec<u64>,
}

impl Clone for AccountArray {
    fn clone(&self) -> AccountArray {
        self.cloned.store(true, Ordering::Relaxed);
        AccountArray::of(self.chunks.clone(), self.len)
    }
}

impl PartialEq for AccountArray {
    fn eq(&self, other: &AccountArray) -> bool {
        self.chunks == other.chunks
    }
}

impl Eq for AccountArray {}

impl Hash for AccountArray {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.chunks.hash(state);
    }
}

impl AccountArray {
    fn of(chunks: Vec<Arc<[PackedAccount]>>, len: usize) -> AccountArray {
        let shared = vec![!0; chunks.len().div_ceil(64)];
        AccountArray { chunks, len, cloned: AtomicBool::new(false), shared }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Appends unlocked accounts with the given balances.
    pub(crate) fn extend(&mut self, balances: impl Iterator<Item = u64>) {
        let mut chunks = std::mem::take(&mut self.chunks);
        // Clones may share the last chunk, so a longer one replaces it.
        let mut open = chunks.pop_if(|last| last.len() < CHUNK).map_or(Vec::new(), |last| last.to_vec());
        for balance in balances {
            assert!(balance < LOCKED, "B2: all money together fits");
            open.push(PackedAccount(balance));
            self.len += 1;
            if open.len() == CHUNK {
                chunks.push(open.drain(..).collect());
            }
        }
        if !open.is_empty() {
            chunks.push(open.into());
        }
        *self = AccountArray::of(chunks, self.len);
    }

    /// # Panics
    ///
    /// If `index` is out of range.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> PackedAccount {
        self.chunks[index / CHUNK][index % CHUNK]
    }

    /// Prefetches an account into the CPU cache.
    #[inline]
    pub(crate) fn prefetch(&self, index: usize) {
        prefetch(&self.chunks[index / CHUNK][index % CHUNK]);
    }

    /// Sets the available balance, and returns the previous one.
    #[inline(always)]
    pub(crate) fn set_balance(&mut self, index: usize, balance: u64) -> u64 {
        assert!(balance < LOCKED, "B2: all money together fits");
        let account = self.get_mut(index);
        let before = *account;
        *account = PackedAccount(balance | (before.0 & LOCKED));
        before.available()
    }

    /// Sets whether a transaction in doubt locks the account.
    #[inline]
    pub(crate) fn set_locked(&mut self, index: usize, locked: bool) {
        let account = self.get_mut(index);
        account.0 = if locked { account.0 | LOCKED } else { account.0 & !LOCKED };
    }

    #[inline(always)]
    fn get_mut(&mut self, index: usize) -> &mut PackedAccount {
        let chunk = index / CHUNK;
        if *self.cloned.get_mut() || self.shared[chunk / 64] & (1 << (chunk % 64)) != 0 {
            self.make_unique(chunk);
        }
        // SAFETY: this is the only reference to the chunk. Nobody makes weak references to chunks,
        // and a chunk is cloned only together with `self`, which is borrowed mutably. `make_unique`
        // has either seen a reference count of 1 or put a new chunk here. If `self` had been cloned
        // since then, `make_unique` would have been called above.
        let chunk = unsafe { &mut *Arc::as_ptr(&self.chunks[chunk]).cast_mut() };
        &mut chunk[index % CHUNK]
    }

    /// Replaces a chunk by a copy if a clone shares it.
    #[cold]
    fn make_unique(&mut self, chunk: usize) {
        if std::mem::take(self.cloned.get_mut()) {
            self.shared.fill(!0);
        }
        let own = &mut self.chunks[chunk];
        if Arc::strong_count(own) > 1 {
            *own = Arc::from(&own[..]);
        }
        // The fence orders the following writes after all reads that other threads have made
        // through references that they have since dropped.
        fence(Ordering::Acquire);
        self.shared[chunk / 64] &= !(1 << (chunk % 64));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = PackedAccount> + '_ {
        self.chunks.iter().flat_map(|chunk| chunk.iter().copied())
    }

    /// Returns the chunks of the accounts before the index `at`, and the chunks of the other
    /// accounts. The chunks stay shared with clones, except for one that `at` divides.
    pub(crate) fn into_chunks(mut self, at: usize) -> [VecDeque<Arc<[PackedAccount]>>; 2] {
        let mut later_chunks = VecDeque::from(self.chunks.split_off((at / CHUNK).min(self.chunks.len())));
        if let Some(first) = later_chunks.pop_front() {
            let (before, after) = first.split_at((at % CHUNK).min(first.len()));
            if !before.is_empty() {
                self.chunks.push(Arc::from(before));
            }
            if !after.is_empty() {
                later_chunks.push_front(Arc::from(after));
            }
        }
        [self.chunks.into(), later_chunks]
    }

    /// Returns the number of chunks that [`AccountArray::into_chunks`] gives for the accounts from
    /// `at` on.
    pub(crate) fn chunks_from(&self, at: usize) -> usize {
        if self.len > at { self.len.div_ceil(CHUNK) - at / CHUNK } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl AccountArray {
        fn new(len: usize, initial: u64) -> AccountArray {
            let mut accounts = AccountArray::default();
            accounts.extend(std::iter::repeat_n(initial, len));
            accounts
        }
    }

    #[test]
    fn a_clone_keeps_what_the_other_changes() {
        for len in [1, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK + 7] {
            let mut accounts = AccountArray::new(len, 10);
            for round in 1..4 {
                let cut = accounts.clone();
                let before: Vec<PackedAccount> = cut.iter().collect();
                for index in [0, len / 2, len - 1] {
                    let balance = 1000 * round + index as u64;
                    accounts.set_balance(index, balance);
                    accounts.set_locked(index, true);
                    assert_eq!(accounts.get(index), PackedAccount(balance | LOCKED));
                    accounts.set_locked(index, false);
                }
                assert!(cut.iter().eq(before), "round {round}");
            }
            assert_eq!((accounts.len(), accounts.iter().count()), (len, len));
            let mut again = AccountArray::default();
            let mut balances = accounts.iter().map(PackedAccount::available);
            again.extend(balances.by_ref().take(len / 3));
            again.extend(balances);
            assert_eq!(again, accounts);
            for at in [0, len / 2, len] {
                let parts = accounts.clone().into_chunks(at);
                assert_eq!(parts[1].len(), accounts.chunks_from(at), "{at} of {len}");
                assert_eq!(parts[0].iter().map(|chunk| chunk.len()).sum::<usize>(), at);
                let all = parts.iter().flatten().flat_map(|chunk| chunk.iter());
                assert!(all.copied().eq(accounts.iter()));
            }
        }
    }

    #[test]
    fn more_accounts_leave_clones_alone() {
        for len in [1, CHUNK - 1, CHUNK, CHUNK + 1] {
            let mut accounts = AccountArray::new(len, 10);
            accounts.set_locked(len - 1, true);
            let before = accounts.clone();
            for more in [0, 1, CHUNK, 2 * CHUNK + 3] {
                let known = accounts.len();
                accounts.extend(std::iter::repeat_n(0, more));
                assert_eq!((accounts.len(), accounts.iter().count()), (known + more, known + more));
            }
            accounts.set_balance(len, 5);
            assert!(accounts.iter().take(len).eq(before.iter()) && accounts.get(len) == PackedAccount(5));
            assert!(accounts.get(len - 1).is_locked() && before.len() == len);
        }
    }

    #[test]
    fn an_account_is_locked_whatever_its_balance() {
        let mut accounts = AccountArray::new(130, 5);
        for index in [0, 63, 64, 129] {
            assert!(!accounts.get(index).is_locked());
            accounts.set_locked(index, true);
            assert!(accounts.get(index).is_locked());
            assert_eq!(accounts.set_balance(index, LOCKED - 1), 5);
            assert_eq!(accounts.get(index), PackedAccount(LOCKED | (LOCKED - 1)));
        }
        assert_eq!(accounts.iter().filter(|account| account.is_locked()).count(), 4);
        for index in [129, 0, 64, 63] {
            accounts.set_locked(index, false);
            assert!(!accounts.get(index).is_locked());
            assert_eq!(accounts.set_balance(index, 5), LOCKED - 1);
        }
        assert_eq!(accounts, AccountArray::new(130, 5));
    }

    /// A larger balance would set the lock bit.
    #[test]
    #[should_panic(expected = "B2")]
    fn no_account_has_more_than_all_money_together() {
        AccountArray::new(1, LOCKED - 1).set_balance(0, LOCKED);
    }

    #[test]
    fn only_chunks_that_change_are_copied() {
        let mut accounts = AccountArray::new(3 * CHUNK, 1);
        let cut = accounts.clone();
        accounts.set_balance(CHUNK, 2);
        let shared: Vec<bool> =
            accounts.chunks.iter().zip(&cut.chunks).map(|(a, b)| Arc::ptr_eq(a, b)).collect();
        assert_eq!(shared, [true, false, true]);
    }
}
