//! Connections on real sockets, polled until a condition holds. The tests set the time.

// These tests need a loopback interface that delivers data before `write` returns.
#![cfg(linux_calls)]

mod budget;
mod places;
mod turns;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream as StdStream};
use std::os::fd::AsRawFd;
use std::time::Instant;

use mio::{Events, Poll};

use super::input_budget::SMALL_BYTES;
use super::intake::{MIN_QUOTA_REQUESTS, SLICE_MESSAGES, TURN_REQUESTS, TURN_TIME};
use super::*;
use crate::base::codec::Opener;
use crate::base::config::{Timeouts, Topology};
use crate::net::address::Address;
use crate::net::redial;
use crate::paxos::Message;
use crate::shard::PeerMessage;

const TEST_TIMEOUT: Duration = Duration::from_secs(30);
const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 3, accounts: 6, initial_balance: 10 };
const START: Time = Time(10_000_000);
const S2: NodeId = NodeId(2);
const S3: NodeId = NodeId(3);
/// A server of the other cluster.
const S4: NodeId = NodeId(4);

struct End {
    poll: Poll,
    conns: Conns,
    listener: TcpListener,
}

impl End {
    /// All `servers` share the address of this end's listener.
    fn new(servers: &[NodeId]) -> End {
        let poll = Poll::new().expect("a poll");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let addresses = servers.iter().map(|s| (*s, Address::from(address).into())).collect();
        let timeouts = Timeouts::default();
        let context = Context::new(1, TOPOLOGY, timeouts, addresses);
        let waker = Arc::new(Waker::new(poll.registry(), Token(usize::MAX)).expect("a waker"));
        let conns = Conns::new(context, poll.registry().try_clone().expect("a registry"), waker, 0);
        End { poll, conns, listener }
    }

    /// Accepts a connection. Returns its token and its other end.
    fn accept(&mut self, now: Time) -> (usize, StdStream) {
        let other =
            StdStream::connect(self.listener.local_addr().expect("an address")).expect("a connection");
        let token = self.conns.next_token;
        self.take_in(now, Audience::Anybody);
        assert_eq!(self.conns.role(token), Some(ConnectionRole::Stranger));
        (token, other)
    }

    fn take_in(&mut self, now: Time, audience: Audience) {
        let (stream, remote) = self.listener.accept().expect("the connection");
        stream.set_nonblocking(true).expect("a socket");
        self.conns.add_accepted(now, TcpStream::from_std(stream), remote, audience, &mut Vec::new());
    }

    fn buffer_bytes(&self, token: usize) -> usize {
        self.conns.conns.get(&token).map_or(0, |conn| conn.connection.buffer_bytes())
    }

    /// Reads until a connection is closed. Returns everything received until then.
    fn until_closed(&mut self) -> Vec<ReceivedItem> {
        let start = Instant::now();
        let mut events = Events::with_capacity(16);
        let mut received = Vec::new();
        loop {
            self.conns.receive(START, &mut received);
            if received.iter().any(|i| matches!(i.received, Received::Closed)) {
                return received;
            }
            assert!(start.elapsed() < TEST_TIMEOUT, "nothing was closed");
            self.poll.poll(&mut events, Some(TEST_TIMEOUT)).expect("a poll");
            for event in &events {
                self.conns.handle_event(event);
            }
        }
    }
}

/// S1 recovers a transaction while S4 of the other cluster is down. After the recovery, nobody
/// needs S4. Without this rule, the retry time of S4 stays in the past, and S1's loop never sleeps.
#[test]
fn a_failed_dial_that_nobody_asks_for_again_leaves_no_deadline() {
    let mut end = End::new(&[S2, S4]);
    // The old address has no listener any more.
    end.listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    end.conns.dial(START, S4, Opener::Client);
    if end.conns.dialled(S4).is_some() {
        end.until_closed();
    }
    assert_eq!(end.conns.dialled(S4), None, "the dial failed");
    let due = end.conns.redial_due(&[S4]).expect("who asks for it hears when it may be tried again");
    assert!(due > START);
    assert_eq!(end.conns.redial_due(&[S2, S3]), None);
    // Peers are always dialled again, so only they limit how long the loop sleeps.
    let later = START + Duration::from_secs(1);
    end.conns.dial(later, S2, Opener::Peer { server: NodeId(1), incarnation: 1, process: 1 });
    if end.conns.dialled(S2).is_some() {
        end.until_closed();
    }
    assert!(end.conns.redial_due(&[S2, S3]).is_some_and(|due| due > later));
}

