//! Matches each response with its request, and each result with its task. The tasks of a request
//! that has failed are queued again.

use std::time::Duration;

use crate::bank::BlockResult;
use crate::base::config::rules::SERVING_LEVEL;
use crate::base::types::{NodeId, Time};
use crate::coordinator::driver::{BUSY_BACKOFF, Clients, Driver, TaskEnd};
use crate::coordinator::io::{CoordinatorEvent, LinkEvent, Output};
use crate::coordinator::links::cuts;
use crate::coordinator::links::link::{SentRequest, TaskId, TaskKind};
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::two_phase::{Contradiction, Delivery, GroupId, Request};

/// How long a coordinator sends no new work to a shard without disk space.
const STORAGE_FULL_BACKOFF: Duration = Duration::from_millis(250);

impl Driver {
    pub(in crate::coordinator) fn on_link_event(
        &mut self,
        now: Time,
        event: LinkEvent,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        self.dormant &= matches!(event, LinkEvent::Connected(_) | LinkEvent::Disconnected(_));
        match event {
            LinkEvent::Response { from, response } => {
                self.on_response(now, from, response, clients, out);
                let servers = &mut self.links.of_server(from).servers;
                if servers.leader() == Some(from) {
                    servers.leader_heard = now;
                }
            }
            LinkEvent::Connected(server) => self.links.of_server(server).set_connected(server, true),
            LinkEvent::Disconnected(server) => self.on_disconnected(now, server, clients, out),
            LinkEvent::Unsent { to, request } => {
                if let Some(sent) = self.links.of_server(to).take_sent(request) {
                    self.requeue(now, &sent, Delivery::Refused, clients, out);
                    self.links.of_server(to).backoff_until = now + BUSY_BACKOFF;
                }
            }
        }
    }

    fn on_response(
        &mut self,
        now: Time,
        from: NodeId,
        response: ShardResponse,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let index = self.links.index_of(from);
        let number = response.number();
        let sent = self.links[index].take_sent(number);
        if sent.is_none()
            && let Some(late) = self.links[index].take_late(number)
        {
            return self.on_late(now, &late, response, clients, out);
        }
        match (response, sent) {
            // P8: only a leader of wire version 19 answers at such a level.
            (ShardResponse::Leading { level: ..SERVING_LEVEL, .. }, _) => {}
            (ShardResponse::Leading { request, ballot, decided, level, cuts }, _) => {
                self.links[index].level.record(request, level);
                self.links.add_cuts(&cuts);
                if self.links[index].servers.record_leader(request, from, ballot, decided) {
                    let shard = self.links[index].shard;
                    out.events.push(CoordinatorEvent::LeaderFound { shard, leader: from, ballot });
                    self.leave_old_leader(now, index, from, clients, out);
                }
            }
            (ShardResponse::Clock { request, now: shard_time, is_full }, _) => {
                self.links[index].clock.answered(request, from, shard_time, is_full);
            }
            (ShardResponse::Refused { why, .. }, None) => {
                let link = &mut self.links[index];
                link.servers.probe_refused(now, from, &why);
                // The refusal may answer a request for the shard's time.
                link.clock.forget(|request, _| request == number);
                let is_not_leading = matches!(why, ServerRefusal::NotLeader(_) | ServerRefusal::NoQuorum);
                if is_not_leading && link.leader() == Some(from) {
                    self.links.search(now, index);
                }
            }
            // Nobody waits for this answer any more.
            (_, None) => {}
            (ShardResponse::Done { results, .. }, Some(sent)) if results.len() == sent.block_count() => {
                for (id, result) in sent.results_by_task(results) {
                    self.on_result(now, from, id, result, clients, out);
                }
            }
            (ShardResponse::Done { results, .. }, Some(sent)) => {
                let what = format!("{} results for {} blocks", results.len(), sent.block_count());
                out.events.push(CoordinatorEvent::Protocol { from, what });
                self.requeue(now, &sent, Delivery::Uncertain, clients, out);
                self.links[index].backoff_until = now + BUSY_BACKOFF;
            }
            (ShardResponse::Refused { why, .. }, Some(sent)) => {
                self.on_refused(now, &sent, why, clients, out)
            }
            (ShardResponse::Unsure { .. }, Some(sent)) => {
                self.requeue(now, &sent, Delivery::Uncertain, clients, out);
                self.links.search(now, index);
            }
            (response, Some(sent)) => self.on_read(now, &sent, response, clients, out),
        }
    }

