//! Builds the JSON for the console's overview and search results. The page turns it into sentences.
//! Amounts and balances are strings, because JavaScript would round large numbers.
//!
//! A chart is divided into *steps* of equal length. A transaction is *in doubt* while a shard has
//! voted YES and does not know the outcome.
//!
//! Commits come from the logs. A transaction counts once, however many shards and transfers it has.
//! Retries do not count, nor do requests that move no money, such as `HOLD`, `VOID` and `OPEN`.
//!
//! Aborts and unknown outcomes count once for each request, as its client saw them, even if they
//! reach no log. Reads, a coordinator's own retries, and requests that are refused as busy or
//! forbidden do not count. An unknown outcome that commits later also counts as a commit.
//!
//! Each server counts the aborts of its gateway, and those that `bank run` and the prompt report to
//! it. The console therefore misses those of `bank bench`, of a client that reaches no server or is
//! killed before it reports, and of a server that stopped while the page was closed.

use serde_json::{Value, json};

use super::ask::{ConsoleResult, describe_failure};
use super::gatherer::{InDoubtTransaction, KnownServer};
use super::time_series::{self, CounterChange, Seconds, quantile};
use crate::base::types::{AccountId, NodeId, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::ledger::Account;
use crate::node::health::{self, ClusterHealth};
use crate::node::http::pages::{VERSION, describe_clocks, describe_named, describe_split, readiness};
use crate::transport::admin::activity::{Sample, WINDOW};
use crate::transport::admin::connection::AskError;
use crate::transport::admin::failures::Failures;
use crate::transport::admin::findings::Severity;
use crate::transport::admin::status::{ServerRole, Status};
use crate::transport::connections::Context;

/// The maximum number of transfers in doubt that the page lists, oldest first.
const MAX_LISTED: usize = 20;
/// The page lists a transfer once it has been in doubt for this long. Most are in doubt for only
/// milliseconds.
const MIN_LISTED_AGE: Seconds = 2.0;
/// The window over which the rate and the latency of a server are averaged.
const AVERAGING_WINDOW: Seconds = 2.0;
/// Charts end this long before the current time, so that the answers of the last round cover their
/// last step.
const DELAY: Seconds = 0.5;

type KnownServers = VecMap<NodeId, KnownServer>;

/// Returns the servers of a shard about which the console has data.
fn members<'a>(
    context: &Context,
    shard: ShardId,
    servers: &'a KnownServers,
) -> impl Iterator<Item = (NodeId, &'a KnownServer)> {
    context.roster().servers_of(shard).filter_map(|server| Some((server, servers.get(&server)?)))
}

/// Describes the whole bank, as far as it is known.
pub(super) fn bank(
    me: NodeId,
    context: &Context,
    shown: &[ShardId],
    servers: &KnownServers,
    accounts: u64,
    now: Seconds,
) -> Value {
    let topology = &context.topology;
    let answers: health::StatusByServer<'_> =
        servers.iter().filter_map(|(server, known)| Some((*server, known.status()?))).collect();
    let clusters: Vec<ClusterHealth> =
        shown.iter().map(|shard| ClusterHealth::new(*shard, topology, &context.roster(), &answers)).collect();
    let first = servers.values().filter_map(|known| known.series.start_time()).fold(now, f64::min);
    let (step, steps) = time_series::steps(first, now - DELAY);
    let boxes = clusters.iter().map(|cluster| describe(context, cluster, servers, accounts, now));
    json!({
        "server": me.to_string(),
        "version": VERSION,
        "verdict": verdict(&clusters, servers),
        "other_clusters": usize::from(context.roster().clusters()) - shown.len(),
        "clusters": boxes.collect::<Vec<_>>(),
        "step_seconds": step,
        "rate": rates(context, &clusters, servers, &steps),
        "latency": latencies(servers, &steps),
        "outcomes": outcomes(context, &clusters, servers, now - first),
        "in_doubt": in_doubt(context, &clusters, servers, now),
    })
}

