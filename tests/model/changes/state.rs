//! The states, steps and rules of a change.

use std::collections::{BTreeSet, VecDeque};

use shardpaxosbank::config::{Amendment, Lineup, Lineups, Timeouts, Topology};
use shardpaxosbank::internal::bank::command::{self, Command};
use shardpaxosbank::internal::coordinator::message::ShardRequest;
use shardpaxosbank::internal::paxos::{Message, Replica};
use shardpaxosbank::internal::shard::drive::ServerConfig;
use shardpaxosbank::internal::shard::{Input, PeerMessage, WholeCopy};
use shardpaxosbank::internal::sim::Sent;
use shardpaxosbank::types::{Ballot, Incarnation, NodeId, ShardId, Slot, Value};
use stateright::{Model, Property};

use crate::disk::Fault;
use crate::node::{Node, Shared, fingerprint};
use crate::state::{MODEL, Packet, send, value};
use crate::{FAULTS, S1};

/// The version of the lineup that announces the change.
const ANNOUNCED: u64 = 1;
/// Whether the cluster finds a leader again is checked in one of this many states.
const SAMPLE: u64 = 32;
/// How often each server's timer may expire until then.
const ROUNDS: usize = 4;

/// Something that must happen in some state.
pub type Sight = (&'static str, fn(&Change, &State) -> bool);

/// A configuration to explore.
pub struct Change {
    pub founders: &'static [NodeId],
    pub joining: &'static [NodeId],
    pub leaving: &'static [NodeId],
    /// The servers that may campaign first, second, … Those that a switch starts come on top.
    pub campaigners: &'static [&'static [NodeId]],
    pub crashing: &'static [NodeId],
    /// Whether a message from the first server may reach the second.
    pub arrives: fn(NodeId, NodeId, &Message) -> bool,
    pub steps: Steps,
    pub must: &'static [Sight],
}

/// How often each step may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Steps {
    pub reports: u8,
    pub cancels: u8,
    pub proposals: u8,
    pub crashes: u8,
}

/// A step of one server.
#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    Receive(Shared<Packet>),
    Campaign,
    /// The leader hears that all copies are whole.
    Report,
    Cancel,
    Propose,
    Crash,
}

/// The first lineup that is decided after the announcement.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Ending {
    Switch,
    Cancel,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    nodes: Vec<Shared<Node>>,
    net: Vec<Shared<Packet>>,
    /// The members of epoch 0 and of epoch 1.
    members: Shared<[BTreeSet<NodeId>; 2]>,
    /// The values that any server has ever known as decided, from slot 1 on.
    pub decided: Shared<Vec<Value>>,
    pub ending: Option<(Slot, Ending)>,
    campaigns: usize,
    left: Steps,
    has_unkept_message: bool,
    has_second_value: bool,
    has_minority_decision: bool,
}

pub fn epoch_of(ballot: Ballot) -> usize {
    (ballot.round >> 32) as usize
}

fn timeouts() -> Timeouts {
    Timeouts { heartbeat_interval_ms: 0, election_timeout_ms: 0, ..crate::timeouts() }
}

impl State {
    pub fn replica(&self, server: NodeId) -> &Replica {
        self.nodes[server.index()].shard.replica()
    }

    pub fn leaders(&self) -> impl Iterator<Item = &Replica> {
        self.nodes.iter().map(|node| node.shard.replica()).filter(|replica| replica.is_leader())
    }

    pub fn is_sending(&self, is_wanted: impl Fn(NodeId, &Message) -> bool) -> bool {
        self.net.iter().any(|packet| {
            matches!(&**packet, Packet::Peer { from, message: PeerMessage::Paxos(m), .. } if is_wanted(*from, m))
        })
    }

    pub fn has_slot_after_switch(&self) -> bool {
        matches!(self.ending, Some((slot, Ending::Switch)) if slot < self.last_decided())
    }

    pub fn is_switch(&self, value: &Value) -> bool {
        self.endings_in(value).contains(&Ending::Switch)
    }

