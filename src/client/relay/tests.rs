//! Runs a relay against servers that the test simulates.

use std::assert_matches;

use crossbeam::channel::unbounded;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use super::*;
use crate::base::codec::{self, VERSION};
use crate::base::config::{Timeouts, Topology};
use crate::base::types::{AccountId, ShardId, Transfer};
use crate::calls::{ControlOutcome, Detail, NumberedRequest, ReadOutcome};
use crate::client::Bank;
use crate::client::config_file::ClusterConfig;
use crate::ledger::{Account, Request, Stamp};
use crate::net::address::Address;
use crate::net::{FrameReader, encode};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const PAYMENT: Transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 3 };
const READ: Op = Op::Read(AccountId(1), Detail::Balance);
const NO_QUORUM: Outcome = Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum));

fn with_client_id(seq: u64) -> Op {
    Op::WithClientId { id: format!("D1-1:{seq}").parse().expect("an id"), transfer: PAYMENT }
}

fn keyed() -> Op {
    Op::keyed(b"rent", NumberedRequest::Transfer(PAYMENT))
}

/// A relay and the listeners of its servers. No timeout passes during a test.
struct Program {
    relay: Relay,
    listeners: [TcpListener; 3],
    replies: (ReplySender, Receiver<Vec<RelayReply>>),
}

impl Program {
    fn start() -> Program {
        Program::start_as(false)
    }

    fn start_as(is_lane: bool) -> Program {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let address = |listener: &TcpListener| Address::from(listener.local_addr().expect("an address"));
        let servers: Vec<NodeId> = (1..=3).map(NodeId).collect();
        let addresses = servers.iter().zip(&listeners).map(|(s, l)| (*s, address(l).into())).collect();
        let hour = 3_600_000;
        let timeouts =
            Timeouts { election_timeout_ms: hour, unreachable_timeout_ms: hour, ..Timeouts::default() };
        let topology = Topology { clusters: 1, ..Topology::default() };
        let context = Context::new(1, topology, timeouts, addresses);
        let relay = Relay::spawn(&context, servers, None, is_lane).expect("a thread");
        Program { relay, listeners, replies: unbounded() }
    }

    fn submit(&self, ops: &[Op]) {
        self.relay.submit(ops.iter().cloned().enumerate().collect(), &self.replies.0);
    }

    /// The outcomes that the relay reports next.
    fn outcomes(&self) -> Vec<Outcome> {
        let replies = self.replies.1.recv_timeout(TEST_TIMEOUT).expect("replies");
        replies.into_iter().map(|reply| reply.outcome).collect()
    }

    /// Submits an operation, and lets the gateway answer it.
    fn execute(&self, gateway: &mut Server, op: Op, outcome: Outcome) {
        self.submit(std::slice::from_ref(&op));
        gateway.serve(op, outcome.clone());
        assert_eq!(self.outcomes(), [outcome]);
    }

    fn accept(&self, server: usize) -> Server {
        let (stream, _) = self.listeners[server - 1].accept().expect("the relay dials");
        stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("a socket");
        Server { stream, reader: FrameReader::new() }
    }

    /// Accepts a connection and answers its ping.
    fn gateway(&self, server: usize) -> Server {
        let mut gateway = self.accept(server);
        gateway.serve_call(Call::Ping, CallResult::done(Outcome::Control(ControlOutcome::Idle), None));
        gateway
    }

    /// Lets a lane connect to a server, which reports its role.
    fn lane_gateway(&self, server: usize, leads: bool) -> Server {
        self.submit(&[READ]);
        let mut gateway = self.gateway(server);
        gateway.serve_call(Call::Role, CallResult::Leads(leads, Vec::new()));
        gateway.serve(READ, Outcome::Read(ReadOutcome::Balance(1)));
        assert_eq!(self.outcomes(), [Outcome::Read(ReadOutcome::Balance(1))]);
        gateway
    }

    /// Submits a transfer once the loop is free for its caller, and runs the loop for up to
    /// `max_wait`.
    fn help(&self, max_wait: Duration) {
        while !self.relay.is_lent() {
            self.submit(&[]);
            std::thread::yield_now();
        }
        self.relay.submit_and_run_loop(
            vec![(0, Op::Transfer(PAYMENT))],
            &self.replies.0,
            Instant::now() + max_wait,
        );
    }

    /// Starts a program that S1 has served once.
    fn connected() -> (Program, Server) {
        let program = Program::start();
        program.submit(&[READ]);
        let mut first = program.gateway(1);
        first.serve(READ, Outcome::Read(ReadOutcome::Balance(1)));
        program.outcomes();
        (program, first)
    }
}

/// A server's end of a connection.
struct Server {
    stream: TcpStream,
    reader: FrameReader,
}

