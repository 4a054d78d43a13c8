//! Records which sessions the logs have opened, closed and expired, and checks the conditions that
//! must hold afterwards (T7). A session is a range of transaction ids; its *issuer* is the shard
//! that opened it.

use std::collections::BTreeSet;

use crate::bank::TxnStatus;
use crate::bank::command::SessionSpan;
use crate::bank::participant::ShardSessions;
use crate::base::config::Roster;
use crate::base::types::{Session, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::sim::coverage::{Coverage, Seen};

/// The sessions that each shard has closed and forgotten.
#[derive(Default)]
pub(crate) struct SessionHistory {
    opened: BTreeSet<Session>,
    /// The last session of each span that was reported as expired.
    span_ends: BTreeSet<Session>,
    /// The sessions that were opened for client-chosen ids.
    for_client_ids: BTreeSet<Session>,
    closed: BTreeSet<(ShardId, Session)>,
    /// Sessions that their issuers forgot before any other shard knew them.
    forgotten_unused: BTreeSet<Session>,
    expired: BTreeSet<(ShardId, Session)>,
    /// The number of added clusters that had joined, according to each shard, when that shard first
    /// closed a session.
    added: VecMap<(Session, ShardId), u16>,
}

impl SessionHistory {
    /// Records a shard's answer `status` to a decided command that closes a session.
    pub(crate) fn close(
        &mut self,
        shard: ShardId,
        session: Session,
        status: TxnStatus,
        coverage: &mut Coverage,
    ) {
        self.check_status(shard, session, status);
        if matches!(status, TxnStatus::Done | TxnStatus::Yes) {
            self.closed.insert((shard, session));
        }
        coverage.see_if(status == TxnStatus::Done, Seen::SessionClosed);
        coverage.see_if(status == TxnStatus::Yes, Seen::ExpiryWaits);
    }

    pub(crate) fn record_joined_clusters(&mut self, shard: ShardId, session: Session, added: u16) {
        self.added.entry((session, shard)).or_insert(added);
    }

    /// The number of added clusters that have to close `session` in addition to the founding
    /// clusters (G2).
    pub(crate) fn added_clusters(&self, session: Session) -> u16 {
        let closers = self.added.range((session, ShardId(0))..=(session, ShardId(u16::MAX)));
        closers.map(|(_, added)| *added).min().unwrap_or_default()
    }

    /// Records that a shard has decided to let a session expire, and panics if the shard has
    /// refused that. Returns false if the session had already expired there.
    pub(crate) fn expire(&mut self, shard: ShardId, session: Session, status: TxnStatus) -> bool {
        assert_eq!(status, TxnStatus::Done, "T7: {shard} was told to let {session} expire too early");
        self.expired.insert((shard, session))
    }

    /// Records that a reshard has ended all sessions (B8).
    pub(crate) fn expire_all(&mut self, roster: &Roster) {
        for shard in roster.shards() {
            self.expired.extend(self.opened.iter().map(|session| (shard, *session)));
        }
    }

    /// Records that the issuer forgot `session` before any other shard knew it.
    pub(crate) fn forget_unused(&mut self, session: Session) {
        self.forgotten_unused.insert(session);
    }

    /// Checks the range of sessions around the expiring `session` that its issuer reports as
    /// expired. The range may end with numbers that the issuer has skipped.
    pub(crate) fn check_expired_span(
        &mut self,
        session: Session,
        span: Option<SessionSpan>,
        of_issuer: &ShardSessions,
    ) {
        let Some(SessionSpan { first, last }) = span else { return };
        let issuer = session.shard();
        let [first, last] = [first, last].map(|number| Session::new(issuer, number));
        self.span_ends.insert(last);
        assert!(of_issuer.has_opened(last), "T7: {issuer} takes {last} for expired, which it may still open");
        for &other in self.opened.range(first..=last).filter(|other| **other != session) {
            assert!(self.is_expired(issuer, other), "T7: {issuer} takes {other} for expired, which it knows");
        }
    }

    /// Checks that no other shard's log refers to a session that its issuer has forgotten as
    /// unused.
    pub(crate) fn check_reference(&self, shard: ShardId, session: Session) {
        assert!(
            shard == session.shard() || !self.forgotten_unused.contains(&session),
            "T7: {shard} hears of {session}, which its issuer has forgotten because nobody used it"
        );
    }

    /// Records a new session. `has_client_ids` says that it is for client-chosen ids.
    pub(crate) fn opened(&mut self, session: Session, has_client_ids: bool) {
        assert!(self.opened.insert(session), "T7: {session} was issued twice");
        let mut later_ends =
            self.span_ends.range(session..=Session::new(session.shard(), Session::MAX_NUMBER));
        assert!(later_ends.next().is_none(), "T7: {session} was issued after it was taken for expired");
        if has_client_ids {
            self.for_client_ids.insert(session);
        }
    }

    /// Checks a shard's answer to a `Touch`. It may confirm only a session that it opened for
    /// client-chosen ids.
    pub(crate) fn check_touch(&self, shard: ShardId, session: Session, status: TxnStatus) {
        self.check_status(shard, session, status);
        let right = session.shard() == shard && self.for_client_ids.contains(&session);
        assert!(right || status != TxnStatus::Done, "T7: {shard} believes that a client opened {session}");
    }

    fn check_status(&self, shard: ShardId, session: Session, status: TxnStatus) {
        assert!(
            !self.is_expired(shard, session) || status == TxnStatus::Expired,
            "T7: {session} has expired in {shard}, but a request was answered {status:?}"
        );
    }

    /// Checks a reference to a transaction, or to a session's low-water mark, in a log. `first`
    /// says that the transaction had no register in `shard` before.
    pub(crate) fn check_mention(&self, shard: ShardId, id: TxnId, status: TxnStatus, first: bool) {
        self.check_status(shard, id.session, status);
        let votes = matches!(status, TxnStatus::Committed | TxnStatus::Yes);
        assert!(
            !(first && votes && self.is_closed(shard, id.session)),
            "T7: {} is closed in {shard}, and then {id} was answered {status:?}",
            id.session
        );
    }

    pub(crate) fn check_effect(&self, shard: ShardId, id: TxnId) {
        assert!(
            !self.is_expired(shard, id.session),
            "T7: {id} took effect in {shard} after its session expired"
        );
    }

    /// Whether the transactions of `session` that have no register (stored vote) in `shard` can
    /// never get one.
    pub(crate) fn is_closed(&self, shard: ShardId, session: Session) -> bool {
        self.closed.contains(&(shard, session)) || self.is_expired(shard, session)
    }

    pub(crate) fn is_expired(&self, shard: ShardId, session: Session) -> bool {
        self.expired.contains(&(shard, session))
    }
}
