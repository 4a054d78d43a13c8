//! The messages that carry the users of a bank: between servers, and from `bank user` to a server.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::codec::{Opener, WireFeature, kind};
use crate::base::types::NodeId;
use crate::base::types::records::Records;
use crate::net::admin::connection::{AdminConnection, AskError};
use crate::net::call::{Call, CallAnswer, CallResult};
use crate::net::context::Context;

/// Precedes a [`UsersNote`] behind the capabilities, where 0 and 1 begin the other messages.
pub(crate) const NOTE_TAG: u8 = 2;

/// A server's report to its neighbours about the users that it knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UsersNote {
    pub from: NodeId,
    pub digest: u64,
    /// The sender leads, and knows all users that its shard has stored.
    pub leads: bool,
    /// The sender has just started, and wants a note in return.
    pub asks: bool,
    /// Only for a server that has reported another digest.
    pub records: Option<Arc<Records>>,
}

/// An operator's request about the users.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum UsersRequest {
    Read,
    /// Puts the newer ones of these records in force. Without any, it only asks for the progress.
    Write(Records),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum UsersAnswer {
    /// There are no records until the bank takes the users over. `serial` is that of the server's
    /// own certificate.
    Known {
        records: Arc<Records>,
        serial: Option<String>,
    },
    /// The server's shard has stored everything that the server knows.
    Stored,
    /// The records are in force at this server, and its shard has yet to store them.
    InForce {
        has_majority: bool,
    },
    /// The server knows only the users of its file: its rules are too old, or it needs no logins.
    OnlyFile,
    Refused(String),
}

/// A blocking connection for [`UsersRequest`]s. It does not depend on `allow_admin`.
pub(crate) struct UsersConnection {
    connection: AdminConnection,
    is_of_older_release: bool,
}

impl UsersConnection {
    /// Connects to a server whose answers may take this long each.
    pub(crate) fn open(context: &Context, server: NodeId, patience: Duration) -> Result<Self, AskError> {
        let mut connection = AdminConnection::open_as(context, server, Opener::Client, patience)?;
        let CallAnswer { result, .. } = connection.exchange(kind::CALL, &Call::PING, kind::CALL_ANSWER)?;
        let is_of_older_release =
            !matches!(result, CallResult::Version(version, _) if WireFeature::Users.is_in(version));
        Ok(UsersConnection { connection, is_of_older_release })
    }

    /// After an error, the connection is of no use.
    pub(crate) fn ask(&mut self, request: &UsersRequest) -> Result<UsersAnswer, AskError> {
        if self.is_of_older_release {
            return Ok(UsersAnswer::OnlyFile);
        }
        match self.connection.exchange(kind::USERS, request, kind::USERS_ANSWER)? {
            UsersAnswer::Refused(why) => Err(AskError::Refused(why)),
            answer => Ok(answer),
        }
    }
}
