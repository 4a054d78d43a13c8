//! The *general* locks: those of all transactions except plain transfers.
//!
//! A block leaves one lock record for all of its YES votes. The table lists the record under each
//! range of consecutive transactions that are still in doubt, which is usually a single range. A
//! record is freed with the outcome of its last transaction, or replaced by smaller ones once most
//! of its locks have ended.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use super::{Lock, LockRef};
use crate::bank::command::TxnRange;
use crate::bank::tables::digest::{DigestSum, contribution_of};
use crate::bank::tables::range_map::{KeyRange, RangeMap};
use crate::base::types::{Session, ShardId, TxnId};

#[derive(Clone, Debug)]
pub(super) struct GeneralLocks<L> {
    ranges: RangeMap<TxnId, LockedRange<L>>,
    len: usize,
    totals: LockTotals,
    /// The part of `totals.bytes` that belongs to each [`quota_key`].
    quota_bytes: BTreeMap<u64, u64>,
}

/// Consecutive transactions whose locks are in one record.
#[derive(Clone, Debug)]
struct LockedRange<L> {
    ids: TxnRange,
    record: L,
    extent: RecordExtent,
    /// The index of the first transaction's lock in the record.
    first_index: usize,
    totals: LockTotals,
}

/// The transactions that a record was made for.
#[derive(Clone, Copy, PartialEq, Debug)]
struct RecordExtent {
    first: TxnId,
    last: TxnId,
    /// The size of all their locks in an image.
    bytes: u64,
}

/// The contribution of some locks to the digest, and their size in an image.
#[derive(Clone, Copy, Default, Debug)]
struct LockTotals {
    digest_sum: DigestSum,
    bytes: u64,
}

/// Returns the key of the quota that a lock is charged to. Each set of participants has one quota.
fn quota_key(participants: &[ShardId]) -> u64 {
    participants.iter().fold(0, |all, shard| contribution_of(all, shard.0.into()))
}

/// Returns the last id of a range that is not empty.
fn last_of(ids: TxnRange) -> TxnId {
    ids.id(ids.first + u64::from(ids.count - 1))
}

impl LockTotals {
    /// Computes the totals of `ids`, whose locks begin at `first_index` of `record`.
    fn of(ids: TxnRange, record: &impl Lock, first_index: usize) -> LockTotals {
        let mut totals = LockTotals::default();
        for offset in 0..ids.count as usize {
            totals
                .digest_sum
                .add(record.contribution(first_index + offset, ids.id(ids.first + offset as u64)));
            totals.bytes += record.image_bytes(first_index + offset);
        }
        totals
    }

    fn without(mut self, part: LockTotals) -> LockTotals {
        self.digest_sum.remove(part.digest_sum.sum());
        self.bytes -= part.bytes;
        self
    }
}

impl<L: Lock> LockedRange<L> {
    #[inline]
    fn get(&self, id: TxnId) -> Option<LockRef<'_, L>> {
        let offset = id.seq.checked_sub(self.ids.first)?;
        let is_inside = id.session == self.ids.session && offset < self.ids.count.into();
        is_inside.then(|| LockRef { record: &self.record, index: self.first_index + offset as usize })
    }

    fn iter(&self) -> impl Iterator<Item = (TxnId, LockRef<'_, L>)> {
        (0..self.ids.count).map(|offset| {
            let lock = LockRef { record: &self.record, index: self.first_index + offset as usize };
            (self.ids.id(self.ids.first + u64::from(offset)), lock)
        })
    }
}

impl<L: Lock> KeyRange for LockedRange<L> {
    type Key = TxnId;

    fn first(&self) -> TxnId {
        self.ids.id(self.ids.first)
    }

    fn last(&self) -> TxnId {
        last_of(self.ids)
    }

    fn after(id: TxnId) -> TxnId {
        TxnId { seq: id.seq + 1, ..id }
    }

    fn split_off(&mut self, TxnId { seq, .. }: TxnId) -> LockedRange<L> {
        let kept = (seq - self.ids.first) as u32;
        let ids = TxnRange { first: seq, count: self.ids.count - kept, ..self.ids };
        self.ids.count = kept;
        let first_index = self.first_index + kept as usize;
        // Outcomes may come one by one, so only the shorter part is visited.
        let totals = if ids.count < kept {
            LockTotals::of(ids, &self.record, first_index)
        } else {
            self.totals.without(LockTotals::of(self.ids, &self.record, self.first_index))
        };
        self.totals = self.totals.without(totals);
        LockedRange { ids, record: self.record.clone(), extent: self.extent, first_index, totals }
    }
}

impl<L> Default for GeneralLocks<L> {
    fn default() -> GeneralLocks<L> {
        GeneralLocks {
            ranges: RangeMap::default(),
            len: 0,
            totals: LockTotals::default(),
            quota_bytes: BTreeMap::new(),
        }
    }
}

