//! Copies the journal in a split: the leader of the *child* (the added shard) fetches the journal
//! of its *parent* (the shard that is split), and proposes the bytes to its own log (G1).
//!
//! Confirmed bytes are the same on all servers of the parent (J1), so any of them may answer, and a
//! late answer is as good as a new one. The leader keeps using one server until that server times
//! out, disconnects, or has no more bytes and does not lead. The state of this module is not stored
//! on disk: a new leader continues from the bank's state.
//!
//! While the child is behind, a window of *excerpts* (the parent's answers) is under way (Q7).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::bank::command::{self, MAX_COPY_BYTES};
use crate::bank::named::CopyStatus;
use crate::base::config::Limits;
use crate::base::config::limits::MAX_EXCERPTS;
use crate::base::types::{NodeId, Time, Value};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::shard::Output;
use crate::shard::io::CoreSettings;
use crate::shard::proposing::requests::ProposalQueue;
use crate::support::bulk::BulkRequests;

/// The request number of all of the copier's requests. The recoverer shares the connections, and
/// its request numbers begin at 1.
const REQUEST_NUMBER: u64 = 0;

/// The leader requests more bytes only while at most this number of bytes is proposed but not
/// applied.
const WINDOW_BYTES: u64 = 4 * MAX_COPY_BYTES as u64;

/// A block may hold this number of bytes even if the limit for batches is smaller.
const MIN_COPY_BYTES: usize = 64;
/// The number of requests per heartbeat interval that a child sends once it has caught up.
const POLLS_PER_HEARTBEAT: u32 = 4;

/// Returns the maximum number of journal bytes in one block.
pub(crate) fn chunk_bytes(limits: &Limits) -> usize {
    limits.batch_bytes.clamp(MIN_COPY_BYTES, MAX_COPY_BYTES)
}

fn poll_interval(settings: &CoreSettings) -> Duration {
    settings.timeouts.heartbeat() / POLLS_PER_HEARTBEAT
}

/// Bytes of the parent's journal.
#[derive(Clone, Debug)]
struct Excerpt {
    bytes: Value,
    /// The end of the last complete event.
    boundary: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Copier {
    connected: BTreeSet<NodeId>,
    /// The number of times that the copier has switched to the next server.
    server_switches: usize,
    /// The server that gets the requests.
    source: Option<NodeId>,
    /// The excerpts, by their positions in the journal.
    excerpts: BulkRequests<u64, Excerpt>,
    /// Whether the last excerpt was full, so that more are likely to follow.
    is_behind: bool,
    /// The journal position up to which bytes have been queued for proposal.
    proposed: u64,
    /// The end of the last complete event that has been received.
    boundary: u64,
    /// The journal position up to which the proposals have taken effect, and the time at which it
    /// was reached.
    progress: (u64, Time),
    /// The earliest time of the next request. `None` while there is nothing to copy.
    not_before: Option<Time>,
    /// The time at which the parent last sent its journal, even if there were no new bytes.
    last_answer: Option<Time>,
}

impl Default for Copier {
    fn default() -> Copier {
        Copier {
            connected: BTreeSet::new(),
            server_switches: 0,
            source: None,
            excerpts: BulkRequests::new(MAX_COPY_BYTES as u64),
            is_behind: false,
            proposed: 0,
            boundary: 0,
            progress: (0, Time::default()),
            not_before: None,
            last_answer: None,
        }
    }
}

impl Copier {
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.not_before.max(self.excerpts.deadline())
    }

    pub(crate) fn last_answer(&self) -> Option<Time> {
        self.last_answer
    }

    /// Consumes an input from another cluster, or returns the input if the recoverer needs it.
    pub(crate) fn receive(
        &mut self,
        now: Time,
        input: LinkEvent,
        settings: &CoreSettings,
    ) -> Option<LinkEvent> {
        match input {
            LinkEvent::Connected(server) => _ = self.connected.insert(server),
            LinkEvent::Disconnected(server) => {
                self.connected.remove(&server);
                self.give_up_on(now, server, settings);
            }
            LinkEvent::Unsent { request: REQUEST_NUMBER, .. } => return None,
            LinkEvent::Response {
                response: ShardResponse::Journal { position, bytes, boundary, .. },
                ..
            } => {
                self.last_answer = Some(now);
                self.excerpts.record_answer(now, position, Excerpt { bytes, boundary });
                return None;
            }
            LinkEvent::Response {
                from,
                response: ShardResponse::Refused { request: REQUEST_NUMBER, .. },
            } => {
                self.give_up_on(now, from, settings);
                return None;
            }
            _ => {}
        }
        Some(input)
    }

