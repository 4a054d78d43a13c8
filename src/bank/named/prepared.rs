//! The lock record of a *prepared block*: all transactions of one block on which this shard has
//! voted YES.
//!
//! The record consists of a few flat arrays, so a vote allocates nothing, and the outcomes read it
//! from front to back. The digest and an image see each lock separately, so they do not depend on
//! which locks share a record.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::NamedLeg;
use super::plan::OwnKey;
use crate::bank::command::{Fingerprint, LedgerEntry, TxnRange};
use crate::bank::participant::Lock;
use crate::bank::tables::digest::{DigestSum, NAMED_LOCK, contribution, contribution_of, fold};
use crate::base::hash::crc32c;
use crate::base::prefetch::{prefetch_beyond, prefetch_slice};
use crate::base::types::{ShardId, TxnId, Value};
use crate::ledger::Stamp;

/// The size of a leg in an image.
const LEG_BYTES: usize = 30;
/// The size of a key in an image.
const KEY_BYTES: usize = 36;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PreparedBlock {
    participants: SmallVec<ShardId, 4>,
    txns: SmallVec<PreparedTxn, 1>,
    /// The encoded entries, one after the other.
    entries: Vec<u8>,
    legs: SmallVec<NamedLeg, 1>,
    /// The idempotency keys that belong to this shard.
    keys: SmallVec<OwnKey, 1>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct PreparedTxn {
    vote: Stamp,
    /// The end of the transaction's data, where that of the next transaction begins.
    end: ArrayOffsets,
}

/// An offset in each array of a [`PreparedBlock`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
struct ArrayOffsets {
    entries: u32,
    legs: u32,
    keys: u32,
}

/// The lock of one transaction of named accounts. It has its legs (the net change of each account),
/// so applying the outcome needs no lookup by name.
#[derive(Clone, Copy, Debug)]
pub struct LedgerLock<'a> {
    /// The stamp of this shard's vote. The transaction's stamp is the highest among its votes (L3).
    pub vote: Stamp,
    pub participants: &'a [ShardId],
    pub legs: &'a [NamedLeg],
    pub(super) key: Option<&'a OwnKey>,
    pub(super) entry: &'a [u8],
}

/// A [`LedgerLock`] as an image stores it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredLock {
    vote: Stamp,
    participants: Vec<ShardId>,
    legs: Vec<NamedLeg>,
    key: Option<OwnKey>,
    entry: Value,
}

impl PreparedBlock {
    /// Creates an empty record with space for `count` transfers whose entries take `entry_bytes`.
    #[inline]
    pub(super) fn with_capacity(
        participants: SmallVec<ShardId, 4>,
        count: usize,
        entry_bytes: usize,
    ) -> PreparedBlock {
        PreparedBlock {
            participants,
            txns: SmallVec::with_capacity(count),
            entries: Vec::with_capacity(entry_bytes),
            legs: SmallVec::with_capacity(count),
            keys: SmallVec::new(),
        }
    }

    /// Adds the lock of a transaction.
    #[inline]
    pub(super) fn push(&mut self, vote: Stamp, entry: &[u8], legs: &[NamedLeg], key: Option<&OwnKey>) {
        prefetch_beyond(&self.txns);
        prefetch_beyond(&self.entries);
        prefetch_beyond(&self.legs);
        self.entries.extend_from_slice(entry);
        for leg in legs {
            self.legs.push(*leg);
        }
        if let Some(key) = key {
            // Many blocks have no key of this shard, so the first key reserves the space.
            if self.keys.is_empty() {
                self.keys.reserve_exact(self.txns.capacity() - self.txns.len());
            }
            self.keys.push(*key);
            prefetch_beyond(&self.keys);
        }
        let end = ArrayOffsets {
            entries: self.entries.len() as u32,
            legs: self.legs.len() as u32,
            keys: self.keys.len() as u32,
        };
        self.txns.push(PreparedTxn { vote, end });
    }

