//! The simulated world: virtual time, the queue of events, servers, coordinators, and the faults
//! injected into them. A *client* here is a coordinator with the operations that were submitted to
//! it. A *turn* is one iteration of the event loop of a server or client.

pub(crate) mod bandwidth;
pub(crate) mod clients;
pub(crate) mod clock;
pub(crate) mod connections;
pub(crate) mod disk;
pub(crate) mod journal;
pub(crate) mod lineups;
pub(crate) mod network;
pub(crate) mod old_logs;
pub(crate) mod outbox;
pub(crate) mod read_meter;
pub mod rollout;
pub(crate) mod schedule;
pub(crate) mod server;
pub(crate) mod situations;
pub(crate) mod text;
pub(crate) mod trace;
pub(crate) mod turn;

use std::collections::BTreeSet;

use crate::base::config::limits::CLIENT_BUFFER_BYTES;
use crate::base::config::{Limits, Roster, Timeouts, Topology};
use crate::base::types::{AccountId, ClientId, NodeId, Origin, Session, Time, TxnId};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;
use crate::coordinator::{self, LinkEvent};
use crate::paxos::Message;
use crate::shard::{Input, PeerMessage};
use crate::sim::checks::acceptances::first_disk;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::stage::Stage;
use crate::sim::workload::SplitMix64;
use crate::sim::world::clients::{SimClient, SubmittedOp};
use crate::sim::world::clock::SimClock;
use crate::sim::world::connections::Connections;
use crate::sim::world::lineups::Changes;
use crate::sim::world::network::{Endpoint, Obstacle, Packet, SimNetwork, Weather};
use crate::sim::world::old_logs::OldLogs;
use crate::sim::world::rollout::Rollout;
use crate::sim::world::schedule::{Schedule, WorldEvent};
use crate::sim::world::server::{RunningServer, SimServer};
use crate::sim::world::trace::{TraceHash, TraceSink, keep_recent};
use crate::trace::{Recorder, ServerTap};
use crate::wal::{DirectoryIdentity, Retention, Wal};

/// The usual time that a connection attempt waits for an answer. Real ones wait for seconds, but
/// most faults of a run are shorter.
const CONNECT_TIMEOUT_US: u64 = 300_000;

/// The id of a connection that is gone; responses to it are dropped. Real connections are numbered
/// from 1 on.
const NOBODY: ClientId = ClientId(u64::MAX - 1);

#[derive(Clone, Debug)]
pub struct Options {
    pub topology: Topology,
    /// The number of clusters that all configurations list after the founding clusters.
    pub added_clusters: u16,
    pub timeouts: Timeouts,
    pub limits: Limits,
    pub seed: u64,
    pub weather: Weather,
    /// The shortest and the longest duration of a sync.
    pub sync_us: (u64, u64),
    pub segment_bytes: u64,
    pub retention: Retention,
    /// Whether power failures tear most of the unsynced data, and tear the log into cache lines
    /// instead of sectors.
    pub lines: bool,
    /// Whether the clocks start at different times.
    pub odd_clocks: bool,
    /// The servers that formatted their own disks when they first started. One command formatted
    /// all other disks together (W3).
    pub provisional: BTreeSet<NodeId>,
    /// Whether the founding clusters start from logs below the serving level. None of their disks
    /// may be provisional.
    pub has_old_logs: bool,
    /// Whether these logs have filled the disks, so that only their reserve is left.
    pub has_full_logs: bool,
    /// Whether the coordinators of clients record refusals, as those of gateways do (L15).
    pub has_final_refusals: bool,
    pub rollout: Rollout,
    pub trace: TraceSink,
}

impl Options {
    /// All clusters, the added ones included, with their first servers.
    pub fn roster(&self) -> Roster {
        self.topology.roster().with_clusters(self.topology.clusters + self.added_clusters)
    }
}

