//! The statement of an account, as clients get it.

use serde::{Deserialize, Serialize};

use crate::base::types::{AccountId, TxnId};

/// One transfer of an account.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Movement {
    /// The amount that the account received. It is negative if the account paid.
    pub amount: i64,
    pub other: AccountId,
    /// The money of the account after the transaction, with what was reserved.
    pub balance: u64,
    pub id: TxnId,
    /// The key, if the client gave one.
    pub key: Option<Vec<u8>>,
}

/// The last transfers of an account, newest first.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Statement {
    pub movements: Vec<Movement>,
    pub end: End,
}

impl Statement {
    /// Whether older transfers may exist that were asked for, but not listed.
    pub fn ends_early(&self) -> bool {
        self.end != End::Complete
    }
}

/// Why a statement has no older transfers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum End {
    /// It has as many as were asked for, or all that there are.
    #[default]
    Complete,
    /// The log does not reach back further.
    LogEnds,
    /// Reading took too long, or too many requests waited. The next one may get further.
    TimeUp,
    /// The server cannot read its log, and its messages say why.
    Unreadable,
}
