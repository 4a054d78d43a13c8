//! Keeps the recent uses of idempotency keys (J3), oldest first, with an index by their hashes.
//!
//! Uses are added and forgotten in the order of their events, so adding appends to the last chunk,
//! and forgetting drops chunks from the front. A snapshot shares the full chunks. The index is
//! derived from the uses, and is part of neither the digest nor an image.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::keys::KeyUseRecord;
use crate::bank::tables::digest::DigestSum;
use crate::bank::tables::{ImpossibleState, StateTable, part_bytes};
use crate::base::prefetch::{prefetch, prefetch_beyond};

/// The number of uses in a chunk, and in a part of an image.
const CHUNK: usize = 512;
/// The number of uses that one bucket of the index can list.
const CELLS: usize = 7;
/// The index is rebuilt when the average number of uses per bucket exceeds this, or falls below
/// 1/4.
const MAX_LOAD: usize = 3;
/// While the index is rebuilt, the buckets of this many keys are prefetched at once.
const PREFETCHED: usize = 64;

/// The uses, oldest first. Each has a serial *number*, which is never reused. Its *offset* is the
/// number of older uses that are still remembered.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeyUseLog {
    full: VecDeque<Arc<Vec<KeyUseRecord>>>,
    /// For each full chunk, the value of `pushed_sum` after its last use.
    chunk_sums: VecDeque<DigestSum>,
    /// The newest uses, which do not fill a chunk yet.
    tail: Vec<KeyUseRecord>,
    /// The number of the oldest use. Its chunk may begin with forgotten uses.
    first: u64,
    len: usize,
    /// The contributions to the digest of all uses that were ever added, and of the forgotten ones.
    pushed_sum: DigestSum,
    forgotten_sum: DigestSum,
}

impl KeyUseLog {
    /// Returns the use at `offset`. The oldest use has the offset 0.
    #[inline(always)]
    fn get(&self, offset: usize) -> &KeyUseRecord {
        let index = self.first as usize % CHUNK + offset;
        &self.full.get(index / CHUNK).map_or(&self.tail, |chunk| chunk)[index % CHUNK]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &KeyUseRecord> {
        (0..self.len).map(|offset| self.get(offset))
    }

    #[inline]
    fn push(&mut self, used: KeyUseRecord) {
        self.pushed_sum.add(used.contribution());
        self.tail.push(used);
        prefetch_beyond(&self.tail);
        self.len += 1;
        if self.tail.len() == CHUNK {
            self.chunk_sums.push_back(self.pushed_sum);
            self.full.push_back(Arc::new(std::mem::replace(&mut self.tail, Vec::with_capacity(CHUNK))));
        }
    }

    /// Drops the uses whose events are before `position`. Whole chunks are dropped without reading
    /// them.
    fn forget(&mut self, position: u64) {
        while self.full.front().is_some_and(|chunk| chunk[CHUNK - 1].event < position) {
            self.forgotten_sum = self.chunk_sums[0];
            self.skip(CHUNK - self.first as usize % CHUNK);
        }
        while self.len > 0 && self.get(0).event < position {
            self.forgotten_sum.add(self.get(0).contribution());
            self.skip(1);
        }
    }

    /// Drops the `count` oldest uses, without updating the sum for the digest.
    fn skip(&mut self, count: usize) {
        let chunks = (self.first as usize % CHUNK + count) / CHUNK;
        self.full.drain(..chunks);
        self.chunk_sums.drain(..chunks);
        self.first += count as u64;
        self.len -= count;
    }

    /// Returns the offset of the use whose number has the low 32 bits `number`, if that use is
    /// still remembered.
    #[inline]
    fn offset(&self, number: u32) -> Option<usize> {
        Some(number.wrapping_sub(self.first as u32) as usize).filter(|offset| *offset < self.len)
    }
}

/// One cache line of the index. A cell is free once its use is forgotten, so forgetting does not
/// have to touch the index.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct IndexBucket {
    /// For each cell, the low 32 bits of the key's hash.
    tags: [u32; CELLS],
    /// For each cell, the low 32 bits of the use's number.
    numbers: [u32; CELLS],
    /// The low 32 bits of the number of the latest use that found no free cell.
    spilled: u32,
    /// The cell that the next use gets. The cells take turns, so this one is the first to be free.
    next: u32,
}

