//! What the console shows, as JSON for the page. The page makes sentences of it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::course::{Change, STEPS, Seconds, quantile, step_seconds};
use super::gatherer::{Doubt, Known};
use crate::connections::Context;
use crate::connections::admin::AskError;
use crate::connections::findings::Severity;
use crate::connections::status::{Role, Status};
use crate::server::health::{self, Cluster};
use crate::server::http::pages::{VERSION, name, readiness};
use crate::types::{AccountId, NodeId, ShardId, TxnId};

/// Transfers in doubt that the page lists, the oldest first.
const LISTED: usize = 20;
/// The page lists a transfer after this time in doubt. Most are in doubt for milliseconds.
const NOTEWORTHY: Seconds = 2.0;

type Servers = BTreeMap<NodeId, Known>;

/// The whole bank, as far as it is known.
pub(super) fn bank(
    me: NodeId,
    context: &Context,
    shown: &[ShardId],
    servers: &Servers,
    accounts: u64,
    now: Seconds,
) -> Value {
    let topology = &context.topology;
    let answers: health::Answers<'_> =
        servers.iter().filter_map(|(server, known)| Some((*server, known.status()?))).collect();
    let clusters: Vec<Cluster> = shown.iter().map(|shard| Cluster::new(*shard, topology, &answers)).collect();
    let last = (now / step_seconds()).floor() * step_seconds();
    let steps: Vec<Seconds> = (0..=STEPS).rev().map(|back| last - back as f64 * step_seconds()).collect();
    let boxes = clusters.iter().map(|cluster| describe(context, cluster, servers, accounts, now));
    json!({
        "server": me.to_string(),
        "version": VERSION,
        "verdict": verdict(&clusters, servers),
        "other_clusters": usize::from(topology.clusters) - shown.len(),
        "clusters": boxes.collect::<Vec<_>>(),
        "step_seconds": step_seconds(),
        "rate": rates(context, &clusters, servers, &steps),
        "latency": latencies(servers, &steps),
        "outcomes": outcomes(context, &clusters, servers),
        "in_doubt": in_doubt(context, servers, now),
    })
}

/// One line for everything that is wrong, or one that nothing is.
fn verdict(clusters: &[Cluster], servers: &Servers) -> Value {
    let names = |wanted: &dyn Fn(&Known) -> bool| -> Vec<String> {
        servers.iter().filter(|(_, known)| wanted(known)).map(|(server, _)| server.to_string()).collect()
    };
    let refusal = servers.values().find_map(|known| match &known.said {
        Some(Err(AskError::Refused(why))) => Some(why),
        _ => None,
    });
    let silent = names(&|known| known.said.is_none());
    if let Some(why) = refusal {
        return json!({"state": "bad", "lines": [format!("The console cannot ask every server. {why}")]});
    }
    if !silent.is_empty() {
        return json!({"state": "unsure", "lines": [format!("Waiting for the answer of {}", silent.join(", "))]});
    }
    let (is_well, findings) = (clusters.iter().all(Cluster::is_well), health::finding_lines(clusters));
    let state = match findings.first() {
        _ if !clusters.iter().all(Cluster::works) => "bad",
        Some((Severity::Fault, _)) => "bad",
        Some((Severity::Note, _)) | None if is_well => "good",
        _ => "unsure",
    };
    let mut lines: Vec<String> = clusters.iter().filter_map(Cluster::complaint).collect();
    lines.extend(is_well.then(|| health::all_work(clusters.len())));
    lines.extend(findings.into_iter().map(|(_, line)| line));
    json!({"state": state, "lines": lines})
}

