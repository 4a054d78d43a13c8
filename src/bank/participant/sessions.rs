//! The sessions that a shard knows, and their vote registers (T1). A session is a range of
//! transaction ids. This file opens, admits, closes and expires sessions (B3, T7). The *issuer* of
//! a session is the shard that opened it.
//!
//! A shard knows its own sessions from `open` until they expire, and it never issues a number
//! twice. A session of another shard becomes known when a block first refers to it, unless it has
//! expired. A shard records expiries in one of two ways:
//!
//! * With rules of level 0, an unknown session below the *floor* of its issuer has expired. Every
//!   expiry raises the floor. It also lists the older sessions that are still alive, so that these
//!   become known first.
//! * With rules of level 1, an expiry may add a *span* of numbers to those that have expired: the
//!   session itself, and its neighbours up to the next ones that are alive. Every shard that serves
//!   has such rules (P8), so an issuer may have more sessions than a list in one slot could hold.
//!
//! Spans depend on three conditions:
//!
//! * A span includes no live session. Otherwise, a shard that has not seen such a session yet
//!   answers *expired* to all of its transfers, and their clients are told that the outcomes are
//!   lost. A list of all live sessions, as at level 0, would not fit into a log entry, and a list
//!   in several entries would be valid only once all of them had arrived from the same leader.
//! * All shards have rules of level 1. Otherwise, D2 has no capacity for the 1025th session of D1.
//!   It can neither vote on that session's transactions nor close it, so the session never expires.
//! * A session uses one more unit of its issuer's capacity for each 2 KiB that the issuer stores
//!   for it. Otherwise, clients that use up all their ids fill the memory of every server with
//!   sixty times as many transfers as at level 0.
//!
//! The issuer expires a session only after all other shards have. So a shard knows only those
//! sessions of an issuer that the issuer knows itself, which are at most
//! [`Limits::sessions`](crate::base::config::Limits::sessions) or
//! [`Limits::more_sessions`](crate::base::config::Limits::more_sessions).

use std::sync::Arc;

use super::expired_sessions::ExpiredSessions;
use super::session::SessionState;
use super::session_table::{ActiveSession, SessionTable, SessionTotals};
use super::{Lock, LockTable};
use crate::bank::command::{Fingerprint, SessionSpan};
use crate::bank::levels::Feature;
use crate::bank::participant::TxnStatus;
use crate::bank::tables::ImpossibleState;
use crate::base::config::Limits;
use crate::base::config::limits::{MORE_SESSIONS, SESSION_UNIT_BYTES, SESSION_WINDOW, SESSIONS};
use crate::base::types::{Session, ShardId, TxnId};
use crate::base::vec_map::VecMap;

/// More sessions than any shard opens in a second.
const NUMBERS_PER_SECOND: u64 = 1 << 14;

/// The highest session number that is derived from a clock. The upper half of all numbers is left
/// for banks that are restored from restored banks.
const MAX_CLOCK_NUMBER: u64 = 1 << 47;

/// The key of the floor for all issuers that have no floor of their own. No shard has this number.
const OTHER_ISSUERS: ShardId = ShardId(0);

/// Returns a session number above those of all sessions that were opened before `seconds` since
/// 1970.
pub(crate) fn first_number_of(seconds: u64) -> u64 {
    seconds.saturating_mul(NUMBERS_PER_SECOND).min(MAX_CLOCK_NUMBER)
}

/// All state that one shard keeps for sessions, except their locks and notes. The `level` parameter
/// of a method is the level of the shard's rules.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ShardSessions {
    shard: ShardId,
    /// The number of founding shards.
    founders: u16,
    known: SessionTable,
    /// For each issuer, the number below which an unknown session has expired (T7). This shard has
    /// a floor for itself only in a restored bank, whose own session numbers begin there.
    floors: VecMap<ShardId, u64>,
    /// Further expired sessions, as spans. Shards with rules of level 0 have only floors.
    expired: ExpiredSessions,
    /// The number of the next session that this shard issues.
    next_number: u64,
    /// Whether this shard uses `extended_capacity` for its sessions, instead of `initial_capacity`.
    issues_more: bool,
    initial_capacity: usize,
    extended_capacity: usize,
    window: u64,
}

