//! Three servers with the production log and the production turn, in virtual time, on a reliable
//! network.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use shardpaxosbank::config::Topology;
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::bank::command;
use shardpaxosbank::internal::coordinator::message::{ShardRequest, ShardResponse};
use shardpaxosbank::internal::paxos;
use shardpaxosbank::internal::shard::{Divergence, Input, PeerMessage, Shard, drive};
use shardpaxosbank::internal::sim::{MemoryBuilder, Outbox, Sent};
use shardpaxosbank::internal::wal::{MemDisk, Wal};
use shardpaxosbank::types::{ClientId, NodeId, Time, Value};

pub const TOPOLOGY: Topology =
    Topology { clusters: 1, servers_per_cluster: 3, accounts: 4, initial_balance: 10 };
pub const CLIENT: ClientId = ClientId(1);
pub const S1: NodeId = NodeId(1);
pub const S2: NodeId = NodeId(2);
pub const S3: NodeId = NodeId(3);

pub fn builder() -> MemoryBuilder {
    MemoryBuilder::new(TOPOLOGY).segment_bytes(8192)
}

/// Formats a new log for a server, as `bank init` does.
pub fn wal(disk: &MemDisk, id: NodeId) -> Wal<MemDisk> {
    let wal = builder().format(disk.clone(), id, 1);
    wal.record_founding_level(HIGHEST_LEVEL).expect("a sound disk");
    builder().open(disk.clone(), id).expect("it was just formatted").0
}

pub struct World {
    pub now: Time,
    pub servers: BTreeMap<NodeId, (Shard, Wal<MemDisk>)>,
    wire: VecDeque<(NodeId, NodeId, PeerMessage)>,
    pub replies: Vec<ShardResponse>,
    pub events: Vec<paxos::Event>,
    pub stopped: BTreeMap<NodeId, io::Error>,
    next: u64,
}

impl World {
    pub fn new(now: Time, servers: BTreeMap<NodeId, (Shard, Wal<MemDisk>)>) -> World {
        World {
            now,
            servers,
            wire: VecDeque::new(),
            replies: Vec::new(),
            events: Vec::new(),
            stopped: BTreeMap::new(),
            next: 1,
        }
    }

    /// Asks S1 to campaign, which makes it the leader.
    pub fn elect(&mut self) {
        let request = ShardRequest::Probe { request: 0, campaign: true };
        self.turn(S1, Input::Request { client: CLIENT, request });
        self.pass(Duration::from_millis(200));
        assert!(self.servers[&S1].0.replica().is_leader());
        assert_eq!(self.servers[&S1].0.bank().rules().level, HIGHEST_LEVEL, "the rules that ship");
        self.replies.clear();
    }

    pub fn turn(&mut self, id: NodeId, input: Input) {
        let Some((shard, wal)) = self.servers.get_mut(&id) else { return };
        let mut outbox = Outbox::new(self.now, 0);
        let mut done = drive::turn(self.now, shard, wal, [input], &mut outbox);
        while done.is_ok() && shard.has_backlog() {
            done = drive::turn(self.now, shard, wal, [], &mut outbox);
        }
        for outgoing in outbox.outgoing {
            match outgoing.sent {
                Sent::Peer(to, message) => self.wire.push_back((id, to, message)),
                Sent::Client(_, response) => self.replies.push(response),
                Sent::Paxos(event) => self.events.push(event),
                _ => {}
            }
        }
        if let Err(e) = done {
            self.servers.remove(&id);
            self.stopped.insert(id, e);
        }
    }

    fn settle(&mut self) {
        while let Some((from, to, message)) = self.wire.pop_front() {
            self.turn(to, Input::Peer { from, message });
        }
    }

    /// Lets time pass, from one deadline to the next.
    pub fn pass(&mut self, length: Duration) {
        let end = self.now + length;
        while self.now < end {
            self.settle();
            let deadlines = self.servers.values().map(|(shard, _)| shard.next_deadline());
            self.now = deadlines.min().map_or(end, |due| due.max(Time(self.now.0 + 1))).min(end);
            for id in [S1, S2, S3] {
                if self.servers.get(&id).is_some_and(|(shard, _)| shard.next_deadline() <= self.now) {
                    let random = self.now.0.wrapping_mul(u64::from(id.0)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                    self.turn(id, Input::Timer { random });
                }
            }
        }
        self.settle();
    }

    /// Asks a server to open a session, which takes a slot, and waits for the answer.
    pub fn open_at(&mut self, id: NodeId) -> Vec<ShardResponse> {
        let mut blocks = Vec::new();
        command::put_open(&mut blocks);
        self.next += 1;
        let request = ShardRequest::Submit { request: self.next, blocks: Value::from_slice(&blocks) };
        self.turn(id, Input::Request { client: CLIENT, request });
        self.pass(Duration::from_millis(3));
        std::mem::take(&mut self.replies)
    }

    pub fn open(&mut self) -> Vec<ShardResponse> {
        self.open_at(S1)
    }

    pub fn divergence(&self, id: NodeId) -> &Divergence {
        drive::divergence(&self.stopped[&id]).expect("its state is the reason, not its disk")
    }
}
