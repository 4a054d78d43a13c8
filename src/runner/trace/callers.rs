//! Determines which coordinator or server is at the other end of each connection to a server.
//!
//! A server knows only the number of a connection, so the requests on it have to reveal the sender.
//! One request is not enough: all coordinators number their requests from 1, and begin with equal
//! probes. All requests of a connection are therefore compared with the requests that each sender
//! has sent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use super::recorder::{Event, Packet, Place, What};
use crate::base::types::ClientId;
use crate::two_phase::message::Request;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Connection {
    server: Place,
    /// The number of times that the server went down or came back before this connection. After a
    /// restart, a server reuses connection numbers.
    period: u32,
    client: ClientId,
}

/// Returns, for each event, the other end of its connection. The result is `None` for an event
/// without a connection, and if the recording has no request from that end.
pub(super) fn callers(events: &[Event]) -> Vec<Option<Place>> {
    let connections = connections(events);
    let mut senders: HashMap<(Place, &Request), Vec<Place>> = HashMap::new();
    let mut received: BTreeMap<Connection, Vec<&Request>> = BTreeMap::new();
    for (event, connection) in events.iter().zip(&connections) {
        match (&event.what, connection) {
            (What::Sent { to, packet: Packet::Request(request) }, _) => {
                senders.entry((*to, request)).or_default().push(event.place);
            }
            (What::Received { packet: Packet::Request(request), .. }, Some(connection)) => {
                received.entry(*connection).or_default().push(request);
            }
            _ => {}
        }
    }
    let mut matches: BTreeMap<(Connection, Place), usize> = BTreeMap::new();
    for (connection, requests) in &received {
        for sender in requests.iter().filter_map(|r| senders.get(&(connection.server, *r))).flatten() {
            *matches.entry((*connection, *sender)).or_default() += 1;
        }
    }
    // The pairs with the most matching requests come first and consume those requests, because a
    // request arrives only once.
    let mut matches: Vec<_> = matches.into_iter().collect();
    matches.sort_by_key(|((connection, _), count)| (Reverse(*count), received[connection].len()));
    let mut ends = BTreeMap::new();
    for ((connection, sender), _) in matches {
        if ends.contains_key(&connection) {
            continue;
        }
        for request in &received[&connection] {
            if let Some(left) = senders.get_mut(&(connection.server, *request))
                && let Some(at) = left.iter().position(|other| *other == sender)
            {
                left.swap_remove(at);
                ends.insert(connection, sender);
            }
        }
    }
    connections.iter().map(|connection| ends.get(connection.as_ref()?).copied()).collect()
}

/// Returns the connection of each event, if it has one.
fn connections(events: &[Event]) -> Vec<Option<Connection>> {
    let mut periods: HashMap<Place, u32> = HashMap::new();
    let connection = |event: &Event| {
        let period = periods.entry(event.place).or_default();
        match event.what {
            What::Sent { to: Place::Connection(client), .. }
            | What::Received { from: Place::Connection(client), .. } => {
                Some(Connection { server: event.place, period: *period, client })
            }
            What::Down | What::Up => {
                *period += 1;
                None
            }
            _ => None,
        }
    };
    events.iter().map(connection).collect()
}