/// Queries.
impl ShardSessions {
    /// The number of known sessions of all shards.
    pub fn count(&self) -> usize {
        self.known.len()
    }

    /// Returns the known sessions of all shards.
    pub(crate) fn known(&self) -> impl Iterator<Item = Session> + '_ {
        self.known.iter().map(|(session, _)| session)
    }

    /// Returns the sessions that this shard issued and that have not expired, in order, each with
    /// whether it is closed.
    pub(crate) fn issued(&self) -> impl Iterator<Item = (Session, bool)> + '_ {
        self.known_of(self.shard).map(|(session, state)| (session, state.is_closed()))
    }

    fn known_of(&self, issuer: ShardId) -> impl Iterator<Item = (Session, &Arc<SessionState>)> {
        self.known.range(Session::new(issuer, 0), Session::new(issuer, Session::MAX_NUMBER))
    }

    /// Returns the sessions that this shard issued in the copied bank from which this bank was
    /// restored.
    pub(crate) fn restored(&self) -> impl Iterator<Item = Session> + '_ {
        self.issued().map(|(session, _)| session).take_while(|session| self.is_restored(*session))
    }

    /// Whether this shard issued `session` in the copied bank from which this bank was restored.
    pub(crate) fn is_restored(&self, session: Session) -> bool {
        session.shard() == self.shard && session.number() < self.floor(self.shard)
    }

    /// The number below which this shard admits no new session of `issuer`. It never decreases. For
    /// the shard itself, it is 0 unless the bank was restored, and keeps the value that the
    /// restoration set.
    pub(crate) fn floor(&self, issuer: ShardId) -> u64 {
        self.floors.get(&issuer).copied().unwrap_or(0)
    }

    /// The low-water mark of a known session: the sequence number below which it has no registers.
    pub(crate) fn mark(&self, session: Session) -> Option<u64> {
        self.known.get(session).map(SessionState::mark)
    }

    /// Whether `session` is known and closed in this shard.
    pub(crate) fn is_closed(&self, session: Session) -> bool {
        self.known.get(session).is_some_and(SessionState::is_closed)
    }

    /// Whether `session` is unknown in this shard, and no block that refers to it can make it
    /// known. This is also true for a session of this shard that has not been opened yet.
    pub(crate) fn is_expired(&self, session: Session) -> bool {
        let issuer = session.shard();
        let floor = match self.floors.get(&issuer) {
            Some(floor) => *floor,
            // G11: the copied bank may have added this issuer after the copy was made.
            None if issuer.0 > self.founders => self.floor(self.shard).max(self.floor(OTHER_ISSUERS)),
            None => self.floor(OTHER_ISSUERS),
        };
        let is_past = || issuer == self.shard || session.number() < floor || self.expired.contains(session);
        !self.known.contains(session) && is_past()
    }

    /// Whether `session` is of this shard, and its number has been issued or skipped. Only the
    /// issuer can determine that.
    pub(crate) fn has_opened(&self, session: Session) -> bool {
        session.shard() == self.shard && session.number() < self.next_number
    }

    /// Whether this shard opened `session` for client-chosen ids, and still knows it. Any other
    /// session has a low-water mark that passes its transactions, so one shard could forget a
    /// transaction with a client-chosen id that another shard still remembers.
    pub(crate) fn has_client_ids(&self, session: Session) -> bool {
        session.shard() == self.shard && self.known.get(session).is_some_and(|state| state.has_client_ids())
    }

    /// Returns the status of a transaction, if this shard remembers one. Unlike a block, this query
    /// never makes a session known.
    pub fn status(&self, id: TxnId) -> Option<TxnStatus> {
        let Some(state) = self.known.get(id.session) else {
            return self.is_expired(id.session).then_some(TxnStatus::Expired);
        };
        if id.seq < state.mark() { Some(TxnStatus::Finished) } else { state.get(id.seq).status() }
    }

    /// Returns the status for a client that looks up how a transaction ended. It differs from
    /// [`ShardSessions::status`] in two cases. A transaction without a register in a closed session
    /// is *closed*, because it can never take effect. A session that has not been opened yet is not
    /// reported as expired.
    ///
    /// In a restored bank, the issuer of a session of the copied bank does not answer *closed*. The
    /// copied bank may have executed the transfer after the copy, and *aborted* would contradict
    /// the response that its client got.
    pub(crate) fn lookup(&self, id: TxnId) -> Option<TxnStatus> {
        if id.session.shard() == self.shard && !self.has_opened(id.session) {
            return None;
        }
        let closed = self.is_closed(id.session);
        self.status(id).or((closed && !self.is_restored(id.session)).then_some(TxnStatus::Closed))
    }

    /// The fingerprint of a transaction, if a client chose its id and this shard remembers it.
    pub fn fingerprint(&self, id: TxnId) -> Option<Fingerprint> {
        self.known.get(id.session).and_then(|state| state.fingerprint(id.seq))
    }

    /// Whether this shard has voted YES on the transaction with this id and fingerprint, and has
    /// not applied its outcome.
    pub(crate) fn is_in_doubt(&self, id: TxnId, fingerprint: Option<Fingerprint>) -> bool {
        self.status(id) == Some(TxnStatus::Yes) && self.fingerprint(id) == fingerprint
    }

    /// Whether this shard has switched to the extended capacity for its sessions. It then uses
    /// spans for expiries.
    pub(crate) fn issues_more(&self) -> bool {
        self.issues_more
    }

    /// The capacity for the sessions that this shard issues. A small session uses one unit of it.
    pub(crate) fn capacity(&self) -> usize {
        if self.issues_more { self.extended_capacity } else { self.initial_capacity }
    }

    /// The units of [`ShardSessions::capacity`] that are in use.
    pub(crate) fn used_capacity(&self) -> usize {
        let SessionTotals { sessions, bytes } = self.known.totals(self.shard);
        sessions + if self.issues_more { bytes / SESSION_UNIT_BYTES } else { 0 }
    }

    /// Returns the units of capacity that become free when `session` expires.
    pub(crate) fn capacity_used_by(&self, session: Session) -> usize {
        let bytes = self.known.get(session).map_or(0, SessionState::image_bytes);
        1 + if self.issues_more { bytes / SESSION_UNIT_BYTES } else { 0 }
    }

    /// Returns the span around a session of this shard in which all other sessions have expired.
    /// Expired sessions are never reopened, so the result stays valid.
    pub(crate) fn expired_around(&self, session: Session) -> SessionSpan {
        let [first, last] = [0, Session::MAX_NUMBER].map(|number| Session::new(self.shard, number));
        let before = self.known.range(first, Session(session.0 - 1)).next_back();
        let after = self.known.range(Session(session.0 + 1), last).next();
        SessionSpan {
            first: before.map_or(1, |(before, _)| before.number() + 1),
            last: after.map_or(self.next_number, |(after, _)| after.number()) - 1,
        }
    }
}

