//! Decodes the bytes of one connection into messages, up to its quota for this turn of the event
//! loop.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::base::codec::{self, Capabilities, DecodeError, Hello, OLDEST_VERSION, kind};
use crate::base::config::{Lineups, limits};
use crate::base::types::NodeId;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::net::call::Call;
use crate::net::call::named::{self, NamedCall};
use crate::net::frame::FrameError;
use crate::net::{BufferLimits, Frame, ReadStatus, refusals};
use crate::protocols::{api, resp};
use crate::shard::PeerMessage;
use crate::shard::witness::Testimony;
use crate::transport::admin::command::AdminCommand;
use crate::transport::admin::failures::Failures;
use crate::transport::admin::users::{NOTE_TAG, UsersNote, UsersRequest};
use crate::transport::connections::{Audience, Conn, PRE_LOGIN_PIPELINE, ReadQuota, http};

/// Precedes the name of a server after the capabilities in a frame; compare [`NOTE_TAG`].
pub(super) const SERVER_TAG: u8 = 3;
/// Like [`SERVER_TAG`], for the servers whose client addresses the sender cannot reach. The next
/// tags are those of [`LeaderNote`].
pub(super) const UNREACHABLE_TAG: u8 = 4;
/// Like [`SERVER_TAG`], for a [`PeerPing`].
pub(super) const PING_TAG: u8 = 9;

/// Why nothing more can be read from a connection.
#[derive(Debug, Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("a frame of kind {0} is not expected here")]
    Misplaced(u8),
    #[error("a frame of kind {0} is malformed")]
    Malformed(u8),
    #[error("closed by the other end")]
    Closed,
    /// The stream has ended inside a message, of which this many bytes have arrived.
    #[error("closed in the middle of a frame, after {0} bytes")]
    Cut(usize),
}

/// Why decoding stopped.
#[derive(PartialEq)]
pub(super) enum DecodeStop {
    /// No complete message is left.
    NeedsBytes,
    /// The quota is used up, or the role has changed. A later slice or turn continues.
    Interrupted,
    /// No further request is read for now: too many are unanswered, a password is being checked, or
    /// an error has ended the input.
    PipelineFull,
}

/// Reads and decodes. Returns whether more data can be read without waiting for an event.
pub(super) fn read(
    conn: &mut Conn,
    token: usize,
    quota: &mut ReadQuota,
    received: &mut Vec<ReceivedItem>,
) -> Result<bool, ReadError> {
    conn.established = conn.established || conn.connection.finish_connect()?;
    if !conn.established {
        return Ok(false);
    }
    announce(conn, token, received);
    // Data from an earlier turn comes first, so that the connection reads no more than it needs.
    if quota.status.is_none() && !conn.connection.pending().is_empty() {
        let stop = take(conn, token, quota, received)?;
        conn.awaits_bytes = stop == DecodeStop::NeedsBytes;
        if stop != DecodeStop::NeedsBytes {
            return Ok(stop == DecodeStop::Interrupted);
        }
    }
    let status = quota.status.take().unwrap_or_else(|| conn.connection.fill_up_to(quota.bytes));
    announce(conn, token, received);
    let stop = take(conn, token, quota, received)?;
    conn.awaits_bytes = stop == DecodeStop::NeedsBytes;
    if stop != DecodeStop::NeedsBytes {
        quota.status = Some(status);
        return Ok(stop == DecodeStop::Interrupted);
    }
    match status {
        Ok(ReadStatus::Drained) => Ok(false),
        Ok(ReadStatus::More) => Ok(true),
        Ok(ReadStatus::Eof) if conn.unanswered > 0 => {
            conn.ended = true;
            Ok(false)
        }
        Ok(ReadStatus::Eof) => match conn.connection.pending().len() {
            0 => Err(ReadError::Closed),
            partial_bytes => {
                refusals::CONNECTIONS.log(format_args!(
                    "{} closed the connection in the middle of a frame ({partial_bytes} bytes)",
                    conn.name()
                ));
                Err(ReadError::Cut(partial_bytes))
            }
        },
        Err(e) => {
            if e.kind() == ErrorKind::PermissionDenied {
                report_refusal(conn, token, &e, received);
            }
            Err(e.into())
        }
    }
}

