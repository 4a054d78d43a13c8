//! The time that the input of clients takes in a turn (Q6). The tests set the cost of a request.

use super::*;
use crate::transport::admin::command::AdminCommand;

const CHEAP: Duration = Duration::from_micros(4);
const COSTLY: Duration = Duration::from_micros(200);

impl End {
    fn sender(&mut self, role: ConnectionRole, bytes: &[u8]) -> StdStream {
        let (token, mut other) = self.accept(START);
        self.conns.assign_role(token, role);
        other.write_all(bytes).expect("room");
        other
    }

    fn pipeline(&mut self, requests: usize) -> StdStream {
        self.sender(ConnectionRole::Resp, &b"X\n".repeat(requests))
    }

    /// Runs a turn in which a request of connection `n` takes `costs[n]`. Returns the number of
    /// requests of each connection, and the number of slices.
    fn turn<const N: usize>(&mut self, costs: [Duration; N]) -> ([usize; N], usize) {
        let mut now = START;
        let mut counts = [0; N];
        let mut slices = 0;
        let mut received = Vec::new();
        let mut intake = self.conns.begin_intake(now, &mut received);
        while self.conns.read_slice(&mut intake, now, &mut received) {
            slices += 1;
            for item in received.drain(..) {
                counts[item.token] += 1;
                now = now + costs[item.token];
            }
        }
        self.conns.end_intake(intake, &mut received);
        (counts, slices)
    }
}

#[test]
fn costly_requests_end_the_turn_and_later_turns_take_the_rest() {
    let mut end = End::new(&[]);
    let _clients = [(); 8].map(|()| end.pipeline(500));
    let mut total = 0;
    while end.conns.has_more() {
        let requests: usize = end.turn([COSTLY; 8]).0.iter().sum();
        assert!(COSTLY * requests as u32 <= TURN_TIME + COSTLY * 2 * SLICE_MESSAGES as u32, "Q6: {requests}");
        total += requests;
    }
    assert_eq!(total, 4000);
}

#[test]
fn cheap_requests_fill_the_turn_with_few_reads_of_the_clock() {
    let mut end = End::new(&[]);
    let _clients = [(); 2].map(|()| end.pipeline(3000));
    assert_eq!(end.turn([CHEAP; 2]), ([TURN_REQUESTS / 2; 2], TURN_REQUESTS / SLICE_MESSAGES));

    let mut end = End::new(&[]);
    let _clients = [(); 20].map(|()| end.pipeline(1));
    assert_eq!(end.turn([CHEAP; 20]), ([1; 20], 1));
    assert!(!end.conns.has_more());
}

#[test]
fn a_costly_pipeline_leaves_time_for_other_clients() {
    let mut end = End::new(&[]);
    let _clients = [4000, 100].map(|requests| end.pipeline(requests));
    assert_eq!(end.turn([COSTLY, CHEAP]).0[1], 100, "Q6");
}

#[test]
fn a_client_that_got_only_the_rest_of_a_turn_begins_the_next() {
    let mut end = End::new(&[]);
    let _clients = [(); 2].map(|()| end.pipeline(4000));
    assert!(end.turn([COSTLY, CHEAP]).0[1] < TURN_REQUESTS / 2);
    assert_eq!(end.turn([COSTLY, CHEAP]).0[1], TURN_REQUESTS / 2);
}

#[test]
fn commands_that_outlast_a_turn_run_one_at_a_time_and_starve_nobody() {
    let mut end = End::new(&[]);
    let mut frame = Vec::new();
    crate::net::encode(kind::ADMIN, &mut frame, |out| codec::encode(&AdminCommand::Wal, out));
    let _operators = [(); 2].map(|()| end.sender(ConnectionRole::Admin, &frame.repeat(100)));
    assert_eq!([(); 3].map(|()| end.turn([TURN_TIME; 2]).0), [[1, 0], [0, 1], [1, 0]], "Q6");
}

#[test]
fn large_requests_make_short_slices() {
    let mut end = End::new(&[]);
    let request = format!("ECHO {:x<4000}\r\n", "");
    let _clients = [(); 4].map(|()| end.sender(ConnectionRole::Resp, request.repeat(3).as_bytes()));
    assert_eq!(end.turn([TURN_TIME; 4]).0, [3, 3, 0, 0]);
}
