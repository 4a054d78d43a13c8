//! Connections that this end opens, and reopens.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::base::codec::{Opener, kind};
use crate::base::config::limits;
use crate::base::types::{NodeId, Time};
use crate::net::connections::reach::Attempts;
use crate::net::connections::{Audience, Conn, Conns, Endpoints, GREETING, Item, Role};
use crate::net::{Connection, Limits};

/// The pause before a failed connection is retried. It doubles with each failure up to
/// `LONGEST_REDIAL_PAUSE`, and starts over once a connection has lasted.
pub(super) const REDIAL_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_REDIAL_PAUSE: Duration = Duration::from_millis(80);

/// A peer is dialled again if it stays silent for so many election time-outs while at least so many
/// messages are sent to it. A peer with little traffic may have nothing to say.
const SILENT_ELECTIONS: u32 = 8;
const SILENT_MESSAGES: u32 = 8;

#[derive(Default)]
pub(super) struct Dial {
    pub(super) token: Option<usize>,
    pub(super) retry_at: Time,
    /// Failures since a connection lasted, as far as they matter for the pause.
    pub(super) failures: u32,
    /// Attempts since a connection lasted. The count selects one of the addresses of a name.
    pub(super) attempts: usize,
    /// When the first message was sent since this peer was last heard, and how many messages were
    /// sent since.
    pub(super) unheard: Option<(Time, u32)>,
    /// The last process of the server that has asked for a testimony.
    pub(super) process: Option<u64>,
    /// The next connection is not encrypted, unless it has to be.
    pub(super) is_plain: bool,
    /// The purpose of the connection, while the server's name is being resolved.
    pub(super) waits: Option<Opener>,
    pub(super) reach: Attempts,
}

impl Dial {
    /// The address to try. All addresses take turns, and the first comes first, because resolvers
    /// sort by preference.
    pub(super) fn next_of(&mut self, found: &[SocketAddr]) -> SocketAddr {
        let address = found[self.attempts % found.len()];
        self.attempts = self.attempts.wrapping_add(1);
        address
    }

    /// Notes that a message was sent to this peer.
    pub(super) fn sent(&mut self, now: Time) {
        self.unheard.get_or_insert((now, 0)).1 += 1;
    }

    /// Whether at least `messages` were sent since the peer was last heard, the first one longer
    /// than `time` ago.
    fn is_silent(&self, now: Time, messages: u32, time: Duration) -> bool {
        self.unheard.is_some_and(|(since, sent)| sent >= messages && now.since(since) > time)
    }

    /// Notes that the connection is closed. `stood` says whether it was ever established.
    pub(super) fn lost(&mut self, now: Time, stood: bool) {
        self.token = None;
        // The connection lasted longer than any pause.
        if stood && now.since(self.retry_at) > LONGEST_REDIAL_PAUSE {
            self.failures = 0;
            self.attempts = 0;
        }
    }
}

impl Conns {
    /// The connection to `server`. Dials if there is none, unless the last failure is too recent.
    /// Frames may be queued on the connection at once.
    pub(crate) fn dial(&mut self, now: Time, server: NodeId, opener: Opener) -> Option<usize> {
        let dial = self.dials.entry(server).or_default();
        if dial.token.is_some() || dial.retry_at > now {
            return dial.token;
        }
        let address = self.context.address(server, &opener)?;
        dial.reach.begun(now);
        let Some(found) = self.resolver.resolve(address) else {
            dial.waits = Some(opener);
            return None;
        };
        dial.waits = None;
        dial.retry_at = now + (REDIAL_PAUSE * (1 << dial.failures)).min(LONGEST_REDIAL_PAUSE);
        dial.failures = (dial.failures + 1).min(8);
        let limits = match opener {
            Opener::Peer { .. } => {
                Limits { frame_bytes: GREETING.frame_bytes, send_bytes: limits::PEER_BUFFER_BYTES }
            }
            _ => Limits { frame_bytes: limits::CLIENT_FRAME_BYTES, send_bytes: limits::CLIENT_BUFFER_BYTES },
        };
        let security = address.security().filter(|security| security.is_required() || !dial.is_plain);
        let connected = found.map(|found| dial.next_of(&found)).and_then(|found| match security {
            Some(security) => Ok((Connection::connect_encrypted(found, limits, security, server)?, found)),
            None => Ok((Connection::connect(found, limits)?, found)),
        });
        let failed = |e: &std::io::Error| {
            log::debug!("cannot dial {server} at {address}: {e}");
            dial.reach.ended(now, false, &e.to_string());
        };
        let (connection, found) = connected.inspect_err(failed).ok()?;
        let token = self.insert(connection, Role::Dialled(server), found, Audience::Anybody)?;
        let dial = self.dials.entry(server).or_default();
        dial.token = Some(token);
        dial.unheard = None;
        let hello = self.context.hello(server, opener);
        self.send(token, kind::HELLO, &hello);
        let capabilities = self.capabilities;
        self.send(token, kind::CAPABILITIES, &capabilities);
        Some(token)
    }

