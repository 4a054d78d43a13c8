//! Schedules that test the coordinator, message by message. Most of them describe a failure that
//! once happened.

mod accounts;
mod answers;
mod client_ids;
mod contention;
mod copies;
mod flow_control;
mod keys;
mod logged_reads;
mod moved_reads;
mod named;
mod order;
mod queries;
mod recovery;
mod servers;
mod sessions;
mod shards;
mod space;
mod splits;
mod statements;

use std::time::Duration;

use super::message::{ServerRefusal, ShardRequest, ShardResponse};
use super::*;
use crate::bank::command::{self, Command, TxnRange};
use crate::bank::{Bank, BlockResult, TxnStatus};
use crate::base::config::limits::RECOVERIES;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Timeouts, Topology};
use crate::base::types::{
    AccountId, Ballot, ClientId, NodeId, Reason, Session, ShardId, Slot, Time, Transfer, TxnId, Value,
};
use crate::calls::statement::Statement;
use crate::paxos::{DurableState, Replica};
use crate::shard::{self, Shard};
use crate::two_phase::InDoubtTxn;

const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
/// Two clusters of one server each; S1 holds the accounts 1 and 2, S2 holds 3 and 4.
const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 4, initial_balance: 10 };
const START: Time = Time(10_000_000);

/// A coordinator or a recoverer.
trait Tested: Clone + PartialEq + std::fmt::Debug {
    type Input: From<LinkEvent>;
    const TURN_END: Self::Input;

    fn step(&mut self, now: Time, input: Self::Input, out: &mut Output);
    fn next_deadline(&self) -> Option<Time>;
    fn driver(&mut self) -> &mut Driver;
}

impl Tested for Coordinator {
    type Input = Input;
    const TURN_END: Input = Input::TurnEnd;

    fn step(&mut self, now: Time, input: Input, out: &mut Output) {
        Coordinator::step(self, now, input, out);
    }

    fn next_deadline(&self) -> Option<Time> {
        Coordinator::next_deadline(self)
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }
}

impl Tested for Recoverer {
    type Input = RecoveryInput;
    const TURN_END: RecoveryInput = RecoveryInput::TurnEnd;

    fn step(&mut self, now: Time, input: RecoveryInput, out: &mut Output) {
        Recoverer::step(self, now, input, out);
    }

    fn next_deadline(&self) -> Option<Time> {
        Recoverer::next_deadline(self)
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }
}

/// A coordinator, and servers that answer its probes. The test gives all other answers.
struct World<C = Coordinator> {
    coordinator: C,
    now: Time,
    leading: Vec<NodeId>,
    /// The level that the leaders report.
    level: u32,
}

impl World {
    /// A coordinator that only finishes the transactions of others.
    fn recoverer() -> World<Recoverer> {
        World::new(Recoverer::new(TOPOLOGY, Timeouts::default(), START))
    }

    /// A client with an open session and one finished transfer, which S1 still remembers.
    fn client() -> World {
        let mut world =
            World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
        let out = world.turn([submit(0, 1, 2)]);
        let opened = BlockResult::Opened(Session::new(ShardId(1), 1));
        let out = world.turn([done(&out.send, S1, vec![opened])]);
        let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Committed)])]);
        assert_eq!(out.send, []);
        world
    }
}

impl<C: Tested> World<C> {
    fn new(coordinator: C) -> World<C> {
        let mut world = World { coordinator, now: START, leading: vec![S1, S2], level: HIGHEST_LEVEL };
        world.turn([LinkEvent::Connected(S1).into(), LinkEvent::Connected(S2).into()]);
        world
    }