/// Libraries connect when a program starts, and people type slowly at `nc`. Neither may be
/// disconnected.
#[test]
fn who_says_nothing_for_an_hour_is_heard_afterwards() {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    let mut received = Vec::new();
    // One byte is not enough to recognise the protocol.
    other.write_all(b"P").expect("room");
    for minute in 0..60 {
        let now = START + Duration::from_secs(60 * minute);
        end.conns.mark_ready(token);
        end.conns.receive(now, &mut received);
        end.conns.maintain(now, &mut Vec::new());
    }
    assert!(received.is_empty());
    other.write_all(b"ING\r\n").expect("room");
    end.conns.mark_ready(token);
    while end.conns.has_more() {
        end.conns.receive(START + Duration::from_secs(3600), &mut received);
    }
    assert!(matches!(&received[..], [ReceivedItem { received: Received::Resp(Ok(_)), .. }]), "it is closed");
}

/// A second process with the name of a silent peer replaces it. Without this rule, the first
/// process is still read when it sends again.
#[test]
fn of_one_peer_the_newest_connection_stands() {
    let mut end = End::new(&[]);
    let [(older, mut first), (other, _second), (newer, _third)] = [(); 3].map(|()| end.accept(START));
    end.conns.assign_role(older, ConnectionRole::Peer(S2));
    end.conns.assign_role(other, ConnectionRole::Peer(S3));
    assert_eq!(end.conns.role(older), Some(ConnectionRole::Peer(S2)));
    end.conns.assign_role(newer, ConnectionRole::Peer(S2));
    let roles = [older, other, newer].map(|token| end.conns.role(token));
    assert_eq!(roles, [None, Some(ConnectionRole::Peer(S3)), Some(ConnectionRole::Peer(S2))]);
    assert_eq!(first.read(&mut [0; 1]).expect("the end of the connection"), 0);
}

/// Without a common budget, a thousand busy clients make one turn so long that the followers depose
/// the leader.
#[test]
fn what_clients_do_to_one_turn_is_bounded_and_each_has_its_turn() {
    let mut end = End::new(&[]);
    let flood = b"PING\r\n".repeat(3000);
    let mut clients = Vec::new();
    for _ in 0..40 {
        let (token, mut other) = end.accept(START);
        other.set_nonblocking(true).expect("a socket");
        assert!(other.write(&flood).expect("room") > 6 * 1000);
        clients.push((token, other));
    }
    let (quiet, mut other) = end.accept(START);
    other.write_all(b"ECHO me\r\n").expect("room");
    let (peer, mut sends) = end.accept(START);
    end.conns.assign_role(peer, ConnectionRole::Peer(S2));
    let mut bytes = Vec::new();
    let message = PeerMessage::Paxos(Message::GetPiece { slot: crate::base::types::Slot(64), n: 0 });
    crate::net::encode(crate::base::codec::kind::PEER, &mut bytes, |out| codec::encode(&message, out));
    sends.write_all(&bytes).expect("room");

    let mut seen: BTreeMap<usize, usize> = BTreeMap::new();
    for turn in 0.. {
        let mut received = Vec::new();
        end.conns.receive(START, &mut received);
        let requests = received.iter().filter(|item| item.role == ConnectionRole::Resp).count();
        assert!(requests <= TURN_REQUESTS + MIN_QUOTA_REQUESTS, "{requests} in one turn");
        for item in &received {
            *seen.entry(item.token).or_default() += 1;
        }
        if turn == 4 {
            assert_eq!(seen.get(&peer), Some(&1), "a server waits for no client");
            assert_eq!(seen.get(&quiet), Some(&1), "nor does who sends little for who sends much");
            assert!(clients.iter().all(|(token, _)| seen.contains_key(token)), "{seen:?}");
            return;
        }
        assert!(end.conns.has_more(), "the rest is not forgotten");
    }
}

