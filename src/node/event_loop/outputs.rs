//! Sends the messages of the core, and logs and counts its events.

use super::gateway_links::OWN_GATEWAY;
use crate::base::clock::{Clock, uptime};
use crate::base::codec::{Opener, kind};
use crate::base::config::Rules;
use crate::base::config::limits::CLIENT_BUFFER_BYTES;
use crate::base::types::{ClientId, NodeId, Time};
use crate::coordinator::{LinkEvent, message};
use crate::gateway::Gateway;
use crate::node::event_loop::statements::StatementRequests;
use crate::node::turn_log::{ReportedDamage, TurnLog};
use crate::paxos;
use crate::shard::drive::Ports;
use crate::shard::witness::Testimony;
use crate::shard::{self, DetectedRollback, Notice, PeerMessage, Shard};
use crate::transport::admin::status::{Won, lost_slots_message};
use crate::transport::connections::Conns;
use crate::transport::wire::with_sections;
use crate::wal::CommitStats;

/// The [`Ports`] through which the core's output leaves during one turn.
pub(super) struct NodePorts<'a> {
    pub now: Time,
    pub me: NodeId,
    pub clock: Clock,
    pub opener: Opener,
    pub lost_peers: &'a [NodeId],
    pub conns: &'a mut Conns,
    pub gateway: &'a mut Gateway,
    pub turn: &'a mut TurnLog,
    /// Collects what the core has to learn in its next turn about its links to other clusters.
    pub link_events: &'a mut Vec<LinkEvent>,
    pub statement_requests: &'a mut StatementRequests,
    /// The time at which the sockets were last flushed, which is when the sync of this turn began.
    pub flushed: Time,
}

/// Answers to queries may fill this much of a send buffer. That is a narrow window of full pages.
const MAX_READING_BYTES: usize = CLIENT_BUFFER_BYTES / 8 * 5;

/// Replaces the answer to a query with a refusal if the connection has too many `queued_bytes`. A
/// wide window of long answers would otherwise leave no space for votes (Q3). Those that are queued
/// narrow the coordinator's window before it asks again. An account with metadata is long, too.
fn fit(response: message::ShardResponse, queued_bytes: usize) -> message::ShardResponse {
    let has_metadata = matches!(&response, message::ShardResponse::Account { info: Ok(info), .. } if !info.labels.is_empty());
    if queued_bytes < MAX_READING_BYTES || response.reading().is_none() && !has_metadata {
        return response;
    }
    message::ShardResponse::Refused { request: response.number(), why: message::ServerRefusal::Busy }
}

/// Passes a response of the core to its client. Returns `false` if it had to be dropped.
pub(super) fn respond(
    now: Time,
    me: NodeId,
    to: ClientId,
    response: message::ShardResponse,
    conns: &mut Conns,
    gateway: &mut Gateway,
) -> bool {
    if to != OWN_GATEWAY {
        let token = to.0 as usize;
        let response = fit(response, conns.queued_bytes(token));
        return conns.send(token, kind::RESPONSE, &with_sections(response));
    }
    gateway.receive(now, LinkEvent::Response { from: me, response }.into());
    true
}