    /// Runs a turn, and further ones for the answers of leaders to its probes.
    fn turn(&mut self, inputs: impl IntoIterator<Item = C::Input>) -> Output {
        let mut out = Output::default();
        let mut all = Output::default();
        let mut inputs: Vec<C::Input> = inputs.into_iter().collect();
        loop {
            for input in inputs.drain(..) {
                self.coordinator.step(self.now, input, &mut out);
            }
            self.coordinator.step(self.now, C::TURN_END, &mut out);
            let turn = std::mem::take(&mut out);
            all.connect.extend(turn.connect);
            all.answers.extend(turn.answers);
            all.events.extend(turn.events);
            for (to, request) in turn.send {
                match request {
                    ShardRequest::Probe { request, .. } if self.leading.contains(&to) => {
                        let ballot = Ballot::new(1, to);
                        let decided = Slot(1);
                        let response = ShardResponse::Leading {
                            request,
                            ballot,
                            decided,
                            level: self.level,
                            cuts: Vec::new(),
                        };
                        inputs.push(LinkEvent::Response { from: to, response }.into());
                    }
                    ShardRequest::Probe { .. } => {}
                    request => all.send.push((to, request)),
                }
            }
            if inputs.is_empty() {
                self.assert_rest();
                return all;
            }
        }
    }

    /// A dormant coordinator skips its turns. It would not have done anything in them, however
    /// late.
    fn assert_rest(&mut self) {
        if self.coordinator.driver().dormant {
            let mut awake = self.coordinator.clone();
            awake.driver().dormant = false;
            assert_eq!(awake.next_deadline(), None);
            let mut out = Output::default();
            awake.step(self.now + Duration::from_secs(3600), C::TURN_END, &mut out);
            assert_eq!((&awake, out), (&self.coordinator, Output::default()));
        }
    }

    /// Runs a turn after a pause.
    fn later(&mut self, pause: Duration, inputs: impl IntoIterator<Item = C::Input>) -> Output {
        self.now = self.now + pause;
        self.turn(inputs)
    }

    /// S2 fails, and the coordinator finds no leader for its shard.
    fn lose_s2(&mut self) -> Output {
        self.leading.retain(|s| *s != S2);
        let mut all = self.turn([LinkEvent::Disconnected(S2).into()]);
        let out = self.later(Timeouts::default().election() * 2, []);
        assert!(out.events.contains(&CoordinatorEvent::NoQuorum { shard: ShardId(2) }), "{:?}", out.events);
        all.events.extend(out.events);
        all.send.extend(out.send);
        all
    }
}

fn submit(tag: u64, from: u64, to: u64) -> Input {
    let transfer = Transfer { from: AccountId(from), to: AccountId(to), amount: 1 };
    Input::Submit { tag, op: Op::Transfer(transfer) }
}

fn txn(seq: u64) -> TxnId {
    TxnId { session: Session::new(ShardId(2), 1), seq }
}

/// S1 has this transaction in doubt.
fn recover(seq: u64) -> RecoveryInput {
    RecoveryInput::Recover(InDoubtTxn {
        id: txn(seq),
        fingerprint: None,
        participants: vec![ShardId(1), ShardId(2)],
        home: ShardId(1),
    })
}

/// The blocks of the only request for `to`, and its number.
fn frame(sent: &[(NodeId, ShardRequest)], to: NodeId) -> (u64, &Value) {
    let frames: Vec<_> = sent
        .iter()
        .filter_map(|(server, request)| match request {
            ShardRequest::Submit { request, blocks } if *server == to => Some((*request, blocks)),
            _ => None,
        })
        .collect();
    assert_eq!(frames.len(), 1, "one frame for {to} in {sent:?}");
    frames[0]
}

