//! Reserves the port of a server while the server is down.
//!
//! The system gives a free port to the next program that asks for any port. A server that lost its
//! port could not start again, and its peers and clients would reach another program, such as a
//! server of another bank.

use std::io;
use std::net::{SocketAddr, TcpListener};

use rustix::net::{bind, sockopt};

use crate::base::os;

/// A port of this machine, held by a socket that is bound and never listens.
///
/// The system then assigns the port to no other socket, and accepts no connection to it. A listener
/// can still bind it on the loopback interface, because both sockets have `SO_REUSEADDR`. macOS
/// allows that only for different addresses, so this socket has the wildcard address.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    _socket: TcpListener,
}

impl Port {
    /// Reserves a port that the system chooses.
    ///
    /// # Errors
    ///
    /// Ports or file descriptors have run out.
    pub fn reserve() -> io::Result<Port> {
        let socket = TcpListener::from(os::tcp_socket()?);
        bind(&socket, &SocketAddr::from(([0; 4], 0)))?;
        // If this came first, the system could choose a port that is in use.
        sockopt::set_socket_reuseaddr(&socket, true)?;
        Ok(Port { address: on_loopback(socket.local_addr()?.port()), _socket: socket })
    }

    /// Whether a server could listen on this port of the loopback interface.
    pub fn is_free(number: u16) -> bool {
        os::tcp_socket().is_ok_and(|socket| {
            sockopt::set_socket_reuseaddr(&socket, true)
                .and_then(|()| bind(&socket, &on_loopback(number)))
                .is_ok()
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn on_loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
