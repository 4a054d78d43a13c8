//! Two transactions in progress on the same two accounts, and a read of each (T5, T6).
//!
//! Two shards of one server each have shared locks. T moves money from account 1 to account 3, U
//! moves money back, and both accounts are read. Prepares, outcomes and reads arrive in every
//! order, and a drain may reach its limit at any moment. The requests are those of a coordinator
//! that sends an outcome after both votes, and of recoverers that ask for a vote with a fence.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::bank::command::{self, TxnRange};
use shardpaxosbank::internal::bank::{BlockResult, TxnStatus};
use shardpaxosbank::internal::coordinator::Detail;
use shardpaxosbank::internal::coordinator::message::{ShardRequest, ShardResponse};
use shardpaxosbank::internal::shard::Input;
use shardpaxosbank::internal::sim::Sent;
use shardpaxosbank::types::{AccountId, ClientId, NodeId, Session, ShardId, Transfer, Value};
use stateright::{Model, Property};

use super::check::{explore_all, is_full};
use super::node::{Node, Shared};

const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 4, initial_balance: 10 };
const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];
/// The account of each shard.
const ACCOUNTS: [AccountId; 2] = [AccountId(1), AccountId(3)];
/// T and U. The balance of an account tells which of them it includes.
const TRANSFERS: [Transfer; 2] = [
    Transfer { from: ACCOUNTS[0], to: ACCOUNTS[1], amount: 1 },
    Transfer { from: ACCOUNTS[1], to: ACCOUNTS[0], amount: 2 },
];
const CLIENT: ClientId = ClientId(1);

/// A message that may arrive at a shard. The first number is that of the shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Step {
    Prepare(usize, usize),
    Outcome(usize, usize),
    /// This comes after the prepare, so it always returns a YES.
    Fence(usize, usize),
    Read(usize),
    /// The shard's next deadline passes.
    Wait(usize),
}

/// Which of the two transactions something includes.
type Which = [bool; 2];

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    nodes: [Shared<Node>; 2],
    /// By shard and transaction.
    prepared: [Which; 2],
    fenced: [Which; 2],
    voted: [Which; 2],
    settled: [Which; 2],
    /// For each read that has begun, the transactions whose effects somebody knew before.
    known: [Option<Which>; 2],
    seen: [Option<Which>; 2],
    waits: [u8; 2],
}

impl State {
    /// The transactions whose effects somebody knows: a client heard *committed*, or a read showed
    /// them.
    fn effective(&self) -> Which {
        let committed = |txn: usize| self.voted.iter().all(|votes| votes[txn]);
        let shown = |txn: usize| self.seen.iter().flatten().any(|seen| seen[txn]);
        [0, 1].map(|txn| committed(txn) || shown(txn))
    }

    fn request(&mut self, shard: usize, request: ShardRequest) {
        self.turn(shard, Input::Request { client: CLIENT, request });
    }

    fn turn(&mut self, shard: usize, input: Input) {
        let mut node = Node::clone(&self.nodes[shard]);
        if matches!(input, Input::Timer { .. }) {
            node.clock = node.shard.next_deadline().max(node.clock);
        }
        let sent = node.turn(vec![input], None).sent;
        self.nodes[shard] = Shared::new(node);
        self.answers(shard, sent);
    }

    /// The number of a request tells what it asked for.
    fn answers(&mut self, shard: usize, sent: Vec<Sent>) {
        for sent in sent {
            match sent {
                Sent::Client(_, ShardResponse::Done { request, results }) => {
                    self.answer(shard, request, &results[0]);
                }
                Sent::Client(_, ShardResponse::Balance { balance, .. }) => {
                    let balance = balance.expect("no read waits for its deadline here");
                    let (one, other) = if shard == 0 { (9, 12) } else { (11, 8) };
                    let seen = [10, one, other, one + other - 10].iter().position(|b| *b == balance);
                    let seen = seen.unwrap_or_else(|| panic!("B2: a balance of {balance}"));
                    self.seen[shard] = Some([seen & 1 != 0, seen & 2 != 0]);
                }
                Sent::Client(_, other) => panic!("{other:?}"),
                _ => {}
            }
        }
    }

    fn answer(&mut self, shard: usize, request: u64, result: &BlockResult) {
        let txn = (request % 2) as usize;
        let status = result.unpack().expect("a status")[0];
        match request / 2 {
            1 | 3 => {
                assert_eq!(status, TxnStatus::Yes, "T5: with shared locks, both have money enough");
                self.voted[shard][txn] = true;
            }
            _ => assert_eq!(status, TxnStatus::Done),
        }
    }
}

struct Holds {
    /// How often the next deadline of a shard may pass while a read waits there.
    waits: u8,
    /// Whether recoverers ask for votes.
    fences: bool,
}

