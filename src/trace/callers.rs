//! Determines which coordinator or server is at the other end of each connection to a server.
//!
//! A server knows only the number of a connection, so the requests on it have to reveal the sender.
//! One request is not enough: all coordinators number their requests from 1, and begin with equal
//! probes. All requests of a connection are therefore compared with the requests that each sender
//! has sent.

use std::cmp::Reverse;
use std::collections::HashMap;

use super::recorder::{Actor, TraceEvent, TraceEventKind, TracePacket};
use crate::base::types::ClientId;
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TracedConnection {
    server: Actor,
    /// The number of times that the server went down or came back before this connection. After a
    /// restart, a server reuses connection numbers.
    period: u32,
    client: ClientId,
}

/// Returns, for each event, the other end of its connection. The result is `None` for an event
/// without a connection, and if the recording has no request from that end.
pub(super) fn callers(events: &[TraceEvent]) -> Vec<Option<Actor>> {
    let connections = connections(events);
    let mut senders: HashMap<(Actor, &ShardRequest), Vec<Actor>> = HashMap::new();
    let mut received: VecMap<TracedConnection, Vec<&ShardRequest>> = VecMap::new();
    for (event, connection) in events.iter().zip(&connections) {
        match (&event.what, connection) {
            (TraceEventKind::Sent { to, packet: TracePacket::Request(request) }, _) => {
                senders.entry((*to, request)).or_default().push(event.actor);
            }
            (TraceEventKind::Received { packet: TracePacket::Request(request), .. }, Some(connection)) => {
                received.entry(*connection).or_default().push(request);
            }
            _ => {}
        }
    }
    let mut matches: VecMap<(TracedConnection, Actor), usize> = VecMap::new();
    for (connection, requests) in &received {
        for sender in requests.iter().filter_map(|r| senders.get(&(connection.server, *r))).flatten() {
            *matches.entry((*connection, *sender)).or_default() += 1;
        }
    }
    // The pairs with the most matching requests come first and consume those requests, because a
    // request arrives only once.
    let mut matches: Vec<_> = matches.into_iter().collect();
    matches.sort_by_key(|((connection, _), count)| (Reverse(*count), received[connection].len()));
    let mut ends = VecMap::new();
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
fn connections(events: &[TraceEvent]) -> Vec<Option<TracedConnection>> {
    let mut periods: HashMap<Actor, u32> = HashMap::new();
    let connection = |event: &TraceEvent| {
        let period = periods.entry(event.actor).or_default();
        match event.what {
            TraceEventKind::Sent { to: Actor::Connection(client), .. }
            | TraceEventKind::Received { from: Actor::Connection(client), .. } => {
                Some(TracedConnection { server: event.actor, period: *period, client })
            }
            TraceEventKind::Down | TraceEventKind::Up => {
                *period += 1;
                None
            }
            _ => None,
        }
    };
    events.iter().map(connection).collect()
}
