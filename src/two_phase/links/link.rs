//! The coordinator's view of one shard: its leader, its tasks, and the requests in flight.
//!
//! A *task* is one piece of work that the shard has to answer. A *group* is a batch of transactions
//! with the same participants, and a *mark* is the low-water mark of a session.

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::{BlockResult, TxnStatus, VoteNote};
use crate::base::config::Timeouts;
use crate::base::types::{Incidental, NodeId, Session, ShardId, Time};
use crate::two_phase::admission::level_gate::KnownLevel;
use crate::two_phase::group::TxnGroup;
use crate::two_phase::links::servers::ShardServers;
use crate::two_phase::numbered::clock::ShardClock;
use crate::two_phase::reads::ReadKind;

pub(crate) type TaskId = u64;

/// A task that one shard has to answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShardTask {
    pub kind: TaskKind,
    /// The number of copies that were sent and not refused. While it is above 0, the task may take
    /// effect (T8).
    pub copies: u32,
    pub in_flight: bool,
}

/// The kinds of tasks, in the order in which they are sent. Outcomes come first, because other
/// tasks may meet their locks (T3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum TaskKind {
    Outcome {
        group: u64,
    },
    /// Opens the coordinator's own session.
    Open,
    /// Opens a session for a client of this coordinator.
    OpenFor {
        tag: u64,
    },
    /// Reports to the issuer of a client's session that the session is in use.
    Touch {
        session: Session,
    },
    /// Asks for the shard's votes on a group, and writes NO where there is none yet.
    Fence {
        group: u64,
    },
    /// Closes a session in the shard, as the first step of its expiry.
    Close {
        session: Session,
    },
    /// Makes the shard forget a session that all shards have closed.
    Expire {
        session: Session,
    },
    /// Asks the shard to vote on a group. If it is the only participant, it also executes the
    /// transactions.
    Execute {
        group: u64,
    },
    Read {
        tag: u64,
        /// The kind of read, with its arguments.
        question: ReadKind,
    },
}

impl TaskKind {
    /// The [weight](ReadKind::weight) of a read, and 0 for all other tasks.
    pub(crate) fn weight(self) -> usize {
        if let TaskKind::Read { question, .. } = self { question.weight() } else { 0 }
    }

    pub(crate) fn group(self) -> Option<u64> {
        match self {
            TaskKind::Outcome { group } | TaskKind::Fence { group } | TaskKind::Execute { group } => {
                Some(group)
            }
            TaskKind::Open
            | TaskKind::OpenFor { .. }
            | TaskKind::Touch { .. }
            | TaskKind::Close { .. }
            | TaskKind::Expire { .. }
            | TaskKind::Read { .. } => None,
        }
    }
}

/// A request that was sent to a server and has no answer yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SentRequest {
    pub to: NodeId,
    /// The time at which the request times out.
    pub deadline: Time,
    /// When to check that the server still leads. Only reads have this check, because they may take
    /// long.
    pub leader_check_at: Option<Time>,
    pub tasks: Vec<TaskId>,
    /// The number of blocks with low-water marks, which precede the blocks of the tasks.
    pub marks: usize,
    /// The number of blocks of each task. The task itself may be gone when the response arrives.
    pub blocks: Vec<BlockCount>,
}

/// The number of blocks of one task. The `guards` blocks come first, and their results are ignored.
/// The `own` blocks carry the task itself.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BlockCount {
    pub guards: usize,
    pub own: usize,
}

impl SentRequest {
    /// The number of results that the response must have.
    pub(crate) fn block_count(&self) -> usize {
        self.marks + self.blocks.iter().map(|count| count.guards + count.own).sum::<usize>()
    }

