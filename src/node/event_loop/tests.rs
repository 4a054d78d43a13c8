//! The requests that a server passes on to its core. Its loop does not run by itself.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::bank::{Bank, BlockResult};
use crate::base::config::{Timeouts, Topology, limits};
use crate::base::types::{AccountId, Ballot, Origin, Session, ShardId, Slot, Transfer};
use crate::coordinator::{self, Op};
use crate::paxos::message::Heartbeat;
use crate::paxos::{DurableState, Message, Replica};
use crate::runner::cluster::{IfUnformatted, LoopResources, open_log, prepare};
use crate::shard::Shard;
use crate::transport::admin::findings::FindingKind;
use crate::transport::connections::coordinator_io::CoordinatorLinks;
use crate::wal::FileDisk;

const ME: NodeId = NodeId(1);
const TOPOLOGY: Topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };

fn node_in(dir: &std::path::Path) -> (Node<FileDisk>, Poll) {
    node_of(TOPOLOGY, dir)
}

fn node_of(topology: Topology, dir: &std::path::Path) -> (Node<FileDisk>, Poll) {
    node_with(topology, dir, Clock::start(), Vec::new())
}

fn node_with(
    topology: Topology,
    dir: &std::path::Path,
    clock: Clock,
    listeners: Vec<(TcpListener, Audience)>,
) -> (Node<FileDisk>, Poll) {
    let log = open_log(dir, ME, topology, ShardId(1), None, IfUnformatted::Format(1, Origin::Founder))
        .expect("a log");
    let context = Context::new(1, topology, Timeouts::default(), Default::default());
    let (poll, waker) = poll_and_waker().expect("a poll");
    let control = crossbeam::channel::never();
    let status = Arc::new(Mutex::new(Status::new(ME)));
    let event_loop =
        LoopResources { poll, waker, listeners, control, status, admin: false, reach: limits::WITNESS_REACH };
    let setup = prepare(ME, context, Settings::default(), clock, log, event_loop).expect("a core");
    Node::start(setup).expect("a server")
}

#[test]
fn waiting_commands_are_limited_and_end_with_their_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut node, _poll) = node_in(dir.path());
    let state = node.state.clone();
    for _ in 0..1000 {
        let reply = admin::ReportDestination::Connection(FIRST_CONN);
        node.command(&mut state.lock(), Time(0), AdminCommand::AwaitApplied(Slot(9)), reply, &mut Vec::new());
    }
    assert_eq!(node.operator.pending.count(FIRST_CONN), admin::MAX_WAITING_COMMANDS, "Q5");
    node.handle_closed(FIRST_CONN, ConnectionRole::Admin, &mut Vec::new());
    assert_eq!(node.operator.pending.count(FIRST_CONN), 0, "Q5");
}

#[test]
fn a_follower_that_is_far_behind_says_so_and_is_not_ready() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut node, _poll) = node_in(dir.path());
    let shared = node.state.clone();
    let mut state = shared.lock();
    let leader = NodeId(2);
    node.peers = vec![leader, NodeId(3)];
    let topology = Topology { servers_per_cluster: 3, ..TOPOLOGY };
    let timeouts = Timeouts::default();
    let replica =
        Replica::new(ME, vec![ME, leader, NodeId(3)], timeouts, Time(0), 1, DurableState::default());
    state.shard = Shard::new(ME, topology, timeouts, Time(0), replica, Bank::new(topology, ShardId(1)));
    for (second, decided, is_behind) in [(0, 10, false), (1, 20, false), (2, 20, true), (3, 25_000, true)] {
        let now = Time(second * 1_000_000);
        let ballot = Ballot::new(1, leader);
        let heartbeat = Heartbeat { ballot, round: 1, decided: Slot(decided), phase1_end: Slot::ZERO };
        let message = Message::Heartbeat(heartbeat).into();
        state.shard.step(now, Input::Peer { from: leader, message }, &mut Default::default());
        node.inspect(&state, now);
        let findings = node.publisher.status().findings.clone();
        let is_reported = findings.iter().any(|one| one.is(FindingKind::Behind) && one.is_unready);
        assert_eq!(is_reported, is_behind, "Q11: {findings:?}");
    }
}

