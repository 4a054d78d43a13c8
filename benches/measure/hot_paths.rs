//! The cost of single steps of a server: `cargo bench --bench measure -- hot-paths`.
//!
//! Each step works on slots of 8,190 transfers, the maximum, between accounts drawn from 10,000.

use std::collections::VecDeque;
use std::hint::black_box;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use shardpaxosbank::config::{Timeouts, Topology, limits};
use shardpaxosbank::internal::bank::command::{self, TxnRange};
use shardpaxosbank::internal::bank::{Bank, SlotEffects};
use shardpaxosbank::internal::codec::{self, kind};
use shardpaxosbank::internal::coordinator::message::ShardRequest;
use shardpaxosbank::internal::metrics::{Latencies, quantile};
use shardpaxosbank::internal::net;
use shardpaxosbank::internal::paxos::message::{Accept, Accepted, PreVoteReply, Promise};
use shardpaxosbank::internal::paxos::{DurableState, Message, Replica};
use shardpaxosbank::internal::shard::{Input, Output, PeerMessage, Shard};
use shardpaxosbank::internal::wal::{DirectoryIdentity, FileDisk, Wal};
use shardpaxosbank::types::{
    AccountId, Ballot, ClientId, Incarnation, NodeId, Origin, Record, Session, ShardId, Slot, Time, Transfer,
    Value,
};

const BATCH: u64 = 8190;
const TOPOLOGY: Topology =
    Topology { clusters: 1, servers_per_cluster: 3, accounts: 10_000, initial_balance: 1_000_000_000 };
const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
const S3: NodeId = NodeId(3);
const DISK: Incarnation = Incarnation(0);

/// The values of a bank's first slots: one opens a session, and the others use it, each marking the
/// previous transfers as finished.
struct Values {
    rng: SmallRng,
    next: u64,
}

impl Values {
    fn new() -> Values {
        Values { rng: SmallRng::seed_from_u64(1), next: 0 }
    }

    fn next(&mut self) -> Value {
        let mut bytes = Vec::new();
        let session = Session::new(ShardId(1), 1);
        if self.next == 0 {
            command::put_open(&mut bytes);
        } else {
            let range = TxnRange { session, first: (self.next - 1) * BATCH + 1, count: BATCH as u32 };
            command::put_mark(&mut bytes, session, range.first);
            let mut account = || AccountId(self.rng.random_range(1..=TOPOLOGY.accounts));
            let transfers: Vec<Transfer> =
                (0..BATCH).map(|_| Transfer { from: account(), to: account(), amount: 3 }).collect();
            command::put_transfers(&mut bytes, range, &transfers);
        }
        self.next += 1;
        Value(bytes.into())
    }
}

fn apply() {
    let mut values = Values::new();
    let mut bank = Bank::new(TOPOLOGY, ShardId(1));
    let mut effects = SlotEffects::default();
    bank.apply(Slot(1), &values.next(), &mut effects);
    time(
        "a slot is applied",
        || values.next(),
        |value| bank.apply(bank.applied().next(), &value, &mut effects),
    );
}

fn server() -> Shard {
    let servers = vec![S1, S2, S3];
    let replica = Replica::new(S1, servers, Timeouts::default(), Time(0), 1, DurableState::default());
    Shard::new(S1, TOPOLOGY, Timeouts::default(), Time(0), replica, Bank::new(TOPOLOGY, ShardId(1)))
}

/// Steps the shard, and then delivers its messages to itself, as if the disk took no time.
fn turn(shard: &mut Shard, now: Time, input: Input) {
    let mut inputs = VecDeque::from([input]);
    while let Some(input) = inputs.pop_front() {
        let mut out = Output::default();
        shard.step(now, input, &mut out);
        shard.step(now, Input::TurnEnd, &mut out);
        let own = out.paxos.after.into_iter().filter(|(to, _)| *to == S1);
        inputs.extend(own.map(|(from, message)| Input::Peer { from, message: message.into() }));
    }
}