    /// Frees the space that was reserved for transactions that got no YES.
    #[inline]
    pub(super) fn finish(mut self) -> Arc<PreparedBlock> {
        if self.txns.len() < self.txns.capacity() {
            self.txns.shrink_to_fit();
            self.entries.shrink_to_fit();
            self.legs.shrink_to_fit();
            self.keys.shrink_to_fit();
        }
        Arc::new(self)
    }

    #[inline(always)]
    fn start_of(&self, index: usize) -> ArrayOffsets {
        index.checked_sub(1).map_or(ArrayOffsets::default(), |previous| self.txns[previous].end)
    }

    #[inline(always)]
    pub(crate) fn lock(&self, index: usize) -> LedgerLock<'_> {
        let PreparedTxn { vote, end } = self.txns[index];
        let start = self.start_of(index);
        LedgerLock {
            vote,
            participants: &self.participants,
            legs: &self.legs[start.legs as usize..end.legs as usize],
            key: self.keys[start.keys as usize..end.keys as usize].first(),
            entry: &self.entries[start.entries as usize..end.entries as usize],
        }
    }

    /// Returns the locks at `indices`. This is faster than looking up each of them.
    #[inline]
    fn locks(&self, indices: Range<usize>) -> impl Iterator<Item = LedgerLock<'_>> {
        let participants = self.participants.as_slice();
        let legs = self.legs.as_slice();
        let keys = self.keys.as_slice();
        let mut next = self.start_of(indices.start);
        self.txns[indices].iter().map(move |&PreparedTxn { vote, end }| {
            let start = std::mem::replace(&mut next, end);
            LedgerLock {
                vote,
                participants,
                legs: &legs[start.legs as usize..end.legs as usize],
                key: keys[start.keys as usize..end.keys as usize].first(),
                entry: &self.entries[start.entries as usize..end.entries as usize],
            }
        })
    }

    /// Prefetches at most `count` locks from `index` on, and returns their legs and keys.
    pub(super) fn prefetch(&self, index: usize, count: usize) -> (&[NamedLeg], &[OwnKey]) {
        let end_index = self.txns.len().min(index + count);
        prefetch_slice(&self.txns[index..end_index]);
        let start = self.start_of(index);
        let end = self.start_of(end_index);
        let legs = &self.legs[start.legs as usize..end.legs as usize];
        let keys = &self.keys[start.keys as usize..end.keys as usize];
        prefetch_slice(legs);
        prefetch_slice(keys);
        prefetch_slice(&self.entries[start.entries as usize..end.entries as usize]);
        (legs, keys)
    }
}

impl Lock for Arc<PreparedBlock> {
    #[inline]
    fn participants(&self) -> &[ShardId] {
        &self.participants
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }

    #[inline]
    fn plain_hash(&self) -> Option<u64> {
        None
    }

    fn contribution(&self, first_index: usize, ids: TxnRange) -> u64 {
        let mut sum = DigestSum::default();
        for (seq, lock) in (ids.first..).zip(self.locks(first_index..first_index + ids.count as usize)) {
            sum.add(lock.contribution(ids.id(seq)));
        }
        sum.sum()
    }

    #[inline]
    fn image_bytes(&self, indices: Range<usize>) -> u64 {
        let start = self.start_of(indices.start);
        let end = self.start_of(indices.end);
        indices.len() as u64 * StoredLock::image_bytes(self.participants.len(), 0, false, 0)
            + u64::from(end.legs - start.legs) * LEG_BYTES as u64
            + u64::from(end.keys - start.keys) * KEY_BYTES as u64
            + u64::from(end.entries - start.entries)
    }

    fn part(&self, indices: Range<usize>) -> Arc<PreparedBlock> {
        let entry_bytes = self.start_of(indices.end).entries - self.start_of(indices.start).entries;
        let mut part =
            PreparedBlock::with_capacity(self.participants.clone(), indices.len(), entry_bytes as usize);
        for lock in self.locks(indices) {
            part.push(lock.vote, lock.entry, lock.legs, lock.key);
        }
        part.finish()
    }
}

