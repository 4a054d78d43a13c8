//! Addresses of servers: a host, by name or number, and a port.
//!
//! Every connection resolves its host name again, so a server may move. A lookup may take seconds,
//! so event loops use a [`Resolver`], which runs it on a thread of its own.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use mio::Waker;
use parking_lot::Mutex;

use crate::base::os;

/// A `host:port` address, where the host is a name, an IPv4 address, or an IPv6 address in
/// brackets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    text: String,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        let (host, port) = text.rsplit_once(':').unwrap_or_default();
        let is_name = host.len() <= 253
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
            && host.bytes().any(|b| b.is_ascii_alphabetic());
        let address = Address { text: text.into() };
        let is_valid = address.is_literal() || is_name && port.parse::<u16>().is_ok();
        if is_valid {
            Ok(address)
        } else {
            Err(format!("{text:?}: must be an address such as \"10.0.0.1:7001\" or \"bank-1.example:7001\""))
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address { text: address.to_string() }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Address {
    /// Looks up the current socket addresses. This may take seconds.
    ///
    /// # Errors
    ///
    /// The name is unknown, or no name server answers.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let with_address = |e: io::Error| io::Error::new(e.kind(), format!("{self}: {e}"));
        let found: Vec<SocketAddr> = self.text.to_socket_addrs().map_err(with_address)?.collect();
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("{self}: has no address")));
        }
        Ok(found)
    }

    /// Runs `attempt` on each socket address until it succeeds, and otherwise returns the last
    /// error.
    ///
    /// # Errors
    ///
    /// See [`Address::resolve`], and the errors of `attempt`.
    pub fn try_each<T>(&self, attempt: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
        let mut last = Err(io::ErrorKind::NotFound.into());
        for found in self.resolve()? {
            last = attempt(found);
            if last.is_ok() {
                break;
            }
        }
        last
    }

    /// Opens a blocking connection to the first of the host's addresses that accepts one within
    /// `timeout`.
    pub(crate) fn connect(&self, timeout: Duration) -> io::Result<TcpStream> {
        let stream = self.try_each(|found| TcpStream::connect_timeout(&found, timeout))?;
        os::send_without_delay(&stream);
        Ok(stream)
    }

    /// Returns the port. If it is 0, the system chooses one for the listener, and this address does
    /// not show which.
    pub fn port(&self) -> u16 {
        let port = self.text.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        port.expect("an address ends with its port")
    }

    pub(crate) fn host(&self) -> &str {
        self.text.rsplit_once(':').map_or("", |(host, _)| host)
    }

    /// Whether the host is an IP address, which needs no lookup.
    pub(crate) fn is_literal(&self) -> bool {
        self.text.parse::<SocketAddr>().is_ok()
    }

    /// Returns an address with the same port and another `host`, such as the one on which a server
    /// is configured to listen.
    ///
    /// # Errors
    ///
    /// `host` is not a valid host.
    pub(crate) fn with_host(&self, host: &str) -> Result<Address, String> {
        let (_, port) = self.text.rsplit_once(':').unwrap_or_default();
        let text = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        text.parse()
    }
}

/// Whether `host` is one of the usual names of the loopback address. Other names of this machine,
/// such as its host name, do not count.
pub(crate) fn is_local(host: &str) -> bool {
    matches!(host, "127.0.0.1" | "::1" | "[::1]") || host.eq_ignore_ascii_case("localhost")
}

/// Whether only this machine can reach `host`, as far as that is certain without a lookup.
pub(crate) fn is_loopback(host: &str) -> bool {
    is_local(host) || host.trim_matches(['[', ']']).parse().is_ok_and(is_loopback_ip)
}

pub(crate) fn is_loopback_ip(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Whether `hosts` may name different machines.
pub(crate) fn are_several_machines<'a>(hosts: impl IntoIterator<Item = &'a str>) -> bool {
    let mut machines = hosts.into_iter().map(|host| if is_local(host) { "" } else { host });
    machines.next().is_some_and(|first| machines.any(|other| other != first))
}

/// Looks up names without blocking the caller.
pub(crate) struct Resolver {
    /// The addresses that are being looked up, each with its result once there is one.
    lookups: Arc<Mutex<HashMap<String, Option<LookupResult>>>>,
    waker: Arc<Waker>,
}

type LookupResult = io::Result<Vec<SocketAddr>>;

