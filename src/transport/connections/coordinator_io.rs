//! Runs a pure coordinator on real connections. The gateway of a server, the coordinator thread and
//! `bank bench` share this code.

use crate::base::codec::{Opener, kind};
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;
use crate::coordinator::{Coordinator, Input, LinkEvent, OpAnswer, Output};
use crate::transport::connections::{ConnectionRole, Conns, Received, ReceivedItem};

/// A coordinator and the connections that it dials.
pub(crate) struct CoordinatorIo {
    pub conns: Conns,
    pub coordinator: Coordinator,
}

impl CoordinatorIo {
    /// Passes `item` to the coordinator if it concerns it. A server's rejection of this client is
    /// not passed on; its reason is returned instead.
    pub(crate) fn take(&mut self, now: Time, item: ReceivedItem, out: &mut Output) -> Option<String> {
        if let (ConnectionRole::Dialled(_), Received::Reject(why)) = (item.role, &item.received) {
            return Some(why.clone());
        }
        if let Received::Lineups(lineups) = &item.received {
            self.conns.context.learn(lineups);
            self.coordinator.step(now, Input::Lineups(lineups.clone()), out);
        }
        if let Some(input) = input_of(item) {
            self.coordinator.step(now, input, out);
        }
        None
    }

    /// Ends a turn: sends requests and dials servers as the coordinator asks, and returns its
    /// answers. If a request cannot be sent, `out` may hold further answers, and the caller runs
    /// another turn.
    pub(crate) fn end_turn(&mut self, now: Time, out: &mut Output) -> Vec<OpAnswer> {
        self.end_turn_screened(now, out, |_, _| {})
    }

    /// Like [`CoordinatorIo::end_turn`], but first passes the requests to `screen`, which may
    /// remove some.
    pub(crate) fn end_turn_screened(
        &mut self,
        now: Time,
        out: &mut Output,
        screen: impl FnOnce(&Coordinator, &mut Vec<(NodeId, ShardRequest)>),
    ) -> Vec<OpAnswer> {
        end_turn(now, &mut self.coordinator, &mut self.conns, out, screen)
    }
}

/// The connections that a coordinator dials. The simulator has its own implementation.
pub(crate) trait CoordinatorLinks {
    /// Queues a request, or returns the event that tells the coordinator why it was not sent.
    fn send(&mut self, to: NodeId, request: ShardRequest) -> Result<(), Box<LinkEvent>>;

    /// Begins to connect to `to`, unless there is a connection already.
    fn connect(&mut self, now: Time, to: NodeId);
}

impl CoordinatorLinks for Conns {
    fn send(&mut self, to: NodeId, request: ShardRequest) -> Result<(), Box<LinkEvent>> {
        self.send_request(to, &request)
    }

    fn connect(&mut self, now: Time, to: NodeId) {
        self.dial(now, to, Opener::Client);
    }
}

/// Converts `item` to an input of a coordinator, if it concerns one. A coordinator accepts no
/// connections, so only items of dialled ones do.
pub(crate) fn input_of(item: ReceivedItem) -> Option<Input> {
    let ConnectionRole::Dialled(from) = item.role else { return None };
    match item.received {
        Received::Established(server) => Some(LinkEvent::Connected(server).into()),
        Received::Closed => Some(LinkEvent::Disconnected(from).into()),
        Received::Response(response) => Some(LinkEvent::Response { from, response }.into()),
        _ => None,
    }
}

/// Like [`CoordinatorIo::end_turn_screened`], on any `links`.
pub(crate) fn end_turn(
    now: Time,
    coordinator: &mut Coordinator,
    links: &mut dyn CoordinatorLinks,
    out: &mut Output,
    screen: impl FnOnce(&Coordinator, &mut Vec<(NodeId, ShardRequest)>),
) -> Vec<OpAnswer> {
    coordinator.step(now, Input::TurnEnd, out);
    let mut turn = std::mem::take(out);
    screen(coordinator, &mut turn.send);
    for event in &turn.events {
        log::debug!("coordinator: {event:?}");
    }
    for (to, request) in turn.send {
        if let Err(failure) = links.send(to, request) {
            coordinator.step(now, Input::Link(*failure), out);
        }
    }
    for server in turn.connect {
        links.connect(now, server);
    }
    turn.answers
}

impl Conns {
    /// Queues the request of a coordinator.
    ///
    /// # Errors
    ///
    /// The error is the event that tells the coordinator why the request was not sent. A full send
    /// buffer does not close the connection (Q1).
    pub(crate) fn send_request(&mut self, to: NodeId, request: &ShardRequest) -> Result<(), Box<LinkEvent>> {
        let Some(token) = self.dialled(to) else { return Err(LinkEvent::Disconnected(to).into()) };
        if self.send(token, kind::REQUEST, request) {
            Ok(())
        } else {
            Err(LinkEvent::Unsent { to, request: request.number() }.into())
        }
    }
}

/// The last reason that each server gave for rejecting this end. It avoids logging the same reason
/// at every retry.
#[derive(Default)]
pub(crate) struct Refusals(VecMap<NodeId, String>);

impl Refusals {
    /// Records the reason `why`. Returns whether it differs from the server's previous reason.
    pub(crate) fn record_if_new(&mut self, from: NodeId, why: &str) -> bool {
        self.0.insert(from, why.to_string()).is_none_or(|before| before != why)
    }
}
