//! A non-blocking TCP connection with two bounded buffers.
//!
//! **Edge-triggered events.** mio reports once that a socket *became* readable or writable. This
//! file therefore keeps two rules:
//!
//! * Reading continues until nothing is left, or tells the caller to come back
//!   ([`ReadStatus::More`]).
//! * Writing continues until everything is sent or the system returns `WouldBlock`.
//!
//! A short read (one that does not fill its buffer) has taken everything, and later bytes cause
//! another event. Stopping there saves half of all reads, namely those that would only return
//! `WouldBlock`. A short read may miss the end of the stream, which can follow its bytes without
//! another event. The caller therefore passes each event to [`Connection::record_event`]. After an
//! event that reports the end, reading continues until it finds the end. TCP urgent data needs the
//! same treatment, because a read stops there although more bytes follow.
//!
//! **Interest** covers both directions and urgent data, and is registered once.
//! [`Connection::flush`] leaves bytes unsent only after `WouldBlock`, so an event always announces
//! new space. While no write is blocked, the kernel does not wake the process for a writable
//! socket. This needs no system call to change the interest, and no state that could disagree with
//! the poll.
//!
//! **Spurious events** are harmless: every operation may be called at any time.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Registry, Token};
use rustix::net::sockopt;

use super::ShrinkPolicy;
use super::frame::{self, Frame, FrameError, FrameReader};
use super::memory::Charge;
use crate::base::os;
use crate::base::types::NodeId;
use crate::net::security::Security;
use crate::net::security::certificate::{Certificate, CertificateSubject};
use crate::net::security::session::TlsSession;

/// Limits on the memory that one connection can use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BufferLimits {
    /// Largest frame accepted from the peer, in bytes of kind and payload.
    pub frame_bytes: usize,
    /// A send buffer with at least this many bytes accepts no more frames. It accepts the frame
    /// that crosses the limit, so even a frame larger than the limit can be sent. The buffer holds
    /// at most this many bytes plus one frame.
    pub send_bytes: usize,
}

/// Why [`Connection::fill`] stopped reading.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadStatus {
    /// All bytes that had arrived were read. An event announces the next ones.
    Drained,
    /// The budget of one call or the buffer is exhausted, and no event announces the remaining
    /// bytes. Take the frames, serve the other connections, and call again without waiting.
    More,
    /// The peer sends no more. Take the remaining complete frames, then close.
    Eof,
}

/// A connection to a server or a client, either outgoing or accepted.
pub struct Connection {
    stream: TcpStream,
    channel: Channel,
    connecting: bool,
    /// Whether an event has reported that bytes may remain after a short read.
    distrusts_short_reads: bool,
    limits: BufferLimits,
    received: FrameReader,
    /// A limit on the size of the receive buffer, lower than the one that `limits` implies.
    input_limit: Option<usize>,
    /// Encoded frames. The bytes before `written` have been sent. A short write only advances
    /// `written`.
    outgoing: Vec<u8>,
    written: usize,
    /// Follows the capacity of `outgoing`.
    charge: Charge,
    shrink_policy: ShrinkPolicy,
    bytes_in: u64,
    bytes_out: u64,
}

impl Connection {
    /// Maximum bytes that one call of [`fill`](Self::fill) reads, so that a busy connection cannot
    /// starve the others.
    pub const READ_BUDGET: usize = 256 * 1024;

    /// Starts to connect. The connection can be registered and accepts frames at once. After the
    /// event that reports the outcome, `fill`, `flush` or [`finish_connect`](Self::finish_connect)
    /// returns it.
    pub fn connect(addr: SocketAddr, limits: BufferLimits) -> io::Result<Connection> {
        Ok(Connection::new(TcpStream::connect(addr)?, limits, Channel::Plain, true))
    }