/// Leaders that answer probes and open one session, but decide no transaction.
#[derive(Default)]
struct IdleLeaders {
    events: Vec<LinkEvent>,
    has_opened: bool,
}

impl CoordinatorLinks for IdleLeaders {
    fn send(&mut self, to: NodeId, request: ShardRequest) -> Result<(), Box<LinkEvent>> {
        let response = match request {
            ShardRequest::Probe { request, .. } => {
                let ballot = Ballot::new(1, to);
                ShardResponse::Leading {
                    request,
                    ballot,
                    decided: Slot(1),
                    level: crate::base::config::rules::HIGHEST_LEVEL,
                    cuts: Vec::new(),
                }
            }
            ShardRequest::Submit { request, .. } if !self.has_opened => {
                self.has_opened = true;
                let opened = BlockResult::Opened(Session::new(ShardId(to.0), 1));
                ShardResponse::Done { request, results: vec![opened] }
            }
            _ => return Ok(()),
        };
        self.events.push(LinkEvent::Response { from: to, response });
        Ok(())
    }

    fn connect(&mut self, _: Time, to: NodeId) {
        self.events.push(LinkEvent::Connected(to));
    }
}

/// Returns the seconds at which S1 is unready, while a transfer to `payee` gets no answer.
fn seconds_of_stall(payee: u64) -> Vec<u64> {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut node, _poll) = node_of(Topology { clusters: 2, accounts: 4, ..TOPOLOGY }, dir.path());
    let shared = node.state.clone();
    let state = shared.lock();
    let mut leaders = IdleLeaders::default();

    let transfer = Transfer { from: AccountId(1), to: AccountId(payee), amount: 1 };
    node.gateway.begin_unread(Time(0), Op::Transfer(transfer));

    let mut seconds = Vec::new();
    for now in (0..400).map(|tenths| Time(tenths * 100_000)) {
        for event in std::mem::take(&mut leaders.events) {
            node.gateway.receive(now, coordinator::Input::Link(event));
        }
        node.gateway.turn(now, &mut node.conns, &mut leaders, &state.shard);
        node.inspect(&state, now);

        let findings = node.publisher.status().findings.clone();
        if findings.iter().any(|one| one.is(FindingKind::GatewayStalled) && one.is_unready) {
            seconds.push(now.0 / 1_000_000);
        }
    }
    seconds.dedup();
    seconds
}

#[test]
fn a_stalled_gateway_is_reported_unless_it_waits_for_another_cluster() {
    assert_eq!(seconds_of_stall(2), Vec::from_iter(15..40), "Q2: giving a request up is no progress");
    assert_eq!(seconds_of_stall(3), [0; 0], "Q14");
}

const REMOTE: NodeId = NodeId(2);

/// A server whose bank has a second cluster. The listener stands in for that cluster's server.
fn node_beside_listener(dir: &std::path::Path) -> (Node<FileDisk>, Poll, std::net::TcpListener) {
    let (mut node, poll) = node_of(Topology { clusters: 2, accounts: 4, ..TOPOLOGY }, dir);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = crate::net::address::Address::from(listener.local_addr().expect("an address"));
    node.conns.context.addresses.insert(REMOTE, crate::net::context::Endpoints::from(address));
    (node, poll, listener)
}

/// Runs turns until `is_done`.
fn run_until(node: &mut Node<FileDisk>, poll: &mut Poll, is_done: impl Fn(&Node<FileDisk>) -> bool) {
    let state = node.state.clone();
    let mut buffers = TurnBuffers::new();
    let begun = std::time::Instant::now();
    while !is_done(node) {
        assert!(begun.elapsed() < Duration::from_secs(60), "the server gets no further");
        wait(poll, &mut buffers.events, Duration::from_millis(10)).expect("events");
        node.take_turn(&mut state.lock(), &mut buffers).expect("a turn");
    }
}