/// Without this, a server at ten times its capacity spends a fifth of its time on reading and
/// refusing requests.
#[test]
fn a_connection_that_is_paused_is_read_again_when_half_of_its_requests_are_answered() {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    let mut taken = |end: &mut End, wanted: usize| {
        other.write_all(&b"PING\r\n".repeat(100)).expect("room");
        end.conns.mark_ready(token);
        let mut received = Vec::new();
        while end.conns.has_more() || received.len() < wanted {
            end.conns.receive(START, &mut received);
            end.conns.mark_ready(token);
            if received.len() >= wanted {
                end.conns.receive(START, &mut received);
                break;
            }
        }
        received.len()
    };
    end.conns.set_pipeline(100);
    assert_eq!(taken(&mut end, 100), 100);
    assert_eq!(taken(&mut end, 0), 0);
    end.conns.set_pipeline(4096);
    end.conns.reply(token, 50, b"");
    assert_eq!(taken(&mut end, 0), 0);
    end.conns.reply(token, 1, b"");
    assert_eq!(taken(&mut end, 300), 300);
}

/// Refusing the requests that do not fit costs an overloaded server half of its throughput. The
/// server would also keep all requests of a client that has not logged in yet.
#[test]
fn a_client_is_not_read_while_it_has_enough_under_way() {
    for item in [true, false] {
        is_read_up_to_sixteen_requests(item);
    }
}

fn is_read_up_to_sixteen_requests(is_admitted: bool) {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    other.write_all(&b"PING\r\n".repeat(100)).expect("room");
    end.conns.conns.entry(token).and_modify(|conn| conn.is_admitted = is_admitted);
    end.conns.set_pipeline(if is_admitted { 16 } else { 4096 });
    let mut received = Vec::new();
    while received.len() < 16 {
        end.conns.mark_ready(token);
        end.conns.receive(START, &mut received);
    }
    end.conns.mark_ready(token);
    end.conns.receive(START, &mut received);
    assert_eq!(received.len(), 16);
    end.conns.reply(token, 9, b"");
    end.conns.set_pipeline(4096);
    end.conns.admit(token).expect("a place");
    while received.len() < 100 {
        assert!(end.conns.has_more(), "it is read again without a new event");
        end.conns.receive(START, &mut received);
    }
}

/// A connection that is paused waits for a reply, so one without open requests would wait
/// forever.
#[test]
fn a_client_without_open_requests_is_always_read() {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    end.conns.set_pipeline(0);
    other.write_all(b"PING\r\n").expect("room");
    let mut received = Vec::new();
    for _ in 0..1000 {
        end.conns.mark_ready(token);
        end.conns.receive(START, &mut received);
    }
    assert_eq!(received.len(), 1);
}

/// Without this, ten thousand idle connections keep the buffers of their last burst.
#[test]
fn a_connection_that_falls_silent_gives_its_memory_back() {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    other.write_all(&b"PING\r\n".repeat(2000)).expect("room");
    let mut taken = 0;
    while taken < 2000 {
        let mut received = Vec::new();
        end.conns.receive(START, &mut received);
        taken += received.len();
        end.conns.reply(token, received.len(), &b"+PONG\r\n".repeat(received.len()));
        end.conns.flush(&mut received);
    }
    let buffered = |end: &End| end.conns.conns[&token].connection.buffer_bytes();
    assert!(buffered(&end) >= SMALL_BYTES);
    end.conns.maintain(START, &mut Vec::new());
    end.conns.maintain(START + Duration::from_secs(2), &mut Vec::new());
    assert_eq!(buffered(&end), 0);
    other.write_all(b"PING\r\n").expect("room");
    let mut received = Vec::new();
    while received.is_empty() {
        end.conns.mark_ready(token);
        end.conns.receive(START, &mut received);
    }
}

