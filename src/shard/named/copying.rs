//! Copies the journal in a split: the leader of the *child* (the added shard) fetches the journal
//! of its *parent* (the shard that is split), and proposes the bytes to its own log (G1).
//!
//! Confirmed bytes are the same on all servers of the parent (J1), so any of them may answer, and a
//! late answer is as good as a new one. The leader keeps using one server until that server times
//! out, disconnects, or has no more bytes and does not lead. The state of this module is not stored
//! on disk: a new leader continues from the bank's state.

use std::collections::BTreeSet;

use crate::bank::command::{self, MAX_COPY_BYTES};
use crate::bank::named::CopyStatus;
use crate::base::config::Limits;
use crate::base::patience::Patience;
use crate::base::types::{NodeId, Time, Value};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::shard::Output;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::settings::CoreSettings;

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

#[derive(Clone, Default, Debug)]
pub(crate) struct Copier {
    connected: BTreeSet<NodeId>,
    /// The number of times that the copier has switched to the next server.
    server_switches: usize,
    /// The server whose response the copier is waiting for.
    awaited_server: Option<NodeId>,
    /// The bytes of the last response, with their position in the journal, until the end of the
    /// turn.
    received: Option<(u64, Value)>,
    /// The journal position up to which bytes have been queued for proposal.
    proposed: u64,
    /// The end of the last complete event that has been received.
    boundary: u64,
    /// The journal position up to which the proposals have taken effect, and the time at which it
    /// was reached.
    progress: (u64, Time),
    /// The time of the next request, or the timeout of the outstanding one. `None` while there is
    /// nothing to copy.
    due: Option<Time>,
    patience: Patience,
    /// The time at which the parent last sent its journal, even if there were no new bytes.
    last_answer: Option<Time>,
}

impl Copier {
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.due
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
        let soon = now + settings.timeouts.heartbeat() / POLLS_PER_HEARTBEAT;
        match input {
            LinkEvent::Connected(server) => _ = self.connected.insert(server),
            LinkEvent::Disconnected(server) => {
                self.connected.remove(&server);
                self.give_up_on(server, soon);
            }
            LinkEvent::Unsent { request: REQUEST_NUMBER, .. } => return None,
            LinkEvent::Response {
                from,
                response: ShardResponse::Journal { position, bytes, boundary, .. },
            } => {
                self.boundary = boundary;
                self.last_answer = Some(now);
                self.patience.record_answer(now);
                if self.awaited_server.take_if(|awaited_server| *awaited_server == from).is_some() {
                    self.due = Some(if bytes.len() < MAX_COPY_BYTES / 2 { soon } else { now });
                }
                self.received = Some((position, bytes));
                return None;
            }
            LinkEvent::Response {
                from,
                response: ShardResponse::Refused { request: REQUEST_NUMBER, .. },
            } => {
                self.patience.record_answer(now);
                self.give_up_on(from, soon);
                return None;
            }
            _ => {}
        }
        Some(input)
    }

    /// If the outstanding request went to `server`, moves its timeout to `due`.
    fn give_up_on(&mut self, server: NodeId, due: Time) {
        if self.awaited_server == Some(server) {
            self.due = Some(due);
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
        let received = self.received.take();
        let Some(copy) = copy.filter(|copy| copy.fault.is_none()) else {
            self.awaited_server = None;
            self.due = None;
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
        }
        if let Some((_, bytes)) = received.filter(|(position, _)| *position == self.proposed) {
            for chunk in bytes.0.chunks(chunk_bytes(&settings.limits)) {
                let mut block = Vec::new();
                command::put_copy(&mut block, self.proposed, chunk);
                queue.push_upkeep(block);
                self.proposed += chunk.len() as u64;
            }
        }
        if self.due.is_some_and(|due| now < due) {
            return;
        }
        self.due = Some(now + settings.timeouts.heartbeat() / POLLS_PER_HEARTBEAT);
        if self.awaited_server.take().is_some() {
            self.server_switches += 1;
        }
        if self.proposed - copy.next > WINDOW_BYTES || !index_keeps_up {
            return;
        }
        let (connected, others): (Vec<NodeId>, Vec<NodeId>) =
            settings.roster.servers_of(copy.parent.shard).partition(|server| self.connected.contains(server));
        out.connect.extend(others);
        if let Some(index) = self.server_switches.checked_rem(connected.len()) {
            let event =
                if self.boundary <= self.proposed { self.boundary.max(copy.copied) } else { copy.copied };
            out.remote.push((
                connected[index],
                ShardRequest::Journal { request: REQUEST_NUMBER, event, position: self.proposed },
            ));
            self.awaited_server = Some(connected[index]);
            self.due = Some(now + self.patience.ask(now, settings.timeouts.election()));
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
            me: NodeId(4),
            shard: ShardId(2),
            topology,
            roster: topology.roster().with_clusters(2),
            limits: Limits::default(),
            configured_timeouts: timeouts,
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
