//! Limits the number of connections to what the process can afford. Each takes a file descriptor,
//! and a server without free descriptors can neither write its log nor connect to its peers.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::time::Duration;

use mio::net::TcpStream;

use crate::base::types::NodeId;
use crate::gateway::api::decoder::is_http;
use crate::gateway::api::exchange::Exchange;
use crate::gateway::api::problem::Problem;
use crate::gateway::failure::Code;
use crate::net::connections::{Audience, Conn, ConnectionRole, Conns, ReceivedItem};

/// The maximum number of connections at a listener that is only for peers. A cluster has at most
/// eight other servers.
const PEERS: usize = 32;

/// The reply to a refused connection that is not recognised as HTTP. Clients that speak RESP show
/// it; others see a closed connection.
const FULL: &[u8] = b"-ERR max number of clients reached\r\n";

pub(super) struct ConnectionLimit {
    /// The maximum number of accepted connections, excluding peers and witnesses.
    max_connections: usize,
    /// The number of connections refused since the last report. `closed` is the number of idle ones
    /// that were closed.
    refused: u64,
    closed: u64,
}

impl Default for ConnectionLimit {
    fn default() -> ConnectionLimit {
        ConnectionLimit { max_connections: usize::MAX, refused: 0, closed: 0 }
    }
}

impl Conns {
    /// Sets the maximum number of accepted connections that do not belong to servers of the
    /// cluster.
    pub(crate) fn limit_connections(&mut self, connections: usize) {
        self.limit.max_connections = connections;
    }

    /// Exempts from the limit the connection on which `server`, of another cluster, reports as a
    /// witness. Each server has at most one such connection.
    pub(crate) fn exempt_witness(&mut self, token: usize, server: NodeId) {
        if self.conns.get(&token).is_some_and(|conn| conn.witness != Some(server)) {
            for (other, conn) in &mut self.conns {
                conn.witness =
                    if *other == token { Some(server) } else { conn.witness.filter(|s| *s != server) };
            }
        }
    }

    /// Returns whether one more connection for `audience` fits. At the limit, this closes the
    /// connection that has been idle for longest, and returns `false` if none is idle.
    ///
    /// Peers and admin connections are never idle, nor are RESP and HTTP clients that wait for a
    /// reply. Other clients are idle once they have been silent for longer than they wait before a
    /// retry.
    pub(super) fn make_room(&mut self, audience: Audience, received: &mut Vec<ReceivedItem>) -> bool {
        let max_connections = if audience == Audience::Peers { PEERS } else { self.limit.max_connections };
        let is_counted = |conn: &Conn| match conn.role {
            ConnectionRole::Dialled(_) => false,
            ConnectionRole::Client if conn.witness.is_some() => false,
            ConnectionRole::Peer(_) => audience == Audience::Peers && conn.audience == audience,
            _ => (conn.audience == Audience::Peers) == (audience == Audience::Peers),
        };
        let draining = self.draining.len();
        if self.conns.len() + draining < max_connections
            || self.conns.values().filter(|conn| is_counted(conn)).count() + draining < max_connections
        {
            return true;
        }
        // After this time, a client retries an unanswered request.
        let retry_timeout: Duration = 2 * self.context.timeouts.unreachable();
        let is_idle = |conn: &Conn| match conn.role {
            ConnectionRole::Stranger => true,
            ConnectionRole::Resp | ConnectionRole::Http => {
                conn.unanswered == 0 && !conn.connection.wants_write()
            }
            ConnectionRole::Client | ConnectionRole::Caller => self.now.since(conn.active) > retry_timeout,
            ConnectionRole::Peer(_) | ConnectionRole::Admin | ConnectionRole::Dialled(_) => false,
        };
        let idle = self.conns.iter().filter(|(_, conn)| is_counted(conn) && is_idle(conn));
        let longest = idle.min_by_key(|(token, conn)| (conn.active, **token)).map(|(token, _)| *token);
        let Some(token) = longest else { return false };
        self.limit.closed += 1;
        self.close(token, "it was idle for longest, and the limit of connections is reached", received);
        true
    }

    /// Refuses a connection, and sends the client the reason.
    pub(super) fn refuse(&mut self, mut stream: TcpStream) {
        self.limit.refused += 1;
        // Reading what has arrived prevents a reset, which would discard the reply.
        let mut arrived = [0; 4096];
        let count = stream.read(&mut arrived).unwrap_or(0);
        let reply = if is_http(&arrived[..count]) == Some(true) {
            let mut exchange = Exchange::default();
            exchange.mark_last();
            exchange.encode_refusal(Problem::coded(
                Code::Busy,
                "the server has as many connections as it may; try again",
            ))
        } else {
            FULL.to_vec()
        };
        // The buffer of a new socket has space for these few bytes.
        let _ = stream.write(&reply);
        let _ = stream.shutdown(Shutdown::Write);
        let _ = stream.read(&mut arrived);
    }

    /// Logs how many connections were refused or closed since the last report.
    pub(super) fn report_limit(&mut self) {
        let refused = std::mem::take(&mut self.limit.refused);
        let closed = std::mem::take(&mut self.limit.closed);
        if refused + closed > 0 {
            log::warn!(
                "there are {} connections, as many as there may be: {closed} idle ones were closed for newcomers, and \
                 {refused} newcomers turned away",
                self.limit.max_connections
            );
        }
    }
}
