//! Turns tasks into requests: decides when they are sent, and encodes them as blocks for a shard's
//! log.

use std::collections::BTreeSet;
use std::time::Duration;

use smallvec::SmallVec;

use crate::bank::{BlockResult, VoteNote, command};
use crate::base::types::{NodeId, Session, ShardId, Time, TxnId, Value};
use crate::coordinator::admission::flow_control;
use crate::coordinator::driver::{Clients, Driver};
use crate::coordinator::io::Output;
use crate::coordinator::links::link::{BlockCount, SentRequest, ShardLink, TaskId, TaskKind};
use crate::coordinator::links::reads::{Quota, ShardRead};
use crate::coordinator::message::ShardRequest;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::transaction::{BlockAddress, TxnBlock};
use crate::two_phase::{GroupId, Request};

/// How long outcomes wait to be sent together with the next request to the same shard (T3).
const OUTCOME_DELAY: Duration = Duration::from_millis(1);

impl Driver {
    /// Sends the tasks that are due, and probes the shards whose leader is needed and not known.
    pub(in crate::coordinator) fn send(&mut self, now: Time, clients: &mut dyn Clients, out: &mut Output) {
        let deferred =
            flow_control::deferred_groups(now, &self.machine, &self.links, &self.timeouts, &self.limits);
        for index in 0..self.links.len() {
            self.flush(now, index, &deferred, clients, out);
            if self.is_idle(&self.links[index], clients.wanted_leaders()) {
                self.links[index].was_idle = true;
            } else {
                self.probe_for_leader(now, index, out);
            }
        }
    }

    /// Sends the waiting tasks of one shard to its leader, in as few requests as possible. Groups
    /// in `deferred`, which wait for flow control, are not sent.
    fn flush(
        &mut self,
        now: Time,
        index: usize,
        deferred: &BTreeSet<GroupId>,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        if self.links[index].backoff_until > now {
            return;
        }
        self.links[index].backoff_until = Time::default();
        let Some(leader) = self.links[index].leader() else { return };
        let mut due = self.due(now, index, deferred);
        // Fences, outcomes and marks wait for a real leader.
        let is_assumed = self.links[index].servers.is_assumed();
        if is_assumed {
            due.retain(|(kind, _)| kind.is_new_work());
        }
        if due.is_empty() {
            return;
        }
        self.links[index].dequeue(&due);
        let groups = due.iter().filter_map(|(kind, _)| Some(&self.machine[kind.group()?]));
        let bytes = groups.map(|group| group.block_bytes()).sum::<usize>().min(self.limits.frame_bytes);
        let mut frame = SubmitFrame {
            // A mark usually precedes the tasks.
            blocks: Vec::with_capacity(SMALL_BLOCK_BYTES + bytes),
            ..SubmitFrame::default()
        };
        // A mark takes a slot of the log, for which reads alone are no reason.
        let has_write = due.iter().any(|(kind, _)| !matches!(kind, TaskKind::Read { .. }));
        if has_write && !is_assumed {
            self.put_marks(now, index, clients.next_id(), &mut frame);
        }
        for (kind, id) in due {
            if let TaskKind::Read { tag, question: read_kind } = kind {
                // The read follows the outcomes on the same connection.
                self.send_frame(now, index, leader, std::mem::take(&mut frame), out);
                let read = ShardRead { shard: self.links[index].shard, tag, read_kind };
                self.send_read(now, leader, id, read, clients, out);
                continue;
            }
            // A leader without capacity for a session or for new work refuses the whole request.
            // Opening a client's session, and a group that uses the reserved space of a full log,
            // therefore each get a request of their own.
            let alone = match kind {
                TaskKind::Commit(Request::Prepare(group) | Request::PrepareAndDecide(group)) => {
                    self.machine[group].payload.contents.uses_reserve()
                }
                kind => matches!(kind, TaskKind::OpenFor { .. }),
            };
            let charged = frame.task_bytes.max(frame.blocks.len()) + frame.fence_answer_bytes;
            if alone || charged + self.task_bytes(kind) > self.limits.frame_bytes {
                self.send_frame(now, index, leader, std::mem::take(&mut frame), out);
            }
            frame.counts.push(self.put_blocks(&self.links[index], kind, &mut frame.blocks));
            frame.tasks.push(id);
            if let TaskKind::Commit(
                Request::Prepare(_) | Request::PrepareAndDecide(_) | Request::Outcome(_),
            ) = kind
            {
                frame.task_bytes += self.task_bytes(kind);
            }
            if let TaskKind::Commit(request) = kind {
                self.machine.on_sent(now, self.links[index].shard, request);
            }
            if let TaskKind::Commit(Request::Fence(group)) = kind {
                frame.fence_answer_bytes += self.machine[group].len() * BlockResult::NOTED_BYTES;
            }
            if alone {
                self.send_frame(now, index, leader, std::mem::take(&mut frame), out);
            }
        }
        self.send_frame(now, index, leader, frame, out);
    }