/// Returns the overall state with one line for each problem, or with one line that says that there
/// is none.
fn verdict(clusters: &[ClusterHealth], servers: &KnownServers) -> Value {
    let refusal = servers.values().find_map(|known| match &known.last_poll {
        Some(Err(AskError::Refused(why))) => Some(why),
        _ => None,
    });
    let silent = servers.iter().filter(|(_, known)| known.last_poll.is_none());
    let silent: Vec<String> = silent.map(|(server, _)| server.to_string()).collect();
    if let Some(why) = refusal {
        return json!({"state": "bad", "lines": [format!("The console cannot ask every server. {why}")]});
    }
    if !silent.is_empty() {
        return json!({"state": "unsure", "lines": [format!("Waiting for the answer of {}", silent.join(", "))]});
    }
    let is_healthy = clusters.iter().all(ClusterHealth::is_healthy);
    let findings = health::finding_lines(clusters);
    let state = match findings.first() {
        _ if clusters.iter().any(ClusterHealth::has_outage) => "bad",
        Some((Severity::Fault, _)) => "bad",
        Some((Severity::Note, _)) | None if is_healthy => "good",
        _ => "unsure",
    };
    // The first line is the headline, so outages come first.
    let (working, out): (Vec<&ClusterHealth>, Vec<&ClusterHealth>) =
        clusters.iter().partition(|cluster| cluster.works());
    let mut lines: Vec<String> =
        out.into_iter().chain(working).filter_map(ClusterHealth::complaint).collect();
    lines.extend(is_healthy.then(|| health::healthy_line(clusters)));
    lines.extend(health::growth_lines(clusters));
    lines.extend(findings.into_iter().map(|(_, line)| line));
    json!({"state": state, "lines": lines})
}

/// Describes one cluster and its servers.
fn describe(
    context: &Context,
    cluster: &ClusterHealth,
    servers: &KnownServers,
    total: u64,
    now: Seconds,
) -> Value {
    let topology = &context.topology;
    let accounts = topology.placement().first_accounts(cluster.shard);
    let (arrived, left) = context.account_map().arrived_and_left(cluster.shard);
    let members = || members(context, cluster.shard, servers);
    let newest = members().filter_map(|(_, known)| known.status()).map(|status| status.decided.0).max();
    // Ballots increase with each election, so the highest one is that of the latest election.
    let won = members().filter_map(|(server, known)| Some((known.won?, server, known)));
    let election = won.max_by_key(|(won, ..)| won.ballot).and_then(|(won, server, known)| {
        let age = known.status()?.uptime.as_secs_f64() - won.at_us as f64 / 1e6 + now - known.answered_at;
        Some(json!({"server": server.to_string(), "seconds_ago": age}))
    });
    let described = members().map(|(server, known)| describe_server(server, known, newest.unwrap_or(0)));
    json!({
        "name": format!("C{}", cluster.shard.0),
        "accounts": [accounts.start(), accounts.end()],
        "later_accounts": topology.placement().later_accounts(cluster.shard, total),
        "moved_in": arrived,
        "moved_out": left,
        "named": cluster.ledger.as_ref().map(describe_named),
        "split": cluster.split.as_ref().map(|split| describe_split(split, cluster.shard)),
        "journal_bytes": cluster.ledger.map(|ledger| ledger.journal.length),
        "counts": cluster.has_joined,
        "clock_difference_s": cluster.ledger.as_ref().map(describe_clocks),
        "works": cluster.works(),
        "leader": cluster.leader.map(|leader| leader.to_string()),
        "election": election,
        "servers": described.collect::<Vec<_>>(),
    })
}

fn describe_server(server: NodeId, known: &KnownServer, newest: u64) -> Value {
    let status: &Status = match &known.last_poll {
        Some(Ok(status)) => status,
        Some(Err(why)) => {
            return json!({"name": server.to_string(), "role": "down", "trouble": why.to_string()});
        }
        None => return json!({"name": server.to_string(), "role": "unknown", "trouble": null}),
    };
    // A leader waits for a majority, and a follower only for its own disk.
    let (latency_of, durations): (_, fn(&Sample) -> _) = match status.role {
        ServerRole::Leader => ("decision", |sample| sample.decisions),
        _ => ("sync", |sample| sample.tally.syncs),
    };
    json!({
        "name": server.to_string(),
        "role": role(status),
        "seat": status.seat().name(),
        "trouble": readiness(status, status.uptime).err().map(|why| why.to_string()),
        "rate": known.series.rate(AVERAGING_WINDOW),
        "latency_ms": known.series.mean(AVERAGING_WINDOW, durations),
        "latency_of": latency_of,
        "lag": newest.saturating_sub(status.applied.0),
        "log_bytes": status.log_bytes,
        "room_bytes": status.room,
        "uptime_seconds": status.uptime.as_secs(),
    })
}

fn role(status: &Status) -> &'static str {
    match status.role {
        _ if status.stopped.is_some() => "stopped",
        _ if status.failed => "disconnected",
        role => role.name(),
    }
}

/// Returns the servers of a cluster, starting with the one whose transaction counts are most up to
/// date. Every server counts all transactions, but one that is catching up counts them late.
fn most_current_first<'a>(
    context: &Context,
    cluster: &ClusterHealth,
    servers: &'a KnownServers,
) -> Vec<&'a KnownServer> {
    let mut members: Vec<(NodeId, &KnownServer)> = members(context, cluster.shard, servers).collect();
    members.sort_by_key(|(server, known)| {
        (cluster.leader != Some(*server), known.status().map_or(u64::MAX, |status| status.lag))
    });
    members.into_iter().map(|(_, known)| known).collect()
}

