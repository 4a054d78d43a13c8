//! The operations that clients submit to a coordinator.

use std::borrow::Borrow;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::calls::{EncodedRequest, Intent, NumberedRequest, Ttl};

use crate::base::hash::crc32c::crc32c;
use crate::base::types::{AccountId, KeyText, Reason, Transfer, Transfers, TxnId, Value};
use crate::calls::outcome::{Outcome, Unserved, WriteOutcome};

use crate::ledger::grammar::numbered::Numbered;
use crate::ledger::{self, Account, Query, bucket_of, grammar, is_world};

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
    /// sequence number lies within the [window](client_id_window).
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
    /// A request of numbered accounts with an idempotency key of 1 to 128 bytes. It takes effect at
    /// most once under this key, no matter who submits it or how often.
    Keyed {
        /// The payer to which the key belongs, if the client names one for a payment or a post.
        /// Otherwise it is the payer with the lowest number, or the only account.
        owner: Option<AccountId>,
        key: KeyText,
        request: NumberedRequest,
        /// Whether a refusal leaves the key unused (L15).
        keeps_key: bool,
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
    /// Like `Account`, for a client that needs only the balance. A pipeline may answer with nothing
    /// more (O6).
    NamedBalance(Account),
    /// A valid query about the history of named accounts.
    Query(Arc<Query>),
    /// Encoded transactions of named accounts, which a program sends to a gateway. The gateway
    /// executes as long a prefix of them as it has capacity for, as a separate pipeline.
    Sequence {
        calls: Value,
        stops_at_refusal: bool,
    },
}

/// The amounts that a read of a numbered account returns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Detail {
    Balance,
    /// The balance, and separately the reserved money.
    WithReserved,
}

