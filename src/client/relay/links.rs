//! The relay's connections to servers, and the decoding of their answers.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use mio::event::Event;
use mio::{Registry, Token, Waker};
use serde::Serialize;

use crate::base::codec::{self, Capabilities, Opener, kind};
use crate::base::config::Lineups;
use crate::base::config::limits::{CLIENT_BUFFER_BYTES, CLIENT_FRAME_BYTES};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::net::call::CallAnswer;
use crate::net::call::named::{self, Stamped};
use crate::net::client_loop::ClientConnections;
use crate::net::context::Context;
use crate::net::redial::{Redial, delivery_timeout};
use crate::net::{BufferLimits, Connection, Frame, ReadStatus, Resolver, refusals};

const LIMITS: BufferLimits =
    BufferLimits { frame_bytes: CLIENT_FRAME_BYTES, send_bytes: CLIENT_BUFFER_BYTES };

/// One decoded message, or a change of the connection.
pub(super) enum Received {
    /// The connection has completed its handshakes.
    Established,
    CallAnswer(CallAnswer),
    Stamps(Vec<Stamped>),
    /// The lineups that the server knows.
    Lineups(Lineups),
    Reject(String),
    Closed,
}

pub(super) struct ReceivedItem {
    pub token: usize,
    pub server: NodeId,
    pub received: Received,
}

struct Link {
    token: usize,
    server: NodeId,
    remote: SocketAddr,
    connection: Connection,
    is_connected: bool,
    /// Whether [`Received::Established`] has been reported.
    is_announced: bool,
    may_read: bool,
    may_write: bool,
}

impl Link {
    /// Reads and decodes what has arrived. An error ends the connection.
    fn read(&mut self, may_be_plain: bool, received: &mut Vec<ReceivedItem>) -> io::Result<()> {
        let Link { token, server, remote, .. } = *self;
        let mut report = |what| received.push(ReceivedItem { token, server, received: what });
        self.may_read = false;
        self.is_connected = self.connection.finish_connect()?;
        if !self.is_connected {
            return Ok(());
        }
        let status = self.connection.fill();
        let is_handshaking = self.connection.is_handshaking();
        if !is_handshaking && !std::mem::replace(&mut self.is_announced, true) {
            report(Received::Established);
        }
        let warn = |e: &io::Error| {
            refusals::CONNECTIONS.log(format_args!("closing the connection with {server} at {remote}: {e}"))
        };
        while let Some(message) = self.next_message().inspect_err(warn)? {
            report(message);
        }
        // A failed handshake is no rejection if the server may not use TLS yet.
        if let Err(e) = &status
            && e.kind() == ErrorKind::PermissionDenied
            && !(may_be_plain && is_handshaking)
        {
            report(Received::Reject(format!("{server} at {remote}: {e}")));
        }
        match status? {
            ReadStatus::Eof => return Err(io::Error::other("closed by the other end")),
            status => self.may_read = status == ReadStatus::More,
        }
        Ok(())
    }

    fn next_message(&mut self) -> io::Result<Option<Received>> {
        let frame = self.connection.next_frame().map_err(io::Error::other)?;
        let Some(Frame { kind, payload }) = frame else { return Ok(None) };
        let invalid = |why| io::Error::other(format!("a frame of kind {kind} is {why}"));
        let message = match kind {
            kind::CALL_ANSWER => codec::decode(payload).map(Received::CallAnswer),
            kind::STAMPS => {
                Ok(Received::Stamps(named::decode_stamps(payload).ok_or_else(|| invalid("malformed"))?))
            }
            kind::CAPABILITIES => codec::decode_capabilities(payload)
                .map(|(_, lineups)| Received::Lineups(lineups.unwrap_or_default())),
            kind::REJECT => codec::decode_rejection(payload).map(Received::Reject),
            _ => return Err(invalid("not expected here")),
        };
        message.map(Some).map_err(io::Error::other)
    }
}

/// At most one connection to each server. Tokens are never reused, so a late event cannot reach a
/// wrong connection.
pub(super) struct Links {
    pub context: Context,
    registry: Registry,
    resolver: Resolver,
    open: Vec<Link>,
    redials: VecMap<NodeId, Redial>,
    next_token: usize,
    /// The time at which the current turn began.
    now: Time,
}

