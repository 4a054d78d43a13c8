//! The settings of one end of a connection, and the addresses of servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::base::codec::{Hello, Opener};
use crate::base::config::{
    AccountMap, AddressBook, Lineups, MovedAccounts, Placement, Roster, Timeouts, Topology,
};
use crate::base::types::NodeId;
use crate::net::address::Address;
use crate::net::security::Security;
use crate::net::security::certificate::CertificateSubject;

/// The description of a bank, and the settings for connecting to its servers. Each setting is one
/// field. [`Context::hello`] returns the part that both ends of a connection compare.
#[derive(Clone, Default, Debug)]
pub struct Context {
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: u128,
    /// The topology with which the bank was founded. [`Context::roster`] includes the added
    /// clusters.
    pub topology: Topology,
    pub timeouts: Timeouts,
    /// The addresses of all listed servers.
    pub addresses: BTreeMap<NodeId, Endpoints>,
    /// The clusters whose servers do not follow from their numbers.
    pub lineups: Lineups,
    /// The TLS settings for connections with the servers; `None` if they are not encrypted.
    pub security: Option<Arc<Security>>,
    /// The value of `open_to_network`.
    pub is_open_to_network: bool,
    /// The host names of proxies and services that lead to the servers.
    pub aliases: Vec<String>,
    pub moved_accounts: MovedAccounts,
    /// The value of `max_clock_offset_ms`, or its default for these addresses.
    pub clock_offset: Duration,
    /// The value of `readers`, where 0 leaves the number to the machine.
    pub readers: u16,
    /// In ascending order, without duplicates.
    pub preferred_leaders: Vec<NodeId>,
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

    /// Returns the entry of these addresses in an [`AddressBook`].
    pub(crate) fn texts(&self) -> Vec<String> {
        self.all().map(Address::to_string).collect()
    }

    /// Parses an entry of an [`AddressBook`].
    pub(crate) fn parse(texts: &[String]) -> Option<Endpoints> {
        let mut addresses = texts.iter().map(|text| text.parse().ok());
        Some(Endpoints {
            peer: addresses.next()??,
            client: addresses.next()??,
            admin: addresses.next().flatten(),
        })
    }

    /// The command that connects `redis-cli` to this server, if the bank needs no TLS or login.
    pub(crate) fn redis_cli(&self) -> String {
        match self.client.host() {
            "127.0.0.1" => format!("redis-cli -p {}", self.client.port()),
            // A shell would take the brackets of an IPv6 address for a pattern.
            host => format!("redis-cli -h {} -p {}", host.trim_matches(['[', ']']), self.client.port()),
        }
    }
}

impl Context {
    /// Creates a context without TLS, in which all optional settings have their defaults.
    pub fn new(
        cluster_id: u128,
        topology: Topology,
        timeouts: Timeouts,
        addresses: BTreeMap<NodeId, Endpoints>,
    ) -> Context {
        Context { cluster_id, topology, timeouts, addresses, ..Context::default() }
    }

    /// All clusters that have addresses: those with which the bank was created, and the added ones.
    pub fn roster(&self) -> Roster {
        let last = self.addresses.keys().rfind(|server| self.lineups.shard_of(**server).is_none());
        let clusters = last.map_or(0, |last| last.0 / self.topology.servers_per_cluster);
        self.topology.roster().with_clusters(clusters).with_lineups(self.lineups.clone())
    }

    /// The clusters with which the bank was created, with their present servers.
    pub fn founding_clusters(&self) -> Roster {
        let lineups = self.lineups.iter().filter(|(shard, _)| shard.0 <= self.topology.clusters);
        self.topology.roster().with_lineups(lineups.map(|(shard, lineup)| (shard, lineup.clone())).collect())
    }

    /// Takes those of `lineups` that are newer than its own, with the addresses of their new
    /// servers. Returns whether there were any.
    pub fn learn(&mut self, lineups: &Lineups) -> bool {
        let mut roster = self.roster();
        if !roster.learn(lineups) {
            return false;
        }

        for (_, lineup) in
            roster.lineups().iter().filter(|(shard, new)| self.lineups.get(*shard) != Some(new))
        {
            // The addresses of older servers may differ from host to host.
            let is_new =
                |server: &NodeId| lineup.joining.contains(server) || !self.addresses.contains_key(server);
            let new = lineup.addresses.iter().filter(|(server, _)| is_new(server));
            let parsed =
                Vec::from_iter(new.filter_map(|(server, at)| Some((*server, Endpoints::parse(at)?))));
            self.addresses.extend(parsed);
        }
        self.addresses.retain(|server, _| roster.has_server(*server));
        self.lineups = roster.lineups().clone();
        true
    }

    /// Takes the addresses that a newer configuration file has for the listed servers.
    pub(crate) fn prefer_addresses(&mut self, addresses: &BTreeMap<NodeId, Endpoints>) {
        let roster = self.roster();
        let listed = addresses.iter().filter(|(server, _)| roster.has_server(**server));
        self.addresses.extend(listed.map(|(server, at)| (*server, at.clone())));
    }

    /// Returns the addresses of `servers` in the form that a lineup stores.
    pub fn address_book(&self, servers: impl IntoIterator<Item = NodeId>) -> AddressBook {
        let texts = |server| Some((server, self.addresses.get(&server)?.texts()));
        servers.into_iter().filter_map(texts).collect()
    }

    /// The hosts of all servers, and their aliases.
    pub(crate) fn host_names(&self) -> impl Iterator<Item = &str> {
        let hosts = self.addresses.values().flat_map(Endpoints::all).map(Address::host);
        hosts.chain(self.aliases.iter().map(String::as_str))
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
        AccountMap::new(&self.topology, self.moved_accounts.clone())
    }

    pub(crate) fn is_preferred_leader(&self, server: NodeId) -> bool {
        self.preferred_leaders.contains(&server)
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

    pub fn security(&self) -> Option<&Arc<Security>> {
        self.security.as_ref()
    }

    /// Presents the certificate of the server or user `me` on later connections.
    pub fn act_as(&mut self, me: CertificateSubject) {
        self.security = self.security().map(|security| Arc::new(security.acting_as(me)));
    }

    /// The first message of a connection to the server `to`.
    pub fn hello(&self, to: NodeId, opener: Opener) -> Hello {
        Hello::new(self.cluster_id, self.topology, self.timeouts, to, opener)
            .with_moved_accounts(self.account_map().moved())
    }
}
