//! Words what a recovery loses and changes.

use std::fmt;

use crate::commands::backup::copy::remains::Remains;
use crate::commands::backup::copy::slots;
use crate::commands::report::layout::joined;
use crate::ledger::Stamp;
use crate::protocol::bank::Bank;
use crate::types::{AccountId, ShardId};

/// A change that makes the shards fit together. A shard is the one that lacks the transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Item {
    Completed(ShardId, String),
    Undone(ShardId, String),
    /// All other participants hold a YES, so its client may have heard *committed*.
    Aborted(ShardId, String),
    Unsettled(ShardId, String),
    Opened(String),
    Overdrawn(String, i128),
    Owes(AccountId, i128),
    /// An account takes this part of the difference in the sum of all numbered accounts.
    Absorbs(AccountId, i128),
}

impl Item {
    /// The shard that has certainly lost this transaction.
    pub(super) fn lacking_shard(&self) -> Option<ShardId> {
        match self {
            Item::Completed(shard, _) | Item::Undone(shard, _) | Item::Unsettled(shard, _) => Some(*shard),
            _ => None,
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Completed(shard, what) => write!(f, "completed: {what}; {shard} gets its side"),
            Item::Undone(shard, what) => write!(f, "undone: {what}; {shard} has lost the debit"),
            Item::Aborted(shard, what) => write!(f, "aborted: {what}; {shard} may have lost its vote"),
            Item::Unsettled(shard, what) => {
                write!(f, "not settled: {what}; {shard} cannot take its side, and does not know the key")
            }
            Item::Opened(account) => write!(f, "opened again: {account}, with the limit 0"),
            Item::Overdrawn(account, balance) => write!(f, "beyond its limit: {account}, with {balance}"),
            Item::Owes(account, amount) => {
                write!(f, "in debt: account {account} has spent {amount} that it should return")
            }
            Item::Absorbs(account, change) => {
                write!(f, "difference: account {account} changes by {change:+}")
            }
        }
    }
}

/// Says how much is left of a shard.
pub(super) fn describe(remains: &Remains, bank: &Bank) -> String {
    let (shard, servers, last) = (remains.shard(), joined(&remains.servers), bank.applied());
    if remains.is_whole {
        return format!("{shard}: whole up to slot {last}, from {servers}");
    }
    let lost = match remains.remembered > last {
        true => format!("{} and any later ones are lost", slots(last.next(), remains.remembered)),
        false => "any later slots are lost".into(),
    };
    let mut text =
        format!("{shard}: reaches slot {last}, from {servers}; {lost}, with their acknowledged transactions");
    if remains.known < last {
        let votes = slots(remains.known.next(), last);
        text += &format!("; for {votes} it has only votes, and clients may have heard of other outcomes");
    }
    if bank.ledger().time() > 0 {
        text += &format!("; its named accounts end at {}", Stamp::last_of(bank.ledger().time()));
    }
    text
}
