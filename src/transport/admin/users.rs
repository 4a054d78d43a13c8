//! The messages that carry the users of a bank: between servers, and from `bank user` to a server.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::codec::{Opener, kind};
use crate::base::types::NodeId;
use crate::base::types::records::Records;
use crate::net::context::Context;
use crate::transport::admin::connection::{AdminConnection, AskError};

/// Precedes a [`UsersNote`] after the capabilities in a frame. The other messages at that position
/// begin with 0 or 1.
pub(crate) const NOTE_TAG: u8 = 2;

/// A server's report to its neighbours about its copy of the users.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UsersNote {
    pub from: NodeId,
    pub digest: u64,
    /// Whether the sender leads, and has all users that its shard has stored.
    pub leads: bool,
    /// Whether the sender has just started, and requests a note in return.
    pub asks: bool,
    /// The users. They are sent only to a server that has reported a different digest.
    pub records: Option<Arc<Records>>,
}

/// An operator's request about the users.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum UsersRequest {
    Read,
    /// Applies those of the records that are newer than the server's. Without records, it only
    /// requests the progress of storing.
    Write(Records),
}

/// A server's answer to a [`UsersRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum UsersAnswer {
    /// The users that the server has. `records` is empty until the users are stored in the bank.
    /// `serial` is the serial number of the server's own certificate.
    Known {
        records: Arc<Records>,
        serial: Option<String>,
    },
    /// The server's shard has stored all records that the server has.
    Stored,
    /// The records are in effect at this server, but its shard has not stored them yet.
    InForce {
        has_majority: bool,
    },
    /// The server has only the users of its file: its rules are too old, or it needs no logins.
    OnlyFile,
    Refused(String),
}

/// A blocking connection for [`UsersRequest`]s. It does not depend on `allow_admin`.
pub(crate) struct UsersConnection {
    connection: AdminConnection,
}

impl UsersConnection {
    /// Connects to `server`. Each of its answers may take up to `timeout`.
    pub(crate) fn open(context: &Context, server: NodeId, timeout: Duration) -> Result<Self, AskError> {
        let connection = AdminConnection::open_as(context, server, Opener::Client, timeout)?;
        Ok(UsersConnection { connection })
    }

    /// Sends `request`, and waits for the answer. After an error, the connection cannot be used
    /// again.
    pub(crate) fn ask(&mut self, request: &UsersRequest) -> Result<UsersAnswer, AskError> {
        match self.connection.exchange(kind::USERS, request, kind::USERS_ANSWER)? {
            UsersAnswer::Refused(why) => Err(AskError::Refused(why)),
            answer => Ok(answer),
        }
    }
}