/// Reports, once, that a dialled connection has completed its handshake and can be used.
fn announce(conn: &mut Conn, token: usize, received: &mut Vec<ReceivedItem>) {
    if let ConnectionRole::Dialled(server) = conn.role
        && !conn.is_announced
        && !conn.connection.is_handshaking()
    {
        conn.is_announced = true;
        received.push(ReceivedItem { token, role: conn.role, received: Received::Established(server) });
    }
}

/// Reports that one end has refused the certificate of the other.
fn report_refusal(conn: &Conn, token: usize, why: &io::Error, received: &mut Vec<ReceivedItem>) {
    match conn.role {
        // The other end may be a server that does not use TLS yet.
        ConnectionRole::Dialled(_) if conn.may_be_plain && conn.connection.is_handshaking() => {}
        ConnectionRole::Dialled(server) => {
            let why = format!("{server} at {}: {why}", conn.remote);
            received.push(ReceivedItem { token, role: conn.role, received: Received::Reject(why) });
        }
        _ => log_closing(conn, why),
    }
}

fn log_closing(conn: &Conn, why: impl Display) {
    refusals::CONNECTIONS.log(format_args!("closing the connection with {}: {why}", conn.name()));
}

/// Decodes complete messages until `quota` is used up.
fn take(
    conn: &mut Conn,
    token: usize,
    quota: &mut ReadQuota,
    received: &mut Vec<ReceivedItem>,
) -> Result<DecodeStop, ReadError> {
    if conn.role == ConnectionRole::Stranger
        && conn.audience != Audience::Peers
        && is_text(conn.connection.pending())
    {
        // A1: the first bytes fix the protocol for the life of the connection.
        let (role, frame_bytes) = match api::decoder::is_http(conn.connection.pending()) {
            None => return Ok(DecodeStop::NeedsBytes),
            Some(true) => (ConnectionRole::Http, api::head::MAX_HEAD_BYTES),
            Some(false) => (ConnectionRole::Resp, resp::codec::MAX_REQUEST_BYTES),
        };
        conn.role = role;
        conn.allow_pauses();
        conn.connection.set_limits(BufferLimits { frame_bytes, send_bytes: limits::CLIENT_BUFFER_BYTES });
        // The next turn reads this connection together with the other clients.
        return Ok(DecodeStop::Interrupted);
    }
    match conn.role {
        ConnectionRole::Resp => return Ok(take_requests(conn, token, quota, received)),
        ConnectionRole::Http => return Ok(http::take_request(conn, token, quota, received)),
        _ => {}
    }
    while !quota.is_used_up() {
        let pending = conn.connection.pending().len();
        let decoded = match conn.connection.next_frame() {
            Ok(None) => return Ok(DecodeStop::NeedsBytes),
            Ok(Some(frame)) => decode_frame(conn.role, frame),
            Err(e) => Err(e.into()),
        };
        let message = match decoded {
            Ok(message) => message,
            Err(e) => {
                log_closing(conn, &e);
                return Err(e);
            }
        };
        match &message {
            Received::Hello(hello) => {
                conn.timeouts = Some(hello.timeouts);
                conn.version = hello.version;
            }
            Received::Capabilities(capabilities) => conn.version = capabilities.newest_version,
            _ => {}
        }

        // P4: only the hello is taken from an opener that has not shown a supported version.
        if conn.role != ConnectionRole::Stranger && conn.version < OLDEST_VERSION {
            received.push(ReceivedItem { token, role: conn.role, received: Received::TooOld(conn.version) });
            return Ok(DecodeStop::Interrupted);
        }

        quota.spend(message.requests(), pending - conn.connection.pending().len());
        if conn.role == ConnectionRole::Admin {
            // A single command may outlast the turn, for example by reading a segment of the log.
            quota.end_slice();
        }
        received.push(ReceivedItem { token, role: conn.role, received: message });
        // Only the hello is read from a `Stranger`. Accepting the hello sets new limits before the
        // rest, including the end of the stream, is read.
        if conn.role == ConnectionRole::Stranger {
            return Ok(DecodeStop::Interrupted);
        }
    }
    Ok(DecodeStop::Interrupted)
}

/// Whether `first`, the first bytes of a connection, are RESP or HTTP. A frame begins with its
/// length, which is far below 65,536 for a hello, so its third and fourth bytes are zero. Text
/// contains no zeros.
fn is_text(first: &[u8]) -> bool {
    matches!(first, [_, _, third, fourth, ..] if third | fourth != 0)
}

