//! Sends admin commands to servers that run as processes, over blocking connections.

use std::fmt;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::codec::{self, Capabilities, Opener, kind};
use crate::base::config::limits;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::NodeId;
use crate::base::vec_map::VecMap;
use crate::net::address::Address;
use crate::net::context::Context;
use crate::net::{FrameReader, encode};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::blocking_connection::BlockingConnection;

/// The timeout for an answer. For `AwaitApplied`, it includes the time to catch up.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for `Status`, `Split` and `Found`, which servers answer without waiting. The caller
/// wants to know at once whether a server is up.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection is reused only for this long after its last report. If the host has vanished
/// meanwhile, a new connection detects that much sooner.
const MAX_IDLE_TIME: Duration = Duration::from_secs(1);

/// Why a command failed. A command to an unreachable server may still have been carried out.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AskError {
    /// No server answers, or the connection broke. The server may be down.
    #[error("{0}")]
    Unreachable(String),
    /// The server refused, one end refused the other's certificate, the answer cannot be decoded,
    /// or the configuration has no address for the server.
    #[error("{0}")]
    Refused(String),
}

/// The setting that a server mentions when it accepts no admin commands. A rejection is sent as
/// text, so this name serves as its error code in all releases.
pub(crate) const ALLOW_ADMIN: &str = "allow_admin";

/// The words with which a server of any release rejects a program of another bank.
const OTHER_BANK: &str = "but has reached a server of the bank";

impl AskError {
    /// Whether the server belongs to another bank than the configuration.
    pub(crate) fn is_of_other_bank(&self) -> bool {
        matches!(self, AskError::Refused(why) if why.contains(OTHER_BANK))
    }

    /// Whether the server accepts no admin commands. It checks that only after it has found that
    /// the configurations agree.
    pub(crate) fn is_admin_disabled(&self) -> bool {
        matches!(self, AskError::Refused(why) if why.contains(ALLOW_ADMIN))
    }
}

/// Returns the error message if `reply` is a RESP error, which a server at its connection limit
/// sends instead of a frame.
fn turned_away(reply: &[u8]) -> Option<String> {
    let line = reply.strip_prefix(b"-ERR ")?.split(|byte| *byte == b'\r').next()?;
    Some(String::from_utf8_lossy(line).into())
}

/// Sends one command to one server, and waits for its report.
pub fn ask(context: &Context, server: NodeId, command: &AdminCommand) -> Result<AdminReport, AskError> {
    AdminConnection::open(context, server, answer_timeout(command))?.ask(command)
}

/// Returns the time that a server may take to answer `command`.
fn answer_timeout(command: &AdminCommand) -> Duration {
    if matches!(command, AdminCommand::Status | AdminCommand::Split(_) | AdminCommand::Found) {
        STATUS_TIMEOUT
    } else {
        ANSWER_TIMEOUT
    }
}

/// A pool of connections for a program that sends many commands in quick succession. In a secured
/// bank, opening a connection takes far longer than a command.
#[derive(Default)]
pub(crate) struct AdminConnections {
    open: VecMap<NodeId, AdminConnection>,
    /// The least time that a server gets for any answer.
    pub min_timeout: Duration,
}

impl AdminConnections {
    /// Like [`ask`], with a pooled connection. The command may be sent twice, so it must be safe to
    /// retry.
    pub(crate) fn ask(
        &mut self,
        context: &Context,
        server: NodeId,
        command: &AdminCommand,
    ) -> Result<AdminReport, AskError> {
        self.open.retain(|_, connection| connection.begun.elapsed() < MAX_IDLE_TIME);
        let timeout = answer_timeout(command).max(self.min_timeout);
        if let Some(mut kept) = self.open.remove(&server) {
            match kept.ask_within(command, timeout) {
                Ok(report) => {
                    self.open.insert(server, kept);
                    return Ok(report);
                }
                Err(e) if kept.begun.elapsed() >= timeout => return Err(e),
                // The server may have restarted.
                Err(_) => {}
            }
        }
        let mut connection = AdminConnection::open(context, server, timeout)?;
        let report = connection.ask(command)?;
        self.open.insert(server, connection);
        Ok(report)
    }
}