    /// Appends the low-water marks that have advanced since they were last sent (T7). `next_id` is
    /// the first unused id of the current session.
    fn put_marks(&mut self, now: Time, index: usize, next_id: Option<TxnId>, frame: &mut SubmitFrame) {
        let shard = self.links[index].shard;
        let mut sessions: SmallVec<Session, 2> = self.machine.marks().sessions(shard).collect();
        if let Some(TxnId { session, .. }) = next_id
            && let Err(position) = sessions.binary_search(&session)
            && self.links.may_use(shard, session)
        {
            sessions.insert(position, session);
        }
        let link = &mut self.links[index];
        link.retain_marks(|session| sessions.binary_search(&session).is_ok());
        for session in sessions {
            let mark = self.machine.marks().mark(shard, session, next_id.map_or(1, |id| id.seq));
            if link.advance_mark(now, session, mark) {
                command::put_mark(&mut frame.blocks, session, mark);
                frame.marks += 1;
            }
        }
    }

    /// Returns the tasks of one shard that may be sent now, outcomes first. If there are only
    /// outcomes, they wait up to [`OUTCOME_DELAY`] for other tasks.
    fn due(&mut self, now: Time, index: usize, deferred: &BTreeSet<GroupId>) -> Vec<(TaskKind, TaskId)> {
        let link = &mut self.links[index];
        // The outcomes that set this time may have been dropped, so it stays only while some wait.
        let outcomes_due = link.outcomes_due.take();
        if !link.has_ready() {
            return Vec::new();
        }
        let outcomes_due = outcomes_due.unwrap_or(now + OUTCOME_DELAY);
        if outcomes_due > now && link.has_only_outcomes_ready() {
            link.outcomes_due = Some(outcomes_due);
            return Vec::new();
        }
        let link = &self.links[index];
        let mut quota = Quota::default();
        let mut due = Vec::new();
        // The outcomes are adjacent in the queue, after the tasks for sessions.
        let mut outcomes = 0;
        let mut outcomes_end = 0;
        for (kind, id) in link.ready() {
            if kind.is_outcome() {
                due.push((kind, id));
                outcomes += 1;
                outcomes_end = due.len();
            } else if self.may_send(kind, link.shard, deferred) && quota.admits(kind, link) {
                due.push((kind, id));
            }
        }
        if outcomes_due > now && outcomes == due.len() {
            self.links[index].outcomes_due = (outcomes > 0).then_some(outcomes_due);
            return Vec::new();
        }
        due[..outcomes_end].rotate_right(outcomes);
        due
    }

    fn may_send(&self, kind: TaskKind, shard: ShardId, deferred: &BTreeSet<GroupId>) -> bool {
        let has_leader = |shard: &ShardId| self.links[shard.index()].leader().is_some();
        match kind {
            TaskKind::Commit(Request::Prepare(id) | Request::PrepareAndDecide(id)) => {
                let group = &self.machine[id];
                // T8: no part of a transaction is sent until every participant is known to have a
                // majority.
                let is_reachable = group.first_sent().is_some() || group.participants.iter().all(has_leader);
                let is_held_back = deferred.contains(&id) || group.shut_gate() == Some(shard);
                is_reachable && !is_held_back && !group.lacks_quorum(&self.links)
            }
            // A session cannot expire while any shard is unreachable, and closing it would only
            // fill the logs. The check ends once a shard has closed the session, because the
            // coordinator does not search for the leader of a shard that has already answered.
            TaskKind::Commit(Request::Close(session)) => {
                let expiry = &self.machine.expiries()[&session];
                expiry.has_clean_shard() || expiry.shards().all(|shard| has_leader(&shard))
            }
            _ => true,
        }
    }

    fn send_frame(&mut self, now: Time, index: usize, to: NodeId, frame: SubmitFrame, out: &mut Output) {
        let SubmitFrame { blocks, tasks, counts, marks, .. } = frame;
        if tasks.is_empty() && blocks.is_empty() {
            return;
        }
        let request = self.links.take_request_number();
        out.send.push((to, ShardRequest::Submit { request, blocks: Value::from_slice(&blocks) }));
        let deadline = now + self.timeouts_of(index).unreachable();
        let sent = SentRequest { to, deadline, sent_at: now, tasks, marks, blocks: counts };
        self.links[index].record_sent(request, sent);
    }

    fn send_read(
        &mut self,
        now: Time,
        to: NodeId,
        id: TaskId,
        read: ShardRead,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let request = self.links.take_request_number();
        let deadline = self.read_deadline(now);
        let link = &mut self.links[read.shard.index()];
        out.send.push((to, clients.read_request(now, read, request, link)));
        let tasks = SmallVec::from([id]);
        let sent = SentRequest { to, deadline, sent_at: now, tasks, marks: 0, blocks: Vec::new() };
        link.record_sent_read(request, sent);
    }

    /// A read may wait for a lock that its shard shares with any other. A leader that hangs is
    /// noticed much sooner, by its silence.
    pub(super) fn read_deadline(&self, sent: Time) -> Time {
        let timeouts = self.timeouts.longest();
        sent + timeouts.read() + timeouts.unreachable()
    }

