//! The JSON object that `bank run --json` prints for each set, as defined by
//! `data/run-output.schema.json`.
//!
//! Keys without a value are left out: `reason` of a commit, `scope` of unknown accounts,
//! `latency_us` without a reply, `reshard` unless the set file asks for it. Only the balance on a
//! crashed server is `null`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Map, Value, json};

use super::reshard::Plan;
use super::{Performance, Resolved, RowOutcome, RowReport, Scope, SetReport};
use crate::metrics::Latencies;
use crate::testset::{Action, Command, Keyed};
use crate::types::{AccountId, NodeId, Reason, Transfer};

/// Serializes a report row by row. A single tree of values for a long set would take far more
/// memory than the bank.
///
/// # Panics
///
/// The outcome of a row does not fit its command, which is a bug in the runner.
pub struct Json<'a>(pub &'a SetReport);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let report = self.0;
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("set", &report.set)?;
        object.serialize_entry("live", &report.live.iter().map(NodeId::to_string).collect::<Vec<_>>())?;
        object.serialize_entry("results", &Each(&report.results, row))?;
        object.serialize_entry("resolved", &Each(&report.resolved, resolved))?;
        object.serialize_entry("modified", &modified(&report.modified))?;
        object.serialize_entry("performance", &performance(&report.performance))?;
        if let Some(plan) = &report.reshard {
            object.serialize_entry("reshard", &reshard(plan))?;
        }
        object.end()
    }
}

/// A list whose elements are converted one at a time.
struct Each<'a, T>(&'a [T], fn(&T) -> Value);

impl<T> Serialize for Each<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(self.1))
    }
}

/// One row of a set.
///
/// # Panics
///
/// The outcome does not fit the command, which is a bug in the runner.
pub(crate) fn row(row: &RowReport) -> Value {
    let mut object = Map::new();
    object.insert("n".into(), json!(row.n));
    let outcome = match row.outcome {
        RowOutcome::Committed => Some(Ok("committed")),
        RowOutcome::Unknown => Some(Ok("unknown")),
        RowOutcome::Aborted(why) => Some(Err(why.name())),
        RowOutcome::Refused(why) => Some(Err(why.name())),
        RowOutcome::Balance(_) | RowOutcome::Done => None,
    };
    match (row.command, row.outcome) {
        (Command::Transfer(one), _) if let Some(outcome) = outcome => {
            put_transfers(&mut object, row.together.as_deref().unwrap_or(&[one]), row.scope, outcome);
            row.keyed.iter().for_each(|keyed| put_key(&mut object, keyed));
        }
        (Command::Balance(account), RowOutcome::Balance(balance)) => {
            put_read(&mut object, account, Ok("ok"));
            object.insert("balance".into(), json!(balance));
        }
        (Command::Balance(account), RowOutcome::Aborted(why)) => {
            put_read(&mut object, account, Err(why.name()));
        }
        (Command::Fail(server), RowOutcome::Done) => put_change(&mut object, "fail", server),
        (Command::Recover(server), RowOutcome::Done) => put_change(&mut object, "recover", server),
        (command, outcome) => panic!("row {}: {command:?} cannot end as {outcome:?}", row.n),
    }
    let is_change = row.outcome == RowOutcome::Done;
    if let Some(latency) = row.latency.filter(|_| !is_change) {
        object.insert("latency_us".into(), json!(micros(latency)));
    }
    object.into()
}

fn resolved(resolved: &Resolved) -> Value {
    let mut object = Map::new();
    object.insert("set".into(), json!(resolved.set));
    object.insert("n".into(), json!(resolved.n));
    put_transfers(
        &mut object,
        &resolved.transfers,
        resolved.scope,
        resolved.outcome.map(|()| "committed").map_err(Reason::name),
    );
    object.into()
}

