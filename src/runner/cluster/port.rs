//! Keeps the port of a server for it while it is down.
//!
//! The system gives a free port to the next program that asks for any. A server that lost its port
//! could not start again, and its peers and clients would reach a stranger, such as a server of
//! another bank.

use std::io;
use std::net::{SocketAddr, TcpListener};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

/// A port of this machine, held by a socket that is bound and never listens.
///
/// Linux then chooses the port for nobody else, and refuses connections to it. A listener that
/// names the address can still use it, because both sockets have `SO_REUSEADDR`.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    _socket: TcpListener,
}

impl Port {
    /// Reserves a port of the loopback interface. For 0, the system chooses one.
    ///
    /// # Errors
    ///
    /// Somebody listens there, or ports or file descriptors have run out.
    pub fn reserve(number: u16) -> io::Result<Port> {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(&socket, &SocketAddr::from(([127, 0, 0, 1], number)))?;
        let socket = TcpListener::from(socket);
        Ok(Port { address: socket.local_addr()?, _socket: socket })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}
