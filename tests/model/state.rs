//! The state of the model: bounds, budgets, messages in flight, and the states of all participants.

use std::collections::BTreeMap;
use std::time::Duration;

use shardpaxosbank::config::{Timeouts, Topology};
use shardpaxosbank::internal::bank::command::{self, TxnRange};
use shardpaxosbank::internal::coordinator::message::{ShardRequest, ShardResponse};
use shardpaxosbank::internal::coordinator::{self, Coordinator, Outcome};
use shardpaxosbank::internal::paxos::Message;
use shardpaxosbank::internal::shard::PeerMessage;
use shardpaxosbank::types::{AccountId, ClientId, NodeId, Session, ShardId, Slot, Time, Transfer, Value};

use super::disk::Fault;
use super::node::{Node, Shared};
use super::rules::{Rule, Seen, Truth};

/// How often each event may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Budget {
    /// Campaigns of servers: a pre-vote and phase 1.
    pub campaigns: u8,
    /// Values proposed directly to leaders of a single cluster.
    pub proposals: u8,
    /// Probes that ask a server whether it leads.
    pub probes: u8,
    /// Crashes of servers, between turns or within one.
    pub crashes: u8,
    /// Messages that arrive twice.
    pub duplicates: u8,
    /// Moves of a server's clock that make it recover its transactions in doubt.
    pub pauses: u8,
    /// Moves of the client's clock while it lacks a connection, so that it gives up the shard.
    pub waits: u8,
    /// Temporary losses of the client's connection to a server.
    pub cuts: u8,
    /// Whether the client's coordinator may die.
    pub deaths: u8,
}

/// A configuration to explore.
#[derive(Clone, Debug)]
pub struct Bounds {
    pub name: &'static str,
    pub topology: Topology,
    pub timeouts: Timeouts,
    /// The servers that may campaign first, second, …
    pub campaigners: Vec<Vec<NodeId>>,
    /// The servers that may crash, between turns or within one.
    pub crashing: Vec<NodeId>,
    /// The ways in which their turns may end early.
    pub faults: &'static [Fault],
    /// Messages that never reach a server, because the configuration is not about them.
    pub lost: fn(NodeId, &Message) -> bool,
    /// The amounts of the transfer across shards, with one initial state for each. Empty without a
    /// client.
    pub amounts: Vec<i64>,
    pub budget: Budget,
    /// Events that must happen in some state.
    pub must: Vec<Seen>,
}

/// The client's connection to any server.
pub const CLIENT: ClientId = ClientId(1);
/// The model's own connection, for direct proposals and probes.
pub const MODEL: ClientId = ClientId(2);
/// The request number of the model's probe; its proposals are numbered from 1.
pub const PROBE: u64 = 100;

/// The connections of a server's recoverer. The number differs after each restart.
pub fn recoverer(node: &Node) -> ClientId {
    ClientId(1000 + 100 * u64::from(node.shard.id().0) + u64::from(node.life))
}

/// A message in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Packet {
    Peer { from: NodeId, to: NodeId, message: PeerMessage },
    Request { from: ClientId, to: NodeId, request: ShardRequest },
    Response { from: NodeId, to: ClientId, response: ShardResponse },
}

impl Packet {
    /// The server that receives this message in a turn that may end early.
    pub fn server(&self) -> Option<NodeId> {
        match self {
            Packet::Peer { to, .. } | Packet::Request { to, .. } => Some(*to),
            Packet::Response { .. } => None,
        }
    }

    /// Whether this is the question who leads, or its answer.
    pub fn is_probe(&self) -> bool {
        matches!(
            self,
            Packet::Request { request: ShardRequest::Probe { .. }, .. }
                | Packet::Response { response: ShardResponse::Leading { .. }, .. }
        )
    }
}

/// The client that transfers money across shards.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Client {
    pub coordinator: Coordinator,
    pub clock: Time,
}

impl Client {
    /// Runs a turn, and those that the coordinator's timers request within a millisecond.
    pub fn turn(&mut self, inputs: Vec<coordinator::Input>) -> coordinator::Output {
        let mut out = coordinator::Output::default();
        for input in inputs {
            self.coordinator.step(self.clock, input, &mut out);
        }
        self.coordinator.step(self.clock, coordinator::Input::TurnEnd, &mut out);
        let soon = self.clock + Duration::from_millis(1);
        while let Some(due) = self.coordinator.next_deadline().filter(|due| *due <= soon && *due > self.clock)
        {
            self.clock = due;
            self.coordinator.step(self.clock, coordinator::Input::TurnEnd, &mut out);
        }
        out
    }

