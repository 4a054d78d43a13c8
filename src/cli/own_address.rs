//! Detects when the host name on which a server listens starts to resolve to another address.
//!
//! Other servers and clients resolve the name for each connection, so after the change they cannot
//! find the server. If the new address belongs to this machine, the server exits, and its
//! supervisor restarts it on that address. Otherwise the server keeps running: the name may be
//! wrong, and a DNS mistake must not stop all servers.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};

use crate::base::types::NodeId;
use crate::net::address::Address;

/// The interval between two lookups.
const INTERVAL: Duration = Duration::from_secs(2);

/// An address from the configuration, and the socket address to which it resolved at startup.
pub(super) struct Bound {
    pub address: Address,
    pub socket: SocketAddr,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AddressChange {
    /// The name resolves to this other address, which belongs to this machine.
    Here(IpAddr),
    /// The name resolves only to addresses that are useless to the server: those of other machines,
    /// or loopback addresses in place of a real one. This is the first of them.
    Elsewhere(IpAddr),
}

impl AddressChange {
    fn of(bound: IpAddr, found: &[SocketAddr], is_local: impl Fn(IpAddr) -> bool) -> Option<AddressChange> {
        if found.iter().any(|socket| socket.ip() == bound) {
            return None;
        }
        // Without its name server, a machine may answer for its own name with a loopback address.
        let is_usable = |ip: &IpAddr| (bound.is_loopback() || !ip.is_loopback()) && is_local(*ip);
        match found.iter().map(SocketAddr::ip).find(is_usable) {
            Some(ip) => Some(AddressChange::Here(ip)),
            None => Some(AddressChange::Elsewhere(found.first()?.ip())),
        }
    }
}

/// A handle to the thread that looks the names up. The thread ends when the handle is dropped.
pub(super) struct AddressWatcher {
    _alive: Sender<()>,
    moves: Receiver<String>,
}

impl AddressWatcher {
    /// Watches the addresses in `all` that are host names, and calls `stop` when one of them has
    /// moved to another address of this machine.
    pub(super) fn start(
        server: NodeId,
        mut all: Vec<Bound>,
        stop: impl FnOnce() + Send + 'static,
    ) -> io::Result<AddressWatcher> {
        let (_alive, dropped) = bounded(0);
        let (moved, moves) = bounded(1);
        all.retain(|bound| !bound.address.is_literal());
        if !all.is_empty() {
            std::thread::Builder::new().name(format!("{server} address")).spawn(move || {
                if let Some(why) = await_move(server, &all, &dropped) {
                    log::warn!("{server} stops: {why}");
                    let _ = moved.send(why);
                    stop();
                }
            })?;
        }
        Ok(AddressWatcher { _alive, moves })
    }

    /// Returns a description of the address change that stopped the server, if one did.
    pub(super) fn move_found(&self) -> Option<String> {
        self.moves.try_recv().ok()
    }
}

/// Blocks until a name has moved to another address of this machine, and returns a description of
/// the move. Returns `None` once the server has stopped.
fn await_move(server: NodeId, all: &[Bound], dropped: &Receiver<()>) -> Option<String> {
    let mut logged = vec![None; all.len()];
    while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        for (Bound { address, socket }, logged) in all.iter().zip(&mut logged) {
            let Ok(found) = address.resolve() else { continue };
            let change = AddressChange::of(socket.ip(), &found, |ip| UdpSocket::bind((ip, 0)).is_ok());
            let what = |ip| format!("it listens on {socket}, but {} now resolves to {ip}", address.host());
            match change {
                Some(AddressChange::Here(ip)) => return Some(format!("{}; start it again", what(ip))),
                Some(AddressChange::Elsewhere(ip)) if *logged != change => log::warn!(
                    "{server}: {}, where it cannot listen; correct the name, or move the server",
                    what(ip)
                ),
                _ => {}
            }
            *logged = change;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg_attr(linux_calls, test)]
    fn a_server_ends_only_for_an_address_on_which_it_can_listen() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        let is_local = |address: IpAddr| address.is_loopback() || address == ip("10.0.0.2");
        for (bound, found, expected) in [
            ("10.0.0.1", &["10.0.0.2", "10.0.0.1"][..], None),
            ("10.0.0.1", &["10.9.9.9", "10.0.0.2"], Some(AddressChange::Here(ip("10.0.0.2")))),
            ("10.0.0.1", &["10.9.9.9"], Some(AddressChange::Elsewhere(ip("10.9.9.9")))),
            ("10.0.0.1", &["127.0.1.1"], Some(AddressChange::Elsewhere(ip("127.0.1.1")))),
            ("127.0.0.1", &["127.0.0.2"], Some(AddressChange::Here(ip("127.0.0.2")))),
        ] {
            let found: Vec<SocketAddr> = found.iter().map(|text| SocketAddr::new(ip(text), 7001)).collect();
            assert_eq!(AddressChange::of(ip(bound), &found, is_local), expected);
        }
    }

    #[cfg_attr(linux_calls, test)]
    fn a_name_that_has_moved_stops_the_server() {
        let address = "localhost:7001".parse().expect("an address");
        let bound = Bound { address, socket: SocketAddr::from(([127, 0, 0, 2], 7001)) };
        let (stop, stopped) = bounded(1);
        let watcher =
            AddressWatcher::start(NodeId(1), vec![bound], move || _ = stop.send(())).expect("a thread");
        stopped.recv_timeout(30 * INTERVAL).expect("the name stands for 127.0.0.1");
        let why = watcher.move_found().expect("a reason");
        assert!(why.starts_with("it listens on 127.0.0.2:7001, but localhost now resolves to"), "{why}");
    }
}
