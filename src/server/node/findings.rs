//! Finds out what is wrong with a server and around it; see [`crate::connections::findings`].

use std::io;
use std::time::Duration;

use crate::codec::Opener;
use crate::connections::findings::{Finding, Kind};
use crate::connections::reach::Trouble;
use crate::connections::{Conns, Context, Item, Received};
use crate::protocol::paxos::Standing;
use crate::server::health::list;
use crate::server::node::Node;
use crate::storage::SharedDisk;
use crate::types::{NodeId, Time};

/// The shortest time between two inspections that nobody has asked for.
const INSPECT_EVERY: Duration = Duration::from_millis(100);

/// Idle connections to the client addresses of a server's own cluster. The gateway needs these
/// addresses, but dials them only when it has requests.
pub(super) struct Probes {
    pub conns: Conns,
    servers: Vec<NodeId>,
}

impl Probes {
    /// Returns `None` if each server has one address for all purposes.
    pub fn of(
        me: NodeId,
        context: &Context,
        conns: impl FnOnce() -> io::Result<Conns>,
    ) -> io::Result<Option<Probes>> {
        let has_two = |server: &NodeId| context.addresses.get(server).is_some_and(|at| at.peer != at.client);
        let cluster = context.topology.servers_of(context.topology.shard_of_server(me));
        let servers: Vec<NodeId> = cluster.filter(has_two).collect();
        Ok(if servers.is_empty() { None } else { Some(Probes { conns: conns()?, servers }) })
    }

    /// Dials, reads and writes. Returns the refusals that have arrived.
    fn turn(&mut self, now: Time) -> Vec<Item> {
        let mut received = Vec::new();
        self.conns.receive(now, &mut received);
        for server in &self.servers {
            self.conns.dial(now, *server, Opener::Client);
        }
        self.conns.flush(&mut received);
        received.retain(|item| matches!(item.received, Received::Reject(_)));
        received
    }
}

impl<D: SharedDisk> Node<D> {
    /// Keeps the findings up to date. Called in every turn.
    pub(super) fn inspect_when_due(&mut self, now: Time) {
        if !self.failed {
            for refusal in self.probes.as_mut().map(|probes| probes.turn(now)).unwrap_or_default() {
                self.take(now, refusal, &mut Vec::new());
            }
        }
        if self.inspect_at <= now {
            self.inspect_at = now + INSPECT_EVERY;
            self.redial(now);
            self.inspect(now);
        }
    }

    /// Publishes the present findings.
    pub(super) fn inspect(&mut self, now: Time) {
        let findings = self.findings(now);
        self.publisher.publish_findings(findings);
    }

    /// Dials the servers of other clusters with a trouble, so that its end shows.
    fn redial(&mut self, now: Time) {
        for server in self.conns.context.topology.servers() {
            if self.conns.trouble(now, server).is_some() && !self.peers.contains(&server) {
                self.conns.dial(now, server, Opener::Client);
            }
        }
    }

    fn findings(&self, now: Time) -> Vec<Finding> {
        let mut findings = self.connection_findings(now);
        findings.extend(self.isolation(now, &findings));
        if self.shard.is_silent() {
            let text = "other servers of its cluster have another state after the same slot; \
                        it answers no client until a majority has settled whose is right";
            findings.push(Finding::new(Kind::StatesDiffer, text));
        }
        findings
    }

    /// One finding for each server that this one dials in vain.
    fn connection_findings(&self, now: Time) -> Vec<Finding> {
        let context = &self.conns.context;
        let finding = |server: NodeId| {
            let opener = if self.peers.contains(&server) { self.opener } else { Opener::Client };
            let probe = || Some((self.probes.as_ref()?.conns.trouble(now, server)?, Opener::Client));
            let (trouble, opener) = self.conns.trouble(now, server).map(|t| (t, opener)).or_else(probe)?;
            let address = context.address(server, &opener)?;
            let finding = match trouble {
                Trouble::Refused(why) => {
                    let remedy = "compare the configurations and certificates of both servers";
                    Finding::new(
                        Kind::Refused,
                        format!("no connection to {server} at {address} ({why}); {remedy}"),
                    )
                }
                Trouble::Unreachable(why) => {
                    let remedy = "check that it runs, its address in the configuration, and the network";
                    Finding::new(
                        Kind::Unreachable,
                        format!("no connection to {server} at {address} ({why}); {remedy}"),
                    )
                }
            };
            Some(finding.about(server))
        };
        context.topology.servers().filter_map(finding).collect()
    }

    /// Whether these failing connections keep the server from its leader, or from a majority of its
    /// cluster. Other clusters do not count, nor does a minority that is down.
    fn isolation(&self, now: Time, connections: &[Finding]) -> Option<Finding> {
        let is_connected = |peer| self.conns.dialled(peer).is_some_and(|token| self.conns.is_usable(token));
        let is_lost = |server: &NodeId| {
            connections.iter().any(|finding| finding.about == Some(*server))
                || *server != self.me && !is_connected(*server)
        };
        let lost: Vec<NodeId> =
            self.shard.topology().servers_of(self.shard.shard()).filter(is_lost).collect();
        let reached = self.peers.len() + 1 - lost.len();
        let (whom, first) = match self.shard.replica().standing(now) {
            _ if reached < self.conns.context.topology.majority() => (list(&lost), lost[0]),
            Standing::Following(leader) if lost.contains(&leader) => (format!("its leader {leader}"), leader),
            Standing::Leading if lost.contains(&self.me) => ("its own client address".into(), self.me),
            _ => return None,
        };
        Some(Finding::new(Kind::Isolated, format!("it cannot connect to {whom}")).about(first).unready())
    }
}
