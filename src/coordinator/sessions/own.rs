//! The coordinator's own session, which gives its transactions their sequence numbers.
//!
//! The coordinator opens the session through the log of a founding shard, or of an added shard if
//! all founding shards are down or refuse (G11). It replaces the session when a shard has closed
//! it, when an unfinished transaction keeps its window of sequence numbers from advancing, after a
//! split, and when an added shard issued the session and a founding shard takes part.

use std::time::Duration;

use crate::bank::command::TxnRange;
use crate::base::types::{Reason, Session, ShardId, Time, TxnId};
use crate::calls::ShardReach;
use crate::coordinator::driver::Driver;
use crate::coordinator::io::{CoordinatorEvent, Output};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::{ShardLink, TaskKind};

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct OwnSession {
    current: Option<Session>,
    /// The next unused sequence number of the session.
    next_seq: u64,
    /// The shard whose answer to a request for a session is awaited.
    asked: Option<ShardId>,
    /// Whether a transaction waits for a founding shard's session. The present one stays in use
    /// until that is open.
    needs_founder: bool,
    /// The shards that have refused a session since they last issued one, the latest last.
    refusers: Vec<ShardId>,
    /// The earliest time to ask one of them again.
    ask_after: Time,
    /// The time since which no shard has had capacity for a session, while transfers wait for one.
    no_capacity_since: Option<Time>,
}

impl OwnSession {
    pub(crate) fn current(&self) -> Option<Session> {
        self.current
    }

    pub(crate) fn next_id(&self) -> Option<TxnId> {
        Some(TxnId { session: self.current?, seq: self.next_seq })
    }

    /// Allocates the next `count` sequence numbers of the session.
    pub(crate) fn take_range(&mut self, session: Session, count: usize) -> TxnRange {
        let range = TxnRange { session, first: self.next_seq, count: count as u32 };
        self.next_seq += u64::from(range.count);
        range
    }

    pub(crate) fn opened(&mut self, session: Session) {
        self.current = Some(session);
        self.next_seq = 1;
        self.asked = None;
        self.refusers.retain(|shard| *shard != session.shard());
        self.no_capacity_since = None;
    }

    /// Records that the shard that was asked has refused, for whatever reason. All other shards are
    /// asked before it is asked again (G11).
    pub(crate) fn refused(&mut self) {
        if let Some(shard) = self.asked.take() {
            self.refusers.retain(|other| *other != shard);
            self.refusers.push(shard);
        }
    }

    /// Records that `shard` cannot be reached. If it was asked for a session, that request has
    /// failed.
    pub(crate) fn shard_lost(&mut self, shard: ShardId) {
        self.asked.take_if(|asked| *asked == shard);
    }

    /// Asks a shard for a session, if one is needed.
    pub(crate) fn open(&mut self, now: Time, links: &mut ShardLinks) {
        // A full shard can still open a session, in the reserved space of its log.
        let rank = |link: &&ShardLink| {
            let refusal = self.refusers.iter().position(|shard| *shard == link.shard);
            (
                refusal,
                links.is_added(link.shard),
                link.full_until > now,
                link.is_slow,
                link.leader().is_none(),
            )
        };
        let best = self.issuers(links).min_by_key(rank).map(|link| link.shard);
        if let Some(shard) = best.filter(|shard| self.may_ask_from(*shard) <= now) {
            self.asked = Some(shard);
            links.add_task_and_search(now, shard, TaskKind::Open);
        }
    }

    fn is_needed(&self) -> bool {
        self.current.is_none() || self.needs_founder
    }

