//! The lock table: the locks of the transactions in doubt (T5), by transaction.
//!
//! A *plain* lock belongs to a single transfer without a key. All other locks are *general*, and
//! those of one block share a record.
//!
//! Equal plain locks have equal representations in memory, so derived comparisons and hashes work.
//!
//! The table lists a general record under each range of consecutive transactions that are still in
//! doubt, which is usually a single range. A record is freed with the outcome of its last
//! transaction, or replaced by smaller ones once most of its locks have ended.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::{Lock, LocksOfKind, WrapsLock};
use crate::bank::command::TxnRange;
use crate::bank::tables::StateTable;
use crate::bank::tables::digest::{DigestSum, LOCK, contribution_of, stem};
use crate::bank::tables::range_map::{KeyRange, RangeMap};
use crate::bank::tables::seq_map::SeqMap;
use crate::base::config::limits::LOCK_BYTES;
use crate::base::types::{Session, ShardId, TxnId};

/// The locks of all transactions that are in doubt in a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LockTable<L: Lock> {
    pub(super) plain: PlainLocks<L>,
    pub(super) general: GeneralLocks<L>,
}

/// The lock of one transaction: a record, and the index of the lock in it.
#[derive(Debug)]
pub struct LockRef<'a, L> {
    pub(crate) record: &'a L,
    pub(crate) index: usize,
}

impl<L> Clone for LockRef<'_, L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<L> Copy for LockRef<'_, L> {}

impl<'a, L> LockRef<'a, L> {
    /// Returns the lock of a record that has only one.
    #[inline(always)]
    pub(crate) fn only(record: &'a L) -> LockRef<'a, L> {
        LockRef { record, index: 0 }
    }

    /// Returns the lock if it is of the kind `K`.
    #[inline(always)]
    pub(crate) fn as_kind<K>(self) -> Option<LockRef<'a, K>>
    where
        L: WrapsLock<K>,
    {
        Some(LockRef { record: self.record.as_kind()?, index: self.index })
    }
}

impl<L: Lock> Default for LockTable<L> {
    fn default() -> LockTable<L> {
        LockTable { plain: PlainLocks::default(), general: GeneralLocks::default() }
    }
}

impl<L: Lock> LockTable<L> {
    pub fn len(&self) -> usize {
        self.plain.len() + self.general.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, id: &TxnId) -> Option<LockRef<'_, L>> {
        self.plain.get(*id).map(LockRef::only).or_else(|| self.general.cursor().get(*id))
    }

    /// Returns all locks: first the plain ones, then the general ones. Between two slots, each kind
    /// is in order of ids.
    pub fn iter(&self) -> impl Iterator<Item = (TxnId, LockRef<'_, L>)> {
        self.plain.iter().map(|(id, lock)| (id, LockRef::only(lock))).chain(self.general.iter())
    }

    /// Returns the general locks of the transactions in `range` that have one.
    pub(crate) fn general_in(&self, range: TxnRange) -> impl Iterator<Item = LockRef<'_, L>> {
        let mut cursor = self.general.cursor();
        range.seqs().filter_map(move |seq| cursor.get(range.id(seq)))
    }

    /// Whether any transaction of `session` holds a lock.
    pub(crate) fn has(&self, session: Session) -> bool {
        self.plain.has(session) || self.general.has(session)
    }

    /// The number of bytes that further general locks may take within [`LOCK_BYTES`].
    pub(crate) fn free_bytes(&self) -> u64 {
        LOCK_BYTES.saturating_sub(self.general.bytes())
    }

    /// The number of bytes that further general locks with these participants may take. Together
    /// with the existing ones, they take no more than stays free in a table of `table_bytes` (Q3).
    /// The locks that wait for one shard thus leave half of the table to the others.
    pub(crate) fn free_quota(&self, participants: &[ShardId], table_bytes: u64) -> u64 {
        table_bytes.saturating_sub(self.general.bytes() + self.general.bytes_of(participants)) / 2
    }

    /// Adds a record with the lock of one transaction that has none yet.
    #[inline(always)]
    pub(crate) fn insert(&mut self, id: TxnId, lock: L) {
        match lock.plain_hash() {
            Some(hash) => self.plain.insert(id, hash, lock),
            None => self.general.insert(&[TxnRange::one(id)], &lock),
        }
    }

    /// Ends a series of changes; see [`PlainLocks::flush`].
    pub(crate) fn flush(&mut self) {
        self.plain.flush();
    }
}

