//! The sessions that a shard knows: how they are opened, used, closed and expired (B3, T7), and
//! their registers (T1).
//!
//! A shard knows its own sessions from `open` until they expire, and it never issues a number
//! twice. A session of another shard becomes known when a block first refers to it, unless it has
//! expired. Shards remember that in one of two ways:
//!
//! * With rules of level 0, an unknown session below the *floor* of its issuer has expired. Every
//!   expiry raises the floor. It also lists the older sessions that are still alive, so that these
//!   become known first.
//! * With rules of level 1, an expiry may add a *span* of numbers to those that have expired: the
//!   session itself, and its neighbours up to the next ones that are alive. An issuer uses this
//!   form once all shards have such rules. It may then have so many sessions that a list of them
//!   would not fit into a slot.
//!
//! Three conditions protect the spans:
//!
//! * A span reaches no living session. Otherwise, a shard that has not heard of such a session yet
//!   answers *expired* to all of its transfers, and their clients hear that the outcomes are lost.
//!   A list of all living sessions, as at level 0, would not fit into an entry, and parts of it
//!   would count only once all of them had arrived, from one leader.
//! * All shards have rules of level 1. Otherwise, D2 has no room for the 1025th session of D1. It
//!   can neither vote on its transactions nor close it, so the session never expires.
//! * A session takes another place for each 2 KiB that its own shard remembers of it. Otherwise,
//!   clients that use up all their ids fill the memory of every server with sixty times as many
//!   transfers as at level 0.
//!
//! The issuer lets a session expire after all other shards have. So each shard knows only sessions
//! of an issuer that the issuer knows itself, which are at most
//! [`Limits::sessions`](crate::config::Limits::sessions) or
//! [`Limits::more_sessions`](crate::config::Limits::more_sessions).

use std::sync::Arc;

use super::{Bank, TxnRef};
use crate::config::Topology;
use crate::config::limits::SESSION_PLACE_BYTES;
use crate::protocol::bank::Status;
use crate::protocol::bank::digest::{FLOOR, ISSUED};
use crate::protocol::bank::expired::Span;
use crate::protocol::bank::part::Part;
use crate::protocol::bank::session::SessionState;
use crate::protocol::bank::session_table::{ActiveSession, Totals};
use crate::types::{Reason, Session, ShardId, Transfer, TxnId};

/// The most spans of expired sessions that a shard remembers. There are fewer spans than sessions,
/// because two of them remain apart only while a session between them is alive, or soon after it
/// was forgotten.
pub(crate) fn max_expired_spans(topology: &Topology, sessions: usize) -> usize {
    usize::from(topology.clusters) * (2 * sessions + 64)
}

/// Returns the answer to a transaction that a register, the mark or the state of its session
/// already determines. `None` means that this request may set the register.
///
/// `within_window` is set for transfers and prepares. Outcomes and fences may also set registers
/// beyond the window.
#[inline(always)]
pub(super) fn existing_answer(session: &ActiveSession, txn: TxnRef, within_window: bool) -> Option<Status> {
    let (id, state) = (txn.id, session.state());
    if id.seq < state.mark() {
        return Some(Status::Finished);
    }
    let register = state.get(id.seq).status();
    if register.is_some() && state.name(id.seq) != txn.name {
        return Some(Status::Aborted(Reason::IdReused));
    }
    if state.is_closed() {
        return register.or(Some(Status::Closed));
    }
    let fits = state.in_window(id.seq) && (txn.name.is_none() || state.in_named_window(id.seq));
    if within_window && !fits {
        return Some(Status::Busy);
    }
    register.or_else(|| (!state.has_room(id.seq)).then_some(Status::Busy))
}

