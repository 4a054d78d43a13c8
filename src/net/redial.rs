//! Dials a server for an event loop: resolves its name, picks its next address, encrypts the
//! connection, and backs off after a failure.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::base::codec::Opener;
use crate::base::config::Timeouts;
use crate::base::types::{NodeId, Time};
use crate::net::context::Context;
use crate::net::security::Security;
use crate::net::{BufferLimits, Connection, Resolver};

/// The backoff before a failed connection is retried. It doubles with each failure up to
/// `MAX_REDIAL_BACKOFF`, and starts over once a connection has lasted.
pub(crate) const REDIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_REDIAL_BACKOFF: Duration = Duration::from_millis(80);

/// The time for which the data of a connection may stay unacknowledged before it is closed.
pub(crate) fn delivery_timeout(timeouts: &Timeouts) -> Duration {
    (4 * timeouts.unreachable()).max(Duration::from_secs(5))
}

/// The attempts to connect to one server.
#[derive(Default)]
pub(crate) struct Redial {
    pub retry_at: Time,
    /// The number of dials since a connection lasted. Each counts as a failure until then. It is
    /// capped, because it only sets the backoff.
    pub failures: u32,
    /// The number of attempts since a connection lasted. It selects one of the addresses of a host
    /// name.
    pub attempts: usize,
    /// Whether the next connection is unencrypted, unless TLS is required.
    pub is_plain: bool,
    /// The purpose of the connection, while the server's name is being resolved.
    pub resolving: Option<Opener>,
}

impl Redial {
    /// Starts to connect to `server`, and begins the backoff. Returns `None` during the backoff,
    /// for a server without an address, and while its name is being resolved. In that last case,
    /// the resolver wakes the event loop, which calls this again.
    pub(crate) fn dial(
        &mut self,
        now: Time,
        server: NodeId,
        opener: Opener,
        context: &Context,
        resolver: &mut Resolver,
        limits: BufferLimits,
    ) -> Option<io::Result<(Connection, SocketAddr)>> {
        let address = context.address(server, &opener).filter(|_| self.retry_at <= now)?;
        let found = resolver.resolve(address);
        self.resolving = found.is_none().then_some(opener);
        let connected = self.connect(now, server, context.security(), found?, limits);
        Some(connected.inspect_err(|e| log::debug!("cannot dial {server} at {address}: {e}")))
    }

    fn connect(
        &mut self,
        now: Time,
        server: NodeId,
        security: Option<&Arc<Security>>,
        found: io::Result<Vec<SocketAddr>>,
        limits: BufferLimits,
    ) -> io::Result<(Connection, SocketAddr)> {
        self.retry_at = now + (REDIAL_BACKOFF * (1 << self.failures)).min(MAX_REDIAL_BACKOFF);
        self.failures = (self.failures + 1).min(8);
        let remote = self.next_of(&found?);
        let connection = match security.filter(|security| security.is_required() || !self.is_plain) {
            Some(security) => Connection::connect_encrypted(remote, limits, security, server)?,
            None => Connection::connect(remote, limits)?,
        };
        Ok((connection, remote))
    }

    /// Returns the address to try. The addresses are tried in rotation, beginning with the first,
    /// because resolvers sort them by preference.
    pub(crate) fn next_of(&mut self, found: &[SocketAddr]) -> SocketAddr {
        let address = found[self.attempts % found.len()];
        self.attempts = self.attempts.wrapping_add(1);
        address
    }

    /// Records that the connection is closed. `was_established` says whether TCP ever connected.
    pub(crate) fn record_closed(&mut self, now: Time, connection: &Connection, was_established: bool) {
        // An interrupted TLS handshake suggests a server that does not use TLS yet.
        self.is_plain = was_established && connection.is_handshaking();
        // The connection lasted longer than any backoff.
        if was_established && now.since(self.retry_at) > MAX_REDIAL_BACKOFF {
            self.failures = 0;
            self.attempts = 0;
        }
    }
}
