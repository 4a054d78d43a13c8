//! Derives the rows of the trace page from the operations of a recording that has no set file.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};

use super::recorder::{TraceEventKind, TraceRecording};
use super::story::RowSubject;
use crate::base::config::{Scope, Topology};
use crate::base::types::{ShardId, Time, Transfer};
use crate::calls::NumberedRequest;
use crate::coordinator::{Op, Outcome, ReadOutcome, WriteOutcome};

/// Returns all transactions and balance reads of numbered accounts in the order in which they
/// began, in the format of `bank run --json`.
pub fn operations(topology: &Topology, record: &TraceRecording) -> Vec<(Value, RowSubject)> {
    let mut order = Vec::new();
    let mut ends: HashMap<u64, (Time, &Outcome)> = HashMap::new();
    for event in &record.events {
        match &event.what {
            TraceEventKind::Submitted { tag, op } => order.push((*tag, op, event.at)),
            TraceEventKind::Answered { tag, outcome } => _ = ends.insert(*tag, (event.at, outcome)),
            _ => {}
        }
    }
    let mut rows = Vec::new();
    for (tag, op, begun) in order {
        let Some(mut row) = described(topology, op) else { continue };
        row["n"] = json!(rows.len() + 1);
        let (outcome, reason) = match ends.get(&tag) {
            Some((_, Outcome::Write(WriteOutcome::Committed))) => ("committed", None),
            Some((_, outcome)) if let Some(reason) = outcome.reason() => ("aborted", Some(reason.name())),
            Some((_, Outcome::Write(WriteOutcome::NotReserved))) => ("aborted", Some("not-reserved")),
            Some((
                _,
                Outcome::Read(ReadOutcome::Balance(balance) | ReadOutcome::FullBalance { balance, .. }),
            )) => {
                row["balance"] = json!(balance);
                ("ok", None)
            }
            _ => ("unknown", None),
        };
        row["outcome"] = json!(outcome);
        if let Some(reason) = reason {
            row["reason"] = json!(reason);
        }
        if let Some((at, _)) = ends.get(&tag) {
            row["latency_us"] = json!(at.since(begun).as_micros() as u64);
        }
        rows.push((row, RowSubject::Operation { tag }));
    }
    rows
}

/// Describes an operation as a JSON row. Returns `None` unless it is a transaction or a balance
/// read of numbered accounts.
fn described(topology: &Topology, op: &Op) -> Option<Value> {
    let transfers = op.transfers();
    let key = match op {
        Op::Transfer(_) | Op::WithClientId { .. } | Op::Transaction { .. } => None,
        Op::Keyed { key, .. } => Some(key),
        Op::Read(account, _) => {
            return Some(json!({"kind": "balance", "account": account.0}));
        }
        Op::Open
        | Op::Lookup(_)
        | Op::History(..)
        | Op::Confirm { .. }
        | Op::Sequence { .. }
        | Op::AwaitIdle => return None,
        Op::Ledger { .. } | Op::Account(_) | Op::NamedBalance(_) | Op::Query(_) => return None,
    };
    let fields = |t: &Transfer| json!({"from": t.from.0, "to": t.to.0, "amount": t.amount});
    let request = if let Op::Keyed { request, .. } = op { Some(request) } else { None };
    let (kind, mut row) = match (request, transfers) {
        (Some(NumberedRequest::Void(account)), _) => ("void", json!({"from": account.0})),
        (Some(NumberedRequest::Cancel(account)), _) => ("cancel", json!({"from": account.0})),
        (Some(NumberedRequest::Hold { transfer, .. }), _) => ("hold", fields(transfer)),
        (Some(NumberedRequest::Post(_)), [one, ..]) => ("post", fields(one)),
        (_, [one]) => ("transfer", fields(one)),
        _ => ("transaction", json!({"transfers": transfers.iter().map(fields).collect::<Vec<_>>()})),
    };
    row["kind"] = json!(kind);
    if let Some(key) = key {
        row["key"] = json!(String::from_utf8_lossy(key));
    }
    let accounts = op.numbered_accounts();
    let homes: Option<BTreeSet<ShardId>> =
        accounts.map(|account| topology.unmoved().home_of(account)).collect();
    if let Some(homes) = homes {
        let scope = if homes.len() == 1 { Scope::IntraShard } else { Scope::CrossShard };
        row["scope"] = json!(scope.name());
    }
    Some(row)
}