impl<L: Lock> StateTable for LockTable<L> {
    /// A record with the lock of one transaction.
    type Part = (TxnId, L);

    fn contribution(&self) -> u64 {
        self.plain.contribution().wrapping_add(self.general.contribution())
    }

    fn image_bytes(&self, _: usize) -> u64 {
        self.plain.bytes() + self.general.bytes()
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let Some((session, locks)) = self.plain.pop_session() else {
            return self.general.pop_first().map(write);
        };
        for (id, lock) in locks.iter(session) {
            write((id, lock.clone()));
        }
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.plain.pop_session().map(drop).or_else(|| self.general.free_first())
    }
}

impl<K: 'static, L: Lock + WrapsLock<K>> LocksOfKind<K> for LockTable<L> {
    fn all(&self) -> impl Iterator<Item = &K> {
        self.iter().filter_map(|(_, lock)| lock.record.as_kind())
    }
}

#[cfg(test)]
impl<L: Lock> LockTable<L> {
    pub(crate) fn remove(&mut self, id: TxnId) -> Option<L> {
        let general = self.general.cursor().get(id).map(|lock| lock.record.clone());
        self.general.remove(&[TxnRange::one(id)]);
        self.plain.remove(id).or(general)
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PlainLocks<L> {
    /// The locks of each session that has at least one. Snapshots share each session's locks with
    /// the live state until they change.
    sessions: BTreeMap<Session, Arc<SeqMap<L>>>,
    /// The locks of the session that was accessed last. They stay out of `sessions` until
    /// [`PlainLocks::flush`].
    active: Option<ActiveLocks<L>>,
    len: usize,
    digest_sum: DigestSum,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct ActiveLocks<L> {
    session: Session,
    locks: SeqMap<L>,
    /// The digest stem of this session's plain locks.
    stem: u64,
    /// The [`SeqMap`] cursor of the last lock that was added or removed.
    cursor: usize,
    /// The cursor of the last lock that was peeked at.
    peek_cursor: usize,
}

impl<L> Default for PlainLocks<L> {
    fn default() -> PlainLocks<L> {
        PlainLocks { sessions: BTreeMap::new(), active: None, len: 0, digest_sum: DigestSum::default() }
    }
}

/// Returns the contribution to the digest of a plain lock with the given `hash`. `stem` is the
/// digest stem of its session.
#[inline]
pub(crate) fn plain_contribution(stem: u64, seq: u64, hash: u64) -> u64 {
    contribution_of(contribution_of(stem, seq), hash)
}

impl<L: Lock> PlainLocks<L> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    /// The size of all locks in an image, in which they all have the same size.
    pub(super) fn bytes(&self) -> u64 {
        self.iter().next().map_or(0, |(_, first)| self.len as u64 * first.image_bytes(0..1))
    }

    pub(super) fn get(&self, id: TxnId) -> Option<&L> {
        self.of_session(id.session)?.get(id.seq, &mut 0)
    }

    pub(super) fn has(&self, session: Session) -> bool {
        self.of_session(session).is_some_and(|locks| !locks.is_empty())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (TxnId, &L)> {
        let sessions = self.sessions.iter().map(|(session, locks)| (*session, &**locks));
        let sessions = sessions.chain(self.active.iter().map(|active| (active.session, &active.locks)));
        sessions.flat_map(|(session, locks)| locks.iter(session))
    }

    /// Adds a lock whose [hash](Lock::plain_hash) is `hash`. Inlining lets it be built in place.
    #[inline(always)]
    pub(super) fn insert(&mut self, id: TxnId, hash: u64, lock: L) {
        let ActiveLocks { locks, stem, cursor, .. } = self.activate(id.session);
        let contribution = plain_contribution(*stem, id.seq, hash);
        locks.insert(id.seq, cursor, || lock);
        self.digest_sum.add(contribution);
        self.len += 1;
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, id: TxnId) -> Option<L> {
        if self.len == 0 {
            return None;
        }
        let ActiveLocks { locks, stem, cursor, .. } = self.activate(id.session);
        let lock = locks.remove(id.seq, cursor)?;
        let hash = lock.plain_hash().expect("other locks are kept apart");
        let contribution = plain_contribution(*stem, id.seq, hash);
        self.digest_sum.remove(contribution);
        self.len -= 1;
        Some(lock)
    }

    /// Removes the locks of the first session from the clone that an image drains.
    pub(super) fn pop_session(&mut self) -> Option<(Session, Arc<SeqMap<L>>)> {
        self.sessions.pop_first()
    }

    /// Returns the plain lock of `id`, if it has one. This is fast for consecutive ids.
    #[inline]
    pub(crate) fn peek(&mut self, id: TxnId) -> Option<&L> {
        let ActiveLocks { locks, peek_cursor, .. } = self.activate(id.session);
        locks.get(id.seq, peek_cursor)
    }

    /// Returns the active session's locks to the table after a series of changes. Until then, equal
    /// tables may compare as different.
    pub(crate) fn flush(&mut self) {
        if let Some(ActiveLocks { session, locks, .. }) = self.active.take()
            && !locks.is_empty()
        {
            self.sessions.insert(session, Arc::new(locks));
        }
    }

    fn of_session(&self, session: Session) -> Option<&SeqMap<L>> {
        match &self.active {
            Some(active) if active.session == session => Some(&active.locks),
            _ => self.sessions.get(&session).map(|locks| &**locks),
        }
    }

    #[inline]
    fn activate(&mut self, session: Session) -> &mut ActiveLocks<L> {
        if self.active.as_ref().is_none_or(|active| active.session != session) {
            self.switch_to(session);
        }
        self.active.as_mut().expect("a session was just made active")
    }

    #[cold]
    fn switch_to(&mut self, session: Session) {
        self.flush();
        let locks = self.sessions.remove(&session).map(Arc::unwrap_or_clone).unwrap_or_default();
        self.active =
            Some(ActiveLocks { session, locks, stem: stem(LOCK, session.0), cursor: 0, peek_cursor: 0 });
    }
}

#[derive(Clone, Debug)]
pub(super) struct GeneralLocks<L> {
    /// The ranges are boxed, because the map moves several of them with every change.
    ranges: RangeMap<TxnId, Box<LockedRange<L>>>,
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
        let mut digest_sum = DigestSum::default();
        digest_sum.add(record.contribution(first_index, ids));
        LockTotals { digest_sum, bytes: record.image_bytes(first_index..first_index + ids.count as usize) }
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

impl<L: Lock> KeyRange for Box<LockedRange<L>> {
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

    fn split_off(&mut self, TxnId { seq, .. }: TxnId) -> Self {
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
        Box::new(LockedRange { ids, record: self.record.clone(), extent: self.extent, first_index, totals })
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
        self.ranges.iter().flat_map(|range| range.iter())
    }

    /// Adds a record whose locks belong, in order, to the transactions of `ranges`.
    pub(super) fn insert(&mut self, ranges: &[TxnRange], record: &L) {
        let count: u32 = ranges.iter().map(|ids| ids.count).sum();
        let extent = RecordExtent {
            first: ranges[0].id(ranges[0].first),
            last: last_of(ranges[ranges.len() - 1]),
            bytes: record.image_bytes(0..count as usize),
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
            let range = LockedRange { ids, record: record.clone(), extent, first_index, totals };
            self.ranges.insert(Box::new(range));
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
    fn take_first_of(&mut self, ids: TxnRange) -> Option<Box<LockedRange<L>>> {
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
        self.range = self.table.ranges.first_within(id, id).map(Box::as_ref);
        self.range?.get(id)
    }
}
