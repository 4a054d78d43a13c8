//! The lock table: the locks of in-doubt YES votes (T5), by transaction.
//!
//! A *plain* lock belongs to a single transfer without a key. All other locks are *general*.
//!
//! Equal contents have equal representations in memory, so derived comparisons and hashes work.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use super::{Lock, LocksOfKind, WrapsLock};
use crate::bank::tables::StateTable;
use crate::bank::tables::digest::{DigestSum, LOCK, contribution_of, stem};
use crate::bank::tables::seq_map::SeqMap;
use crate::base::config::limits::LOCK_BYTES;
use crate::base::types::{Session, TxnId};

/// The locks of all in-doubt YES votes of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LockTable<L> {
    /// The plain locks of each session that has at least one. Snapshots share each session's locks
    /// with the live state until they change.
    sessions: BTreeMap<Session, Arc<SeqMap<L>>>,
    /// The plain locks of the session that was accessed last. They stay out of `sessions` until
    /// [`LockTable::flush`].
    active: Option<ActiveLocks<L>>,
    plain_len: usize,
    /// The general locks of each session that has at least one.
    general: BTreeMap<Session, SeqMap<GeneralLockEntry<L>>>,
    general_len: usize,
    /// The size of all general locks in an image.
    general_bytes: u64,
    /// The part of `general_bytes` that belongs to each [`quota_key`].
    quota_bytes: BTreeMap<u64, u64>,
    digest_sum: DigestSum,
}

/// A general lock, with its contribution to the digest and its size in an image.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct GeneralLockEntry<L> {
    lock: L,
    contribution: u64,
    bytes: u64,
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

impl<L> Default for LockTable<L> {
    fn default() -> LockTable<L> {
        LockTable {
            sessions: BTreeMap::new(),
            active: None,
            plain_len: 0,
            general: BTreeMap::new(),
            general_len: 0,
            general_bytes: 0,
            quota_bytes: BTreeMap::new(),
            digest_sum: DigestSum::default(),
        }
    }
}

/// Returns the key of the quota that a lock is charged to. Each set of participants has one quota.
fn quota_key(lock: &impl Lock) -> u64 {
    lock.participants().iter().fold(0, |all, shard| contribution_of(all, shard.0.into()))
}

/// Returns the contribution to the digest of a plain lock with the given `hash`. `stem` is the
/// digest stem of its session.
#[inline]
pub(crate) fn plain_contribution(stem: u64, seq: u64, hash: u64) -> u64 {
    contribution_of(contribution_of(stem, seq), hash)
}

impl<L: Lock> LockTable<L> {
    pub fn len(&self) -> usize {
        self.plain_len + self.general_len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, id: &TxnId) -> Option<&L> {
        self.plain_of(id.session)
            .and_then(|locks| locks.get(id.seq, &mut 0))
            .or_else(|| Some(&self.general.get(&id.session)?.get(id.seq, &mut 0)?.lock))
    }

    /// Returns all locks: first the plain ones, then the general ones. Between two slots, each kind
    /// is in order of ids.
    pub fn iter(&self) -> impl Iterator<Item = (TxnId, &L)> {
        let sessions = self.sessions.iter().map(|(session, locks)| (*session, &**locks));
        let sessions = sessions.chain(self.active.iter().map(|active| (active.session, &active.locks)));
        let plain = sessions.flat_map(|(session, locks)| locks.iter(session));
        let general = self.general.iter().flat_map(|(session, locks)| locks.iter(*session));
        plain.chain(general.map(|(id, general)| (id, &general.lock)))
    }

    /// Whether any transaction of `session` holds a lock.
    pub(crate) fn has(&self, session: Session) -> bool {
        self.plain_of(session).is_some_and(|locks| !locks.is_empty()) || self.general.contains_key(&session)
    }

    /// Whether the general locks stay within [`LOCK_BYTES`] if `lock` is added.
    pub(crate) fn has_capacity_for(&self, lock: &L) -> bool {
        self.general_bytes + lock.image_bytes() <= LOCK_BYTES
    }