pub struct World {
    pub options: Options,
    pub now: Time,
    pub rng: SplitMix64,
    pub network: SimNetwork,
    pub servers: VecMap<NodeId, SimServer>,
    pub clients: VecMap<u32, SimClient>,
    /// The unread inputs of the coordinators in gateways, whose turns `edge` runs instead of the
    /// world.
    pub(crate) mailboxes: VecMap<u32, Vec<coordinator::Input>>,
    /// The operations of coordinators that have died, and of the clients of gateways, each with its
    /// client's number.
    pub departed: Vec<(u32, SubmittedOp)>,
    /// The sessions that were opened for client-chosen ids.
    pub opened: Vec<Session>,
    pub checker: Checker,
    pub coverage: Coverage,
    pub hash: TraceHash,
    /// The readable log of the run, with [`TraceSink::Keep`]. Stories remove the lines that they
    /// have read.
    pub log: Vec<String>,
    /// Whether the readable log contains heartbeats and other frequent messages.
    pub chatter: bool,
    pub(crate) events: Schedule,
    pub(crate) connections: Connections,
    pub(crate) changes: Changes,
    /// For each transaction in doubt, the servers that are currently recovering it.
    pub(crate) recoverers: VecMap<TxnId, BTreeSet<NodeId>>,
    /// The number of pieces of the largest snapshot that a server was offered.
    pub(crate) max_pieces: u64,
    /// The longest delay before a thread of a journal begins its work.
    pub(crate) thread_lag_us: u64,
    /// The time that a disk takes for a read that does not continue the previous one.
    pub seek_us: u64,
    /// See [`Plan::refuses_connections`](crate::sim::Plan::refuses_connections).
    pub(crate) refuses_connections: bool,
    /// How often a reader of reports has read its disk for one.
    pub(crate) executed_reports: usize,
    /// The bytes that a coordinator can send to one server in a turn.
    pub(crate) buffer_bytes: usize,
    /// The time that a connection attempt waits. It must exceed every lasting round trip.
    pub(crate) connect_timeout_us: u64,
    /// Whether clients sometimes query a named account as soon as their payment is acknowledged.
    pub(crate) reads_back: bool,
    /// Whether the operations of every second client form a pipeline.
    pub(crate) has_pipelines: bool,
    pub(crate) next_client: u32,
    pub(crate) next_tag: u64,
    pub(crate) recorder: Option<Recorder>,
    /// Only the world of a story has one.
    pub(crate) stage: Option<Box<Stage>>,
}

impl World {
    /// Formats all disks, and starts all servers except one that is planned to start late.
    pub fn new(options: Options) -> World {
        let Options { topology, limits, weather, seed, segment_bytes, odd_clocks, .. } = options;
        let roster = options.roster();
        let mut world = World {
            options,
            now: Time(0),
            rng: SplitMix64::new(seed),
            network: SimNetwork::new(weather),
            servers: VecMap::new(),
            clients: VecMap::new(),
            mailboxes: VecMap::new(),
            departed: Vec::new(),
            opened: Vec::new(),
            checker: Checker::new(topology, roster.clone(), &limits),
            coverage: Coverage::default(),
            hash: TraceHash::default(),
            log: Vec::new(),
            chatter: false,
            events: Schedule::default(),
            connections: Connections::default(),
            changes: Changes::new(roster.clone()),
            recoverers: VecMap::new(),
            max_pieces: 0,
            thread_lag_us: 0,
            seek_us: 0,
            refuses_connections: false,
            executed_reports: 0,
            buffer_bytes: CLIENT_BUFFER_BYTES,
            connect_timeout_us: CONNECT_TIMEOUT_US,
            reads_back: false,
            has_pipelines: false,
            next_client: 1,
            next_tag: 1,
            recorder: None,
            stage: None,
        };
        let old_logs = OldLogs::draw(&mut world);
        for id in roster.servers() {
            let shown = if odd_clocks { world.rng.below(1 << 40) } else { 0 };
            let server = SimServer::new(id, SimClock::new(Time(shown)));
            let incarnation = first_disk(id).0;
            let is_provisional = world.options.provisional.contains(&id);
            let origin = if is_provisional { Origin::Provisional } else { Origin::Founder };
            let identity = DirectoryIdentity {
                cluster_id: 1,
                topology,
                server: id,
                shard: topology.roster().shard_of(id),
                incarnation,
                origin,
            };
            let mut wal = Wal::format(server.disk.clone(), identity, segment_bytes)
                .expect("W3: a new disk takes a log");
            if !old_logs.write(id, &mut wal, &server.disk) {
                wal.record_founding_level(world.options.rollout.founding_level()).expect("a sound disk");
            }
            drop(wal);
            world.servers.insert(id, server);
            if is_provisional && world.is_founded(roster.shard_of(id)) {
                // The bank expects the disk that it was created with, which was lost before its
                // first use.
                world.insert_disk(id, Origin::Provisional);
            }
            // A founding entry needs every server, so a late server would only delay it.
            if !world.options.rollout.starts_late(id) || !world.options.provisional.is_empty() {
                world.start(id);
            }
        }
        world
    }

    /// Passes everything that happens from now on to `recorder`, which must already be recording.
    pub fn record(&mut self, recorder: &Recorder) {
        for server in self.servers.values_mut() {
            server.tap = Some(ServerTap::new(server.id, recorder.clone()));
        }
        self.recorder = Some(recorder.clone());
    }

