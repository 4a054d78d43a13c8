//! The outgoing connections: this end *dials* them, and dials again when they fail.

use std::io::{self, ErrorKind};
use std::time::Duration;

use crate::base::codec::{Opener, kind};
use crate::base::config::limits;
use crate::base::types::{NodeId, Time};
use crate::net::BufferLimits;
use crate::net::context::Context;
use crate::net::redial::Redial;
use crate::transport::connections::reach::Reachability;
use crate::transport::connections::read::{PING_TAG, SERVER_TAG, UNREACHABLE_TAG};
use crate::transport::connections::{
    Audience, Conn, ConnectionRole, Conns, LeaderNote, PeerPing, ReceivedItem,
};

/// A peer is dialled again if it stays silent for `SILENT_ELECTIONS` election timeouts while at
/// least `SILENT_MESSAGES` messages are sent to it. A peer with little traffic may have nothing to
/// send.
const SILENT_ELECTIONS: u32 = 8;
const SILENT_MESSAGES: u32 = 8;

/// The state of the outgoing connection to one server.
#[derive(Default)]
pub(super) struct Dial {
    pub(super) token: Option<usize>,
    pub(super) redial: Redial,
    /// The messages sent since anything last arrived from this peer: the time of the first one, and
    /// their number.
    pub(super) sent_without_reply: Option<(Time, u32)>,
    /// The id of the server's last process that has requested a witness's report.
    pub(super) process: Option<u64>,
    pub(super) reach: Reachability,
    /// See [`Conns::take_refusal`].
    pub(super) was_refused: bool,
}

impl Dial {
    /// Records that a message was sent to this peer.
    pub(super) fn record_sent(&mut self, now: Time) {
        let (_, count) = self.sent_without_reply.get_or_insert((now, 0));
        *count += 1;
    }

    /// Whether at least `messages` were sent since anything last arrived from the peer, the first
    /// one longer than `time` ago.
    fn is_silent(&self, now: Time, messages: u32, time: Duration) -> bool {
        self.sent_without_reply.is_some_and(|(since, sent)| sent >= messages && now.since(since) > time)
    }
}

impl Conns {
    /// Returns the token of the connection to `server`, and dials if there is none. Frames may be
    /// queued on the connection at once. Returns `None` during the backoff, while the server's name
    /// is being resolved, and if dialling fails at once.
    pub(crate) fn dial(&mut self, now: Time, server: NodeId, opener: Opener) -> Option<usize> {
        let dial = self.dials.entry(server).or_default();
        if dial.token.is_some() || dial.redial.retry_at > now {
            return dial.token;
        }
        self.context.address(server, &opener)?;
        dial.reach.record_attempt(now);
        let limits = match opener {
            Opener::Peer { .. } => BufferLimits {
                frame_bytes: limits::CLIENT_FRAME_BYTES,
                send_bytes: limits::PEER_BUFFER_BYTES,
            },
            _ => BufferLimits {
                frame_bytes: limits::CLIENT_FRAME_BYTES,
                send_bytes: limits::CLIENT_BUFFER_BYTES,
            },
        };
        let connected = dial.redial.dial(now, server, opener, &self.context, &mut self.resolver, limits)?;
        let failed = |e: &io::Error| {
            dial.was_refused |= e.kind() == ErrorKind::ConnectionRefused;
            dial.reach.record_end(now, false, &e.to_string());
        };
        let (connection, found) = connected.inspect_err(failed).ok()?;
        let token = self.insert(connection, ConnectionRole::Dialled(server), found, Audience::Anybody)?;
        let dial = self.dials.entry(server).or_default();
        dial.token = Some(token);
        dial.sent_without_reply = None;
        let hello = self.context.hello(server, opener);
        self.send(token, kind::HELLO, &hello);
        let capabilities = self.capabilities;
        self.send(token, kind::CAPABILITIES, &capabilities);
        if opener == Opener::Client
            && let Some(owner) = self.owner
        {
            self.send(token, kind::CAPABILITIES, &(capabilities, SERVER_TAG, owner));
        }
        Some(token)
    }

    /// Closes a connection after an error of its socket.
    pub(super) fn close_failed(&mut self, token: usize, error: &io::Error, received: &mut Vec<ReceivedItem>) {
        if let Some(ConnectionRole::Dialled(server)) = self.role(token) {
            self.dials.entry(server).or_default().was_refused |= error.kind() == ErrorKind::ConnectionRefused;
        }
        self.close(token, &error.to_string(), received);
    }

    /// Returns whether a dial has found nothing listening at the address of `server` since the last
    /// call.
    pub(crate) fn take_refusal(&mut self, server: NodeId) -> bool {
        self.dials.get_mut(&server).is_some_and(|dial| std::mem::take(&mut dial.was_refused))
    }

    /// Closes connections to peers that no longer deliver data, so that they are dialled again.
    ///
    /// TCP retransmits by itself, but it doubles the interval each time (RFC 6298, section 5.5),
    /// and starts at a second when a connection is opened (section 2.1). After a network failure of
    /// some seconds, the connection would stay silent for as long again. A firewall may also drop a
    /// connection without notifying either end.
    pub(crate) fn close_silent_peers(
        &mut self,
        now: Time,
        peers: &[NodeId],
        election_timeout: impl Fn(NodeId) -> Duration,
        received: &mut Vec<ReceivedItem>,
    ) {
        for peer in peers {
            let Some(dial) = self.dials.get(peer) else { continue };
            let Some(token) = dial.token else { continue };
            let Some(conn) = self.conns.get(&token) else { continue };
            if conn.established && dial.sent_without_reply.is_none() {
                continue;
            }

            let election = election_timeout(*peer);
            let why = if !conn.established && now.since(dial.redial.retry_at) > election {
                "the other end does not answer"
            } else if dial.is_silent(now, 1, election)
                && conn.connection.unacknowledged_for().is_some_and(|time| time > election)
            {
                "the other end does not acknowledge data"
            } else if dial.is_silent(now, SILENT_MESSAGES, SILENT_ELECTIONS * election) {
                "the other end has been silent for too long"
            } else {
                continue;
            };
            self.abandon(token, why, received);
        }
    }