/// One cluster with its servers.
fn describe(context: &Context, cluster: &Cluster, servers: &Servers, total: u64, now: Seconds) -> Value {
    let topology = &context.topology;
    let accounts = topology.accounts_of(cluster.shard);
    let members = || topology.servers_of(cluster.shard).filter_map(|s| Some((s, servers.get(&s)?)));
    let newest = members().filter_map(|(_, known)| known.status()).map(|status| status.decided.0).max();
    // Ballots grow with each election.
    let won = members().filter_map(|(server, known)| Some((known.won?, server, known)));
    let election = won.max_by_key(|(won, ..)| won.ballot).and_then(|(won, server, known)| {
        let age = known.status()?.uptime.as_secs_f64() - won.at_us as f64 / 1e6 + now - known.heard;
        Some(json!({"server": server.to_string(), "seconds_ago": age}))
    });
    let one = |(server, known): (NodeId, &Known)| describe_server(server, known, newest.unwrap_or(0));
    json!({
        "name": format!("C{}", cluster.shard.0),
        "accounts": [accounts.start(), accounts.end()],
        "later_accounts": topology.later_accounts(cluster.shard, total),
        "works": cluster.works(),
        "leader": cluster.leader.map(|leader| leader.to_string()),
        "election": election,
        "servers": members().map(one).collect::<Vec<_>>(),
    })
}

fn describe_server(server: NodeId, known: &Known, newest: u64) -> Value {
    let status: &Status = match &known.said {
        Some(Ok(status)) => status,
        Some(Err(why)) => {
            return json!({"name": server.to_string(), "role": "down", "trouble": why.to_string()});
        }
        None => return json!({"name": server.to_string(), "role": "unknown", "trouble": null}),
    };
    let role = match status.role {
        _ if status.stopped.is_some() => "stopped",
        _ if status.failed => "disconnected",
        Role::NoQuorum => "no quorum",
        role => name(role),
    };
    json!({
        "name": server.to_string(),
        "role": role,
        "trouble": readiness(status, status.uptime).err(),
        "lag": newest.saturating_sub(status.applied.0),
        "log_bytes": status.log_bytes,
        "room_bytes": status.room,
        "uptime_seconds": status.uptime.as_secs(),
    })
}

/// The servers of a cluster, with the one that knows the most about its transactions first. Every
/// server counts them all, but one that catches up counts them late.
fn best<'a>(context: &Context, cluster: &Cluster, servers: &'a Servers) -> Vec<&'a Known> {
    let mut members: Vec<(NodeId, &Known)> = context
        .topology
        .servers_of(cluster.shard)
        .filter_map(|server| Some((server, servers.get(&server)?)))
        .collect();
    members.sort_by_key(|(server, known)| {
        (cluster.leader != Some(*server), known.status().map_or(u64::MAX, |status| status.lag))
    });
    members.into_iter().map(|(_, known)| known).collect()
}

/// Transactions that committed per second in each step, over all clusters.
fn rates(context: &Context, clusters: &[Cluster], servers: &Servers, steps: &[Seconds]) -> Vec<Option<f64>> {
    let members: Vec<Vec<&Known>> = clusters.iter().map(|cluster| best(context, cluster, servers)).collect();
    let rate = |step: &[Seconds]| {
        let in_step = |known: &&Known| known.course.between(step[0], step[1]).map(|change| change.committed);
        let each: Vec<f64> = members.iter().filter_map(|members| members.iter().find_map(in_step)).collect();
        (!each.is_empty()).then(|| each.iter().sum::<f64>().max(0.0) / step_seconds())
    };
    steps.windows(2).map(rate).collect()
}

/// The latency in each step: that of Redis clients' transfers, or if there were none, that of
/// decisions.
fn latencies(servers: &Servers, steps: &[Seconds]) -> Value {
    let in_step = |step: &[Seconds]| {
        let mut sum = Change::none();
        servers.values().filter_map(|known| known.course.between(step[0], step[1])).for_each(|c| sum.add(&c));
        sum
    };
    let changes: Vec<Change> = steps.windows(2).map(in_step).collect();
    let has_clients = changes.iter().any(|change| quantile(&change.transfers, 0.5).is_some());
    let curve = |share: f64| -> Vec<Option<f64>> {
        let of = |change: &Change| if has_clients { change.transfers } else { change.decisions };
        changes.iter().map(|change| quantile(&of(change), share)).collect()
    };
    json!({"of": if has_clients { "clients" } else { "decisions" }, "p50_ms": curve(0.5), "p99_ms": curve(0.99)})
}