    /// Moves the clock to the coordinator's next deadline.
    pub fn wait(&mut self) {
        let deadline = self.coordinator.next_deadline().expect("a client that waits has a deadline");
        self.clock = self.clock.max(deadline);
    }
}

/// A state of the model.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    pub nodes: Vec<Shared<Node>>,
    /// Ordered by fingerprint, without duplicates. Any of them may arrive next, or never.
    pub net: Vec<Shared<Packet>>,
    pub client: Option<Shared<Client>>,
    pub left: Budget,
    /// By shard: everything that its log has decided, even if all servers forget it.
    pub truth: Vec<Shared<Truth>>,
    /// The outcome that the client was told.
    pub told: Option<Outcome>,
    /// The numbers of refused values, which were never proposed.
    pub refused: Vec<u64>,
    /// Servers without a connection to the client.
    pub cut: Vec<NodeId>,
    /// The last decided slot when the model sent its probe.
    pub asked: Option<Slot>,
    /// The amount of the client's transfer; 0 without a client.
    pub amount: i64,
    /// The rules that were violated on the way to this state, with descriptions.
    pub broken: Vec<(Rule, String)>,
}

/// The possible events.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// The n-th message in flight arrives; with `again`, a copy stays in flight.
    Deliver {
        packet: usize,
        again: bool,
        fault: Option<Fault>,
    },
    /// A server without a leader asks `granter` for a pre-vote, gets it, and begins phase 1.
    Campaign {
        server: NodeId,
        granter: NodeId,
        fault: Option<Fault>,
    },
    Propose {
        server: NodeId,
        fault: Option<Fault>,
    },
    Probe {
        server: NodeId,
    },
    Pause {
        server: NodeId,
        fault: Option<Fault>,
    },
    Crash {
        server: NodeId,
    },
    /// The client's connection breaks. Its requests may still arrive, but no responses.
    Cut {
        server: NodeId,
    },
    /// The connection returns.
    Join {
        server: NodeId,
    },
    Wait,
    Die,
}

/// Adds a message to those in flight, unless it is among them.
pub fn send(net: &mut Vec<Shared<Packet>>, packet: Packet) {
    let packet = Shared::new(packet);
    if let Err(place) = net.binary_search_by_key(&packet.fingerprint, |p| p.fingerprint) {
        net.insert(place, packet);
    }
}

/// The first message in each direction of each connection between a client and a server, as its
/// client and its position in `net`.
pub fn first_of_each_connection(net: &[Shared<Packet>]) -> Vec<(ClientId, usize)> {
    let mut first = BTreeMap::new();
    for (position, packet) in net.iter().enumerate() {
        let (link, number) = match &**packet {
            Packet::Request { from, to, request } => ((*from, *to, true), request.number()),
            Packet::Response { from, to, response } => ((*to, *from, false), response.number()),
            Packet::Peer { .. } => unreachable!("each cluster has one server"),
        };
        let earliest = first.entry(link).or_insert((number, position));
        *earliest = (number, position).min(*earliest);
    }
    first.into_iter().map(|((client, ..), (_, position))| (client, position)).collect()
}

impl State {
    pub fn send(&mut self, packet: Packet) {
        send(&mut self.net, packet);
    }

    pub fn has_broken(&self, rule: Rule) -> bool {
        self.broken.iter().any(|(broken, _)| *broken == rule)
    }

    pub fn breaks(&mut self, rule: Rule, what: impl Into<String>) {
        self.broken.push((rule, what.into()));
    }
}

/// The largest number of a value.
const MAX_PROPOSALS: u64 = 3;

/// A unique value: it opens a session and contains a transfer. Any change in the order of values
/// changes the state.
pub fn value(number: u64) -> Value {
    let mut blocks = Vec::new();
    command::put_open(&mut blocks);
    let range = TxnRange { session: Session::new(ShardId(1), 1), first: number, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 5 + number as i64 };
    command::put_transfers(&mut blocks, range, &[transfer]);
    Value::from_slice(&blocks)
}

/// The number of a value that was proposed directly.
pub fn number_of(decided: &Value) -> Option<u64> {
    (1..=MAX_PROPOSALS).find(|number| value(*number) == *decided)
}