/// The kinds of blocks in the only request for `to`.
fn kinds(sent: &[(NodeId, ShardRequest)], to: NodeId) -> Vec<&'static str> {
    let (_, blocks) = frame(sent, to);
    let kind = |block: Result<Command<'_>, _>| match block.expect("blocks of our own") {
        Command::Open { has_client_ids: false } => "open",
        Command::Open { has_client_ids: true } => "open for client ids",
        Command::Touch { .. } => "touch",
        Command::Mark { .. } => "mark",
        Command::Guards(_) => "guards",
        Command::Reads(_) => "reads",
        Command::Transfers { .. } => "transfers",
        Command::Prepare { .. } => "prepare",
        Command::Transaction { .. } => "transaction",
        Command::Outcome { .. } => "outcome",
        Command::Fence { .. } => "fence",
        Command::Close { .. } => "close",
        Command::Expire { .. } => "expire",
        Command::Rejoin { .. } | Command::Lineup(_) => "rejoin",
        Command::Level { .. } => "level",
        Command::Clock { .. } => "clock",
        Command::MoreSessions => "more sessions",
        Command::Split { .. } => "split",
        Command::Copy { .. } => "copy",
        Command::Grow { .. } => "grow",
        Command::Ledger(_) => "ledger",
        Command::WallTime(_) => "wall time",
        Command::Raise(_) => "raise",
        Command::Forget(_) => "forget",
        Command::Users(_) => "users",
    };
    command::blocks(&blocks.0).map(kind).collect()
}

fn done<I: From<LinkEvent>>(sent: &[(NodeId, ShardRequest)], from: NodeId, results: Vec<BlockResult>) -> I {
    LinkEvent::Response { from, response: ShardResponse::Done { request: frame(sent, from).0, results } }
        .into()
}

fn busy<I: From<LinkEvent>>(sent: &[(NodeId, ShardRequest)], from: NodeId) -> I {
    let response = ShardResponse::Refused { request: frame(sent, from).0, why: ServerRefusal::Busy };
    LinkEvent::Response { from, response }.into()
}

fn one(status: TxnStatus) -> BlockResult {
    BlockResult::pack(status, &[status])
}

/// A shard of one server that leads, with account 1 locked by a transaction whose other participant
/// never answers.
fn locked_shard() -> Shard {
    let timeouts = Timeouts::default();
    let restored = DurableState::default();
    let replica = Replica::new(S1, vec![S1], timeouts, Time(0), 1, restored);
    let mut shard = Shard::new(S1, TOPOLOGY, timeouts, Time(0), replica, Bank::new(TOPOLOGY, ShardId(1)));
    shard_turn(&mut shard, START, [shard::Input::Timer { random: 1 }]);
    let mut blocks = Vec::new();
    let range = TxnRange { session: txn(1).session, first: 1, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(3), amount: 1 };
    command::put_prepare(&mut blocks, range, [ShardId(1), ShardId(2)], &[transfer]);
    let request = ShardRequest::Submit { request: 1, blocks: Value::from_slice(&blocks) };
    shard_turn(&mut shard, START, [shard::Input::Request { client: ClientId(1), request }]);
    assert!(shard.bank().is_locked(AccountId(1)) && shard.bank().locks().get(&txn(1)).is_some());
    shard
}

fn shard_turn(
    shard: &mut Shard,
    now: Time,
    inputs: impl IntoIterator<Item = shard::Input>,
) -> Vec<(ClientId, ShardResponse)> {
    let mut out = shard::Output::default();
    for input in inputs {
        shard.step(now, input, &mut out);
    }
    let mut replies = Vec::new();
    loop {
        shard.step(now, shard::Input::TurnEnd, &mut out);
        let turn = std::mem::take(&mut out);
        replies.extend(turn.replies);
        if turn.paxos.after.is_empty() {
            return replies;
        }
        for (from, message) in turn.paxos.after {
            shard.step(now, shard::Input::Peer { from, message: message.into() }, &mut out);
        }
    }
}

