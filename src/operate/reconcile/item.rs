//! The changes that a recovery reports.

use std::fmt;

use crate::base::types::{AccountId, ShardId, Slot, Transfer, TxnId};
use crate::ledger::{Request, Stamp};

/// The prefix of the key of a transaction that settles a partially recovered one. The stamp of the
/// partial transaction follows it (R4).
pub(crate) const SETTLES: &str = "settles:";

/// A line of a recovery's report: a change that makes the shards consistent, or a warning. Unless a
/// variant says otherwise, its `ShardId` is the shard that lacks the transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RecoveryItem {
    Completed(ShardId, String),
    Undone {
        shard: ShardId,
        what: String,
        /// Whether the transaction spent a reservation, which is not restored.
        needs_hold: bool,
    },
    /// The shard's side was already missing before the last restore or recovery, and stays missing.
    Unmatched(ShardId, String),
    /// The transaction aborts, but all other participants voted YES, so its client may have
    /// received *committed*.
    Aborted(ShardId, String),
    /// Only the transfers in this request are left of the transaction.
    Partial(Stamp, Box<Request>),
    /// A `POST` without a reference of its own has lost its `HOLD`.
    WithoutReference(String),
    /// A shard had lost this named account, which is opened again with the limit 0.
    Opened(String),
    Overdrawn(String, i128),
    /// The numbered account should return this amount, but has already spent it.
    Owes(AccountId, i128),
    /// The account absorbs this part of the difference in the sum of all numbered accounts.
    Absorbs(AccountId, i128),
    /// The log of this shard has no gaps only from this slot on.
    Unchecked(ShardId, Slot),
}

impl RecoveryItem {
    /// The shard that has certainly lost the item's transaction, if any.
    pub(super) fn lacking_shard(&self) -> Option<ShardId> {
        match self {
            RecoveryItem::Completed(shard, _) | RecoveryItem::Undone { shard, .. } => Some(*shard),
            _ => None,
        }
    }
}

/// Describes a transaction of numbered accounts.
pub(super) fn describe(id: TxnId, transfers: &[Transfer]) -> String {
    format!("{id} {}", transfers.iter().map(Transfer::to_string).collect::<Vec<_>>().join(", "))
}

/// Returns the advice for an operator on how to settle a partial transaction.
pub(crate) fn settling_advice(stamp: Stamp) -> String {
    format!(
        "make the missing transfers, or reverse the others, with one TRANSACT that has KEY {SETTLES}{stamp} and FORCE"
    )
}

impl fmt::Display for RecoveryItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoveryItem::Completed(shard, what) => write!(f, "completed: {what}; {shard} gets its side"),
            RecoveryItem::Undone { shard, what, needs_hold } => {
                let advice =
                    if *needs_hold { "; its reservation is gone, so repeat the HOLD first" } else { "" };
                write!(f, "undone: {what}; {shard} has lost its side{advice}")
            }
            RecoveryItem::Unmatched(shard, what) => {
                write!(
                    f,
                    "unmatched: {what}; {shard} lacked its side before the last restore, and does not get it"
                )
            }
            RecoveryItem::Aborted(shard, what) => {
                write!(f, "aborted: {what}; {shard} may have lost its vote")
            }
            RecoveryItem::Partial(stamp, request) => {
                write!(
                    f,
                    "in part: {stamp} {request}; its other transfers are lost, and its key is blocked; {}",
                    settling_advice(*stamp)
                )
            }
            RecoveryItem::WithoutReference(what) => write!(
                f,
                "no reference: {what}; its HOLD is lost, with any reference and memo, so FIND misses this payment"
            ),
            RecoveryItem::Opened(account) => {
                write!(f, "opened again: {account}, with the limit 0 until its OPEN is repeated")
            }
            RecoveryItem::Overdrawn(account, balance) => {
                write!(f, "beyond its limit: {account}, with {balance}")
            }
            RecoveryItem::Owes(account, amount) => {
                write!(f, "in debt: account {account} has spent {amount} that it should return")
            }
            RecoveryItem::Unchecked(shard, first) => write!(
                f,
                "unchecked: the log of {shard} begins at slot {first}; if another shard has lost its part of an \
                 earlier transaction of numbered accounts, the rest stays, and a retry may still be answered with OK"
            ),
            RecoveryItem::Absorbs(account, change) => {
                write!(f, "difference: account {account} changes by {change:+}")
            }
        }
    }
}
