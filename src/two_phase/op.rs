//! The operations that clients submit to a coordinator, and their outcomes.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::bank::command::{EncodedRequest, Intent, Ttl};
use crate::bank::numbered::statement::Statement;
use crate::base::hash::crc32c::crc32c;
use crate::base::types::{AccountId, KeyText, Reason, Session, Transfer, Transfers, TxnId, Value};
use crate::ledger::grammar::numbered::Numbered;
use crate::ledger::{
    self, Account, AccountInfo, Decline, Query, Reading, Stamp, Unread, bucket_of, grammar, is_world,
};
use crate::two_phase::Detail;
use crate::two_phase::links::servers::ShardReach;

/// An operation that a client submits to a coordinator.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Op {
    Transfer(Transfer),
    /// A linearizable read of a numbered account.
    Read(AccountId, Detail),
    /// Opens a session for transfers with client-chosen ids.
    Open,
    /// A transfer with a client-chosen id, so that the client may submit it again, to this or
    /// another coordinator. The id is bound to one transfer, which takes effect at most once. Its
    /// sequence number is at most [`Coordinator::max_client_seq`].
    ///
    /// [`Coordinator::max_client_seq`]: crate::two_phase::Coordinator::max_client_seq
    WithClientId {
        id: TxnId,
        transfer: Transfer,
    },
    /// Several transfers that take effect atomically. If the client chooses an id, the id is bound
    /// to the whole list.
    Transaction {
        id: Option<TxnId>,
        transfers: Transfers,
    },
    /// A transaction of numbered accounts with an idempotency key of 1 to 128 bytes. The transfers
    /// take effect at most once under this key, no matter who submits them or how often.
    Keyed {
        /// The account to which the key belongs. `None` means the payer with the lowest number.
        owner: Option<AccountId>,
        key: KeyText,
        transfers: Transfers,
        intent: Intent,
    },
    /// Lists the latest transfers of a numbered account, up to the given count.
    History(AccountId, u32),
    /// Looks up how a transaction ended.
    Lookup(TxnId),
    /// Asks every shard whether it has a leader. Shards that are known to have no majority are
    /// asked only if `anew` is set.
    Confirm {
        anew: bool,
    },
    /// Waits until all earlier operations are finished in all shards that have a majority,
    /// including the delivery of their outcomes.
    AwaitIdle,
    /// A transaction of named accounts that has passed [`ledger::Request::check`].
    Ledger {
        request: EncodedRequest,
        /// The user, as set by the gateway regardless of what the program claims. Empty in a bank
        /// without users.
        user: SmolStr,
    },
    /// A linearizable read of a named account.
    Account(Account),
    /// A valid query about the history of named accounts.
    Query(Arc<Query>),
    /// Encoded transactions of named accounts, which a program sends to a gateway. The gateway
    /// executes as long a prefix of them as it has capacity for, as a separate pipeline.
    Sequence {
        calls: Value,
        stops_at_refusal: bool,
    },
}

impl Op {
    /// The client-chosen id of the transaction, if it has one.
    pub(crate) fn id(&self) -> Option<TxnId> {
        match self {
            Op::WithClientId { id, .. } => Some(*id),
            Op::Transaction { id, .. } => *id,
            _ => None,
        }
    }

    /// The operation for a valid request of named accounts.
    pub fn ledger(request: impl Borrow<ledger::Request>) -> Op {
        EncodedRequest::new(request.borrow()).into()
    }

    /// Stands for an invalid request from a program. It is an empty transaction, which a gateway
    /// refuses.
    pub(crate) fn malformed() -> Op {
        Op::Transaction { id: None, transfers: Transfers::new() }
    }

    /// Builds the operation that cancels a key of a numbered account, or voids the key's
    /// reservation. The log format needs a complete transfer, of which only the payer matters.
    pub fn on_key(account: AccountId, key: KeyText, intent: Intent) -> Op {
        Op::Keyed {
            owner: None,
            key,
            transfers: [Transfer { from: account, to: account, amount: 0 }].into(),
            intent,
        }
    }

