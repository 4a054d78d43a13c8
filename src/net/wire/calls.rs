//! The frozen wire layout of the operations that programs send to a gateway.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::encode_as;
use crate::bank::command::Intent;
use crate::base::types::{AccountId, KeyText, Transfer, Transfers, TxnId, Value, decode_small};
use crate::ledger::{Account, Query, Request};
use crate::two_phase::{Detail, Op};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenOp<'a> {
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
        #[serde(deserialize_with = "decode_small")]
        transfers: Transfers,
    },
    /// An operation with an idempotency key.
    Keyed {
        #[serde(deserialize_with = "decode_small")]
        key: KeyText,
        #[serde(deserialize_with = "decode_small")]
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
        #[serde(deserialize_with = "decode_small")]
        key: KeyText,
        #[serde(deserialize_with = "decode_small")]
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
}

encode_as!(Op => FrozenOp);

impl<'a> From<&'a Op> for FrozenOp<'a> {
    fn from(message: &'a Op) -> FrozenOp<'a> {
        match message {
            Op::Read(account, Detail::Balance) => FrozenOp::Read(*account),
            Op::Read(account, Detail::WithReserved) => FrozenOp::ReadFull(*account),
            &Op::Keyed { owner, ref key, ref transfers, intent } => match owner {
                None => FrozenOp::Keyed { key: key.clone(), transfers: transfers.clone(), intent },
                Some(account) => {
                    FrozenOp::KeyedBy { account, key: key.clone(), transfers: transfers.clone(), intent }
                }
            },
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
            Op::Account(account) => FrozenOp::Account(Cow::Borrowed(account)),
            Op::Query(query) => FrozenOp::Query(query.clone()),
            Op::Sequence { calls, stops_at_refusal } => {
                FrozenOp::Sequence { calls: calls.clone(), stops_at_refusal: *stops_at_refusal }
            }
        }
    }
}

impl From<FrozenOp<'_>> for Op {
    fn from(frozen: FrozenOp<'_>) -> Op {
        match frozen {
            FrozenOp::Read(account) => Op::Read(account, Detail::Balance),
            FrozenOp::ReadFull(account) => Op::Read(account, Detail::WithReserved),
            FrozenOp::Keyed { key, transfers, intent } => Op::Keyed { owner: None, key, transfers, intent },
            FrozenOp::KeyedBy { account, key, transfers, intent } => {
                Op::Keyed { owner: Some(account), key, transfers, intent }
            }
            FrozenOp::Ledger { request } if request.check().is_ok() => Op::ledger(request),
            FrozenOp::Ledger { .. } => Op::malformed(),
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
        }
    }
}