    pub fn is_cancel(&self, value: &Value) -> bool {
        self.endings_in(value).contains(&Ending::Cancel)
    }

    fn endings_in(&self, value: &Value) -> Vec<Ending> {
        let mut endings = Vec::new();
        for block in command::blocks(&value.0) {
            if let Ok(Command::Lineup(block)) = block
                && let Lineup { version, members, .. } = block.lineup()
                && version == ANNOUNCED + 1
            {
                endings.push(if members == self.members[0] { Ending::Cancel } else { Ending::Switch });
            }
        }
        endings
    }

    fn last_decided(&self) -> Slot {
        Slot(self.decided.len() as u64)
    }

    /// The epoch whose members decide the slot after `slot`.
    fn epoch_after(&self, slot: Slot) -> usize {
        usize::from(matches!(self.ending, Some((switch, Ending::Switch)) if switch <= slot))
    }

    /// Runs a turn, and returns its messages. Returns `None` if the fault did not strike, because
    /// the step then equals the one without a fault.
    fn turn(&mut self, server: NodeId, inputs: Vec<Input>, fault: Option<Fault>) -> Option<Vec<Packet>> {
        let mut node = Node::clone(&self.nodes[server.index()]);
        let turned = node.turn(inputs, fault);
        if fault.is_some() && !turned.died {
            return None;
        }

        self.has_unkept_message |= turned.unkept.is_some();
        self.nodes[server.index()] = Shared::new(node);
        self.note_decided(server);
        if turned.died {
            self.restart(server);
        }

        let packet = |sent| match sent {
            Sent::Peer(to, message @ PeerMessage::Paxos(_)) => {
                Some(Packet::Peer { from: server, to, message })
            }
            _ => None,
        };
        Some(turned.sent.into_iter().filter_map(packet).collect())
    }

    fn restart(&mut self, server: NodeId) {
        let mut node = Node::clone(&self.nodes[server.index()]);
        node.restart(*node.shard.topology(), timeouts());
        self.nodes[server.index()] = Shared::new(node);
    }

    /// Compares the slots that a server knows as decided with those that anybody ever knew, and
    /// remembers new ones.
    fn note_decided(&mut self, server: NodeId) {
        let node = self.nodes[server.index()].clone();
        for slot in (1..=node.shard.replica().decided().0).map(Slot) {
            let value = node.decided_value(slot).expect("P2: a decided slot has a value");
            if let Some(known) = self.decided.get(slot.0 as usize - 1) {
                self.has_second_value |= known != value;
                continue;
            }

            self.has_minority_decision |= !self.is_chosen(slot, value);
            self.ending = self.ending.or_else(|| Some((slot, *self.endings_in(value).first()?)));
            self.decided = Shared::new([&self.decided[..], std::slice::from_ref(value)].concat());
        }
    }

    /// Whether a majority of the members of the next slot's epoch have a vote of that epoch for
    /// `value` on their disks.
    fn is_chosen(&self, slot: Slot, value: &Value) -> bool {
        let epoch = self.epoch_after(self.last_decided());
        let has_voted = |member: &&NodeId| {
            let vote = self.nodes[member.index()].log.durable().value(slot);
            vote.is_some_and(|(ballot, voted)| voted == value && epoch_of(*ballot) == epoch)
        };
        2 * self.members[epoch].iter().filter(has_voted).count() > self.members[epoch].len()
    }

    /// Gives a server one input, and delivers all messages that follow, in order.
    fn run(&mut self, server: NodeId, input: Input) {
        let mut inputs = VecDeque::from([(server, input)]);
        while let Some((server, input)) = inputs.pop_front() {
            for packet in self.turn(server, vec![input], None).expect("there is no fault") {
                let Packet::Peer { from, to, message } = packet else { unreachable!("there is no client") };
                inputs.push_back((to, Input::Peer { from, message }));
            }
        }
    }

