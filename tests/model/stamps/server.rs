//! The servers of the model of stamps, and what their logs say about named accounts.
//!
//! The tables of a shard with named accounts take half a megabyte, which is too much to copy for
//! each state. A state therefore has only the turns that led to a server. The first time that a
//! server takes a certain turn, it is built again from them, and the result is remembered.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex};

use shardpaxosbank::internal::bank::{Bank, SlotEffects};
use shardpaxosbank::internal::coordinator::{self, LinkEvent};
use shardpaxosbank::internal::shard::{Event, Input};
use shardpaxosbank::internal::sim::Sent;
use shardpaxosbank::ledger::{Account, Stamp};
use shardpaxosbank::types::{ClientId, Slot};

use crate::node::{Node, Shared, fingerprint};
use crate::pair::TOPOLOGY;
use crate::state::{Packet, recoverer};
use crate::world::PAUSE;

/// The cause of a server's turn.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Turn {
    Arrival(Shared<Packet>),
    /// So much time passes that the server recovers its transactions in doubt.
    Pause,
}

/// A transaction that has taken effect in one shard.
#[derive(Debug)]
pub struct Entry {
    pub stamp: Stamp,
    /// It is empty for the opening of an account.
    pub key: Vec<u8>,
    pub changes: Vec<(Account, i128)>,
}

/// The facts about named accounts that follow from a shard's log.
#[derive(Default, Debug)]
pub struct Books {
    /// In the order of application.
    pub entries: Vec<Entry>,
    /// The sum of all balances, that of `world` included.
    pub sum: i128,
    pub locks: usize,
    /// Whether the settled time has fallen, or an entry has come at or before it.
    pub has_reverted: bool,
}

impl Books {
    /// Applies the decided slots of a server to a new bank.
    fn of(node: &Node) -> Books {
        let mut bank = Bank::new(TOPOLOGY, TOPOLOGY.roster().shard_of(node.shard.id()));
        let mut books = Books::default();
        let mut effects = SlotEffects::default();
        for slot in (1..=node.shard.bank().applied().0).map(Slot) {
            let settled = bank.ledger().all_settled();
            bank.apply(slot, node.decided_value(slot).expect("P2: the log has its slots"), &mut effects);
            books.has_reverted |= bank.ledger().all_settled() < settled;
            let account = |name| String::from_utf8_lossy(name).parse().expect("a name");
            for event in effects.events.iter() {
                books.has_reverted |= event.stamp.nanos() <= settled;
                let changes =
                    event.lines_with_accounts().map(|(name, line)| (account(name), line.change)).collect();
                books.entries.push(Entry {
                    stamp: event.stamp,
                    key: event.entry.expect("no restore").key.into(),
                    changes,
                });
            }
        }
        assert_eq!(bank.digest(), node.shard.bank().digest(), "P4: equal slots give equal banks");
        Books { sum: bank.ledger().sums().values().sum(), locks: bank.locks().len(), ..books }
    }

    /// The stamps of the entries with this key.
    pub fn stamps<'a>(&'a self, key: &'a str) -> impl Iterator<Item = Stamp> + 'a {
        self.entries.iter().filter(move |entry| entry.key == key.as_bytes()).map(|entry| entry.stamp)
    }
}

/// A server as a part of a state. Servers are equal if their [`Node`]s are.
#[derive(Debug)]
pub struct Server {
    index: usize,
    node: u64,
    turns: Vec<Turn>,
    applied: Slot,
    pub books: Arc<Books>,
}

impl Hash for Server {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.node.hash(state);
    }
}

/// The result of a turn.
#[derive(Clone)]
pub struct Turned {
    pub server: Shared<Server>,
    pub sent: Vec<Packet>,
    /// Whether the transaction commits, if the recoverer has decided one.
    pub recovered: Option<bool>,
}

/// Runs the turns of two servers.
pub struct Servers {
    first: [Shared<Node>; 2],
    /// By the fingerprint of the server before the turn.
    known: Mutex<HashMap<(u64, Turn), Turned>>,
}

impl Servers {
    pub fn new(first: [Shared<Node>; 2]) -> Servers {
        Servers { first, known: Mutex::default() }
    }

    /// The servers before their first turns.
    pub fn first(&self) -> [Shared<Server>; 2] {
        [0, 1].map(|index| {
            let node = &self.first[index];
            let applied = node.shard.bank().applied();
            let books = Arc::new(Books::of(node));
            Shared::new(Server { index, node: node.fingerprint, turns: Vec::new(), applied, books })
        })
    }

    /// The index of the server whose recoverer is this client.
    pub fn host_of(&self, client: ClientId) -> Option<usize> {
        self.first.iter().position(|node| recoverer(node) == client)
    }

    pub fn turn(&self, server: &Server, turn: Turn) -> Turned {
        let known = || self.known.lock().expect("no thread panics with the lock");
        let key = (server.node, turn);
        if let Some(turned) = known().get(&key) {
            return turned.clone();
        }
        let mut node = Node::clone(&self.first[server.index]);
        for turn in &server.turns {
            run(&mut node, turn);
        }
        let (sent, recovered) = run(&mut node, &key.1);
        let applied = node.shard.bank().applied();
        let books = if applied == server.applied { server.books.clone() } else { Arc::new(Books::of(&node)) };
        let turns = server.turns.iter().chain([&key.1]).cloned().collect();
        let server =
            Shared::new(Server { index: server.index, node: fingerprint(&node), turns, applied, books });
        known().entry(key).or_insert(Turned { server, sent, recovered }).clone()
    }
}

/// Returns the fields `sent` and `recovered` of [`Turned`].
fn run(node: &mut Node, turn: &Turn) -> (Vec<Packet>, Option<bool>) {
    let timer = Input::Timer { random: 0 };
    let inputs = match turn {
        Turn::Pause => {
            node.clock = node.clock + PAUSE;
            vec![timer]
        }
        Turn::Arrival(packet) => match Packet::clone(packet) {
            Packet::Request { from, request, .. } => vec![Input::Request { client: from, request }],
            // The recoverer asks its own shard in the next turn.
            Packet::Response { from, response, .. } => {
                vec![Input::Remote(LinkEvent::Response { from, response }), timer]
            }
            Packet::Peer { .. } => unreachable!("each cluster has one server"),
        },
    };
    let server = node.shard.id();
    let client = recoverer(node);
    let mut packets = Vec::new();
    let mut recovered = None;
    for sent in inputs.into_iter().flat_map(|input| node.turn(vec![input], None).sent) {
        match sent {
            Sent::Client(to, response) => packets.push(Packet::Response { from: server, to, response }),
            Sent::Remote(to, request) => packets.push(Packet::Request { from: client, to, request }),
            Sent::Shard(Event::Recovery(coordinator::CoordinatorEvent::Commit(
                coordinator::CommitEvent::Recovered { commit, .. },
            ))) => recovered = Some(commit),
            _ => {}
        }
    }
    (packets, recovered)
}
