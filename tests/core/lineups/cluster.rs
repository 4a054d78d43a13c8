//! One cluster with the production log and turn, in virtual time, whose servers a test adds, stops
//! and harms. After each turn, it checks that equal slots give equal banks.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::config::{Amendment, Limits, Lineup, Roster, Stage, Topology};
use shardpaxosbank::internal::bank::command;
use shardpaxosbank::internal::coordinator::message::{ShardRequest, ShardResponse};
use shardpaxosbank::internal::paxos::{self, Replica};
use shardpaxosbank::internal::shard::drive::{self, ServerConfig};
use shardpaxosbank::internal::shard::{self, Input, PeerMessage, Shard};
use shardpaxosbank::internal::sim::{Outbox, Sent};
use shardpaxosbank::internal::wal::{DirectoryIdentity, ExpectedIdentity, MemDisk, Retention, Wal, survey};
use shardpaxosbank::types::{ClientId, NodeId, Origin, ShardId, Slot, Time, Value};

/// The virtual time after which a wait fails.
const PATIENCE: Duration = Duration::from_secs(30);
/// Long enough for several elections.
pub const A_WHILE: Duration = Duration::from_secs(3);
const SEGMENT_BYTES: u64 = 8192;
/// The offset of the value in a record.
const RECORD_HEADER_BYTES: usize = 56;

pub struct Cluster {
    topology: Topology,
    limits: Limits,
    pub now: Time,
    /// Each server's disk, and the configuration that it had when it was first started.
    directories: BTreeMap<NodeId, (MemDisk, Roster)>,
    running: BTreeMap<NodeId, (Shard, Wal<MemDisk>)>,
    wire: VecDeque<(NodeId, NodeId, PeerMessage)>,
    /// Whether a message from the first server to the second is lost.
    pub is_lost: fn(NodeId, NodeId, &PeerMessage) -> bool,
    digests: BTreeMap<Slot, u64>,
    incarnations: u128,
    replies: Vec<ShardResponse>,
    /// The servers that have become leaders, in order.
    pub elected: Vec<NodeId>,
    /// The servers that have installed a snapshot of another.
    pub installers: Vec<NodeId>,
}

/// Keeps leaders from taking the next step of a change.
fn lose_reports(_: NodeId, _: NodeId, message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::WholeCopy(_))
}

pub fn lose_nothing(_: NodeId, _: NodeId, _: &PeerMessage) -> bool {
    false
}

impl Cluster {
    /// Starts a new cluster, in which S1 leads. Applied values leave the memory at once, so that
    /// lagging servers are served from disk.
    pub fn new(size: u16) -> Cluster {
        Cluster::with_limits(size, Limits { tail_bytes: 0, ..Limits::default() })
    }

    pub fn with_limits(size: u16, limits: Limits) -> Cluster {
        let topology = Topology { clusters: 1, servers_per_cluster: size, accounts: 4, initial_balance: 10 };
        let mut cluster = Cluster {
            topology,
            limits,
            now: Time(1_000_000),
            directories: BTreeMap::new(),
            running: BTreeMap::new(),
            wire: VecDeque::new(),
            is_lost: lose_nothing,
            digests: BTreeMap::new(),
            incarnations: 0,
            replies: Vec::new(),
            elected: Vec::new(),
            installers: Vec::new(),
        };
        for server in topology.roster().servers() {
            cluster.format(server, Origin::Founder, topology.roster());
            cluster.start(server);
        }

        cluster.turn(NodeId(1), [Input::Campaign]);
        cluster.write();
        cluster
    }