    /// Whether the timers alone lead to a leader of the present members that knows all decided
    /// slots, if everything in flight is lost and nothing else goes wrong.
    fn finds_leader(&self) -> bool {
        let mut state = self.clone();
        let mut timers =
            self.nodes.iter().map(|node| node.shard.id()).cycle().take(ROUNDS * self.nodes.len());
        timers.any(|server| {
            state.run(server, Input::Timer { random: 0 });
            let last = state.last_decided();
            let is_current = |leader: &Replica| epoch_of(leader.promised()) == state.epoch_after(last);
            state.leaders().any(|leader| is_current(leader) && leader.decided() == last)
        })
    }

    fn all_servers(&self, holds: impl Fn(&Node, &Replica) -> bool) -> bool {
        self.nodes.iter().all(|node| holds(node, node.shard.replica()))
    }
}

impl Change {
    /// Starts all servers. Only the joining ones have the change in their configuration.
    fn start(&self, announcement: &Amendment) -> State {
        let servers_per_cluster = self.founders.len() as u16;
        let topology = Topology { clusters: 1, servers_per_cluster, accounts: 2, initial_balance: 10 };
        let announced =
            topology.roster().lineup(ShardId(1)).amended(announcement).expect("a possible change");
        let roster = topology.roster().with_lineups(Lineups::of(ShardId(1), announced));
        let config = |server| ServerConfig { timeouts: timeouts(), ..ServerConfig::new(server, topology) };

        let founders = self.founders.iter().map(|server| Node::start(config(*server)));
        let joining = self
            .joining
            .iter()
            .map(|server| Node::join(ServerConfig { roster: roster.clone(), ..config(*server) }));
        let old = self.founders.iter().copied();
        let new = self.founders.iter().chain(self.joining).copied().filter(|one| !self.leaving.contains(one));
        State {
            nodes: founders.chain(joining).map(Shared::new).collect(),
            net: Vec::new(),
            members: Shared::new([old.collect(), new.collect()]),
            decided: Shared::new(vec![crate::node::newest_rules()]),
            ending: None,
            campaigns: 0,
            left: self.steps,
            has_unkept_message: false,
            has_second_value: false,
            has_minority_decision: false,
        }
    }

    /// Whether a message is explored. A campaign needs no pre-vote here, and the first heartbeats
    /// of a ballot tell nothing that a promise did not.
    fn is_explored(&self, packet: &Packet) -> bool {
        let Packet::Peer { from, to, message: PeerMessage::Paxos(message) } = packet else { return false };
        match message {
            Message::PreVote(_) | Message::HeartbeatReply(_) => false,
            Message::Heartbeat(m) if m.round < 2 => false,
            _ => (self.arrives)(*from, *to, message),
        }
    }
}

impl Model for Change {
    type State = State;
    type Action = (NodeId, Step, Option<Fault>);

    fn init_states(&self) -> Vec<State> {
        let joining = self.joining.iter().copied().collect();
        let leaving = self.leaving.iter().copied().collect();
        let amendment = Amendment::Announce { joining, leaving, addresses: Default::default() };
        let mut state = self.start(&amendment);
        state.run(S1, Input::Campaign);
        state.run(S1, Input::Amend { version: 0, amendment });

        // No heartbeat is ever due, so new ballots spread the news: the joining servers are
        // admitted in the first, learn of that in the second, and take part in the third.
        for _ in 0..3 {
            state.run(S1, Input::Campaign);
        }
        assert_eq!(state.last_decided().0 as usize, 2 + self.joining.len(), "each has its `Rejoin`");
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Self::Action>) {
        let left = state.left;
        let campaigners = self.campaigners.get(state.campaigns).copied().unwrap_or_default();
        for server in state.nodes.iter().map(|node| node.shard.id()) {
            let leads = state.replica(server).is_leader();
            let is_open = leads && state.replica(server).lineup().version == ANNOUNCED;
            let own_steps = [
                (Step::Campaign, campaigners.contains(&server)),
                (Step::Report, is_open && left.reports > 0),
                (Step::Cancel, is_open && left.cancels > 0),
                (Step::Propose, leads && left.proposals > 0),
            ];
            let own_steps =
                own_steps.into_iter().filter_map(|(step, is_possible)| is_possible.then_some(step));
            let packets = state.net.iter().filter(|packet| packet.server() == Some(server));

            let may_crash = left.crashes > 0 && self.crashing.contains(&server);
            let faults = if may_crash { FAULTS } else { &[] };
            for step in own_steps.chain(packets.cloned().map(Step::Receive)) {
                actions.extend(faults.iter().map(|fault| (server, step.clone(), Some(*fault))));
                actions.push((server, step, None));
            }
            if may_crash {
                actions.push((server, Step::Crash, None));
            }
        }
    }

