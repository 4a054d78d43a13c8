//! Two clients and two shards of one server each, whose messages arrive in any order.

use shardpaxosbank::config::{Timeouts, Topology};
use shardpaxosbank::internal::coordinator::{self, Coordinator, LinkEvent, Op, Outcome};
use shardpaxosbank::internal::shard::Input;
use shardpaxosbank::internal::sim::Sent;
use shardpaxosbank::types::{AccountId, ClientId, NodeId, Time, Transfer};

use super::node::{Node, Shared};
use super::state::{Client, Packet, send};

pub const TOPOLOGY: Topology =
    Topology { clusters: 2, servers_per_cluster: 1, accounts: 2, initial_balance: 10 };

/// A transfer from the account of the first shard to that of the second.
pub fn transfer(amount: i64) -> Transfer {
    Transfer { from: AccountId(1), to: AccountId(2), amount }
}

/// The tags and outcomes that a client has got in one turn.
type Answers = Vec<(u64, Outcome)>;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Pair {
    pub nodes: [Shared<Node>; 2],
    pub clients: [Shared<Client>; 2],
    /// The outcome that each client was told.
    pub told: [Option<Outcome>; 2],
    /// How often each client has repeated a transaction that met another one.
    pub repeats: [u8; 2],
    /// Any of these messages may arrive next.
    pub net: Vec<Shared<Packet>>,
}

impl Pair {
    /// Both shards have leaders, and both clients are connected to them.
    pub fn new() -> Pair {
        let nodes = [1, 2].map(|id| Shared::new(Node::leader(NodeId(id), TOPOLOGY)));
        let clock = Time::default();
        let coordinator = Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), clock);
        let client = Shared::new(Client { coordinator, clock });
        let mut pair = Pair {
            nodes,
            clients: [client.clone(), client],
            told: [None, None],
            repeats: [0; 2],
            net: Vec::new(),
        };
        for client in [0, 1] {
            pair.client_turn(
                client,
                TOPOLOGY.roster().servers().map(|server| LinkEvent::Connected(server).into()).collect(),
            );
        }
        pair
    }

    pub fn submit(&mut self, client: usize, op: Op) {
        self.client_turn(client, vec![coordinator::Input::Submit { tag: 1, op }]);
    }

    /// Carries out an operation while nothing else happens.
    pub fn complete(&mut self, client: usize, op: Op) -> Outcome {
        self.submit(client, op);
        while !self.net.is_empty() {
            self.deliver(0);
        }
        self.told[client].take().expect("an undisturbed operation is answered")
    }

    /// Moves a client's clock to its next deadline.
    pub fn wait(&mut self, index: usize) -> Answers {
        let mut client = Client::clone(&self.clients[index]);
        client.wait();
        self.clients[index] = Shared::new(client);
        self.client_turn(index, Vec::new())
    }

    pub fn deliver(&mut self, packet: usize) -> Answers {
        match Packet::clone(&self.net.remove(packet)) {
            Packet::Request { from, to, request } => {
                let mut node = Node::clone(&self.nodes[to.index()]);
                let sent = node.turn(vec![Input::Request { client: from, request }], None).sent;
                self.nodes[to.index()] = Shared::new(node);
                for sent in sent {
                    if let Sent::Client(client, response) = sent {
                        send(&mut self.net, Packet::Response { from: to, to: client, response });
                    }
                }
                Vec::new()
            }
            Packet::Response { from, to, response } => {
                self.client_turn(to.0 as usize, vec![LinkEvent::Response { from, response }.into()])
            }
            Packet::Peer { .. } => unreachable!("each cluster has one server"),
        }
    }

    pub fn client_turn(&mut self, index: usize, inputs: Vec<coordinator::Input>) -> Answers {
        let mut client = Client::clone(&self.clients[index]);
        let out = client.turn(inputs);
        self.clients[index] = Shared::new(client);
        let is_repeat = |event: &coordinator::CoordinatorEvent| {
            matches!(event, coordinator::CoordinatorEvent::Repeating { .. })
        };
        self.repeats[index] += u8::from(out.events.iter().any(is_repeat));
        if let Some(answer) = out.answers.first() {
            self.told[index] = Some(answer.outcome.clone());
        }
        for (to, request) in out.send {
            send(&mut self.net, Packet::Request { from: ClientId(index as u64), to, request });
        }
        out.answers.into_iter().map(|answer| (answer.tag, answer.outcome)).collect()
    }

    pub fn balances(&self) -> [u64; 2] {
        let balance = |node: &Node| node.shard.bank().balance(AccountId(node.shard.id().0.into()));
        self.nodes.each_ref().map(|node| balance(node).expect("each shard has one account"))
    }

    pub fn has_locks(&self) -> bool {
        self.nodes.iter().any(|node| !node.shard.bank().locks().is_empty())
    }
}