impl Ports for NodePorts<'_> {
    fn peer(&mut self, to: NodeId, message: &PeerMessage) {
        if !self.lost_peers.contains(&to)
            && let Some(token) = self.conns.dial(self.now, to, self.opener)
            && self.conns.send(token, kind::PEER, message)
        {
            self.turn.messages_out += 1;
        }
    }

    fn client(&mut self, to: ClientId, response: message::ShardResponse) {
        let Some(response) = self.statement_requests.intercept(to, response) else { return };
        if respond(self.now, self.me, to, response, self.conns, self.gateway) {
            self.turn.messages_out += 1;
        }
    }

    fn stepped(&mut self, shard: &Shard) {
        self.statement_requests.record_state(shard);
    }

    fn remote(&mut self, to: NodeId, request: message::ShardRequest) {
        match self.conns.send_request(to, &request) {
            Ok(()) => self.turn.messages_out += 1,
            Err(failure) => self.link_events.push(*failure),
        }
    }

    fn testimony(&mut self, to: NodeId, testimony: Testimony) {
        let is_peer = self.conns.context.roster().same_cluster(to, self.me);
        let opener = if is_peer { self.opener } else { Opener::Client };
        if let Some(token) = self.conns.dial(self.now, to, opener) {
            let capabilities = self.conns.capabilities;
            let offset = self.conns.context.clock_offset;
            let frame = (capabilities, Some(&testimony), self.clock.wall_time(), testimony.stall, offset);
            self.conns.send(token, kind::CAPABILITIES, &frame);
        }
    }

    fn connect(&mut self, to: NodeId) {
        // The server also dials for other purposes, so the core may have missed the start of a
        // connection. It would wait for another one as long as this one lasts (T4).
        if self.conns.has_announced(to) {
            self.link_events.push(LinkEvent::Connected(to));
        }
        self.conns.dial(self.now, to, Opener::Client);
    }

    fn flush(&mut self) {
        // The flush at the end of the loop reports connections that break here.
        self.conns.flush_quietly();
        // The followers have their proposals now, so these replies do not delay them.
        self.gateway.reply_early(self.now, self.conns);
        self.conns.flush_quietly();
        self.flushed = self.clock.now();
    }

    fn synced(&mut self, stats: &CommitStats) {
        self.turn.commits.push(self.clock.now().since(self.flushed) / stats.syncs.max(1));
        self.turn.wal_bytes += stats.bytes;
    }

    fn paxos_event(&mut self, event: paxos::Event) {
        use paxos::Event::*;
        let me = self.me;
        self.turn.count_paxos(&event);
        match &event {
            Leading { ballot, decided, phase1_end } => {
                let reproposed = phase1_end.0 - decided.0;
                log::info!("{me} leads in ballot {ballot} and proposes {reproposed} open slots again");
                let at_us = uptime(self.now).as_micros() as u64;
                self.turn.won.push(Won { ballot: *ballot, at_us, reproposed });
            }
            LostLeadership { ballot, why } => log::info!("{me} no longer leads in ballot {ballot}: {why}"),
            SpaceShort { room } => log::warn!(
                "{me}: the disk is full, or out of inodes; the log has room for {room} more bytes, and new requests are refused before they run out"
            ),
            SpaceBack => log::info!("{me}: the disk has space again"),
            LogRepaired => log::info!("{me}: the damage to its log is repaired"),
            Rewritten { slot } => {
                log::info!(
                    "{me}: slot {slot} was damaged; its value came from another server and is stored again"
                )
            }
            Lost { slots, decided } => self.turn.lost = Some(lost_slots_message(slots, *decided)),
            Ignored { from, what } => log::warn!("{me}: ignored {what} from {from}"),
            _ => log::debug!("{me}: {event:?}"),
        }
    }

    fn shard_event(&mut self, event: shard::Event) {
        use shard::Event::*;
        let me = self.me;
        self.turn.count_shard(&event);
        match &event {
            Led { transactions, latency, .. } => {
                // The core's clock does not advance during a turn, and a server without peers
                // proposes and decides in the same turn. So add the time that this turn has taken.
                let latency = *latency + self.clock.now().since(self.now);
                self.turn.led_slots.push((*transactions, latency));
            }
            Applied { .. } => {}
            RulesProposed(Rules { level, locks }) => {
                log::info!("{me} proposes rules of level {level} with {locks} locks to its cluster")
            }
            TooSlow => {
                log::warn!("{me} is too slow to lead; it transfers its leadership if another server can lead")
            }
            DiskFromThePast { witness } => {
                log::error!("{me}: {witness} reports that {}", DetectedRollback::Disk(me))
            }
            Recovering { id } => log::info!("{me} finishes {id}, which has been in doubt for too long"),
            SnapshotBegun { from, slot } => {
                log::info!("{me} lags: {from} sends it the snapshot of slot {slot}")
            }
            SnapshotInstalled { slot } => log::info!("{me} continues from the snapshot of slot {slot}"),
            SnapshotRefused { from, slot, why } => {
                log::error!("{me} refuses the snapshot of slot {slot} from {from}: {why}")
            }
            SnapshotDamaged { slot, why } => {
                log::warn!("{me} cannot send the snapshot of slot {slot}: {why}");
                self.turn.damage.push(ReportedDamage::Other(why.clone()));
            }
            LogDamaged { slot, why } => {
                log::debug!("{me} cannot read slot {slot} back: {why}");
                self.turn.damage.push(ReportedDamage::Other(format!(
                    "slot {slot} is decided and cannot be read back: {why}"
                )));
            }
            Journal(Notice::Damaged(why)) => self.turn.damage.push(ReportedDamage::Journal(why.clone())),
            Journal(Notice::IndexDamaged(why)) => self.turn.damage.push(ReportedDamage::Other(why.clone())),
            Journal(Notice::Fetched { from, start, end }) => {
                log::info!("{me} has fetched bytes {start} to {end} of its journal from {from}")
            }
            Journal(Notice::Undecodable { from, why }) => log::warn!(
                "{me} cannot decode a message about the journal from {from} ({why}), so snapshots and repairs may \
                 stall; check that both servers run releases that work together"
            ),
            Journal(Notice::Blocked(why)) => log::warn!(
                "{me}: a file of its journal or index cannot be written for now ({why}); it keeps trying, so \
                 free some space, or raise the limit of open files if that is the cause"
            ),
            DigestsDiffer { slot } => {
                log::warn!(
                    "{me}: its state after slot {slot} differs from that of another server; see `bank \
                     status`"
                )
            }
            Malformed { client, what } => log::warn!("{me}: {client} sent a malformed request: {what}"),
            _ => log::debug!("{me}: {event:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::message::{QueryRoundAnswer, ShardResponse};
    use crate::ledger::Reading;

    #[test]
    fn answers_to_queries_leave_space_for_other_responses() {
        let is_refused = |answer, queued_bytes| {
            let response = ShardResponse::Books { request: 7, told: Box::new(Ok(answer)) };
            matches!(fit(response, queued_bytes), ShardResponse::Refused { request: 7, .. })
        };
        let reading = || QueryRoundAnswer::Reading(Reading::Hidden);
        assert!(is_refused(reading(), CLIENT_BUFFER_BYTES * 3 / 4), "Q3");
        assert!(!is_refused(reading(), CLIENT_BUFFER_BYTES / 2));
        assert!(!is_refused(QueryRoundAnswer::Time { time: 1, wall: 1 }, CLIENT_BUFFER_BYTES * 3 / 4));
    }
}
