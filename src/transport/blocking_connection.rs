//! A blocking connection to one server, for commands that send a request and wait for the answer.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};

use crate::base::types::NodeId;
use crate::net::address::Address;
use crate::net::security::certificate::CertificateSubject;
use crate::net::security::session::checked_certificate;
use crate::net::security::{Security, explain};

pub enum BlockingConnection {
    Plain(TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl BlockingConnection {
    /// Connects to a server. With `security`, the server must prove its name with its certificate.
    /// If these settings do not require TLS and the server does not speak it, the connection is
    /// plain.
    ///
    /// # Errors
    ///
    /// Nobody answers, or one end refuses the other.
    pub fn open(
        address: &Address,
        security: Option<&Arc<Security>>,
        server: NodeId,
        timeout: Duration,
    ) -> io::Result<BlockingConnection> {
        let stream = address.connect(timeout)?;
        let Some(security) = security else { return Ok(BlockingConnection::Plain(stream)) };
        let mut tls = security.dial(server).map_err(io::Error::other)?;
        stream.set_read_timeout(Some(timeout))?;
        match tls.complete_io(&mut &stream) {
            Ok(_) => {
                checked_certificate(tls.peer_certificates(), Some(&CertificateSubject::Server(server)))
                    .map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))?;
                Ok(BlockingConnection::Encrypted(Box::new(StreamOwned::new(tls, stream))))
            }
            // The server does not use TLS yet, so connect again without it.
            Err(e) if !security.is_required() && is_about_tls(&e) => {
                address.connect(timeout).map(BlockingConnection::Plain)
            }
            Err(e) => Err(explained(e)),
        }
    }

    pub fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        match self {
            BlockingConnection::Plain(stream) => stream.set_read_timeout(Some(timeout)),
            BlockingConnection::Encrypted(stream) => stream.sock.set_read_timeout(Some(timeout)),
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

impl Read for BlockingConnection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            BlockingConnection::Plain(stream) => stream.read(buffer),
            BlockingConnection::Encrypted(stream) => stream.read(buffer).map_err(explained),
        }
    }
}

impl Write for BlockingConnection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            BlockingConnection::Plain(stream) => stream.write(bytes),
            BlockingConnection::Encrypted(stream) => stream.write(bytes).map_err(explained),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            BlockingConnection::Plain(stream) => stream.flush(),
            BlockingConnection::Encrypted(stream) => stream.flush(),
        }
    }
}