    /// The intent of an [`Op::Keyed`], and `None` for every other operation.
    pub(crate) fn intent(&self) -> Option<Intent> {
        if let Op::Keyed { intent, .. } = self { Some(*intent) } else { None }
    }

    /// Whether the client has given the operation an idempotency key.
    pub(crate) fn has_key(&self) -> bool {
        self.intent().is_some()
            || matches!(self, Op::Ledger { request, .. } if !request.entry().key.is_empty())
    }

    /// Whether the operation may change an account or a key.
    pub(crate) fn is_transaction(&self) -> bool {
        matches!(self, Op::Ledger { .. } | Op::Sequence { .. }) || !self.transfers().is_empty()
    }

    /// Whether the bank recognises a duplicate of the operation. The library adds a key to every
    /// request of named accounts that needs one for that.
    pub(crate) fn is_identified(&self) -> bool {
        self.id().is_some() || self.has_key() || matches!(self, Op::Ledger { .. } | Op::Sequence { .. })
    }

    /// The outcome to report if the operation was not sent to any server.
    pub(crate) fn outcome_if_unsent(&self) -> Outcome {
        match self {
            // An earlier copy may be in flight.
            _ if self.is_identified() => Outcome::Unknown,
            Op::Lookup(_) => Outcome::NoAnswer,
            Op::Open => Outcome::Aborted(Reason::NoSession),
            _ => Outcome::Aborted(Reason::NoQuorum),
        }
    }

    /// The transfers of numbered accounts in the operation. A request that reserves, posts or voids
    /// money has a transfer, too.
    pub fn transfers(&self) -> &[Transfer] {
        match self {
            Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => std::slice::from_ref(transfer),
            Op::Transaction { transfers, .. } | Op::Keyed { transfers, .. } => transfers,
            _ => &[],
        }
    }
}

/// Converts a validated command into its operation. A read of the history may need further
/// operations. A local read needs no coordinator; if it is converted nevertheless, it becomes a
/// linearizable read.
impl From<Numbered> for Op {
    #[inline]
    fn from(request: Numbered) -> Op {
        let keyed = |key, transfer: Transfer, intent| Op::Keyed {
            owner: None,
            key,
            transfers: [transfer].into(),
            intent,
        };
        match request {
            Numbered::Transfer { transfer, key: Some(key), .. } => keyed(key, transfer, Intent::Pay),
            Numbered::Transfer { transfer, id: Some(id), .. } => Op::WithClientId { id, transfer },
            Numbered::Transfer { transfer, .. } => Op::Transfer(transfer),
            Numbered::Hold { transfer, key, seconds } => {
                keyed(key, transfer, Intent::Hold(Ttl(seconds * 1000)))
            }
            Numbered::Post { transfer, key } => keyed(key, transfer, Intent::Post),
            Numbered::Void { account, key } => Op::on_key(account, key, Intent::Void),
            Numbered::FullBalance(account) => Op::Read(account, Detail::WithReserved),
            Numbered::Balance { account, .. } => Op::Read(account, Detail::Balance),
            Numbered::History { account, count } => Op::History(account, count),
        }
    }
}

impl From<EncodedRequest> for Op {
    #[inline]
    fn from(request: EncodedRequest) -> Op {
        Op::Ledger { request, user: SmolStr::default() }
    }
}

impl From<grammar::Command> for Op {
    fn from(command: grammar::Command) -> Op {
        match command {
            grammar::Command::Write(request) => Op::ledger(request),
            grammar::Command::Balance(account) | grammar::Command::Account(account) => Op::Account(account),
            grammar::Command::Read(read) => Op::Query(Arc::new(read.query().clone())),
            grammar::Command::Transact { account, key, transfers, posts } => Op::Keyed {
                owner: Some(account),
                key,
                transfers,
                intent: if posts { Intent::Post } else { Intent::Pay },
            },
            grammar::Command::Cancel { account, key } => Op::on_key(account, key, Intent::Cancel),
        }
    }
}

