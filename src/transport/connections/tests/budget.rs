//! The limits on the input and the unread replies of all clients together (Q4, Q5).

use super::*;
use crate::net::memory::{EXCESSIVE_BYTES, TIGHT_BYTES};
use crate::protocols::resp::ProtocolError;

impl End {
    /// Accepts a connection, and reads these bytes from it as far as the budget allows.
    fn accept_with(
        &mut self,
        now: Time,
        bytes: &[u8],
        received: &mut Vec<ReceivedItem>,
    ) -> (usize, StdStream) {
        let (token, mut other) = self.accept(now);
        other.write_all(bytes).expect("room");
        self.read_all(now, token, received);
        (token, other)
    }

    fn read_all(&mut self, now: Time, token: usize, received: &mut Vec<ReceivedItem>) {
        self.conns.mark_ready(token);
        while self.conns.has_more() {
            self.conns.receive(now, received);
        }
    }
}

/// `BALANCES` with 32 KB of names, which need a grant.
fn large_request() -> Vec<u8> {
    let name = format!("$104\r\n{}/EUR\r\n", "a".repeat(100));
    format!("*301\r\n$8\r\nBALANCES\r\n{}", name.repeat(300)).into()
}

fn errors_in(received: &[ReceivedItem]) -> Vec<(usize, ProtocolError)> {
    let error = |item: &ReceivedItem| match item.received {
        Received::Resp(Err(error)) => Some((item.token, error)),
        _ => None,
    };
    received.iter().filter_map(error).collect()
}

#[test]
fn unfinished_requests_share_one_budget_and_yield_to_a_newcomer() {
    let mut end = End::new(&[]);
    let request = large_request();
    let mut received = Vec::new();
    let crowd: Vec<_> =
        (0..300).map(|_| end.accept_with(START, &request[..request.len() - 1], &mut received)).collect();
    let holders = crowd.iter().filter(|(token, _)| end.buffer_bytes(*token) > SMALL_BYTES).count();
    assert!(holders == 256 && received.is_empty(), "Q5: {holders} connections have large buffers");

    let _small = end.accept_with(START, b"PING\r\n", &mut received);
    assert!(matches!(received.pop(), Some(ReceivedItem { received: Received::Resp(Ok(_)), .. })), "Q5");
    let (large, _other) = end.accept_with(START, &request, &mut received);
    assert!(received.is_empty(), "no connection has stalled yet");
    let later = START + Duration::from_secs(1);
    end.read_all(later, large, &mut received);
    assert_eq!(errors_in(&received)[0], (crowd[0].0, ProtocolError::NoRoom));
    assert!(
        received.iter().any(|item| item.token == large && matches!(item.received, Received::Resp(Ok(_))))
    );

    let overdue = later + http::REQUEST_TIMEOUT;
    end.conns.maintain(overdue, &mut received);
    end.read_all(overdue, large, &mut received);
    assert_eq!(errors_in(&received).len(), crowd.len());
    assert!(crowd.iter().all(|(token, _)| end.buffer_bytes(*token) == 0));
}

#[test]
fn a_client_whose_password_is_checked_has_not_stalled() {
    let mut end = End::new(&[]);
    let request = large_request();
    let mut received = Vec::new();
    let crowd: Vec<_> =
        (0..257).map(|_| end.accept_with(START, &request[..request.len() - 1], &mut received)).collect();
    end.conns.conns.get_mut(&crowd[0].0).expect("a connection").awaits_login = true;
    end.read_all(START + Duration::from_secs(1), crowd[256].0, &mut received);
    assert_eq!(errors_in(&received), [(crowd[1].0, ProtocolError::NoRoom)], "Q5");
}

#[test]
fn a_body_takes_only_its_announced_size_from_the_budget() {
    let mut end = End::new(&[]);
    let head = head_of(30_000, "");
    let mut received = Vec::new();
    let mut slow: Vec<_> = (0..100).map(|_| end.accept_with(START, head.as_bytes(), &mut received)).collect();
    for (token, other) in &mut slow {
        other.write_all(&[b' '; 30_000]).expect("room");
        end.read_all(START + Duration::from_secs(5), *token, &mut received);
        assert!(matches!(received.pop(), Some(ReceivedItem { received: Received::Http(Ok(_)), .. })));
        end.conns.release_request(*token);
        assert_eq!(end.conns.conns[token].allowance, Allowance::Small);
    }
}

#[test]
fn a_large_head_that_is_overdue_gets_its_response() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let (token, _other) = end.accept_with(START, format!("GET /v1/{:x<30000}", "").as_bytes(), &mut received);
    end.read_all(START + http::REQUEST_TIMEOUT, token, &mut received);
    assert!(matches!(&received[..], [ReceivedItem { received: Received::Http(Err(_)), .. }]));
    assert_eq!(end.buffer_bytes(token), 0);
}

#[test]
fn nothing_is_decoded_while_a_password_is_checked() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let requests = b"AUTH a b\r\nPING\r\nHELLO 3 AUTH a c\r\nHELLO 2\r\nPING\r\n";
    let (token, _other) = end.accept_with(START, requests, &mut received);
    for expected in [1, 3, 5] {
        assert_eq!(received.len(), expected, "Q5");
        end.conns.release_request(token);
        end.conns.receive(START, &mut received);
    }
}

#[test]
fn a_client_with_requests_behind_its_login_is_not_idle() {
    let mut end = End::new(&[]);
    end.conns.limit_connections(1);
    let (token, _other) = end.accept_with(START, b"AUTH a b\r\nPING\r\n", &mut Vec::new());
    end.conns.admit(token).expect("a place");
    end.conns.release_request(token);
    end.conns.reply(token, 1, b"");
    let (newcomer, _other) = end.accept(START);
    assert!(end.conns.admit(newcomer).is_err() && end.conns.role(token).is_some());
}