/// The operations that commands of the log perform.
impl ShardSessions {
    pub(crate) fn new(shard: ShardId, founders: u16) -> ShardSessions {
        ShardSessions {
            shard,
            founders,
            known: SessionTable::default(),
            floors: VecMap::new(),
            expired: ExpiredSessions::default(),
            next_number: 1,
            issues_more: false,
            initial_capacity: SESSIONS,
            extended_capacity: MORE_SESSIONS,
            window: SESSION_WINDOW,
        }
    }

    pub(crate) fn set_limits(&mut self, limits: &Limits) {
        self.initial_capacity = limits.sessions;
        self.extended_capacity = limits.more_sessions;
        if self.window != limits.session_window {
            self.window = limits.session_window;
            self.known.set_window(self.window);
        }
    }

    /// Switches this shard to the extended capacity for its sessions. The leader proposes this only
    /// once all other shards permanently have rules of level 1 or higher.
    pub(crate) fn issue_more(&mut self) -> TxnStatus {
        self.issues_more = true;
        TxnStatus::Done
    }

    /// Issues a new session, or returns `None` if this shard has no capacity for another one.
    pub(crate) fn open(&mut self, has_client_ids: bool) -> Option<Session> {
        // The size of the registers limits only sessions for client-chosen ids, so that these
        // cannot use up the capacity that coordinators need.
        let taken =
            if has_client_ids { self.used_capacity() } else { self.known.totals(self.shard).sessions };
        if taken >= self.capacity() {
            return None;
        }
        let session = Session::new(self.shard, self.next_number);
        self.next_number += 1;
        let mut state = SessionState::new(self.window);
        if has_client_ids {
            state.set_has_client_ids();
        }
        self.known.insert(session, Arc::new(state));
        Some(session)
    }

