//! The connections of one event loop, both accepted and dialled (outgoing), and the decoding of
//! their bytes into messages. A connection is identified by its mio token. A *turn* is one
//! iteration of the event loop.
//!
//! A connection that fails is closed and reported, and never stops the loop. The protocol tolerates
//! lost messages: a queued frame may be lost with its connection, and messages to a peer are
//! dropped while its send buffer is full.

mod connection_limit;
pub(crate) mod coordinator_io;
mod dials;
mod draining;
mod http;
mod input_budget;
mod intake;
pub(crate) mod login;
mod output_budget;
pub(crate) mod reach;
mod read;
mod token_list;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Registry, Token, Waker};
use serde::Serialize;

use crate::base::codec::{self, Capabilities, VERSION, kind};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Timeouts, limits};
use crate::base::hash::DenseMap;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::net::client_loop::ClientConnections;
use crate::net::memory::{Charge, OutputMemory};
use crate::net::redial::delivery_timeout;
use crate::net::security::Security;
use crate::net::{BufferLimits, Connection, Resolver, refusals};
use crate::transport::connections::connection_limit::{ConnectionLimit, Place};
use crate::transport::connections::input_budget::{Allowance, InputBudget, ReadSummary};
use crate::transport::connections::intake::ReadQuota;
use crate::transport::connections::login::Login;
use crate::transport::connections::output_budget::{Blocked, ReleaseSchedule};
use crate::transport::connections::token_list::TokenList;

pub use crate::net::context::{Context, Endpoints};
pub use read::ConnectionRole;
pub(crate) use read::{LeaderNote, PeerPing, Received, ReceivedItem};

/// The delivery timeout for clients. It is longer because a client that reads nothing for a while,
/// and so acknowledges nothing, may be healthy.
const CLIENT_DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of unanswered requests on one RESP connection. A connection at this limit is
/// not read.
const PIPELINE: usize = 4096;

/// The maximum number of unanswered requests of a client that has not logged in yet.
const PRE_LOGIN_PIPELINE: usize = 16;

/// Connections without traffic for this long free their buffers.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The limits until the hello is accepted: enough for a hello or a rejection, and no more.
const GREETING: BufferLimits = BufferLimits { frame_bytes: 4096, send_bytes: 64 * 1024 };

/// The kind of connections that a listener accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audience {
    Peers,
    Clients,
    Anybody,
}

/// A connection with its role, login and flow control.
struct Conn {
    connection: Connection,
    role: ConnectionRole,
    established: bool,
    /// Whether [`Received::Established`] has been reported for this dialled connection.
    is_announced: bool,
    /// Whether TLS is optional. If this end has dialled and the handshake fails, the next attempt
    /// is unencrypted.
    may_be_plain: bool,
    audience: Audience,
    /// Whether the client has logged in, or needs no login.
    is_admitted: bool,
    place: Place,
    blocked: Blocked,
    /// Whether the log says that the client does not read its replies.
    is_stall_logged: bool,
    /// The timeouts in the hello of the other end.
    timeouts: Option<Timeouts>,
    /// The newest wire version that the other end has announced, in its hello or since.
    version: u32,
    allowance: Allowance,
    /// Whether the last decoding stopped because it needs more bytes.
    awaits_bytes: bool,
    http: http::IncomingHttpRequest,
    /// The number of RESP or HTTP requests without a reply so far.
    unanswered: usize,
    /// Whether the last RESP request has a password that is not checked yet. Later requests stay in
    /// the receive buffer, where the budget for input covers them (Q5).
    awaits_login: bool,
    /// If set, the connection is not read until the socket has taken all of its replies.
    is_throttled: bool,
    /// If set, the connection is not read until it has fewer unanswered requests than this.
    resumes_below: Option<usize>,
    /// The address of the other end.
    remote: SocketAddr,
    /// The identity of the other end, determined when it is first needed.
    login: Option<Login>,
    /// The time at which bytes were last received or sent.
    active: Time,
    /// Whether no further request is read, and the connection only waits for its last replies. The
    /// other end has closed its side or broken the protocol, or this end has refused its input.
    ended: bool,
    /// Whether the system has reported that the other end has closed its side. Unread requests may
    /// still precede that end.
    has_hung_up: bool,
}