#[test]
fn clients_that_do_not_read_are_not_read_while_all_have_too_many_replies() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let (hoarder, _other) = end.accept_with(START, b"PING\r\n", &mut received);
    let (token, mut other) = end.accept_with(START, b"PING\r\n", &mut received);
    end.conns.reply(hoarder, 1, &vec![0; TIGHT_BYTES]);
    end.conns.reply(token, 1, b"+PONG\r\n");
    other.write_all(b"PING\r\n").expect("room");
    end.read_all(START, token, &mut received);
    assert_eq!(received.len(), 2, "Q4");
    end.conns.flush(&mut received);
    end.conns.receive(START, &mut received);
    assert_eq!(received.len(), 3, "its socket has taken the reply");
}

#[test]
fn too_many_replies_end_the_connections_that_have_stalled_also_if_they_are_closing() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let [(closing, _one), (stalled, _two), (reader, _three)] =
        [(); 3].map(|()| end.accept_with(START, b"PING\r\n", &mut received));
    let third = vec![0; EXCESSIVE_BYTES / 3];
    end.conns.reply(closing, 1, &third);
    end.conns.drain(closing, "it asked for that", &mut received);
    end.conns.reply(stalled, 1, &third[1..]);
    end.conns.flush(&mut received);
    end.conns.receive(START + Duration::from_secs(1), &mut received);
    // The gateway keeps this reply.
    let mut kept = end.conns.charge(reader);
    kept.set(EXCESSIVE_BYTES / 2);
    end.conns.flush(&mut received);
    assert!(end.conns.has_drained() && end.conns.role(stalled).is_some(), "Q4");
    kept.set(EXCESSIVE_BYTES);
    end.conns.flush(&mut received);
    assert_eq!([stalled, reader].map(|token| end.conns.role(token)), [None, Some(ConnectionRole::Resp)]);
}

#[test]
fn a_large_body_gets_a_grant_only_after_its_login() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let (token, mut other) = end.accept(START);
    let conn = end.conns.conns.get_mut(&token).expect("a connection");
    conn.is_admitted = false;
    conn.login = Some(Login::Missing);
    let request = head_of(40_000, "Authorization: Basic YTpi\r\n") + &" ".repeat(40_000);
    other.write_all(request.as_bytes()).expect("room");
    let mut next = |end: &mut End| {
        end.read_all(START, token, &mut received);
        let Some(Received::Http(Ok(message))) = received.pop().map(|item| item.received) else { return None };
        Some(message.is_login)
    };
    assert_eq!([next(&mut end), next(&mut end)], [Some(true), None]);
    assert_eq!(end.conns.input.granted_bytes(), 0, "Q5");
    end.conns.admit(token).expect("a place");
    end.conns.reply(token, 1, b"");
    assert_eq!(next(&mut end), Some(false));
}

/// The head of a request with a body of this many bytes.
fn head_of(body_bytes: usize, headers: &str) -> String {
    format!("POST /v1/transactions HTTP/1.1\r\nHost: h\r\n{headers}Content-Length: {body_bytes}\r\n\r\n")
}

#[test]
fn a_client_that_waits_for_the_server_keeps_its_grant() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let (token, mut other) = end.accept_with(START, head_of(40_000, "").as_bytes(), &mut received);
    let head = head_of(1_500_000, "");
    let _crowd: Vec<_> = (0..160).map(|_| end.accept_with(START, head.as_bytes(), &mut received)).collect();
    other.write_all(&[b' '; 40_000]).expect("room");
    end.read_all(START + Duration::from_secs(1), token, &mut received);
    // The gateway has not released the request yet.
    end.conns.receive(START + Duration::from_secs(2), &mut received);
    received.retain(|item| item.token == token);
    assert!(matches!(&received[..], [ReceivedItem { received: Received::Http(Ok(_)), .. }]), "Q5");
    assert!(matches!(end.conns.conns[&token].allowance, Allowance::Granted { .. }));
}

/// A client without a login is not read while it has unsent replies.
#[test]
fn a_client_that_does_not_wait_for_100_continue_gets_it_at_once() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let (token, mut other) = end.accept(START);
    end.conns.assign_role(token, ConnectionRole::Http);
    end.conns.flush(&mut received);
    let request = head_of(40_000, "Expect: 100-continue\r\n") + &" ".repeat(40_000);
    other.write_all(request.as_bytes()).expect("room");
    end.conns.ready.insert(token);
    end.conns.receive(START, &mut received);
    end.conns.flush(&mut received);
    assert_eq!(end.conns.conns[&token].connection.bytes_out(), "HTTP/1.1 100 Continue\r\n\r\n".len() as u64);
}

#[test]
fn a_pipeline_that_stalls_on_its_replies_is_logged_once() {
    let mut end = End::new(&[]);
    let mut received = Vec::new();
    let [(stalled, _one), (idle, _two)] =
        [(); 2].map(|()| end.accept_with(START, b"PING\r\n", &mut received));
    end.conns.reply(stalled, 1, &vec![0; 64 << 20]);
    end.conns.flush(&mut received);
    let later = START + Duration::from_secs(1);
    for (now, expected) in [(START, [false, false]), (later, [true, false])] {
        end.conns.maintain(now, &mut received);
        assert_eq!([stalled, idle].map(|token| end.conns.conns[&token].is_stall_logged), expected, "Q4");
    }
    assert_eq!(end.conns.conns.get_mut(&stalled).expect("it stays open").stall_warning(later), None);
}
