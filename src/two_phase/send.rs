//! Turns tasks into requests, and decides when they are sent.
//!
//! A *task* is one piece of work for a shard, such as voting on a group of transactions. The
//! parameter `index` always selects the link to a shard.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::bank::{BlockResult, command};
use crate::base::types::{NodeId, ShardId, Time, Value};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::io::Output;
use crate::two_phase::links::link::{BlockCount, SentRequest, TaskId, TaskKind};
use crate::two_phase::message::ShardRequest;
use crate::two_phase::reads::{Quota, ShardRead};

/// How long outcomes wait to be sent together with the next request to the same shard (T3).
const OUTCOME_DELAY: Duration = Duration::from_millis(1);

impl Coordinator {
    /// Sends the waiting tasks of one shard to its leader, in as few requests as possible. Groups
    /// in `deferred`, which wait for flow control, are not sent.
    pub(super) fn flush(&mut self, now: Time, index: usize, deferred: &BTreeSet<u64>, out: &mut Output) {
        if self.links[index].backoff_until > now {
            return;
        }
        self.links[index].backoff_until = Time::default();
        let Some(leader) = self.links[index].leader() else { return };
        let due = self.due(now, index, deferred);
        if due.is_empty() {
            return;
        }
        let mut frame = SubmitFrame::default();
        let groups = due.iter().filter_map(|(kind, _)| Some(&self.groups[&kind.group()?]));
        frame
            .blocks
            .reserve(groups.map(|group| group.block_bytes()).sum::<usize>().min(self.limits.frame_bytes));
        self.put_marks(now, index, &mut frame);
        for (kind, id) in due {
            if let TaskKind::Read { tag, question: read_kind } = kind {
                // The read follows the outcomes on the same connection.
                self.send_frame(now, index, leader, std::mem::take(&mut frame), out);
                let read = ShardRead { shard: self.links[index].shard, tag, read_kind };
                self.send_read(now, leader, id, read, out);
                continue;
            }
            let bytes = match kind {
                TaskKind::Expire { session } => self.retirements.get(session).block_bytes(),
                kind => kind.group().map_or(64, |g| self.groups[&g].block_bytes()),
            };
            // A leader without capacity for a session or for new work refuses the whole request.
            // Opening a client's session, and a group that uses the reserved space of a full log,
            // therefore each get a request of their own.
            let alone = match kind {
                TaskKind::Execute { group } => self.groups[&group].contents.uses_reserve(),
                kind => matches!(kind, TaskKind::OpenFor { .. }),
            };
            if alone || frame.blocks.len() + frame.fence_answer_bytes + bytes > self.limits.frame_bytes {
                self.send_frame(now, index, leader, std::mem::take(&mut frame), out);
            }
            frame.counts.push(self.put_blocks(index, kind, &mut frame.blocks));
            frame.tasks.push(id);
            if let TaskKind::Fence { group } = kind {
                frame.fence_answer_bytes +=
                    self.groups[&group].range.count as usize * BlockResult::NOTED_BYTES;
            }
            if alone {
                self.send_frame(now, index, leader, std::mem::take(&mut frame), out);
            }
        }
        self.send_frame(now, index, leader, frame, out);
    }

    /// Appends the low-water marks that have advanced since they were last sent (T7).
    fn put_marks(&mut self, now: Time, index: usize, frame: &mut SubmitFrame) {
        let full = self.links[index].full_until > now;
        let mut sessions = self.links[index].unfinished_sessions();
        let shard = self.links[index].shard;
        sessions.extend(self.session.current().filter(|session| self.links.may_use(shard, *session)));
        self.links[index].sent_marks.retain(|session, _| sessions.contains(session));
        for session in sessions {
            let mark = self.session.low_water_mark(index, session, &self.links);
            let sent = self.links[index].sent_marks.entry(session).or_insert(1);
            // Marks only free memory, so they must not take the last space of a full log.
            if mark > *sent && !full {
                *sent = mark;
                command::put_mark(&mut frame.blocks, session, mark);
                frame.marks += 1;
            }
        }
    }

    /// Appends the blocks of a task, and returns the number of blocks.
    fn put_blocks(&self, index: usize, kind: TaskKind, out: &mut Vec<u8>) -> BlockCount {
        match kind {
            TaskKind::Open => command::put_open(out),
            TaskKind::OpenFor { .. } => command::with_client_id::put_open(out),
            TaskKind::Touch { session } => command::put_touch(out, session),
            TaskKind::Fence { group } => self.groups[&group].put_fence(out),
            TaskKind::Outcome { group } => self.groups[&group].put_outcome(out),
            TaskKind::Close { session } => self.retirements.get(session).put_close(session, &self.links, out),
            TaskKind::Expire { session } => self.retirements.get(session).put_expire(session, out),
            TaskKind::Execute { group } => {
                return self.groups[&group].put_execute(&self.topology, &self.links[index], out);
            }
            TaskKind::Read { .. } => unreachable!("reads are not blocks"),
        }
        BlockCount { guards: 0, own: 1 }
    }

