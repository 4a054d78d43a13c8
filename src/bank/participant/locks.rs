//! The lock table: the locks of the transactions in doubt (T5), by transaction.
//!
//! A *plain* lock belongs to a single transfer without a key. All other locks are *general*, and
//! those of one block share a record.

use super::general_locks::GeneralLocks;
use super::plain_locks::PlainLocks;
use super::{Lock, LocksOfKind, WrapsLock};
use crate::bank::command::TxnRange;
use crate::bank::tables::StateTable;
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
