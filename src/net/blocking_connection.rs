//! A blocking connection to one server, for commands that send a request and wait for the answer.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};

use super::Address;
use crate::base::types::NodeId;
use crate::net::security::certificate::Subject;
use crate::net::security::explain;
use crate::net::security::session::subject;

pub enum Line {
    Plain(TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Line {
    /// Connects to a server. If `address` has TLS settings, the server must prove its name with its
    /// certificate.
    ///
    /// # Errors
    ///
    /// Nobody answers, or one end refuses the other.
    pub fn open(address: &Address, server: NodeId, patience: Duration) -> io::Result<Line> {
        let connect = |found: SocketAddr| {
            let stream = TcpStream::connect_timeout(&found, patience)?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        let stream = address.first(connect)?;
        let Some(security) = address.security() else { return Ok(Line::Plain(stream)) };
        let mut tls = security.dial(server).map_err(io::Error::other)?;
        stream.set_read_timeout(Some(patience))?;
        match tls.complete_io(&mut &stream) {
            Ok(_) => {
                subject(tls.peer_certificates(), Some(&Subject::Server(server)))
                    .map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))?;
                Ok(Line::Encrypted(Box::new(StreamOwned::new(tls, stream))))
            }
            // The server does not use TLS yet, so connect again without it.
            Err(e) if !security.is_required() && is_about_tls(&e) => address.first(connect).map(Line::Plain),
            Err(e) => Err(explained(e)),
        }
    }

    pub fn set_read_timeout(&self, patience: Duration) -> io::Result<()> {
        match self {
            Line::Plain(stream) => stream.set_read_timeout(Some(patience)),
            Line::Encrypted(stream) => stream.sock.set_read_timeout(Some(patience)),
        }
    }
}

/// Whether `error` suggests that the other end was reached, but does not speak TLS.
fn is_about_tls(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionReset, InvalidData, UnexpectedEof};
    matches!(error.kind(), ConnectionReset | InvalidData | UnexpectedEof)
}

/// Replaces a TLS error with a plain explanation. Other errors pass through.
fn explained(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => io::Error::new(io::ErrorKind::PermissionDenied, explain(inner)),
        None => error,
    }
}

impl Read for Line {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Line::Plain(stream) => stream.read(buffer),
            Line::Encrypted(stream) => stream.read(buffer).map_err(explained),
        }
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Line::Plain(stream) => stream.write(bytes),
            Line::Encrypted(stream) => stream.write(bytes).map_err(explained),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Line::Plain(stream) => stream.flush(),
            Line::Encrypted(stream) => stream.flush(),
        }
    }
}
