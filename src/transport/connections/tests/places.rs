//! The limit on connections (Q8).

use super::*;
use crate::base::config::limits::SPARE_CONNECTIONS;

const SECOND: Duration = Duration::from_secs(1);

impl End {
    /// Accepts a connection that then takes `role`, and asks for a place.
    fn client(&mut self, now: Time, role: ConnectionRole) -> (usize, StdStream, bool) {
        let (token, other) = self.accept(now);
        self.conns.assign_role(token, role);
        let has_place = self.conns.admit(token).is_ok();
        (token, other, has_place)
    }

    /// Accepts a connection that has to log in, and has not read its refusal.
    fn stranger(&mut self, audience: Audience) -> (usize, StdStream) {
        let other =
            StdStream::connect(self.listener.local_addr().expect("an address")).expect("a connection");
        let token = self.conns.next_token;
        self.take_in(START, audience);
        let conn = self.conns.conns.get_mut(&token).expect("Q8: every connection may say who it is");
        conn.is_admitted = false;
        conn.role = ConnectionRole::Http;
        self.conns.reply(token, 0, b"HTTP/1.1 401");
        (token, other)
    }

    fn is_open(&self, token: usize) -> bool {
        self.conns.role(token).is_some()
    }
}

/// Without a limit, a server runs out of file descriptors, can no longer write its log, and stops
/// permanently.
#[test]
fn the_longest_idle_client_makes_room_and_none_that_waits_for_an_answer() {
    let mut end = End::new(&[]);
    end.conns.limit_connections(4);
    let (waits, _one, _) = end.client(START, ConnectionRole::Resp);
    end.conns.conns.get_mut(&waits).expect("it is there").unanswered = 1;
    let (operator, _two, _) = end.client(START, ConnectionRole::Admin);
    let (oldest, _three, _) = end.client(START + SECOND, ConnectionRole::Client);
    let (newer, _four, _) = end.client(START + 2 * SECOND, ConnectionRole::Client);

    let later = START + 60 * SECOND;
    let _five = end.client(later, ConnectionRole::Admin);
    assert!(!end.is_open(oldest) && end.is_open(newer));
    let _six = end.client(later, ConnectionRole::Admin);
    assert!(!end.is_open(newer) && end.conns.finding(later).is_none());
    let (refused, _seven, has_place) = end.client(later, ConnectionRole::Client);
    assert!(!has_place && end.conns.finding(later).is_some_and(|finding| finding.is_unready));
    assert!(end.is_open(waits) && end.is_open(operator));

    end.conns.close(waits, "it has left", &mut Vec::new());
    assert!(end.conns.admit(refused).is_err(), "O1: its first request was dropped");
    end.conns.flush(&mut Vec::new());
    assert!(!end.is_open(refused) && end.conns.finding(later + 10 * SECOND).is_none());
}

#[test]
fn servers_need_no_place() {
    let mut end = End::new(&[]);
    end.conns.limit_connections(1);
    let (_, _operator, _) = end.client(START, ConnectionRole::Admin);
    let (peer, _peer, has_place) = end.client(START, ConnectionRole::Peer(S2));
    let (gateway, _gateway) = end.accept(START);
    end.conns.assign_role(gateway, ConnectionRole::Client);
    end.conns.exempt(gateway, S4);
    assert!(has_place && end.conns.admit(gateway).is_ok(), "Q8");
    let _crowd: Vec<_> = (0..2 * SPARE_CONNECTIONS).map(|_| end.stranger(Audience::Anybody)).collect();
    assert!(end.is_open(peer) && end.is_open(gateway), "Q8");
}

#[test]
fn strangers_displace_only_each_other() {
    let mut end = End::new(&[]);
    end.conns.limit_connections(4);
    let (idle, _idle, _) = end.client(START, ConnectionRole::Resp);
    let (peer, _peer) = end.stranger(Audience::Peers);
    let (logging_in, _logging_in) = end.stranger(Audience::Clients);
    end.conns.conns.get_mut(&logging_in).expect("it is there").unanswered = 1;
    let mut crowd = Vec::new();
    for number in 0..4 * SPARE_CONNECTIONS {
        let (token, other) = end.stranger(Audience::Clients);
        if number % 2 == 0 {
            end.conns.drain(token, "it is refused", &mut Vec::new());
        }
        crowd.push(other);
        assert!(end.conns.conns.len() + end.conns.draining.len() <= 1 + 4 + SPARE_CONNECTIONS);
    }
    assert!([idle, peer, logging_in].iter().all(|token| end.is_open(*token)), "Q8");
    let (user, _user) = end.stranger(Audience::Clients);
    assert!(end.conns.admit(user).is_ok() && end.is_open(idle), "Q8");
}

#[test]
fn a_client_that_reads_nothing_loses_its_place_also_while_it_is_closing() {
    for is_closing in [false, true] {
        let mut end = End::new(&[]);
        end.conns.limit_connections(1);
        let (paused, _paused, _) = end.client(START, ConnectionRole::Http);
        end.conns.reply(paused, 0, &vec![0; 16 << 20]);
        end.conns.flush(&mut Vec::new());
        if is_closing {
            end.conns.drain(paused, "it asked for that", &mut Vec::new());
        }
        assert!(!end.client(START + SECOND, ConnectionRole::Http).2);
        assert!(end.client(START + 10 * SECOND, ConnectionRole::Http).2);
        assert!(!end.is_open(paused) && end.conns.has_drained());
    }
}