    fn give_up_on(&mut self, now: Time, server: NodeId, settings: &CoreSettings) {
        if self.source.take_if(|source| *source == server).is_some() {
            self.excerpts.record_failure(now, poll_interval(settings));
        }
    }

    /// Proposes the bytes that have arrived, and requests more. `copy` is `None` unless this server
    /// leads a child that has not reached its cut (the event that gives it its buckets).
    pub(crate) fn end_turn(
        &mut self,
        now: Time,
        copy: Option<CopyStatus>,
        index_keeps_up: bool,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
        out: &mut Output,
    ) {
        let Some(copy) = copy.filter(|copy| copy.fault.is_none()) else {
            self.source = None;
            self.excerpts.restart();
            self.not_before = None;
            self.proposed = 0;
            return;
        };
        // Proposals are lost if the disks are full, and all later proposals then have no effect.
        let (reached, since) = self.progress;
        if self.proposed <= copy.next || reached < copy.next {
            self.progress = (copy.next, now);
            self.proposed = self.proposed.max(copy.next);
        } else if now.since(since) >= settings.timeouts.election() {
            self.progress = (copy.next, now);
            self.proposed = copy.next;
            // They may only be slow, so a whole window of copies would delay them further (Q7).
            if !self.excerpts.is_overdue(now) {
                self.excerpts.restart();
            }
        }
        self.propose(now, settings, queue);
        if self.not_before.is_some_and(|earliest| now < earliest) {
            return;
        }
        if self.excerpts.is_overdue(now) {
            self.source = None;
            self.excerpts.restart();
            self.server_switches += 1;
        }
        if self.proposed - copy.next <= WINDOW_BYTES && index_keeps_up {
            self.request(now, copy, settings, out);
        }
        if self.excerpts.deadline().is_none() {
            self.not_before = Some(now + poll_interval(settings));
        }
    }

    fn propose(&mut self, now: Time, settings: &CoreSettings, queue: &mut ProposalQueue) {
        while let Some(Excerpt { bytes, boundary }) = self.excerpts.take_answer(&self.proposed) {
            for chunk in bytes.0.chunks(chunk_bytes(&settings.limits)) {
                let mut block = Vec::new();
                command::put_copy(&mut block, self.proposed, chunk);
                queue.push_upkeep(block);
                self.proposed += chunk.len() as u64;
            }
            self.boundary = boundary;
            self.is_behind = bytes.len() == MAX_COPY_BYTES;
            self.not_before =
                Some(if bytes.len() < MAX_COPY_BYTES / 2 { now + poll_interval(settings) } else { now });
        }
        // W1: space for an excerpt is secured only in the turn in which it arrives.
        self.excerpts.drop_answers();
    }