/// A connection that carries commands to one server, one after the other.
pub(crate) struct AdminConnection {
    server: NodeId,
    address: Address,
    stream: BlockingConnection,
    reader: FrameReader,
    /// The timeout for each report.
    timeout: Duration,
    /// The time at which the wait for the next report began. For the first report, the wait
    /// includes connecting.
    begun: Instant,
    /// The frames that open the connection. They are sent together with the first command, because
    /// a server that refuses them closes the connection at once.
    greeting: Vec<u8>,
}

impl AdminConnection {
    /// Connects to `server`. Each of its reports may take up to `timeout`.
    pub(crate) fn open(
        context: &Context,
        server: NodeId,
        timeout: Duration,
    ) -> Result<AdminConnection, AskError> {
        AdminConnection::open_as(context, server, Opener::Admin, timeout)
    }

    /// Like [`AdminConnection::open`], in the role of `opener`.
    pub(crate) fn open_as(
        context: &Context,
        server: NodeId,
        opener: Opener,
        timeout: Duration,
    ) -> Result<AdminConnection, AskError> {
        let address = context
            .address(server, &opener)
            .cloned()
            .ok_or_else(|| AskError::Refused(format!("{server} has no address in the configuration")))?;
        let begun = Instant::now();
        let stream =
            BlockingConnection::open(&address, context.security(), server, CONNECT_TIMEOUT.min(timeout));
        let stream = stream.map_err(|e| failed(server, &address, begun, timeout, e))?;
        let mut greeting = Vec::new();
        let hello = context.hello(server, opener);
        encode(kind::HELLO, &mut greeting, |out| codec::encode(&hello, out));
        let capabilities = Capabilities::up_to_level(HIGHEST_LEVEL);
        encode(kind::CAPABILITIES, &mut greeting, |out| codec::encode(&capabilities, out));
        let reader = FrameReader::new();
        Ok(AdminConnection { server, address, stream, reader, timeout, begun, greeting })
    }

    /// Sends a command, and waits for its report. After an error, the connection cannot be used
    /// again.
    pub(crate) fn ask(&mut self, command: &AdminCommand) -> Result<AdminReport, AskError> {
        self.exchange(kind::ADMIN, command, kind::REPORT)
    }

    /// Like [`AdminConnection::ask`], with a timeout that begins now and not at the last report.
    pub(crate) fn ask_within(
        &mut self,
        command: &AdminCommand,
        timeout: Duration,
    ) -> Result<AdminReport, AskError> {
        self.timeout = timeout;
        self.begun = Instant::now();
        self.ask(command)
    }

    /// Sends a command without waiting for its report.
    pub(crate) fn send(&mut self, command: &AdminCommand) -> Result<(), AskError> {
        self.send_frame(kind::ADMIN, command)
    }

    /// Waits up to `timeout` for the next report.
    pub(crate) fn receive_within(&mut self, timeout: Duration) -> Result<AdminReport, AskError> {
        self.timeout = timeout;
        self.begun = Instant::now();
        self.receive_answer(kind::REPORT)
    }

    /// Sends `message` in a frame of `kind`, and waits for the answer in a frame of `answer_kind`.
    pub(crate) fn exchange<T: DeserializeOwned>(
        &mut self,
        kind: u8,
        message: &impl Serialize,
        answer_kind: u8,
    ) -> Result<T, AskError> {
        self.send_frame(kind, message)?;
        let report = self.receive_answer(answer_kind)?;
        self.begun = Instant::now();
        Ok(report)
    }

    fn send_frame(&mut self, kind: u8, message: &impl Serialize) -> Result<(), AskError> {
        let mut frames = std::mem::take(&mut self.greeting);
        encode(kind, &mut frames, |out| codec::encode(message, out));
        self.stream.write_all(&frames).map_err(|e| self.broken(e))
    }

