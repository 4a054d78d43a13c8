//! Limits the number of connections to what the process can afford (Q8). Each takes a file
//! descriptor, and a server without free descriptors can neither write its log nor connect to its
//! peers.
//!
//! Every accepted connection begins as a *newcomer*. Newcomers use the places that clients leave
//! free, and some spare ones, and the oldest without a login yields to the next. So every
//! connection gets to say who it is. A server then needs no place. A client takes one with its
//! first request after its login, and is refused if all belong to busy clients.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::base::config::limits::SPARE_CONNECTIONS;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::connections::login::{Login, LoginError};
use crate::transport::connections::{Audience, Conn, ConnectionRole, Conns, ReceivedItem};

/// The connections of one server that need no place: those of its Paxos replica, its gateway, its
/// recoverer and witness, and its probes.
const CONNECTIONS_PER_SERVER: usize = 4;
/// A server reports that it is full for this long after it has refused a client.
const REPORTED_FOR: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Place {
    Newcomer,
    /// The connection has a place, or needs none.
    Taken,
    /// The connection has found no place. It gets none later either, because its later requests
    /// must not take effect without the first (O1).
    Refused,
}

/// The tokens of the accepted connections, including those that are closing, by their places.
pub(super) struct ConnectionLimit {
    max_clients: usize,
    clients: BTreeSet<usize>,
    newcomers: BTreeSet<usize>,
    /// The newcomers at a listener that is only for peers.
    peer_newcomers: BTreeSet<usize>,
    /// The connections of each server, oldest first.
    servers: VecMap<NodeId, VecDeque<usize>>,
    last_refusal: Option<Time>,
    /// The numbers of connections that were refused, and closed for others, since the last report.
    refused: u64,
    closed: u64,
}

impl Default for ConnectionLimit {
    fn default() -> ConnectionLimit {
        ConnectionLimit {
            max_clients: u32::MAX as usize,
            clients: BTreeSet::new(),
            newcomers: BTreeSet::new(),
            peer_newcomers: BTreeSet::new(),
            servers: VecMap::new(),
            last_refusal: None,
            refused: 0,
            closed: 0,
        }
    }
}

impl ConnectionLimit {
    pub(super) fn add_newcomer(&mut self, token: usize, audience: Audience) {
        match audience {
            Audience::Peers => self.peer_newcomers.insert(token),
            Audience::Clients | Audience::Anybody => self.newcomers.insert(token),
        };
    }

    /// Returns the newcomers at a listener for `audience`, if they have taken all of their room.
    fn crowd(&self, audience: Audience) -> Option<&BTreeSet<usize>> {
        let (newcomers, free) = match audience {
            Audience::Peers => (&self.peer_newcomers, 0),
            Audience::Clients | Audience::Anybody => (&self.newcomers, self.max_clients - self.clients.len()),
        };
        (newcomers.len() >= free + SPARE_CONNECTIONS).then_some(newcomers)
    }

    /// Frees the place of a connection.
    pub(super) fn remove(&mut self, token: usize) {
        if !(self.clients.remove(&token)
            || self.newcomers.remove(&token)
            || self.peer_newcomers.remove(&token))
        {
            for tokens in self.servers.values_mut() {
                tokens.retain(|other| *other != token);
            }
        }
    }

    pub(super) fn is_server(&self, token: usize) -> bool {
        ![&self.clients, &self.newcomers, &self.peer_newcomers].iter().any(|tokens| tokens.contains(&token))
    }
}

impl Conns {
    /// Sets the maximum number of clients and operators.
    pub(crate) fn limit_connections(&mut self, connections: usize) {
        self.limit.max_clients = connections;
    }

    /// Records that a connection belongs to `server`. It needs no place, and its output is not
    /// limited with that of clients.
    pub(crate) fn exempt(&mut self, token: usize, server: NodeId) {
        let Some(conn) = self.conns.get_mut(&token).filter(|_| !self.limit.is_server(token)) else { return };
        conn.place = Place::Taken;
        conn.connection.charge_to(Default::default());
        self.limit.remove(token);
        let tokens = self.limit.servers.entry(server).or_default();
        tokens.push_back(token);
        // The server has given that connection up, or it belongs to an earlier process.
        if tokens.len() > CONNECTIONS_PER_SERVER {
            let is_of_paxos =
                self.conns.get(&tokens[0]).is_some_and(|conn| conn.role == ConnectionRole::Peer(server));
            self.limit.newcomers.extend(tokens.remove(usize::from(is_of_paxos)));
        }
    }

    /// Gives a place to a client that has logged in, or needs no login, and lifts the lower limits
    /// on its requests.
    ///
    /// # Errors
    ///
    /// All places belong to busy clients. The next flush closes the connection of a program, which
    /// then tries another server.
    #[inline]
    pub(crate) fn admit(&mut self, token: usize) -> Result<(), LoginError> {
        match self.conns.get(&token).map(|conn| conn.place) {
            None | Some(Place::Taken) => Ok(()),
            Some(Place::Newcomer) => self.give_place(token),
            Some(Place::Refused) => Err(LoginError::Full),
        }
    }