/// A client reads an account that is locked at S1, and the other participant, S2, is gone
/// permanently. S1 answers *lock contention* when the time for the read is over. Without the longer
/// timeout for reads, the client gives up much earlier and sends the read again, without end (T6).
#[test]
fn a_read_of_an_account_that_stays_locked_is_sent_once_and_ends() {
    let timeouts = Timeouts::default();
    let mut shard = locked_shard();
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), timeouts, START));
    world.leading.retain(|s| *s != S2);
    let client = ClientId(2);
    let mut inputs = vec![
        LinkEvent::Disconnected(S2).into(),
        Input::Submit { tag: 7, op: Op::Read(AccountId(1), Detail::Balance) },
    ];
    let mut reads = 0;
    let mut answers = Vec::new();
    while world.now < START + timeouts.read() * 4 {
        let out = world.turn(std::mem::take(&mut inputs));
        answers.extend(out.answers.into_iter().map(|a| (world.now, a.tag, a.outcome)));
        let mut requests = vec![];
        for (to, request) in out.send {
            assert_eq!(to, S1);
            reads += usize::from(matches!(request, ShardRequest::Read { .. }));
            requests.push(shard::Input::Request { client, request });
        }
        if shard.next_deadline() <= world.now {
            requests.push(shard::Input::Timer { random: 1 });
        }
        let replies = shard_turn(&mut shard, world.now, requests);
        inputs.extend(
            replies
                .into_iter()
                .filter(|(to, _)| *to == client)
                .map(|(_, response)| LinkEvent::Response { from: S1, response }.into()),
        );
        if inputs.is_empty() {
            world.now = world.now + Duration::from_millis(5);
        }
    }
    assert_eq!(reads, 1, "the read was sent again; answers: {answers:?}");
    let [(at, 7, Outcome::Unserved(Unserved::Refused(Reason::LockContention)))] = answers[..] else {
        panic!("not one answer that the account is locked: {answers:?}")
    };
    let waited = at.since(START);
    assert!(waited >= timeouts.read() && waited < timeouts.read() + timeouts.unreachable(), "{waited:?}");
}

/// S1 refuses the request that has the mark for transaction 1. Without this, the mark counts as
/// sent and is never repeated. Once the window is used up, nothing of this session is executed any
/// more (B3).
#[test]
fn a_mark_lost_with_a_refused_frame_is_sent_again() {
    let mut world = World::client();
    let out = world.turn([submit(1, 1, 2)]);
    assert_eq!(kinds(&out.send, S1), ["mark", "transfers"]);
    world.turn([busy(&out.send, S1)]);
    let again = world.later(Duration::from_millis(5), []);
    assert_eq!(kinds(&again.send, S1), ["mark", "transfers"]);
    assert_eq!(frame(&again.send, S1).1, frame(&out.send, S1).1);
}

/// Thousands of transactions of a dead client are due for recovery at once. Without a limit, all of
/// their fences leave in one turn. The shard asks again for those that are not begun now.
#[test]
fn recoveries_are_begun_up_to_a_limit_and_others_when_those_are_over() {
    let mut world = World::recoverer();
    let many = RECOVERIES as u64 + 44;
    let out = world.turn((1..=many).map(recover));
    assert_eq!(kinds(&out.send, S2).len(), RECOVERIES, "one fence each");
    // Another coordinator has finished the first one: S2 answers YES, and S1 has it decided.
    let votes = vec![one(TxnStatus::Yes); RECOVERIES];
    let out = world.turn([done(&out.send, S2, votes)]);
    let mut votes = vec![one(TxnStatus::Yes); RECOVERIES];
    votes[0] = one(TxnStatus::YesCommitted);
    let out = world.turn([done(&out.send, S1, votes)]);
    assert!(out.events.contains(&CoordinatorEvent::Commit(CommitEvent::RecoveryDropped { id: txn(1) })));
    let out = world.turn([recover(many - 1), recover(many)]);
    assert_eq!(kinds(&out.send, S2).iter().filter(|kind| **kind == "fence").count(), 1, "one place was free");
}

