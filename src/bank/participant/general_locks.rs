//! The *general* locks: those of all transactions except plain transfers.
//!
//! A block leaves one lock record for all of its YES votes. The table lists the record under each
//! range of consecutive transactions that are still in doubt, which is usually a single range. A
//! record is freed with the outcome of its last transaction.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use super::{Lock, LockRef};
use crate::bank::command::TxnRange;
use crate::bank::tables::digest::{DigestSum, contribution_of};
use crate::base::types::{Session, ShardId, TxnId};

#[derive(Clone, Debug)]
pub(super) struct GeneralLocks<L> {
    /// The ranges, by the id of their last transaction. They do not overlap.
    ranges: BTreeMap<TxnId, LockedRange<L>>,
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
    /// The index of the first transaction's lock in the record.
    first_index: usize,
    /// The totals from the time of the vote. `None` once an outcome has divided the range.
    totals: Option<LockTotals>,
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

    fn compute_totals(&self) -> LockTotals {
        let mut totals = LockTotals::default();
        for (id, lock) in self.iter() {
            totals.digest_sum.add(self.record.contribution(lock.index, id));
            totals.bytes += self.record.image_bytes(lock.index);
        }
        totals
    }

    /// Removes and returns the transactions from `seq` on.
    fn split_off(&mut self, seq: u64) -> LockedRange<L> {
        let kept = (seq - self.ids.first) as u32;
        let ids = TxnRange { first: seq, count: self.ids.count - kept, ..self.ids };
        self.ids.count = kept;
        self.totals = None;
        LockedRange {
            ids,
            record: self.record.clone(),
            first_index: self.first_index + kept as usize,
            totals: None,
        }
    }
}

impl<L> Default for GeneralLocks<L> {
    fn default() -> GeneralLocks<L> {
        GeneralLocks {
            ranges: BTreeMap::new(),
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

    /// Returns the first range of the session of `id` that does not end before `id`.
    fn range_from(&self, id: TxnId) -> Option<&LockedRange<L>> {
        let (last, range) = self.ranges.range(id..).next()?;
        (last.session == id.session).then_some(range)
    }

    pub(super) fn has(&self, session: Session) -> bool {
        self.range_from(TxnId { session, seq: 0 }).is_some()
    }

    pub(super) fn cursor(&self) -> LockCursor<'_, L> {
        LockCursor { table: self, range: None }
    }

    /// Returns all locks in order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (TxnId, LockRef<'_, L>)> {
        self.ranges.values().flat_map(LockedRange::iter)
    }

    /// Adds a record whose locks belong, in order, to the transactions of `ranges`.
    pub(super) fn insert(&mut self, ranges: &[TxnRange], record: &L) {
        let mut first_index = 0;
        for &ids in ranges {
            assert!(self.first_overlap(ids).is_none(), "T1: a transaction gets one vote");
            let range = LockedRange { ids, record: record.clone(), first_index, totals: None };
            let totals = range.compute_totals();
            self.len += ids.count as usize;
            self.totals.digest_sum.add(totals.digest_sum.sum());
            self.totals.bytes += totals.bytes;
            *self.quota_bytes.entry(quota_key(record.participants())).or_default() += totals.bytes;
            self.ranges.insert(last_of(ids), LockedRange { totals: Some(totals), ..range });
            first_index += ids.count as usize;
        }
    }

    /// Returns the last id of the first range that has one of `ids`.
    fn first_overlap(&self, ids: TxnRange) -> Option<TxnId> {
        let range = self.range_from(ids.id(ids.first))?;
        (range.ids.first <= last_of(ids).seq).then(|| last_of(range.ids))
    }

    /// Removes the locks of those transactions of `ids` that have one.
    pub(super) fn remove(&mut self, ids: TxnRange) {
        while let Some(last) = self.first_overlap(ids) {
            let mut range = self.ranges.remove(&last).expect("the range was just found");
            if range.ids.first < ids.first {
                let rest = range.split_off(ids.first);
                self.ranges.insert(last_of(range.ids), range);
                range = rest;
            }
            if last > last_of(ids) {
                self.ranges.insert(last, range.split_off(ids.seqs().end));
            }
            self.subtract(&range);
        }
    }

    fn subtract(&mut self, range: &LockedRange<L>) {
        let totals = range.totals.unwrap_or_else(|| range.compute_totals());
        self.len -= range.ids.count as usize;
        self.totals.digest_sum.remove(totals.digest_sum.sum());
        self.totals.bytes -= totals.bytes;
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
        self.remove(TxnRange::one(id));
        Some((id, record))
    }

    fn single_records(&self) -> impl Iterator<Item = (TxnId, L)> {
        self.iter().map(|(id, lock)| (id, lock.record.single(lock.index)))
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
        self.range = self.table.range_from(id);
        self.range?.get(id)
    }
}
