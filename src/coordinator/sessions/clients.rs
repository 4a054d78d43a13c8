//! The sessions of clients that choose the ids of their transactions.
//!
//! A client that knows an id may submit its transfer again at any server. A *register*, which
//! stores a shard's vote, belongs to the id together with the transfer (T1), so all coordinators of
//! the transfer reach the same decision. Only the client knows how many copies there are. Therefore
//! only a register proves a definite NO (T8), no such transfer is retried under another id, and no
//! low-water mark passes it. Shards remember it for as long as its session.

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::{BlockResult, TxnStatus};
use crate::base::config::ClusterTimeouts;
use crate::base::types::{Reason, Session, ShardId, Time};
use crate::calls::ShardReach;
use crate::calls::outcome::{ControlOutcome, Unserved, WriteOutcome};
use crate::coordinator::admission::queue::{AdmissionQueue, Unsent, Wait};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::{ShardLink, TaskKind};

/// How many times per idle timeout the issuer of a session is told that the session is in use. A
/// session that was idle for an eighth of the timeout may be expired to free capacity for others,
/// so a session in use has to be reported more often than that.
pub(crate) const TOUCHES_PER_IDLE_TIMEOUT: u32 = 16;

/// The maximum number of client sessions that a coordinator remembers as existing. For a session
/// that it has forgotten, it asks the issuer again.
const MAX_KNOWN_SESSIONS: usize = 65_536;

/// The sessions in which clients choose the ids. To *touch* a session is to report to its issuer,
/// the shard that opened it, that it is in use. The answer confirms that the session exists.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ClientSessions {
    /// For each client that wants a session, by tag: the shards that could not open one.
    opening: BTreeMap<u64, BTreeSet<ShardId>>,
    /// The sessions that are known to exist, each with the time of its last confirmed touch.
    known: BTreeMap<Session, Time>,
    /// The sessions with an unanswered touch.
    touching: BTreeSet<Session>,
}

impl ClientSessions {
    pub(crate) fn is_known(&self, session: Session) -> bool {
        self.known.contains_key(&session)
    }

    /// Asks a shard to open a session for a client. Prefers a quick shard with a known leader, and
    /// skips those that were asked before. If no shard is left, answers the client with an abort.
    pub(crate) fn open(&mut self, now: Time, tag: u64, links: &mut ShardLinks, out: &mut Output) {
        let tried = self.opening.entry(tag).or_default();
        let untried = || links.founders().iter().filter(|link| !tried.contains(&link.shard));
        let usable = |link: &&ShardLink| {
            let is_searched_again = links.is_lazy() && link.tasks().is_empty();
            (link.servers.reach != ShardReach::NoQuorum || is_searched_again) && link.full_until <= now
        };
        let shard = untried()
            .filter(usable)
            .min_by_key(|link| (link.is_slow, link.leader().is_none()))
            .map(|link| link.shard);
        let Some(shard) = shard else {
            let was_any_tried = self.end_opening(tag);
            let is_full = links.founders().iter().any(|link| link.full_until > now);
            let why = match (is_full, was_any_tried) {
                (true, _) => Reason::StorageFull,
                (false, true) => Reason::NoSession,
                (false, false) => Reason::NoQuorum,
            };
            return out.answer(tag, Unserved::Refused(why));
        };
        links.add_task_and_search(now, shard, TaskKind::OpenFor { tag });
    }

    /// Asks another shard for the session, because `shard` has no capacity for it or cannot be
    /// reached.
    pub(crate) fn open_elsewhere(
        &mut self,
        now: Time,
        tag: u64,
        shard: ShardId,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        self.opening.entry(tag).or_default().insert(shard);
        self.open(now, tag, links, out);
    }

