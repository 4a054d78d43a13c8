//! The statement of a numbered account, as clients receive it.

use serde::{Deserialize, Serialize};

use crate::base::types::{AccountId, TxnId};

/// One transfer of an account.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Movement {
    /// The amount that the account received. It is negative if the account paid.
    pub amount: i64,
    pub other: AccountId,
    /// The balance of the account after the transaction, including reserved money.
    pub balance: u64,
    pub id: TxnId,
    /// The idempotency key, if the client gave one.
    pub key: Option<Vec<u8>>,
}

/// The last transfers of an account, newest first.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Statement {
    pub movements: Vec<Movement>,
    pub end: End,
}

impl Statement {
    /// Whether the statement has fewer transfers than were requested, although older ones may
    /// exist.
    pub fn ends_early(&self) -> bool {
        self.end != End::Complete
    }
}

/// The reason why a statement lists no older transfers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum End {
    /// The statement has as many transfers as were requested, or all that exist.
    #[default]
    Complete,
    /// The log does not reach back further.
    LogEnds,
    /// Reading took too long, or too many requests were waiting. Another request may get further.
    TimeUp,
    /// The server cannot read its log. The server's own messages give the cause.
    Unreadable,
}