    fn format(&mut self, server: NodeId, origin: Origin, roster: Roster) {
        self.incarnations += 1;
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology: self.topology,
            server,
            shard: ShardId(1),
            incarnation: self.incarnations,
            origin,
        };
        let disk = MemDisk::new();
        let wal = Wal::format(disk.clone(), identity, SEGMENT_BYTES).expect("an empty disk");
        wal.record_founding_level(HIGHEST_LEVEL).expect("a sound disk");
        self.directories.insert(server, (disk, roster));
    }

    pub fn start(&mut self, server: NodeId) {
        let (disk, roster) = self.directories[&server].clone();
        let expected = ExpectedIdentity { cluster_id: Some(1), topology: self.topology, server };
        let (wal, recovered) = Wal::open(disk, expected).expect("a usable directory");
        let mut wal =
            wal.with_retention(Retention { audit_bytes: 0, audit_age: None }).expect("a sound disk");

        let config = ServerConfig { roster, limits: self.limits, ..ServerConfig::new(server, self.topology) };
        let random = u64::from(server.0) * 77;
        let shard = drive::restore(config, self.now, random, &mut wal, recovered).expect("a usable log");
        self.running.insert(server, (shard, wal));
    }

    /// Kills a server. The messages that it has sent and that are still on their way are lost.
    pub fn stop(&mut self, server: NodeId) {
        self.running.remove(&server);
        self.wire.retain(|(from, ..)| *from != server);
    }

    /// Gives a stopped server an empty disk.
    pub fn wipe(&mut self, server: NodeId) {
        let (_, roster) = self.directories[&server].clone();
        self.format(server, Origin::Replacement, roster);
    }

    /// Leaves no free space on a server's disk, or makes it unlimited again.
    pub fn set_full(&self, server: NodeId, is_full: bool) {
        let (disk, _) = &self.directories[&server];
        disk.set_capacity(is_full.then(|| disk.used()));
    }

    /// Damages all copies of a slot's value in the log of a stopped server.
    pub fn damage(&self, server: NodeId, slot: Slot) {
        let (disk, _) = &self.directories[&server];
        let mut places = Vec::new();
        let surveyed = survey(disk, |record| {
            if record.slot == slot && !record.payload.is_empty() {
                places.push((format!("wal-{:08}.seg", record.segment), record.offset as usize));
            }
        });
        assert!(surveyed.is_ok() && !places.is_empty(), "{server} has no value for slot {slot}");

        for (name, offset) in places {
            let mut content = disk.contents(&name).expect("a segment");
            content[offset + RECORD_HEADER_BYTES] ^= 0xff;
            disk.overwrite(&name, content);
        }
    }

    pub fn replica(&self, server: NodeId) -> &Replica {
        self.running[&server].0.replica()
    }

    pub fn lineup(&self, server: NodeId) -> &Lineup {
        self.replica(server).lineup()
    }

    pub fn has_whole_copy(&self, server: NodeId) -> bool {
        self.running[&server].0.has_whole_copy()
    }

    /// The running leader with the highest ballot.
    pub fn leader(&self) -> Option<NodeId> {
        let leaders = self.running.keys().copied().filter(|server| self.replica(*server).is_leader());
        leaders.max_by_key(|server| self.replica(*server).promised())
    }

    pub fn turn(&mut self, server: NodeId, inputs: impl IntoIterator<Item = Input>) {
        let Some((shard, wal)) = self.running.get_mut(&server) else { return };
        let mut outbox = Outbox::new(self.now, 0);
        drive::turn(self.now, shard, wal, inputs, &mut outbox).expect("no server has to stop");
        while wal.prepare_ahead().expect("a sound disk") || shard.has_backlog() {
            drive::turn(self.now, shard, wal, [], &mut outbox).expect("no server has to stop");
        }

        let bank = shard.bank();
        let known = *self.digests.entry(bank.applied()).or_insert(bank.digest());
        assert_eq!(bank.digest(), known, "P2: {server} has another bank after slot {}", bank.applied());

        for outgoing in outbox.outgoing {
            match outgoing.sent {
                Sent::Peer(to, message) => self.wire.push_back((server, to, message)),
                Sent::Client(_, response) => self.replies.push(response),
                Sent::Paxos(paxos::Event::Leading { .. }) => self.elected.push(server),
                Sent::Shard(shard::Event::SnapshotInstalled { .. }) => self.installers.push(server),
                _ => {}
            }
        }
    }

    /// Delivers the next message. If there is none, fires the next timer.
    fn step(&mut self) {
        if let Some((from, to, message)) = self.wire.pop_front() {
            if !(self.is_lost)(from, to, &message) {
                self.turn(to, [Input::Peer { from, message }]);
            }
            return;
        }

        let deadlines = self.running.iter().map(|(server, (shard, _))| (shard.next_deadline(), *server));
        let (due, server) = deadlines.min().expect("a server runs");
        self.now = due.max(Time(self.now.0 + 1));
        let random = self.now.0.wrapping_mul(u64::from(server.0)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.turn(server, [Input::Timer { random }]);
    }

    /// Runs until the first turn after which `is_reached` holds.
    #[track_caller]
    pub fn until(&mut self, is_reached: impl Fn(&Cluster) -> bool) {
        let end = self.now + PATIENCE;
        while !is_reached(self) {
            assert!(self.now < end, "waited in vain:\n{}", self.describe());
            self.step();
        }
    }

    pub fn pass(&mut self, length: Duration) {
        let end = self.now + length;
        self.until(|cluster| cluster.now >= end);
    }

    fn describe(&self) -> String {
        let line = |server: &NodeId| {
            let replica = self.replica(*server);
            let ballot = replica.promised();
            let decided = replica.decided();
            format!(
                "{server} has promised {ballot}, and knows slot {decided} with lineup {}\n",
                replica.lineup()
            )
        };
        self.running.keys().map(line).collect()
    }

    /// Asks a server to open a session, which takes a slot.
    pub fn submit(&mut self, server: NodeId) {
        let mut blocks = Vec::new();
        command::put_open(&mut blocks);
        self.request(server, ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) });
    }

    pub fn request(&mut self, server: NodeId, request: ShardRequest) {
        self.turn(server, [Input::Request { client: ClientId(1), request }]);
    }

    /// Whether any write was done, or any leader confirmed, since the last call.
    pub fn has_served(&mut self) -> bool {
        let is_service = |reply| matches!(reply, ShardResponse::Done { .. } | ShardResponse::Leading { .. });
        self.replies.drain(..).any(is_service)
    }

    /// Repeats a write until some leader has decided it. Returns that leader.
    #[track_caller]
    pub fn write(&mut self) -> NodeId {
        for _ in 0..10 {
            self.until(|cluster| cluster.leader().is_some());
            let leader = self.leader().expect("it was awaited");
            self.replies.clear();
            self.submit(leader);
            self.until(|cluster| !cluster.replies.is_empty());
            if self.has_served() {
                return leader;
            }
        }
        panic!("no write is decided:\n{}", self.describe());
    }

    /// Announces a change, and starts the joining servers. Returns once their copies are whole,
    /// but no leader hears of that until the test resets [`Cluster::is_lost`].
    #[track_caller]
    pub fn announce(&mut self, joining: &[NodeId], leaving: &[NodeId]) {
        self.is_lost = lose_reports;
        let leader = self.write();
        let version = self.lineup(leader).version;
        let amendment = Amendment::Announce {
            joining: joining.iter().copied().collect(),
            leaving: leaving.iter().copied().collect(),
            addresses: Default::default(),
        };
        self.turn(leader, [Input::Amend { version, amendment }]);
        self.until(|cluster| cluster.lineup(leader).version > version);

        for server in joining {
            self.format(*server, Origin::Replacement, self.running[&leader].0.roster().clone());
            self.start(*server);
        }
        self.until(|cluster| joining.iter().all(|server| cluster.has_whole_copy(*server)));
    }

    /// Waits until a leader has settled on these members, and all that run have caught up with it.
    #[track_caller]
    pub fn settle_on(&mut self, members: &[NodeId]) {
        self.is_lost = lose_nothing;
        let is_settled =
            |lineup: &Lineup| lineup.stage() == Stage::Settled && lineup.members.iter().eq(members);
        self.until(|cluster| cluster.leader().is_some_and(|leader| is_settled(cluster.lineup(leader))));

        let leader = self.write();
        let decided = self.replica(leader).decided();
        let running =
            Vec::from_iter(members.iter().copied().filter(|member| self.running.contains_key(member)));
        self.until(|cluster| {
            running
                .iter()
                .all(|one| cluster.replica(*one).decided() >= decided && cluster.has_whole_copy(*one))
        });
    }
}