impl Conn {
    /// Gives a client that does not read its replies more time than a peer.
    fn allow_pauses(&mut self) {
        self.connection.set_delivery_timeout(CLIENT_DELIVERY_TIMEOUT);
    }

    /// Whether a client has to read its replies before more of its requests are read, even if its
    /// send buffer has space.
    fn must_read_first(&self) -> bool {
        let has_unsent = self.role.is_client() && self.connection.queued_bytes() > 0;
        has_unsent && (!self.is_admitted || self.connection.charge().is_tight())
    }

    /// Describes the other end, for logs.
    fn name(&self) -> String {
        let remote = self.remote;
        match (&self.login, self.role) {
            (Some(Login::User(name, _)), _) => format!("{name} at {remote}"),
            (_, ConnectionRole::Dialled(server)) => format!("{server} at {remote}"),
            (_, ConnectionRole::Peer(server)) => format!("{server} at {remote} (a peer)"),
            (_, role) => format!("{role:?} at {remote}"),
        }
    }
}

/// The connections of one event loop.
pub(crate) struct Conns {
    pub context: Context,
    /// The capabilities that this end sends to every server that it dials.
    pub capabilities: Capabilities,
    /// The server that owns these connections, if a server does. It names itself when it dials as a
    /// client, so that it needs none of the places for clients (Q8).
    pub owner: Option<NodeId>,
    /// The TLS settings and the users. `None` in a bank without TLS.
    security: Option<Arc<Security>>,
    registry: Registry,
    resolver: Resolver,
    conns: DenseMap<usize, Conn>,
    next_token: usize,
    dials: VecMap<NodeId, dials::Dial>,
    /// Connections that may have unread data.
    ready: TokenList,
    /// `Some` while the requests of users are not read. It has their connections that may have
    /// unread data.
    paused: Option<BTreeSet<usize>>,
    /// The client that is read first in the next turn.
    first_client: usize,
    /// Connections with data to write.
    dirty: TokenList,
    /// The time at which the current turn began.
    now: Time,
    /// The time of the next search for idle connections.
    idle_check_at: Time,
    /// The maximum number of unanswered requests of each Redis client.
    pipeline: usize,
    /// Closed connections whose queued data is still being sent.
    draining: BTreeMap<usize, draining::Draining>,
    /// Connections that the next [`Conns::flush`] closes, with the reasons: a write has failed, a
    /// reply did not fit, or the login is no longer valid.
    broken: Vec<(usize, std::io::Error)>,
    /// The bytes received and sent on all connections since the start.
    bytes: (u64, u64),
    limit: ConnectionLimit,
    input: InputBudget,
    output: OutputMemory,
    releases: ReleaseSchedule,
    /// The ends of connections that the next [`Conns::flush`] reports.
    unreported: Vec<ReceivedItem>,
    /// The number of messages that were dropped because a send buffer was full.
    pub dropped: u64,
}

impl Conns {
    /// Tokens below `first_token` belong to the caller. Tokens are never reused, so a late event
    /// cannot reach a wrong connection. `waker` wakes the loop when a name has been resolved.
    pub(crate) fn new(context: Context, registry: Registry, waker: Arc<Waker>, first_token: usize) -> Conns {
        Conns {
            security: context.security().cloned(),
            context,
            capabilities: Capabilities::up_to_level(HIGHEST_LEVEL),
            owner: None,
            registry,
            resolver: Resolver::new(waker),
            conns: DenseMap::default(),
            next_token: first_token,
            dials: VecMap::new(),
            ready: TokenList::default(),
            paused: None,
            first_client: 0,
            now: Time::default(),
            idle_check_at: Time::default(),
            pipeline: PIPELINE,
            dirty: TokenList::default(),
            draining: BTreeMap::new(),
            broken: Vec::new(),
            bytes: (0, 0),
            limit: ConnectionLimit::default(),
            input: InputBudget::default(),
            output: OutputMemory::default(),
            releases: ReleaseSchedule::default(),
            unreported: Vec::new(),
            dropped: 0,
        }
    }