/// The count of failures is capped. If it chose the address, the same one would be tried from then
/// on.
#[test]
fn all_addresses_of_a_name_are_tried_in_turns_the_preferred_one_first() {
    let found: Vec<SocketAddr> = (1..=3).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
    let mut dial = redial::Redial { attempts: usize::MAX - 1, ..Default::default() };
    // One address may be skipped where the counter wraps around.
    for _ in 0..2 {
        dial.next_of(&found);
    }
    let tried: Vec<SocketAddr> = (0..30).map(|_| dial.next_of(&found)).collect();
    assert!(tried.chunks(3).all(|three| three == found), "{tried:?}");
}

/// When a firewall drops a connection silently, the system takes a quarter of an hour to give it
/// up.
#[test]
fn a_peer_that_sends_nothing_is_dialled_anew_and_dead_ends_are_found_by_the_system() {
    let mut end = End::new(&[S2, S3]);
    let opener = Opener::Peer { server: NodeId(1), incarnation: 1, process: 1 };
    let message = PeerMessage::Paxos(Message::GetPiece { slot: crate::base::types::Slot(64), n: 0 });
    let [to_silent, to_talking] = [S2, S3].map(|s| end.conns.dial(START, s, opener).expect("it listens"));
    let mut other = end.listener.accept().expect("a dial").0;
    let _second = end.listener.accept().expect("a dial");
    let socket = end.conns.conns[&to_silent].connection.stream();
    assert!(rustix::net::sockopt::socket_keepalive(socket).expect("a socket"));
    assert_eq!(rustix::net::sockopt::tcp_user_timeout(socket).expect("a socket"), 6000);
    let (from_talking, mut talks) = end.accept(START);
    end.conns.assign_role(from_talking, ConnectionRole::Peer(S3));
    let mut bytes = Vec::new();
    crate::net::encode(kind::PEER, &mut bytes, |out| codec::encode(&message, out));
    let mut received = Vec::new();
    end.conns.mark_ready(to_silent);
    end.conns.mark_ready(to_talking);
    for round in 0..60 {
        let now = START + round * Duration::from_millis(50);
        talks.write_all(&bytes).expect("room");
        end.conns.mark_ready(from_talking);
        end.conns.receive(now, &mut received);
        assert!(end.conns.send(to_silent, kind::PEER, &message));
        assert!(end.conns.send(to_talking, kind::PEER, &message));
        end.conns.close_silent_peers(now, &[S2, S3], |_| Timeouts::default().election(), &mut received);
        if end.conns.dialled(S2) != Some(to_silent) {
            assert!(round > 40, "only after a while: {round}");
            assert_eq!(end.conns.dialled(S3), Some(to_talking));
            let end =
                other.read_to_end(&mut Vec::new()).expect_err("what is under way is not to arrive later");
            return assert_eq!(end.kind(), std::io::ErrorKind::ConnectionReset);
        }
    }
    panic!("it still talks into the void");
}

/// Makes the system drop everything that arrives at a socket, like a cut cable.
fn cut(socket: &impl AsRawFd) {
    // No packet has such a time to live. A socket filter would need root on some systems.
    let least: libc::c_int = 255;
    let len = size_of_val(&least) as libc::socklen_t;
    let level = libc::IPPROTO_IP;
    let option = libc::IP_MINTTL;
    // SAFETY: `len` is the length of the number, and the system copies it.
    let set = unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const least).cast(), len) };
    assert_eq!(set, 0);
}