    fn receive_answer<T: DeserializeOwned>(&mut self, expected: u8) -> Result<T, AskError> {
        use AskError::{Refused, Unreachable};
        let limit = limits::PEER_FRAME_BYTES;
        let peer = format!("{} at {}", self.server, self.address);
        let garbled = |e: &dyn fmt::Display| Refused(format!("{peer} sent an invalid reply: {e}"));
        loop {
            if let Some(why) = turned_away(self.reader.pending()) {
                return Err(Unreachable(format!("{peer} turns this connection away: {why}")));
            }
            let frame = self.reader.next_frame(limit).map_err(|e| garbled(&e))?;
            match frame.map(|f| (f.kind, f.payload)) {
                Some((kind, payload)) if kind == expected => {
                    return codec::decode(payload).map_err(|e| garbled(&e));
                }
                Some((kind::REJECT, payload)) => {
                    return Err(Refused(codec::decode_rejection(payload).map_err(|e| garbled(&e))?));
                }
                // A changed bank tells its lineups to every client.
                Some((kind::CAPABILITIES, _)) => continue,
                Some((kind, _)) => return Err(garbled(&format!("a frame of kind {kind}"))),
                None => {}
            }
            let left = self.timeout.saturating_sub(self.begun.elapsed());
            if left.is_zero() {
                return Err(self.broken(io::ErrorKind::TimedOut.into()));
            }
            // macOS calls a reset socket invalid. The read then returns its last bytes, or the
            // cause.
            if let Err(e) = self.stream.set_read_timeout(left)
                && e.kind() != io::ErrorKind::InvalidInput
            {
                return Err(self.broken(e));
            }
            let count = self.stream.read(self.reader.space(limit)).map_err(|e| self.broken(e))?;
            if count == 0 {
                return Err(Unreachable(format!("{peer} closed the connection")));
            }
            self.reader.filled(count);
        }
    }

    fn broken(&self, error: io::Error) -> AskError {
        failed(self.server, &self.address, self.begun, self.timeout, error)
    }
}

/// Returns the error for a server that could not be reached, did not answer in time, or refused the
/// connection.
fn failed(
    server: NodeId,
    address: &Address,
    begun: Instant,
    timeout: Duration,
    error: io::Error,
) -> AskError {
    if error.kind() == io::ErrorKind::PermissionDenied {
        return AskError::Refused(format!("{server} at {address}: {error}"));
    }
    let is_timeout = matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
    AskError::Unreachable(match is_timeout && begun.elapsed() >= timeout {
        true => format!("{server} at {address}: no answer within {} s", timeout.as_secs()),
        false => format!("{server} at {address} does not answer: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::TcpListener;

    use super::*;
    use crate::base::config::{Timeouts, Topology};
    use crate::net::address::Address;

    /// The server closes its first connection after one report, and answers twice on the second.
    #[test]
    fn a_connection_is_kept_and_replaced_when_it_has_ended() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = Address::from(listener.local_addr().expect("an address"));
        let addresses = [(NodeId(1), address.into())].into();
        let topology = Topology::default();
        let timeouts = Timeouts::default();
        let context = Context::new(1, topology, timeouts, addresses);
        let server = std::thread::spawn(move || {
            [&[1][..], &[2, 3]].map(|numbers| {
                let mut stream = listener.accept().expect("a connection").0;
                let mut frames = Vec::new();
                for number in numbers {
                    encode(kind::REPORT, &mut frames, |out| {
                        codec::encode(
                            &crate::transport::wire::frozen_report(AdminReport::Accounts(*number)),
                            out,
                        )
                    });
                }
                stream.write_all(&frames).expect("room for the reports");
                stream.shutdown(std::net::Shutdown::Write).expect("an open connection");
                stream
            })
        });
        let mut connections = AdminConnections::default();
        for expected in 1..=3 {
            let report = connections.ask(&context, NodeId(1), &AdminCommand::Accounts { at_least: 0 });
            assert_matches!(report, Ok(AdminReport::Accounts(number)) if number == expected);
            // However slow the machine is, the connection appears to have just been used.
            for connection in connections.open.values_mut() {
                connection.begun += ANSWER_TIMEOUT;
            }
        }
        server.join().expect("the server has answered");
    }

    /// Status requests have a short timeout of their own, so that a stopped process is reported
    /// soon.
    #[test]
    fn a_server_that_is_silent_is_named_in_time() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = Address::from(listener.local_addr().expect("an address"));
        let addresses = [(NodeId(1), address.into())].into();
        let topology = Topology::default();
        let timeouts = Timeouts::default();
        let context = Context::new(1, topology, timeouts, addresses);
        assert_eq!(answer_timeout(&AdminCommand::Status), Duration::from_secs(5));
        let within = Duration::from_secs(1);
        let asked =
            AdminConnection::open(&context, NodeId(1), within).and_then(|mut c| c.ask(&AdminCommand::Status));
        let error = asked.expect_err("nobody accepts");
        assert_matches!(error, AskError::Unreachable(_), "{error}");
        assert!(error.to_string().ends_with("no answer within 1 s"), "{error}");
    }
}