    /// Creates another set of connections for the same event loop, with tokens from `first_token`
    /// on.
    pub(crate) fn sibling(&self, first_token: usize) -> std::io::Result<Conns> {
        let conns =
            Conns::new(self.context.clone(), self.registry.try_clone()?, self.resolver.waker(), first_token);
        Ok(Conns { owner: self.owner, ..conns })
    }

    /// Returns the bytes received and the bytes sent on all connections since the start.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        self.bytes
    }

    /// Whether a dialled connection has completed its handshake.
    pub(crate) fn is_usable(&self, token: usize) -> bool {
        self.conns.get(&token).is_some_and(|conn| conn.is_announced)
    }

    pub(crate) fn role(&self, token: usize) -> Option<ConnectionRole> {
        self.conns.get(&token).map(|c| c.role)
    }

    /// Describes the other end of a connection, for logs.
    pub(crate) fn name(&self, token: usize) -> String {
        self.conns.get(&token).map_or_else(|| "somebody".into(), Conn::name)
    }

    /// Whether the other end of a connection speaks only wire version 19.
    pub(crate) fn is_of_the_last_release(&self, token: usize) -> bool {
        self.conns.get(&token).is_some_and(|conn| conn.version < VERSION)
    }

    /// The host at the other end of a connection.
    pub(crate) fn host(&self, token: usize) -> Option<std::net::IpAddr> {
        Some(self.conns.get(&token)?.remote.ip())
    }

    /// The timeouts of the other end of an accepted connection, once it has sent its hello.
    pub(crate) fn timeouts(&self, token: usize) -> Option<Timeouts> {
        self.conns.get(&token)?.timeouts
    }

    /// Tells this end's version to the server that has dialled the connection. A gateway of wire
    /// version 19 keeps its windows narrow without it (Q3).
    pub(crate) fn return_capabilities(&mut self, token: usize) {
        let capabilities = self.capabilities;
        self.send(token, kind::CAPABILITIES, &capabilities);
    }

    /// Tells the server or program that has dialled the connection which clusters have changed.
    pub(crate) fn send_lineups(&mut self, token: usize) {
        let is_listener = |conn: &Conn| {
            conn.version >= VERSION
                && matches!(
                    conn.role,
                    ConnectionRole::Peer(_) | ConnectionRole::Client | ConnectionRole::Caller
                )
        };
        if !self.context.lineups.is_empty() && self.conns.get(&token).is_some_and(is_listener) {
            let frame = (self.capabilities, codec::LINEUPS_TAG, self.context.lineups.clone());
            self.send(token, kind::CAPABILITIES, &frame);
        }
    }

    /// Calls [`Conns::send_lineups`] for every connection.
    pub(crate) fn announce_lineups(&mut self) {
        for token in Vec::from_iter(self.conns.keys().copied()) {
            self.send_lineups(token);
        }
    }

    /// The audience of the listener that accepted a connection.
    pub(crate) fn audience(&self, token: usize) -> Option<Audience> {
        self.conns.get(&token).map(|c| c.audience)
    }

    /// Adds an accepted connection. It may stay silent for any time, because libraries connect long
    /// before their first request, and people type slowly. At the [limit](connection_limit),
    /// another connection is closed for it.
    pub(crate) fn add_accepted(
        &mut self,
        now: Time,
        stream: TcpStream,
        remote: SocketAddr,
        audience: Audience,
        received: &mut Vec<ReceivedItem>,
    ) {
        self.now = now;
        self.make_room(audience, received);
        let connection = Connection::accepted(stream, GREETING, self.security.as_ref());
        self.insert(connection, ConnectionRole::Stranger, remote, audience);
    }

    fn insert(
        &mut self,
        mut connection: Connection,
        role: ConnectionRole,
        remote: SocketAddr,
        audience: Audience,
    ) -> Option<usize> {
        let token = self.next_token;
        self.next_token += 1;
        let timeout = delivery_timeout(&self.context.timeouts);
        connection.set_delivery_timeout(timeout);
        if let Err(e) = connection.register(&self.registry, Token(token)) {
            log::warn!("a connection could not be watched: {e}");
            return None;
        }
        let is_required = self.security.as_ref().map(|security| security.is_required());
        let mut conn = Conn {
            connection,
            role,
            established: role == ConnectionRole::Stranger,
            is_announced: false,
            may_be_plain: is_required == Some(false),
            audience,
            is_admitted: is_required != Some(true),
            place: if role == ConnectionRole::Stranger { Place::Newcomer } else { Place::Taken },
            blocked: Blocked::default(),
            is_stall_logged: false,
            timeouts: None,
            version: VERSION,
            allowance: Allowance::Unlimited,
            awaits_bytes: false,
            http: http::IncomingHttpRequest::default(),
            unanswered: 0,
            awaits_login: false,
            is_throttled: false,
            resumes_below: None,
            remote,
            login: None,
            active: self.now,
            ended: false,
            has_hung_up: false,
        };
        if role == ConnectionRole::Stranger {
            conn.set_allowance(Allowance::Small);
            conn.connection.charge_to(self.output.open_account());
            self.limit.add_newcomer(token, audience);
        }
        self.conns.insert(token, conn);
        self.ready.insert(token);
        Some(token)
    }

    /// Assigns `role`, and the limits that go with it, to a connection whose hello is accepted. A
    /// peer has only one connection, so an older one is closed: the peer has given it up, or it
    /// belongs to another process with the peer's name.
    pub(crate) fn assign_role(&mut self, token: usize, role: ConnectionRole) {
        if let ConnectionRole::Peer(server) = role {
            self.dials.entry(server).or_default().sent_without_reply = None;
            self.close_peer(server, "a newer one took its place", &mut Vec::new());
            self.exempt(token, server);
        }
        let Some(conn) = self.conns.get_mut(&token) else { return };
        self.input.take_back(token, conn);
        conn.role = role;
        conn.is_admitted = true;
        let is_server =
            matches!(role, ConnectionRole::Peer(_)) || matches!(conn.login, Some(Login::Server(_)));
        conn.set_allowance(if is_server { Allowance::Unlimited } else { Allowance::Small });
        if matches!(role, ConnectionRole::Client | ConnectionRole::Caller) {
            conn.allow_pauses();
        }
        conn.connection.set_limits(match role {
            ConnectionRole::Peer(_) => BufferLimits {
                frame_bytes: limits::PEER_FRAME_BYTES,
                send_bytes: limits::CLIENT_BUFFER_BYTES,
            },
            _ => BufferLimits {
                frame_bytes: limits::CLIENT_FRAME_BYTES,
                send_bytes: limits::CLIENT_BUFFER_BYTES,
            },
        });
    }

    /// Queues a message. Returns `false`, and queues nothing, if the connection is closed or its
    /// buffer is full.
    pub(crate) fn send<T: Serialize>(&mut self, token: usize, kind: u8, message: &T) -> bool {
        self.send_with(token, kind, |out| codec::encode(message, out))
    }

    /// Like [`Conns::send`], with the payload that `write` appends. `write` is not called if the
    /// buffer is full.
    pub(crate) fn send_with(&mut self, token: usize, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let Some(conn) = self.conns.get_mut(&token) else { return false };
        let queued = conn.connection.queue(kind, write);
        if queued {
            self.dirty.insert(token);
            if let (ConnectionRole::Dialled(server), kind::PEER) = (conn.role, kind) {
                self.dials.entry(server).or_default().record_sent(self.now);
            }
        } else {
            self.dropped += 1;
        }
        queued
    }

    /// Whether the send buffer of a connection has space for replies. This is also true for a
    /// closed connection, whose replies are discarded. Once a full buffer has drained, the next
    /// turn follows at once.
    pub(crate) fn takes_replies(&self, token: usize) -> bool {
        self.conns.get(&token).is_none_or(|conn| !conn.connection.is_full())
    }

    /// The number of bytes in the send buffer of a connection.
    pub(crate) fn queued_bytes(&self, token: usize) -> usize {
        self.conns.get(&token).map_or(0, |conn| conn.connection.queued_bytes())
    }

    /// Returns a charge for replies that are kept for a connection outside of its send buffer.
    pub(crate) fn charge(&self, token: usize) -> Charge {
        self.conns.get(&token).map(|conn| conn.connection.charge().sibling()).unwrap_or_default()
    }

    /// Whether the other end is gone, or has at least closed its side of the connection.
    pub(crate) fn has_hung_up(&self, token: usize) -> bool {
        self.conns.get(&token).is_none_or(|conn| conn.ended || conn.has_hung_up)
    }

    /// Queues `count` replies in RESP or HTTP, encoded in `bytes`. If the send buffer is full, the
    /// next flush closes the connection instead.
    pub(crate) fn reply(&mut self, token: usize, count: usize, bytes: &[u8]) {
        let Some(conn) = self.conns.get_mut(&token) else { return };
        conn.unanswered = conn.unanswered.saturating_sub(count);
        let resumes = conn.resumes_below.take_if(|count| conn.unanswered < *count).is_some();
        if conn.connection.queue_encoded(bytes) {
            self.dirty.insert(token);
        } else {
            // The gateway waits for space, so a client that merely reads slowly does not get here.
            self.broken.push((token, std::io::Error::other("it does not read its replies")));
        }
        if resumes || conn.ended && conn.unanswered == 0 {
            self.ready.insert(token);
        }
    }

    /// Sets how many unanswered requests each Redis client may have, at least one. The server does
    /// not read more until half of them are answered: reading and refusing them would take time
    /// from other clients.
    pub(crate) fn set_pipeline(&mut self, requests: usize) {
        self.pipeline = requests.clamp(1, PIPELINE);
    }

    /// Handles a poll event for one of these connections.
    pub(crate) fn handle_event(&mut self, event: &Event) {
        let Token(token) = event.token();
        if let Some(conn) = self.conns.get_mut(&token) {
            conn.connection.record_event(event);
            conn.has_hung_up |= event.is_read_closed() || event.is_error();
        }
        self.mark_ready(token);
    }

    fn mark_ready(&mut self, token: usize) {
        self.step_draining(token);
        self.ready.insert(token);
        self.dirty.insert(token);
    }

    /// Whether data can be read without waiting for an event.
    pub(crate) fn has_more(&self) -> bool {
        self.ready.any(|token| self.conns.contains_key(token))
    }

    /// Reads one connection. Returns whether more can be read without waiting for an event.
    fn receive_from(
        &mut self,
        token: usize,
        quota: &mut ReadQuota,
        received: &mut Vec<ReceivedItem>,
    ) -> bool {
        let Some(conn) = self.conns.get_mut(&token) else { return false };
        if conn.ended {
            // `reply` marks the connection as ready when all requests are answered.
            if conn.unanswered == 0 {
                self.drain(token, "it sends no more", received);
            }
            return false;
        }
        if let Some(paused) = &mut self.paused
            && conn.role.is_client()
            && !matches!(conn.login, Some(Login::Server(_)))
        {
            paused.insert(token);
            return false;
        }
        // Back-pressure: a client that does not read its replies is not read either, until its
        // buffer drains.
        conn.is_throttled = conn.must_read_first();
        if conn.role.is_client() && conn.connection.is_full() || conn.is_throttled {
            return false;
        }
        if matches!(conn.allowance, Allowance::Waiting { .. }) {
            return false;
        }
        let before = conn.connection.bytes_in();
        let earlier = received.len();
        let was_small = conn.fits_small_buffer();
        let read = read::read(conn, token, quota, received);
        let summary = ReadSummary {
            bytes: conn.connection.bytes_in() - before,
            has_request: received.len() > earlier,
            was_small,
            is_drained: matches!(read, Ok(false)),
        };
        if let ConnectionRole::Dialled(server) = conn.role {
            self.dials.entry(server).or_default().reach.observe(self.now, &received[earlier..]);
        }
        if summary.bytes > 0 {
            self.bytes.0 += summary.bytes;
            conn.active = self.now;
            if let ConnectionRole::Peer(server) = conn.role {
                self.dials.entry(server).or_default().sent_without_reply = None;
            }
        }
        if conn.role == ConnectionRole::Http {
            // Reading may have queued `100 Continue`.
            self.dirty.insert(token);
        }
        let has_more = matches!(read, Ok(true));
        match read {
            Ok(false) if conn.role == ConnectionRole::Http => {
                http::check_deadline(conn, self.now, token, received)
            }
            Ok(_) => {}
            Err(why) if conn.role.is_client() => self.drain(token, &why.to_string(), received),
            Err(read::ReadError::Io(error)) => self.close_failed(token, &error, received),
            Err(why) => self.close(token, &why.to_string(), received),
        }
        self.account_input(token, summary, received);
        has_more
    }

    /// Does periodic work: frees the buffers of idle connections (most are idle most of the time),
    /// looks for slow clients and outdated logins, and logs the effects of the connection limit.
    pub(crate) fn maintain(&mut self, now: Time, received: &mut Vec<ReceivedItem>) {
        self.expire_draining(now);
        if now < self.idle_check_at {
            return;
        }
        self.idle_check_at = now + IDLE_AFTER;
        for (token, conn) in &mut self.conns {
            if now.since(conn.active) >= IDLE_AFTER {
                self.input.shrink(*token, conn);
                conn.connection.release();
            }
            if let Some(warning) = conn.stall_warning(now) {
                refusals::CONNECTIONS.log(warning);
            }
            if conn.http.is_overdue(now) || conn.is_input_overdue(now) {
                self.ready.insert(*token);
            }
        }
        self.expire_waiting_input(received);
        self.end_outdated_logins();
        self.report_limit();
        self.release_memory();
    }

    /// Writes queued data as far as the sockets accept it, and closes the broken connections.
    /// Writable events trigger the remaining writes.
    pub(crate) fn flush(&mut self, received: &mut Vec<ReceivedItem>) {
        self.flush_quietly();
        for (token, error) in std::mem::take(&mut self.broken) {
            self.close_failed(token, &error, received);
        }
        self.limit_output(received);
        received.append(&mut self.unreported);
    }

    /// Like [`Conns::flush`], but closes nothing. Broken connections are remembered for the next
    /// flush, because the system reports a refused connection only once.
    pub(crate) fn flush_quietly(&mut self) {
        for &token in self.dirty.sorted() {
            let Some(conn) = self.conns.get_mut(&token) else { continue };
            let was_full = conn.connection.is_full();
            let before = conn.connection.bytes_out();
            let flushed = conn.blocked.flush(self.now, &mut conn.connection);
            if conn.connection.bytes_out() != before {
                self.bytes.1 += conn.connection.bytes_out() - before;
                conn.active = self.now;
            }
            match flushed {
                Ok(_) if was_full && !conn.connection.is_full() => self.ready.insert(token),
                Ok(true) if conn.is_throttled => {
                    conn.is_throttled = false;
                    self.ready.insert(token);
                }
                Ok(_) => {}
                Err(e) => self.broken.push((token, e)),
            }
        }
        self.dirty.clear();
    }

    /// Closes a connection at once, and adds [`Received::Closed`] to `received`. Queued data is
    /// lost unless the socket accepts it now; [`Conns::drain`] waits for that.
    pub(crate) fn close(&mut self, token: usize, why: &str, received: &mut Vec<ReceivedItem>) {
        self.limit.remove(token);
        self.draining.remove(&token);
        let Some(mut conn) = self.forget(token, why, received) else { return };
        let _ = conn.connection.flush();
    }

    /// Closes the connection on which `peer` sends, and discards its unread data.
    pub(crate) fn close_peer(&mut self, peer: NodeId, why: &str, received: &mut Vec<ReceivedItem>) {
        let of_peer = self.conns.iter().filter(|(_, conn)| conn.role == ConnectionRole::Peer(peer));
        for token in of_peer.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.close(token, why, received);
        }
    }

    /// Closes the connections of clients, and of strangers who may be clients. Also removes their
    /// messages from `received`.
    pub(crate) fn close_clients(&mut self, why: &str, received: &mut Vec<ReceivedItem>) {
        let may_be_client = |role: ConnectionRole| role.is_client() || role == ConnectionRole::Stranger;
        received.retain(|item| !may_be_client(item.role) || matches!(item.received, Received::Closed));

        let clients = self.conns.iter().filter(|(_, conn)| may_be_client(conn.role));
        for token in clients.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.close(token, why, received);
        }
    }

    /// Removes a connection and reports it as closed.
    fn forget(&mut self, token: usize, why: &str, received: &mut Vec<ReceivedItem>) -> Option<Conn> {
        let conn = self.conns.remove(&token)?;
        self.input.take_back(token, &conn);
        match conn.role {
            ConnectionRole::Dialled(server) => {
                let dial = self.dials.entry(server).or_default();
                dial.token = None;
                dial.redial.record_closed(self.now, &conn.connection, conn.established);
                dial.reach.record_end(self.now, conn.established, why);
                log::debug!("connection to {server} closed: {why}");
            }
            _ => log::debug!("the connection with {} is closed: {why}", conn.name()),
        }
        received.push(ReceivedItem { token, role: conn.role, received: Received::Closed });
        Some(conn)
    }

    /// Closes all connections at once and discards their queued data. The connections of operators
    /// stay open: an operator who disconnects the server still needs the answer. The recorded
    /// failures to reach other servers are kept, so that a server which its peers refuse does not
    /// appear ready when it dials them again.
    pub(crate) fn close_all(&mut self, received: &mut Vec<ReceivedItem>) {
        for token in std::mem::take(&mut self.draining).into_keys() {
            self.limit.remove(token);
        }
        let closed: Vec<_> = self.conns.extract_if(|_, conn| conn.role != ConnectionRole::Admin).collect();
        for (token, conn) in closed {
            self.input.take_back(token, &conn);
            self.limit.remove(token);
            received.push(ReceivedItem { token, role: conn.role, received: Received::Closed });
        }
        for (server, dial) in std::mem::take(&mut self.dials) {
            if let Some(reach) = dial.reach.abort(self.now) {
                self.dials.insert(server, dials::Dial { reach, ..dials::Dial::default() });
            }
        }
    }
}

impl ClientConnections for Conns {
    type Item = ReceivedItem;

    fn open(context: Context, registry: Registry, waker: Arc<Waker>, first_token: usize) -> Conns {
        Conns::new(context, registry, waker, first_token)
    }

    fn has_more(&self) -> bool {
        Conns::has_more(self)
    }

    fn handle_event(&mut self, event: &Event) {
        Conns::handle_event(self, event);
    }

    fn begin_turn(&mut self, now: Time, received: &mut Vec<ReceivedItem>) {
        self.dial_resolved(now);
        self.receive(now, received);
    }

    fn end_turn(&mut self, received: &mut Vec<ReceivedItem>) {
        self.flush(received);
    }
}

#[cfg(test)]
mod tests;
