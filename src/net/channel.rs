//! The transport of a connection's bytes: the plain socket, or a TLS session on it.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use mio::net::TcpStream;

use crate::net::security::Security;
use crate::net::security::session::TlsSession;

/// The first byte of a TLS connection. No hello frame, RESP request or HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;

pub(super) enum Channel {
    Plain,
    /// An accepted connection whose first byte will show whether the other end speaks TLS.
    AwaitingFirstByte(Arc<Security>),
    Encrypted(Box<TlsSession>),
}

impl Channel {
    /// Reads bytes into `space`. Returns their number, and whether more may follow without another
    /// event. See [`TlsSession::read`].
    pub(crate) fn read(
        &mut self,
        mut socket: &TcpStream,
        space: &mut [u8],
        distrusts_short_reads: bool,
    ) -> io::Result<(usize, bool)> {
        if let Channel::AwaitingFirstByte(security) = self {
            let mut first = [0];
            if socket.peek(&mut first)? == 0 {
                return Ok((0, false));
            }
            *self = match first {
                [TLS_HANDSHAKE] => {
                    let tls = security.accept().map_err(io::Error::other)?;
                    Channel::Encrypted(Box::new(TlsSession::new(tls, None)))
                }
                _ => Channel::Plain,
            };
        }
        match self {
            Channel::Encrypted(session) => session.read(&mut socket, space, distrusts_short_reads),
            _ => {
                let count = socket.read(space)?;
                Ok((count, count == space.len() || distrusts_short_reads))
            }
        }
    }

    /// Writes `bytes`. Returns the number that were accepted.
    pub(crate) fn write(&mut self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Channel::Encrypted(session) => session.write(&mut socket, bytes),
            _ => socket.write(bytes),
        }
    }

    /// Sends the bytes that were accepted earlier and are still buffered.
    pub(crate) fn flush(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        match self {
            Channel::Encrypted(session) => session.send(&mut socket),
            _ => Ok(()),
        }
    }

    pub(crate) fn wants_write(&self) -> bool {
        matches!(self, Channel::Encrypted(session) if session.wants_write())
    }

    /// Makes the next read try the socket again, because new bytes may have arrived.
    pub(crate) fn expect_input(&mut self) {
        if let Channel::Encrypted(session) = self {
            session.expect_input();
        }
    }

    /// Shuts down the sending direction. Call this once everything has been sent.
    pub(crate) fn end(&mut self, socket: &TcpStream) -> io::Result<()> {
        if let Channel::Encrypted(session) = self {
            session.queue_close_notify();
            // If the socket is full, the other end misses only the TLS `close_notify`.
            match self.flush(socket) {
                Err(e) if e.kind() != ErrorKind::WouldBlock => return Err(e),
                _ => {}
            }
        }
        socket.shutdown(std::net::Shutdown::Write)
    }

    pub(crate) fn session(&self) -> Option<&TlsSession> {
        match self {
            Channel::Encrypted(session) => Some(session),
            _ => None,
        }
    }

    pub(crate) fn release(&mut self) {
        if let Channel::Encrypted(session) = self {
            session.release();
        }
    }
}
