//! Handles the responses of servers: matches each response with its request, and each result with
//! its task.
//!
//! A *task* is one piece of work for a shard, such as voting on a group of transactions. One
//! request carries several tasks. The parameter `index` always selects the link to a shard.

use std::time::Duration;

use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{NodeId, Reason, Time};
use crate::two_phase::admission::queue::Wait;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::TxnGroup;
use crate::two_phase::io::{CoordinatorEvent, Output};
use crate::two_phase::links::link::{SentRequest, ShardTask, TaskId, TaskKind};
use crate::two_phase::message::{ServerRefusal, ShardResponse};
use crate::two_phase::reads::{ReadKind, ShardRead};

/// How long a coordinator sends nothing to a shard whose leader was busy.
pub(super) const BUSY_BACKOFF: Duration = Duration::from_millis(5);

impl Coordinator {
    pub(super) fn on_response(&mut self, now: Time, from: NodeId, response: ShardResponse, out: &mut Output) {
        let index = self.links.index_of(from);
        let number = response.number();
        let sent = self.links[index].take_sent(number);
        if sent.is_none()
            && let Some(late) = self.links[index].late.remove(&number)
        {
            return self.on_late(now, index, late, response, out);
        }
        match (response, sent) {
            (ShardResponse::Leading { request, ballot, decided, level, cuts }, _) => {
                self.links.add_cuts(&cuts);
                self.links[index].level.reported(request, level);
                if self.links[index].servers.record_leader(request, from, ballot, decided) {
                    let shard = self.links[index].shard;
                    out.events.push(CoordinatorEvent::LeaderFound { shard, leader: from, ballot });
                    self.leave_old_leader(now, index, from, out);
                }
            }
            (ShardResponse::Clock { request, now: shard_time, is_full }, _) => {
                self.links[index].clock.answered(request, from, shard_time, is_full);
            }
            (ShardResponse::Refused { why, .. }, None) => {
                let link = &mut self.links[index];
                link.servers.probe_refused(now, from, &why);
                // The refusal may answer a request for the shard's level or time.
                link.clock.forget(|request, _| request == number);
                let is_not_leading = matches!(why, ServerRefusal::NotLeader(_) | ServerRefusal::NoQuorum);
                if is_not_leading && link.leader() == Some(from) {
                    self.links.search(now, index);
                }
            }
            // Nobody waits for this answer any more.
            (_, None) => {}
            (ShardResponse::Done { results, .. }, Some(sent)) => self.on_done(now, index, sent, results, out),
            (ShardResponse::Refused { why, .. }, Some(sent)) => self.on_refused(now, index, sent, why, out),
            (ShardResponse::Unsure { .. }, Some(sent)) => {
                self.requeue(now, index, sent, false, out);
                self.links.search(now, index);
            }
            (response, Some(sent)) => self.on_read(now, index, sent, response, out),
        }
    }

    /// Handles a request whose blocks are decided and applied.
    fn on_done(
        &mut self,
        now: Time,
        index: usize,
        sent: SentRequest,
        results: Vec<BlockResult>,
        out: &mut Output,
    ) {
        if results.len() != sent.block_count() {
            let what = format!("{} results for {} blocks", results.len(), sent.block_count());
            out.events.push(CoordinatorEvent::Protocol { from: sent.to, what });
            self.requeue(now, index, sent, false, out);
            self.links[index].backoff_until = now + BUSY_BACKOFF;
            return;
        }
        for (id, result) in sent.results_by_task(results) {
            if let Some(task) = self.links[index].remove(id) {
                self.on_result(now, index, sent.to, task, result, out);
            }
        }
    }

    /// Handles the result of one task. Votes go to the group of their transactions.
    fn on_result(
        &mut self,
        now: Time,
        index: usize,
        from: NodeId,
        task: ShardTask,
        result: BlockResult,
        out: &mut Output,
    ) {
        let shard = self.links[index].shard;
        let kind = task.kind;
        match (kind, &result) {
            (TaskKind::Open, BlockResult::Opened(session)) => {
                self.session.opened(*session);
                out.events.push(CoordinatorEvent::SessionOpened(*session));
            }
            (TaskKind::Open, _) => self.session.note_no_capacity(now, self.timeouts.election()),
            (TaskKind::OpenFor { tag }, BlockResult::Opened(session)) => {
                self.client_sessions.on_opened(now, tag, *session, &mut self.admission, &mut self.links, out);
            }
            (TaskKind::OpenFor { tag }, _) => {
                self.client_sessions.open_elsewhere(now, tag, shard, &mut self.links, out);
            }
            (TaskKind::Touch { session }, _) => {
                for unsent in self.client_sessions.on_touched(now, session, &result, &mut self.admission, out)
                {
                    self.execute_with_client_id(now, unsent, out);
                }
            }
            (TaskKind::Close { session } | TaskKind::Expire { session }, _) => {
                self.retirements.answered(session, shard, kind, &result, &mut self.links, out);
            }
            (TaskKind::Outcome { group }, _) if result.has(TxnStatus::Invalid) => {
                self.on_contradicted(from, group, out);
            }
            (TaskKind::Outcome { group }, _) => self.on_confirmed(index, group),
            (TaskKind::Fence { group } | TaskKind::Execute { group }, _) => {
                self.on_votes(now, index, group, task, &result, out);
            }
            (TaskKind::Read { .. }, _) => {
                let what = format!("{result:?} does not answer {kind:?}");
                out.events.push(CoordinatorEvent::Protocol { from, what });
            }
        }
    }

