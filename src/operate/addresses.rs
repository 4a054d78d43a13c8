//! Chooses addresses for new servers, and writes their lines of a configuration.

use std::collections::BTreeSet;

use crate::base::types::NodeId;
use crate::net::address::is_local;
use crate::transport::connections::Endpoints;

/// Assigns each server the lowest ports that this plan has not assigned or marked as taken on its
/// host. It does not ask the operating system whether a port is in use.
pub(super) struct PortPlan {
    /// The lowest port for peers, for clients and, if there is a third entry, for the admin pages.
    lowest: Vec<u32>,
    /// The ports in use, each with its [`machine`].
    taken: BTreeSet<(String, u32)>,
}

/// Returns a key for the machine of `host`: the empty string for any name that [`is_local`]
/// accepts, and otherwise the host itself.
pub(super) fn machine(host: &str) -> String {
    if is_local(host) { String::new() } else { host.to_string() }
}

impl PortPlan {
    /// Creates a plan whose lowest ports are those of `first`.
    pub(super) fn starting_at(first: &Endpoints) -> PortPlan {
        let lowest = first.all().map(|address| address.port().into()).collect();
        PortPlan { lowest, taken: BTreeSet::new() }
    }

    /// Creates a plan whose lowest ports are those of `bank init --base-port`.
    pub(super) fn from_base_port(base: u16) -> PortPlan {
        PortPlan { lowest: [1, 101, 201].map(|above| u32::from(base) + above).into(), taken: BTreeSet::new() }
    }

    /// Marks the ports of an existing server as taken.
    pub(super) fn avoid(&mut self, server: &Endpoints) {
        self.taken.extend(server.all().map(|address| (machine(address.host()), address.port().into())));
    }

    /// Chooses ports for `server`, and returns its line for `[servers]`. `hosts` are its hosts for
    /// peers, for clients and for the admin pages, in that order.
    pub(super) fn line(&mut self, server: NodeId, hosts: &[&str]) -> String {
        let field = |(name, address)| format!("{name} = {address:?}");
        let fields: Vec<String> =
            ["peer", "client", "admin"].into_iter().zip(self.take(hosts)).map(field).collect();
        format!("{server} = {{ {} }}", fields.join(", "))
    }

    /// Chooses the addresses of a server on `host`.
    pub(super) fn endpoints(&mut self, host: &str) -> Result<Endpoints, String> {
        let texts = self.take(&[host; 3]);
        let why = || format!("{:?} is no address; check --host and --base-port", texts[0]);
        Endpoints::parse(&texts).filter(|parsed| parsed.all().count() == texts.len()).ok_or_else(why)
    }

    /// Returns the lowest addresses on `hosts` that are not taken, and takes them.
    fn take(&mut self, hosts: &[&str]) -> Vec<String> {
        let mut addresses: Vec<(&str, u32)> =
            hosts.iter().copied().zip(self.lowest.iter().copied()).collect();
        while addresses.iter().any(|(host, port)| self.taken.contains(&(machine(host), *port))) {
            for (_, port) in &mut addresses {
                *port += 1;
            }
        }
        self.taken.extend(addresses.iter().map(|(host, port)| (machine(host), *port)));
        addresses.into_iter().map(|(host, port)| format!("{host}:{port}")).collect()
    }
}
