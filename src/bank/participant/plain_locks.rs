//! The *plain* locks, each of which belongs to a single transfer without a key.
//!
//! Equal contents have equal representations in memory, so derived comparisons and hashes work.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Lock;
use crate::bank::tables::digest::{DigestSum, LOCK, contribution_of, stem};
use crate::bank::tables::seq_map::SeqMap;
use crate::base::types::{Session, TxnId};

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
        self.iter().next().map_or(0, |(_, first)| self.len as u64 * first.image_bytes(0))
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