impl<L: Lock> GeneralLocks<L> {
    /// The number of transactions that have a lock.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn contribution(&self) -> u64 {
        self.totals.digest_sum.sum()
    }

    /// The size of all locks in an image.
    pub(super) fn bytes(&self) -> u64 {
        self.totals.bytes
    }

    /// The size in an image of the locks that have exactly these participants.
    pub(super) fn bytes_of(&self, participants: &[ShardId]) -> u64 {
        self.quota_bytes.get(&quota_key(participants)).copied().unwrap_or_default()
    }

    pub(super) fn has(&self, session: Session) -> bool {
        self.ranges.first_within(TxnId { session, seq: 0 }, TxnId { session, seq: u64::MAX }).is_some()
    }

    pub(super) fn cursor(&self) -> LockCursor<'_, L> {
        LockCursor { table: self, range: None }
    }

    /// Returns all locks in order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (TxnId, LockRef<'_, L>)> {
        self.ranges.iter().flat_map(LockedRange::iter)
    }

    /// Adds a record whose locks belong, in order, to the transactions of `ranges`.
    pub(super) fn insert(&mut self, ranges: &[TxnRange], record: &L) {
        let count: u32 = ranges.iter().map(|ids| ids.count).sum();
        let extent = RecordExtent {
            first: ranges[0].id(ranges[0].first),
            last: last_of(ranges[ranges.len() - 1]),
            bytes: (0..count as usize).map(|index| record.image_bytes(index)).sum(),
        };
        let mut first_index = 0;
        for &ids in ranges {
            assert!(
                self.ranges.first_within(ids.id(ids.first), last_of(ids)).is_none(),
                "T1: a transaction gets one vote"
            );
            let totals = LockTotals::of(ids, record, first_index);
            self.len += ids.count as usize;
            self.totals.digest_sum.add(totals.digest_sum.sum());
            self.totals.bytes += totals.bytes;
            *self.quota_bytes.entry(quota_key(record.participants())).or_default() += totals.bytes;
            self.ranges.insert(LockedRange { ids, record: record.clone(), extent, first_index, totals });
            first_index += ids.count as usize;
        }
    }

    /// Removes the locks of those transactions of `ranges` that have one.
    pub(super) fn remove(&mut self, ranges: &[TxnRange]) {
        let mut shared_records = Vec::new();
        for &ids in ranges {
            while let Some(range) = self.take_first_of(ids) {
                if range.totals.bytes < range.extent.bytes && shared_records.last() != Some(&range.extent) {
                    shared_records.push(range.extent);
                }
                if last_of(range.ids) == last_of(ids) {
                    break;
                }
            }
        }
        for extent in shared_records {
            self.compact(extent);
        }
    }

    /// Removes and returns the first consecutive locks of `ids` that share a record.
    fn take_first_of(&mut self, ids: TxnRange) -> Option<LockedRange<L>> {
        let range = self.ranges.take_first_within(ids.id(ids.first), last_of(ids))?;
        self.subtract(&range);
        Some(range)
    }

    /// Copies the remaining locks out of a record if they take less than half of it. Only these are
    /// charged to their quota, which would otherwise not limit the memory (Q3).
    fn compact(&mut self, extent: RecordExtent) {
        let within = self.ranges.ending_within(extent.first, extent.last);
        let remaining: Vec<_> = within.filter(|range| range.extent == extent).collect();
        if 2 * remaining.iter().map(|range| range.totals.bytes).sum::<u64>() >= extent.bytes {
            return;
        }
        for range in remaining {
            let ids = range.ids;
            range.record = range.record.part(range.first_index..range.first_index + ids.count as usize);
            range.extent =
                RecordExtent { first: ids.id(ids.first), last: last_of(ids), bytes: range.totals.bytes };
            range.first_index = 0;
        }
    }

    fn subtract(&mut self, range: &LockedRange<L>) {
        let totals = range.totals;
        self.len -= range.ids.count as usize;
        self.totals = self.totals.without(totals);
        let key = quota_key(range.record.participants());
        let charged = self.quota_bytes.get_mut(&key).expect("Q3: every lock is charged to its quota");
        *charged -= totals.bytes;
        if *charged == 0 {
            self.quota_bytes.remove(&key);
        }
    }

    /// Removes the first lock, and returns it as a record of its own.
    pub(super) fn pop_first(&mut self) -> Option<(TxnId, L)> {
        let (id, record) = self.single_records().next()?;
        self.take_first_of(TxnRange::one(id));
        Some((id, record))
    }

    /// Drops the first range from the clone that an image drains.
    pub(super) fn free_first(&mut self) -> Option<()> {
        self.ranges.pop_first().map(drop)
    }

    fn single_records(&self) -> impl Iterator<Item = (TxnId, L)> {
        self.iter().map(|(id, lock)| (id, lock.record.part(lock.index..lock.index + 1)))
    }
}

/// Ignores which locks share a record, because an image stores each lock separately.
impl<L: Lock> PartialEq for GeneralLocks<L> {
    fn eq(&self, other: &GeneralLocks<L>) -> bool {
        self.single_records().eq(other.single_records())
    }
}

impl<L: Lock> Eq for GeneralLocks<L> {}

impl<L: Lock> Hash for GeneralLocks<L> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        for record in self.single_records() {
            record.hash(state);
        }
    }
}

/// Finds locks by their ids. Consecutive ids need only one search for each range.
pub(super) struct LockCursor<'a, L> {
    table: &'a GeneralLocks<L>,
    range: Option<&'a LockedRange<L>>,
}

impl<'a, L: Lock> LockCursor<'a, L> {
    #[inline]
    pub(super) fn get(&mut self, id: TxnId) -> Option<LockRef<'a, L>> {
        if let Some(lock) = self.range.and_then(|range| range.get(id)) {
            return Some(lock);
        }
        self.range = self.table.ranges.first_within(id, id);
        self.range?.get(id)
    }
}
