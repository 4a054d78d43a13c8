//! The gateways of a simulated bank. Each is the production gateway of one server, and dies with
//! it.

use super::GatewayClient;
use super::wires::{ToGateway, Wires};
use crate::base::config::Settings;
use crate::base::types::{NodeId, Time};
use crate::coordinator::message::ShardRequest;
use crate::coordinator::{Coordinator, LinkEvent};
use crate::gateway::{Budget, Gateway};
use crate::protocols::api::decoder::{Decoded, Decoder};
use crate::protocols::resp;
use crate::shard::Shard;
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::network::Endpoint;
use crate::transport::connections::coordinator_io::CoordinatorLinks;

const GATEWAYS: usize = 2;
/// The event loop of a server takes a turn at least this often.
const IDLE_TURN_US: u64 = 100_000;

/// A gateway and its server.
struct Host {
    /// The gateway's number among the coordinators of the world.
    id: u32,
    server: NodeId,
    gateway: Gateway,
    next_turn: Time,
    /// The number of consecutive turns without input, at one virtual time.
    spinning: u32,
}

pub(super) struct Gateways {
    hosts: Vec<Host>,
    /// The servers on which gateways start. If it is empty, they start on any.
    places: Vec<NodeId>,
    pub wires: Wires,
    rng: SplitMix64,
    budget: Budget,
    /// The probability that a gateway dies or loses its connection to a server, per thousand steps.
    fault_rate: u64,
}

/// The requests that a gateway sends, and the connections that it opens, in one turn.
#[derive(Default)]
struct GatewayOutput {
    requests: Vec<(NodeId, ShardRequest)>,
    dials: Vec<NodeId>,
}

impl CoordinatorLinks for GatewayOutput {
    fn send(&mut self, to: NodeId, request: ShardRequest) -> Result<(), Box<LinkEvent>> {
        self.requests.push((to, request));
        Ok(())
    }

    fn connect(&mut self, _: Time, to: NodeId) {
        self.dials.push(to);
    }
}

impl Gateways {
    /// Draws the settings; no gateway is running yet. In half of the runs, a few requests exhaust
    /// the budget of a gateway.
    pub(super) fn new(rng: &mut SplitMix64) -> Gateways {
        let mut few = || 1 + rng.below(6) as usize;
        let small = Budget { in_flight: few(), guaranteed: few(), nonblocking_queries: few() };
        Gateways {
            hosts: Vec::new(),
            places: Vec::new(),
            wires: Wires::new(rng.next_u64(), [0, 20, 60, 150][rng.below(4) as usize]),
            rng: SplitMix64::new(rng.next_u64()),
            budget: if rng.one_in(2) { small } else { Budget::default() },
            fault_rate: rng.below(2) * rng.below(20),
        }
    }

    /// Creates gateways with the default budget, which fail only with their servers.
    pub(super) fn healthy(rng: &mut SplitMix64) -> Gateways {
        let mut gateways = Gateways { budget: Budget::default(), ..Gateways::new(rng) };
        gateways.heal();
        gateways
    }

    /// Runs the world, the gateways and `clients` for `length_us`.
    pub(super) fn run_for(&mut self, world: &mut World, length_us: u64, clients: &mut [impl GatewayClient]) {
        let end = Time(world.now.0 + length_us);
        self.start_missing(world);
        loop {
            self.wires.now = world.now;
            while let Some(index) = self.hosts.iter().position(|host| !world.servers[&host.server].is_up()) {
                self.kill(world, index);
            }
            for host in &mut self.hosts {
                host.turn(world, &mut self.wires);
            }
            for client in clients.iter_mut() {
                client.poll(world, &mut self.wires);
            }
            if world.now >= end {
                return;
            }
            let turns = self.hosts.iter().map(|host| host.next_turn);
            let deadlines = clients.iter().filter_map(GatewayClient::next_deadline);
            world
                .run_until_mail(turns.chain(deadlines).chain(self.wires.next_arrival()).fold(end, Time::min));
        }
    }

    /// Starts one gateway on a random server, if a gateway is missing and that server is up.
    fn start_missing(&mut self, world: &mut World) {
        let server = match self.places.len() {
            0 => NodeId(1 + self.rng.below(world.servers.len() as u64) as u16),
            count => self.places[self.rng.below(count as u64) as usize],
        };
        if self.hosts.len() == GATEWAYS || !world.servers[&server].is_up() {
            return;
        }
        let id = world.next_client;
        world.next_client += 1;
        world.mailboxes.insert(id, Vec::new());
        world.note(|| format!("K{id} is the gateway of {server}"));
        let options = &world.options;
        let coordinator = Coordinator::hosted(
            options.topology,
            world.checker.account_map.clone(),
            options.timeouts,
            world.now,
        )
        .with_roster(options.roster(), world.now)
        .with_limits(options.limits);
        let settings = Settings { timeouts: options.timeouts, ..Settings::default() };
        let gateway = Gateway::new(coordinator, settings).with_budget(self.budget);
        self.hosts.push(Host { id, server, gateway, next_turn: world.now, spinning: 0 });
        self.wires.gateways.push(id);
    }