#[derive(Clone, Default, Debug)]
pub(super) struct RecentKeys {
    uses: KeyUseLog,
    /// The number of buckets is 0 or a power of two.
    buckets: Vec<IndexBucket>,
    /// The numbers of the uses that found no free cell, by the hash of their key. The hash is not
    /// secret, so a client can choose keys that all fall into one bucket.
    spilled: BTreeMap<u128, u64>,
}

/// Ignores the numbers and the chunk boundaries, which depend on the snapshot from which a server
/// started.
impl PartialEq for RecentKeys {
    fn eq(&self, other: &RecentKeys) -> bool {
        self.uses.iter().eq(other.uses.iter())
    }
}

impl Eq for RecentKeys {}

impl Hash for RecentKeys {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.uses.len.hash(state);
        for used in self.uses.iter() {
            used.hash(state);
        }
    }
}

impl RecentKeys {
    pub(super) fn len(&self) -> usize {
        self.uses.len
    }

    pub(super) fn table(&self) -> &KeyUseLog {
        &self.uses
    }

    #[inline]
    fn bucket_of(&self, key: u128) -> usize {
        (key >> u64::BITS) as usize & self.buckets.len().wrapping_sub(1)
    }

    /// Prefetches the memory that finding or adding `key` will need.
    #[inline]
    pub(super) fn prefetch(&self, key: u128) {
        prefetch(self.buckets.as_ptr().wrapping_add(self.bucket_of(key)));
    }

    /// Returns the latest use of a key.
    #[inline(always)]
    pub(super) fn get(&self, key: u128) -> Option<&KeyUseRecord> {
        let bucket = self.buckets.get(self.bucket_of(key))?;
        let uses = &self.uses;
        // This check rejects nearly every new key, without a branch to mispredict.
        let has_tag = bucket.tags.iter().fold(false, |has_tag, tag| has_tag | (*tag == key as u32));
        let has_spilled = uses.offset(bucket.spilled).is_some();
        if has_tag | has_spilled { self.search(bucket, key) } else { None }
    }

    fn search(&self, bucket: &IndexBucket, key: u128) -> Option<&KeyUseRecord> {
        let uses = &self.uses;
        let tagged = bucket.numbers.into_iter().zip(bucket.tags).filter(|(_, tag)| *tag == key as u32);
        let spilled = self.spilled.get(&key).map(|number| *number as u32);
        let offsets =
            tagged.map(|(number, _)| number).chain(spilled).filter_map(|number| uses.offset(number));
        offsets.filter(|offset| uses.get(*offset).key == key).max().map(|offset| uses.get(offset))
    }

    /// Adds a use whose event comes after those of all other uses.
    #[inline]
    pub(super) fn push(&mut self, used: KeyUseRecord) {
        self.uses.push(used);
        if self.len() > MAX_LOAD * self.buckets.len() {
            self.build_index();
        } else {
            self.add_to_index(used.key, self.len() - 1);
        }
    }

    #[inline(always)]
    fn add_to_index(&mut self, key: u128, offset: usize) {
        let number = self.uses.first + offset as u64;
        let index = self.bucket_of(key);
        let bucket = &mut self.buckets[index];
        let at = bucket.next as usize;
        if self.uses.offset(bucket.numbers[at]).is_none() {
            bucket.tags[at] = key as u32;
            bucket.numbers[at] = number as u32;
            bucket.next = if at + 1 == CELLS { 0 } else { bucket.next + 1 };
        } else {
            bucket.spilled = number as u32;
            self.spilled.insert(key, number);
        }
    }

    #[cold]
    fn build_index(&mut self) {
        let forgotten = self.uses.first.wrapping_sub(1) as u32;
        let empty =
            IndexBucket { tags: [0; CELLS], numbers: [forgotten; CELLS], spilled: forgotten, next: 0 };
        self.buckets = vec![empty; self.len().div_ceil(MAX_LOAD).next_power_of_two()];
        self.spilled.clear();
        let mut keys = [0; PREFETCHED];
        for first in (0..self.len()).step_by(PREFETCHED) {
            let offsets = first..self.len().min(first + PREFETCHED);
            for (offset, key) in offsets.clone().zip(&mut keys) {
                *key = self.uses.get(offset).key;
                self.prefetch(*key);
            }
            for (offset, key) in offsets.zip(&keys) {
                self.add_to_index(*key, offset);
            }
        }
    }