    /// The shards that are worth asking for a session now.
    fn issuers<'a>(&self, links: &'a ShardLinks) -> impl Iterator<Item = &'a ShardLink> {
        links.iter().filter(move |link| self.is_worth_asking(link, links))
    }

    fn is_worth_asking(&self, link: &ShardLink, links: &ShardLinks) -> bool {
        let is_of_use = self.current().is_none() || !links.is_added(link.shard);
        self.is_needed() && self.asked.is_none() && is_of_use && can_issue_session(link)
    }

    fn may_ask_from(&self, shard: ShardId) -> Time {
        if self.refusers.contains(&shard) { self.ask_after } else { Time::default() }
    }

    /// Like [`OwnSession::refused`], for a shard without capacity for a session. No shard that has
    /// refused is asked again before `backoff` has passed.
    pub(crate) fn note_no_capacity(&mut self, now: Time, backoff: Duration) {
        if self.asked.is_some() {
            self.refused();
            self.ask_after = now + backoff;
            self.no_capacity_since.get_or_insert(now);
        }
    }

    /// Replaces the session because unfinished transactions keep its window from advancing.
    /// Transfers between healthy shards must not wait for those transactions.
    pub(crate) fn renew(&mut self, now: Time, links: &mut ShardLinks, out: &mut Output) {
        out.events.push(CoordinatorEvent::SessionRenewed);
        self.current = None;
        self.open(now, links);
    }

    /// Gives up `session` if it is the current one, because it is unusable, for example after a
    /// shard has closed or expired it (T7).
    pub(crate) fn leave(&mut self, session: Session, expired: bool, out: &mut Output) {
        if self.current() == Some(session) {
            self.current = None;
            out.events.push(CoordinatorEvent::SessionLost { session, expired });
        }
    }

    /// Gives up a session that may be older than a cut (the split of a shard), even if the request
    /// for it is still in flight. It may have expired before its issuer recorded that the child has
    /// joined, and the child would then remember it forever (G2).
    pub(crate) fn leave_at_cut(&mut self, links: &mut ShardLinks) {
        links.cancel(|kind| kind == TaskKind::Open);
        self.asked = None;
        self.current = None;
    }

    /// Whether the current session, if there is one, can be used in all of `shards`.
    pub(crate) fn is_accepted(&self, shards: &[ShardId], links: &ShardLinks) -> bool {
        self.current().is_none_or(|session| shards.iter().all(|shard| links.may_use(*shard, session)))
    }

    /// Whether there is no session, and no shard that could issue one has a majority.
    pub(crate) fn lacks_issuer(&self, links: &ShardLinks) -> bool {
        self.current.is_none() && self.asked.is_none() && !links.iter().any(can_issue_session)
    }

    /// Records whether a transaction waits because it cannot use the session of an added shard.
    pub(crate) fn set_needs_founder(&mut self, needs_founder: bool) {
        self.needs_founder = needs_founder;
        if !self.is_needed() {
            self.no_capacity_since = None;
        }
    }

    /// Returns the reason to refuse a transaction of `shards`, once no shard has had capacity for
    /// the session that it needs for `timeout`.
    pub(crate) fn obstacle(
        &self,
        now: Time,
        timeout: Duration,
        shards: &[ShardId],
        links: &ShardLinks,
    ) -> Option<Reason> {
        self.no_capacity_since.filter(|since| *since + timeout <= now)?;
        (self.current().is_none() || !self.is_accepted(shards, links)).then_some(Reason::NoSession)
    }

    /// Records that no transfer waits for a session any more.
    pub(crate) fn not_wanted(&mut self) {
        self.no_capacity_since = None;
    }

    /// The next time at which to ask for a session or to give up. It applies only while transfers
    /// wait.
    pub(crate) fn next_deadline(&self, links: &ShardLinks, timeout: Duration) -> Option<Time> {
        let ask = self.issuers(links).map(|link| self.may_ask_from(link.shard)).min();
        ask.into_iter().chain(self.no_capacity_since.map(|since| since + timeout)).min()
    }

    /// The number of further sequence numbers that all `participants` accept (B3).
    pub(crate) fn window_left(&self, session: Session, participants: &[ShardId], driver: &Driver) -> usize {
        let end = |shard: &ShardId| {
            driver.machine.marks().mark(*shard, session, self.next_seq) + driver.limits.session_window
        };
        let end = participants.iter().map(end).min().unwrap_or(0);
        end.saturating_sub(self.next_seq) as usize
    }

    /// Whether the window is exhausted because a low-water mark cannot advance: its oldest
    /// transaction waits for a shard without a majority, or for another participant that has
    /// stalled.
    pub(crate) fn is_window_stuck(&self, now: Time, driver: &Driver) -> bool {
        let Driver { machine, links, timeouts, limits, .. } = driver;
        let Some(TxnId { session, seq: next_seq }) = self.next_id() else { return false };
        let has_stalled = |shard: &ShardId| links[shard.index()].has_stalled(now, timeouts.of(*shard));
        links.iter().any(|link| {
            let Some((first, id)) = machine.marks().oldest_needed(link.shard, session) else { return false };
            first + limits.session_window <= next_seq
                && machine.get(id).is_some_and(|g| {
                    g.lacks_quorum(links)
                        || !has_stalled(&link.shard) && g.participants.iter().any(has_stalled)
                })
        })
    }
}

/// Whether a shard is worth asking for a session.
fn can_issue_session(link: &ShardLink) -> bool {
    link.is_owner && link.servers.reach != ShardReach::NoQuorum
}