    /// Answers a client with its new session. The issuer considers the session unused until this
    /// coordinator touches it, which happens before any other shard sees the session (T7): at once,
    /// or before its first transfer.
    pub(crate) fn on_opened(
        &mut self,
        now: Time,
        tag: u64,
        session: Session,
        admission: &mut AdmissionQueue,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        self.end_opening(tag);
        if self.touching.contains(&session) {
            // A client used this number before it was issued, so the issuer may have answered that
            // there is no such session.
            self.touch_again(now, session, admission, links, out);
        }
        out.answer(tag, ControlOutcome::Opened(session));
    }

    /// Touches a session that is unknown or was not touched for a while. Its issuer does not see
    /// the transactions of other shards, and would let it expire.
    pub(crate) fn keep_alive(
        &mut self,
        now: Time,
        session: Session,
        admission: &mut AdmissionQueue,
        links: &mut ShardLinks,
        timeouts: &ClusterTimeouts,
        out: &mut Output,
    ) {
        let interval = timeouts.usual().session_idle().map(|idle| idle / TOUCHES_PER_IDLE_TIMEOUT);
        let is_due = |touched: &Time| interval.is_some_and(|interval| now.since(*touched) >= interval);
        if self.known.get(&session).is_none_or(is_due) && !self.touching.contains(&session) {
            self.touch(now, session, admission, links, out);
        }
    }

    /// Touches a session, and ignores the answers to earlier touches.
    pub(crate) fn touch_again(
        &mut self,
        now: Time,
        session: Session,
        admission: &mut AdmissionQueue,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        links[session.shard().index()].remove_all(|kind| kind == TaskKind::Touch { session });
        self.touch(now, session, admission, links, out);
    }

    /// Reports to the issuer that `session` is in use, and asks whether it exists.
    fn touch(
        &mut self,
        now: Time,
        session: Session,
        admission: &mut AdmissionQueue,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let shard = session.shard();
        self.touching.insert(session);
        links.search_if_idle(now, shard);
        if links.lacks_quorum(shard) {
            return self.drop_touch(session, admission, out);
        }
        links.add_task(shard, TaskKind::Touch { session });
    }

    /// Handles the issuer's answer. Returns the waiting transactions if the session exists, and
    /// answers them otherwise.
    pub(crate) fn on_touched(
        &mut self,
        now: Time,
        session: Session,
        result: &BlockResult,
        admission: &mut AdmissionQueue,
        out: &mut Output,
    ) -> Vec<Unsent> {
        let waiting = self.end_touch(session, admission);
        let status = result.unpack().and_then(|statuses| statuses.first().copied());
        if status == Some(TxnStatus::Done) {
            self.remember(now, session);
            return waiting;
        }
        self.known.remove(&session);
        let outcome =
            if status == Some(TxnStatus::Expired) { WriteOutcome::Forgotten } else { WriteOutcome::Unknown };
        for unsent in waiting {
            out.answer(unsent.tag, outcome);
        }
        Vec::new()
    }

    /// Answers the waiting transactions with *unknown*. The issuer has no majority or no disk
    /// space, so it cannot confirm that the session exists.
    pub(crate) fn drop_touch(&mut self, session: Session, admission: &mut AdmissionQueue, out: &mut Output) {
        let waiting = self.end_touch(session, admission);
        for unsent in waiting {
            out.answer(unsent.tag, WriteOutcome::Unknown);
        }
    }

    /// Ends a touch, answered or not, and returns the transactions that waited for it.
    fn end_touch(&mut self, session: Session, admission: &mut AdmissionQueue) -> Vec<Unsent> {
        self.touching.remove(&session);
        admission.release(Wait::Issuer(session))
    }

    /// Ends the attempts to open a session for the client `tag`. Returns whether any shard was
    /// tried.
    fn end_opening(&mut self, tag: u64) -> bool {
        self.opening.remove(&tag).is_some_and(|tried| !tried.is_empty())
    }

    fn remember(&mut self, now: Time, session: Session) {
        if self.known.len() >= MAX_KNOWN_SESSIONS {
            self.known.pop_first();
        }
        self.known.insert(session, now);
    }
}
