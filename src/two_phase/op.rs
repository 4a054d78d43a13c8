//! The operations that clients submit to a coordinator, and their outcomes.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::bank::command::{Intent, Ttl};
use crate::bank::numbered::statement::Statement;
use crate::base::hash::crc32c::crc32c;
use crate::base::types::{AccountId, KeyText, Reason, Session, Transfer, Transfers, TxnId, Value};
use crate::ledger::grammar::numbered::Numbered;
use crate::ledger::{self, Account, AccountInfo, Decline, Query, Reading, Stamp, Unread, bucket_of, grammar};
use crate::two_phase::Detail;
use crate::two_phase::links::servers::Reach;

/// The operations that clients submit.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Op {
    Transfer(Transfer),
    /// A linearizable read of a numbered account.
    Read(AccountId, Detail),
    /// Open a session for transfers whose ids the client chooses.
    Open,
    /// A transfer whose id the client chooses, so that it may submit the transfer again, here or
    /// elsewhere. The id stands for one transfer, which takes effect at most once. Its sequence
    /// number is at most [`Coordinator::max_client_seq`].
    ///
    /// [`Coordinator::max_client_seq`]: crate::two_phase::Coordinator::max_client_seq
    WithClientId {
        id: TxnId,
        transfer: Transfer,
    },
    /// Several transfers that take effect together or not at all. If the client chooses an id, it
    /// stands for the whole list.
    Transaction {
        id: Option<TxnId>,
        transfers: Transfers,
    },
    /// The same with a key of the client's own, of 1 to 128 bytes. The transfers take effect at
    /// most once, whoever asks for them with this key, and however often.
    Keyed {
        /// The account to which the key belongs, unless that is the lowest payer.
        owner: Option<AccountId>,
        key: KeyText,
        transfers: Transfers,
        intent: Intent,
    },
    /// List the last transfers of an account, at most so many.
    Statement(AccountId, u32),
    /// Ask how a transaction ended.
    Lookup(TxnId),
    /// Ask every shard whether it has a leader. Shards that are known to lack a majority are asked
    /// only if `anew` is set.
    Confirm {
        anew: bool,
    },
    /// Wait until all earlier operations are finished, outcomes included, in all shards that have a
    /// majority.
    Settle,
    /// A transaction of named accounts that has passed [`ledger::Request::check`].
    Ledger {
        request: Arc<ledger::Request>,
        /// The gateway names the user, whatever a program claims. It is empty in an open bank.
        user: SmolStr,
    },
    /// A linearizable read of a named account.
    Account(Account),
    /// A valid question about the past of named accounts.
    Query(Arc<Query>),
    /// Encoded transactions of named accounts, which a program sends to a gateway. The gateway runs
    /// as many of the first ones as it can take, as a pipeline of their own.
    Sequence {
        calls: Value,
        stops_at_refusal: bool,
    },
}

impl Op {
    /// The id that the client gave to its transaction, if it gave one.
    pub(crate) fn id(&self) -> Option<TxnId> {
        match self {
            Op::WithClientId { id, .. } => Some(*id),
            Op::Transaction { id, .. } => *id,
            _ => None,
        }
    }

    /// The operation for a valid request of named accounts.
    pub fn ledger(request: impl Into<Arc<ledger::Request>>) -> Op {
        Op::Ledger { request: request.into(), user: SmolStr::default() }
    }

    /// The operation for a request that rules the key of a numbered account out, or voids its
    /// reservation. The log has a whole transfer, of which only the payer matters.
    pub fn on_key(account: AccountId, key: KeyText, intent: Intent) -> Op {
        Op::Keyed {
            owner: None,
            key,
            transfers: [Transfer { from: account, to: account, amount: 0 }].into(),
            intent,
        }
    }

    /// The purpose of a transaction of numbered accounts that has a key.
    pub(crate) fn intent(&self) -> Option<Intent> {
        if let Op::Keyed { intent, .. } = self { Some(*intent) } else { None }
    }

    /// Whether the client has given it a key.
    pub(crate) fn has_key(&self) -> bool {
        self.intent().is_some() || matches!(self, Op::Ledger { request, .. } if request.key.is_some())
    }

    /// Whether it may change an account or a key.
    pub(crate) fn is_transaction(&self) -> bool {
        matches!(self, Op::Ledger { .. } | Op::Sequence { .. }) || !self.transfers().is_empty()
    }

    /// Whether the bank recognises another copy of it. The library gives a key to every request of
    /// named accounts that needs one for that.
    pub(crate) fn is_identified(&self) -> bool {
        self.id().is_some() || self.has_key() || matches!(self, Op::Ledger { .. } | Op::Sequence { .. })
    }