/// A transfer, or a transaction of several.
fn put_transfers(
    object: &mut Map<String, Value>,
    transfers: &[Transfer],
    scope: Option<Scope>,
    outcome: Result<&str, &str>,
) {
    let fields = |t: &Transfer| json!({"from": t.from.0, "to": t.to.0, "amount": t.amount});
    match transfers {
        [transfer] => {
            object.insert("kind".into(), json!("transfer"));
            object.extend(fields(transfer).as_object().cloned().unwrap_or_default());
        }
        _ => {
            object.insert("kind".into(), json!("transaction"));
            object.insert("transfers".into(), transfers.iter().map(fields).collect());
        }
    }
    if let Some(scope) = scope {
        object.insert("scope".into(), json!(scope.name()));
    }
    put_outcome(object, outcome);
}

/// The key of a row. Reservations have kinds of their own.
fn put_key(object: &mut Map<String, Value>, keyed: &Keyed) {
    let kind = match keyed.action {
        Action::Pay => None,
        Action::Hold { seconds } => {
            object.insert("ttl_s".into(), json!(seconds));
            Some("hold")
        }
        Action::Post => Some("post"),
        Action::Void => {
            ["to", "amount"].into_iter().for_each(|field| _ = object.remove(field));
            Some("void")
        }
    };
    kind.into_iter().for_each(|kind| _ = object.insert("kind".into(), json!(kind)));
    object.insert("key".into(), json!(keyed.key));
}

fn put_read(object: &mut Map<String, Value>, account: AccountId, outcome: Result<&str, &str>) {
    object.insert("kind".into(), json!("balance"));
    object.insert("account".into(), json!(account.0));
    put_outcome(object, outcome);
}

fn put_change(object: &mut Map<String, Value>, kind: &str, server: NodeId) {
    object.insert("kind".into(), json!(kind));
    object.insert("server".into(), json!(server.to_string()));
}

fn put_outcome(object: &mut Map<String, Value>, outcome: Result<&str, &str>) {
    object.insert("outcome".into(), json!(outcome.unwrap_or("aborted")));
    if let Err(reason) = outcome {
        object.insert("reason".into(), json!(reason));
    }
}

fn modified(accounts: &BTreeMap<AccountId, BTreeMap<NodeId, Option<u64>>>) -> Value {
    let mut object = Map::new();
    for (account, servers) in accounts {
        let on_servers: Map<String, Value> =
            servers.iter().map(|(server, balance)| (server.to_string(), json!(balance))).collect();
        object.insert(account.to_string(), on_servers.into());
    }
    object.into()
}

fn performance(performance: &Performance) -> Value {
    let reasons = performance.aborted.iter().map(|(reason, count)| (reason.name(), *count));
    let refused = performance.refused.iter().map(|(why, count)| (why.name(), *count));
    let aborted: Map<String, Value> =
        reasons.chain(refused).map(|(reason, count)| (reason.into(), json!(count))).collect();
    let mut object = json!({
        "committed": performance.committed,
        "aborted": aborted,
        "throughput_tps": performance.throughput_tps,
        "latency_us": latencies(&performance.latency),
        "held_back_us": latencies(&performance.held_back),
        "peak_in_flight": performance.peak_in_flight,
        "syncs": performance.syncs,
    });
    let damaged = performance.servers.iter().filter(|row| !row.metrics.damage.is_empty());
    let damage: Map<String, Value> =
        damaged.map(|row| (row.server.to_string(), json!(row.metrics.damage))).collect();
    if !damage.is_empty() {
        object["damage"] = damage.into();
    }
    object
}

fn reshard(plan: &Plan) -> Value {
    let moves = plan
        .moves
        .iter()
        .map(|m| json!({"account": m.account.0, "from": m.from.to_string(), "to": m.to.to_string()}));
    json!({
        "moves": moves.collect::<Vec<_>>(),
        "cross_before": plan.cross_before,
        "cross_after": plan.cross_after,
    })
}

fn latencies(latencies: &Latencies) -> Value {
    let summary = latencies.summary();
    json!({"p50": summary.p50, "p95": summary.p95, "p99": summary.p99, "max": summary.max})
}

fn micros(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(u64::MAX)
}