impl Server {
    /// The next call, or `None` if the relay has closed the connection.
    fn call(&mut self) -> Option<Call> {
        loop {
            while let Some(frame) = self.reader.next_frame(1 << 20).expect("frames of our own") {
                if frame.kind == kind::NAMED_CALLS {
                    return Some(named::decode_calls(frame.payload).expect("calls").swap_remove(0).into());
                }
                if frame.kind == kind::CALL {
                    return Some(codec::decode(frame.payload).expect("a call"));
                }
            }
            match self.stream.read(self.reader.space(1 << 20)).expect("a call") {
                0 => return None,
                count => self.reader.filled(count),
            }
        }
    }

    /// Returns the id of the next call, which must be for this operation.
    fn expect(&mut self, op: Op) -> CallId {
        let call = self.call().expect("an open connection");
        assert_matches!(&call, Call::Op { op: sent, .. } if *sent == op, "{call:?} instead of {op:?}");
        call.id()
    }

    fn serve_call(&mut self, call: Call, result: CallResult) {
        assert_eq!(self.call().as_ref(), Some(&call));
        self.answer(call.id(), result);
    }

    fn answer(&mut self, call: CallId, result: CallResult) {
        let mut bytes = Vec::new();
        encode(kind::CALL_ANSWER, &mut bytes, |out| codec::encode(&CallAnswer { call, result }, out));
        self.stream.write_all(&bytes).expect("room for an answer");
    }

    fn serve(&mut self, op: Op, outcome: Outcome) {
        let tag = self.expect(op);
        self.answer(tag, CallResult::done(outcome, None));
    }
}

#[test]
fn transactions_at_a_lost_gateway_are_unknown_and_only_reads_are_sent_again() {
    let (program, mut first) = Program::connected();
    let ops = [Op::Transfer(PAYMENT), with_client_id(1), keyed(), READ];
    program.submit(&ops);
    for op in ops {
        first.expect(op);
    }
    drop(first);
    assert_eq!(program.outcomes(), vec![Outcome::Write(WriteOutcome::Unknown); 3]);
    let mut second = program.gateway(2);
    second.serve(READ, Outcome::Read(ReadOutcome::Balance(7)));
    assert_eq!(program.outcomes(), [Outcome::Read(ReadOutcome::Balance(7))]);
    drop(program);
    assert!(second.call().is_none());
}

#[test]
fn a_server_that_leaves_its_ping_unanswered_puts_no_transfer_in_doubt() {
    let program = Program::start();
    program.submit(&[Op::Transfer(PAYMENT)]);
    assert_eq!(program.accept(1).call(), Some(Call::Ping));
    program.gateway(2).serve(Op::Transfer(PAYMENT), Outcome::Write(WriteOutcome::Committed));
    assert_eq!(program.outcomes(), [Outcome::Write(WriteOutcome::Committed)]);
}

/// The locks of the first transfer could abort the last one. The aborted transfer with an unknown
/// account has no votes, so a replay could execute it after the bank has grown.
#[test]
fn the_next_gateway_finishes_decided_transactions_before_it_gets_new_ones() {
    let (program, mut first) = Program::connected();
    program.execute(&mut first, with_client_id(1), Outcome::Write(WriteOutcome::Committed));
    program.execute(
        &mut first,
        with_client_id(2),
        Outcome::Write(WriteOutcome::Aborted(Reason::UnknownAccount)),
    );
    program.execute(&mut first, Op::Transfer(PAYMENT), Outcome::Write(WriteOutcome::Committed));
    program.execute(&mut first, keyed(), Outcome::Write(WriteOutcome::Aborted(Reason::InsufficientBalance)));
    drop(first);
    let mut second = program.accept(2);
    program.submit(&[with_client_id(3)]);
    second.serve_call(Call::Ping, CallResult::done(Outcome::Control(ControlOutcome::Idle), None));
    second.expect(with_client_id(1));
    drop(second);
    // The new transfer would be unknown if the second server had received it.
    let mut third = program.gateway(3);
    third.serve(with_client_id(1), Outcome::Write(WriteOutcome::Aborted(Reason::IdReused)));
    third.serve(with_client_id(3), Outcome::Write(WriteOutcome::Committed));
    assert_eq!(program.outcomes(), [Outcome::Write(WriteOutcome::Committed)], "nobody hears of a replay");
}