    /// The outcome if no server has received it.
    pub(crate) fn unsent(&self) -> Outcome {
        match self {
            // An earlier copy may be under way.
            _ if self.is_identified() => Outcome::Unknown,
            Op::Lookup(_) => Outcome::NoAnswer,
            Op::Open => Outcome::Aborted(Reason::NoSession),
            _ => Outcome::Aborted(Reason::NoQuorum),
        }
    }

    /// The transfers of numbered accounts that it asks for. Requests for reserved money name them
    /// as well.
    pub fn transfers(&self) -> &[Transfer] {
        match self {
            Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => std::slice::from_ref(transfer),
            Op::Transaction { transfers, .. } | Op::Keyed { transfers, .. } => transfers,
            _ => &[],
        }
    }
}

/// The operation for a command that has passed its check. A read of the past may need more.
/// A local read needs no coordinator. If it gets here nevertheless, it becomes a linearizable one.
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
            Numbered::History { account, count } => Op::Statement(account, count),
        }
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

/// Visits each account, and says whether its shard takes part. An id that a client chose counts as
/// an account, so that a lookup follows its transfer.
pub(super) fn for_each_account(op: &Op, mut visit: impl FnMut(u64, bool)) {
    let of_name = |account: &Account| {
        1 << 63 | u64::from(bucket_of(account.as_bytes())) << 32 | u64::from(crc32c(account.as_bytes()))
    };
    let of_id = |id: TxnId| (1 << 62) ^ id.session.0.rotate_left(16) ^ (id.seq << 40);
    match op {
        Op::Ledger { request, .. } if request.transfers().is_empty() => {
            visit(of_name(request.account()), true)
        }
        Op::Ledger { request, .. } => {
            let accounts = request.transfers().iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
            for account in accounts.filter(|account| !account.is_world()) {
                visit(of_name(account), request.kind().pays() || account == request.account());
            }
        }
        Op::Account(account) => visit(of_name(account), true),
        Op::Query(query) => {
            for account in query.accounts().unwrap_or_default() {
                visit(of_name(account), true);
            }
        }
        Op::Read(account, _) | Op::Statement(account, _) => visit(account.0, true),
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

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Outcome {
    Committed,
    Aborted(Reason),
    /// Not known at present. A second answer follows.
    Unknown,
    Balance(u64),
    Opened(Session),
    /// The id lies beyond the session's limit. Nothing was done.
    SessionFull,
    /// The session was closed before this transfer was executed. The transfer will never take
    /// effect.
    Closed,
    /// No shard knows the session of a transfer with a client id. Either it was never opened, or
    /// the transfer's outcome is lost for good.
    Forgotten,
    Found(Found),
    /// A shard without a majority could not be asked about an id. This does not tell how the
    /// transfer ended, and in particular not that it aborted (T8).
    NoAnswer,
    /// The answer to a read [with the reserved money](Detail::WithReserved).
    FullBalance {
        balance: u64,
        reserved: u64,
    },
    /// The answer to [`Op::Statement`].
    Statement(Statement),
    /// The shard that has to remember the key remembers as many as it may. This request did
    /// nothing.
    KeysFull,
    /// Nothing is reserved under the key: it never was, it was given back, or its time is over. A
    /// request that needs no reservation hears this if its key was cancelled.
    NotReserved,
    /// Some shard does not support what the client wants yet, because one of its servers runs an
    /// older release. Nothing was sent.
    Unsupported,
    /// By shard. None of them is `Searching`.
    Confirmed(Vec<Reach>),
    Settled,
    /// A transaction of named accounts has taken effect with this stamp, now or earlier.
    Stamped(Stamp),
    /// It did nothing, for a cause that lies in an account or its key.
    Declined(Decline),
    /// The answer to [`Op::Account`].
    Account(Box<AccountInfo>),
    /// The answer to [`Op::Query`], unless that is [`Outcome::Unsupported`].
    Read(Box<Result<Reading, Unread>>),
    /// An earlier request with the same key has taken effect with this stamp.
    Repeated(Stamp),
    /// The operation did nothing, because its pipeline has stopped (O4).
    Skipped,
    /// The answer to [`Op::Sequence`]. The transactions behind these were skipped.
    Sequence(Vec<StepOutcome>),
}

/// The [`Outcome`] of one transaction of a sequence. A decoder must not find outcomes nested
/// without a limit, so this is a type of its own.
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

/// The answer to a question about a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Found {
    Committed,
    /// Aborted for good, unless the client gives the id to another transfer. The reason is `None`
    /// if no shard remembers it, or if the session was closed before the transfer was executed.
    Aborted(Option<Reason>),
    /// The transfer is under way, or waits for its recovery (T4).
    InDoubt,
    /// The transaction is over and forgotten. (For a coordinator's own transaction, a shard that
    /// does not take part in it may cause this answer too early.)
    Finished,
    /// No shard knows the transfer, which may still arrive. In a restored bank, this also stands
    /// for unused ids of the copied bank's sessions, whose transfers may have been executed after
    /// the copy was made.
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