/// Committed and aborted transactions of the last minutes, each abort at the shard that refused.
fn outcomes(context: &Context, clusters: &[Cluster], servers: &Servers) -> Value {
    let (mut committed, mut seconds) = (0, 0.0_f64);
    let mut aborted: BTreeMap<&str, u64> = BTreeMap::new();
    for cluster in clusters {
        let spans = best(context, cluster, servers).into_iter().filter_map(|known| known.course.span());
        let Some((first, last, span)) = spans.reduce(|a, b| if b.2 > a.2 + step_seconds() { b } else { a })
        else {
            continue;
        };
        seconds = seconds.max(span);
        committed += last.committed.saturating_sub(first.committed);
        for ((reason, before), (_, after)) in first.aborted().zip(last.aborted()) {
            if reason != "other-shard" && after > before {
                *aborted.entry(reason).or_default() += after - before;
            }
        }
    }
    let mut aborted: Vec<(&str, u64)> = aborted.into_iter().collect();
    aborted.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    json!({"seconds": seconds, "committed": committed, "aborted": aborted})
}

/// Transfers between clusters that are not decided.
fn in_doubt(context: &Context, servers: &Servers, now: Seconds) -> Value {
    let mut seen: BTreeMap<TxnId, (Value, Seconds)> = BTreeMap::new();
    for (id, Doubt { first, transfers, since }) in servers.values().flat_map(|known| &known.in_doubt) {
        let what =
            json!({"from": first.from.0, "to": first.to.0, "amount": first.amount, "more": transfers - 1});
        let entry = seen.entry(*id).or_insert((what, *since));
        entry.1 = entry.1.min(*since);
    }
    let count = |shard| -> u64 {
        let members = context.topology.servers_of(shard).filter_map(|server| servers.get(&server)?.status());
        members.map(|status| status.in_doubt).max().unwrap_or(0)
    };
    // A transfer is usually in doubt at both of its clusters.
    let most = context.topology.shards().map(count).max().unwrap_or(0);
    let mut old: Vec<(TxnId, Value, Seconds)> = seen
        .into_iter()
        .map(|(id, (what, since))| (id, what, now - since))
        .filter(|(.., age)| *age >= NOTEWORTHY)
        .collect();
    old.sort_by(|a, b| b.2.total_cmp(&a.2));
    let listed: Vec<Value> = old
        .iter()
        .take(LISTED)
        .map(|(id, what, age)| json!({"id": id.to_string(), "transfer": what, "seconds": age}))
        .collect();
    json!({"count": most.max(old.len() as u64), "old": old.len(), "listed": listed})
}

/// The balance of an account on every server of its shard. `None` before the first answer.
pub(super) fn account(context: &Context, account: AccountId, servers: &Servers) -> Option<Value> {
    let shard = context.topology.home_of(account)?;
    let members = || context.topology.servers_of(shard).filter_map(|s| Some((s, servers.get(&s)?)));
    let is_answered =
        |known: &Known| known.balances.contains_key(&account) || matches!(known.said, Some(Err(_)));
    members().any(|(_, known)| is_answered(known)).then_some(())?;
    let one = |(server, known): (NodeId, &Known)| {
        let (balance, why) = match (known.balances.get(&account), &known.said) {
            (Some(Ok(balance)), _) => (Some(*balance), None),
            (Some(Err(why)), _) => (None, Some(why.clone())),
            (None, Some(Err(why))) => (None, Some(why.to_string())),
            (None, _) => (None, Some("has not answered yet".into())),
        };
        json!({"name": server.to_string(), "balance": balance, "trouble": why})
    };
    let balances: Vec<Value> = members().map(one).collect();
    Some(json!({"account": account.0, "cluster": format!("C{}", shard.0), "servers": balances}))
}

/// What became of a transaction.
pub(super) fn transaction(id: TxnId, found: &Result<String, String>) -> Value {
    json!({"id": id.to_string(), "found": found.as_ref().ok(), "trouble": found.as_ref().err()})
}
