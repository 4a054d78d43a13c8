//! Runs a pure coordinator on real connections. The gateway of a server, the coordinator thread and
//! `bank bench` share this code.

use std::collections::BTreeMap;

use crate::base::codec::{Opener, kind};
use crate::base::types::{NodeId, Time};
use crate::net::connections::{Conns, Item, Received, Role};
use crate::two_phase::message::Request;
use crate::two_phase::{Answer, Coordinator, Input, Output};

/// A coordinator and the connections that it dials.
pub(crate) struct CoordinatorIo {
    pub conns: Conns,
    pub coordinator: Coordinator,
}

impl CoordinatorIo {
    /// Passes one item to the coordinator. Returns the reason if a server rejected this client.
    pub(crate) fn take(&mut self, now: Time, item: Item, out: &mut Output) -> Option<String> {
        // The coordinator accepts no connections.
        let Role::Dialled(from) = item.role else { return None };
        let input = match item.received {
            Received::Established(server) => Input::Connected(server),
            Received::Closed => Input::Disconnected(from),
            Received::Response(response) => Input::Response { from, response },
            Received::Reject(why) => return Some(why),
            _ => return None,
        };
        self.coordinator.step(now, input, out);
        None
    }

    /// Ends a turn: sends requests and dials servers as the coordinator asks. If a request cannot
    /// be sent, `out` may hold further answers, and the caller runs another turn.
    pub(crate) fn end_turn(&mut self, now: Time, out: &mut Output) -> Vec<Answer> {
        self.end_turn_seen(now, out, |_, _| {})
    }

    /// Like [`CoordinatorIo::end_turn`], and shows the requests to `see` before they leave.
    pub(crate) fn end_turn_seen(
        &mut self,
        now: Time,
        out: &mut Output,
        see: impl FnOnce(&Coordinator, &[(NodeId, Request)]),
    ) -> Vec<Answer> {
        self.coordinator.step(now, Input::TurnEnd, out);
        let turn = std::mem::take(out);
        see(&self.coordinator, &turn.send);
        turn.events.iter().for_each(|event| log::debug!("coordinator: {event:?}"));
        for (to, request) in turn.send {
            if let Err(failure) = self.conns.send_request(to, &request) {
                self.coordinator.step(now, *failure, out);
            }
        }
        for server in turn.connect {
            self.conns.dial(now, server, Opener::Client);
        }
        turn.answers
    }
}

impl Conns {
    /// Queues the request of a coordinator.
    ///
    /// # Errors
    ///
    /// The input that tells the coordinator why it was not sent. A full buffer keeps its connection
    /// (Q1).
    pub(crate) fn send_request(&mut self, to: NodeId, request: &Request) -> Result<(), Box<Input>> {
        let token = self.dialled(to).ok_or(Input::Disconnected(to))?;
        self.send(token, kind::REQUEST, request)
            .then_some(())
            .ok_or_else(|| Input::Unsent { to, request: request.number() }.into())
    }
}

/// The last reason that each server gave for rejecting this end. It avoids logging the same reason
/// at every retry.
#[derive(Default)]
pub(crate) struct Refusals(BTreeMap<NodeId, String>);

impl Refusals {
    /// Records a reason. Returns whether it differs from the previous one.
    pub(crate) fn is_news(&mut self, from: NodeId, why: &str) -> bool {
        self.0.insert(from, why.to_string()).is_none_or(|before| before != why)
    }
}