fn take_requests(
    conn: &mut Conn,
    token: usize,
    quota: &mut ReadQuota,
    received: &mut Vec<ReceivedItem>,
) -> DecodeStop {
    while conn.resumes_below.is_none() && !conn.awaits_login {
        let max_unanswered = if conn.is_admitted { quota.pipeline } else { PRE_LOGIN_PIPELINE };
        if conn.unanswered >= max_unanswered {
            // Further requests are not read until half of the current ones are answered.
            conn.resumes_below = Some((conn.unanswered / 2).max(1));
            break;
        }
        if quota.is_used_up() {
            return DecodeStop::Interrupted;
        }
        let request = match resp::decode(conn.connection.pending()) {
            Ok(None) => return DecodeStop::NeedsBytes,
            Ok(Some((args, bytes))) => {
                let command = (!args.is_empty()).then(|| resp::parse(&args));
                conn.connection.consume(bytes);
                quota.spend(usize::from(command.is_some()), bytes);
                let Some(command) = command else { continue };
                conn.awaits_login = command.as_ref().is_ok_and(resp::Command::is_login);
                Ok(command)
            }
            Err(e) => {
                log_closing(conn, e);
                // After a protocol error, the start of the next request is unknown.
                conn.ended = true;
                Err(e)
            }
        };
        conn.unanswered += 1;
        received.push(ReceivedItem { token, role: conn.role, received: Received::Resp(request) });
        if conn.ended {
            return DecodeStop::PipelineFull;
        }
    }
    DecodeStop::PipelineFull
}

fn decode_frame(role: ConnectionRole, Frame { kind, payload }: Frame<'_>) -> Result<Received, ReadError> {
    Ok(match (role, kind) {
        (ConnectionRole::Stranger, kind::HELLO) => Received::Hello(codec::decode(payload)?),
        (
            ConnectionRole::Peer(_) | ConnectionRole::Client | ConnectionRole::Caller | ConnectionRole::Admin,
            kind::CAPABILITIES,
        ) => {
            let (capabilities, rest) = codec::decode_prefix(payload)?;
            // Optional messages follow the capabilities, and unknown ones are skipped.
            match codec::decode_prefix::<Option<Box<Testimony>>>(rest) {
                Ok((Some(mut testimony), rest)) => {
                    let ((wall, stall, offset), _) = codec::decode_prefix(rest)?;
                    testimony.stall = stall;
                    Received::Testimony(testimony, WitnessClock { wall, offset })
                }
                Ok((None, rest)) if let Ok((failures, _)) = codec::decode_prefix(rest) => {
                    Received::Failures(failures)
                }
                _ if let [NOTE_TAG, note @ ..] = rest => Received::UsersNote(codec::decode_prefix(note)?.0),
                _ if let [SERVER_TAG, name @ ..] = rest => Received::Server(codec::decode_prefix(name)?.0),
                _ if let [UNREACHABLE_TAG, names @ ..] = rest => {
                    Received::Unreachable(codec::decode_prefix(names)?.0)
                }
                _ if let [PING_TAG, ping @ ..] = rest => Received::PeerPing(codec::decode_prefix(ping)?.0),
                _ if let Some(note) = LeaderNote::decode(rest) => Received::LeaderNote(note),
                _ => Received::Capabilities(capabilities),
            }
        }
        (ConnectionRole::Peer(_), kind::PEER) => Received::Peer(codec::decode(payload)?),
        (ConnectionRole::Client | ConnectionRole::Caller, kind::REQUEST) => {
            Received::Request(codec::decode(payload)?)
        }
        (ConnectionRole::Client | ConnectionRole::Caller, kind::CALL) => {
            Received::Call(codec::decode(payload)?)
        }
        (ConnectionRole::Client | ConnectionRole::Caller, kind::USERS) => {
            Received::Users(codec::decode(payload)?)
        }
        (ConnectionRole::Client | ConnectionRole::Caller, kind::NAMED_CALLS) => {
            Received::NamedCalls(named::decode_calls(payload).ok_or(ReadError::Malformed(kind))?)
        }
        (ConnectionRole::Admin, kind::ADMIN) => Received::Admin(codec::decode(payload)?),
        (ConnectionRole::Dialled(_), kind::CAPABILITIES) => {
            let (capabilities, lineups) = codec::decode_capabilities(payload)?;
            lineups.map_or(Received::Capabilities(capabilities), Received::Lineups)
        }
        (ConnectionRole::Dialled(_), kind::RESPONSE) => Received::Response(codec::decode(payload)?),
        (ConnectionRole::Dialled(_), kind::REJECT) => Received::Reject(codec::decode_rejection(payload)?),
        _ => return Err(ReadError::Misplaced(kind)),
    })
}