    fn kill(&mut self, world: &mut World, index: usize) {
        let Host { id, gateway, .. } = self.hosts.remove(index);
        world.note(|| format!("the gateway K{id} dies"));
        world.coverage.see_if(gateway.served().under_way > 0, Seen::GatewayDied);
        world.mailboxes.remove(&id);
        world.drop_connections(Endpoint::Client(id));
        self.wires.remove_gateway(id);
    }

    /// Sometimes kills a gateway or breaks its connection to a server. Called once per step.
    pub(super) fn disturb(&mut self, world: &mut World) {
        if self.hosts.is_empty() || self.rng.below(1000) >= self.fault_rate {
            return;
        }
        let index = self.rng.below(self.hosts.len() as u64) as usize;
        if self.rng.one_in(3) {
            self.kill(world, index);
        } else {
            let server = NodeId(1 + self.rng.below(world.servers.len() as u64) as u16);
            world.break_link(Endpoint::Client(self.hosts[index].id), Endpoint::Server(server));
        }
    }

    pub(super) fn heal(&mut self) {
        self.wires.break_rate = 0;
        self.fault_rate = 0;
    }

    /// Kills all gateways. Their successors start on the servers `places`.
    pub(super) fn move_to(&mut self, world: &mut World, places: Vec<NodeId>) {
        while !self.hosts.is_empty() {
            self.kill(world, 0);
        }
        self.places = places;
    }

    pub(super) fn stop(mut self, world: &mut World) {
        self.move_to(world, Vec::new());
        world.coverage.merge(&self.wires.coverage);
    }
}

impl Host {
    /// Takes a turn, if an input has arrived or a deadline has passed.
    fn turn(&mut self, world: &mut World, wires: &mut Wires) {
        let now = world.now;
        let inputs = world.mailboxes.get_mut(&self.id).map(std::mem::take).unwrap_or_default();
        let requests = wires.take_requests(self.id);
        let has_input = !inputs.is_empty() || !requests.is_empty();
        if !has_input && self.next_turn > now {
            return;
        }
        let Some(running) = &world.servers[&self.server].running else { return };
        for input in inputs {
            self.gateway.receive(now, input);
        }
        for (token, message) in requests {
            self.pass_to_gateway(now, wires, token, message, &running.shard);
        }
        let mut outgoing = GatewayOutput::default();
        for token in self.gateway.turn(now, wires, &mut outgoing, &running.shard) {
            wires.close(token);
        }
        world.send_requests(self.id, outgoing.requests);
        for server in outgoing.dials {
            world.connect(Endpoint::Client(self.id), server);
        }
        let idle = Time(now.0 + IDLE_TURN_US);
        let deadline = self.gateway.next_deadline().map_or(idle, |at| at.min(idle));
        self.next_turn = if self.gateway.has_more(wires) { now } else { deadline };
        self.spinning = if self.next_turn <= now && !has_input { self.spinning + 1 } else { 0 };
        assert!(self.spinning < bounds::SPINNING_TURNS, "the gateway K{} spins at {now:?}", self.id);
    }

    /// Decodes a message as the event loop of a server does, and passes it to the gateway.
    fn pass_to_gateway(
        &mut self,
        now: Time,
        wires: &mut Wires,
        token: usize,
        message: ToGateway,
        shard: &Shard,
    ) {
        match message {
            ToGateway::Resp(bytes) => {
                let mut rest = &bytes[..];
                while let Some((words, size)) = resp::decode(rest).expect("clients keep to the protocol") {
                    self.gateway.resp_request(now, wires, token, Ok(resp::parse(&words)), shard);
                    rest = &rest[size..];
                }
            }
            ToGateway::Http(bytes) => {
                let Ok(Decoded::Complete(request)) = Decoder::default().decode(&mut &bytes[..]) else {
                    panic!("clients send whole requests")
                };
                self.gateway.http_request(now, wires, token, Ok(request), shard);
            }
            ToGateway::Calls(calls) => {
                for call in calls {
                    self.gateway.call(now, wires, token, call);
                }
            }
            ToGateway::Closed => self.gateway.disconnected(token),
        }
    }
}
