//! The frozen wire layout of the calls that programs send to a gateway.

use std::borrow::{Borrow, Cow};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::codec::encode_as;
use crate::base::types::{AccountId, KeyText, Transfer, Transfers, TxnId, Value};
use crate::calls::{Detail, Intent, NumberedRequest, Op};
use crate::ledger::section::{Section, put_field};
use crate::ledger::{Account, Query, Request};
use crate::net::call::{Call, CallId, named};

#[derive(Debug, Serialize, Deserialize)]
enum FrozenOp<'a> {
    Transfer(Transfer),
    Read(AccountId),
    /// Opens a session, not an account.
    Open,
    WithClientId {
        id: TxnId,
        transfer: Transfer,
    },
    Transaction {
        id: Option<TxnId>,
        transfers: Transfers,
    },
    /// An operation with an idempotency key. A void or a cancellation names its account by a
    /// transfer of 0 to itself.
    Keyed {
        key: KeyText,
        transfers: Transfers,
        intent: Intent,
    },
    /// Like `Read`, and also requests the reserved amount.
    ReadFull(AccountId),
    Statement(AccountId, u32),
    Lookup(TxnId),
    Confirm {
        anew: bool,
    },
    Settle,
    /// `Keyed` with an explicit `account` that owns the key.
    KeyedBy {
        account: AccountId,
        key: KeyText,
        transfers: Transfers,
        intent: Intent,
    },
    /// The user is not sent, because the gateway knows who has logged in.
    Ledger {
        request: Box<Request>,
    },
    Account(Cow<'a, Account>),
    Query(Arc<Query>),
    Sequence {
        calls: Value,
        stops_at_refusal: bool,
    },
    /// `Ledger` as one [compact call](named), for a request that has a section or keeps its key.
    Entry(Value),
    /// From wire version 20 on: `Keyed` or `KeyedBy`, with its options as a [`Section`].
    TaggedKeyed {
        owner: Option<AccountId>,
        key: KeyText,
        transfers: Transfers,
        intent: Intent,
        options: Value,
    },
}

/// The option by which a request keeps its key.
const KEEPS_KEY: u8 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FrozenCall<'a> {
    tag: u64,
    op: FrozenOp<'a>,
}

/// A ping and a question for the role travel as `Settle`, which every gateway answers itself, with
/// these tags.
const PING_TAG: u64 = u64::MAX;
const ROLE_TAG: u64 = u64::MAX - 1;

encode_as!(CallId => u64);

impl From<&CallId> for u64 {
    fn from(id: &CallId) -> u64 {
        match id {
            CallId::Op(tag) => *tag,
            CallId::Ping => PING_TAG,
            CallId::Role => ROLE_TAG,
        }
    }
}

impl From<u64> for CallId {
    fn from(tag: u64) -> CallId {
        match tag {
            PING_TAG => CallId::Ping,
            ROLE_TAG => CallId::Role,
            tag => CallId::Op(tag),
        }
    }
}

impl<O: Borrow<Op>> Serialize for Call<O> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let op = match self {
            Call::Op { op, .. } => op.borrow().into(),
            Call::Invalid { .. } => return Err(serde::ser::Error::custom("an invalid call is never sent")),
            Call::Ping | Call::Role => FrozenOp::Settle,
        };
        FrozenCall { tag: u64::from(&self.id()), op }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Call {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Call, D::Error> {
        let FrozenCall { tag, op } = FrozenCall::deserialize(deserializer)?;
        Ok(match CallId::from(tag) {
            CallId::Op(tag) => op.into_op().map_or(Call::Invalid { tag }, |op| Call::Op { tag, op }),
            CallId::Ping => Call::Ping,
            CallId::Role => Call::Role,
        })
    }
}