/// After a network failure of some seconds, retransmissions are rare. If the leader dies then, the
/// other two servers cannot elect a leader for as long again, unless they dial each other again.
#[test]
fn a_peer_that_nothing_reaches_is_dialled_anew_after_an_election_time_out() {
    let opener = Opener::Peer { server: NodeId(1), incarnation: 1, process: 1 };
    let message = PeerMessage::Paxos(Message::GetPiece { slot: crate::base::types::Slot(64), n: 0 });
    let is_given_up = |cut_before: bool, cut_later: bool| {
        let mut end = End::new(&[S2]);
        if cut_before {
            cut(&end.listener);
        }
        let dialled = end.conns.dial(START, S2, opener).expect("nobody refuses it");
        let other = (!cut_before).then(|| end.listener.accept().expect("a dial").0);
        let mut received = Vec::new();
        end.conns.mark_ready(dialled);
        end.conns.receive(START, &mut received);
        if let (Some(other), true) = (&other, cut_later) {
            cut(other);
        }
        assert!(end.conns.send(dialled, kind::PEER, &message));
        end.conns.flush(&mut received);
        let start = Instant::now();
        let election = Timeouts::default().election();
        let unanswered = |end: &End| end.conns.conns[&dialled].connection.unacknowledged_for();
        while cut_later && unanswered(&end).is_none_or(|time| time <= election) {
            assert!(start.elapsed() < TEST_TIMEOUT, "what nobody answers is sent once");
            std::thread::yield_now();
        }
        end.conns.close_silent_peers(START + election, &[S2], |_| election, &mut received);
        assert_eq!(end.conns.dialled(S2), Some(dialled), "too early");
        end.conns.close_silent_peers(
            START + election + 2 * redial::REDIAL_BACKOFF,
            &[S2],
            |_| election,
            &mut received,
        );
        end.conns.dialled(S2).is_none()
    };
    assert!(is_given_up(true, false));
    assert!(is_given_up(false, true));
    assert!(!is_given_up(false, false), "it got all, and has nothing to say");
}

/// The host of a server was gone, and has booted again. It waits for its witnesses only briefly.
#[test]
fn a_stuck_connection_to_a_server_that_has_started_is_given_up_once() {
    let mut end = End::new(&[S2]);
    cut(&end.listener);
    for (second, is_kept) in [(1, false), (2, true)] {
        let now = START + Duration::from_secs(second);
        end.conns.dial(now, S2, Opener::Client).expect("nobody refuses it");
        end.conns.record_process(now + Duration::from_millis(500), S2, 7, &mut Vec::new());
        assert_eq!(end.conns.dialled(S2).is_some(), is_kept);
    }
}

/// An operator disconnects the server and recovers it. Until its peers have refused it again, it
/// would otherwise appear ready.
#[test]
fn closing_all_connections_neither_ends_nor_causes_a_trouble() {
    let mut end = End::new(&[S2, S3, S4]);
    end.conns.dial(START, S2, Opener::Client).expect("it listens");
    let (mut refuser, _) = end.listener.accept().expect("a dial");
    let mut frame = Vec::new();
    crate::net::encode(kind::REJECT, &mut frame, |out| codec::encode(&"no", out));
    refuser.write_all(&frame).and_then(|()| refuser.shutdown(std::net::Shutdown::Write)).expect("room");
    end.until_closed();
    cut(&end.listener);
    let [closed, recovered] = [2, 60].map(|seconds| START + Duration::from_secs(seconds));
    end.conns.dial(START, S3, Opener::Client).expect("nobody refuses it");
    end.conns.dial(closed, S4, Opener::Client).expect("nobody refuses it");
    end.conns.receive(closed, &mut Vec::new());

    end.conns.close_all(&mut Vec::new());
    for server in [S2, S3, S4] {
        end.conns.dial(recovered, server, Opener::Client).expect("a new attempt");
    }
    let troubles: Vec<_> = end.conns.dial_failures(recovered).collect();
    assert_eq!(
        troubles,
        [(S2, reach::DialFailure::Refused("no")), (S3, reach::DialFailure::Unreachable("no answer"))]
    );
}

/// A peer that dials again sends its hello and first message together. They count as a sign of
/// life.
#[test]
fn a_hello_is_something_that_is_heard() {
    let mut end = End::new(&[S2]);
    let opener = Opener::Peer { server: NodeId(1), incarnation: 1, process: 1 };
    let dialled = end.conns.dial(START, S2, opener).expect("it listens");
    let _other = end.listener.accept().expect("a dial");
    let message = PeerMessage::Paxos(Message::GetPiece { slot: crate::base::types::Slot(64), n: 0 });
    assert!(end.conns.send(dialled, kind::PEER, &message));
    assert!(end.conns.dials[&S2].sent_without_reply.is_some());
    let (from, _talks) = end.accept(START);
    end.conns.assign_role(from, ConnectionRole::Peer(S2));
    assert!(end.conns.dials[&S2].sent_without_reply.is_none());
}

