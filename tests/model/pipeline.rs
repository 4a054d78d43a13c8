//! A pipeline of a write, a logged read and a write (O1, O6, O7).
//!
//! Both writes cross the two shards, and the read is of the first shard's account. That shard is
//! therefore the gate, and gets the second write with an early outcome. Each connection keeps its
//! messages in order, and one may break at any moment, so that requests arrive twice or never.

use shardpaxosbank::internal::bank::command::{self, Command};
use shardpaxosbank::internal::coordinator::message::ShardRequest;
use shardpaxosbank::internal::coordinator::{
    Detail, Input, LinkEvent, Op, Outcome, PipelineId, PipelineMode, ReadOutcome, WriteOutcome,
};
use shardpaxosbank::types::{AccountId, NodeId, Reason, Transfer};
use stateright::{Model, Property};

use super::check::explore_all;
use super::node::fingerprint;
use super::pair::{Pair, TOPOLOGY, transfer};
use super::state::{Packet, first_of_each_connection};

const COMMITTED: Outcome = Outcome::Write(WriteOutcome::Committed);
/// How often the client's clock may move before all operations must be answered.
const MAX_WAITS: u8 = 20;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    pair: Pair,
    /// A coordinator's hash leaves out its pipelines, but its text has them.
    coordinator_text: u64,
    answers: [Option<Outcome>; 3],
    /// The answers and the final balances of the serial order.
    serial: ([Outcome; 3], [u64; 2]),
    may_break: bool,
    waits: u8,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Deliver(usize),
    /// The connection breaks, and the client opens another.
    Break(NodeId),
    Wait,
}

impl State {
    /// The first write leaves 6 and 14 units. `outcome` and `balances` follow from the second.
    fn new(second: Transfer, outcome: Outcome, balances: [u64; 2]) -> State {
        let mut pair = Pair::new();
        assert_eq!(pair.complete(0, Op::Transfer(transfer(1))), COMMITTED);
        let pipeline = PipelineId { number: 1, mode: PipelineMode::Overlapping };
        let ops = [Op::Transfer(transfer(3)), Op::Read(AccountId(1), Detail::Balance), Op::Transfer(second)];
        pair.client_turn(0, (0..).zip(ops).map(|(tag, op)| Input::Enqueue { pipeline, tag, op }).collect());
        State {
            pair,
            coordinator_text: 0,
            answers: [None, None, None],
            serial: ([COMMITTED, Outcome::Read(ReadOutcome::Balance(6)), outcome], balances),
            may_break: true,
            waits: 0,
        }
    }

    fn is_finished(&self) -> bool {
        self.pair.net.is_empty() && self.answers.iter().all(Option::is_some) && !self.pair.has_locks()
    }

    fn is_sending(&self, is_wanted: fn(Command<'_>) -> bool) -> bool {
        self.pair.net.iter().any(|packet| match &**packet {
            Packet::Request { request: ShardRequest::Submit { blocks, .. }, .. } => {
                command::blocks(&blocks.0).flatten().any(is_wanted)
            }
            _ => false,
        })
    }
}

struct Pipeline;

impl Model for Pipeline {
    type State = State;
    type Action = Step;

    /// Both shards consent to the second write, the other shard refuses it, or the gate does.
    fn init_states(&self) -> Vec<State> {
        let back = |amount| Transfer { from: AccountId(2), to: AccountId(1), amount };
        let refused = Outcome::Write(WriteOutcome::Aborted(Reason::InsufficientBalance));
        vec![
            State::new(back(2), COMMITTED, [8, 12]),
            State::new(back(30), refused.clone(), [6, 14]),
            State::new(transfer(30), refused, [6, 14]),
        ]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let first = first_of_each_connection(&state.pair.net);
        steps.extend(first.into_iter().map(|(_, packet)| Step::Deliver(packet)));
        if state.may_break {
            steps.extend(TOPOLOGY.roster().servers().map(Step::Break));
        }
        if state.pair.net.is_empty() && !state.is_finished() && state.waits < MAX_WAITS {
            steps.push(Step::Wait);
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        let answers = match step {
            Step::Deliver(packet) => state.pair.deliver(packet),
            Step::Break(server) => {
                state.may_break = false;
                state.pair.net.retain(|packet| match **packet {
                    Packet::Response { from, .. } => from != server,
                    _ => packet.server() != Some(server),
                });
                let events = [LinkEvent::Disconnected(server), LinkEvent::Connected(server)];
                state.pair.client_turn(0, events.map(Input::Link).into())
            }
            Step::Wait => {
                state.waits += 1;
                state.pair.wait(0)
            }
        };
        for (tag, outcome) in answers {
            state.answers[tag as usize] = Some(outcome);
        }
        state.coordinator_text = fingerprint(&format!("{:?}", state.pair.clients[0]));
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("O1: each answer is that of the serial order", |_, state: &State| {
                let mut pairs = state.answers.iter().zip(&state.serial.0);
                pairs.all(|(answer, serial)| answer.as_ref().is_none_or(|answer| answer == serial))
            }),
            Property::always("O7: the balances end as in the serial order", |_, state: &State| {
                !state.is_finished() || state.pair.balances() == state.serial.1
            }),
            Property::always("T3: all operations end, and no lock remains", |_, state: &State| {
                state.waits < MAX_WAITS
            }),
            Property::sometimes("the read passes through the log", |_, state: &State| {
                state.is_sending(|block| matches!(block, Command::Reads(_)))
            }),
            Property::sometimes("the gate gets an early commit", |_, state: &State| {
                state.is_sending(|block| {
                    matches!(block, Command::Outcome { is_early: true, commits: [1, ..], .. })
                })
            }),
            Property::sometimes("the gate gets an early abort", |_, state: &State| {
                state.is_sending(|block| {
                    matches!(block, Command::Outcome { is_early: true, commits: [0, ..], .. })
                })
            }),
        ]
    }
}

#[test]
fn a_write_a_logged_read_and_a_write() {
    explore_all("A pipeline of a write, a logged read and a write", Pipeline);
}
