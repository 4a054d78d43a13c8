//! Reserves the port of a server while the server is down.
//!
//! The system gives a free port to the next program that asks for any port. A server that lost its
//! port could not start again, and its peers and clients would reach another program, such as a
//! server of another bank.

use std::io;
use std::net::{SocketAddr, TcpListener};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

/// A port of this machine, held by a socket that is bound and never listens.
///
/// Linux then assigns the port to no other socket, and refuses connections to it. A listener that
/// binds the address explicitly can still use it, because both sockets have `SO_REUSEADDR`.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    _socket: TcpListener,
}

impl Port {
    /// Reserves the port `number` on the loopback interface. For 0, the system chooses a port.
    ///
    /// # Errors
    ///
    /// Another socket listens on the port, or ports or file descriptors have run out.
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