    /// Hands the result of a task to its owner, unless the task has ended.
    fn on_result(
        &mut self,
        now: Time,
        from: NodeId,
        id: TaskId,
        result: BlockResult,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let link = self.links.of_server(from);
        let shard = link.shard;
        let Some(kind) = link.remove(id) else { return };
        let TaskKind::Commit(request) = kind else {
            return clients.on_task_end(now, shard, kind, TaskEnd::Done(result), self, out);
        };
        if let Err(Contradiction(range)) = self.machine.on_reply(shard, request, &result) {
            let what = format!("it contradicts the outcome of {range:?}");
            out.events.push(CoordinatorEvent::Protocol { from, what });
        }
        if let Request::Prepare(id) | Request::PrepareAndDecide(id) | Request::Fence(id) = request
            && let Some(group) = self.machine.get(id)
            && let Some(notes) = group.notes().get(group.position_of(shard))
        {
            link.note_votes(notes);
        }
        self.advance(now, clients, out);
    }

    /// Handles the answer to a read, and ignores any other response.
    fn on_read(
        &mut self,
        now: Time,
        sent: &SentRequest,
        response: ShardResponse,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let bytes = response.reading().map_or(0, |reading| reading.bytes());
        if let Some(read) = self.links.of_server(sent.to).read_of(sent)
            && clients.on_read(now, read, response, self, out)
        {
            let link = self.links.of_server(sent.to);
            link.complete_read(now, sent, bytes, self.timeouts.of(link.shard));
        }
    }

    /// Handles the answer to a request that has timed out and whose tasks were sent again. The
    /// answer is still valid. If it were ignored, a server that is slower than the coordinator's
    /// timeout would never finish anything.
    fn on_late(
        &mut self,
        now: Time,
        late: &SentRequest,
        response: ShardResponse,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let results = match response {
            ShardResponse::Done { results, .. } if results.len() == late.block_count() => results,
            response => return self.on_read(now, late, response, clients, out),
        };
        for (id, result) in late.results_by_task(results) {
            // If the result does not complete the task, the answer to the later copy will.
            let is_final = match self.links.of_server(late.to).tasks().get(&id) {
                Some(TaskKind::Commit(request)) => self.machine.is_final_reply(*request, &result),
                Some(TaskKind::Open | TaskKind::OpenFor { .. }) => matches!(result, BlockResult::Opened(_)),
                Some(TaskKind::Touch { .. }) => true,
                Some(TaskKind::Read { .. }) | None => false,
            };
            if is_final {
                self.on_result(now, late.to, id, result, clients, out);
            }
        }
    }

    /// Handles a request of which the server proposed nothing.
    fn on_refused(
        &mut self,
        now: Time,
        sent: &SentRequest,
        why: ServerRefusal,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let index = self.links.index_of(sent.to);
        let shard = self.links[index].shard;
        // G11: a server that does not lead speaks only for itself. Any other refusal is the
        // shard's.
        if !matches!(why, ServerRefusal::NotLeader(_) | ServerRefusal::NoQuorum) {
            for kind in self.links[index].remove_of(sent, |kind| kind == TaskKind::Open) {
                clients.on_task_end(now, shard, kind, TaskEnd::Refused, self, out);
            }
        }
        match why {
            ServerRefusal::StorageFull => self.on_storage_full(now, index, sent, clients, out),
            ServerRefusal::Busy => {
                // A leader that has reached its limit of sessions refuses to open one for a client.
                let is_for_client = |kind| matches!(kind, TaskKind::OpenFor { .. });
                if let Some(kind) = self.links[index].remove_of(sent, is_for_client).pop() {
                    return clients.on_task_end(now, shard, kind, TaskEnd::Refused, self, out);
                }
                self.requeue(now, sent, Delivery::Refused, clients, out);
                self.links[index].backoff_until = now + BUSY_BACKOFF;
            }
            ServerRefusal::Malformed(what) => {
                let what = format!("it calls a request malformed: {what}");
                out.events.push(CoordinatorEvent::Protocol { from: sent.to, what });
                self.requeue(now, sent, Delivery::Refused, clients, out);
                self.links[index].backoff_until = now + self.timeouts.usual().unreachable();
            }
            ServerRefusal::NotLeader(_) | ServerRefusal::NoQuorum => {
                self.requeue(now, sent, Delivery::Refused, clients, out);
                if let ServerRefusal::NotLeader(Some(leader)) = why {
                    self.links[index].servers.hint = leader;
                }
                self.links.search(now, index);
            }
        }
    }

    /// Handles a request of which the shard proposed nothing because it has no disk space for new
    /// work. The coordinator sends no new work there for a while. Tasks that release locks are sent
    /// again at once, without the new work that caused the refusal. If the request had no new work,
    /// these tasks wait, too.
    fn on_storage_full(
        &mut self,
        now: Time,
        index: usize,
        sent: &SentRequest,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let link = &mut self.links[index];
        let shard = link.shard;
        let new_work = |kind: &TaskKind| match kind {
            TaskKind::Commit(Request::Prepare(id) | Request::PrepareAndDecide(id)) => Some(*id),
            _ => None,
        };
        let has_new_work = sent.tasks.iter().any(|id| link.tasks().get(id).and_then(new_work).is_some());
        link.full_until = now + STORAGE_FULL_BACKOFF;
        if !has_new_work {
            link.backoff_until = link.full_until;
        }
        let refused = link.remove_of(sent, |kind| match kind {
            // The other tasks of the request may have caused the refusal.
            TaskKind::Touch { .. } => !has_new_work,
            kind => matches!(kind, TaskKind::OpenFor { .. }),
        });
        cuts::probe_full_shard(now, shard, &mut self.links, out);
        self.requeue(now, sent, Delivery::Refused, clients, out);
        for kind in refused {
            clients.on_task_end(now, shard, kind, TaskEnd::Refused, self, out);
        }
        let waiting: Vec<GroupId> =
            self.links[index].ready().filter_map(|(kind, _)| new_work(&kind)).collect();
        for id in waiting {
            self.give_up_if_blocked(now, id, clients, out);
        }
    }