    fn request(&mut self, now: Time, copy: CopyStatus, settings: &CoreSettings, out: &mut Output) {
        if self.excerpts.deadline().is_none() {
            let (connected, others): (Vec<NodeId>, Vec<NodeId>) = settings
                .roster
                .servers_of(copy.parent.shard)
                .partition(|server| self.connected.contains(server));
            out.connect.extend(others);
            let next = self.server_switches.checked_rem(connected.len()).map(|index| connected[index]);
            self.source = self.source.filter(|source| connected.contains(source)).or(next);
        }
        let Some(source) = self.source else { return };
        let count = if self.is_behind { MAX_EXCERPTS } else { 1 };
        let wanted: Vec<u64> = (self.proposed..).step_by(MAX_COPY_BYTES).take(count).collect();
        let event = if self.boundary <= self.proposed { self.boundary.max(copy.copied) } else { copy.copied };
        for position in self.excerpts.request(now, &wanted, settings.timeouts.election()) {
            out.remote.push((source, ShardRequest::Journal { request: REQUEST_NUMBER, event, position }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::Parent;
    use crate::base::config::{Timeouts, Topology};
    use crate::base::types::ShardId;
    use crate::paxos::disk_space::record_bytes;
    use crate::shard::leadership::peer_timeouts::SharedTimeouts;

    fn child() -> (CoreSettings, CopyStatus) {
        let topology = Topology { clusters: 1, ..Topology::default() };
        let timeouts = Timeouts::default();
        let settings = CoreSettings {
            peers: Vec::new(),
            members: Default::default(),
            me: NodeId(4),
            shard: ShardId(2),
            topology,
            roster: topology.roster().with_clusters(2),
            limits: Limits::default(),
            configured_timeouts: timeouts,
            cluster_timeouts: crate::base::config::ClusterTimeouts::new(timeouts),
            timeouts,
            shared_timeouts: SharedTimeouts::new(&timeouts, &[]),
        };
        let parent =
            Parent { shard: ShardId(1), first_bucket: 0, token: 0, position: 0, checksum: 0, restoration: 0 };
        (settings, CopyStatus { parent, copied: 0, next: 0, fault: None })
    }

    #[test]
    fn space_is_secured_for_the_bytes_that_arrive() {
        let (mut settings, copy) = child();
        settings.limits.batch_bytes = 1500;
        let bytes = Value::from_slice(&[1; 18_020]);
        let response = ShardResponse::Journal { request: REQUEST_NUMBER, position: 0, bytes, boundary: 0 };
        let input = LinkEvent::Response { from: NodeId(1), response };
        let demand = crate::shard::Input::Remote(input.clone()).space_demand(&settings.limits);
        let mut copier = Copier::default();
        let mut queue = ProposalQueue::default();
        copier.receive(Time(0), input, &settings);
        copier.end_turn(Time(0), Some(copy), true, &settings, &mut queue, &mut Output::default());
        assert_eq!((queue.len(), queue.blocks().map(record_bytes).sum::<u64>()), (13, demand), "W1");
    }

    /// Copies 200 excerpts from a far parent. Returns the numbers of round trips and of answers.
    fn copy_from_afar() -> (usize, usize) {
        let (settings, mut copy) = child();
        let full = Value(vec![1; MAX_COPY_BYTES].into());
        let mut copier = Copier::default();
        let mut now = Time(0);
        let mut round_trips = 0;
        let mut answers = 0;
        let mut out = Output::default();
        let mut inputs = vec![LinkEvent::Connected(NodeId(1))];
        loop {
            for input in inputs.drain(..).map(Some).chain([None]) {
                input.and_then(|input| copier.receive(now, input, &settings));
                let mut queue = ProposalQueue::default();
                copier.end_turn(now, Some(copy), true, &settings, &mut queue, &mut out);
                assert!(queue.len() <= 1, "W1: a turn proposes only what has arrived in it");
                copy.next = copier.proposed;
            }
            if copy.next >= 200 * MAX_COPY_BYTES as u64 {
                return (round_trips, answers);
            }
            for (from, request) in out.remote.drain(..).take(MAX_EXCERPTS) {
                let ShardRequest::Journal { request, position, .. } = request else { panic!("{request:?}") };
                let response =
                    ShardResponse::Journal { request, position, bytes: full.clone(), boundary: position };
                inputs.push(LinkEvent::Response { from, response });
            }
            now = now + Duration::from_millis(150);
            round_trips += 1;
            answers += inputs.len();
        }
    }

    #[test]
    fn a_far_child_gets_a_window_of_excerpts_in_each_round_trip() {
        let (round_trips, answers) = copy_from_afar();
        assert!(round_trips <= 16 && answers < 200 + MAX_EXCERPTS, "Q7: {round_trips}, {answers}");
    }

    #[test]
    fn a_lost_proposal_is_fetched_again_and_a_silent_server_is_left() {
        let (settings, copy) = child();
        let mut copier = Copier::default();
        // The queue never gets empty, as under load.
        let mut queue = ProposalQueue::default();
        let mut turn = |input| {
            let now = copier.next_deadline().unwrap_or_default();
            let mut out = Output::default();
            copier.receive(now, input, &settings);
            copier.end_turn(now, Some(copy), true, &settings, &mut queue, &mut out);
            let (to, ShardRequest::Journal { position, .. }) = out.remote.pop()? else { return None };
            Some((to.0, position))
        };
        assert_eq!(turn(LinkEvent::Connected(NodeId(1))), Some((1, 0)));
        let response = ShardResponse::Journal {
            request: REQUEST_NUMBER,
            position: 0,
            bytes: Value::from_slice(&[1; 9]),
            boundary: 9,
        };
        assert_eq!(turn(LinkEvent::Response { from: NodeId(1), response }), None);
        assert_eq!(turn(LinkEvent::Connected(NodeId(2))), Some((1, 9)));
        assert_eq!(turn(LinkEvent::Connected(NodeId(2))), Some((2, 0)));
    }
}