    /// Handles the answer to a read, and ignores any other response. Each read has a request of its
    /// own.
    fn on_read(
        &mut self,
        now: Time,
        index: usize,
        sent: SentRequest,
        response: ShardResponse,
        out: &mut Output,
    ) {
        let Some(id) = sent.tasks.first().copied() else { return };
        let kind = self.links[index].tasks.get(&id).map(|task| task.kind);
        let Some(TaskKind::Read { tag, question: read_kind }) = kind else { return };
        let shard = self.links[index].shard;
        if let ReadKind::Exists { account, local } = read_kind
            && matches!(response, ShardResponse::Balance { .. })
        {
            // Any other answer, even that the account is locked, shows that it exists.
            let exists =
                !matches!(response, ShardResponse::Balance { balance: Err(Reason::UnknownAccount), .. });
            self.accounts.on_answer(
                Wait::for_existence(tag, account, local),
                Some(exists),
                &mut self.admission,
                &mut self.reads,
                &mut self.links,
                out,
            );
        } else if !self.reads.on_response(
            now,
            ShardRead { shard, tag, read_kind },
            response,
            &mut self.links,
            out,
        ) {
            return;
        }
        self.links[index].remove(id);
    }

    /// Handles the answer to a request that has timed out and whose tasks were sent again. The
    /// answer is still valid. If it were ignored, a server that is slower than the coordinator's
    /// timeout would never finish anything.
    fn on_late(
        &mut self,
        now: Time,
        index: usize,
        late: SentRequest,
        response: ShardResponse,
        out: &mut Output,
    ) {
        match response {
            ShardResponse::Done { results, .. } if results.len() == late.block_count() => {
                for (id, result) in late.results_by_task(results) {
                    let kind = self.links[index].tasks.get(&id).map(|task| task.kind);
                    // If the result does not complete the task, the answer to the later copy will.
                    if kind.is_some_and(|kind| self.completes_task(kind, &result))
                        && let Some(task) = self.links[index].remove(id)
                    {
                        self.on_result(now, index, late.to, task, result, out);
                    }
                }
            }
            response => self.on_read(now, index, late, response, out),
        }
    }

    /// Whether `result` completes a task of this kind.
    fn completes_task(&self, kind: TaskKind, result: &BlockResult) -> bool {
        match kind {
            TaskKind::Open | TaskKind::OpenFor { .. } => matches!(result, BlockResult::Opened(_)),
            TaskKind::Outcome { .. }
            | TaskKind::Touch { .. }
            | TaskKind::Close { .. }
            | TaskKind::Expire { .. } => true,
            TaskKind::Fence { group } | TaskKind::Execute { group } => {
                let count = self.groups.get(&group).map(|g| g.range.count as usize);
                result.unpack().is_some_and(|votes| {
                    Some(votes.len()) == count && votes.iter().all(|v| TxnGroup::is_vote(*v))
                })
            }
            TaskKind::Read { .. } => false,
        }
    }

    /// Handles a request of which the server proposed nothing.
    fn on_refused(
        &mut self,
        now: Time,
        index: usize,
        sent: SentRequest,
        why: ServerRefusal,
        out: &mut Output,
    ) {
        // G11: a server that does not lead speaks only for itself. Any other refusal is the
        // shard's.
        let link = &mut self.links[index];
        let is_open = |id: &&TaskId| link.tasks.get(*id).is_some_and(|task| task.kind == TaskKind::Open);
        if !matches!(why, ServerRefusal::NotLeader(_) | ServerRefusal::NoQuorum)
            && let Some(id) = sent.tasks.iter().find(is_open)
        {
            link.remove(*id);
            self.session.refused();
        }
        if why == ServerRefusal::StorageFull {
            return self.on_storage_full(now, index, sent, out);
        }
        if why == ServerRefusal::Busy
            && let Some(tag) = self.links.take_refused_open(index, &sent)
        {
            return self.client_sessions.open_elsewhere(
                now,
                tag,
                self.links[index].shard,
                &mut self.links,
                out,
            );
        }
        let from = sent.to;
        if let ServerRefusal::Malformed(what) = why {
            out.events.push(CoordinatorEvent::Protocol {
                from,
                what: format!("it calls a request malformed: {what}"),
            });
            self.requeue(now, index, sent, true, out);
            self.links[index].backoff_until = now + self.timeouts.unreachable();
            return;
        }
        self.requeue(now, index, sent, true, out);
        match why {
            ServerRefusal::Busy => {
                self.links[index].backoff_until = now + BUSY_BACKOFF;
                return;
            }
            ServerRefusal::NotLeader(Some(leader)) => self.links[index].servers.hint = leader,
            _ => {}
        }
        self.links.search(now, index);
    }