/// Without this, a server that has lost the leadership continues its recoveries beside those of the
/// new leader.
#[test]
fn abandoned_recoveries_leave_nothing_behind() {
    let mut world = World::recoverer();
    let first = world.turn((1..=10).map(recover));
    assert_eq!(kinds(&first.send, S2).len(), 10);
    // One half waits for S2's answer, the other half waits to be sent.
    let mut out = Output::default();
    for seq in 11..=20 {
        world.coordinator.step(world.now, recover(seq), &mut out);
    }
    let out = world.turn([RecoveryInput::Abandon]);
    let dropped: Vec<CoordinatorEvent> =
        (1..=20).map(|seq| CoordinatorEvent::Commit(CommitEvent::RecoveryDropped { id: txn(seq) })).collect();
    assert_eq!(out.events, dropped);
    assert_eq!(out.send, []);
    assert!(world.coordinator.driver.machine.groups().len() == 0);
    assert!(
        world.coordinator.driver.links.iter().all(|l| l.tasks().is_empty() && l.ready().next().is_none())
    );
    // The answers to earlier requests arrive, and nobody waits for them.
    let out = world.turn([done(&first.send, S2, vec![one(TxnStatus::Yes); 10])]);
    assert_eq!(out.send, []);
    let out = world.turn([recover(1)]);
    assert_eq!(kinds(&out.send, S2), ["fence"], "it may be begun anew");
}

/// S2 has voted on transaction 1, and S1 is asked. S2 is then lost during transaction 2. Without
/// this, the coordinator looks at the votes on transaction 1 again when S1 refuses the request as
/// busy, and adds a second fence.
#[test]
fn a_recovery_asks_its_own_shard_once() {
    let mut world = World::recoverer();
    let out = world.turn([recover(1)]);
    let home = world.turn([done(&out.send, S2, vec![one(TxnStatus::Yes)])]);
    assert_eq!(kinds(&home.send, S1), ["fence"]);
    let out = world.turn([recover(2)]);
    assert_eq!(kinds(&out.send, S2), ["fence"]);
    let out = world.lose_s2();
    assert!(out.events.contains(&CoordinatorEvent::Commit(CommitEvent::RecoveryDropped { id: txn(2) })));
    world.turn([busy(&home.send, S1)]);
    let again = world.later(Duration::from_millis(5), []);
    assert_eq!(kinds(&again.send, S1), ["fence"]);
}

/// A transfer from account 1 to account 3 is on its way to both shards when S2 is lost. From now on
/// it is fenced, not executed (T8). S2 returns before S1 answers that it is busy. Without this, the
/// transfer itself is sent to S1 again, because every participant is available.
#[test]
fn a_fenced_transfer_that_was_refused_is_not_sent_again_as_a_transfer() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    assert_eq!(kinds(&sent.send, S1).last(), Some(&"prepare"));
    assert_eq!(kinds(&sent.send, S2).last(), Some(&"prepare"));
    let out = world.lose_s2();
    assert!(
        out.events.iter().any(|e| matches!(e, CoordinatorEvent::Commit(CommitEvent::Fencing { .. }))),
        "{:?}",
        out.events
    );
    world.leading.push(S2);
    let out = world.turn([LinkEvent::Connected(S2).into()]);
    assert_eq!(kinds(&out.send, S2).last(), Some(&"fence"));
    world.turn([busy(&sent.send, S1)]);
    let again = world.later(Duration::from_millis(5), []);
    assert_eq!(kinds(&again.send, S1).last(), Some(&"fence"));
    assert!(!kinds(&again.send, S1).contains(&"prepare"));
}

/// S1 refuses a block of a fenced transaction. Without this, the same block is sent again, and the
/// client never gets an answer.
#[test]
fn a_fenced_transfer_that_was_beyond_the_window_is_not_sent_again_as_a_transfer() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3), Input::Submit { tag: 9, op: Op::AwaitIdle }]);
    assert_eq!(kinds(&sent.send, S1), ["mark", "prepare"]);
    let out = world.lose_s2();
    assert!(
        out.events.iter().any(|event| matches!(event, CoordinatorEvent::Commit(CommitEvent::Fencing { .. })))
    );
    world.turn([done(&sent.send, S1, vec![one(TxnStatus::Done), one(TxnStatus::Busy)])]);
    let again = world.later(Duration::from_millis(5), []);
    assert_eq!(kinds(&again.send, S1), ["fence"]);
    let out = world.turn([done(&again.send, S1, vec![one(TxnStatus::Aborted(Reason::LockContention))])]);
    assert!(!out.answers.is_empty(), "its client waits for nothing any more");
}