impl<'a> From<&'a Op> for FrozenOp<'a> {
    fn from(message: &'a Op) -> FrozenOp<'a> {
        match message {
            Op::Read(account, Detail::Balance) => FrozenOp::Read(*account),
            Op::Read(account, Detail::WithReserved) => FrozenOp::ReadFull(*account),
            Op::Keyed { owner, key, request, keeps_key } => {
                let key = key.clone();
                let transfers = frozen_transfers(request);
                let intent = request.intent();
                match *owner {
                    owner if *keeps_key => {
                        let mut options = Vec::new();
                        put_field(&mut options, KEEPS_KEY, &[1]);
                        FrozenOp::TaggedKeyed {
                            owner,
                            key,
                            transfers,
                            intent,
                            options: Value::from_slice(&options),
                        }
                    }
                    None => FrozenOp::Keyed { key, transfers, intent },
                    Some(account) => FrozenOp::KeyedBy { account, key, transfers, intent },
                }
            }
            Op::Ledger { request, .. } if request.entry().has_section() || request.entry().keeps_key() => {
                FrozenOp::Entry(named::encode_sequence(std::iter::once(request)).0)
            }
            Op::Ledger { request, .. } => FrozenOp::Ledger { request: Box::new(request.decode()) },
            Op::Transfer(transfer) => FrozenOp::Transfer(*transfer),
            Op::Open => FrozenOp::Open,
            Op::WithClientId { id, transfer } => FrozenOp::WithClientId { id: *id, transfer: *transfer },
            Op::Transaction { id, transfers } => {
                FrozenOp::Transaction { id: *id, transfers: transfers.clone() }
            }
            Op::History(account, count) => FrozenOp::Statement(*account, *count),
            Op::Lookup(id) => FrozenOp::Lookup(*id),
            Op::Confirm { anew } => FrozenOp::Confirm { anew: *anew },
            Op::AwaitIdle => FrozenOp::Settle,
            Op::Account(account) | Op::NamedBalance(account) => FrozenOp::Account(Cow::Borrowed(account)),
            Op::Query(query) => FrozenOp::Query(query.clone()),
            Op::Sequence { calls, stops_at_refusal } => {
                FrozenOp::Sequence { calls: calls.clone(), stops_at_refusal: *stops_at_refusal }
            }
        }
    }
}

fn frozen_transfers(request: &NumberedRequest) -> Transfers {
    match request.lone_account() {
        Some(from) => [Transfer { from, to: from, amount: 0 }].into(),
        None => request.transfers().into(),
    }
}

/// Returns `None` if the intent does not allow that many transfers.
fn numbered_request(intent: Intent, transfers: Transfers) -> Option<NumberedRequest> {
    Some(match (intent, &transfers[..]) {
        (Intent::Pay, _) => NumberedRequest::pay(transfers),
        (Intent::Post, _) => NumberedRequest::Post(transfers),
        (Intent::Hold(ttl), &[transfer]) => NumberedRequest::Hold { transfer, ttl },
        (Intent::Void, [only]) => NumberedRequest::Void(only.from),
        (Intent::Cancel, [only]) => NumberedRequest::Cancel(only.from),
        (Intent::Hold(_) | Intent::Void | Intent::Cancel, _) => return None,
    })
}

impl FrozenOp<'_> {
    /// Returns `None` for an invalid request.
    fn into_op(self) -> Option<Op> {
        Some(match self {
            FrozenOp::Read(account) => Op::Read(account, Detail::Balance),
            FrozenOp::ReadFull(account) => Op::Read(account, Detail::WithReserved),
            FrozenOp::Keyed { key, transfers, intent } => Op::Keyed {
                owner: None,
                key,
                request: numbered_request(intent, transfers)?,
                keeps_key: false,
            },
            FrozenOp::KeyedBy { account, key, transfers, intent } => Op::Keyed {
                owner: Some(account),
                key,
                request: numbered_request(intent, transfers)?,
                keeps_key: false,
            },
            FrozenOp::TaggedKeyed { owner, key, transfers, intent, options } => {
                let keeps_key = Section(&options.0).fields().any(|(number, _)| number == KEEPS_KEY);
                Op::Keyed { owner, key, request: numbered_request(intent, transfers)?, keeps_key }
            }
            FrozenOp::Ledger { request } if request.check().is_ok() => Op::ledger(request),
            FrozenOp::Ledger { .. } => return None,
            FrozenOp::Entry(call) => named::decode_calls(&call.0)?.pop()?.1?.into(),
            FrozenOp::Transfer(transfer) => Op::Transfer(transfer),
            FrozenOp::Open => Op::Open,
            FrozenOp::WithClientId { id, transfer } => Op::WithClientId { id, transfer },
            FrozenOp::Transaction { id, transfers } => Op::Transaction { id, transfers },
            FrozenOp::Statement(account, count) => Op::History(account, count),
            FrozenOp::Lookup(id) => Op::Lookup(id),
            FrozenOp::Confirm { anew } => Op::Confirm { anew },
            FrozenOp::Settle => Op::AwaitIdle,
            FrozenOp::Account(account) => Op::Account(account.into_owned()),
            FrozenOp::Query(query) => Op::Query(query),
            FrozenOp::Sequence { calls, stops_at_refusal } => Op::Sequence { calls, stops_at_refusal },
        })
    }
}
