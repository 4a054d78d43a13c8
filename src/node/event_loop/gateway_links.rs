//! The connections that the gateway of a server dials, to reach the leaders of all shards.

use std::collections::BTreeMap;

use crate::base::types::{NodeId, Time};
use crate::gateway::server::Gateway;
use crate::net::connections::coordinator_io::{Refusals, input_of};
use crate::net::connections::{ConnectionRole, Conns, Endpoints, Received, ReceivedItem};

pub(super) struct GatewayLinks {
    pub conns: Conns,
    rejections: Refusals,
}

impl GatewayLinks {
    pub(super) fn new(conns: Conns) -> GatewayLinks {
        GatewayLinks { conns, rejections: Refusals::default() }
    }

    /// Passes all received messages to the gateway.
    pub(super) fn receive(&mut self, now: Time, gateway: &mut Gateway) {
        let mut received = Vec::new();
        self.conns.dial_resolved(now);
        self.conns.receive(now, &mut received);
        self.pass_on(now, received, gateway);
    }

    /// Writes the requests of a turn.
    pub(super) fn flush(&mut self, now: Time, gateway: &mut Gateway) {
        let mut closed = Vec::new();
        self.conns.flush(&mut closed);
        self.pass_on(now, closed, gateway);
    }

    /// Switches to new server addresses.
    pub(super) fn move_to(
        &mut self,
        now: Time,
        addresses: &BTreeMap<NodeId, Endpoints>,
        gateway: &mut Gateway,
    ) {
        let mut closed = Vec::new();
        self.conns.update_addresses(addresses, &mut closed);
        self.pass_on(now, closed, gateway);
    }

    pub(super) fn close_all(&mut self, now: Time, gateway: &mut Gateway) {
        let mut closed = Vec::new();
        self.conns.close_all(&mut closed);
        self.pass_on(now, closed, gateway);
    }

    fn pass_on(&mut self, now: Time, items: Vec<ReceivedItem>, gateway: &mut Gateway) {
        for item in items {
            if let (ConnectionRole::Dialled(from), Received::Reject(why)) = (item.role, &item.received)
                && self.rejections.record_if_new(from, why)
            {
                log::error!("gateway: {why}");
            }
            if let Some(input) = input_of(item) {
                gateway.receive(now, input);
            }
        }
    }
}