/// Whether the operation reads `world` or the whole bank.
pub(super) fn reads_everything(op: &Op) -> bool {
    match op {
        Op::Account(account) => account.is_world(),
        Op::Query(query) => query.accounts().is_none_or(|accounts| accounts.iter().any(Account::is_world)),
        _ => false,
    }
}

/// Calls `visit` for each account of `op`, except the `world` of a transfer, with the account's
/// number or a hash of its name, and whether the account's shard is a participant. A client-chosen
/// id is visited like an account, so that a lookup is ordered after its transfer.
pub(super) fn for_each_account(op: &Op, mut visit: impl FnMut(u64, bool)) {
    let of_name = |name: &[u8]| 1 << 63 | u64::from(bucket_of(name)) << 32 | u64::from(crc32c(name));
    let of_id = |id: TxnId| (1 << 62) ^ id.session.0.rotate_left(16) ^ (id.seq << 40);
    match op {
        Op::Ledger { request, .. } => {
            let entry = request.entry();
            if entry.kind.max_transfers() == 0 {
                visit(of_name(entry.account), true);
            }
            for transfer in entry.transfers() {
                for name in [transfer.from, transfer.to].into_iter().filter(|name| !is_world(name)) {
                    visit(of_name(name), entry.kind.pays() || name == entry.account);
                }
            }
        }
        Op::Account(account) => visit(of_name(account.as_bytes()), true),
        Op::Query(query) => {
            for account in query.accounts().unwrap_or_default() {
                visit(of_name(account.as_bytes()), true);
            }
        }
        Op::Read(account, _) | Op::History(account, _) => visit(account.0, true),
        Op::Lookup(id) => visit(of_id(*id), true),
        _ => {
            let pays = op.intent().is_none_or(|intent| !intent.is_local());
            for transfer in op.transfers() {
                visit(transfer.from.0, true);
                visit(transfer.to.0, pays);
            }
            if let Some(id) = op.id() {
                visit(of_id(id), true);
            }
        }
    }
}

/// The result of an [`Op`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Outcome {
    Committed,
    Aborted(Reason),
    /// The outcome is not known at present. A coordinator sends a second answer if it learns the
    /// outcome later.
    Unknown,
    Balance(u64),
    Opened(Session),
    /// The sequence number of the id is outside the session's range. Nothing was done.
    SessionFull,
    /// The session was closed before this transfer was executed. The transfer will never take
    /// effect.
    Closed,
    /// No shard knows the session of a transfer with a client-chosen id. Either the session was
    /// never opened, or the transfer's outcome is lost permanently.
    Forgotten,
    Found(Found),
    /// A lookup failed because a shard has no majority. This does not say how the transfer ended,
    /// and in particular not that it aborted (T8).
    NoAnswer,
    /// The answer to a read [with the reserved money](Detail::WithReserved).
    FullBalance {
        balance: u64,
        reserved: u64,
    },
    /// The answer to [`Op::History`].
    History(Statement),
    /// The shard that would store the idempotency key has reached its limit of keys. This request
    /// did nothing.
    KeysFull,
    /// Nothing is reserved under the key: it was never reserved, has been released, or the
    /// reservation has expired. A request that needs no reservation gets this outcome if its key
    /// was cancelled.
    NotReserved,
    /// A shard does not support the operation yet, because one of its servers runs an older
    /// release. Nothing was sent.
    Unsupported,
    /// The answer to [`Op::Confirm`], indexed by shard. No entry is `Searching`.
    Confirmed(Vec<ShardReach>),
    /// The answer to [`Op::AwaitIdle`].
    Idle,
    /// A transaction of named accounts has taken effect with this stamp. The library also gets
    /// this for a retry, unless its call is ordered.
    Stamped(Stamp),
    /// A transaction of named accounts did nothing, because of the state of an account or of its
    /// key.
    Declined(Decline),
    /// The answer to [`Op::Account`].
    Account(Box<AccountInfo>),
    /// The answer to [`Op::Query`], unless that is [`Outcome::Unsupported`].
    Read(Box<Result<Reading, Unread>>),
    /// An earlier request with the same key has taken effect with this stamp, as the vote of the
    /// key's shard says.
    Repeated(Stamp),
    /// The operation did nothing, because its pipeline has stopped (O4), or because a lane of the
    /// client library has returned it unsent.
    Skipped,
    /// The answer to [`Op::Sequence`], with one outcome for each transaction of a prefix. The
    /// transactions after that prefix were skipped.
    Sequence(Vec<StepOutcome>),
}