impl Links {
    /// Returns the token of the connection to `server`, and dials if there is none. Frames may be
    /// queued at once. Returns `None` during the backoff, while the server's name is being
    /// resolved, and if dialling fails at once.
    pub(super) fn dial(&mut self, now: Time, server: NodeId) -> Option<usize> {
        if let Some(link) = self.open.iter().find(|link| link.server == server) {
            return Some(link.token);
        }
        let redial = self.redials.entry(server).or_default();
        let (mut connection, remote) =
            redial.dial(now, server, Opener::Client, &self.context, &mut self.resolver, LIMITS)?.ok()?;
        let failed = |e: &io::Error| log::debug!("cannot poll the connection to {server}: {e}");
        let token = self.next_token;
        self.next_token += 1;
        connection.register(&self.registry, Token(token)).inspect_err(failed).ok()?;
        connection.set_delivery_timeout(delivery_timeout(&self.context.timeouts));
        self.open.push(Link {
            token,
            server,
            remote,
            connection,
            is_connected: false,
            is_announced: false,
            may_read: true,
            may_write: false,
        });
        self.send(token, kind::HELLO, &self.context.hello(server, Opener::Client));
        self.send(token, kind::CAPABILITIES, &Capabilities::up_to_level(HIGHEST_LEVEL));
        Some(token)
    }

    /// Queues a message. Returns `false` if the connection is closed or its buffer is full.
    pub(super) fn send(&mut self, token: usize, kind: u8, message: &impl Serialize) -> bool {
        self.send_with(token, kind, |out| codec::encode(message, out))
    }

    /// Like [`Links::send`], with the payload that `write` appends if there is space.
    pub(super) fn send_with(&mut self, token: usize, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let Some(link) = self.open.iter_mut().find(|link| link.token == token) else { return false };
        link.may_write = true;
        link.connection.queue(kind, write)
    }

    /// Closes the connection to `server` without reporting it.
    pub(super) fn close(&mut self, server: NodeId) {
        self.close_failing(&mut Vec::new(), |link, _| match link.server == server {
            true => Err(io::Error::other("another server is asked")),
            false => Ok(()),
        });
    }

    /// Uses `addresses` for later connections. A connection that works stays open.
    pub(super) fn update_servers(&mut self, context: Context) {
        let addresses = context.addresses.clone();
        let before = std::mem::replace(&mut self.context, context).addresses;
        self.close_failing(&mut Vec::new(), |link, _| {
            let has_moved = before.get(&link.server) != addresses.get(&link.server);
            if has_moved && (!link.is_connected || link.connection.unacknowledged_for().is_some()) {
                link.connection.discard_undelivered_on_close()?;
                return Err(io::Error::other("the other end has a new address"));
            }
            Ok(())
        });
    }

    /// Runs `step` on each connection, and closes those on which it fails.
    fn close_failing(
        &mut self,
        received: &mut Vec<ReceivedItem>,
        step: impl Fn(&mut Link, &mut Vec<ReceivedItem>) -> io::Result<()>,
    ) {
        self.open.retain_mut(|link| {
            let Err(why) = step(link, received) else { return true };
            let Link { token, server, is_connected, .. } = *link;
            log::debug!("connection to {server} closed: {why}");
            self.redials.entry(server).or_default().record_closed(self.now, &link.connection, is_connected);
            let _ = link.connection.flush();
            received.push(ReceivedItem { token, server, received: Received::Closed });
            false
        });
    }
}

impl ClientConnections for Links {
    type Item = ReceivedItem;

    fn open(context: Context, registry: Registry, waker: Arc<Waker>, first_token: usize) -> Links {
        Links {
            context,
            registry,
            resolver: Resolver::new(waker),
            open: Vec::new(),
            redials: VecMap::new(),
            next_token: first_token,
            now: Time::default(),
        }
    }

    fn has_more(&self) -> bool {
        self.open.iter().any(|link| link.may_read)
    }

    fn handle_event(&mut self, event: &Event) {
        if let Some(link) = self.open.iter_mut().find(|link| Token(link.token) == event.token()) {
            link.connection.record_event(event);
            link.may_read = true;
            link.may_write = true;
        }
    }

    fn begin_turn(&mut self, now: Time, received: &mut Vec<ReceivedItem>) {
        self.now = now;
        let resolving = self.redials.iter().filter(|(_, redial)| redial.resolving.is_some());
        for server in Vec::from_iter(resolving.map(|(server, _)| *server)) {
            self.dial(now, server);
        }
        let may_be_plain = self.context.security().is_some_and(|security| !security.is_required());
        self.close_failing(
            received,
            |link, received| if link.may_read { link.read(may_be_plain, received) } else { Ok(()) },
        );
    }

    fn end_turn(&mut self, received: &mut Vec<ReceivedItem>) {
        self.close_failing(received, |link, _| {
            if std::mem::take(&mut link.may_write) {
                let was_full = link.connection.is_full();
                link.connection.flush()?;
                // No event announces this space, so the next turn must not wait.
                link.may_read |= was_full && !link.connection.is_full();
            }
            Ok(())
        });
    }
}