    /// Adds a line to the readable log of the run. Calls `line` only if that log is on.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        let text = |now: Time| format!("{:>9.3} {}", now.0 as f64 / 1000.0, line());
        match &self.options.trace {
            TraceSink::Off => {}
            TraceSink::Keep => self.log.push(text(self.now)),
            TraceSink::Callback(tell) => tell(&text(self.now)),
            TraceSink::Recent(lines) => keep_recent(lines, text(self.now)),
        }
    }

    pub(crate) fn server(&mut self, id: NodeId) -> &mut SimServer {
        self.servers.get_mut(&id).expect("a server of this topology")
    }

    // ---- time ----------------------------------------------------------------------------------

    pub(crate) fn schedule(&mut self, at: Time, event: WorldEvent) {
        self.events.add(at.max(self.now), event);
    }

    /// Schedules a turn for `endpoint` at `at`, unless an earlier turn is due.
    pub(crate) fn wake(&mut self, endpoint: Endpoint, at: Time) {
        self.events.add_turn(at.max(self.now), endpoint);
    }

    /// Processes the next event. Returns false if there is none.
    pub fn step(&mut self) -> bool {
        let Some((at, event)) = self.events.take(self.servers.len()) else { return false };
        self.now = at;
        match event {
            WorldEvent::Arrive { from, to, packet } if self.stage.is_some() => {
                self.arrive_on_stage(from, to, *packet)
            }
            WorldEvent::Arrive { from, to, packet } => _ = self.arrive(from, to, *packet),
            WorldEvent::Wake(endpoint) if self.events.take_turn(at, endpoint) => match endpoint {
                Endpoint::Server(id) => self.server_turn(id),
                Endpoint::Client(id) => self.client_turn(id),
            },
            WorldEvent::Wake(_) => {}
            WorldEvent::Keeper(id) => self.keeper_turn(id),
            WorldEvent::Reader(id) => self.reader_turn(id),
            WorldEvent::RepeatRequest => self.repeat_request(),
            WorldEvent::Join(id) => self.join(id),
            WorldEvent::ConnectTimeout { owner, server, connection } => {
                let is_open = self.connections.get_open(owner, server).is_some();
                if self.connections.has(owner, server, connection) && !is_open {
                    self.disconnected(owner, server);
                }
            }
        }
        true
    }

    pub fn run_until(&mut self, end: Time) {
        while self.events.next_time().is_some_and(|at| at <= end) {
            self.step();
        }
        self.now = self.now.max(end);
    }

    /// Like [`World::run_until`], but stops as soon as a gateway has an input.
    pub(crate) fn run_until_mail(&mut self, end: Time) {
        while self.mailboxes.values().all(Vec::is_empty) {
            if self.events.next_time().is_none_or(|at| at > end) {
                self.now = self.now.max(end);
                return;
            }
            self.step();
        }
    }

    // ---- the network ---------------------------------------------------------------------------

    fn is_alive(&self, endpoint: Endpoint) -> bool {
        match endpoint {
            Endpoint::Server(id) => self.servers[&id].is_up(),
            Endpoint::Client(id) => self.clients.contains_key(&id) || self.mailboxes.contains_key(&id),
        }
    }

    pub(crate) fn send(&mut self, at: Time, from: Endpoint, to: Endpoint, packet: Packet) {
        let watched = self.stage.is_some().then(|| packet.clone());
        let arrivals = self.network.route(&mut self.rng, at, from, to, packet);
        if let (Some(stage), Some(packet)) = (&mut self.stage, watched) {
            let obstacle = arrivals.is_empty().then(|| self.network.obstacle(from, to));
            stage.watch_departure(self.now, from, to, &packet, obstacle);
        }

        for (arrival, packet) in arrivals {
            self.schedule(arrival, WorldEvent::Arrive { from, to, packet: Box::new(packet) });
        }
    }

    /// Delays all packets on a link, including those that are already in flight.
    pub fn pause_link(&mut self, from: Endpoint, to: Endpoint) {
        self.network.pause_link(from, to);
        let under_way = self.events.remove_packets(|a, b, _| (a, b) == (from, to));
        self.network.parked.extend(under_way);
    }

    /// Delivers all packets that were delayed, in order, including requests whose sender is gone.
    pub fn release(&mut self) {
        self.release_links(self.now, |_, _| true);
    }

    /// Like [`World::release`], for the links that `is_meant` selects. The packets arrive `at`.
    pub(crate) fn release_links(&mut self, at: Time, is_meant: impl Fn(Endpoint, Endpoint) -> bool) {
        for (from, to, packet) in self.network.release_links(is_meant) {
            let packet = match packet {
                Packet::Request(_, request) if !self.is_alive(from) => Packet::Late(request),
                packet => packet,
            };
            self.schedule(at, WorldEvent::Arrive { from, to, packet: Box::new(packet) });
        }
    }

    /// Like `release`, but delivers only the heartbeats and drops all other delayed packets.
    pub fn release_heartbeats(&mut self) {
        self.network
            .parked
            .retain(|(.., packet)| matches!(packet, Packet::Peer(PeerMessage::Paxos(Message::Heartbeat(_)))));
        self.release();
    }

    /// Passes a packet to its receiver. Returns the obstacle if there is one.
    pub(crate) fn arrive(&mut self, from: Endpoint, to: Endpoint, packet: Packet) -> Option<Obstacle> {
        if self.network.drops(from, to) {
            return Some(Obstacle::Cut);
        }
        let is_unplugged =
            |end: &Endpoint| matches!(end, Endpoint::Server(id) if self.servers[id].is_unplugged);
        if let Some(end) = [from, to].into_iter().find(is_unplugged) {
            return Some(Obstacle::Down(end));
        }
        self.hash.add(&(self.now, from, to, &packet));
        if !self.is_alive(to) {
            if let (Packet::Open(id), Endpoint::Server(_)) = (&packet, to) {
                self.send(self.now, to, from, Packet::Reset(*id));
            }
            return Some(Obstacle::Down(to));
        }

        if let Endpoint::Server(id) = to
            && self.has_changed()
            && matches!(
                packet,
                Packet::Peer(_) | Packet::Testimony(_) | Packet::Open(_) | Packet::Request(..)
            )
            && !self.greet(id, from)
        {
            return Some(Obstacle::Closed);
        }

        match (packet, to, from) {
            (Packet::Lineups(lineups), ..) => self.receive_lineups(to, lineups),
            (Packet::Peer(message), Endpoint::Server(id), Endpoint::Server(from)) => {
                self.see_message(id, &message);
                self.push(id, Input::Peer { from, message });
            }
            (Packet::Testimony(testimony), Endpoint::Server(id), _) => {
                self.push(id, Input::Testimony(testimony))
            }
            (Packet::Open(connection), Endpoint::Server(id), _) => {
                self.server(id).clients.insert(connection, from);
                self.send(self.now, to, from, Packet::Opened(connection));
            }
            (Packet::Request(client, request), Endpoint::Server(id), _) => {
                if self.servers[&id].clients.contains_key(&client) {
                    self.checker.arrived(id, client, &request);
                    self.push(id, Input::Request { client, request });
                } else {
                    self.send(self.now, to, from, Packet::Reset(client));
                    return Some(Obstacle::Closed);
                }
            }
            (Packet::Late(request), Endpoint::Server(id), _) => {
                self.push(id, Input::Request { client: NOBODY, request });
            }
            (Packet::Close(client), Endpoint::Server(id), _) => {
                if self.server(id).clients.remove(&client).is_some() {
                    self.push(id, Input::ClientGone(client));
                }
            }
            (Packet::Opened(connection), _, Endpoint::Server(server)) => {
                if self.connections.mark_accepted(to, server, connection) {
                    self.pass_to_coordinator(to, LinkEvent::Connected(server));
                }
            }
            (Packet::Response(connection, response), _, Endpoint::Server(server)) => {
                // In a story, what a server has sent arrives although it has crashed since.
                let is_last_word = self.stage.is_some() && self.connections.has(to, server, connection);
                if self.connections.get_open(to, server) != Some(connection) && !is_last_word {
                    return Some(Obstacle::Closed);
                }
                self.pass_to_coordinator(to, LinkEvent::Response { from: server, response });
            }
            (Packet::Reset(connection), _, Endpoint::Server(server)) => {
                if self.connections.has(to, server, connection) {
                    self.disconnected(to, server);
                }
            }
            (packet, ..) => panic!("the world cannot deliver {packet:?} from {from} to {to}"),
        }
        None
    }

    /// Puts `input` into a server's inbox, and schedules the server's turn.
    pub(crate) fn push(&mut self, id: NodeId, input: Input) {
        let server = self.server(id);
        server.inbox.push(input);
        let at = server.busy_until;
        self.wake(Endpoint::Server(id), at);
    }

    /// Passes an event to the coordinator of a client, or to the recoverer of a server.
    pub(crate) fn pass_to_coordinator(&mut self, owner: Endpoint, event: LinkEvent) {
        match owner {
            Endpoint::Server(id) => self.push(id, Input::Remote(event)),
            Endpoint::Client(id) => self.pass_to_client(id, event.into()),
        }
    }

    pub(crate) fn pass_to_client(&mut self, id: u32, input: coordinator::Input) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.inbox.push(input);
            self.wake(Endpoint::Client(id), self.now);
        } else if let Some(mailbox) = self.mailboxes.get_mut(&id) {
            mailbox.push(input);
        }
    }

    pub(crate) fn disconnected(&mut self, owner: Endpoint, server: NodeId) {
        self.connections.remove(owner, server);
        self.pass_to_coordinator(owner, LinkEvent::Disconnected(server));
    }

    pub(crate) fn connect(&mut self, owner: Endpoint, server: NodeId) {
        let Some(id) = self.connections.begin(owner, server) else { return };
        self.send(self.now, owner, Endpoint::Server(server), Packet::Open(id));
        let at = Time(self.now.0 + self.connect_timeout_us);
        self.schedule(at, WorldEvent::ConnectTimeout { owner, server, connection: id });
    }

    pub(crate) fn remember_probe(&mut self, connection: ClientId, request: &ShardRequest) {
        if !self.options.trace.is_off() {
            self.connections.remember_probe(connection, request);
        }
    }

    /// Breaks the connections between two endpoints. Packets in flight are lost, and a frame may be
    /// cut in half.
    pub(crate) fn break_link(&mut self, a: Endpoint, b: Endpoint) {
        let links = [(a, b), (b, a)];
        let lost = self.events.remove_packets(|a, b, packet| packet.is_payload() && links.contains(&(a, b)));
        for (.., packet) in &lost {
            packet.check_truncation();
        }
        self.coverage.see_if(!lost.is_empty(), Seen::FrameBroken);
        for (owner, end) in links {
            let Endpoint::Server(server) = end else { continue };
            let Some(connection) = self.connections.remove(owner, server) else { continue };
            let packet = Packet::Close(connection);
            self.schedule(self.now, WorldEvent::Arrive { from: owner, to: end, packet: Box::new(packet) });
            self.pass_to_coordinator(owner, LinkEvent::Disconnected(server));
        }
    }

    /// Delivers again a random frame that the network has kept, if there is one.
    pub(crate) fn redeliver(&mut self) {
        if let Some((from, to, packet)) = self.network.take_kept_frame(&mut self.rng, self.now) {
            self.note(|| format!("an old frame from {from} to {to} is delivered again"));
            self.schedule(self.now, WorldEvent::Arrive { from, to, packet: Box::new(packet) });
        }
    }

    // ---- rest ----------------------------------------------------------------------------------

    /// The balance of an account on one server.
    pub fn balance(&self, server: NodeId, account: AccountId) -> Option<u64> {
        self.servers[&server].running.as_ref()?.shard.bank().balance(account)
    }

    /// Describes some unfinished work, or returns `None` if the world is quiescent. Considers only
    /// running servers.
    pub fn unfinished_work(&self) -> Option<String> {
        for (id, client) in &self.clients {
            if let Some(submission) = client.submissions.values().find(|a| self.is_waiting(*id, a)) {
                return Some(format!("K{id} waits for {:?}, has {:?}", submission.op, submission.outcomes));
            }
        }
        let roster = self.roster();
        for server in self.servers.values().filter(|s| s.is_up() && roster.has_server(s.id)) {
            let Some(RunningServer { shard, .. }) = &server.running else { continue };
            // `rejoining` alone proves nothing: in an idle cluster, a vote for another disk that
            // will never be decided keeps it set.
            if server.rejoining && !shard.replica().is_voter() {
                return Some(format!("W3: {} is not readmitted", server.id));
            }
            // Idle servers measure slow disks, so one of many may be in a sync at any time.
            if server.busy_until.0 > self.now.0 + self.options.sync_us.1.max(500_000) {
                return Some(format!("{} is stalled", server.id));
            }
            let all = self.checker.decided(roster.shard_of(server.id));
            if shard.bank().applied() != all {
                let id = server.id;
                let applied = shard.bank().applied();
                return Some(format!("P4: {id} has applied {applied} of {all} slots"));
            }
            if self.must_stop(server.id) {
                return Some(format!("P4: the state of {} is wrong, but it continues", server.id));
            }
        }
        // Without a leader, it is unknown which votes exist and which accounts they will lock.
        let led =
            |server: &SimServer| server.running_if_up().is_some_and(|r| r.shard.is_established_leader());
        for shard in roster.shards() {
            if !roster.servers_of(shard).any(|id| led(&self.servers[&id])) {
                return Some(format!("{shard} has no leader"));
            }
        }
        self.checker.unfinished_work()
    }
}