    /// Forgets the uses whose events are before the journal position `position`.
    pub(super) fn forget(&mut self, position: u64) {
        self.uses.forget(position);
        self.spilled.retain(|_, number| *number >= self.uses.first);
        if 4 * self.len() < self.buckets.len() {
            self.build_index();
        }
    }

    /// Adds the uses from one part of an image.
    pub(super) fn restore(&mut self, uses: &[KeyUseRecord]) -> Result<(), ImpossibleState> {
        for used in uses {
            if self.len().checked_sub(1).is_some_and(|last| self.uses.get(last).event > used.event) {
                return Err(ImpossibleState("its keys are out of order"));
            }
            self.push(*used);
        }
        Ok(())
    }
}

impl StateTable for KeyUseLog {
    type Part = Vec<KeyUseRecord>;

    fn contribution(&self) -> u64 {
        self.pushed_sum.sum().wrapping_sub(self.forgotten_sum.sum())
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let Some(first) = self.iter().next() else { return 0 };
        let empty = part_bytes(&Vec::<KeyUseRecord>::new());
        let one = part_bytes(&vec![*first]);
        self.len.div_ceil(CHUNK) as u64 * empty + self.len as u64 * (one - empty)
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let part: Vec<KeyUseRecord> = self.iter().take(CHUNK).copied().collect();
        self.skip(part.len());
        if part.is_empty() {
            return None;
        }
        write(part);
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.full.pop_front().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::keys::KeyPurpose;
    use super::*;
    use crate::ledger::Stamp;

    fn image(keys: &RecentKeys) -> Vec<Vec<KeyUseRecord>> {
        let mut table = keys.table().clone();
        let mut parts = Vec::new();
        while table.pop_parts(0, &mut |part| parts.push(part)).is_some() {}
        parts
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Keys occur twice, crowd a few buckets or share their tags, and the numbers outgrow 32
        /// bits.
        #[test]
        fn the_latest_use_of_every_remembered_key_is_found(
            steps in prop::collection::vec((0..700_usize, 0..900_usize), 1..6),
            (buckets, tags) in (prop::sample::select(&[3, u64::MAX][..]), prop::sample::select(&[1, u32::MAX][..])),
            first in prop::sample::select(&[0, (1 << 32) - CHUNK as u64][..]),
        ) {
            let key = |n: u64| {
                let spread = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                u128::from(spread >> 40 & buckets) << 64 | u128::from(n) << 32 | u128::from(spread as u32 & tags)
            };
            let mut keys = RecentKeys { uses: KeyUseLog { first, ..KeyUseLog::default() }, ..RecentKeys::default() };
            let mut model = VecDeque::new();
            let mut events = 0..;
            for (added, kept) in steps {
                for event in events.by_ref().take(added) {
                    model.push_back(KeyUseRecord::new(key(event % 1100), 0, KeyPurpose::Other, Stamp::ZERO, event));
                    keys.push(model[model.len() - 1]);
                }
                model.drain(..model.len().saturating_sub(kept));
                keys.forget(model.front().map_or(u64::MAX, |used| used.event));
                let latest: BTreeMap<u128, &KeyUseRecord> = model.iter().map(|used| (used.key, used)).collect();
                prop_assert!((0..1200).map(key).all(|key| keys.get(key) == latest.get(&key).copied()));
            }
            let parts = image(&keys);
            let mut restored = RecentKeys::default();
            prop_assert_eq!(parts.iter().map(part_bytes).sum::<u64>(), keys.table().image_bytes(0));
            prop_assert_eq!(parts.iter().flatten().map(KeyUseRecord::contribution).collect::<DigestSum>().sum(), keys.table().contribution());
            for part in &parts {
                let uses = part;
                prop_assert!(restored.restore(uses).is_ok());
            }
            prop_assert!(restored.uses.iter().eq(&model));
            prop_assert_eq!(format!("{:?}", image(&restored)), format!("{parts:?}"));
        }
    }
}
