//! The idempotency keys of transactions of numbered accounts. While a key is remembered, money
//! moves at most once under it, whoever sends the transaction, and however often.
//!
//! A key belongs to the account that pays, so only the shard of that account remembers it. If every
//! participant did, one of them could forget it before another, and half of a transaction would be
//! executed again.
//!
//! The table keeps hashes instead of the keys.

use serde::{Deserialize, Serialize};

use crate::bank::command::ShardTime;
use crate::bank::tables::digest::{CLOCK, KEY, contribution_of, halves, stem};
use crate::bank::tables::hash_table::{HashTable, StoredEntry, TableEntry};
use crate::base::hash::sha256;
use crate::base::types::AccountId;

/// The number of clock ticks that it takes to remove old keys from all buckets.
const SWEEP: usize = 64;

/// A shard's record of one key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyEntry {
    /// A hash of the account and the key.
    pub key: u128,
    /// A hash of the transfers for which the key was used, or a marker for a cancelled key or a
    /// released reservation.
    pub contents: u128,
    /// Whether the key's use is final. Otherwise its transaction is in doubt.
    pub is_done: bool,
    /// The shard's time when this entry was written.
    pub since: ShardTime,
}

impl TableEntry for KeyEntry {
    fn key(&self) -> u128 {
        self.key
    }

    fn contribution(&self) -> u64 {
        let KeyEntry { key, contents, is_done, since } = *self;
        let [key, rest] = halves(key);
        let [a, b] = halves(contents);
        [rest, a, b, u64::from(is_done), since].into_iter().fold(stem(KEY, key), contribution_of)
    }
}

impl StoredEntry for KeyEntry {
    fn sample() -> KeyEntry {
        KeyEntry { key: 0, contents: 0, is_done: false, since: 0 }
    }
}

impl KeyEntry {
    fn is_done_before(&self, limit: ShardTime) -> bool {
        self.is_done && self.since < limit
    }
}

/// Hashes a key together with its account. The hashes of keys and contents are cryptographic,
/// because a client that finds two keys or two transactions with one hash could make the bank
/// mistake one for the other.
pub(crate) fn hash_key(account: AccountId, key: &[u8]) -> u128 {
    sha256::truncate(sha256::of(&[&account.0.to_le_bytes(), key]))
}

/// All keys of one shard.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct NumberedKeys {
    /// The table may still hold forgotten entries, which [`NumberedKeys::get`] skips.
    pub table: HashTable<KeyEntry>,
    clock: ExpiryClock,
}

/// The clock by which the keys and reservations of numbered accounts expire. Only the log advances
/// it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ExpiryClock {
    pub now: ShardTime,
    /// Keys of transactions before this time are forgotten.
    pub forgotten: ShardTime,
    /// The number of ticks so far.
    pub ticks: u64,
}

impl ExpiryClock {
    /// The clock's contribution to the digest.
    pub(in crate::bank) fn contribution(self) -> u64 {
        [self.now, self.forgotten, self.ticks].into_iter().fold(stem(CLOCK, 0), contribution_of)
    }
}

impl NumberedKeys {
    pub(crate) fn clock(&self) -> ExpiryClock {
        self.clock
    }

    pub(in crate::bank) fn restore_clock(&mut self, clock: ExpiryClock) {
        self.clock = clock;
    }

    pub fn get(&self, key: u128) -> Option<&KeyEntry> {
        self.table.get(key).filter(|entry| !entry.is_done_before(self.clock.forgotten))
    }

    /// The entries that are not forgotten.
    pub(crate) fn remembered(&self) -> impl Iterator<Item = &KeyEntry> {
        self.table.iter().filter(|entry| !entry.is_done_before(self.clock.forgotten))
    }

    /// Advances the clock, and removes some of the forgotten keys.
    pub fn tick(&mut self, now: ShardTime, forgotten: ShardTime) {
        let ExpiryClock { now: before, forgotten: limit, ticks } = self.clock;
        // Neither time ever decreases, because a leader of an earlier ballot may have proposed
        // these values.
        let limit = limit.max(forgotten);
        self.clock = ExpiryClock { now: before.max(now), forgotten: limit, ticks: ticks + 1 };
        self.table.sweep(ticks as usize % SWEEP, SWEEP, |entry| entry.is_done_before(limit));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The table behaves like a map from which old entries disappear. Equal contents are
        /// equal, and a clone stays as it is.
        #[cfg_attr(feature = "full", test)]
        fn keys_are_a_map_that_forgets(
            steps in prop::collection::vec((0u8..5, 0u64..30, 0u64..40), 1..200)
        ) {
            let mut keys = NumberedKeys::default();
            let mut model = BTreeMap::new();
            let mut snapshot = (keys.clone(), 0);
            let mut forgotten = 0;
            for (kind, n, time) in steps {
                // Some keys share a bucket.
                let key = u128::from(n) | u128::from(n % 3) << 64;
                let entry = KeyEntry { key, contents: time.into(), is_done: time % 2 == 0, since: time };
                match kind {
                    0 | 1 => {
                        keys.table.insert(entry);
                        model.insert(key, entry);
                    }
                    2 => {
                        keys.table.remove(key);
                        model.remove(&key);
                    }
                    3 => {
                        forgotten = forgotten.max(time);
                        for _ in 0..SWEEP {
                            keys.tick(time, time);
                        }
                        model.retain(|_, entry| !entry.is_done_before(forgotten));
                        prop_assert_eq!(keys.table.len(), model.len());
                    }
                    _ => snapshot = (keys.clone(), keys.table.len()),
                }
                prop_assert_eq!(keys.get(key), model.get(&key).filter(|entry| !entry.is_done_before(forgotten)));
            }
            prop_assert_eq!(keys.table.iter().count(), keys.table.len());
            prop_assert_eq!(snapshot.0.table.iter().count(), snapshot.1);
            let mut anew = NumberedKeys { clock: keys.clock(), ..NumberedKeys::default() };
            for entry in model.values().rev() {
                anew.table.insert(*entry);
            }
            prop_assert_eq!(anew, keys);
        }
    }
}