    /// Like [`Connection::connect`], with encryption. The other end must prove that it is `server`.
    pub(crate) fn connect_encrypted(
        addr: SocketAddr,
        limits: BufferLimits,
        security: &Security,
        server: NodeId,
    ) -> io::Result<Connection> {
        let tls = security.dial(server).map_err(io::Error::other)?;
        let channel = Channel::Encrypted(Box::new(TlsSession::new(
            tls.into(),
            Some(CertificateSubject::Server(server)),
        )));
        Ok(Connection::new(TcpStream::connect(addr)?, limits, channel, true))
    }

    /// Wraps a socket that [`accept`](crate::transport::listen::accept) returned. With `security`,
    /// the other end may encrypt the connection; see [`is_encrypted`](Self::is_encrypted).
    pub fn accepted(stream: TcpStream, limits: BufferLimits, security: Option<&Arc<Security>>) -> Connection {
        let channel =
            security.map_or(Channel::Plain, |security| Channel::AwaitingFirstByte(security.clone()));
        Connection::new(stream, limits, channel, false)
    }

    fn new(stream: TcpStream, limits: BufferLimits, channel: Channel, connecting: bool) -> Connection {
        // The event loop already combines a turn's messages into one write. Nagle's algorithm would
        // only delay them.
        os::send_without_delay(&stream);
        Connection {
            stream,
            channel,
            connecting,
            distrusts_short_reads: false,
            limits,
            received: FrameReader::new(),
            input_limit: None,
            outgoing: Vec::new(),
            written: 0,
            charge: Charge::default(),
            shrink_policy: ShrinkPolicy::default(),
            bytes_in: 0,
            bytes_out: 0,
        }
    }

