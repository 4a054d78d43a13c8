//! The configuration that both ends of a connection compare, and the addresses of servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::base::codec::{Hello, Opener};
use crate::base::config::{AccountMap, MovedAccounts, Placement, Roster, Timeouts, Topology};
use crate::base::types::NodeId;
use crate::net::Address;
use crate::net::security::Security;
use crate::net::security::certificate::CertificateSubject;

/// The configuration of this end. Every hello (the first message of a connection) carries it, apart
/// from the addresses.
#[derive(Clone, Debug)]
pub struct Context {
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: u128,
    /// The topology with which the bank was founded. [`Context::roster`] includes the added
    /// clusters.
    pub topology: Topology,
    pub timeouts: Timeouts,
    pub addresses: BTreeMap<NodeId, Endpoints>,
}

/// The addresses of one server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoints {
    /// For the other servers of its cluster.
    pub peer: Address,
    /// For clients, admin commands, and the servers of other clusters. It may equal `peer`.
    pub client: Address,
    /// For its HTTP pages, such as the console. Admin commands use `client`.
    pub admin: Option<Address>,
}

impl From<Address> for Endpoints {
    fn from(address: Address) -> Endpoints {
        Endpoints { peer: address.clone(), client: address, admin: None }
    }
}

impl Endpoints {
    /// Returns the addresses for peers, for clients, and for the HTTP pages if there is one.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Address> {
        [&self.peer, &self.client].into_iter().chain(&self.admin)
    }

    /// Returns the hosts and ports of `other`, with the TLS settings of these endpoints. A change
    /// of the TLS settings needs a restart.
    pub(crate) fn moved_to(&self, other: &Endpoints) -> Endpoints {
        let peer = self.peer.moved_to(&other.peer);
        let client = self.client.moved_to(&other.client);
        Endpoints { peer, client, admin: other.admin.clone() }
    }

    /// The command that connects `redis-cli` to this server, if the bank needs no TLS or login.
    pub(crate) fn redis_cli(&self) -> String {
        match self.client.host() {
            "127.0.0.1" => format!("redis-cli -p {}", self.client.port()),
            host => format!("redis-cli -h {host} -p {}", self.client.port()),
        }
    }
}

impl Context {
    /// All clusters that have addresses: those with which the bank was created, and the added ones.
    pub fn roster(&self) -> Roster {
        let servers = self.addresses.last_key_value().map_or(0, |(last, _)| last.0);
        self.topology.roster().with_clusters(servers / self.topology.servers_per_cluster)
    }

    /// The hosts of all servers, and their aliases.
    pub(crate) fn host_names(&self) -> impl Iterator<Item = &str> {
        let addresses = self.addresses.values().flat_map(Endpoints::all);
        addresses.flat_map(|address| address.aliases().iter().map(String::as_str).chain([address.host()]))
    }

    /// The topology with the added clusters, for code that only counts servers or clusters.
    pub(crate) fn grown_topology(&self) -> Topology {
        Topology { clusters: self.roster().clusters(), ..self.topology }
    }

    pub fn placement(&self) -> Placement {
        self.topology.placement()
    }

    /// The shards of the numbered accounts.
    pub fn account_map(&self) -> AccountMap {
        let moved = self.addresses.values().next().map(|at| at.client.moved_accounts.clone());
        AccountMap::new(&self.topology, moved.unwrap_or_default())
    }

    pub(crate) fn set_moved_accounts(&mut self, moved: &MovedAccounts) {
        for endpoints in self.addresses.values_mut() {
            endpoints.client.moved_accounts = moved.clone();
        }
    }

    /// The value of `max_clock_offset_ms`.
    pub(crate) fn clock_offset(&self) -> Duration {
        self.addresses.values().next().map_or(Duration::ZERO, |at| at.peer.clock_offset)
    }

    pub(crate) fn set_clock_offset(&mut self, offset: Duration) {
        for endpoints in self.addresses.values_mut() {
            endpoints.peer.clock_offset = offset;
        }
    }

    /// Whether `preferred_leaders` names `server`.
    pub(crate) fn is_preferred_leader(&self, server: NodeId) -> bool {
        self.addresses.get(&server).is_some_and(|at| at.peer.is_preferred_leader)
    }

    pub(crate) fn preferred_leaders(&self) -> Vec<NodeId> {
        self.addresses.keys().copied().filter(|server| self.is_preferred_leader(*server)).collect()
    }

    /// The URL of a server's console; `None` if the server has no HTTP pages.
    pub fn console(&self, server: NodeId) -> Option<String> {
        let scheme = if self.security().is_some() { "https" } else { "http" };
        Some(format!("{scheme}://{}/", self.addresses.get(&server)?.admin.as_ref()?))
    }

    /// The address at which `server` expects a connection from `opener`.
    pub fn address(&self, server: NodeId, opener: &Opener) -> Option<&Address> {
        let endpoints = self.addresses.get(&server)?;
        Some(if matches!(opener, Opener::Peer { .. }) { &endpoints.peer } else { &endpoints.client })
    }

    /// The TLS settings for connections with the servers; `None` if they are not encrypted.
    pub fn security(&self) -> Option<&Arc<Security>> {
        self.addresses.values().next()?.client.security()
    }

    /// Applies `security` to all connections with the servers.
    pub fn secure(&mut self, security: &Arc<Security>) {
        for endpoints in self.addresses.values_mut() {
            endpoints.peer.secure(security.clone());
            endpoints.client.secure(security.clone());
        }
    }

    /// Presents the certificate of the server or user `me` on later connections.
    pub fn act_as(&mut self, me: CertificateSubject) {
        if let Some(security) = self.security() {
            let security = Arc::new(security.acting_as(me));
            self.secure(&security);
        }
    }

    pub fn hello(&self, to: NodeId, opener: Opener) -> Hello {
        Hello::new(self.cluster_id, self.topology, self.timeouts, to, opener)
            .with_moved_accounts(self.account_map().moved())
    }
}
