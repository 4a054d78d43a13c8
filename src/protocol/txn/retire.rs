//! The end of sessions (T7): how a leader lets one expire, and what a client does that has lost its
//! session.
//!
//! The leader of the shard that issued a session *closes* it in the log of every shard. From then
//! on, every transaction without a register there is a NO. Once a shard has nothing of a closed
//! session in doubt, it never will again. When every shard has reported this, all transactions of
//! the session are over, and nobody will ask for their registers. The other shards then forget the
//! session, and its issuer does so last. An attempt that meets an obstacle is dropped, and the
//! leader tries again later. Recoveries finish undecided transactions in the meantime (T4).
//!
//! The client may only have been paused. If it hears *closed* for a transaction that was never
//! executed, it submits the transaction under a new id in a new session. *Expired* does not tell
//! how a transaction ended, so the client asks the other participant again. If that one remembers
//! the transaction, the transaction is decided there. If both have forgotten it, it stays
//! *unknown*.

use std::collections::BTreeSet;

use crate::protocol::bank::{BlockResult, Span, Status, command};
use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::io::{Event, Output};
use crate::protocol::txn::link::{Task, TaskKind};
use crate::types::{Reason, Session, ShardId, Time};

/// The progress of one session's expiry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Retirement {
    /// Older sessions of the same issuer that have not expired, or a span around the session in
    /// which all others have.
    live: Vec<Session>,
    expired_around: Option<Span>,
    /// Shards that have closed the session and have nothing of it in doubt.
    clean: BTreeSet<ShardId>,
    expired: BTreeSet<ShardId>,
}

impl Retirement {
    pub(crate) fn put_expire(&self, session: Session, out: &mut Vec<u8>) {
        match self.expired_around {
            Some(span) => command::put_expire_span(out, session, span),
            None => command::put_expire(out, session, &self.live),
        }
    }

    pub(crate) fn is_begun(&self) -> bool {
        !self.clean.is_empty()
    }

    /// An upper bound for the size of any block of this retirement.
    pub(crate) fn block_bytes(&self) -> usize {
        64 + self.live.len() * size_of::<u64>()
    }
}

impl Coordinator {
    pub(super) fn retire(
        &mut self,
        now: Time,
        session: Session,
        live: Vec<Session>,
        expired_around: Option<Span>,
        out: &mut Output,
    ) {
        // The leader asks again later.
        if self.retiring.len() >= self.limits.recoveries || self.retiring.contains_key(&session) {
            return;
        }
        let (clean, expired) = (BTreeSet::new(), BTreeSet::new());
        let retirement = Retirement { live, expired_around, clean, expired };
        self.retiring.insert(session, retirement);
        out.events.push(Event::Retiring { session });
        for shard in self.shards() {
            self.search_if_idle(now, shard);
            self.add_task(shard, TaskKind::Close { session });
        }
    }

    /// An upper bound for the bytes that all present retirements may still send to any one shard.
    pub(crate) fn retiring_bytes(&self) -> u64 {
        self.retiring.values().map(|retirement| retirement.block_bytes() as u64).sum()
    }

    fn shards(&self) -> Vec<ShardId> {
        self.links.iter().map(|l| l.shard).collect()
    }

    pub(super) fn on_retired(
        &mut self,
        shard: ShardId,
        session: Session,
        kind: TaskKind,
        result: BlockResult,
        out: &mut Output,
    ) {
        let Some(retirement) = self.retiring.get_mut(&session) else { return };
        let status = result.unpack().and_then(|statuses| statuses.first().copied());
        if !matches!(status, Some(Status::Done | Status::Expired)) {
            if status == Some(Status::Yes) {
                out.events.push(Event::RetirementWaits { session, shard });
            }
            return self.drop_retirement(session, out);
        }
        let (done, expires) = match kind {
            TaskKind::Close { .. } => (&mut retirement.clean, false),
            _ => (&mut retirement.expired, true),
        };
        done.insert(shard);
        let done = done.len();
        let shards = self.shards();
        let issuer = session.shard();
        if expires && done == shards.len() {
            self.retiring.remove(&session);
            out.events.push(Event::SessionExpired { session });
        } else if expires && done == shards.len() - 1 {
            // The issuer comes last, so it always knows every session that another shard knows.
            self.add_task(issuer, TaskKind::Expire { session });
        } else if !expires && done == shards.len() {
            let others = shards.into_iter().filter(|shard| *shard != issuer);
            let first: Vec<ShardId> = if done == 1 { vec![issuer] } else { others.collect() };
            first.into_iter().for_each(|shard| _ = self.add_task(shard, TaskKind::Expire { session }));
        }
    }

    pub(super) fn drop_retirement(&mut self, session: Session, out: &mut Output) {
        if self.retiring.remove(&session).is_none() {
            return;
        }
        out.events.push(Event::RetirementDropped { session });
        for link in &mut self.links {
            link.remove_all(TaskKind::Close { session });
            link.remove_all(TaskKind::Expire { session });
        }
    }

    /// Interprets a shard's votes if the coordinator's session was closed or has expired there.
    /// Other votes stay as they are.
    pub(super) fn interpret_votes(
        &mut self,
        group_id: u64,
        part: usize,
        task: Task,
        votes: Vec<Status>,
        out: &mut Output,
    ) -> Vec<Status> {
        let group = &self.groups[&group_id];
        let usual = |vote: &Status| matches!(vote, Status::Yes | Status::Committed | Status::Aborted(_));
        if group.home.is_some() || votes.iter().all(usual) {
            return votes;
        }
        let (session, named) = (group.range.session, group.name.is_some());
        let only_copy = matches!(task.kind, TaskKind::Execute { .. }) && task.copies == 1 && !named;
        let expired = votes.contains(&Status::Expired);
        if expired || votes.contains(&Status::Closed) {
            self.leave_session(session, expired, out);
        }
        if !expired {
            // No other coordinator sends this transaction, so a decision from before the only copy
            // arrived belongs to another client's transaction with the same id.
            let foreign = |vote| only_copy && matches!(vote, Status::YesCommitted | Status::YesAborted);
            let own = |vote| if foreign(vote) { Status::Aborted(Reason::IdReused) } else { vote };
            return votes.into_iter().map(own).collect();
        }
        if only_copy {
            // T8: the only copy that this shard ever received came too late, so nothing was
            // executed.
            return vec![Status::Closed; votes.len()];
        }
        self.ask_others_again(group_id, part);
        votes
    }

    /// Asks the other participants again. Only a YES that is younger than the answer *expired*
    /// tells how the transaction ended (T7).
    fn ask_others_again(&mut self, group_id: u64, part: usize) {
        let Some(group) = self.groups.get_mut(&group_id) else { return };
        group.fencing = true;
        let over = |votes: &Option<Vec<Status>>| {
            votes.as_ref().is_some_and(|votes| votes.iter().all(|vote| *vote != Status::Yes))
        };
        let others = (0..group.votes.len()).filter(|other| *other != part && !over(&group.votes[*other]));
        let others: Vec<usize> = others.collect();
        others.iter().for_each(|other| group.votes[*other] = None);
        let shards: Vec<ShardId> = others.iter().map(|other| group.participants[*other]).collect();
        for shard in shards {
            self.links[shard.index()].remove_group(group_id);
            self.add_task(shard, TaskKind::Fence { group: group_id });
        }
    }
}
