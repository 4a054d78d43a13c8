//! Runs the coordinator's loop turn by turn, with the test in the role of the server.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use super::*;
use crate::bank::{BlockResult, TxnStatus};
use crate::base::codec::{self, kind};
use crate::base::config::{Timeouts, Topology};
use crate::base::types::{AccountId, Ballot, Session, ShardId, Slot, Transfer};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::net::address::Address;
use crate::net::{FrameReader, encode};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);
const TOPOLOGY: Topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 10 };
const S1: NodeId = NodeId(1);

/// Runs the loop until a request arrives at the server.
fn next_request(
    stream: &mut TcpStream,
    reader: &mut FrameReader,
    mut turn_of_the_loop: impl FnMut(),
) -> ShardRequest {
    let start = Instant::now();
    loop {
        while let Some(frame) = reader.next_frame(1 << 20).expect("frames of our own") {
            if frame.kind == kind::REQUEST {
                return codec::decode(frame.payload).expect("a request");
            }
        }
        assert!(start.elapsed() < TEST_TIMEOUT, "no request came");
        turn_of_the_loop();
        match stream.read(reader.space(1 << 20)) {
            Ok(0) => panic!("the coordinator closed the connection"),
            Ok(count) => reader.filled(count),
            Err(e) => assert_eq!(e.kind(), ErrorKind::WouldBlock),
        }
    }
}

fn answer(stream: &mut TcpStream, response: &ShardResponse) {
    let mut bytes = Vec::new();
    encode(kind::RESPONSE, &mut bytes, |out| codec::encode(response, out));
    stream.write_all(&bytes).expect("room for an answer");
}

/// A server answers a transfer and dies at the same moment, so the answer and the end of the
/// connection arrive in one read. The answer must be used although its connection is closed.
/// Otherwise a committed transfer is reported as unknown.
#[test]
fn an_answer_that_arrives_with_the_end_of_its_connection_counts() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = Address::from(listener.local_addr().expect("an address"));
    let addresses = [(S1, address.into())].into();
    let context = Context::new(1, TOPOLOGY, Timeouts::default(), addresses);
    let (mut poller, conns) = Poller::new(context).expect("a poll");
    let (commands, received) = unbounded();
    let (reports, news) = unbounded();
    let coordinator = Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), poller.now());
    let mut event_loop = CoordinatorLoop::new(CoordinatorIo { conns, coordinator }, received, reports, None);

    let accounts = [AccountId(1), AccountId(2)];
    let op = Op::Transfer(Transfer { from: accounts[0], to: accounts[1], amount: 1 });
    let rows = vec![TaggedOp { tag: 1, op }];
    commands.send(CoordinatorCommand::Rows { rows, in_flight: 1, race: false }).expect("the loop is there");
    // Each poll waits for the next deadline at most, and there is one while an operation is in
    // progress.
    let mut turn = || assert!(event_loop.step(&mut poller));
    turn();
    let (mut stream, _) = listener.accept().expect("the coordinator dials");
    stream.set_nonblocking(true).expect("a socket");
    let mut reader = FrameReader::new();
    let mut opened = false;
    loop {
        match next_request(&mut stream, &mut reader, &mut turn) {
            ShardRequest::Submit { request, .. } if opened => {
                let results = vec![BlockResult::pack(TxnStatus::Committed, &[TxnStatus::Committed])];
                answer(&mut stream, &ShardResponse::Done { request, results });
                break;
            }
            ShardRequest::Submit { request, .. } => {
                let results = vec![BlockResult::Opened(Session::new(ShardId(1), 1))];
                answer(&mut stream, &ShardResponse::Done { request, results });
                opened = true;
            }
            ShardRequest::Probe { request, .. } => {
                let ballot = Ballot::new(1, S1);
                let decided = Slot(1);
                answer(
                    &mut stream,
                    &ShardResponse::Leading {
                        request,
                        ballot,
                        decided,
                        level: crate::base::config::rules::HIGHEST_LEVEL,
                        cuts: Vec::new(),
                    },
                );
            }
            other => panic!("nobody asks for {other:?}"),
        }
    }
    drop((stream, listener));
    let start = Instant::now();
    let outcome = loop {
        match news.try_recv() {
            Ok(CoordinatorUpdate::RowAnswered { outcome, .. }) => break outcome,
            _ => assert!(start.elapsed() < TEST_TIMEOUT, "no outcome came"),
        }
        turn();
    };
    assert_eq!(outcome, Outcome::Write(WriteOutcome::Committed));
}