/// The other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionRole {
    /// An accepted connection whose role is not known yet: it has no accepted hello, and has not
    /// begun to speak RESP or HTTP.
    Stranger,
    /// A server of this cluster, which sends its messages on this connection.
    Peer(NodeId),
    /// A program that sends frames and may write to the shard's log as a coordinator: an operator,
    /// a server of another cluster, or anybody if no login is required. It may also send calls.
    Client,
    /// A user without the role `operator` who sends frames. It sends calls to this server's
    /// gateway, which coordinates its transactions.
    Caller,
    /// A client that speaks RESP instead of frames.
    Resp,
    /// A client of the HTTP API.
    Http,
    Admin,
    /// A server that this end dialled.
    Dialled(NodeId),
}

impl ConnectionRole {
    /// Whether this is any of the four kinds of clients, and not just [`ConnectionRole::Client`].
    pub(super) fn is_client(self) -> bool {
        matches!(
            self,
            ConnectionRole::Client | ConnectionRole::Caller | ConnectionRole::Resp | ConnectionRole::Http
        )
    }
}

/// A message between peers about preferred leaders. It travels as this byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaderNote {
    /// The sender is a preferred leader, and is ready to take over.
    Offer = 5,
    /// That is no longer so.
    Withdrawal = 6,
    /// An operator has chosen the recipient as the next leader.
    Chosen = 7,
    /// The sender leads, and stops because an operator wants that.
    Stopping = 8,
}

impl LeaderNote {
    pub(super) fn decode(bytes: &[u8]) -> Option<LeaderNote> {
        let all = [LeaderNote::Offer, LeaderNote::Withdrawal, LeaderNote::Chosen, LeaderNote::Stopping];
        all.into_iter().find(|note| bytes.first() == Some(&(*note as u8)))
    }
}

/// A message that measures the round trip to a peer. The reply repeats the number of the request,
/// which is the sender's time in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum PeerPing {
    Request(u64),
    Reply(u64),
}

/// A witness's report about its clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WitnessClock {
    /// Nanoseconds since 1970.
    pub wall: u64,
    /// Its `max_clock_offset_ms`.
    pub offset: Duration,
}

/// One decoded message, or a change of the connection.
#[derive(Debug)]
pub(crate) enum Received {
    Hello(Hello),
    /// Follows the hello.
    Capabilities(Capabilities),
    /// Replaces any message of an opener whose newest wire version, this one, is not supported.
    TooOld(u32),
    /// A server that has dialled as a client names itself.
    Server(NodeId),
    /// A peer cannot reach the client addresses of these servers (Q9).
    Unreachable(Vec<NodeId>),
    LeaderNote(LeaderNote),
    PeerPing(PeerPing),
    /// The lineups that a dialled server knows.
    Lineups(Lineups),
    /// A witness's report (W4).
    Testimony(Box<Testimony>, WitnessClock),
    /// A program reports the transactions that its own coordinator could not commit.
    Failures(Box<Failures>),
    UsersNote(UsersNote),
    Users(UsersRequest),
    Peer(PeerMessage),
    Request(ShardRequest),
    Response(ShardResponse),
    Call(Call),
    NamedCalls(Vec<NamedCall>),
    Admin(AdminCommand),
    Reject(String),
    Resp(resp::RespRequest),
    Http(api::HttpRequest),
    /// A connection that this end dialled is established, and has completed its TLS handshake if it
    /// has one.
    Established(NodeId),
    Closed,
}

impl Received {
    /// The number of requests in this message.
    pub(super) fn requests(&self) -> usize {
        match self {
            Received::NamedCalls(calls) => calls.len().max(1),
            _ => 1,
        }
    }

    /// Whether this is a request of a program, for which its connection needs a place (Q8).
    pub(crate) fn is_of_program(&self) -> bool {
        matches!(
            self,
            Received::Request(_) | Received::Call(_) | Received::NamedCalls(_) | Received::Users(_)
        )
    }
}

/// A message and its connection. The item includes the role because the connection may be closed by
/// the time the item is handled.
pub(crate) struct ReceivedItem {
    pub token: usize,
    pub role: ConnectionRole,
    pub received: Received,
}
