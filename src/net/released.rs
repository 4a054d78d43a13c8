//! The released forms of an address and a context. Only the public API uses them.
//!
//! Programs take a [`Context`] and its [`Endpoints`] apart and build them again, so neither can get
//! another field. All other settings therefore travel in one opaque field of each [`Address`], and
//! only this module reads it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use crate::base::config::{AccountMap, Placement, Roster, Timeouts, Topology};
use crate::base::types::NodeId;
use crate::net::security::Security;
use crate::net::{address, context};

/// A `host:port` address, where the host is a name, an IPv4 address, or an IPv6 address in
/// brackets. An address from a configuration file keeps the other settings of that file, such as
/// TLS. Comparisons and hashes ignore them.
#[derive(Clone)]
pub struct Address {
    inner: address::Address,
    /// The context that this address was taken from, for the settings that [`Context`] lacks.
    origin: Option<Arc<context::Context>>,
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

/// The description of a bank, and the addresses of its servers.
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

impl Context {
    pub(crate) fn from_inner(inner: context::Context) -> Context {
        let inner = Arc::new(inner);
        let with_origin = |at: &address::Address| Address { inner: at.clone(), origin: Some(inner.clone()) };
        let endpoints = |at: &context::Endpoints| Endpoints {
            peer: with_origin(&at.peer),
            client: with_origin(&at.client),
            admin: at.admin.clone().map(Address::plain),
        };

        Context {
            cluster_id: inner.cluster_id,
            topology: inner.topology,
            timeouts: inner.timeouts,
            addresses: inner.addresses.iter().map(|(server, at)| (*server, endpoints(at))).collect(),
        }
    }

    /// Combines the fields, which a program may have changed, with the settings of the first client
    /// address that has any.
    pub(crate) fn to_inner(&self) -> context::Context {
        let origin = self.addresses.values().find_map(|at| at.client.origin.as_deref());
        let endpoints = |at: &Endpoints| context::Endpoints {
            peer: at.peer.inner.clone(),
            client: at.client.inner.clone(),
            admin: at.admin.as_ref().map(|admin| admin.inner.clone()),
        };

        context::Context {
            cluster_id: self.cluster_id,
            topology: self.topology,
            timeouts: self.timeouts,
            addresses: self.addresses.iter().map(|(server, at)| (*server, endpoints(at))).collect(),
            // A program may have secured only some addresses, and none of those may lose its TLS.
            security: self.security().cloned(),
            ..origin.cloned().unwrap_or_default()
        }
    }

    /// All clusters that have addresses: those with which the bank was created, and the added ones.
    pub fn roster(&self) -> Roster {
        self.to_inner().roster()
    }

    pub fn placement(&self) -> Placement {
        self.topology.placement()
    }

    /// The shards of the numbered accounts.
    pub fn account_map(&self) -> AccountMap {
        self.to_inner().account_map()
    }

    /// The URL of a server's console; `None` if the server has no HTTP pages.
    pub fn console(&self, server: NodeId) -> Option<String> {
        self.to_inner().console(server)
    }

    /// The TLS settings for connections with the servers; `None` if they are not encrypted.
    pub fn security(&self) -> Option<&Arc<Security>> {
        self.addresses.values().find_map(|at| at.client.security())
    }

    /// Applies `security` to all connections with the servers.
    pub fn secure(&mut self, security: &Arc<Security>) {
        for endpoints in self.addresses.values_mut() {
            endpoints.peer.secure(security.clone());
            endpoints.client.secure(security.clone());
        }
    }
}

impl From<Address> for Endpoints {
    fn from(address: Address) -> Endpoints {
        Endpoints { peer: address.clone(), client: address, admin: None }
    }
}

impl Address {
    fn plain(inner: address::Address) -> Address {
        Address { inner, origin: None }
    }

    /// The TLS settings for this address, or `None` for plain connections.
    pub fn security(&self) -> Option<&Arc<Security>> {
        self.origin.as_ref()?.security()
    }

    /// Sets the TLS settings for this address.
    pub fn secure(&mut self, security: Arc<Security>) {
        Arc::make_mut(self.origin.get_or_insert_default()).security = Some(security);
    }

    /// Looks up the current socket addresses. This may take seconds.
    ///
    /// # Errors
    ///
    /// The name is unknown, or no name server answers.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve()
    }

    /// Runs `attempt` on each socket address until it succeeds, and otherwise returns the last
    /// error.
    ///
    /// # Errors
    ///
    /// See [`Address::resolve`], and the errors of `attempt`.
    pub fn try_each<T>(&self, attempt: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
        self.inner.try_each(attempt)
    }

    pub fn port(&self) -> u16 {
        self.inner.port()
    }
}

impl PartialEq for Address {
    fn eq(&self, other: &Address) -> bool {
        self.inner == other.inner
    }
}

impl Eq for Address {}

impl PartialOrd for Address {
    fn partial_cmp(&self, other: &Address) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Address {
    fn cmp(&self, other: &Address) -> Ordering {
        self.inner.cmp(&other.inner)
    }
}

impl Hash for Address {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.inner.hash(state);
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        text.parse().map(Address::plain)
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address::plain(address.into())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.inner, f)
    }
}
