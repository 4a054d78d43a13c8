//! The messages that arrive on a connection, and the role of their sender.

use crate::base::codec::{Capabilities, Hello};
use crate::base::types::NodeId;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::gateway::{api, resp};
use crate::net::admin::command::AdminCommand;
use crate::net::admin::failures::Failures;
use crate::net::admin::users::{UsersNote, UsersRequest};
use crate::net::call::Call;
use crate::net::call::named::NamedCall;
use crate::shard::PeerMessage;
use crate::shard::witness::Testimony;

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
}

impl LeaderNote {
    pub(super) fn decode(bytes: &[u8]) -> Option<LeaderNote> {
        let all = [LeaderNote::Offer, LeaderNote::Withdrawal, LeaderNote::Chosen];
        all.into_iter().find(|note| bytes.first() == Some(&(*note as u8)))
    }
}

/// One decoded message, or a change of the connection.
#[derive(Debug)]
pub(crate) enum Received {
    Hello(Hello),
    /// Follows the hello.
    Capabilities(Capabilities),
    /// A server that has dialled as a client names itself.
    Server(NodeId),
    /// A peer cannot reach the client addresses of these servers (Q9).
    Unreachable(Vec<NodeId>),
    LeaderNote(LeaderNote),
    /// A witness's report (W4), with the sender's wall time unless its release sends none.
    Testimony(Box<Testimony>, Option<u64>),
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
