//! The connections that the gateway of a server dials, to reach the leaders of all shards.
//!
//! The link to the server's own core needs no socket. A request enters the core in the turn in
//! which it arrives, and its reply leaves before the next sync. Through a socket, each would wait
//! for one more sync.

use crate::base::config::Lineups;
use crate::base::types::{ClientId, NodeId, Time};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::ShardRequest;
use crate::gateway::Gateway;
use crate::net::context::Context;
use crate::transport::connections::coordinator_io::{CoordinatorLinks, Refusals, input_of};
use crate::transport::connections::{ConnectionRole, Conns, Received, ReceivedItem};

/// The id by which a server's core knows its own gateway. No connection has this token.
pub(super) const OWN_GATEWAY: ClientId = ClientId(0);

pub(super) struct GatewayLinks {
    me: NodeId,
    /// The requests of this turn for the server's own core.
    pub own_requests: Vec<ShardRequest>,
    /// Whether the gateway has asked for the link to the own core, and has not heard that it is
    /// open.
    wants_own_link: bool,
    pub conns: Conns,
    /// The items on their way from `conns` to the gateway. The memory is reused.
    received: Vec<ReceivedItem>,
    rejections: Refusals,
    /// The lineups that the dialled servers have sent, until the core has them.
    pub lineups: Vec<Lineups>,
}

impl GatewayLinks {
    pub(super) fn new(me: NodeId, conns: Conns) -> GatewayLinks {
        GatewayLinks {
            me,
            own_requests: Vec::new(),
            wants_own_link: false,
            conns,
            received: Vec::new(),
            rejections: Refusals::default(),
            lineups: Vec::new(),
        }
    }

    /// Passes all received messages to the gateway.
    pub(super) fn receive(&mut self, now: Time, gateway: &mut Gateway) {
        if std::mem::take(&mut self.wants_own_link) {
            gateway.receive(now, LinkEvent::Connected(self.me).into());
        }
        self.conns.dial_resolved(now);
        self.conns.receive(now, &mut self.received);
        self.pass_on(now, gateway);
    }

    /// Whether [`GatewayLinks::receive`] has something to pass on without waiting for an event.
    pub(super) fn has_more(&self) -> bool {
        self.wants_own_link || self.conns.has_more()
    }

    /// Writes the requests of a turn.
    pub(super) fn flush(&mut self, now: Time, gateway: &mut Gateway) {
        self.conns.flush(&mut self.received);
        self.pass_on(now, gateway);
    }

    /// Switches to new server addresses.
    pub(super) fn update_servers(&mut self, now: Time, context: &Context, gateway: &mut Gateway) {
        self.conns.update_servers(context, &mut self.received);
        self.pass_on(now, gateway);
    }

    pub(super) fn close_all(&mut self, now: Time, gateway: &mut Gateway) {
        self.conns.close_all(&mut self.received);
        gateway.receive(now, LinkEvent::Disconnected(self.me).into());
        self.pass_on(now, gateway);
    }

    fn pass_on(&mut self, now: Time, gateway: &mut Gateway) {
        for item in self.received.drain(..) {
            if let (ConnectionRole::Dialled(from), Received::Reject(why)) = (item.role, &item.received)
                && self.rejections.record_if_new(from, why)
            {
                log::error!("gateway: {why}");
            }
            if let Received::Lineups(lineups) = item.received {
                self.lineups.push(lineups);
            } else if let Some(input) = input_of(item) {
                gateway.receive(now, input);
            }
        }
    }
}

impl CoordinatorLinks for GatewayLinks {
    fn send(&mut self, to: NodeId, request: ShardRequest) -> Result<(), Box<LinkEvent>> {
        if to != self.me {
            return self.conns.send_request(to, &request);
        }
        self.own_requests.push(request);
        Ok(())
    }

    fn connect(&mut self, now: Time, to: NodeId) {
        if to == self.me {
            self.wants_own_link = true;
        } else {
            self.conns.connect(now, to);
        }
    }
}