impl Bank {
    /// The sessions that this shard issued and that have not expired, in order, and whether each is
    /// closed.
    pub(crate) fn issued(&self) -> impl Iterator<Item = (Session, bool)> + '_ {
        self.known_of(self.shard).map(|(session, state)| (session, state.is_closed()))
    }

    /// The sessions that this shard issued in the copied bank from which this one was restored.
    pub(crate) fn restored(&self) -> impl Iterator<Item = Session> + '_ {
        let first = self.floors.get(&self.shard).copied().unwrap_or(0);
        let number = |number| Session::new(self.shard, number);
        self.sessions.range(number(0), number(first.saturating_sub(1))).map(|(session, _)| session)
    }

    /// Whether this shard knows that a session was closed.
    pub(crate) fn is_closed(&self, session: Session) -> bool {
        self.sessions.get(session).is_some_and(SessionState::is_closed)
    }

    /// The number of known sessions of all shards.
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// Whether this shard does not know a session and never will.
    pub(crate) fn is_expired(&self, session: Session) -> bool {
        let floor = self.floors.get(&session.shard()).copied().unwrap_or(0);
        let issuer = session.shard();
        let is_past = || issuer == self.shard || session.number() < floor || self.expired.contains(session);
        !self.sessions.contains(session) && is_past()
    }

    /// The known sessions of all shards.
    pub(crate) fn known_sessions(&self) -> impl Iterator<Item = Session> + '_ {
        self.sessions.iter().map(|(session, _)| session)
    }

    /// Whether this shard has ever opened a session. Only its issuer can tell.
    pub(crate) fn has_opened(&self, session: Session) -> bool {
        session.shard() == self.shard && session.number() < self.next_session
    }

    /// Whether this shard issued a session in the copied bank from which this one was restored.
    pub(crate) fn is_restored(&self, session: Session) -> bool {
        let first = self.floors.get(&self.shard).copied().unwrap_or(0);
        session.shard() == self.shard && session.number() < first
    }

    /// The status of a transaction, if this shard remembers one. Unlike a block, this question
    /// never makes a session known.
    pub fn status(&self, id: TxnId) -> Option<Status> {
        let Some(state) = self.sessions.get(id.session) else {
            return self.is_expired(id.session).then_some(Status::Expired);
        };
        if id.seq < state.mark() { Some(Status::Finished) } else { state.get(id.seq).status() }
    }

    /// Answers a client that asks how a transaction ended. In contrast to [`Bank::status`], a
    /// transaction without a register in a closed session is *closed*, because it never takes
    /// effect, and a session that was not opened yet has not expired.
    ///
    /// In a restored bank, the issuer of a session of the copied bank does not answer *closed*. The
    /// copied bank may have executed the transfer after the copy, and *aborted* would contradict
    /// what its client was told.
    pub(crate) fn lookup(&self, id: TxnId) -> Option<Status> {
        if id.session.shard() == self.shard && !self.has_opened(id.session) {
            return None;
        }
        let closed = self.is_closed(id.session);
        self.status(id).or((closed && !self.is_restored(id.session)).then_some(Status::Closed))
    }

    /// The transfer of a transaction, if a client chose its id and this shard remembers it.
    pub fn name(&self, id: TxnId) -> Option<Transfer> {
        self.sessions.get(id.session).and_then(|state| state.name(id.seq))
    }

    pub(super) fn known_of(
        &self,
        issuer: ShardId,
    ) -> impl DoubleEndedIterator<Item = (Session, &Arc<SessionState>)> {
        self.sessions.range(Session::new(issuer, 0), Session::new(issuer, (1 << 48) - 1))
    }

    /// The number of sessions for which this shard has places.
    pub(crate) fn session_places(&self) -> usize {
        if self.more_sessions { self.more_sessions_max } else { self.sessions_max }
    }

    /// How many of these places are taken.
    pub(crate) fn taken_places(&self) -> usize {
        let Totals { sessions, bytes } = self.sessions.totals(self.shard);
        sessions + if self.more_sessions { bytes / SESSION_PLACE_BYTES } else { 0 }
    }

    /// How many places become free when a session expires.
    pub(crate) fn places_of(&self, session: Session) -> usize {
        let bytes = self.sessions.get(session).map_or(0, SessionState::image_bytes);
        1 + if self.more_sessions { bytes / SESSION_PLACE_BYTES } else { 0 }
    }

    /// Whether this shard may issue more sessions than at first. It then uses spans for expiries.
    pub(crate) fn has_more_sessions(&self) -> bool {
        self.more_sessions
    }

    /// Lets this shard issue more sessions. All other shards have rules of level 1 for good.
    pub(super) fn issue_more_sessions(&mut self) -> Status {
        if self.rules.level == 0 {
            return Status::Invalid;
        }
        if !std::mem::replace(&mut self.more_sessions, true) {
            self.shares.add(Part::MoreSessions.share());
        }
        Status::Done
    }

    /// Issues a new session, or returns `None` if this shard has no room for one more.
    pub(super) fn open(&mut self, naming: bool) -> Option<Session> {
        // What clients' sessions remember must not take the places of coordinators.
        let taken = if naming { self.taken_places() } else { self.sessions.totals(self.shard).sessions };
        if taken >= self.session_places() {
            return None;
        }
        let session = Session::new(self.shard, self.next_session);
        self.shares.replace(ISSUED, 0, Some(self.next_session), self.next_session + 1);
        self.next_session += 1;
        self.create(session, naming);
        Some(session)
    }

    /// Whether this shard opened a session for named transactions and still knows it.
    pub(crate) fn is_naming(&self, session: Session) -> bool {
        session.shard() == self.shard && self.sessions.get(session).is_some_and(|state| state.is_naming())
    }

    /// Answers `Done` if clients may name transactions in this session. In a session of the other
    /// kind, marks pass its transactions, so one shard could forget a named transaction that
    /// another shard still remembers.
    pub(super) fn touch(&self, session: Session) -> Status {
        if self.is_naming(session) { Status::Done } else { Status::Expired }
    }

    fn create(&mut self, session: Session, naming: bool) {
        let mut state = SessionState::new(self.session_window);
        if naming {
            state.set_naming();
        }
        self.sessions.insert(session, Arc::new(state));
    }

    /// Makes a session known if it may be. A session of another shard becomes known by its first
    /// use. One of this shard becomes known only through `open`, because its number would otherwise
    /// be issued twice.
    pub(super) fn admit(&mut self, session: Session) -> Result<(), Status> {
        if self.sessions.contains(session) {
            return Ok(());
        }
        if self.is_expired(session) {
            return Err(Status::Expired);
        }
        // Only clients that invent session numbers reach this limit.
        let max = if self.rules.level == 0 { self.sessions_max } else { self.more_sessions_max };
        if self.sessions.totals(session.shard()).sessions >= max {
            return Err(Status::Busy);
        }
        self.create(session, false);
        Ok(())
    }

    pub(super) fn advance_mark(&mut self, session: Session, mark: u64) -> Status {
        if let Err(status) = self.admit(session) {
            return status;
        }
        self.sessions.advance(session, mark);
        Status::Done
    }

    /// Takes the state of a session out of the bank while its blocks are applied.
    /// [`Bank::return_session`] puts it back.
    pub(super) fn take_session(&mut self, session: Session) -> Result<ActiveSession, Status> {
        self.admit(session)?;
        Ok(self.sessions.take(session))
    }

    pub(super) fn return_session(&mut self, session: ActiveSession) {
        self.sessions.put_back(session);
        self.locks.flush();
    }

    fn is_in_doubt(&self, session: Session) -> bool {
        self.locks.has(session)
    }

    /// Closes a session. `Done` means that nothing of it is in doubt here, now or later; `Yes` that
    /// something still is.
    pub(super) fn close(&mut self, session: Session) -> Status {
        if let Err(status) = self.admit(session) {
            return status;
        }
        if !self.is_closed(session) {
            self.sessions.close(session);
        }
        if self.is_in_doubt(session) { Status::Yes } else { Status::Done }
    }

    /// Forgets a closed session without undecided transactions, and answers `Done` if it is gone,
    /// now or earlier. Any other session stays as it is.
    pub(super) fn expire(&mut self, session: Session, live: impl Iterator<Item = u64>) -> Status {
        if let Some(status) = self.why_not_expire(session) {
            return status;
        }
        let issuer = session.shard();
        if issuer != self.shard {
            for number in live {
                // A session that expired here in the meantime stays expired.
                let _ = self.admit(Session::new(issuer, number));
            }
            let before = self.floors.get(&issuer).copied();
            let after = before.unwrap_or(0).max(session.number() + 1);
            self.shares.replace(FLOOR, u64::from(issuer.0), before, after);
            self.floors.insert(issuer, after);
        }
        self.sessions.remove(session);
        Status::Done
    }

    /// The same with rules of level 1. All other sessions of `span` have expired earlier.
    pub(super) fn expire_span(&mut self, session: Session, span: Span) -> Status {
        if self.rules.level == 0 {
            return Status::Invalid;
        }
        if let Some(status) = self.why_not_expire(session) {
            return status;
        }
        let issuer = session.shard();
        if issuer != self.shard {
            let [first, last] = [span.first, span.last].map(|number| Session::new(issuer, number));
            // Only clients that invent expiries reach this limit. A span that joins others is
            // always welcome, because it makes room.
            let is_full = self.expired.len() >= max_expired_spans(&self.topology, self.more_sessions_max);
            if is_full && self.expired.touched(first, last).is_none() {
                return Status::Busy;
            }
            self.expired.insert(first, last);
        }
        self.sessions.remove(session);
        Status::Done
    }

    /// The span around a session of this shard in which all others have expired. They never come
    /// back, so this stays true.
    pub(crate) fn expired_around(&self, session: Session) -> Span {
        let [first, last] = [0, (1 << 48) - 1].map(|number| Session::new(self.shard, number));
        let before = self.sessions.range(first, Session(session.0 - 1)).next_back();
        let after = self.sessions.range(Session(session.0 + 1), last).next();
        Span {
            first: before.map_or(1, |(before, _)| before.number() + 1),
            last: after.map_or(self.next_session, |(after, _)| after.number()) - 1,
        }
    }

    /// The answer to an expiry that changes nothing, because it comes again or too early.
    fn why_not_expire(&self, session: Session) -> Option<Status> {
        if self.is_expired(session) {
            return Some(Status::Done);
        }
        let closed = self.is_closed(session);
        if !closed || self.is_in_doubt(session) {
            return Some(if closed { Status::Yes } else { Status::Invalid });
        }
        None
    }
}