/// Returns the committed transactions per second in each step, over all clusters.
fn rates(
    context: &Context,
    clusters: &[ClusterHealth],
    servers: &KnownServers,
    steps: &[Seconds],
) -> Vec<Option<f64>> {
    let members: Vec<Vec<&KnownServer>> =
        clusters.iter().map(|cluster| most_current_first(context, cluster, servers)).collect();
    let rate = |step: &[Seconds]| {
        let in_step =
            |known: &&KnownServer| known.series.between(step[0], step[1]).map(|change| change.committed);
        let each: Vec<f64> = members.iter().filter_map(|members| members.iter().find_map(in_step)).collect();
        (!each.is_empty()).then(|| each.iter().sum::<f64>().max(0.0) / (step[1] - step[0]))
    };
    steps.windows(2).map(rate).collect()
}

/// Whether gateways completed transfers in at least half as many steps as leaders decided slots. If
/// not, a chart of the gateways' latency would omit most of the bank's work.
pub(super) fn is_mostly_through_gateways(changes: &[CounterChange]) -> bool {
    let steps =
        |of: fn(&CounterChange) -> _| changes.iter().filter_map(|change| quantile(&of(change), 0.5)).count();
    2 * steps(|change| change.transfers) >= steps(|change| change.decisions).max(1)
}

/// Returns the latency in each step: that of the transfers that gateways executed, or else that of
/// the leaders' decisions.
fn latencies(servers: &KnownServers, steps: &[Seconds]) -> Value {
    let in_step = |step: &[Seconds]| {
        let mut sum = CounterChange::default();
        for change in servers.values().filter_map(|known| known.series.between(step[0], step[1])) {
            sum.add(&change);
        }
        sum
    };
    let changes: Vec<CounterChange> = steps.windows(2).map(in_step).collect();
    let shows_gateways = is_mostly_through_gateways(&changes);
    let curve = |fraction: f64| -> Vec<Option<f64>> {
        let of = |change: &CounterChange| if shows_gateways { change.transfers } else { change.decisions };
        changes.iter().map(|change| quantile(&of(change), fraction)).collect()
    };
    json!({"of": if shows_gateways { "clients" } else { "decisions" }, "p50_ms": curve(0.5), "p99_ms": curve(0.99)})
}

/// Summarizes the transactions of the last `seconds`: the commits in the logs, and the failures
/// that clients saw.
fn outcomes(
    context: &Context,
    clusters: &[ClusterHealth],
    servers: &KnownServers,
    seconds: Seconds,
) -> Value {
    // A server that restarts may miss commits, or apply them again if it has lost its disk.
    let of_cluster = |cluster| {
        let members = most_current_first(context, cluster, servers);
        let begin = members.iter().filter_map(|known| known.series.start_time()).reduce(f64::min)?;
        let saw_all = |known: &&&KnownServer| {
            known.status().is_some_and(|status| !status.failed) && known.series.is_unbroken_since(begin)
        };
        let count = |known: &&KnownServer| known.series.totals().half_commits;
        members.iter().find(saw_all).map(count).or_else(|| members.iter().map(count).max())
    };
    let mut failures = Failures::default();
    for known in servers.values() {
        failures.add(&known.series.totals().failures);
    }
    let mut aborted: Vec<(&str, u64)> = failures.aborted().collect();
    aborted.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    json!({
        "seconds": seconds.min(WINDOW.as_secs_f64()),
        "committed": clusters.iter().filter_map(of_cluster).sum::<u64>().div_ceil(2),
        "aborted": aborted,
        "unknown": failures.unknown,
    })
}