/// The [`Outcome`] of one transaction of a sequence. It is a separate type so that a decoder cannot
/// meet outcomes that are nested without limit.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum StepOutcome {
    Stamped { stamp: Stamp, is_repeated: bool },
    Declined(Decline),
    Aborted(Reason),
    Unsupported,
    Skipped,
    Unknown,
}

impl From<Outcome> for StepOutcome {
    fn from(outcome: Outcome) -> StepOutcome {
        match outcome {
            Outcome::Stamped(stamp) => StepOutcome::Stamped { stamp, is_repeated: false },
            Outcome::Repeated(stamp) => StepOutcome::Stamped { stamp, is_repeated: true },
            Outcome::Declined(decline) => StepOutcome::Declined(decline),
            Outcome::Aborted(reason) => StepOutcome::Aborted(reason),
            Outcome::Unsupported => StepOutcome::Unsupported,
            Outcome::Skipped => StepOutcome::Skipped,
            _ => StepOutcome::Unknown,
        }
    }
}

impl From<StepOutcome> for Outcome {
    fn from(step: StepOutcome) -> Outcome {
        match step {
            StepOutcome::Stamped { stamp, is_repeated: false } => Outcome::Stamped(stamp),
            StepOutcome::Stamped { stamp, is_repeated: true } => Outcome::Repeated(stamp),
            StepOutcome::Declined(decline) => Outcome::Declined(decline),
            StepOutcome::Aborted(reason) => Outcome::Aborted(reason),
            StepOutcome::Unsupported => Outcome::Unsupported,
            StepOutcome::Skipped => Outcome::Skipped,
            StepOutcome::Unknown => Outcome::Unknown,
        }
    }
}

/// The result of looking up a transaction by its id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Found {
    Committed,
    /// Aborted permanently, unless the client gives the id to another transfer. The reason is
    /// `None` if no shard remembers it, or if the session was closed before the transfer was
    /// executed.
    Aborted(Option<Reason>),
    /// The transfer is in progress, or waits for its recovery (T4).
    InDoubt,
    /// The transaction has ended, and the bank has forgotten its outcome. (If a coordinator chose
    /// the id, a shard that does not take part in the transaction may cause this answer too early.)
    Finished,
    /// No shard knows the transfer, which may still arrive. A bank that was restored from a backup
    /// also gives this answer for the original bank's ids that were unused when the backup was
    /// made. Their transfers may have been executed afterwards.
    NeverSeen,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Found::Committed => f.write_str("committed"),
            Found::Aborted(Some(reason)) => write!(f, "aborted: {}", reason.name()),
            Found::Aborted(None) => f.write_str("aborted"),
            Found::InDoubt => f.write_str("in doubt"),
            Found::Finished => f.write_str("finished"),
            Found::NeverSeen => f.write_str("never seen"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec;

    /// A decoder that reserved the memory first would fail for another reason, or exhaust it.
    #[test]
    fn an_announced_length_reserves_no_memory() {
        let error = |length: u64| {
            let mut bytes = Vec::new();
            codec::encode(&Op::Transaction { id: None, transfers: Transfers::new() }, &mut bytes);
            let mut empty = Vec::new();
            codec::encode(&0_u64, &mut empty);
            bytes.truncate(bytes.len() - empty.len());
            codec::encode(&length, &mut bytes);
            codec::decode::<Op>(&bytes).expect_err("the transfers are missing").to_string()
        };
        assert_eq!(error(1 << 50), error(2));
    }
}
