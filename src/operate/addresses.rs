//! Chooses addresses for new servers, and writes their lines of a configuration.

use std::collections::BTreeSet;

use crate::base::types::NodeId;
use crate::net::connections::Endpoints;
use crate::operate::init::is_local;

/// Gives each server the lowest ports that are left on its host.
pub(super) struct PortPlan {
    /// The lowest port for peers, for clients and, if there is a third, for pages.
    lowest: Vec<u32>,
    taken: BTreeSet<(String, u32)>,
}

/// Identifies the machine of a host. All names of this machine give the empty string.
fn machine(host: &str) -> String {
    if is_local(host) { String::new() } else { host.to_string() }
}

impl PortPlan {
    /// A plan in which the ports begin at those of this server.
    pub(super) fn like(first: &Endpoints) -> PortPlan {
        let lowest = first.all().map(|address| address.port().into()).collect();
        PortPlan { lowest, taken: BTreeSet::new() }
    }

    /// A plan in which the ports begin as with `bank init --base-port`.
    pub(super) fn above(base: u16) -> PortPlan {
        PortPlan { lowest: [1, 101, 201].map(|above| u32::from(base) + above).into(), taken: BTreeSet::new() }
    }

    /// Keeps the ports of an existing server from being chosen.
    pub(super) fn avoid(&mut self, server: &Endpoints) {
        self.taken.extend(server.all().map(|address| (machine(address.host()), address.port().into())));
    }

    /// Chooses ports for a server, and returns its line. `hosts` are those for peers, for clients
    /// and for pages.
    pub(super) fn line(&mut self, server: NodeId, hosts: &[&str]) -> String {
        let mut places: Vec<(&str, u32)> = hosts.iter().copied().zip(self.lowest.iter().copied()).collect();
        while places.iter().any(|(host, port)| self.taken.contains(&(machine(host), *port))) {
            for (_, port) in &mut places {
                *port += 1;
            }
        }
        self.taken.extend(places.iter().map(|(host, port)| (machine(host), *port)));
        let field = |(name, (host, port))| format!("{name} = {:?}", format!("{host}:{port}"));
        let fields: Vec<String> = ["peer", "client", "admin"].into_iter().zip(places).map(field).collect();
        format!("{server} = {{ {} }}", fields.join(", "))
    }
}