    /// Pairs each task with its result. A task with one block for each of its transactions gets the
    /// result that a single block for all of them would have.
    pub(crate) fn results_by_task(
        &self,
        results: Vec<BlockResult>,
    ) -> impl Iterator<Item = (TaskId, BlockResult)> {
        let mut results = results.into_iter().skip(self.marks);
        self.tasks.iter().zip(&self.blocks).map_while(move |(id, blocks)| {
            for _ in 0..blocks.guards {
                results.next();
            }
            if blocks.own == 1 {
                return Some((*id, results.next()?));
            }
            let statuses: Vec<TxnStatus> =
                results.by_ref().take(blocks.own).map(|r| only_status(&r)).collect();
            Some((*id, BlockResult::pack(*statuses.first()?, &statuses)))
        })
    }
}

/// Returns the status in the result of a block with one transaction, and `TxnStatus::Invalid` for
/// any other result.
fn only_status(result: &BlockResult) -> TxnStatus {
    let BlockResult::Statuses { count: 1, common, bits, rest } = result else { return TxnStatus::Invalid };
    match (&bits[..], common, &rest[..]) {
        ([1], code, []) | ([0], _, [code]) => TxnStatus::from_code(*code).unwrap_or(TxnStatus::Invalid),
        _ => TxnStatus::Invalid,
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShardLink {
    pub shard: ShardId,
    pub servers: ShardServers,
    pub level: KnownLevel,
    pub clock: ShardClock,
    /// The latest stamp that the shard has voted with, or that its next votes have to exceed, in
    /// nanoseconds (O3). Only pipelines read it.
    pub latest_stamp: Incidental<u64>,
    /// The latest stamp that the shard has voted with, in nanoseconds.
    voted_stamp: Incidental<u64>,
    /// Whether the shard is known to own buckets.
    pub is_owner: bool,
    /// The earliest time at which the shard's leader may be probed for cuts again.
    pub next_cut_probe: Time,
    /// The number of connections to servers of this shard that have been lost.
    pub lost_connections: u64,
    pub tasks: BTreeMap<TaskId, ShardTask>,
    /// Tasks that wait to be sent, ordered by kind and then by age.
    pub ready: BTreeSet<(TaskKind, TaskId)>,
    /// The tasks that belong to groups, as (group id, task id).
    by_group: BTreeSet<(u64, TaskId)>,
    /// The total [weight](ReadKind::weight) of all tasks.
    weight: usize,
    /// The requests in flight, by number. In each of the two maps, later requests time out later.
    /// Reads may wait for a lock (T6), so they have a longer timeout than all other requests.
    pub sent: BTreeMap<u64, SentRequest>,
    pub sent_reads: BTreeMap<u64, SentRequest>,
    /// The requests that have timed out or were resent, by number. A late answer to one of them is
    /// still accepted.
    pub late: BTreeMap<u64, SentRequest>,
    /// The end of a backoff, for example after the server was busy. Nothing is sent before this
    /// time.
    pub backoff_until: Time,
    /// Until this time, the shard is assumed to have no disk space for new work.
    pub full_until: Time,
    /// When waiting outcomes are sent even without other tasks (T3).
    pub outcomes_due: Option<Time>,
    /// Whether no operation needed this shard when the last turn ended, so that its servers were
    /// not probed.
    pub was_idle: bool,
    /// The ids of the unfinished groups of this shard, by session and first sequence number.
    /// Recoveries and groups with client-chosen ids are left out.
    pub unfinished: BTreeMap<(Session, u64), u64>,
    /// For each unfinished group with guards (O2): the session, the first sequence number that its
    /// guards read, and the id of the group.
    guarded: BTreeSet<(Session, u64, u64)>,
    /// The last mark that was sent for each session. An old session with unfinished transactions
    /// still needs its window to move.
    pub sent_marks: BTreeMap<Session, u64>,
}

/// The maximum size of `ShardLink::late`.
const LATE_MAX: usize = 1024;

impl ShardLink {
    pub(crate) fn new(shard: ShardId, servers: impl Iterator<Item = NodeId>, now: Time) -> ShardLink {
        ShardLink {
            shard,
            servers: ShardServers::new(servers, now),
            level: KnownLevel::default(),
            clock: ShardClock::default(),
            latest_stamp: Incidental(0),
            voted_stamp: Incidental(0),
            is_owner: true,
            next_cut_probe: Time::default(),
            lost_connections: 0,
            tasks: BTreeMap::new(),
            ready: BTreeSet::new(),
            by_group: BTreeSet::new(),
            weight: 0,
            sent: BTreeMap::new(),
            sent_reads: BTreeMap::new(),
            late: BTreeMap::new(),
            backoff_until: Time::default(),
            full_until: Time::default(),
            outcomes_due: None,
            was_idle: true,
            unfinished: BTreeMap::new(),
            guarded: BTreeSet::new(),
            sent_marks: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, id: TaskId, kind: TaskKind) {
        self.tasks.insert(id, ShardTask { kind, copies: 0, in_flight: false });
        self.ready.insert((kind, id));
        self.weight += kind.weight();
        self.by_group.extend(kind.group().map(|group| (group, id)));
    }

    /// Sets the number of copies of a task that replaces another one.
    pub(crate) fn set_copies(&mut self, id: TaskId, copies: u32) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.copies = copies;
        }
    }

    /// Removes a task that was answered or that nobody waits for.
    pub(crate) fn remove(&mut self, id: TaskId) -> Option<ShardTask> {
        let task = self.tasks.remove(&id)?;
        self.weight -= task.kind.weight();
        self.ready.remove(&(task.kind, id));
        if let Some(group) = task.kind.group() {
            self.by_group.remove(&(group, id));
        }
        Some(task)
    }

    /// Removes every task that `should_remove` selects.
    pub(crate) fn remove_all(&mut self, should_remove: impl Fn(TaskKind) -> bool) {
        let ids: Vec<TaskId> =
            self.tasks.iter().filter(|(_, task)| should_remove(task.kind)).map(|(id, _)| *id).collect();
        for id in ids {
            self.remove(id);
        }
    }

    /// Removes every task of a group.
    pub(crate) fn remove_group(&mut self, group: u64) {
        while let Some(id) = self.task_of(group, |_| true) {
            self.remove(id);
        }
    }

    /// Requires the next votes of the shard to have stamps later than `nanos`.
    pub(crate) fn raise_stamp(&mut self, nanos: Option<u64>) {
        self.latest_stamp.0 = self.latest_stamp.0.max(nanos.unwrap_or_default());
    }

    /// Whether the shard may have voted on a group before `group`, and has not reported that vote
    /// yet.
    pub(crate) fn owes_votes_before(&self, group: u64) -> bool {
        let mut earlier = self.by_group.range(..(group, 0)).map(|(_, id)| &self.tasks[id]);
        earlier.any(|task| matches!(task.kind, TaskKind::Execute { .. }) && task.copies > 0)
    }

    /// Records the latest stamp in the notes of the shard's votes.
    pub(crate) fn note_votes(&mut self, notes: &[Option<VoteNote>]) {
        let latest = notes.iter().flatten().filter_map(|note| note.nanos()).max();
        self.voted_stamp.0 = self.voted_stamp.0.max(latest.unwrap_or_default());
        self.raise_stamp(latest);
    }

    /// Whether no vote has shown yet that the time of the shard has reached the latest stamp.
    pub(crate) fn may_lag(&self) -> bool {
        self.voted_stamp.0 < self.latest_stamp.0
    }

    /// The number of tasks that belong to groups.
    pub(crate) fn group_tasks(&self) -> usize {
        self.by_group.len()
    }

    /// Queues a sent task again. `refused` means that this copy was not proposed.
    pub(crate) fn requeue(&mut self, id: TaskId, refused: bool) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.in_flight = false;
            task.copies -= u32::from(refused);
            self.ready.insert((task.kind, id));
        }
    }

    /// Keeps the low-water mark from passing a group, or the earlier transactions whose votes its
    /// guards read.
    pub(crate) fn add_unfinished(&mut self, id: u64, group: &TxnGroup) {
        self.unfinished.insert((group.range.session, group.range.first), id);
        self.guarded.extend(self.first_guarded(id, group));
    }

    pub(crate) fn remove_unfinished(&mut self, id: u64, group: &TxnGroup) {
        self.unfinished.remove(&(group.range.session, group.range.first));
        if let Some(register) = self.first_guarded(id, group) {
            self.guarded.remove(&register);
        }
    }

    fn first_guarded(&self, id: u64, group: &TxnGroup) -> Option<(Session, u64, u64)> {
        let seq = group.guards.as_ref()?.first_needed(group.position_of(self.shard));
        (seq < group.range.first).then_some((group.range.session, seq, id))
    }

    /// Returns the lowest sequence number of `session` that an unfinished group needs at this
    /// shard, and the id of that group. The sequence number is the session's low-water mark (T7).
    pub(crate) fn oldest_needed(&self, session: Session) -> Option<(u64, u64)> {
        let mut groups = self.unfinished.range((session, 0)..=(session, u64::MAX));
        let own = groups.next().map(|((_, first), group)| (*first, *group))?;
        let mut guarded = self.guarded.range((session, 0, 0)..(session, own.0, 0));
        Some(guarded.next().map_or(own, |(_, seq, group)| (*seq, *group)))
    }

    /// Sessions with unfinished groups at this shard.
    pub(crate) fn unfinished_sessions(&self) -> BTreeSet<Session> {
        let mut sessions = BTreeSet::new();
        let mut from = (Session(0), 0);
        while let Some(((session, _), _)) = self.unfinished.range(from..).next() {
            sessions.insert(*session);
            from = (Session(session.0 + 1), 0);
        }
        sessions
    }

    /// The reads that are in flight.
    pub(crate) fn reads_in_flight(&self) -> impl Iterator<Item = ReadKind> {
        let tasks = self.sent_reads.values().flat_map(|sent| &sent.tasks).filter_map(|id| self.tasks.get(id));
        tasks.filter_map(
            |task| if let TaskKind::Read { question, .. } = task.kind { Some(question) } else { None },
        )
    }

    /// Whether a weighted read may wait for locks at the leader. Half of the maximum weight is kept
    /// for reads that have already waited for locks in an earlier, weightless round (Q3).
    pub(crate) fn has_spare_weight(&self) -> bool {
        self.weight < ReadKind::MAX_WEIGHT / 2
    }

    /// Whether the shard has no known leader, or one that has left a request unanswered for an
    /// election timeout.
    pub(crate) fn has_stalled(&self, now: Time, timeouts: &Timeouts) -> bool {
        let is_old = |sent: &SentRequest| sent.deadline + timeouts.election() <= now + timeouts.unreachable();
        self.leader().is_none() || self.sent.values().next().is_some_and(is_old)
    }

    /// Removes and returns a request that was answered or given up.
    pub(crate) fn take_sent(&mut self, request: u64) -> Option<SentRequest> {
        self.sent.remove(&request).or_else(|| self.sent_reads.remove(&request))
    }

    /// Remembers a request that was given up, so that a late answer is still accepted. The oldest
    /// requests are forgotten first.
    pub(crate) fn keep_late(&mut self, request: u64, sent: SentRequest) {
        self.late.insert(request, sent);
        while self.late.len() > LATE_MAX {
            self.late.pop_first();
        }
    }

    /// Returns the numbers of all requests in flight to `server`, or, if it is `None`, of the
    /// requests that have timed out.
    pub(crate) fn lost_requests(&self, now: Time, server: Option<NodeId>) -> Vec<u64> {
        let if_timed_out = |(request, s): (&u64, &SentRequest)| (s.deadline <= now).then_some(*request);
        match server {
            Some(server) => {
                let all = self.sent.iter().chain(&self.sent_reads);
                all.filter(|(_, s)| s.to == server).map(|(request, _)| *request).collect()
            }
            None => [&self.sent, &self.sent_reads]
                .into_iter()
                .flat_map(|sent| sent.iter().map_while(if_timed_out))
                .collect(),
        }
    }

    /// Replaces a waiting task by another one of the same group.
    pub(crate) fn replace(&mut self, id: TaskId, kind: TaskKind) {
        if let Some(task) = self.tasks.get_mut(&id) {
            self.ready.remove(&(task.kind, id));
            *task = ShardTask { kind, copies: 0, in_flight: false };
            self.ready.insert((kind, id));
        }
    }

    pub(crate) fn task_of(&self, group: u64, wanted: impl Fn(TaskKind) -> bool) -> Option<TaskId> {
        let mut ids = self.by_group.range((group, 0)..=(group, TaskId::MAX)).map(|(_, id)| *id);
        ids.find(|id| wanted(self.tasks[id].kind))
    }

    /// Starts a search for the leader. `next_request` is the number of the next request.
    pub(crate) fn search(&mut self, now: Time, next_request: u64) {
        self.sent_marks.clear();
        self.level.forget_pending_probe();
        self.servers.search(now, next_request);
    }

    /// Records that the connection to `server` was opened or closed.
    pub(crate) fn set_connected(&mut self, server: NodeId, connected: bool) {
        if !connected {
            self.late.retain(|_, sent| sent.to != server);
            self.clock.forget(|_, _| true);
            // A failed attempt to connect is not a loss.
            self.lost_connections += u64::from(self.servers.is_connected(server));
        }
        self.servers.set_connected(server, connected);
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.servers.leader()
    }

    /// Whether there is no task for this shard, no request in flight, and no timer.
    pub(crate) fn is_quiet(&self) -> bool {
        self.tasks.is_empty()
            && self.sent.is_empty()
            && self.sent_reads.is_empty()
            && self.outcomes_due.is_none()
            && self.backoff_until == Time::default()
    }

    /// The time at which this link needs a turn even if no input arrives. `idle` links do not
    /// probe.
    pub(crate) fn next_deadline(&self, idle: bool) -> Option<Time> {
        let lost = [&self.sent, &self.sent_reads]
            .into_iter()
            .filter_map(|s| s.values().next())
            .map(|s| s.deadline)
            .min();
        let probe = if idle { None } else { self.servers.next_probe() };
        let check = self.sent_reads.values().filter_map(|s| s.leader_check_at).min();
        let outcomes =
            self.outcomes_due.filter(|_| self.leader().is_some()).map(|due| due.max(self.backoff_until));
        let pause = (self.backoff_until > Time::default()).then_some(self.backoff_until);
        [lost, check, probe, outcomes, pause].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::AccountId;
    use crate::two_phase::Detail;

    /// The index by group has to find the same tasks as a search among all tasks, which would be
    /// slow.
    #[test]
    fn the_tasks_of_a_group_are_found_without_looking_at_the_others() {
        let mut link = ShardLink::new(ShardId(1), [NodeId(1)].into_iter(), Time(1_000_000));
        for id in 0..300 {
            let group = id % 100;
            match id / 100 {
                0 => link.add(id, TaskKind::Execute { group }),
                1 => link.add(id, TaskKind::Outcome { group }),
                _ => link.add(
                    id,
                    TaskKind::Read { tag: id, question: ReadKind::Balance(AccountId(1), Detail::Balance) },
                ),
            }
        }
        link.remove(1);
        link.remove(250);
        link.replace(2, TaskKind::Fence { group: 2 });
        assert_eq!((link.tasks.len(), link.by_group.len()), (298, 199));
        for (group, tasks) in [(0, vec![0, 100]), (1, vec![101]), (2, vec![2, 102]), (100, vec![])] {
            let mut found = Vec::new();
            while let Some(id) = link.task_of(group, |_| true) {
                assert_eq!(link.remove(id).and_then(|task| task.kind.group()), Some(group));
                found.push(id);
            }
            assert_eq!(found, tasks);
        }
        assert_eq!(link.task_of(3, |w| matches!(w, TaskKind::Outcome { .. })), Some(103));
        assert_eq!(link.by_group.len(), 194);
    }
}
