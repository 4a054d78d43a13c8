//! Collects the outputs of a turn (one iteration of a server's event loop). The model checker and
//! tests use the same type.

use std::rc::Rc;

use crate::base::types::{ClientId, NodeId, Time};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::shard::PeerMessage;
use crate::shard::drive::Ports;
use crate::shard::witness::Testimony;
use crate::sim::world::read_meter::ReadMeter;
use crate::wal::CommitStats;
use crate::{paxos, shard};

#[derive(Debug)]
pub enum Sent {
    Peer(NodeId, PeerMessage),
    Client(ClientId, ShardResponse),
    Remote(NodeId, ShardRequest),
    Testimony(NodeId, Box<Testimony>),
    Connect(NodeId),
    Paxos(paxos::Event),
    Shard(shard::Event),
    Synced,
}

/// An output of a turn.
#[derive(Debug)]
pub struct TimedOutput {
    /// The time at which the output leaves the server.
    pub at: Time,
    /// The number of syncs that precede the output in its turn.
    pub syncs: usize,
    pub sent: Sent,
}

#[derive(Debug)]
pub struct Outbox {
    /// The end of the turn so far. Only syncs and reads take time.
    pub at: Time,
    sync_us: u64,
    /// The meter of the server's disk, and its seek time.
    reads: Option<(Rc<ReadMeter>, u64)>,
    /// The time of the reads and syncs that `at` includes.
    disk_us: u64,
    pub syncs: usize,
    pub outgoing: Vec<TimedOutput>,
}

impl Outbox {
    pub fn new(now: Time, sync_us: u64) -> Outbox {
        Outbox { at: now, sync_us, reads: None, disk_us: 0, syncs: 0, outgoing: Vec::new() }
    }

    /// Makes the reads and syncs that `meter` records from now on delay the later outputs.
    pub(crate) fn with_reads(self, meter: Rc<ReadMeter>, seek_us: u64) -> Outbox {
        meter.reset();
        Outbox { reads: Some((meter, seek_us)), ..self }
    }

    /// Advances the end of the turn by the time of the latest reads and syncs.
    pub(crate) fn charge_reads(&mut self) {
        let Some((meter, seek_us)) = &self.reads else { return };
        let total_us = meter.reads().duration_us(*seek_us) + meter.reads().syncs * self.sync_us;
        self.at.0 += total_us - std::mem::replace(&mut self.disk_us, total_us);
    }

    fn push(&mut self, sent: Sent) {
        self.charge_reads();
        self.outgoing.push(TimedOutput { at: self.at, syncs: self.syncs, sent });
    }
}

impl Ports for Outbox {
    fn peer(&mut self, to: NodeId, message: &PeerMessage) {
        self.push(Sent::Peer(to, message.clone()));
    }

    fn client(&mut self, to: ClientId, response: ShardResponse) {
        self.push(Sent::Client(to, response));
    }

    fn remote(&mut self, to: NodeId, request: ShardRequest) {
        self.push(Sent::Remote(to, request));
    }

    fn testimony(&mut self, to: NodeId, testimony: Testimony) {
        self.push(Sent::Testimony(to, Box::new(testimony)));
    }

    fn connect(&mut self, to: NodeId) {
        self.push(Sent::Connect(to));
    }

    fn flush(&mut self) {}

    fn synced(&mut self, _: &CommitStats) {
        self.outgoing.push(TimedOutput { at: self.at, syncs: self.syncs, sent: Sent::Synced });
        self.charge_reads();
        self.syncs += 1;
    }

    fn paxos_event(&mut self, event: paxos::Event) {
        self.push(Sent::Paxos(event));
    }

    fn shard_event(&mut self, event: shard::Event) {
        self.push(Sent::Shard(event));
    }
}
