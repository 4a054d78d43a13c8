//! The keys under which clients made transactions. Under one key money moves at most once, whoever
//! sends the transaction, and however often.
//!
//! A key belongs to the account that pays, so only the shard of that account remembers it. If every
//! participant did, one of them could forget it before another one, and half of a transaction would
//! be repeated.
//!
//! The table keeps hashes instead of the keys.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use zerocopy::IntoBytes;

use crate::bank::apply::part::Part;
use crate::bank::command::TransferRecord;
use crate::bank::tables::digest::{CLOCK, KEY, halves, share_of, stem};
use crate::bank::tables::hash_table::{Entry, Stored, Table};
use crate::base::hash::sha256;
use crate::base::types::{AccountId, Transfer};

/// How many ticks of the clock it takes to remove old keys from all buckets.
const SWEEP: usize = 64;

/// The time of a shard in milliseconds. Its log advances it (see [`Keys::tick`]), so it stands
/// still while the shard has no leader or remembers no keys.
pub(crate) type ShardTime = u64;

/// The time limit of an attempt that may not take its key, because the shard remembers as many as
/// it may. It finds out whether an earlier attempt took effect.
pub(crate) const ONLY_KNOWN: ShardTime = 0;

/// A shard's record of one key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyEntry {
    /// A hash of the account and the key.
    pub key: u128,
    /// A hash of the transfers for which the key stands.
    pub contents: u128,
    /// Whether the money has moved. Otherwise the transaction is undecided.
    pub is_done: bool,
    pub since: ShardTime,
}

impl Entry for KeyEntry {
    fn key(&self) -> u128 {
        self.key
    }

    fn share(&self) -> u64 {
        let KeyEntry { key, contents, is_done, since } = *self;
        let ([key, rest], [a, b]) = (halves(key), halves(contents));
        [rest, a, b, u64::from(is_done), since].into_iter().fold(stem(KEY, key), share_of)
    }
}

impl Stored for KeyEntry {
    fn sample() -> KeyEntry {
        KeyEntry { key: 0, contents: 0, is_done: false, since: 0 }
    }

    fn part(entries: Vec<KeyEntry>) -> Part {
        Part::Keys(entries)
    }
}

impl KeyEntry {
    fn is_older(&self, limit: ShardTime) -> bool {
        self.is_done && self.since < limit
    }
}

/// Why a shard refuses a transaction because of its key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum KeyAnswer {
    /// The same transaction took effect under this key before.
    Done = 0x50,
    /// The key stands for other transfers.
    Taken = 0x51,
    /// An earlier attempt with this key is undecided.
    Pending = 0x52,
    /// The client asked so long ago that its key may be forgotten.
    Late = 0x53,
    /// No money is reserved under the key: it never was, or it was given back. A request that
    /// needs no reservation hears this if the key was cancelled, because release 0.2.0 knows no
    /// other answer that would stop it.
    Gone = 0x54,
    /// The sender has assumed other buckets for this shard, or the shard is about to split. Any
    /// participant may answer this, and it has not looked at the key (G3, G6).
    Moved = 0x55,
}

impl KeyAnswer {
    pub fn from_code(code: u8) -> Option<KeyAnswer> {
        [
            KeyAnswer::Done,
            KeyAnswer::Taken,
            KeyAnswer::Pending,
            KeyAnswer::Late,
            KeyAnswer::Gone,
            KeyAnswer::Moved,
        ]
        .into_iter()
        .find(|answer| *answer as u8 == code)
    }
}

/// The hashes of keys and contents are cryptographic ones, because a client that finds two keys or
/// two transactions with one hash could make the bank take one of them for the other.
pub(crate) fn hash_key(account: AccountId, key: &[u8]) -> u128 {
    sha256::truncate(sha256::of(&[&account.0.to_le_bytes(), key]))
}

pub(crate) fn hash_contents(transfers: &[Transfer]) -> u128 {
    let records: SmallVec<[TransferRecord; 2]> =
        transfers.iter().map(|transfer| (*transfer).into()).collect();
    sha256::truncate(sha256::of(&[records.as_bytes()]))
}

/// All keys of one shard.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Keys {
    /// Some of the entries may be forgotten already.
    pub table: Table<KeyEntry>,
    clock: Clock,
}

/// The time of a shard, and what it forgets.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Clock {
    pub now: ShardTime,
    /// Keys of transactions before this time are forgotten.
    pub forgotten: ShardTime,
    /// The number of ticks so far.
    pub ticks: u64,
}

impl Clock {
    /// The clock's share of the digest.
    pub(in crate::bank) fn share(self) -> u64 {
        [self.now, self.forgotten, self.ticks].into_iter().fold(stem(CLOCK, 0), share_of)
    }
}

impl Keys {
    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    /// Reads a part of an image, if it concerns the keys.
    pub(in crate::bank) fn restore(&mut self, part: &Part) {
        match part {
            Part::Clock(clock) => self.clock = *clock,
            Part::Keys(entries) => entries.iter().for_each(|entry| _ = self.table.insert(*entry)),
            _ => {}
        }
    }

    pub fn get(&self, key: u128) -> Option<&KeyEntry> {
        self.table.get(key).filter(|entry| !entry.is_older(self.clock.forgotten))
    }

    /// Advances the clock, and removes some of the forgotten keys.
    pub fn tick(&mut self, now: ShardTime, forgotten: ShardTime) {
        let Clock { now: before, forgotten: limit, ticks } = self.clock;
        // A leader of an earlier ballot may have proposed this.
        let limit = limit.max(forgotten);
        self.clock = Clock { now: before.max(now), forgotten: limit, ticks: ticks + 1 };
        self.table.sweep(ticks as usize % SWEEP, SWEEP, |entry| entry.is_older(limit));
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
            let (mut keys, mut model) = (Keys::default(), BTreeMap::new());
            let (mut snapshot, mut forgotten) = ((keys.clone(), 0), 0);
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
                        (0..SWEEP).for_each(|_| keys.tick(time, time));
                        model.retain(|_, entry| !entry.is_older(forgotten));
                        prop_assert_eq!(keys.table.len(), model.len());
                    }
                    _ => snapshot = (keys.clone(), keys.table.len()),
                }
                prop_assert_eq!(keys.get(key), model.get(&key).filter(|entry| !entry.is_older(forgotten)));
            }
            prop_assert_eq!(keys.table.iter().count(), keys.table.len());
            prop_assert_eq!(snapshot.0.table.iter().count(), snapshot.1);
            let mut anew = Keys { clock: keys.clock(), ..Keys::default() };
            model.values().rev().for_each(|entry| _ = anew.table.insert(*entry));
            prop_assert_eq!(anew, keys);
        }
    }
}
