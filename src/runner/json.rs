//! The JSON object that `bank run --json` prints for each set, as defined by
//! `data/run-output.schema.json`.
//!
//! Keys without a value are left out, such as `reason` of a commit, `scope` of unknown accounts,
//! `latency_us` without a reply, and `reshard` unless the set file asks for it. Only a balance can
//! be `null`, if its server has crashed or refuses to report it.

use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Map, Value, json};

use crate::base::config::Move;
use crate::base::types::{NodeId, Transfer};
use crate::base::vec_map::VecMap;
use crate::calls::{Intent, Ttl};
use crate::runner::report::{Performance, Resolved, RowOutcome, RowReport, Scope, ServerBalances, SetReport};
use crate::runner::reshard::ReshardPlan;
use crate::set_file::{Keyed, SetCommand};
use crate::support::metrics::Latencies;

/// Serializes a report row by row. A single tree of values for a long set would take far more
/// memory than the bank.
///
/// # Panics
///
/// The outcome of a row does not match its command, which is a bug in the runner.
pub struct SetJson<'a>(pub &'a SetReport);

impl Serialize for SetJson<'_> {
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

/// Converts one row of a set.
///
/// # Panics
///
/// The outcome does not match the command, which is a bug in the runner.
pub(crate) fn row(row: &RowReport) -> Value {
    let RowReport { n, command, .. } = row;
    let is_read = matches!(command, SetCommand::Balance(_));
    let is_possible = match row.outcome {
        RowOutcome::Committed | RowOutcome::Unknown | RowOutcome::Refused(_) => command.is_write(),
        RowOutcome::Aborted(_) => command.is_write() || is_read,
        RowOutcome::Balance(_) => is_read,
        RowOutcome::Done => !command.is_write() && !is_read,
    };
    assert!(is_possible, "row {n}: {command:?} cannot end as {:?}", row.outcome);

    let latency = match row.outcome {
        RowOutcome::Done => None,
        _ => row.latency.map(|latency| latency.as_micros() as u64),
    };
    merge([
        json!({"n": n, "kind": command.kind()}),
        arguments(command),
        scope(row.scope),
        outcome(row.outcome),
        key(command),
        json!({"latency_us": latency}),
    ])
}

/// Returns the fields for the accounts, amounts and servers of a row.
fn arguments(command: &SetCommand) -> Value {
    match command {
        SetCommand::Keyed(keyed) if let Some(account) = keyed.request.lone_account() => {
            json!({"from": account.0})
        }
        SetCommand::Transfer(_)
        | SetCommand::Transaction(_)
        | SetCommand::Keyed(_)
        | SetCommand::FailCoordinator(..) => transfers(command.transfers()),
        SetCommand::Balance(account) => json!({"account": account.0}),
        SetCommand::Fail(server) | SetCommand::Recover(server) => json!({"server": server.to_string()}),
        SetCommand::FailLeader => unreachable!("a report names the leader that has failed"),
        SetCommand::Partition(partition) => {
            let names = |group: &Vec<NodeId>| Value::from_iter(group.iter().map(NodeId::to_string));
            json!({"groups": Value::from_iter(partition.0.iter().map(names))})
        }
        SetCommand::Heal => json!({"groups": []}),
    }
}

fn resolved(late: &Resolved) -> Value {
    let Resolved { set, n, command, .. } = late;
    let row = json!({"set": set, "n": n, "kind": command.kind()});
    merge([row, key(command), arguments(command), scope(late.scope), outcome(late.outcome)])
}

/// Merges the fields of `objects` into one object, and leaves out those that are `null`.
fn merge(objects: impl IntoIterator<Item = Value>) -> Value {
    let mut all = Map::new();
    for object in objects {
        if let Value::Object(fields) = object {
            all.extend(fields);
        }
    }
    all.retain(|_, value| !value.is_null());
    all.into()
}

/// Converts a transfer, or a transaction of several.
fn transfers(transfers: &[Transfer]) -> Value {
    let fields = |t: &Transfer| json!({"from": t.from.0, "to": t.to.0, "amount": t.amount});
    match transfers {
        [transfer] => fields(transfer),
        _ => json!({"transfers": Value::from_iter(transfers.iter().map(fields))}),
    }
}

fn scope(scope: Option<Scope>) -> Value {
    json!({"scope": scope.map(Scope::name)})
}

/// Returns the fields for the idempotency key of a row, and for the lifetime of a reservation.
fn key(command: &SetCommand) -> Value {
    let SetCommand::Keyed(keyed) = command else { return Value::Null };
    let Keyed { key, request } = &**keyed;
    match request.intent() {
        Intent::Hold(Ttl(millis)) => json!({"ttl_s": millis / 1000, "key": key}),
        Intent::Pay | Intent::Post | Intent::Void | Intent::Cancel => json!({"key": key}),
    }
}

pub(super) fn outcome(outcome: RowOutcome) -> Value {
    match outcome {
        RowOutcome::Committed | RowOutcome::Unknown => json!({"outcome": outcome.name()}),
        RowOutcome::Aborted(_) | RowOutcome::Refused(_) => {
            json!({"outcome": "aborted", "reason": outcome.name()})
        }
        RowOutcome::Balance(balance) => json!({"outcome": "ok", "balance": balance}),
        RowOutcome::Done => Value::Null,
    }
}

fn modified(accounts: &ServerBalances) -> Value {
    let on_servers = |on: &VecMap<NodeId, _>| {
        Value::from_iter(on.iter().map(|(server, balance)| (server.to_string(), *balance)))
    };
    accounts.iter().map(|(account, on)| (account.to_string(), on_servers(on))).collect()
}

fn performance(performance: &Performance) -> Value {
    let aborted: Value = performance.aborted.iter().map(|(why, count)| (why.name(), *count)).collect();
    let mut object = json!({
        "committed": performance.committed,
        "aborted": aborted,
        "throughput_tps": performance.throughput(),
        "latency_us": latencies(&performance.latency),
        "held_back_us": latencies(&performance.deferred),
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

fn reshard(plan: &ReshardPlan) -> Value {
    let one = |m: &Move| json!({"account": m.account.0, "from": m.from.to_string(), "to": m.to.to_string()});
    let moves: Value = plan.moves.iter().map(one).collect();
    let mut object =
        json!({"moves": moves, "cross_before": plan.cross_before(), "cross_after": plan.cross_after()});
    if plan.is_applied {
        object["applied"] = true.into();
    }
    object
}

fn latencies(latencies: &Latencies) -> Value {
    let summary = latencies.summary();
    json!({"mean": latencies.mean(), "p50": summary.p50, "p95": summary.p95, "p99": summary.p99, "max": summary.max})
}
