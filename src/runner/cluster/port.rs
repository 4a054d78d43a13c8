//! Reserves the port of a server while the server is down.
//!
//! The system gives a free port to the next program that asks for any port. A server that lost its
//! port could not start again, and its peers and clients would reach another program, such as a
//! server of another bank.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};

use rustix::net::{Shutdown, bind, shutdown, sockopt};

use crate::base::os;

/// A port of this machine, held by a connection that was accepted on it.
///
/// The system then assigns the port to no other socket, and refuses connections to it. A listener
/// with `SO_REUSEADDR` can still bind it. A socket that is merely bound would not do: macOS lets no
/// listener share its address, and ignores connections to it instead of refusing them.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    _ends: [TcpStream; 2],
}

impl Port {
    /// Reserves a port that the system chooses.
    ///
    /// # Errors
    ///
    /// Ports or file descriptors have run out.
    pub fn reserve() -> io::Result<Port> {
        let listener = TcpListener::bind(on_loopback(0))?;
        let address = listener.local_addr()?;
        let dialled = TcpStream::connect(address)?;
        loop {
            // A program may still be dialling an earlier owner of the port.
            let (accepted, remote) = listener.accept()?;
            if remote == dialled.local_addr()? {
                // A child process that is being spawned may have a copy of the listener.
                let _ = shutdown(&listener, Shutdown::Read);
                return Ok(Port { address, _ends: [dialled, accepted] });
            }
        }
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