    /// Skips any unused session numbers that belong to the time before `seconds` since 1970.
    pub(crate) fn skip_to_second(&mut self, seconds: u64) {
        self.next_number = self.next_number.max(first_number_of(seconds));
    }

    /// Makes a session known, or returns the status with which its block is refused. A session of
    /// another shard becomes known by its first use. A session of this shard becomes known only
    /// through `open`, because its number would otherwise be issued twice.
    fn admit(&mut self, session: Session, level: u32) -> Result<(), TxnStatus> {
        if self.known.contains(session) {
            return Ok(());
        }
        if self.is_expired(session) {
            return Err(TxnStatus::Expired);
        }
        // Only clients that invent session numbers reach this limit.
        let max =
            if Feature::MoreSessions.is_in(level) { self.extended_capacity } else { self.initial_capacity };
        if self.known.totals(session.shard()).sessions >= max {
            return Err(TxnStatus::Busy);
        }
        self.known.insert(session, Arc::new(SessionState::new(self.window)));
        Ok(())
    }

    /// Takes the state of a session out of the table while its blocks are applied.
    /// [`ShardSessions::put_back`] returns it.
    pub(crate) fn take(&mut self, session: Session, level: u32) -> Result<ActiveSession, TxnStatus> {
        if let Some(active) = self.known.take(session) {
            return Ok(active);
        }
        self.admit(session, level)?;
        Ok(self.known.take(session).expect("B3: the session was admitted"))
    }

    pub(crate) fn put_back(&mut self, session: ActiveSession) {
        self.known.put_back(session);
    }

    /// Closes a session. Returns `Done` if none of its transactions is in doubt in this shard or
    /// ever can be, and `Yes` if one still is. A session that cannot be admitted gets `Expired` or
    /// `Busy`.
    pub(crate) fn close(&mut self, session: Session, locks: &LockTable<impl Lock>, level: u32) -> TxnStatus {
        if let Err(status) = self.admit(session, level) {
            return status;
        }
        if !self.is_closed(session) {
            self.known.close(session);
        }
        if locks.has(session) { TxnStatus::Yes } else { TxnStatus::Done }
    }

    /// Forgets a closed session without transactions in doubt, and returns `Done` if the session
    /// is gone, by this call or an earlier one. Otherwise nothing changes, and the result is
    /// `Invalid` if the session is not closed, `Yes` if a transaction is in doubt, and `Busy` if
    /// there are too many spans.
    ///
    /// All other sessions in `span` have already expired. Without a span, all older sessions have,
    /// except those whose numbers are in `live`.
    pub(crate) fn expire(
        &mut self,
        session: Session,
        span: Option<SessionSpan>,
        live: impl Iterator<Item = u64>,
        locks: &LockTable<impl Lock>,
        level: u32,
        issuers: u16,
    ) -> TxnStatus {
        if self.is_expired(session) {
            return TxnStatus::Done;
        }
        let closed = self.is_closed(session);
        if !closed || locks.has(session) {
            return if closed { TxnStatus::Yes } else { TxnStatus::Invalid };
        }
        let issuer = session.shard();
        match span {
            _ if issuer == self.shard => {}
            None => {
                // Ignore the error: a session that has expired in this shard in the meantime stays
                // expired.
                for number in live {
                    let _ = self.admit(Session::new(issuer, number), level);
                }
                self.floors.insert(issuer, self.floor(issuer).max(session.number() + 1));
            }
            Some(span) => {
                let [first, last] = [span.first, span.last].map(|number| Session::new(issuer, number));
                // A span that merges with others is always accepted, because it adds no entry.
                if self.expired.len() >= self.max_spans(issuers)
                    && self.expired.touched(first, last).is_none()
                {
                    return TxnStatus::Busy;
                }
                self.expired.insert(first, last);
            }
        }
        self.known.remove(session);
        TxnStatus::Done
    }