    /// Queues the tasks of a failed request to be sent again.
    fn requeue(
        &mut self,
        now: Time,
        sent: &SentRequest,
        delivery: Delivery,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let link = self.links.of_server(sent.to);
        let shard = link.shard;
        out.events.push(CoordinatorEvent::Retrying { shard, tasks: sent.tasks.len() });
        if sent.marks > 0 {
            // The low-water mark may be lost, and the shard's window cannot advance without it.
            link.retain_marks(|_| false);
        }
        for id in &sent.tasks {
            if let Some(TaskKind::Commit(request)) = self.links[shard.index()].requeue(*id) {
                self.machine.on_failed(shard, request, delivery);
                self.advance(now, clients, out);
            }
        }
    }

    fn on_disconnected(&mut self, now: Time, server: NodeId, clients: &mut dyn Clients, out: &mut Output) {
        let index = self.links.index_of(server);
        let link = &mut self.links[index];
        link.set_connected(server, false);
        let was_leader = link.leader() == Some(server);
        for request in link.lost_requests(now, Some(server)) {
            if let Some(sent) = self.links[index].take_sent(request) {
                self.requeue(now, &sent, Delivery::Uncertain, clients, out);
            }
        }
        if was_leader {
            self.links.search(now, index);
        }
    }

    /// Gives up the requests to assumed leaders, and searches for the real ones.
    pub(in crate::coordinator) fn end_assumptions(
        &mut self,
        now: Time,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        for index in 0..self.links.len() {
            let Some(assumed) = self.links[index].servers.end_assumption() else { continue };
            self.links.search(now, index);
            for number in self.links[index].lost_requests(now, Some(assumed)) {
                self.resend(now, index, number, clients, out);
            }
        }
    }

    /// Resends to `leader` all requests that are pending at an earlier leader. Otherwise the new
    /// leader would get transfers ahead of the outcomes that unlock their accounts (T3).
    fn leave_old_leader(
        &mut self,
        now: Time,
        index: usize,
        leader: NodeId,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        for request in self.links[index].sent_past(leader) {
            self.resend(now, index, request, clients, out);
        }
    }

    /// Gives up an unanswered request, queues its tasks again, and returns the server to which it
    /// was sent. A late answer is still accepted.
    fn resend(
        &mut self,
        now: Time,
        index: usize,
        request: u64,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) -> Option<NodeId> {
        let sent = self.links[index].take_sent(request)?;
        let server = sent.to;
        self.requeue(now, &sent, Delivery::Uncertain, clients, out);
        self.links[index].keep_late(request, sent);
        Some(server)
    }

    /// Sends a query for the journal's reader again under its own number, so that the copy joins
    /// the original if that still waits there (Q10). Returns `None` for any other request.
    fn repeat_query(
        &mut self,
        now: Time,
        index: usize,
        request: u64,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) -> Option<()> {
        let deadline = self.read_deadline(now);
        let link = &mut self.links[index];
        let sent = link.sent_read(request)?;
        let read = link
            .read_of(sent)
            .filter(|read| matches!(read.read_kind, ReadKind::Books { cost: Some(_), .. }))?;
        out.send.push((sent.to, clients.read_request(now, read, request, link)));
        let repeated = SentRequest { deadline, ..sent.clone() };
        link.record_sent_read(request, repeated);
        Some(())
    }

    /// Gives up requests that were not answered in time, and queues their tasks again. A read has a
    /// longer timeout, because it may wait for a lock (T6). Its leader must answer probes
    /// meanwhile.
    pub(super) fn resend_timed_out(
        &mut self,
        now: Time,
        index: usize,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        if !self.links[index].has_requests_in_flight() {
            return;
        }
        let timeout = self.timeouts_of(index).unreachable();
        if self.links[index].silent_since().is_some_and(|since| since + timeout <= now) {
            self.links.search(now, index);
        }
        if self.links[index].next_timeout().is_none_or(|timeout| timeout > now) {
            return;
        }
        for request in self.links[index].lost_requests(now, None) {
            if self.repeat_query(now, index, request, clients, out).is_some() {
                continue;
            }
            let server = self.resend(now, index, request, clients, out);
            if server.is_some() && self.links[index].leader() == server {
                self.links.search(now, index);
            }
        }
    }
}
