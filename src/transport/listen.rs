//! Listens and accepts connections, even when the process has run out of file descriptors.
//!
//! The listener is edge-triggered like every socket: after an event, accept until
//! [`AcceptOutcome::Drained`]. Without a free descriptor, `accept` fails and Linux keeps the
//! connection in its queue. An immediate retry would spin, and no further event announces waiting
//! connections. The caller therefore pauses, and retries on a timer and whenever it closes a
//! connection. Meanwhile [`SpareFd`] lets it reject waiting clients, who would otherwise hang until
//! descriptors are free.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use mio::net::{TcpListener, TcpStream};

/// Binds a listener, and returns it with its address. If `addr` has port 0, that address has the
/// port which the system chose.
///
/// # Errors
///
/// The address does not belong to this machine, or is in use.
pub fn listen(addr: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let bound = TcpListener::bind(addr).and_then(|listener| {
        // mio limits the queue to 128 connections. This raises it to the system's maximum
        // (net.core.somaxconn).
        rustix::net::listen(&listener, i32::MAX)?;
        let local = listener.local_addr()?;
        Ok((listener, local))
    });
    bound.map_err(|error| io::Error::new(error.kind(), format!("cannot listen on {addr}: {error}")))
}

/// Result of one attempt to accept.
#[derive(Debug)]
pub enum AcceptOutcome {
    /// A new connection. Continue to accept.
    Stream(TcpStream, SocketAddr),
    /// One connection was lost before it was accepted. Continue to accept.
    Lost(io::Error),
    /// No connection waits. An event announces the next one.
    Drained,
    /// Descriptors or memory have run out, or the listener is broken. Stop, and retry on a timer.
    Pause(io::Error),
}

/// Accepts one connection, and classifies errors by the caller's next step.
pub fn accept(listener: &TcpListener) -> AcceptOutcome {
    loop {
        match listener.accept() {
            Ok((stream, peer)) => return AcceptOutcome::Stream(stream, peer),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return AcceptOutcome::Drained,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if is_about_one_connection(&error) => return AcceptOutcome::Lost(error),
            // An unknown error may persist, and continuing could spin forever.
            Err(error) => return AcceptOutcome::Pause(error),
        }
    }
}

/// Whether the error concerns one connection only. Linux returns errors that are pending on a new
/// connection from `accept`, see accept(2).
fn is_about_one_connection(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(
            libc::ECONNABORTED
                | libc::ECONNRESET
                | libc::EPERM
                | libc::EPROTO
                | libc::ENOPROTOOPT
                | libc::EOPNOTSUPP
                | libc::ETIMEDOUT
                | libc::ENETDOWN
                | libc::ENETUNREACH
                | libc::EHOSTDOWN
                | libc::EHOSTUNREACH
        )
    )
}

/// A reserved descriptor that allows the server to accept and close one waiting connection at a
/// time.
#[derive(Debug)]
pub struct SpareFd(Option<File>);

impl SpareFd {
    /// Reserves the descriptor. Call this at the start, while descriptors are free.
    pub fn reserve() -> io::Result<SpareFd> {
        Ok(SpareFd(Some(File::open("/dev/null")?)))
    }

    /// Uses the reserved descriptor to accept and close the next waiting connection, then reserves
    /// it again.
    ///
    /// Returns the address of the rejected client, or `None` if none waits. After an error, as when
    /// another thread took the descriptor first, the next call tries again.
    pub fn turn_away(&mut self, listener: &TcpListener) -> io::Result<Option<SocketAddr>> {
        self.0 = None;
        let turned_away = loop {
            match accept(listener) {
                AcceptOutcome::Stream(_, peer) => break Ok(Some(peer)),
                AcceptOutcome::Lost(_) => {}
                AcceptOutcome::Drained => break Ok(None),
                AcceptOutcome::Pause(error) => break Err(error),
            }
        };
        // A failure here leaves the reserve empty until the next call, and the result above still
        // holds.
        self.0 = File::open("/dev/null").ok();
        turned_away
    }
}

#[cfg(test)]
#[cfg(linux_calls)]
mod tests {

    use std::mem::MaybeUninit;
    use std::os::fd::AsRawFd;

    use super::*;

    /// With a short queue, most of a thousand simultaneous clients had to try again after a second.
    #[test]
    fn as_many_may_wait_as_the_system_allows() {
        let (listener, _) = listen(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        let mut info: MaybeUninit<libc::tcp_info> = MaybeUninit::zeroed();
        let mut size = size_of::<libc::tcp_info>() as libc::socklen_t;
        // SAFETY: the socket is open, and the system writes at most `size` bytes. Zeros are valid
        // for the rest.
        let info = unsafe {
            let place = info.as_mut_ptr().cast();
            libc::getsockopt(listener.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, place, &mut size);
            info.assume_init()
        };
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").expect("Linux tells");
        // For a listening socket, this field holds the maximum length of the queue.
        assert_eq!(info.tcpi_sacked.to_string(), allowed.trim());
    }
}