#[test]
fn capabilities_are_returned_to_a_server() {
    let mut end = End::new(&[]);
    let (token, _other) = end.accept(START);
    end.conns.assign_role(token, ConnectionRole::Client);
    assert_eq!(end.conns.queued_bytes(token), 0);

    end.conns.return_capabilities(token);
    assert!(end.conns.queued_bytes(token) > 0, "Q3");
}

/// After `QUIT`, or after the client closes its side, queued replies must still arrive. Some may
/// belong to committed transfers.
#[test]
fn what_is_queued_leaves_before_a_connection_ends() {
    let reply = vec![b'x'; 1 << 20];
    for half_closed in [false, true] {
        let mut end = End::new(&[]);
        let (token, mut other) = end.accept(START);
        other.write_all(b"PING\r\nQUIT\r\nPING\r\n").expect("room");
        if half_closed {
            other.shutdown(std::net::Shutdown::Write).expect("a socket");
        }
        let mut received = Vec::new();
        while received.len() < 3 {
            end.conns.mark_ready(token);
            end.conns.receive(START, &mut received);
        }
        for _ in 0..3 {
            end.conns.reply(token, 1, &reply);
        }
        if half_closed {
            end.conns.mark_ready(token);
            end.conns.receive(START, &mut received);
        } else {
            end.conns.drain(token, "it asked for that", &mut received);
        }
        assert!(
            matches!(received.last(), Some(ReceivedItem { received: Received::Closed, .. })),
            "its owner is told"
        );
        let reader = std::thread::spawn(move || {
            let mut all = Vec::new();
            other.read_to_end(&mut all).map(|_| all.len())
        });
        let start = Instant::now();
        let mut events = Events::with_capacity(16);
        while !reader.is_finished() {
            assert!(start.elapsed() < TEST_TIMEOUT, "the end does not come");
            end.poll.poll(&mut events, Some(Duration::from_millis(20))).expect("a poll");
            for event in &events {
                end.conns.handle_event(event);
            }
        }
        assert_eq!(reader.join().expect("no panic").expect("the end of the stream"), 3 << 20);
        end.conns.maintain(START + Duration::from_secs(10), &mut Vec::new());
        assert!(end.conns.draining.is_empty());
    }
}

/// A client that reads nothing delays the end of its connection only for a limited time.
#[test]
fn a_connection_that_is_to_end_does_so_in_time() {
    let mut end = End::new(&[]);
    let (token, _other) = end.accept(START);
    end.conns.assign_role(token, ConnectionRole::Resp);
    // The reply is larger than the buffers of any kernel.
    end.conns.reply(token, 0, &vec![0; 64 << 20]);
    end.conns.drain(token, "it asked for that", &mut Vec::new());
    end.conns.maintain(START + Duration::from_secs(59), &mut Vec::new());
    assert_eq!(end.conns.draining.len(), 1);
    end.conns.maintain(START + Duration::from_secs(61), &mut Vec::new());
    assert!(end.conns.draining.is_empty());
}

#[test]
fn a_slow_reader_gets_all_of_its_last_reply() {
    const BYTES: usize = 64 << 20;
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    end.conns.assign_role(token, ConnectionRole::Http);
    end.conns.reply(token, 0, &vec![0; BYTES]);
    end.conns.drain(token, "it asked for that", &mut Vec::new());
    let mut now = START;
    let mut total = 0;
    let mut piece = vec![0; 1 << 20];
    // Between two signs of progress, most of the timeout passes.
    while let count @ 1.. = other.read(&mut piece).expect("no reset") {
        total += count;
        let sent = end.conns.bytes().1;
        end.conns.receive(now, &mut Vec::new());
        end.conns.step_draining(token);
        if end.conns.bytes().1 > sent {
            now = now + CLIENT_DELIVERY_TIMEOUT / 2;
        }
        end.conns.maintain(now, &mut Vec::new());
    }
    assert_eq!(total, BYTES);
}