    /// Whether, after adding `lock`, the general locks with the same participants take no more
    /// space than stays free in a table of `table_bytes` (Q3). The locks that wait for one shard
    /// thus leave half of the table to the others.
    pub(crate) fn is_within_quota(&self, lock: &L, table_bytes: u64) -> bool {
        let own = self.quota_bytes.get(&quota_key(lock)).copied().unwrap_or_default();
        self.general_bytes + own + 2 * lock.image_bytes() <= table_bytes
    }

    /// Adds the lock of a transaction that has none. Inlining lets a plain lock be built in place.
    #[inline(always)]
    pub(crate) fn insert(&mut self, id: TxnId, lock: L) {
        let Some(hash) = lock.plain_hash() else { return self.insert_general(id, lock) };
        let ActiveLocks { locks, stem, cursor, .. } = self.activate(id.session);
        let contribution = plain_contribution(*stem, id.seq, hash);
        locks.insert(id.seq, cursor, || lock);
        self.digest_sum.add(contribution);
        self.plain_len += 1;
    }

    fn insert_general(&mut self, id: TxnId, lock: L) {
        let contribution = lock.contribution(id);
        let bytes = lock.image_bytes();
        self.digest_sum.add(contribution);
        self.general_bytes += bytes;
        *self.quota_bytes.entry(quota_key(&lock)).or_default() += bytes;
        self.general_len += 1;
        let locks = self.general.entry(id.session).or_default();
        locks.insert(id.seq, &mut locks.last_cursor(), || GeneralLockEntry { lock, contribution, bytes });
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, id: TxnId) -> Option<L> {
        let ActiveLocks { locks, stem, cursor, .. } = self.activate(id.session);
        let Some(lock) = locks.remove(id.seq, cursor) else { return self.remove_general(id) };
        let hash = lock.plain_hash().expect("other locks are kept apart");
        let contribution = plain_contribution(*stem, id.seq, hash);
        self.digest_sum.remove(contribution);
        self.plain_len -= 1;
        Some(lock)
    }

    fn remove_general(&mut self, id: TxnId) -> Option<L> {
        let locks = self.general.get_mut(&id.session)?;
        let GeneralLockEntry { lock, contribution, bytes } = locks.remove(id.seq, &mut 0)?;
        if locks.is_empty() {
            self.general.remove(&id.session);
        }
        self.general_len -= 1;
        self.digest_sum.remove(contribution);
        self.general_bytes -= bytes;
        if let Entry::Occupied(mut own) = self.quota_bytes.entry(quota_key(&lock)) {
            *own.get_mut() -= bytes;
            if *own.get() == 0 {
                own.remove();
            }
        }
        Some(lock)
    }

    fn pop_general(&mut self) -> Option<(TxnId, L)> {
        let (session, locks) = self.general.first_key_value()?;
        let (id, _) = locks.iter(*session).next()?;
        Some((id, self.remove_general(id)?))
    }

    /// Returns the general locks of the transactions in `ids`, which belong to one session.
    pub(crate) fn general_among(&self, ids: Range<TxnId>) -> impl Iterator<Item = &L> + Clone {
        let locks = self.general.get(&ids.start.session);
        let mut cursor = 0;
        (ids.start.seq..ids.end.seq).filter_map(move |seq| Some(&locks?.get(seq, &mut cursor)?.lock))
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

    fn plain_of(&self, session: Session) -> Option<&SeqMap<L>> {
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

impl<L: Lock> StateTable for LockTable<L> {
    type Part = (TxnId, L);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        // Plain locks come first, and all have the same size.
        let plain_bytes = match self.iter().next() {
            Some((_, first)) if self.plain_len > 0 => self.plain_len as u64 * first.image_bytes(),
            _ => 0,
        };
        plain_bytes + self.general_bytes
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let Some((session, locks)) = self.sessions.pop_first() else {
            return self.pop_general().map(write);
        };
        for (id, lock) in locks.iter(session) {
            write((id, lock.clone()));
        }
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.sessions.pop_first().map(drop).or_else(|| self.pop_general().map(drop))
    }
}

impl<K: 'static, L: Lock + WrapsLock<K>> LocksOfKind<K> for LockTable<L> {
    fn all(&self) -> impl Iterator<Item = &K> {
        self.iter().filter_map(|(_, lock)| lock.as_kind())
    }
}
