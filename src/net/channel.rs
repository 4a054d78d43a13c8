//! What carries the bytes of a connection: the socket itself, or its encryption.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use mio::net::TcpStream;

use crate::net::security::Security;
use crate::net::security::session::Session;

/// The first byte of a TLS connection. Neither frames nor RESP begin with it.
const TLS_HANDSHAKE: u8 = 22;

pub(super) enum Channel {
    Plain,
    /// The first byte of the other end tells whether it speaks TLS.
    Undecided(Arc<Security>),
    Encrypted(Box<Session>),
}

impl Channel {
    /// Reads bytes. Returns how many, and whether more may follow without another event. See
    /// [`Session::read`].
    pub(crate) fn read(
        &mut self,
        mut socket: &TcpStream,
        space: &mut [u8],
        is_thorough: bool,
    ) -> io::Result<(usize, bool)> {
        if let Channel::Undecided(security) = self {
            let mut first = [0];
            if socket.peek(&mut first)? == 0 {
                return Ok((0, false));
            }
            *self = match first {
                [TLS_HANDSHAKE] => {
                    let tls = security.accept().map_err(io::Error::other)?;
                    Channel::Encrypted(Box::new(Session::new(tls, None)))
                }
                _ => Channel::Plain,
            };
        }
        match self {
            Channel::Encrypted(session) => session.read(&mut socket, space, is_thorough),
            _ => {
                let count = socket.read(space)?;
                Ok((count, count == space.len() || is_thorough))
            }
        }
    }

    /// Writes bytes. Returns how many were taken.
    pub(crate) fn write(&mut self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Channel::Encrypted(session) => session.write(&mut socket, bytes),
            _ => socket.write(bytes),
        }
    }

    /// Sends the bytes that were taken earlier and have not left yet.
    pub(crate) fn flush(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        match self {
            Channel::Encrypted(session) => session.send(&mut socket),
            _ => Ok(()),
        }
    }

    pub(crate) fn wants_write(&self) -> bool {
        matches!(self, Channel::Encrypted(session) if session.wants_write())
    }

    /// Notes that an event may have announced new bytes.
    pub(crate) fn look_again(&mut self) {
        if let Channel::Encrypted(session) = self {
            session.look_again();
        }
    }

    /// Ends the stream in this direction, once everything has left.
    pub(crate) fn end(&mut self, socket: &TcpStream) -> io::Result<()> {
        if let Channel::Encrypted(session) = self {
            session.say_farewell();
            // If the socket takes no more, the other end misses only the farewell.
            match self.flush(socket) {
                Err(e) if e.kind() != ErrorKind::WouldBlock => return Err(e),
                _ => {}
            }
        }
        socket.shutdown(std::net::Shutdown::Write)
    }

    pub(crate) fn session(&self) -> Option<&Session> {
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