    fn next_state(&self, last: &State, (server, step, fault): Self::Action) -> Option<State> {
        let mut state = last.clone();
        state.left.crashes -= u8::from(fault.is_some() || step == Step::Crash);
        let inputs = match step {
            Step::Receive(packet) => {
                state.net.retain(|other| *other != packet);
                let Packet::Peer { from, message, .. } = Packet::clone(&packet) else { return None };
                vec![Input::Peer { from, message }]
            }
            Step::Campaign => {
                state.campaigns += 1;
                vec![Input::Campaign]
            }
            Step::Report => {
                state.left.reports -= 1;
                let report = WholeCopy { version: ANNOUNCED, incarnation: Incarnation(1) };
                let peers = state.members[1].iter().filter(|member| **member != server);
                peers
                    .map(|from| Input::Peer { from: *from, message: PeerMessage::WholeCopy(report) })
                    .collect()
            }
            Step::Cancel => {
                state.left.cancels -= 1;
                vec![Input::Amend { version: ANNOUNCED, amendment: Amendment::Cancel }]
            }
            Step::Propose => {
                let number = u64::from(state.left.proposals);
                state.left.proposals -= 1;
                let request = ShardRequest::Submit { request: number, blocks: value(number) };
                vec![Input::Request { client: MODEL, request }]
            }
            Step::Crash => {
                state.restart(server);
                return Some(state);
            }
        };

        for packet in state.turn(server, inputs, fault)? {
            if self.is_explored(&packet) {
                send(&mut state.net, packet);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Change>> {
        let mut properties = vec![
            Property::always("P1: promises and acceptances that leave are durable", |_, state: &State| {
                !state.has_unkept_message
            }),
            Property::always("P2: a slot has one value", |_, state: &State| !state.has_second_value),
            Property::always("M1: a majority of its epoch's members decides a slot", |_, state: &State| {
                !state.has_minority_decision
            }),
            Property::always("M1: only a member of an epoch has ballots in it", |_, state: &State| {
                state.all_servers(|_, replica| {
                    let ballot = replica.promised();
                    ballot.leader().is_none_or(|owner| state.members[epoch_of(ballot)].contains(&owner))
                })
            }),
            Property::always("M2: who knows of the switch has left the old ballots", |_, state: &State| {
                state.all_servers(|_, replica| {
                    epoch_of(replica.promised()) >= state.epoch_after(replica.decided())
                })
            }),
            Property::always(
                "M3: a disk promises an epoch only if it knows the switch",
                |_, state: &State| {
                    state.all_servers(|node, _| {
                        let disk = node.log.durable();
                        epoch_of(disk.promised) <= state.epoch_after(disk.decided)
                    })
                },
            ),
            Property::always(
                "M3: only the first lineup after the announcement counts",
                |_, state: &State| {
                    state.all_servers(|_, replica| {
                        replica.lineup().members == state.members[state.epoch_after(replica.decided())]
                    })
                },
            ),
            Property::always("M3: left alone, the present members find a leader", |_, state: &State| {
                !fingerprint(state).is_multiple_of(SAMPLE) || state.finds_leader()
            }),
        ];
        properties.extend(self.must.iter().map(|(name, is_seen)| Property::sometimes(name, *is_seen)));
        properties
    }
}
