//! The coordinator's view of one shard: its leader, its tasks, and the requests in flight.
//!
//! A *task* is one piece of work that the shard has to answer. A *mark* is the low-water mark of a
//! session.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use crate::bank::{BlockResult, TxnStatus, VoteNote};
use crate::base::config::Timeouts;
use crate::base::types::{Incidental, NodeId, Session, ShardId, Time};
use crate::coordinator::links::clock::ShardClock;
use crate::coordinator::links::level::KnownLevel;
use crate::coordinator::links::reads::{QueryBacklog, ReadKind, ShardRead};
use crate::coordinator::links::servers::ShardServers;
use crate::two_phase::{GroupId, Request};

pub(crate) type TaskId = u64;

/// The kinds of tasks, in the order in which they are sent. Outcomes go ahead of all others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum TaskKind {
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
    /// A request of the commit machine.
    Commit(Request),
    Read {
        tag: u64,
        question: ReadKind,
    },
}

impl TaskKind {
    /// Whether the task reads the history of a numbered account.
    fn is_history(self) -> bool {
        matches!(self, TaskKind::Read { question: ReadKind::History(..), .. })
    }

    /// See [`ReadKind::backlog`].
    fn backlog(self) -> Option<usize> {
        if let TaskKind::Read { question, .. } = self { question.backlog() } else { None }
    }

    pub(crate) fn is_outcome(self) -> bool {
        matches!(self, TaskKind::Commit(Request::Outcome(_)))
    }

    /// Whether the task begins an operation: it is a read, or the first request for votes.
    pub(crate) fn is_new_work(self) -> bool {
        match self {
            TaskKind::Commit(request) => request.is_prepare(),
            kind => matches!(kind, TaskKind::Read { .. }),
        }
    }

    pub(crate) fn group(self) -> Option<GroupId> {
        if let TaskKind::Commit(request) = self { request.group() } else { None }
    }
}

/// A request that was sent to a server and has no answer yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SentRequest {
    pub to: NodeId,
    /// The time at which the request times out.
    pub deadline: Time,
    pub sent_at: Time,
    pub tasks: SmallVec<TaskId, 4>,
    /// The number of blocks with low-water marks, which precede the blocks of the tasks.
    pub marks: usize,
    /// The number of blocks of each task. The task itself may be gone when the response arrives.
    pub blocks: Vec<BlockCount>,
}

/// The number of blocks of one task. The `own` blocks carry the task itself. The results of those
/// before and after them are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BlockCount {
    pub guards: usize,
    pub own: usize,
    pub early_outcomes: usize,
}

impl SentRequest {
    /// The number of results that the response must have.
    pub(crate) fn block_count(&self) -> usize {
        self.marks
            + self.blocks.iter().map(|count| count.guards + count.own + count.early_outcomes).sum::<usize>()
    }