/// Returns how many sequence numbers of a session clients may choose themselves, for a session
/// window of `window`. These transactions are remembered as long as the session, because only the
/// client knows which of them it will retry.
pub fn client_id_window(window: u64) -> u64 {
    (window / 16).max(4).min(window)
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

    /// The operation for a request of numbered accounts, whose key belongs to its default owner.
    pub fn keyed(key: &[u8], request: NumberedRequest) -> Op {
        Op::Keyed { owner: None, key: key.into(), request, keeps_key: false }
    }

    /// Lets a refusal leave the key unused, if the operation has one of a numbered account.
    pub fn keeping_key(mut self) -> Op {
        if let Op::Keyed { keeps_key, .. } = &mut self {
            *keeps_key = true;
        }
        self
    }

    /// Returns the intent of an operation that has a key of a numbered account.
    pub(crate) fn intent(&self) -> Option<Intent> {
        if let Op::Keyed { request, .. } = self { Some(request.intent()) } else { None }
    }

    /// The idempotency key, if it belongs to a numbered account.
    pub(crate) fn numbered_key(&self) -> Option<&KeyText> {
        if let Op::Keyed { key, .. } = self { Some(key) } else { None }
    }

    /// The numbered accounts of a transaction. Some may be repeated.
    pub(crate) fn numbered_accounts(&self) -> impl Iterator<Item = AccountId> {
        let lone = if let Op::Keyed { request, .. } = self { request.lone_account() } else { None };
        self.transfers().iter().flat_map(|transfer| [transfer.from, transfer.to]).chain(lone)
    }

    /// Whether the client has given the operation an idempotency key.
    pub(crate) fn has_key(&self) -> bool {
        self.intent().is_some()
            || matches!(self, Op::Ledger { request, .. } if !request.entry().key.is_empty())
    }

    /// Whether the operation may change an account or a key.
    pub(crate) fn is_transaction(&self) -> bool {
        matches!(self, Op::Ledger { .. } | Op::Sequence { .. } | Op::Keyed { .. })
            || !self.transfers().is_empty()
    }

    /// Whether the bank recognises a duplicate of the operation. The library adds a key to every
    /// request of named accounts that needs one for that.
    pub(crate) fn is_identified(&self) -> bool {
        self.id().is_some() || self.has_key() || matches!(self, Op::Ledger { .. } | Op::Sequence { .. })
    }

    /// Returns the outcome of this operation if it fails for `cause`.
    pub(crate) fn failed(&self, cause: Unserved) -> Outcome {
        if !self.is_transaction() {
            return cause.into();
        }
        Outcome::Write(match cause {
            Unserved::Refused(reason) => WriteOutcome::Aborted(reason),
            Unserved::Unsupported => WriteOutcome::Unsupported,
            Unserved::Skipped => WriteOutcome::Skipped,
            Unserved::NoAnswer => WriteOutcome::Unknown,
        })
    }

    /// The outcome to report if the operation was not sent to any server.
    pub(crate) fn outcome_if_unsent(&self) -> Outcome {
        self.failed(match self {
            // An earlier copy may be in flight.
            _ if self.is_identified() => Unserved::NoAnswer,
            Op::Lookup(_) => Unserved::NoAnswer,
            Op::Open => Unserved::Refused(Reason::NoSession),
            _ => Unserved::Refused(Reason::NoQuorum),
        })
    }

    /// The transfers of numbered accounts in the operation. A request that reserves or posts money
    /// has a transfer, too.
    pub fn transfers(&self) -> &[Transfer] {
        match self {
            Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => std::slice::from_ref(transfer),
            Op::Transaction { transfers, .. } => transfers,
            Op::Keyed { request, .. } => request.transfers(),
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
        let keyed = |key, request| Op::Keyed { owner: None, key, request, keeps_key: false };
        match request {
            Numbered::Transfer { transfer, key: Some(key), .. } => {
                keyed(key, NumberedRequest::Transfer(transfer))
            }
            Numbered::Transfer { transfer, id: Some(id), .. } => Op::WithClientId { id, transfer },
            Numbered::Transfer { transfer, .. } => Op::Transfer(transfer),
            Numbered::Hold { transfer, key, seconds } => {
                keyed(key, NumberedRequest::Hold { transfer, ttl: Ttl(seconds * 1000) })
            }
            Numbered::Post { transfer, key } => keyed(key, NumberedRequest::Post([transfer].into())),
            Numbered::Void { account, key } => keyed(key, NumberedRequest::Void(account)),
            Numbered::KeepingKey(request) => Op::from(*request).keeping_key(),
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
            grammar::Command::Balance(account) => Op::NamedBalance(account),
            grammar::Command::Account(account) => Op::Account(account),
            grammar::Command::Read(read) => Op::Query(Arc::new(read.query().clone())),
            grammar::Command::Transact { account, key, transfers, posts, keeps_key } => Op::Keyed {
                keeps_key,
                owner: Some(account),
                key,
                request: if posts {
                    NumberedRequest::Post(transfers)
                } else {
                    NumberedRequest::pay(transfers)
                },
            },
            grammar::Command::Cancel { account, key } => {
                Op::Keyed { owner: None, key, request: NumberedRequest::Cancel(account), keeps_key: false }
            }
        }
    }
}

/// Whether the operation reads `world` or the whole bank.
pub(crate) fn reads_everything(op: &Op) -> bool {
    match op {
        Op::Account(account) | Op::NamedBalance(account) => account.is_world(),
        Op::Query(query) => query.reads_everything(),
        _ => false,
    }
}

/// Calls `visit` for each account of `op`, except the `world` of a transfer, with the account's
/// number or a hash of its name, and whether a transaction may change the account. A reservation
/// does not change its receiver. A client-chosen id is visited like an account, so that a lookup is
/// ordered after its transfer.
pub(crate) fn for_each_account(op: &Op, mut visit: impl FnMut(u64, bool)) {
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
        Op::Account(account) | Op::NamedBalance(account) => visit(of_name(account.as_bytes()), true),
        Op::Query(query) => {
            for account in query.accounts().unwrap_or_default() {
                visit(of_name(account.as_bytes()), true);
            }
        }
        Op::Read(account, _) | Op::History(account, _) => visit(account.0, true),
        Op::Keyed { request, .. } if let Some(account) = request.lone_account() => visit(account.0, true),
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