fn step() {
    let mut values = Values::new();
    let mut shard = server();
    let mut slot = 0;
    time(
        "a follower: a slot is accepted, and the one before it decided",
        || {
            slot += 1;
            let decided = Slot(slot - 1);
            let first = Slot(slot);
            Accept { ballot: Ballot::new(1, S2), decided, first, values: vec![values.next()] }
        },
        |accept| turn(&mut shard, Time(1), Input::Peer { from: S2, message: Message::Accept(accept).into() }),
    );

    let mut values = Values::new();
    let mut shard = server();
    let now = shard.next_deadline();
    let ballot = Ballot::new(1, S1);
    let from_s2 = |message: Message| Input::Peer { from: S2, message: message.into() };
    turn(&mut shard, now, Input::Timer { random: 1 });
    let granted = PreVoteReply { attempt: 1, granted: true, promised: Ballot::ZERO, voter: true };
    turn(&mut shard, now, from_s2(Message::PreVoteReply(granted)));
    let promise = Promise {
        ballot,
        decided: Slot::ZERO,
        votes: Vec::new(),
        loss: None,
        incarnation: DISK,
        voter: true,
    };
    turn(&mut shard, now, from_s2(Message::Promise(promise)));
    assert!(shard.replica().is_leader());
    time(
        "a leader: a request becomes a slot, and is decided",
        || ShardRequest::Submit { request: 1, blocks: values.next() },
        |request| {
            turn(&mut shard, now, Input::Request { client: ClientId(1), request });
            let position = shard.replica().position();
            turn(
                &mut shard,
                now,
                from_s2(Message::Accepted(Accepted { ballot, position, incarnation: DISK })),
            );
            assert_eq!(shard.bank().applied(), position, "the slot is decided");
        },
    );
}

fn frames() {
    let mut values = Values::new();
    values.next();
    let accept =
        Accept { ballot: Ballot::new(1, S1), decided: Slot(1), first: Slot(2), values: vec![values.next()] };
    let message = PeerMessage::Paxos(Message::Accept(accept));
    let mut bytes = Vec::new();

    time(
        "a proposal to a frame",
        || (),
        |()| {
            bytes.clear();
            net::encode(kind::PEER, &mut bytes, |out| codec::encode(&message, out));
            bytes.len()
        },
    );

    let mut reader = net::FrameReader::new();
    time(
        "a frame to a proposal",
        || (),
        |()| {
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let space = reader.space(limits::PEER_FRAME_BYTES);
                let count = space.len().min(rest.len());
                space[..count].copy_from_slice(&rest[..count]);
                reader.filled(count);
                rest = &rest[count..];
            }
            let frame = reader.next_frame(limits::PEER_FRAME_BYTES).expect("sound").expect("whole");
            codec::decode::<PeerMessage>(frame.payload).expect("a message")
        },
    );
}

fn log() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = FileDisk::open(dir.path().join("S1")).expect("a disk");
    let identity = DirectoryIdentity {
        cluster_id: 1,
        topology: TOPOLOGY,
        server: S1,
        incarnation: 1,
        origin: Origin::Founder,
    };
    let mut wal = Wal::format(disk, identity, limits::SEGMENT_BYTES).expect("a log");
    let mut values = Values::new();
    let mut slot = 0;
    time(
        "a slot is written and synced, and space made ahead",
        || {
            slot += 1;
            Record::Accept { slot: Slot(slot), ballot: Ballot::new(1, S1), value: values.next() }
        },
        |record| {
            wal.append(&record);
            wal.commit().expect("a disk");
            wal.prepare_ahead().expect("a disk");
        },
    );
}

fn histogram() {
    let mut latencies = Latencies::default();
    let mut us = 1;
    time(
        "the latencies of a slot are recorded",
        || (),
        |()| {
            for _ in 0..BATCH {
                us = us * 31 % 100_003;
                latencies.record(Duration::from_micros(us));
            }
        },
    );
}

/// Prints the quartiles of a step's time. Making its input does not count.
fn time<I, O>(name: &str, mut input: impl FnMut() -> I, mut step: impl FnMut(I) -> O) {
    const RUNS: usize = 2000;
    let mut times = Vec::with_capacity(RUNS);
    for _ in 0..RUNS {
        let input = black_box(input());
        let begun = Instant::now();
        black_box(step(input));
        times.push(begun.elapsed());
    }
    let [low, median, high] = [0.25, 0.5, 0.75]
        .map(|share| quantile(&times, share).expect("a run").as_nanos() as f64 / BATCH as f64);
    println!("{name}: {median:.2} ns a transfer (quartiles {low:.2} and {high:.2})");
}

pub fn run() {
    apply();
    step();
    frames();
    log();
    histogram();
}