    /// Registers the connection once, before the first `fill` or `flush`. Dropping the connection
    /// ends the registration.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.stream, token, os::CONNECTION_EVENTS)
    }

    /// Makes the system detect a peer that disappears silently, as in a power failure.
    ///
    /// The system ends the connection if the peer has not acknowledged or accepted data for about
    /// `timeout`. On an idle connection, it sends keepalive probes. If the system refuses an
    /// option, such a connection only lingers longer, because the protocols have timeouts of their
    /// own.
    pub(crate) fn set_delivery_timeout(&self, timeout: Duration) {
        let socket = self.stream.as_fd();
        let _ = os::set_delivery_timeout(socket, timeout);
        let _ = sockopt::set_tcp_keepidle(socket, (timeout / 2).max(Duration::from_secs(1)));
        let _ = sockopt::set_tcp_keepintvl(socket, (timeout / 4).max(Duration::from_secs(1)));
        let _ = sockopt::set_socket_keepalive(socket, true);
    }

    /// Makes the system discard undelivered data when the connection closes, instead of sending it
    /// again. Late data would seem to come from a new connection.
    pub(crate) fn discard_undelivered_on_close(&self) -> io::Result<()> {
        Ok(sockopt::set_socket_linger(self.stream.as_fd(), Some(Duration::ZERO))?)
    }

    /// Returns how long the peer has been silent, if the system had to retransmit and has no answer
    /// yet.
    pub(crate) fn unacknowledged_for(&self) -> Option<Duration> {
        os::unanswered_for(self.stream.as_fd())
    }

    /// Replaces the limits once the peer is known.
    pub(crate) fn set_limits(&mut self, limits: BufferLimits) {
        self.limits = limits;
    }

    /// Charges the send buffer to another account from now on.
    pub(crate) fn charge_to(&mut self, charge: Charge) {
        self.charge = charge;
        self.charge.set(self.outgoing.capacity());
    }

    pub(crate) fn charge(&self) -> &Charge {
        &self.charge
    }

    /// Limits the receive buffer to `bytes`, which may be less than the largest frame. `None` lifts
    /// that limit. The pending bytes must fit.
    pub(crate) fn limit_input(&mut self, bytes: Option<usize>) {
        if bytes.is_some_and(|bytes| self.received.capacity() > bytes) {
            self.received.release();
        }
        self.input_limit = bytes;
    }

    /// Frees the receive buffer, and discards its pending bytes.
    pub(crate) fn drop_input(&mut self) {
        self.received = FrameReader::new();
    }

    /// Returns whether the connection is established, or `Ok(false)` while it is in progress. An
    /// error, such as a refusal, is final.
    pub fn finish_connect(&mut self) -> io::Result<bool> {
        if !self.connecting {
            return Ok(true);
        }
        if let Some(error) = self.stream.take_error()? {
            return Err(error);
        }
        match self.stream.peer_addr() {
            Ok(peer) => {
                // The system may pick the listener's own free port as the source port. Then the
                // socket connects to itself, and would keep the absent server from listening.
                if self.stream.local_addr()? == peer {
                    return Err(io::Error::new(
                        ErrorKind::ConnectionRefused,
                        "nobody listens there (the socket connected to itself)",
                    ));
                }
                self.connecting = false;
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
            // On macOS, a refusal that has just arrived looks like an invalid argument here.
            Err(error) => Err(self.stream.take_error()?.unwrap_or(error)),
        }
    }

    /// Records a poll event of this connection. If it reports the end of the stream, an error or
    /// urgent data, later reads do not stop at a short read.
    pub fn record_event(&mut self, event: &Event) {
        self.distrusts_short_reads |=
            event.is_read_closed() || event.is_error() || os::may_have_urgent_data(event);
    }

    /// Reads the bytes that have arrived, up to the budget. An error concerns this connection only:
    /// close it.
    pub fn fill(&mut self) -> io::Result<ReadStatus> {
        self.fill_up_to(Self::READ_BUDGET)
    }

    /// Reads like [`fill`](Self::fill), with a budget of the caller's choice.
    pub(crate) fn fill_up_to(&mut self, mut budget: usize) -> io::Result<ReadStatus> {
        if self.connecting && !self.finish_connect()? {
            return Ok(ReadStatus::Drained);
        }
        self.channel.expect_input();
        while budget > 0 {
            let space = match self.input_limit {
                Some(bytes) => self.received.space_within(bytes),
                None => self.received.space(self.limits.frame_bytes),
            };
            if space.is_empty() {
                return Ok(ReadStatus::More);
            }
            let length = space.len().min(budget);
            match self.channel.read(&self.stream, &mut space[..length], self.distrusts_short_reads) {
                Ok((0, _)) => return Ok(ReadStatus::Eof),
                Ok((count, has_more)) => {
                    self.received.filled(count);
                    self.bytes_in += count as u64;
                    budget -= count;
                    if !has_more {
                        return Ok(ReadStatus::Drained);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(ReadStatus::Drained),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ReadStatus::More)
    }

    /// Returns the next complete frame, or `None` until `fill` has read more. Take all frames after
    /// each `fill`. An error is final and repeats: close the connection.
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, FrameError> {
        self.received.next_frame(self.limits.frame_bytes)
    }

    /// Returns the bytes that were read and not taken yet, for protocols without frames. See
    /// [`FrameReader::pending`].
    pub fn pending(&self) -> &[u8] {
        self.received.pending()
    }

    /// Removes the first `count` bytes of [`pending`](Self::pending).
    pub(crate) fn consume(&mut self, count: usize) {
        self.received.consume(count);
    }

    /// Appends a frame to the send buffer, with the payload that `write` appends. Returns false
    /// without calling `write` if the buffer is full. Nothing is sent before `flush`.
    #[must_use = "a frame that was not queued is lost"]
    pub fn queue(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let has_space = self.make_room();
        if has_space {
            frame::encode(kind, &mut self.outgoing, write);
            self.charge.set(self.outgoing.capacity());
        }
        has_space
    }

    /// Appends encoded frames, for messages that go to several connections, or the bytes of a
    /// protocol without frames. Returns false if the buffer is full.
    #[must_use = "a frame that was not queued is lost"]
    pub fn queue_encoded(&mut self, frames: &[u8]) -> bool {
        let has_space = self.make_room();
        if has_space {
            self.outgoing.extend_from_slice(frames);
            self.charge.set(self.outgoing.capacity());
        }
        has_space
    }

    fn make_room(&mut self) -> bool {
        if self.is_full() {
            return false;
        }
        // The buffer is compacted only when at least as many bytes were sent as have to move, so
        // the cost of moving is bounded.
        if self.written > 0 && self.written >= self.queued_bytes() {
            self.outgoing.drain(..self.written);
            self.written = 0;
        }
        true
    }

    /// Writes the send buffer as far as the system accepts it. Returns true once the buffer is
    /// empty. After false, an event announces new space: call again then. An error concerns this
    /// connection only: close it.
    pub fn flush(&mut self) -> io::Result<bool> {
        if self.connecting && !self.finish_connect()? {
            return Ok(!self.wants_write());
        }
        while self.wants_write() {
            let left = &self.outgoing[self.written..];
            let written = match left {
                [] => self.channel.flush(&self.stream).map(|()| 0),
                left => self.channel.write(&self.stream, left),
            };
            match written {
                Ok(0) if !left.is_empty() => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.written += count;
                    self.bytes_out += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.written > 0 {
            let used = self.outgoing.len();
            let capacity = self.outgoing.capacity();
            self.outgoing.clear();
            self.written = 0;
            if self.charge.is_tight() {
                self.outgoing = Vec::new();
            } else if self.shrink_policy.should_shrink(used, 0, capacity) {
                self.outgoing.shrink_to(ShrinkPolicy::KEEP_BYTES);
            }
            self.charge.set(self.outgoing.capacity());
        }
        Ok(true)
    }

    /// Whether there are bytes that have not been written to the socket yet.
    pub(crate) fn wants_write(&self) -> bool {
        self.queued_bytes() > 0 || self.channel.wants_write()
    }

    /// Shuts down the sending direction. Call this when [`flush`](Self::flush) has sent everything.
    pub fn end(&mut self) -> io::Result<()> {
        self.channel.end(&self.stream)
    }

    /// Reads and discards incoming bytes after [`end`](Self::end), until the running total
    /// `discarded` reaches `max_bytes`. Closing at once would reset a connection on which bytes
    /// still arrive, and a reset discards the data in flight. Returns whether to call again after
    /// the next event.
    pub(crate) fn discard(&self, discarded: &mut usize, max_bytes: usize) -> io::Result<bool> {
        let mut buffer = [0; 16 * 1024];
        while *discarded < max_bytes {
            match (&self.stream).read(&mut buffer) {
                Ok(0) => return Ok(false),
                Ok(count) => *discarded += count,
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(false)
    }

    /// Whether the bytes are encrypted. For an accepted connection, this is known once bytes have
    /// arrived.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.channel.session().is_some()
    }

    /// Whether the TLS handshake is still in progress.
    pub(crate) fn is_handshaking(&self) -> bool {
        self.channel.session().is_some_and(|session| !session.is_established())
    }

    /// The certificate of the other end, if it has shown one.
    pub fn peer_certificate(&self) -> Option<&Certificate> {
        self.channel.session()?.peer()
    }

    /// Number of bytes in the send buffer.
    pub fn queued_bytes(&self) -> usize {
        self.outgoing.len() - self.written
    }

    /// Whether `queue` would refuse a frame now. A server then stops reading from this client.
    pub fn is_full(&self) -> bool {
        self.queued_bytes() >= self.limits.send_bytes
    }

    /// Memory that both buffers occupy, and those of the TLS session.
    pub fn buffer_bytes(&self) -> usize {
        let encrypted = self.channel.session().map_or(0, TlsSession::buffer_bytes);
        self.received.capacity() + self.outgoing.capacity() + encrypted
    }

    /// Frees the memory that the buffers do not need now. Meant for idle connections.
    pub fn release(&mut self) {
        self.received.release();
        self.channel.release();
        if self.written > 0 {
            self.outgoing.drain(..self.written);
            self.written = 0;
        }
        self.outgoing.shrink_to_fit();
        self.charge.set(self.outgoing.capacity());
    }

    /// Bytes read since the connection began, headers included.
    pub fn bytes_in(&self) -> u64 {
        self.bytes_in
    }

    /// Bytes written since the connection began, headers included.
    pub fn bytes_out(&self) -> u64 {
        self.bytes_out
    }

    /// Returns the socket, for its addresses and options.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

/// The first byte of a TLS connection. No hello frame, RESP request or HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;

pub(super) enum Channel {
    Plain,
    /// An accepted connection whose first byte will show whether the other end speaks TLS.
    AwaitingFirstByte(Arc<Security>),
    Encrypted(Box<TlsSession>),
}

impl Channel {
    /// Reads bytes into `space`. Returns their number, and whether more may follow without another
    /// event. See [`TlsSession::read`].
    pub(crate) fn read(
        &mut self,
        mut socket: &TcpStream,
        space: &mut [u8],
        distrusts_short_reads: bool,
    ) -> io::Result<(usize, bool)> {
        if let Channel::AwaitingFirstByte(security) = self {
            let mut first = [0];
            if socket.peek(&mut first)? == 0 {
                return Ok((0, false));
            }
            *self = match first {
                [TLS_HANDSHAKE] => {
                    let tls = security.accept().map_err(io::Error::other)?;
                    Channel::Encrypted(Box::new(TlsSession::new(tls, None)))
                }
                _ => Channel::Plain,
            };
        }
        match self {
            Channel::Encrypted(session) => session.read(&mut socket, space, distrusts_short_reads),
            _ => {
                let count = socket.read(space)?;
                Ok((count, count == space.len() || distrusts_short_reads))
            }
        }
    }

    /// Writes `bytes`. Returns the number that were accepted.
    pub(crate) fn write(&mut self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Channel::Encrypted(session) => session.write(&mut socket, bytes),
            _ => socket.write(bytes),
        }
    }

    /// Sends the bytes that were accepted earlier and are still buffered.
    pub(crate) fn flush(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        match self {
            Channel::Encrypted(session) => session.send(&mut socket),
            _ => Ok(()),
        }
    }

    pub(crate) fn wants_write(&self) -> bool {
        matches!(self, Channel::Encrypted(session) if session.wants_write())
    }

    /// Makes the next read try the socket again, because new bytes may have arrived.
    pub(crate) fn expect_input(&mut self) {
        if let Channel::Encrypted(session) = self {
            session.expect_input();
        }
    }

    /// Shuts down the sending direction. Call this once everything has been sent.
    pub(crate) fn end(&mut self, socket: &TcpStream) -> io::Result<()> {
        if let Channel::Encrypted(session) = self {
            session.queue_close_notify();
            // If the socket is full, the other end misses only the TLS `close_notify`.
            match self.flush(socket) {
                Err(e) if e.kind() != ErrorKind::WouldBlock => return Err(e),
                _ => {}
            }
        }
        socket.shutdown(std::net::Shutdown::Write)
    }

    pub(crate) fn session(&self) -> Option<&TlsSession> {
        match self {
            Channel::Encrypted(session) => Some(session),
            _ => None,
        }
    }

    pub(crate) fn release(&mut self) {
        if let Channel::Encrypted(session) = self {
            session.release();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A system may choose a stopped server's port as the source port by chance. This test does it
    /// on purpose.
    #[cfg_attr(linux_calls, test)]
    fn a_socket_that_meets_itself_is_refused() {
        let socket = std::net::TcpStream::from(os::tcp_socket().expect("a socket"));
        rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port");
        rustix::net::connect(&socket, &socket.local_addr().expect("bound")).expect("a connection");
        socket.set_nonblocking(true).expect("set");
        let stream = TcpStream::from_std(socket);
        let limits = BufferLimits { frame_bytes: 100, send_bytes: 100 };
        let mut connection = Connection::new(stream, limits, Channel::Plain, true);
        let error = connection.fill().expect_err("it met itself");
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
}