impl Resolver {
    /// Creates a resolver that wakes `waker` whenever a lookup ends.
    pub(crate) fn new(waker: Arc<Waker>) -> Resolver {
        Resolver { lookups: Arc::default(), waker }
    }

    pub(crate) fn waker(&self) -> Arc<Waker> {
        self.waker.clone()
    }

    /// Returns the socket addresses of `address`, or `None` while the lookup runs.
    ///
    /// Each result is returned once. The next call starts a new lookup.
    ///
    /// # Errors
    ///
    /// See [`Address::resolve`]. It also fails if no thread can be started.
    pub(crate) fn resolve(&self, address: &Address) -> Option<LookupResult> {
        if let Ok(literal) = address.text.parse() {
            return Some(Ok(vec![literal]));
        }
        let mut lookups = self.lookups.lock();
        if let Some(answer) = lookups.get_mut(&address.text) {
            let answer = answer.take();
            if answer.is_some() {
                lookups.remove(&address.text);
            }
            return answer;
        }
        lookups.insert(address.text.clone(), None);
        drop(lookups);
        match self.look_up(address) {
            Ok(()) => None,
            Err(e) => Some(Err(e)),
        }
    }

    fn look_up(&self, address: &Address) -> io::Result<()> {
        let lookups = self.lookups.clone();
        let waker = self.waker.clone();
        let name = address.clone();
        let thread = std::thread::Builder::new().name("names".into()).spawn(move || {
            let found = name.resolve();
            lookups.lock().insert(name.text, Some(found));
            // Waking fails only if the event loop is gone, and nobody waits then.
            let _ = waker.wake();
        });
        if let Err(e) = thread {
            self.lookups.lock().remove(&address.text);
            return Err(e);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mio::{Events, Poll, Token};

    use super::*;

    #[test]
    fn hosts_and_ports_are_told_from_anything_else() {
        for good in ["127.0.0.1:1", "[::1]:7001", "bank-1.example:65535", "s_1:0", "localhost:80"] {
            let address: Address = good.parse().expect(good);
            assert_eq!(address.to_string(), good);
            assert!(good.ends_with(&format!(":{}", address.port())), "{good}");
        }
        for bad in
            ["", "localhost", ":80", "a:", "a:65536", "a b:1", "1.2.3:80", "::1:80", "http://a:1", "a:b:1"]
        {
            let text = bad.parse::<Address>().expect_err(bad);
            assert!(text.starts_with(&format!("{bad:?}: must be an address")), "{text}");
        }
        let address: Address = "bank-1:7001".parse().expect("an address");
        assert_eq!(address.with_host("0.0.0.0").map(|a| a.to_string()), Ok("0.0.0.0:7001".into()));
        assert_eq!(address.with_host("::").map(|a| a.to_string()), Ok("[::]:7001".into()));
        assert!(address.with_host("no host").is_err());
        assert_eq!((address.host(), address.is_literal()), ("bank-1", false));
        assert!("[::1]:7001".parse::<Address>().expect("an address").is_literal());
    }

    #[test]
    fn only_addresses_of_the_loopback_interface_count_as_such() {
        for host in ["127.0.0.1", "127.8.0.2", "[::1]", "::1", "[::ffff:127.0.0.1]", "LocalHost"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["0.0.0.0", "[::]", "10.0.0.1", "[::ffff:10.0.0.1]", "localhost.example", "bank-1"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn a_name_is_looked_up_beside_the_loop_and_anew_each_time() {
        let mut poll = Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
        let resolver = Resolver::new(waker);
        let literal: Address = "127.0.0.1:80".parse().expect("an address");
        assert_eq!(resolver.resolve(&literal).map(|r| r.expect("literal").len()), Some(1));
        for (name, known) in
            [("localhost:80", true), ("localhost:80", true), ("no-such-host.invalid:80", false)]
        {
            let name: Address = name.parse().expect("an address");
            // This entry simulates a lookup in progress, however long it takes.
            resolver.lookups.lock().insert(name.text.clone(), None);
            assert!(resolver.resolve(&name).is_none());
            assert_eq!(resolver.lookups.lock().remove(&name.text).map(|answer| answer.is_none()), Some(true));
            assert!(resolver.resolve(&name).is_none());
            let mut events = Events::with_capacity(4);
            while events.is_empty() {
                poll.poll(&mut events, Some(Duration::from_secs(60))).expect("a poll");
            }
            let found = resolver.resolve(&name).expect("it was woken for the answer");
            assert_eq!(found.is_ok(), known, "{found:?}");
        }
    }
}