#[test]
fn a_gateway_without_a_majority_is_left_only_for_a_server_that_has_one() {
    let (program, mut first) = Program::connected();
    // A copy of either would be a payment that the caller does not expect.
    program.execute(&mut first, Op::Transfer(PAYMENT), Outcome::Write(WriteOutcome::Unknown));
    program.execute(&mut first, keyed(), NO_QUORUM);
    program.execute(&mut first, READ, Unserved::Refused(Reason::NoQuorum).into());
    let mut second = program.gateway(2);
    second.serve(READ, Unserved::Refused(Reason::NoQuorum).into());
    second.stream.shutdown(std::net::Shutdown::Write).expect("a socket");
    assert!(second.call().is_none());

    program.execute(&mut first, with_client_id(1), Outcome::Write(WriteOutcome::Unknown));
    let mut third = program.gateway(3);
    third.serve(with_client_id(1), Outcome::Write(WriteOutcome::Committed));
    assert!(first.call().is_none());
    program.submit(&[with_client_id(1)]);
    third.serve_call(Call::Ping, CallResult::done(Outcome::Control(ControlOutcome::Idle), None));
    third.expect(with_client_id(1));
}

#[test]
fn a_call_that_a_stopping_server_refuses_goes_to_the_next_one() {
    let (program, mut first) = Program::connected();
    program.submit(&[Op::Transfer(PAYMENT)]);
    let tag = first.expect(Op::Transfer(PAYMENT));
    first.answer(tag, CallResult::Busy);
    program.gateway(2).serve(Op::Transfer(PAYMENT), Outcome::Write(WriteOutcome::Committed));
    assert_eq!(program.outcomes(), [Outcome::Write(WriteOutcome::Committed)]);
}

#[test]
fn a_lane_leaves_a_leader_and_returns_the_payments_that_it_has_no_gateway_for() {
    let lane = Program::start_as(true);
    let mut leader = lane.lane_gateway(1, true);
    while leader.call().is_some() {}
    assert!(!lane.relay.is_suitable());
    lane.submit(&[keyed()]);
    assert_eq!(lane.outcomes(), [Outcome::Write(WriteOutcome::Skipped)]);
    lane.lane_gateway(2, false);
}

#[test]
fn a_lane_is_suitable_only_for_a_while_after_a_follower_has_answered() {
    let mut relay = unconnected();
    let before = Instant::now();
    relay.on_answer(
        Time::default(),
        CallAnswer { call: CallId::Role, result: CallResult::Leads(false, Vec::new()) },
    );
    let until = relay.gateway_info.lock().suitable_until.expect("a follower");
    assert!((before + ROLE_INTERVAL..=Instant::now() + 3 * ROLE_INTERVAL).contains(&until));
    relay.change_gateway(Time::default());
    assert_eq!(relay.gateway_info.lock().suitable_until, None);
}

#[test]
fn the_thread_finishes_a_call_whose_caller_has_stopped_helping() {
    let (program, mut first) = Program::connected();
    program.help(Duration::ZERO);
    first.serve(Op::Transfer(PAYMENT), Outcome::Write(WriteOutcome::Committed));
    assert_eq!(program.outcomes(), [Outcome::Write(WriteOutcome::Committed)]);
}

#[test]
fn a_caller_leaves_new_connections_to_the_thread() {
    let program = Program::start();
    program.help(Duration::from_secs(3600));
    program.gateway(1).serve(Op::Transfer(PAYMENT), Outcome::Write(WriteOutcome::Committed));
    assert_eq!(program.outcomes(), [Outcome::Write(WriteOutcome::Committed)]);
}

fn unconnected() -> RelayLoop {
    let topology = Topology::default();
    let timeouts = Timeouts::default();
    let context = Context::new(1, topology, timeouts, BTreeMap::new());
    RelayLoop::new(Poller::new(context).expect("a poll").1, vec![NodeId(1)])
}

fn pending(since: Time) -> PendingOp {
    PendingOp { op: keyed(), since, caller: Some((0, unbounded().0.into())) }
}

/// Two busy programs at one gateway would otherwise leave it idle most of the time.
#[test]
fn a_busy_gateway_gets_a_call_for_each_one_that_it_answers() {
    let mut relay = unconnected();
    let now = Time::default();
    let [.., last] = [now; 3].map(|since| relay.sent.insert(pending(since)));
    relay.on_answer(now, CallAnswer { call: CallId::Op(last), result: CallResult::Busy });
    assert_eq!([now, now + BUSY_BACKOFF].map(|now| relay.window(now)), [2, MAX_IN_FLIGHT]);
}

#[test]
fn a_call_that_comes_back_keeps_its_age() {
    let mut relay = unconnected();
    let hour = Time::default() + Duration::from_secs(3600);
    let tag = relay.sent.insert(pending(Time::default()));
    relay.give_up_unsent(hour);
    relay.on_answer(hour, CallAnswer { call: CallId::Op(tag), result: CallResult::Busy });
    relay.give_up_unsent(hour);
    assert!(relay.unsent.is_empty());
}