    /// Returns the limit on the number of spans. Only clients that invent expiries reach it. There
    /// are fewer spans than sessions, because two spans remain apart only while a session between
    /// them is alive, or soon after it was forgotten.
    fn max_spans(&self, issuers: u16) -> usize {
        usize::from(issuers) * (2 * self.extended_capacity + 64)
    }
}

/// Support for snapshot images, and for banks that are restored from a copy.
impl ShardSessions {
    pub(crate) fn tables(&self) -> (&ExpiredSessions, &SessionTable) {
        (&self.expired, &self.known)
    }

    pub(crate) fn floors(&self) -> impl Iterator<Item = (ShardId, u64)> + '_ {
        self.floors.iter().map(|(issuer, floor)| (*issuer, *floor))
    }

    /// Sets the number of the next session from an image. The other `restore_*` methods read the
    /// image's other parts.
    pub(crate) fn restore_next_number(&mut self, number: u64) -> Result<(), ImpossibleState> {
        self.next_number = number;
        if number == 0 { Err(ImpossibleState("no session has the number 0")) } else { Ok(()) }
    }

    pub(crate) fn restore_more_sessions(&mut self) {
        self.issues_more = true;
    }

    pub(crate) fn restore_floor(&mut self, issuer: ShardId, floor: u64) {
        self.floors.insert(issuer, floor);
    }

    pub(crate) fn restore_expired(&mut self, first: Session, last: Session) {
        self.expired.insert(first, last);
    }

    pub(crate) fn restore_session(&mut self, session: Session, state: Arc<SessionState>) {
        self.known.insert(session, state);
    }

    /// The number of the next session that this shard issues.
    pub(crate) fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Removes a session without checking that it is closed, and without recording an expiry.
    pub(crate) fn forget(&mut self, session: Session) {
        if self.known.contains(session) {
            self.known.remove(session);
        }
    }

    /// Makes a child that was added to a restored bank treat all sessions below `floor` as expired
    /// (G10). It has refused every transaction so far (G12), but a low-water mark may have made
    /// such a session known. A child that was restored itself has its floors already.
    pub(crate) fn inherit_floor(&mut self, floor: u64) {
        if self.floor(self.shard) == 0 {
            for session in self.known().filter(|session| session.number() < floor).collect::<Vec<_>>() {
                self.known.remove(session);
            }
            self.floors.insert(OTHER_ISSUERS, floor);
        }
    }

    pub(crate) fn skip_to(&mut self, next_number: u64) {
        self.next_number = next_number;
    }

    /// Aligns this shard of a restored bank with `issuer`: keeps the sessions that the issuer
    /// keeps, and treats all its other sessions of the copied bank as expired.
    ///
    /// In the issuer itself, the floor only marks which sessions are those of the copied bank.
    /// Otherwise, a leader would mistake them for closed sessions whose expiry has begun, and their
    /// outcomes would be forgotten after 75 s.
    pub(crate) fn align_with(&mut self, issuer: &ShardSessions, level: u32) {
        // This shard was copied before it applied the expiry of these sessions, and the issuer
        // would not send it again.
        let known = self.known_of(issuer.shard).map(|(session, _)| session);
        let forgotten: Vec<Session> = known.filter(|session| !issuer.known.contains(*session)).collect();
        for session in forgotten {
            self.known.remove(session);
        }
        // Ignore the error: a session that has expired in this shard stays expired.
        for (session, _) in issuer.issued() {
            let _ = self.admit(session, level);
        }
        self.floors.insert(issuer.shard, issuer.next_number);
        self.expired.remove_all(issuer.shard);
    }
}

#[cfg(test)]
impl ShardSessions {
    pub(crate) fn table(&self) -> &SessionTable {
        &self.known
    }

    pub(crate) fn expired(&self) -> &ExpiredSessions {
        &self.expired
    }
}