#[test]
fn a_core_that_has_missed_a_connection_learns_of_it_when_it_asks_for_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut node, mut poll, _listener) = node_beside_listener(dir.path());
    node.operator.is_disconnected = true;
    node.conns.dial(node.clock.now(), REMOTE, Opener::Client);
    run_until(&mut node, &mut poll, |node| node.conns.has_announced(REMOTE));

    let now = node.clock.now();
    let mut link_events = Vec::new();
    let mut ports = NodePorts {
        now,
        me: ME,
        clock: node.clock,
        opener: node.opener,
        lost_peers: &[],
        conns: &mut node.conns,
        gateway: &mut node.gateway,
        turn: node.publisher.turn(),
        link_events: &mut link_events,
        statement_requests: &mut node.deferred.statement_requests,
        flushed: now,
    };
    drive::Ports::connect(&mut ports, REMOTE);

    assert_eq!(link_events, [LinkEvent::Connected(REMOTE)], "T4");
}

#[test]
fn a_resumed_server_reads_no_request_that_has_waited_for_it() {
    static ELAPSED_US: AtomicU64 = AtomicU64::new(0);
    let dir = tempfile::tempdir().expect("a directory");
    let (listener, address) = crate::transport::listen(([127, 0, 0, 1], 0).into()).expect("a port");
    let listeners = vec![(listener, Audience::Anybody)];
    let (mut node, mut poll) = node_with(TOPOLOGY, dir.path(), Clock::following(&ELAPSED_US), listeners);

    let connect = || TcpStream::connect(address).expect("it listens");
    let ping = |mut client: &TcpStream| client.write_all(b"PING\r\n").expect("room");
    let mut reply_to = |mut client: &TcpStream| {
        client.set_nonblocking(true).expect("a socket");
        let would_block = |error: io::Error| error.kind() == io::ErrorKind::WouldBlock;
        run_until(&mut node, &mut poll, |_| !client.peek(&mut [0]).is_err_and(would_block));
        let mut reply = [0; 4096];
        let length = client.read(&mut reply).unwrap_or(0);
        String::from_utf8_lossy(&reply[..length]).into_owned()
    };

    let [silent, known] = [connect(), connect()];
    for pause_seconds in [0, 60] {
        ping(&known);
        ELAPSED_US.fetch_add(pause_seconds * 1_000_000, Ordering::Relaxed);
        assert_eq!(reply_to(&known), "+PONG\r\n");
    }

    // More connections wait than one turn accepts.
    let waiting = Vec::from_iter([silent, known].into_iter().chain((0..100).map(|_| connect())));
    for client in &waiting {
        ping(client);
    }
    ELAPSED_US.fetch_add(3_600_000_000, Ordering::Relaxed);
    for (number, client) in waiting.iter().enumerate() {
        assert_eq!(reply_to(client), "", "B4: client {number} is served after an hour");
    }

    let new = connect();
    ping(&new);
    assert_eq!(reply_to(&new), "+PONG\r\n");

    // The suspension may also begin just after a request was decoded.
    ping(&new);
    let mut buffers = TurnBuffers::new();
    let has_request =
        |items: &[ReceivedItem]| items.iter().any(|item| matches!(item.received, Received::Resp(_)));
    while !has_request(&buffers.received) {
        wait(&mut poll, &mut buffers.events, Duration::from_millis(10)).expect("events");
        let now = node.dispatch(&buffers.events, &mut buffers.received);
        node.conns.receive(now, &mut buffers.received);
    }
    ELAPSED_US.fetch_add(3_600_000_000, Ordering::Relaxed);
    node.time_of_reading(&Default::default(), &mut buffers.received);
    assert!(!has_request(&buffers.received), "B4");
}