    /// Queues the tasks of a failed request to be sent again. `refused` means that this copy
    /// certainly has no effect.
    pub(super) fn requeue(
        &mut self,
        now: Time,
        index: usize,
        sent: SentRequest,
        refused: bool,
        out: &mut Output,
    ) {
        out.events
            .push(CoordinatorEvent::Retrying { shard: self.links[index].shard, tasks: sent.tasks.len() });
        if sent.marks > 0 {
            // The low-water mark may be lost, and the shard's window cannot advance without it.
            self.links[index].sent_marks.clear();
        }
        for id in sent.tasks {
            self.links[index].requeue(id, refused);
            self.reconsider(now, index, id, out);
        }
    }

    /// Checks a task that was queued again. It may have to become a fence, or the clients of its
    /// group may be answered.
    pub(super) fn reconsider(&mut self, now: Time, index: usize, id: TaskId, out: &mut Output) {
        let Some(kind) = self.links[index].tasks.get(&id).map(|task| task.kind) else { return };
        let Some(group_id) = kind.group() else { return };
        let Some(group) = self.groups.get(&group_id) else { return };
        if group.fencing && matches!(kind, TaskKind::Execute { .. }) {
            // T8: a transaction that was reported as unknown is fenced and never executed.
            self.links[index].replace(id, TaskKind::Fence { group: group_id });
        } else if group.commits.is_none() && group.obstacle(now, &self.links).is_some() {
            self.evaluate(now, group_id, out);
        }
    }

    /// Handles a request that did not fit into the connection's send buffer. Its tasks are sent
    /// again after a backoff.
    pub(super) fn on_unsent(&mut self, now: Time, to: NodeId, request: u64, out: &mut Output) {
        let index = self.links.index_of(to);
        if let Some(sent) = self.links[index].take_sent(request) {
            self.requeue(now, index, sent, true, out);
            self.links[index].backoff_until = now + BUSY_BACKOFF;
        }
    }

    pub(super) fn on_disconnected(&mut self, now: Time, server: NodeId, out: &mut Output) {
        let index = self.links.index_of(server);
        let link = &mut self.links[index];
        link.set_connected(server, false);
        let was_leader = link.leader() == Some(server);
        for request in link.lost_requests(now, Some(server)) {
            if let Some(sent) = self.links[index].take_sent(request) {
                self.requeue(now, index, sent, false, out);
            }
        }
        if was_leader {
            self.links.search(now, index);
        }
    }

    /// Resends to `leader` all requests that are pending at an earlier leader. Otherwise the new
    /// leader would get transfers ahead of the outcomes that unlock their accounts (T3).
    fn leave_old_leader(&mut self, now: Time, index: usize, leader: NodeId, out: &mut Output) {
        let link = &self.links[index];
        let all = link.sent.iter().chain(&link.sent_reads);
        let at_old_leader: Vec<u64> =
            all.filter(|(_, s)| s.to != leader).map(|(request, _)| *request).collect();
        for request in at_old_leader {
            self.resend(now, index, request, out);
        }
    }

    /// Gives up an unanswered request, queues its tasks again, and returns the server to which it
    /// was sent. A late answer is still accepted.
    fn resend(&mut self, now: Time, index: usize, request: u64, out: &mut Output) -> Option<NodeId> {
        let sent = self.links[index].take_sent(request)?;
        let server = sent.to;
        self.links[index].keep_late(request, sent.clone());
        self.requeue(now, index, sent, false, out);
        Some(server)
    }

    /// Gives up requests that were not answered in time, and queues their tasks again. A read has a
    /// longer timeout. It may be slow because it waits for a lock (T6) or because its leader has
    /// stopped, so the coordinator checks once meanwhile which server leads.
    pub(super) fn resend_timed_out(&mut self, now: Time, index: usize, out: &mut Output) {
        let link = &mut self.links[index];
        let leader = link.leader();
        let mut is_leader_suspect = false;
        for sent in link.sent_reads.values_mut().filter(|s| s.leader_check_at.is_some_and(|at| at <= now)) {
            sent.leader_check_at = None;
            is_leader_suspect |= leader == Some(sent.to);
        }
        if is_leader_suspect {
            self.links.search(now, index);
        }
        for request in self.links[index].lost_requests(now, None) {
            let server = self.resend(now, index, request, out);
            if server.is_some() && self.links[index].leader() == server {
                self.links.search(now, index);
            }
        }
    }
}
