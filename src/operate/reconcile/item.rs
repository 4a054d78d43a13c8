//! The changes that a recovery reports.

use std::fmt;

use crate::base::types::{AccountId, ShardId, Slot, Transfer, TxnId};
use crate::ledger::{Request, Stamp};

/// The key of the transaction that settles a partial one is this text and the stamp (R4).
pub(crate) const SETTLES: &str = "settles:";

/// A change that makes the shards fit together. A shard is the one that lacks the transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Item {
    Completed(ShardId, String),
    Undone {
        shard: ShardId,
        what: String,
        /// Whether it has spent a reservation, which does not come back.
        needs_hold: bool,
    },
    /// The side was missing before the last restore or recovery, and stays so.
    Unmatched(ShardId, String),
    /// All other participants hold a YES, so its client may have heard *committed*.
    Aborted(ShardId, String),
    /// Only these transfers of a transaction are left.
    Partial(Stamp, Box<Request>),
    /// A `POST` without a reference of its own has lost its `HOLD`.
    WithoutReference(String),
    Opened(String),
    Overdrawn(String, i128),
    Owes(AccountId, i128),
    /// An account takes this part of the difference in the sum of all numbered accounts.
    Absorbs(AccountId, i128),
    /// The log of a shard is without gaps only from this slot on.
    Unchecked(ShardId, Slot),
}

impl Item {
    /// The shard that has certainly lost this transaction.
    pub(super) fn lacking_shard(&self) -> Option<ShardId> {
        match self {
            Item::Completed(shard, _) | Item::Undone { shard, .. } => Some(*shard),
            _ => None,
        }
    }
}

/// Names a transaction of numbered accounts.
pub(super) fn describe(id: TxnId, transfers: &[Transfer]) -> String {
    format!("{id} {}", transfers.iter().map(Transfer::to_string).collect::<Vec<_>>().join(", "))
}

/// Tells an operator how to settle a partial transaction.
pub(crate) fn settling_advice(stamp: Stamp) -> String {
    format!(
        "make the missing transfers, or reverse the others, with one TRANSACT that has KEY {SETTLES}{stamp} and FORCE"
    )
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Completed(shard, what) => write!(f, "completed: {what}; {shard} gets its side"),
            Item::Undone { shard, what, needs_hold } => {
                let advice =
                    if *needs_hold { "; its reservation is gone, so repeat the HOLD first" } else { "" };
                write!(f, "undone: {what}; {shard} has lost its side{advice}")
            }
            Item::Unmatched(shard, what) => {
                write!(
                    f,
                    "unmatched: {what}; {shard} lacked its side before the last restore, and does not get it"
                )
            }
            Item::Aborted(shard, what) => write!(f, "aborted: {what}; {shard} may have lost its vote"),
            Item::Partial(stamp, request) => {
                write!(
                    f,
                    "in part: {stamp} {request}; its other transfers are lost, and its key is blocked; {}",
                    settling_advice(*stamp)
                )
            }
            Item::WithoutReference(what) => write!(
                f,
                "no reference: {what}; its HOLD is lost, with any reference and memo, so FIND misses this payment"
            ),
            Item::Opened(account) => {
                write!(f, "opened again: {account}, with the limit 0 until its OPEN is repeated")
            }
            Item::Overdrawn(account, balance) => write!(f, "beyond its limit: {account}, with {balance}"),
            Item::Owes(account, amount) => {
                write!(f, "in debt: account {account} has spent {amount} that it should return")
            }
            Item::Unchecked(shard, first) => write!(
                f,
                "unchecked: the log of {shard} begins at slot {first}; if another shard has lost its part of an \
                 earlier transaction of numbered accounts, the rest stays, and a repetition may answer OK all the same"
            ),
            Item::Absorbs(account, change) => {
                write!(f, "difference: account {account} changes by {change:+}")
            }
        }
    }
}