/// Describes the transactions that are in doubt: their number, and the oldest ones.
fn in_doubt(context: &Context, clusters: &[ClusterHealth], servers: &KnownServers, now: Seconds) -> Value {
    // Use the most up-to-date server of each cluster, because one that lags has transactions in
    // doubt that its cluster has already resolved.
    let newest = |cluster: &ClusterHealth| {
        let answering = || {
            members(context, cluster.shard, servers).filter_map(|(_, known)| Some((known, known.status()?)))
        };
        let leader = answering().find(|(_, status)| Some(status.server) == cluster.leader);
        leader.or_else(|| answering().max_by_key(|(_, status)| status.applied))
    };
    let newest: Vec<(&KnownServer, &Status)> = clusters.iter().filter_map(newest).collect();
    let mut seen: VecMap<TxnId, (Value, Seconds)> = VecMap::new();
    for (id, InDoubtTransaction { first, transfers, since }) in
        newest.iter().flat_map(|(known, _)| &known.in_doubt)
    {
        let what = json!(first.map(
            |t| json!({"from": t.from.0, "to": t.to.0, "amount": t.amount.to_string(), "more": transfers - 1})
        ));
        let entry = seen.entry(*id).or_insert((what, *since));
        entry.1 = entry.1.min(*since);
    }
    // Take the maximum and not the sum, because a transfer is usually in doubt at both of its
    // clusters.
    let most = newest.iter().map(|(_, status)| status.in_doubt).max().unwrap_or(0);
    let mut old: Vec<(TxnId, Value, Seconds)> = seen
        .into_iter()
        .map(|(id, (what, since))| (id, what, now - since))
        .filter(|(.., age)| *age >= MIN_LISTED_AGE)
        .collect();
    old.sort_by(|a, b| b.2.total_cmp(&a.2));
    let listed: Vec<Value> = old
        .iter()
        .take(MAX_LISTED)
        .map(|(id, what, age)| json!({"id": id.to_string(), "transfer": what, "seconds": age}))
        .collect();
    json!({"count": most.max(old.len() as u64), "old": old.len(), "listed": listed})
}

/// Describes the balance of a numbered account on every server of its shard. Returns `None` before
/// the first answer.
pub(super) fn account(context: &Context, account: AccountId, servers: &KnownServers) -> Option<Value> {
    let shard = context.account_map().home_of(account)?;
    let members = || members(context, shard, servers);
    let is_answered = |known: &KnownServer| {
        known.balances.contains_key(&account) || matches!(known.last_poll, Some(Err(_)))
    };
    if !members().any(|(_, known)| is_answered(known)) {
        return None;
    }
    let answers = members().filter_map(|(server, known)| Some((server, known.status()?))).collect();
    let cluster = ClusterHealth::new(shard, &context.topology, &context.roster(), &answers);
    let leader = if cluster.works() { cluster.leader.and_then(|leader| servers.get(&leader)) } else { None };
    let current = leader.and_then(|leader| Some((leader.status()?, balance(leader, account)?)));
    let describe_balance = |server: NodeId, known: &KnownServer| {
        let stored = known.status().zip(balance(known, account));
        let stale = stored.and_then(|(status, balance)| staleness(status, balance, current));
        let (balance, why) = match (known.balances.get(&account), &known.last_poll) {
            (Some(Ok(balance)), _) => (Some(balance.to_string()), None),
            (Some(Err(why)), _) | (None, Some(Err(why))) => (None, Some(why.to_string())),
            (None, _) => (None, Some("has not answered yet".into())),
        };
        json!({"name": server.to_string(), "balance": balance, "trouble": why, "stale": stale})
    };
    let balances: Vec<Value> = members().map(|(server, known)| describe_balance(server, known)).collect();
    Some(json!({
        "account": account.0,
        "cluster": format!("C{}", shard.0),
        "balance": current.map(|(_, balance)| balance.to_string()),
        "servers": balances,
    }))
}

fn balance(known: &KnownServer, account: AccountId) -> Option<u64> {
    known.balances.get(&account)?.as_ref().ok().copied()
}

/// Returns the reason why the `balance` on the server with `status` may be stale. `current` is the
/// status and the balance of a leader with a majority, if there is one.
fn staleness(status: &Status, balance: u64, current: Option<(&Status, u64)>) -> Option<String> {
    match current {
        _ if status.failed || status.role == ServerRole::NoQuorum => Some(role(status).into()),
        None => Some("no leader confirms it".into()),
        Some(_) if readiness(status, status.uptime).is_err() => Some("not ready".into()),
        // Servers answer at different times, so a follower may also be ahead of its leader.
        Some((leader, current)) => {
            (balance != current && status.applied < leader.applied).then(|| "behind its leader".into())
        }
    }
}

/// Describes the outcome of a transaction.
pub(super) fn transaction(id: TxnId, found: &ConsoleResult) -> Value {
    json!({"id": id.to_string(), "found": found.as_ref().ok(), "trouble": found.as_ref().err().map(describe_failure)})
}

/// Describes the state of a named account.
pub(super) fn named_account(
    context: &Context,
    account: &Account,
    found: &ConsoleResult,
    servers: &KnownServers,
) -> Value {
    let mut map = context.placement().founding_map();
    for growth in servers.values().filter_map(|known| known.status()?.growth.as_ref()) {
        map.learn(growth.split.map.cuts());
    }
    json!({
        "account": account.as_str(),
        "cluster": account.home_in(&map).map(|shard| format!("C{}", shard.0)),
        "fields": found.as_ref().ok(),
        "trouble": found.as_ref().err().map(describe_failure),
    })
}