    fn give_place(&mut self, token: usize) -> Result<(), LoginError> {
        let mut has_place = true;
        if let Ok(&Login::Server(server)) = self.login(token) {
            self.exempt(token, server);
        } else if self.limit.clients.len() < self.limit.max_clients || self.close_idle_client() {
            self.limit.remove(token);
            self.limit.clients.insert(token);
        } else {
            has_place = false;
        }
        let conn = self.conns.get_mut(&token).ok_or(LoginError::Closed)?;
        if has_place {
            conn.place = Place::Taken;
            conn.is_admitted = true;
            return Ok(());
        }
        conn.place = Place::Refused;
        if matches!(conn.role, ConnectionRole::Client | ConnectionRole::Caller) {
            self.broken.push((token, std::io::Error::other(LoginError::Full)));
        }
        self.limit.refused += 1;
        self.limit.last_refusal = Some(self.now);
        Err(LoginError::Full)
    }

    /// Whether the next newcomer at a listener for `audience` would displace another connection.
    pub(crate) fn is_crowded(&self, audience: Audience) -> bool {
        self.limit.crowd(audience).is_some()
    }

    /// Makes room for a newcomer at a listener for `audience`.
    pub(super) fn make_room(&mut self, audience: Audience, received: &mut Vec<ReceivedItem>) {
        let Some(newcomers) = self.limit.crowd(audience) else { return };
        let closing = self.draining.keys().find(|token| newcomers.contains(token));
        let is_stranger = |token: &&usize| {
            let conn = self.conns.get(token);
            conn.is_some_and(|conn| conn.unanswered == 0 && matches!(conn.login, None | Some(Login::Missing)))
        };
        // The younger ones have had no time to log in.
        let stranger = newcomers.iter().take(newcomers.len() - SPARE_CONNECTIONS / 2).find(is_stranger);
        let Some(&token) = closing.or(stranger).or(newcomers.first()) else { return };
        // Where nobody has to log in, a pool that opens many connections at once displaces idle
        // clients, and not its own connections.
        let is_equal = |conn: &Conn| conn.is_admitted && self.now.since(conn.active) < self.retry_timeout();
        if audience != Audience::Peers
            && self.conns.get(&token).is_some_and(is_equal)
            && self.close_idle_client()
        {
            return;
        }
        self.limit.closed += 1;
        self.close(token, "it has not logged in, and the limit of connections is reached", received);
    }

    /// The time after which a client retries an unanswered request.
    fn retry_timeout(&self) -> Duration {
        2 * self.context.timeouts.unreachable()
    }

    /// Closes the client that has been idle for longest, and returns whether there was one.
    ///
    /// A RESP or HTTP client is idle if it waits for no reply. A program is idle once it has been
    /// silent for longer than it waits before a retry, and so is any client that has read none of
    /// its replies for that long. An operator is never idle.
    fn close_idle_client(&mut self) -> bool {
        let now = self.now;
        let timeout = self.retry_timeout();
        let is_idle = |conn: &Conn| match conn.role {
            ConnectionRole::Resp | ConnectionRole::Http => {
                let has_undecoded = !conn.awaits_bytes && !conn.connection.pending().is_empty();
                conn.unanswered == 0 && !has_undecoded && !conn.connection.wants_write()
            }
            ConnectionRole::Client | ConnectionRole::Caller => now.since(conn.active) > timeout,
            _ => false,
        };
        let idle_since = |token: &usize| match self.conns.get(token) {
            Some(conn) => (is_idle(conn) || conn.blocked.is_longer_than(now, timeout)).then_some(conn.active),
            None => self.draining.get(token)?.is_idle(now, timeout).then_some(Time::default()),
        };
        let idle = self.limit.clients.iter().filter_map(|token| Some((idle_since(token)?, *token)));
        let Some((_, token)) = idle.min() else { return false };
        self.limit.closed += 1;
        let mut closed = Vec::new();
        self.close(token, "it was idle for longest, and the limit of connections is reached", &mut closed);
        self.unreported.append(&mut closed);
        true
    }

    /// Returns a finding if a client was refused a moment ago.
    pub(crate) fn finding(&self, now: Time) -> Option<Finding> {
        self.limit.last_refusal.filter(|at| now.since(*at) < REPORTED_FOR)?;
        let text = format!(
            "it refuses new clients, because all of its {} connections are busy; spread the clients over more \
             servers, or raise connections under [limits]",
            self.limit.max_clients
        );
        Some(Finding::new(FindingKind::ConnectionsFull, text).unready())
    }

    /// Logs how many connections were refused or closed since the last report.
    pub(super) fn report_limit(&mut self) {
        let refused = std::mem::take(&mut self.limit.refused);
        let closed = std::mem::take(&mut self.limit.closed);
        if refused + closed > 0 {
            log::warn!(
                "the limit of {} connections is reached: {closed} idle ones were closed to make room, and \
                 {refused} new ones were refused; raise connections under [limits]",
                self.limit.max_clients
            );
        }
    }
}