    fn send_read(&mut self, now: Time, leader: NodeId, id: TaskId, read: ShardRead, out: &mut Output) {
        let ShardRead { shard, tag, read_kind } = read;
        let index = shard.index();
        let request = self.links.take_request_number();
        let message = self.reads.request(tag, read_kind, request, &self.links[index]);
        out.send.push((leader, message));
        self.note_sent(
            now,
            index,
            leader,
            request,
            SubmitFrame { tasks: vec![id], ..SubmitFrame::default() },
        );
        let link = &mut self.links[index];
        if let Some(mut sent) = link.sent.remove(&request) {
            sent.deadline = now + self.timeouts.read() + self.timeouts.unreachable();
            sent.leader_check_at = Some(now + self.timeouts.unreachable());
            link.sent_reads.insert(request, sent);
        }
    }

    /// Returns the tasks of one shard that may be sent now, outcomes first. If there are only
    /// outcomes, they wait up to [`OUTCOME_DELAY`] for other tasks.
    fn due(&mut self, now: Time, index: usize, deferred: &BTreeSet<u64>) -> Vec<(TaskKind, TaskId)> {
        let link = &self.links[index];
        let mut quota = Quota::default();
        let (outcomes, others): (Vec<_>, Vec<_>) = link
            .ready
            .iter()
            .copied()
            .filter(|(kind, _)| self.may_send(*kind, link.shard, deferred) && quota.admits(*kind, link))
            .partition(|(kind, _)| matches!(kind, TaskKind::Outcome { .. }));
        let link = &mut self.links[index];
        if outcomes.is_empty() {
            // The outcomes that set this time may have been dropped.
            link.outcomes_due = None;
            return others;
        }
        let outcomes_due = *link.outcomes_due.get_or_insert(now + OUTCOME_DELAY);
        if others.is_empty() && outcomes_due > now {
            return Vec::new();
        }
        link.outcomes_due = None;
        [outcomes, others].concat()
    }

    fn may_send(&self, kind: TaskKind, shard: ShardId, deferred: &BTreeSet<u64>) -> bool {
        let group = match kind {
            TaskKind::Execute { group } if deferred.contains(&group) => return false,
            TaskKind::Execute { group } => &self.groups[&group],
            // A session cannot expire while any shard is unreachable or does not accept it, and
            // closing it would only fill the logs. The check ends once a shard has closed the
            // session, because the coordinator does not search for the leader of a shard that has
            // already answered.
            TaskKind::Close { session } => {
                let retirement = self.retirements.get(session);
                let is_ready = |shard: ShardId| {
                    self.links[shard.index()].leader().is_some() && self.links.accepts(shard, session.shard())
                };
                return retirement.has_clean_shard() || retirement.shards().all(is_ready);
            }
            _ => return true,
        };
        if group.shut_gate() == Some(shard) {
            return false;
        }
        // T8: no part of a transaction is sent until every participant is known to have a majority.
        let reachable = group.first_sent.is_some()
            || group.participants.iter().all(|p| self.links[p.index()].leader().is_some());
        reachable && !group.lacks_quorum(&self.links)
    }

    fn send_frame(&mut self, now: Time, index: usize, to: NodeId, frame: SubmitFrame, out: &mut Output) {
        if frame.tasks.is_empty() && frame.blocks.is_empty() {
            return;
        }
        let request = self.links.take_request_number();
        out.send.push((to, ShardRequest::Submit { request, blocks: Value::from_slice(&frame.blocks) }));
        self.note_sent(now, index, to, request, frame);
    }

    fn note_sent(&mut self, now: Time, index: usize, to: NodeId, request: u64, frame: SubmitFrame) {
        let SubmitFrame { tasks, counts, marks, .. } = frame;
        let link = &mut self.links[index];
        for id in &tasks {
            let task = link.tasks.get_mut(id).expect("T8: only waiting tasks are sent");
            task.in_flight = true;
            task.copies += 1;
            link.ready.remove(&(task.kind, *id));
            match task.kind {
                TaskKind::Read { tag, .. } => self.reads.note_sent(now, tag),
                kind => {
                    if let Some(group) = kind.group().and_then(|g| self.groups.get_mut(&g)) {
                        group.first_sent.get_or_insert(now);
                    }
                }
            }
        }
        let deadline = now + self.timeouts.unreachable();
        link.sent.insert(
            request,
            SentRequest { to, deadline, leader_check_at: None, tasks, marks, blocks: counts },
        );
    }
}

/// A `Submit` request that is being assembled.
#[derive(Default)]
struct SubmitFrame {
    blocks: Vec<u8>,
    tasks: Vec<TaskId>,
    /// The number of blocks of each task.
    counts: Vec<BlockCount>,
    /// The number of low-water marks, which precede the blocks of the tasks.
    marks: usize,
    /// An upper bound for the size of the answers to the fences in this request. The answers are
    /// much longer than the fences, and the response also has to fit into a frame.
    fence_answer_bytes: usize,
}