    /// Closes connections to peers that no longer deliver data, so that they are dialled again.
    ///
    /// TCP retransmits by itself, but it doubles the interval each time (RFC 6298, section 5.5),
    /// and starts at a second when a connection is opened (section 2.1). After a network failure of
    /// some seconds, the connection would stay silent for as long again. A firewall may also drop a
    /// connection without notifying either end.
    pub(crate) fn close_silent_peers(&mut self, now: Time, peers: &[NodeId], received: &mut Vec<Item>) {
        let election = self.context.timeouts.election();
        for peer in peers {
            let Some(dial) = self.dials.get(peer) else { continue };
            let Some((token, conn)) = dial.token.and_then(|t| Some((t, self.conns.get(&t)?))) else {
                continue;
            };
            let why = if !conn.established && now.since(dial.retry_at) > election {
                "the other end does not answer"
            } else if dial.is_silent(now, 1, election)
                && conn.connection.unanswered().is_some_and(|time| time > election)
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

    /// Notes that a process of `server` has been heard. If it is a new one, and the connection to
    /// that server is stuck, it is closed and may be dialled again at once: TCP would retry only
    /// after the server has stopped waiting for its witnesses (W4).
    pub(crate) fn has_started(&mut self, now: Time, server: NodeId, process: u64, received: &mut Vec<Item>) {
        let dial = self.dials.entry(server).or_default();
        if dial.process.replace(process) == Some(process) {
            return;
        }
        let Some((token, conn)) = dial.token.and_then(|t| Some((t, self.conns.get(&t)?))) else { return };
        if !conn.established && now > dial.retry_at || conn.connection.unanswered().is_some() {
            self.abandon(token, "the other end has started again", received);
        }
    }

    /// Lets the next attempt to dial `server` begin at once, because it is said to be up.
    pub(crate) fn end_redial_pause(&mut self, now: Time, server: NodeId) {
        if let Some(dial) = self.dials.get_mut(&server) {
            dial.retry_at = dial.retry_at.min(now);
            dial.failures = 0;
        }
    }

    /// Dials these addresses from now on. A connection that works stays open, so a server remains
    /// in its cluster until it has really moved, and also if its new address is a mistake.
    pub(crate) fn move_to(&mut self, addresses: &BTreeMap<NodeId, Endpoints>, received: &mut Vec<Item>) {
        let before = std::mem::replace(&mut self.context.addresses, addresses.clone());
        for (server, _) in addresses.iter().filter(|(server, now)| before.get(server) != Some(now)) {
            let is_stuck = |conn: &Conn| !conn.established || conn.connection.unanswered().is_some();
            match self.dialled(*server) {
                Some(token) if !self.conns.get(&token).is_some_and(is_stuck) => continue,
                Some(token) => self.abandon(token, "the other end has a new address", received),
                None => {}
            }
            self.dials.entry(*server).and_modify(|dial| dial.reach = Attempts::default());
        }
    }

    /// Closes a connection that this end dialled, and discards what it has not delivered. If the
    /// old hello arrived after that of the next connection, it would close the new one.
    fn abandon(&mut self, token: usize, why: &str, received: &mut Vec<Item>) {
        if let Some(Err(e)) = self.conns.get(&token).map(|conn| conn.connection.forget_undelivered()) {
            log::debug!("what was sent to {} may still arrive: {e}", self.name(token));
        }
        self.close(token, why, received);
    }

    /// Dials the servers whose names have been resolved.
    pub(crate) fn dial_resolved(&mut self, now: Time) {
        let waiting = self.dials.iter().filter_map(|(server, dial)| Some((*server, dial.waits?)));
        for (server, opener) in waiting.collect::<Vec<_>>() {
            self.dial(now, server, opener);
        }
    }

    /// The connection that this end dialled to `server`, if there is one.
    pub(crate) fn dialled(&self, server: NodeId) -> Option<usize> {
        self.dials.get(&server)?.token
    }

    /// When a failed connection to one of `servers` may be retried. Other servers are dialled on
    /// demand.
    pub(crate) fn redial_due(&self, servers: &[NodeId]) -> Option<Time> {
        let dials = servers.iter().filter_map(|s| self.dials.get(s));
        dials.filter(|d| d.token.is_none() && d.waits.is_none()).map(|d| d.retry_at).min()
    }
}