impl<'a> LedgerLock<'a> {
    #[inline(always)]
    pub fn entry(&self) -> LedgerEntry<'a> {
        LedgerEntry::decode(self.entry).expect("P4: a lock keeps a checked entry")
    }

    /// Returns a record that has only this lock.
    pub(crate) fn to_record(self) -> Arc<PreparedBlock> {
        let mut record = PreparedBlock::with_capacity(self.participants.into(), 1, self.entry.len());
        record.push(self.vote, self.entry, self.legs, self.key);
        record.finish()
    }

    pub(in crate::bank) fn to_stored(self) -> StoredLock {
        StoredLock {
            vote: self.vote,
            participants: self.participants.into(),
            legs: self.legs.into(),
            key: self.key.copied(),
            entry: Value::from_slice(self.entry),
        }
    }

    // Inlining lets a loop over the locks of a block hash their session once.
    #[inline(always)]
    pub(in crate::bank) fn contribution(&self, id: TxnId) -> u64 {
        let both = |number: u128| fold(number as u64, (number >> u64::BITS) as u64);
        let vote = fold(self.vote.nanos(), u64::from(self.vote.shard().0) << 32 | self.legs.len() as u64);
        let key = self.key.map_or(0, |key| fold(fold(both(key.hash), both(key.contents)), key.owner.into()));
        let shards = self.participants.iter().fold(key, |all, shard| fold(all, shard.0.into()));
        let leg = |all: u64, leg: &NamedLeg| {
            let account = u64::from(leg.position) << 16 | u64::from(leg.mention.0);
            contribution_of(all, fold(both(leg.change as u128), fold(leg.reserved, account)))
        };
        let facts = self.legs.iter().fold(fold(vote, shards), leg);
        contribution_of(
            contribution(NAMED_LOCK, id.session.0, id.seq),
            fold(facts, crc32c::crc32c(self.entry).into()),
        )
    }
}

impl StoredLock {
    pub(in crate::bank) fn lock(&self) -> LedgerLock<'_> {
        LedgerLock {
            vote: self.vote,
            participants: &self.participants,
            legs: &self.legs,
            key: self.key.as_ref(),
            entry: &self.entry.0,
        }
    }

    /// Returns the size of a lock in an image. The lock quota makes votes depend on it (Q3).
    #[inline]
    pub(super) fn image_bytes(participants: usize, legs: usize, has_key: bool, entry_bytes: usize) -> u64 {
        /// The header of the part, the id, the vote, three lengths, and the flag of the key.
        const FIXED_BYTES: usize = 8 + 16 + 10 + 3 * 8 + 1;
        let key_bytes = if has_key { KEY_BYTES } else { 0 };
        (FIXED_BYTES + participants * size_of::<ShardId>() + legs * LEG_BYTES + key_bytes + entry_bytes)
            as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::tables::part_bytes;
    use crate::base::types::Session;

    #[test]
    fn each_lock_of_a_record_keeps_its_data_and_knows_its_size_in_an_image() {
        let id = TxnId { session: Session(1), seq: 1 };
        let legs = [0, 1, 2, 3].map(NamedLeg::on);
        let key = |n: usize| (n % 2 == 1).then_some(OwnKey { hash: n as u128, contents: 1, owner: 0 });
        for shards in [2, 5] {
            let mut record = PreparedBlock::with_capacity((1..=shards).map(ShardId).collect(), 9, 0);
            for n in 0..4 {
                record.push(Stamp::new(n as u64, ShardId(1)), &b"abcd"[n..], &legs[..n], key(n).as_ref());
            }
            let record = record.finish();
            for n in 0..4 {
                let lock = record.lock(n);
                assert_eq!((lock.entry, lock.legs, lock.key.copied()), (&b"abcd"[n..], &legs[..n], key(n)));
                assert_eq!(record.image_bytes(n..n + 1), part_bytes(&(id, lock.to_stored())));
                let bytes: u64 = (n..4).map(|n| record.image_bytes(n..n + 1)).sum();
                assert_eq!(record.image_bytes(n..4), bytes);
                let ids = TxnRange { session: id.session, first: n as u64, count: 4 - n as u32 };
                let sum: DigestSum = (n..4).map(|n| record.lock(n).contribution(ids.id(n as u64))).collect();
                assert_eq!(record.contribution(n, ids), sum.sum());
            }
        }
    }
}