    fn probe_for_leader(&mut self, now: Time, index: usize, out: &mut Output) {
        let link = &self.links[index];
        let timeouts = self.timeouts.of(link.shard);
        if link.servers.next_probe(link.doubts_leader_from(timeouts)).is_none_or(|due| due > now) {
            return;
        }
        let is_searching = link.leader().is_none();
        for (server, connected) in self.links[index].servers.take_due_probes(now, timeouts) {
            if connected {
                let campaign = is_searching && self.links[index].servers.may_campaign(now, server, timeouts);
                let request = self.links.take_request_number();
                out.send.push((server, ShardRequest::Probe { request, campaign }));
            } else if self.links.has_address(server) {
                out.connect.push(server);
            }
        }
    }
}

/// A `Submit` request that is being assembled.
#[derive(Default)]
struct SubmitFrame {
    blocks: Vec<u8>,
    tasks: SmallVec<TaskId, 4>,
    /// The size for which the transactions and outcomes count, which includes their work (Q6).
    task_bytes: usize,
    /// The number of blocks of each task.
    counts: Vec<BlockCount>,
    /// The number of low-water marks, which precede the blocks of the tasks.
    marks: usize,
    /// An upper bound for the size of the answers to the fences in this request. The answers are
    /// much longer than the fences, and the response also has to fit into a frame.
    fence_answer_bytes: usize,
}

/// An upper bound for the size of a block without a list.
const SMALL_BLOCK_BYTES: usize = 64;

impl Driver {
    /// Appends the blocks of a task for the shard of `link`, and returns their number.
    pub(super) fn put_blocks(&self, link: &ShardLink, kind: TaskKind, out: &mut Vec<u8>) -> BlockCount {
        match kind {
            TaskKind::Commit(Request::Prepare(id)) => return self.put_prepare(link, &self.machine[id], out),
            TaskKind::Commit(Request::PrepareAndDecide(id)) => {
                let group = &self.machine[id];
                let count = self.put_prepare(link, group, out);
                let start = out.len();
                put_outcome(group, group.early_commits(), out);
                command::make_early(&mut out[start..]);
                return BlockCount { early_outcomes: 1, ..count };
            }
            TaskKind::Commit(Request::Fence(id)) => put_fence(&self.machine[id], out),
            TaskKind::Commit(Request::Outcome(id)) => {
                let group = &self.machine[id];
                let commits =
                    group.commits().expect("T2: an outcome is sent after the votes have determined it");
                put_outcome(group, commits, out);
            }
            TaskKind::Commit(Request::Close(session)) => {
                let added = self.machine.expiries()[&session].shard_count - self.links.map().founders();
                command::put_close(out, session, added);
            }
            TaskKind::Commit(Request::Expire(session)) => {
                command::put_expire_span(out, session, self.machine.expiries()[&session].expired_around);
            }
            TaskKind::Open => command::put_open(out),
            TaskKind::OpenFor { .. } => command::with_client_id::put_open(out),
            TaskKind::Touch { session } => command::put_touch(out, session),
            TaskKind::Read { .. } => unreachable!("reads are not blocks"),
        }
        BlockCount { guards: 0, own: 1, early_outcomes: 0 }
    }

    /// An upper bound for the size of the blocks of a task.
    pub(in crate::coordinator) fn task_bytes(&self, kind: TaskKind) -> usize {
        kind.group().map_or(SMALL_BLOCK_BYTES, |id| self.machine[id].block_bytes())
    }

    fn put_prepare(&self, link: &ShardLink, group: &TxnGroup, out: &mut Vec<u8>) -> BlockCount {
        let guards = group.put_guards(link, out);
        let address = BlockAddress {
            range: group.range,
            participants: &group.participants,
            link,
            account_map: &self.account_map,
        };
        let own = group.payload.contents.put(&address, out);
        BlockCount { guards, own, early_outcomes: 0 }
    }
}

fn put_fence(group: &TxnGroup, out: &mut Vec<u8>) {
    match group.fingerprint {
        None => command::put_fence(out, group.range),
        Some(fingerprint) => command::with_client_id::put_fence(out, group.range, &[fingerprint]),
    }
}

/// If the votes came with stamps, each commit carries the highest of them (L3).
fn put_outcome(group: &TxnGroup, commits: &[bool], out: &mut Vec<u8>) {
    if group.notes().iter().any(|notes| !notes.is_empty()) {
        let time = |(i, commits): (usize, &bool)| {
            commits.then(|| group.votes_on(i).commit_time().unwrap_or(VoteNote::EARLIEST))
        };
        let times: Vec<Option<VoteNote>> = commits.iter().enumerate().map(time).collect();
        return VoteNote::put_outcome(out, group.range, &times);
    }
    let commits = command::bits(commits.iter().copied());
    match group.fingerprint {
        None => command::put_outcome(out, group.range, &commits),
        Some(fingerprint) => command::with_client_id::put_outcome(out, group.range, &commits, &[fingerprint]),
    }
}