/// Without this, thousands of lines of garbage cause as many warnings.
#[test]
fn behind_a_protocol_error_nothing_is_read() {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    let mut received = Vec::new();
    for _ in 0..20 {
        other.write_all(&b"*99999\r\n".repeat(1000)).expect("room");
        end.conns.mark_ready(token);
        end.conns.receive(START, &mut received);
    }
    assert_eq!(received.len(), 1);
    assert!(matches!(received[0].received, Received::Resp(Err(_))));
    let said = end.conns.name(token);
    assert_eq!(said, format!("Resp at {}", other.local_addr().expect("an address")));
}

/// After a short read nothing is left, with two exceptions that cause no event of their own: the
/// end of the stream, and data after urgent data. The connection has to remember the event that
/// announced them.
#[test]
fn what_stands_behind_a_short_read_is_met() {
    let urgent = |other: &StdStream| {
        // SAFETY: the byte lives until the call returns, and `other` keeps the descriptor open.
        let sent = unsafe { libc::send(other.as_raw_fd(), c"!".as_ptr().cast(), 1, libc::MSG_OOB) };
        assert_eq!(sent, 1);
    };
    for ends in [true, false] {
        let mut end = End::new(&[]);
        let (token, mut other) = end.accept(START);
        let mut received = Vec::new();
        // When this request arrives, all events of a new connection are over.
        other.write_all(b"PING\r\n").expect("room");
        let mut events = Events::with_capacity(16);
        let start = Instant::now();
        while received.is_empty() {
            assert!(start.elapsed() < TEST_TIMEOUT, "the first request does not come");
            end.poll.poll(&mut events, Some(TEST_TIMEOUT)).expect("a poll");
            for event in &events {
                end.conns.handle_event(event);
            }
            end.conns.receive(START, &mut received);
            end.conns.receive(START, &mut received);
        }
        end.conns.reply(token, 1, b"+PONG\r\n");
        end.conns.flush(&mut received);

        other.write_all(b"PING\r\n").expect("room");
        if ends {
            other.shutdown(std::net::Shutdown::Write).expect("a socket");
        } else {
            urgent(&other);
            other.write_all(b"PING\r\n").expect("room");
        }
        // On loopback, data arrives before `send` returns, so one event covers everything.
        end.poll.poll(&mut events, Some(TEST_TIMEOUT)).expect("a poll");
        for event in &events {
            end.conns.handle_event(event);
        }
        received.clear();
        while end.conns.has_more() {
            end.conns.receive(START, &mut received);
        }
        let requests = received.iter().filter(|item| matches!(item.received, Received::Resp(Ok(_)))).count();
        assert_eq!(requests, if ends { 1 } else { 2 });
        assert_eq!(end.conns.conns[&token].ended, ends);
    }
}

/// The timeout applies to the whole request, however steadily its bytes trickle in.
#[test]
fn a_slow_sender_of_http_is_refused_and_an_idle_one_is_not() {
    let mut end = End::new(&[]);
    let (token, mut other) = end.accept(START);
    let mut send = |now: Time, text: &str| {
        let expected = end.conns.conns[&token].connection.bytes_in() + text.len() as u64;
        other.write_all(text.as_bytes()).expect("room");
        let mut received = Vec::new();
        end.conns.maintain(now, &mut Vec::new());
        while end.conns.conns[&token].connection.bytes_in() < expected || end.conns.has_more() {
            end.conns.mark_ready(token);
            end.conns.receive(now, &mut received);
        }
        end.conns.reply(token, received.len(), &[]);
        received.pop().map(|item| item.received)
    };
    assert!(send(START, "GET /v").is_none() && send(START, "1/books HTTP/1.1\r\n").is_none());
    assert!(matches!(send(START, "Host: h\r\n\r\n\r\n"), Some(Received::Http(Ok(_)))));
    assert!(send(START, "").is_none());
    let later = START + Duration::from_secs(3600);
    assert!(send(later, "PUT /v1/ HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\n").is_none());
    assert!(send(later + http::REQUEST_TIMEOUT / 2, "{").is_none());
    assert!(matches!(send(later + http::REQUEST_TIMEOUT, ""), Some(Received::Http(Err(_)))));
}