/// After a long sleep, the bank may have forgotten the key and would pay again.
#[test]
fn an_operation_that_has_waited_for_too_long_is_never_sent() {
    let mut relay = unconnected();
    let before = Time::default();
    let after = Time::default() + Duration::from_secs(3600);
    relay.unsent.extend([after, before].map(pending));
    relay.give_up_unsent(after);
    assert_eq!(relay.unsent.iter().map(|pending| pending.since).collect::<Vec<_>>(), [after]);
    assert_eq!(relay.replies[0].1[0].outcome, Outcome::Write(WriteOutcome::Unknown));
}

#[test]
fn a_lane_keeps_the_cuts_whose_children_its_program_can_reach() {
    let mut relay = unconnected();
    let last = relay.conns.context.roster().clusters();
    let cuts = [last, last + 1].map(|child| Cut {
        nanos: child.into(),
        parent: ShardId(1),
        child: ShardId(child),
        buckets: Default::default(),
    });
    relay.on_answer(
        Time::default(),
        CallAnswer { call: CallId::Role, result: CallResult::Leads(false, cuts.to_vec()) },
    );
    assert_eq!(relay.gateway_info.lock().cuts, cuts[..1]);
}

#[test]
fn a_request_that_may_have_met_the_lock_of_its_own_lane_is_repeated() {
    let program = Program::start();
    let address = Address::from(program.listeners[0].local_addr().expect("an address"));
    let topology = Topology { clusters: 1, servers_per_cluster: 1, ..Topology::default() };
    let timeouts =
        Timeouts { election_timeout_ms: 60_000, unreachable_timeout_ms: 60_000, ..Timeouts::default() };
    let context = Context::new(1, topology, timeouts, [(NodeId(1), address.into())].into());
    let config = ClusterConfig { context, settings: Default::default(), allow_admin: false };
    let calls = std::thread::spawn(move || {
        let bank = Bank::start(&config, None).expect("a bank").with_timeout(TEST_TIMEOUT);
        let account: Account = "alice/EUR".parse().expect("a name");
        let alone = bank.execute(Request::close(&account));
        bank.shared.lanes.as_ref().expect("lanes").note_use();
        [alone, bank.execute(Request::close(&account))]
    });
    let mut gateway = program.accept(1);
    let locked = Outcome::Write(WriteOutcome::Aborted(Reason::LockContention));
    let mut outcomes =
        [locked.clone(), locked, Outcome::Write(WriteOutcome::Stamped(Stamp::ZERO))].into_iter();
    while let Some(call) = gateway.call() {
        let result = match call {
            Call::Ping | Call::Role => CallResult::Version(VERSION, timeouts),
            _ => CallResult::done(outcomes.next().expect("three attempts"), None),
        };
        gateway.answer(call.id(), result);
    }
    let [alone, repeated] = calls.join().expect("results");
    assert!(alone.is_err() && repeated.is_ok(), "{alone:?}, {repeated:?}");
}

fn slow_timeouts() -> Timeouts {
    Timeouts::default().stretched(Duration::from_secs(6))
}

#[test]
fn a_program_leaves_a_sick_gateway_unless_it_finds_no_better_one() {
    let sick = || CallResult::Sick(VERSION, slow_timeouts());
    let program = Program::start();
    program.submit(&[READ]);
    for server in 1..=3 {
        let mut gateway = program.accept(server);
        gateway.serve_call(Call::Ping, sick());
        assert_eq!(gateway.call(), None, "P6");
    }

    let mut last = program.accept(1);
    last.serve_call(Call::Ping, sick());
    last.expect(READ);
}

#[test]
fn patience_with_a_gateway_ends_with_its_slowness() {
    let second = |n| Time::default() + Duration::from_secs(n);
    let answer = |timeouts| CallAnswer { call: CallId::Ping, result: CallResult::Version(VERSION, timeouts) };
    let leaves_at = |relay: &mut RelayLoop| {
        relay.gateway.silent_since = second(0);
        relay.gateway.is_pinged = true;
        (0..).find(|n| relay.must_leave(second(*n)))
    };
    let mut relay = unconnected();

    relay.on_answer(second(0), answer(slow_timeouts()));
    assert_eq!(leaves_at(&mut relay), Some(18));
    relay.on_answer(second(0), answer(Timeouts::default()));
    assert_eq!(leaves_at(&mut relay), Some(2), "the disk has recovered");

    relay.on_answer(second(0), answer(slow_timeouts()));
    relay.forget_old_slowness(second(3600));
    assert!(!relay.gateway.is_ready);
    assert_eq!(leaves_at(&mut relay), Some(2), "the program has been idle");
    relay.change_gateway(second(0));
    assert_eq!(leaves_at(&mut relay), Some(18), "all disks may be slow");
}
