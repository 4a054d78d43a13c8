//! Accepts connections, either at one listener for everybody, or at one listener for the servers of
//! the cluster and another one for clients.

use std::io;
use std::time::Duration;

use mio::net::TcpListener;
use mio::{Interest, Registry, Token};
use rustix::net::{Shutdown, shutdown};

use crate::base::types::{NodeId, Time};
use crate::transport::connections::{Audience, Conns, ReceivedItem};
use crate::transport::listen::{AcceptOutcome, SpareFd, accept};

/// The time to wait before accepting again after the process has run out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The time between two waiting connections that each displace another one. Otherwise the last of
/// a burst would displace the first before those are read (Q8).
const CROWDED_PAUSE: Duration = Duration::from_millis(3);

/// The maximum number of connections that one listener accepts in one turn.
const MAX_ACCEPTS_PER_TURN: usize = 64;

/// More connections than wait at one listener. The bound keeps a flood from holding up the loop.
const MAX_BACKLOG: usize = 1 << 17;

struct Listener {
    token: Token,
    socket: TcpListener,
    audience: Audience,
    /// The time of the next attempt to accept; `None` while no connection is waiting.
    accept_at: Option<Time>,
}

/// The listeners of one server.
pub(crate) struct Listeners {
    all: Vec<Listener>,
    spare: SpareFd,
    /// Whether the process is out of file descriptors, and a warning has been logged.
    is_out_of_fds: bool,
}

impl Listeners {
    /// Registers each socket under one of `tokens`.
    ///
    /// # Errors
    ///
    /// Fails if no file descriptor is left, or a socket cannot be registered.
    pub(crate) fn open(
        registry: &Registry,
        tokens: impl IntoIterator<Item = Token>,
        sockets: Vec<(TcpListener, Audience)>,
        now: Time,
    ) -> io::Result<Listeners> {
        let mut all = Vec::new();
        for (token, (mut socket, audience)) in tokens.into_iter().zip(sockets) {
            registry.register(&mut socket, token, Interest::READABLE)?;
            all.push(Listener { token, socket, audience, accept_at: Some(now) });
        }
        Ok(Listeners { all, spare: SpareFd::reserve()?, is_out_of_fds: false })
    }

    /// Stops listening. The system refuses connections that were not accepted yet.
    pub(crate) fn close(&mut self) {
        self.all.clear();
    }

    /// Closes the connections that wait to be accepted, without reading them.
    pub(crate) fn turn_away_waiting(&mut self) {
        for listener in &self.all {
            listener.turn_away(&mut self.spare, MAX_BACKLOG);
        }
    }

    /// Handles a readiness event of the listener with this token.
    pub(crate) fn wake(&mut self, token: Token, now: Time) {
        for listener in self.all.iter_mut().filter(|listener| listener.token == token) {
            listener.accept_at = Some(now);
        }
    }

    /// Returns the time at which [`Listeners::accept`] should be called next, or `None` to wait for
    /// an event.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.all.iter().filter_map(|listener| listener.accept_at).min()
    }

    /// Accepts waiting connections and hands them to `conns`.
    pub(crate) fn accept(
        &mut self,
        me: NodeId,
        now: Time,
        conns: &mut Conns,
        received: &mut Vec<ReceivedItem>,
    ) {
        for listener in self.all.iter_mut().filter(|listener| listener.accept_at.is_some_and(|at| at <= now))
        {
            match listener.accept(now, conns, received) {
                Ok(next) => listener.accept_at = next,
                Err(e) => {
                    if !std::mem::replace(&mut self.is_out_of_fds, true) {
                        log::warn!("{me} is out of file descriptors and refuses new connections: {e}");
                    }
                    listener.turn_away(&mut self.spare, MAX_ACCEPTS_PER_TURN);
                    listener.accept_at = Some(now + ACCEPT_BACKOFF);
                }
            }
        }
        self.is_out_of_fds &= self.all.iter().any(|listener| listener.accept_at.is_some());
    }
}

impl Drop for Listener {
    /// Frees the address at once on Linux. Closing the socket is not enough, because a child
    /// process that is being spawned holds a copy of it until its `exec`.
    fn drop(&mut self) {
        let _ = shutdown(&self.socket, Shutdown::Read);
    }
}

impl Listener {
    /// Closes up to `limit` waiting connections, even if the process is out of file descriptors.
    fn turn_away(&self, spare: &mut SpareFd, limit: usize) {
        for _ in 0..limit {
            match spare.turn_away(&self.socket) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(e) => {
                    log::debug!("a connection could not be refused: {e}");
                    break;
                }
            }
        }
    }

    /// Accepts up to [`MAX_ACCEPTS_PER_TURN`] connections. Returns the time at which to continue if
    /// more may be waiting.
    ///
    /// # Errors
    ///
    /// Fails if the process is out of file descriptors.
    fn accept(
        &self,
        now: Time,
        conns: &mut Conns,
        received: &mut Vec<ReceivedItem>,
    ) -> io::Result<Option<Time>> {
        for _ in 0..MAX_ACCEPTS_PER_TURN {
            match accept(&self.socket) {
                AcceptOutcome::Stream(stream, remote) => {
                    conns.add_accepted(now, stream, remote, self.audience, received);
                    if conns.is_crowded(self.audience) {
                        return Ok(Some(now + CROWDED_PAUSE));
                    }
                }
                AcceptOutcome::Lost(e) => log::debug!("a connection was lost before it was accepted: {e}"),
                AcceptOutcome::Drained => return Ok(None),
                AcceptOutcome::Pause(e) => return Err(e),
            }
        }
        Ok(Some(now))
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;
    use crate::transport::listen;

    #[cfg_attr(linux_calls, test)]
    fn a_copy_of_a_closed_listener_does_not_occupy_its_address() {
        let (socket, address) = listen(([127, 0, 0, 1], 0).into()).expect("a port");
        // This keeps the port from other tests.
        let _connection = std::net::TcpStream::connect(address).expect("it listens");
        let _accepted = std::iter::repeat_with(|| socket.accept()).find_map(Result::ok);
        let _copy = socket.as_fd().try_clone_to_owned().expect("a descriptor");
        drop(Listener { token: Token(0), socket, audience: Audience::Anybody, accept_at: None });
        listen(address).expect("the address is free");
    }
}