    /// Records that a message has arrived from `process` of `server`. If that process is new, and
    /// the connection to the server is stuck, the connection is closed and may be dialled again at
    /// once. TCP would retry only after the server has stopped waiting for its witnesses (W4).
    pub(crate) fn record_process(
        &mut self,
        now: Time,
        server: NodeId,
        process: u64,
        received: &mut Vec<ReceivedItem>,
    ) {
        let dial = self.dials.entry(server).or_default();
        if dial.process.replace(process) == Some(process) {
            return;
        }
        let Some(token) = dial.token else { return };
        let Some(conn) = self.conns.get(&token) else { return };
        if !conn.established && now > dial.redial.retry_at || conn.connection.unacknowledged_for().is_some() {
            self.abandon(token, "the other end has started again", received);
        }
    }

    /// Tells `peer` whose client addresses this server cannot reach (Q9).
    pub(crate) fn report_unreachable(&mut self, peer: NodeId, servers: &[NodeId]) {
        if let Some(token) = self.dialled(peer) {
            self.send(token, kind::CAPABILITIES, &(self.capabilities, UNREACHABLE_TAG, servers));
        }
    }

    pub(crate) fn send_leader_note(&mut self, peer: NodeId, note: LeaderNote) {
        if let Some(token) = self.dialled(peer) {
            self.send(token, kind::CAPABILITIES, &(self.capabilities, note as u8));
        }
    }

    pub(crate) fn send_peer_ping(&mut self, peer: NodeId, ping: PeerPing) {
        if let Some(token) = self.dialled(peer) {
            self.send(token, kind::CAPABILITIES, &(self.capabilities, PING_TAG, ping));
        }
    }

    /// Ends the backoff for `server`, because it is reported to be up.
    pub(crate) fn end_redial_backoff(&mut self, now: Time, server: NodeId) {
        if let Some(dial) = self.dials.get_mut(&server) {
            dial.redial.retry_at = dial.redial.retry_at.min(now);
            dial.redial.failures = 0;
        }
    }

    /// Uses `addresses` for later connections. A connection that works stays open, so a server
    /// remains in its cluster until it has really moved, and also if its new address is a mistake.
    pub(crate) fn update_servers(&mut self, context: &Context, received: &mut Vec<ReceivedItem>) {
        self.context.lineups = context.lineups.clone();
        let addresses = &context.addresses;
        for server in
            Vec::from_iter(self.dials.keys().copied().filter(|server| !addresses.contains_key(server)))
        {
            if let Some(token) = self.dialled(server) {
                self.close(token, "the other end has left the bank", received);
            }
            self.dials.remove(&server);
        }

        let before = std::mem::replace(&mut self.context.addresses, addresses.clone());
        for (server, _) in addresses.iter().filter(|(server, new)| before.get(server) != Some(new)) {
            let is_stuck = |conn: &Conn| !conn.established || conn.connection.unacknowledged_for().is_some();
            match self.dialled(*server) {
                Some(token) if !self.conns.get(&token).is_some_and(is_stuck) => continue,
                Some(token) => self.abandon(token, "the other end has a new address", received),
                None => {}
            }
            self.dials.entry(*server).and_modify(|dial| dial.reach = Reachability::default());
        }
    }

    /// Closes a connection that this end dialled, and discards its undelivered data. If its hello
    /// arrived after the hello of the next connection, the other end would close the new
    /// connection.
    fn abandon(&mut self, token: usize, why: &str, received: &mut Vec<ReceivedItem>) {
        if let Some(conn) = self.conns.get(&token)
            && let Err(e) = conn.connection.discard_undelivered_on_close()
        {
            log::debug!("what was sent to {} may still arrive: {e}", self.name(token));
        }
        self.close(token, why, received);
    }

    /// Dials the servers whose names have been resolved.
    pub(crate) fn dial_resolved(&mut self, now: Time) {
        if self.dials.values().all(|dial| dial.redial.resolving.is_none()) {
            return;
        }
        let waiting = self.dials.iter().filter_map(|(server, dial)| Some((*server, dial.redial.resolving?)));
        for (server, opener) in waiting.collect::<Vec<_>>() {
            self.dial(now, server, opener);
        }
    }

    /// The token of the connection that this end dialled to `server`, if there is one.
    pub(crate) fn dialled(&self, server: NodeId) -> Option<usize> {
        self.dials.get(&server)?.token
    }

    /// Whether a connection to `server` is open, and has been reported as established.
    pub(crate) fn has_announced(&self, server: NodeId) -> bool {
        self.dialled(server).and_then(|token| self.conns.get(&token)).is_some_and(|conn| conn.is_announced)
    }

    /// Returns the earliest time at which a failed connection to one of `servers` may be retried.
    /// Other servers are dialled on demand.
    pub(crate) fn redial_due(&self, servers: &[NodeId]) -> Option<Time> {
        let dials = servers.iter().filter_map(|s| self.dials.get(s));
        dials.filter(|d| d.token.is_none() && d.redial.resolving.is_none()).map(|d| d.redial.retry_at).min()
    }
}