    /// Pairs each task with its result. A task with one block for each of its transactions gets the
    /// result that a single block for all of them would have.
    pub(crate) fn results_by_task(
        &self,
        results: Vec<BlockResult>,
    ) -> impl Iterator<Item = (TaskId, BlockResult)> {
        let mut results = results.into_iter();
        let mut ignored = self.marks;
        self.tasks.iter().zip(&self.blocks).map_while(move |(id, blocks)| {
            for _ in 0..ignored + blocks.guards {
                results.next();
            }
            ignored = blocks.early_outcomes;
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
    pub clock: ShardClock,
    /// The latest stamp that the shard has voted with, or that its next votes have to exceed, in
    /// nanoseconds (O3). Only pipelines read it.
    latest_stamp: Incidental<u64>,
    /// The latest stamp that the shard has voted with, in nanoseconds.
    voted_stamp: Incidental<u64>,
    /// Whether the shard is known to own buckets.
    pub is_owner: bool,
    /// Whether the shard is much slower than this coordinator (P6). Requests for other shards then
    /// do not wait for a session of it.
    pub is_slow: bool,
    /// The earliest time at which the shard's leader may be probed for cuts again.
    pub(super) next_cut_probe: Time,
    pub level: KnownLevel,
    /// The number of connections to servers of this shard that have been lost.
    pub lost_connections: u64,
    /// Whether the servers are threads of this process. They sleep whenever the coordinator does,
    /// so their lost connections do not count (B4).
    pub is_in_process: bool,
    tasks: BTreeMap<TaskId, TaskKind>,
    /// Tasks that wait to be sent, ordered by kind and then by age.
    ready: BTreeSet<(TaskKind, TaskId)>,
    /// The number of tasks that read the history of a numbered account.
    histories: usize,
    /// The queries among the tasks, by their cost.
    backlogs: Incidental<[QueryBacklog; ReadKind::BACKLOGS]>,
    /// The requests in flight, by number. Those in `sent` time out in order. Reads may wait for a
    /// lock (T6), so they have a longer timeout.
    sent: BTreeMap<u64, SentRequest>,
    sent_reads: BTreeMap<u64, SentRequest>,
    /// The requests that have timed out or were resent, by number. A late answer to one of them is
    /// still accepted.
    late: BTreeMap<u64, SentRequest>,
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
    /// The last mark that was sent for each session. An old session with unfinished transactions
    /// still needs its window to move.
    sent_marks: BTreeMap<Session, u64>,
}

/// The maximum size of `ShardLink::late`.
const LATE_MAX: usize = 1024;

impl ShardLink {
    pub(crate) fn new(shard: ShardId, servers: impl Iterator<Item = NodeId>, now: Time) -> ShardLink {
        ShardLink {
            shard,
            servers: ShardServers::new(servers, now),
            clock: ShardClock::default(),
            latest_stamp: Incidental(0),
            voted_stamp: Incidental(0),
            is_owner: true,
            is_slow: false,
            next_cut_probe: Time::default(),
            level: KnownLevel::default(),
            lost_connections: 0,
            is_in_process: false,
            tasks: BTreeMap::new(),
            ready: BTreeSet::new(),
            histories: 0,
            backlogs: Incidental::default(),
            sent: BTreeMap::new(),
            sent_reads: BTreeMap::new(),
            late: BTreeMap::new(),
            backoff_until: Time::default(),
            full_until: Time::default(),
            outcomes_due: None,
            was_idle: true,
            sent_marks: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, id: TaskId, kind: TaskKind) {
        self.tasks.insert(id, kind);
        self.ready.insert((kind, id));
        self.histories += usize::from(kind.is_history());
        if let Some(index) = kind.backlog() {
            self.backlogs.0[index].add();
        }
    }

    pub(crate) fn tasks(&self) -> &BTreeMap<TaskId, TaskKind> {
        &self.tasks
    }

    /// The tasks that wait to be sent, in that order.
    pub(crate) fn ready(&self) -> impl Iterator<Item = (TaskKind, TaskId)> {
        self.ready.iter().copied()
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether outcomes wait to be sent, and no other tasks do.
    pub(crate) fn has_only_outcomes_ready(&self) -> bool {
        let is_outcome = |(kind, _): &(TaskKind, TaskId)| kind.is_outcome();
        self.ready.last().is_some_and(is_outcome) && self.ready.first().is_some_and(is_outcome)
    }

    /// Takes distinct [ready](Self::ready) tasks out of the queue, because they are about to be
    /// sent.
    pub(crate) fn dequeue(&mut self, tasks: &[(TaskKind, TaskId)]) {
        if tasks.len() == self.ready.len() {
            return self.ready.clear();
        }
        for task in tasks {
            self.ready.remove(task);
        }
    }

    pub(crate) fn has_requests_in_flight(&self) -> bool {
        !self.sent.is_empty() || !self.sent_reads.is_empty()
    }

    /// Records a request with blocks for the log, which has left.
    pub(crate) fn record_sent(&mut self, request: u64, sent: SentRequest) {
        self.sent.insert(request, sent);
    }

    /// Records a read that has left, or its new deadline.
    pub(crate) fn record_sent_read(&mut self, request: u64, sent: SentRequest) {
        self.sent_reads.insert(request, sent);
    }

    pub(crate) fn sent_read(&self, request: u64) -> Option<&SentRequest> {
        self.sent_reads.get(&request)
    }

    /// Returns the numbers of the requests in flight to other servers than `leader`.
    pub(crate) fn sent_past(&self, leader: NodeId) -> Vec<u64> {
        let in_flight = self.sent.iter().chain(&self.sent_reads);
        in_flight.filter(|(_, sent)| sent.to != leader).map(|(request, _)| *request).collect()
    }

    /// Removes and returns a request that was given up.
    pub(crate) fn take_late(&mut self, request: u64) -> Option<SentRequest> {
        self.late.remove(&request)
    }

    /// Returns whether `mark` should be sent, and records it if so. Marks only free memory, so they
    /// must not take the last space of a full log.
    pub(crate) fn advance_mark(&mut self, now: Time, session: Session, mark: u64) -> bool {
        let sent = self.sent_marks.entry(session).or_insert(1);
        let is_due = mark > *sent && self.full_until <= now;
        if is_due {
            *sent = mark;
        }
        is_due
    }

    /// Forgets which marks were sent, except for the sessions that `is_kept` selects.
    pub(crate) fn retain_marks(&mut self, is_kept: impl Fn(Session) -> bool) {
        self.sent_marks.retain(|session, _| is_kept(*session));
    }

    /// Removes a task that was answered or that nobody waits for.
    pub(crate) fn remove(&mut self, id: TaskId) -> Option<TaskKind> {
        let kind = self.tasks.remove(&id)?;
        self.histories -= usize::from(kind.is_history());
        if let Some(index) = kind.backlog() {
            self.backlogs.0[index].remove();
        }
        self.ready.remove(&(kind, id));
        Some(kind)
    }

    /// Removes every task that `should_remove` selects.
    pub(crate) fn remove_all(&mut self, should_remove: impl Fn(TaskKind) -> bool) {
        let ids: Vec<TaskId> =
            self.tasks.iter().filter(|(_, kind)| should_remove(**kind)).map(|(id, _)| *id).collect();
        for id in ids {
            self.remove(id);
        }
    }

    /// Removes and returns those tasks of a request that `should_remove` selects.
    pub(crate) fn remove_of(
        &mut self,
        sent: &SentRequest,
        should_remove: impl Fn(TaskKind) -> bool,
    ) -> Vec<TaskKind> {
        let mut removed = Vec::new();
        for id in &sent.tasks {
            if self.tasks.get(id).is_some_and(|kind| should_remove(*kind)) {
                removed.extend(self.remove(*id));
            }
        }
        removed
    }

    /// Removes the task of a request of the commit machine, if there is one.
    pub(crate) fn cancel(&mut self, request: Request) {
        if let Some(id) = self.find(request) {
            self.remove(id);
        }
    }

    /// Gives a waiting task another request. It keeps its id, so that a late answer still counts.
    pub(crate) fn replace(&mut self, old: Request, new: Request) {
        if let Some(id) = self.find(old) {
            self.remove(id);
            self.add(id, TaskKind::Commit(new));
        }
    }

    /// Unless the task is waiting, this searches all tasks. Only recoveries and ended sessions
    /// cancel others, and they go from the oldest on.
    fn find(&self, request: Request) -> Option<TaskId> {
        let kind = TaskKind::Commit(request);
        let waiting = self.ready.range((kind, 0)..=(kind, TaskId::MAX)).next().map(|(_, id)| *id);
        waiting.or_else(|| self.tasks.iter().find(|(_, other)| **other == kind).map(|(id, _)| *id))
    }

    pub(crate) fn latest_stamp(&self) -> u64 {
        self.latest_stamp.0
    }

    /// Requires the next votes of the shard to have stamps later than `nanos`.
    pub(crate) fn raise_stamp(&mut self, nanos: Option<u64>) {
        self.latest_stamp.0 = self.latest_stamp.0.max(nanos.unwrap_or_default());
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

    /// Queues a sent task again and returns it, unless it has ended.
    pub(crate) fn requeue(&mut self, id: TaskId) -> Option<TaskKind> {
        let kind = *self.tasks.get(&id)?;
        self.ready.insert((kind, id));
        Some(kind)
    }

    /// Returns the read that a request carries, unless that has ended. Each read has a request of
    /// its own.
    pub(crate) fn read_of(&self, sent: &SentRequest) -> Option<ShardRead> {
        let TaskKind::Read { tag, question } = *self.tasks.get(sent.tasks.first()?)? else { return None };
        Some(ShardRead { shard: self.shard, tag, read_kind: question })
    }

    pub(crate) fn reads_in_flight(&self) -> impl Iterator<Item = ReadKind> {
        self.sent_reads.values().filter_map(|sent| Some(self.read_of(sent)?.read_kind))
    }

    /// The number of reads of this class that may be in flight. `read` needs the leader's disk.
    pub(crate) fn window(&self, read: ReadKind) -> usize {
        let ReadKind::Books { cost: Some(cost), .. } = read else { return ReadKind::MAX_HISTORIES };
        self.backlogs.0[cost as usize].window(cost)
    }

    /// Whether a read that needs the leader's disk may wait for locks there. Half of its window is
    /// kept for reads that have already waited for locks in an earlier round (Q3).
    pub(crate) fn has_spare_room(&self, read: ReadKind) -> bool {
        let tasks = read.backlog().map_or(self.histories, |index| self.backlogs.0[index].len());
        tasks < self.window(read) / 2
    }

    /// Removes the task of a read that has got an answer of this size.
    pub(crate) fn complete_read(&mut self, now: Time, sent: &SentRequest, bytes: usize, timeouts: &Timeouts) {
        if let Some(index) = self.tasks.get(&sent.tasks[0]).and_then(|kind| kind.backlog()) {
            self.backlogs.0[index].record_answer(now, sent.sent_at, bytes, timeouts);
        }
        self.remove(sent.tasks[0]);
    }

    /// Returns the reads of a shard's disk that wait to be sent, the newest first.
    pub(crate) fn unsent_queries(&self) -> impl Iterator<Item = (TaskKind, TaskId)> {
        self.ready.iter().rev().copied().filter(|(kind, _)| kind.backlog().is_some() || kind.is_history())
    }

    pub(crate) fn has_queries(&self) -> bool {
        self.backlogs.0.iter().any(|backlog| backlog.len() > 0)
    }

    /// Returns the unsent queries that the shard would answer too late (Q10).
    pub(crate) fn hopeless_queries(&self, timeouts: &Timeouts) -> Vec<TaskId> {
        let mut hopeless = Vec::new();
        for (index, backlog) in self.backlogs.0.iter().enumerate().filter(|(_, all)| all.len() > 0) {
            let unsent = self.unsent_queries().filter(|(kind, _)| kind.backlog() == Some(index));
            hopeless.extend(unsent.take(backlog.excess(timeouts)).map(|(_, id)| id));
        }
        hopeless
    }

    /// The time since which the leader has owed an answer, and has sent nothing.
    pub(crate) fn silent_since(&self) -> Option<Time> {
        let oldest = |all: &BTreeMap<u64, SentRequest>| all.first_key_value().map(|(_, sent)| sent.sent_at);
        let asked = earliest(oldest(&self.sent), oldest(&self.sent_reads))?;
        self.leader().filter(|_| !self.servers.is_assumed()).map(|_| asked.max(self.servers.leader_heard))
    }

    /// The time from which all servers are probed, because a silent leader may have a successor by
    /// then (Q12).
    pub(crate) fn doubts_leader_from(&self, timeouts: &Timeouts) -> Option<Time> {
        self.silent_since().map(|since| since + timeouts.election())
    }

    /// Whether the shard has no known leader, or one that has left a request unanswered for an
    /// election timeout.
    pub(crate) fn has_stalled(&self, now: Time, timeouts: &Timeouts) -> bool {
        let is_old = |sent: &SentRequest| sent.sent_at + timeouts.election() <= now;
        self.leader().is_none() || self.sent.values().next().is_some_and(is_old)
    }

    /// The time at which the oldest request in flight was sent. Reads are left out if
    /// `is_blocking` says of their tags that they wait on purpose.
    pub(crate) fn awaited_since(&self, is_blocking: &dyn Fn(u64) -> bool) -> Option<Time> {
        let is_awaited = |sent: &&SentRequest| self.read_of(sent).is_some_and(|read| !is_blocking(read.tag));
        let oldest = [self.sent.values().next(), self.sent_reads.values().find(is_awaited)];
        oldest.into_iter().flatten().map(|sent| sent.sent_at).min()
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

    /// The time at which the first request in flight times out.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        if self.servers.is_assumed() {
            return None;
        }
        let mut next = self.sent.first_key_value().map(|(_, sent)| sent.deadline);
        for read in self.sent_reads.values() {
            next = earliest(next, Some(read.deadline));
        }
        next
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
            None => {
                let reads = self.sent_reads.iter().filter_map(if_timed_out);
                self.sent.iter().map_while(if_timed_out).chain(reads).collect()
            }
        }
    }

    /// Starts a search for the leader. `next_request` is the number of the next request.
    pub(crate) fn search(&mut self, now: Time, next_request: u64) {
        self.sent_marks.clear();
        self.servers.search(now, next_request);
    }

    /// Records that the connection to `server` was opened or closed.
    pub(crate) fn set_connected(&mut self, server: NodeId, connected: bool) {
        if !connected {
            self.late.retain(|_, sent| sent.to != server);
            self.clock.forget(|_, _| true);
            // A failed attempt to connect is not a loss.
            self.lost_connections += u64::from(self.servers.is_connected(server) && !self.is_in_process);
        }
        self.servers.set_connected(server, connected);
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.servers.leader()
    }

    /// Whether there is no task for this shard, no request in flight, and no timer.
    pub(crate) fn is_quiet(&self) -> bool {
        self.tasks.is_empty()
            && !self.has_requests_in_flight()
            && self.outcomes_due.is_none()
            && self.backoff_until == Time::default()
    }

    /// The time at which this link needs a turn even if no input arrives. `idle` links do not
    /// probe.
    pub(crate) fn next_deadline(&self, idle: bool, timeouts: &Timeouts) -> Option<Time> {
        let lost = self.next_timeout();
        let probe = if idle { None } else { self.servers.next_probe(self.doubts_leader_from(timeouts)) };
        let check = self.silent_since().map(|since| since + timeouts.unreachable());
        let outcomes =
            self.outcomes_due.filter(|_| self.leader().is_some()).map(|due| due.max(self.backoff_until));
        let pause = (self.backoff_until > Time::default()).then_some(self.backoff_until);
        [check, probe, outcomes, pause].into_iter().fold(lost, earliest)
    }
}

fn earliest(one: Option<Time>, other: Option<Time>) -> Option<Time> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}