impl Model for Holds {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut nodes = [1, 2].map(|id| Node::leader(NodeId(id), TOPOLOGY));
        for request in [20, 21] {
            let mut blocks = Vec::new();
            command::put_open(&mut blocks);
            let request = ShardRequest::Submit { request, blocks: Value(blocks.into()) };
            nodes[0].turn(vec![Input::Request { client: CLIENT, request }], None);
        }
        let nothing = [[false; 2]; 2];
        let unread = [None; 2];
        vec![State {
            nodes: nodes.map(Shared::new),
            prepared: nothing,
            fenced: nothing,
            voted: nothing,
            settled: nothing,
            known: unread,
            seen: unread,
            waits: [0; 2],
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for shard in [0, 1] {
            for txn in [0, 1] {
                let decided = state.voted.iter().all(|votes| votes[txn]);
                steps.extend((!state.prepared[shard][txn]).then_some(Step::Prepare(shard, txn)));
                steps.extend((decided && !state.settled[shard][txn]).then_some(Step::Outcome(shard, txn)));
                let prepared = state.prepared[shard][txn];
                let fenced = state.fenced[shard][txn];
                // One fence in each shard is enough for reads that contradict each other.
                let open = self.fences && shard != txn && prepared && !fenced && !state.settled[shard][txn];
                steps.extend(open.then_some(Step::Fence(shard, txn)));
            }
            steps.extend(state.known[shard].is_none().then_some(Step::Read(shard)));
            let reads = state.seen[shard].is_none();
            let waits = state.waits[shard];
            steps.extend(
                (state.known[shard].is_some() && reads && waits < self.waits).then_some(Step::Wait(shard)),
            );
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Prepare(shard, txn) | Step::Outcome(shard, txn) | Step::Fence(shard, txn) => {
                let session = Session::new(ShardId(1), 1 + txn as u64);
                let range = TxnRange { session, first: 1, count: 1 };
                let mut blocks = Vec::new();
                let (kind, done) = match step {
                    Step::Prepare(..) => {
                        command::put_prepare(&mut blocks, range, BOTH, &[TRANSFERS[txn]]);
                        (1, &mut state.prepared)
                    }
                    Step::Outcome(..) => {
                        command::put_outcome(&mut blocks, range, &[1]);
                        (2, &mut state.settled)
                    }
                    _ => {
                        command::put_fence(&mut blocks, range);
                        (3, &mut state.fenced)
                    }
                };
                done[shard][txn] = true;
                let request = 2 * kind + txn as u64;
                state.request(shard, ShardRequest::Submit { request, blocks: Value(blocks.into()) });
            }
            Step::Read(shard) => {
                state.known[shard] = Some(state.effective());
                let read =
                    ShardRequest::Read { request: 8, account: ACCOUNTS[shard], detail: Detail::Balance };
                state.request(shard, read);
            }
            Step::Wait(shard) => {
                state.waits[shard] += 1;
                state.turn(shard, Input::Timer { random: 1 });
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("T6: a read shows what was known before it began", |_, state: &State| {
                let reads = state.known.iter().zip(&state.seen);
                let shows = |known: &Which, seen: &Which| (0..2).all(|txn| seen[txn] || !known[txn]);
                reads.flat_map(|(known, seen)| known.as_ref().zip(seen.as_ref())).all(|(k, s)| shows(k, s))
            }),
            Property::always("T6: one order explains both reads", |_, state: &State| {
                let [Some(one), Some(other)] = state.seen else { return true };
                (0..2).all(|txn| one[txn] <= other[txn]) || (0..2).all(|txn| other[txn] <= one[txn])
            }),
            Property::always("B1, B2: balances are those of the outcomes", |_, state: &State| {
                let over = state.settled.iter().flatten().all(|settled| *settled);
                let balance = |shard: usize| state.nodes[shard].shard.bank().balance(ACCOUNTS[shard]);
                !over || [balance(0), balance(1)] == [Some(11), Some(9)]
            }),
            Property::sometimes("both transactions hold one account", |_, state: &State| {
                state.nodes.iter().any(|node| node.shard.bank().locks().len() == 2)
            }),
            Property::sometimes("a vote is kept back", |_, state: &State| {
                (0..2).any(|shard| state.prepared[shard] != state.voted[shard])
            }),
            Property::sometimes("everything is answered", |_, state: &State| {
                state.seen.iter().all(Option::is_some) && state.settled.iter().flatten().all(|s| *s)
            }),
        ]
    }
}

#[test]
fn two_transfers_on_the_same_accounts_and_two_reads() {
    let title = "Two transfers on the same accounts, and two reads";
    explore_all(title, Holds { waits: 2, fences: false });
}

#[test]
fn recoverers_that_ask_during_a_drain() {
    let title = "Two transfers on the same accounts, two reads, and recoverers";
    explore_all(title, Holds { waits: u8::from(is_full()), fences: true });
}
