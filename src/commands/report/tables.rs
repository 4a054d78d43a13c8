//! Tables for people. All functions return text without a final newline.
//!
//! The text is the same on a terminal, in a pipe and in a file, apart from its colours.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::layout::{Entry, Grid, Tone, count, key_text};
use super::{
    Election, Log, Performance, Refusal, Role, RowOutcome, RowReport, Scope, ScopeTally, ServerRow,
    ServerState, SetReport, written,
};
use crate::metrics::Latencies;
use crate::protocol::bank::statement::{End, Statement};
use crate::testset::Command;
use crate::types::{AccountId, NodeId, Reason, ShardId};

/// How many rows of a long set to show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rows {
    /// If there are more than 60 rows, only the first and last 20, and the number of rows between
    /// them.
    Abridged,
    All,
}

const LONGEST: usize = 60;
const AT_EACH_END: usize = 20;

/// Marks an empty cell.
const NONE: &str = "—";

/// The complete report of a set, which `save` writes, without colours.
pub fn everything(report: &SetReport) -> String {
    let parts = [
        summary(report),
        results(report, Rows::All),
        resolved(report),
        modified(report, Rows::All),
        performance(&report.performance, None),
    ];
    let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    anstream::adapter::strip_str(&parts.join("\n\n")).to_string()
}

/// One line, such as `set 3: 4 committed, 1 aborted (insufficient-balance 1), 2 unknown, 12.0 ms`.
pub fn summary(report: &SetReport) -> String {
    let performance = &report.performance;
    let some = |count: u64, tone| if count > 0 { tone } else { Tone::Plain };
    let committed = format!("{} committed", performance.committed);
    let mut parts = vec![some(performance.committed, Tone::Good).paint(committed)];
    let mut reasons: Vec<String> =
        performance.aborted.iter().map(|(why, count)| format!("{why} {count}")).collect();
    reasons.extend(performance.refused.iter().map(|(why, count)| format!("{} {count}", why.name())));
    parts.push(match performance.aborted_total() {
        0 => "0 aborted".to_string(),
        total => Tone::Bad.paint(format!("{total} aborted ({})", reasons.join(", "))),
    });
    if performance.unknown > 0 {
        parts.push(Tone::Unsure.paint(format!("{} unknown", performance.unknown)));
    }
    let reads = report.results.iter().filter(|row| matches!(row.command, Command::Balance(_))).count();
    if reads > 0 {
        parts.push(count(reads as u64, "read"));
    }
    let (own, earlier): (Vec<_>, Vec<_>) = report.resolved.iter().partition(|late| late.set == report.set);
    if !earlier.is_empty() {
        parts.push(format!("{} resolved from earlier sets", earlier.len()));
    }
    if !own.is_empty() {
        parts.push(format!("{} resolved later", own.len()));
    }
    parts.push(duration(performance.span));
    format!("set {}: {}", report.set, parts.join(", "))
}

/// One line for each row of the set.
pub fn results(report: &SetReport, rows: Rows) -> String {
    let mut table = Grid::new(["n", "transaction", "scope", "outcome", "latency"]).right([0, 4]).wrapping();
    fill(&mut table, &report.results, rows, |row| {
        vec![
            row.n.to_string().into(),
            transaction(row).into(),
            optional(row.scope.map(Scope::name)).into(),
            Entry::new(row.outcome, tone(row.outcome)),
            row.latency.map_or(NONE.to_string(), duration).into(),
        ]
    });
    table.to_string()
}

fn tone(outcome: RowOutcome) -> Tone {
    match outcome {
        RowOutcome::Committed => Tone::Good,
        RowOutcome::Aborted(_) | RowOutcome::Refused(_) => Tone::Bad,
        RowOutcome::Unknown => Tone::Unsure,
        RowOutcome::Balance(_) | RowOutcome::Done => Tone::Plain,
    }
}

/// The late outcomes of transfers in earlier sets, or an empty string if there are none.
pub fn resolved(report: &SetReport) -> String {
    if report.resolved.is_empty() {
        return String::new();
    }
    let mut table = Grid::new(["set", "n", "transaction", "scope", "outcome"]).right([0, 1]).wrapping();
    for resolved in &report.resolved {
        let outcome = resolved.row_outcome();
        table.add([
            resolved.set.to_string().into(),
            resolved.n.to_string().into(),
            written(&resolved.transfers).into(),
            optional(resolved.scope.map(Scope::name)).into(),
            Entry::new(outcome, tone(outcome)),
        ]);
    }
    format!("Unknown before, known now:\n{table}")
}

/// The balances of the accounts in the set's transfers, with one table for each cluster.
pub fn modified(report: &SetReport, rows: Rows) -> String {
    type Row<'a> = (&'a AccountId, &'a BTreeMap<NodeId, Option<u64>>);
    let mut clusters: BTreeMap<Vec<NodeId>, Vec<Row<'_>>> = BTreeMap::new();
    for row in &report.modified {
        clusters.entry(row.1.keys().copied().collect()).or_default().push(row);
    }
    if clusters.is_empty() {
        let has_transfers = report.results.iter().any(|row| row.transfers().is_some());
        let why = if has_transfers { "No transfer names an account of this bank." } else { "No transfers." };
        return why.to_string();
    }
    let mut parts = Vec::new();
    for (servers, accounts) in &clusters {
        let names = servers.iter().map(|server| Entry::new(server, tone_of(report, *server)));
        let mut table = Grid::new([Entry::from("account")].into_iter().chain(names)).right(0..=servers.len());
        fill(&mut table, accounts, rows, |(account, balances)| {
            let cells = balances.iter().map(|(server, value)| balance_cell(report.state_of(*server), *value));
            [account.to_string().into()].into_iter().chain(cells).collect()
        });
        parts.push(table.to_string());
    }
    let servers: BTreeSet<NodeId> = clusters.into_keys().flatten().collect();
    parts.extend(legend(servers.into_iter().map(|server| report.state_of(server))));
    parts.join("\n")
}

/// The balance of one account on the servers of its cluster. `None` if the server has crashed.
pub fn balance(account: AccountId, shard: ShardId, servers: &[(NodeId, ServerState, Option<u64>)]) -> String {
    let names = servers.iter().map(|(server, ..)| server.to_string().into());
    let header = [Entry::from("account"), "shard".into()].into_iter().chain(names);
    let mut table = Grid::new(header).right(0..servers.len() + 2);
    let cells = servers.iter().map(|(_, state, value)| balance_cell(*state, *value));
    table.add([account.to_string().into(), shard.to_string().into()].into_iter().chain(cells));
    let mut parts = vec![table.to_string()];
    parts.extend(legend(servers.iter().map(|(_, state, _)| *state)));
    parts.join("\n")
}

/// A table of the last transfers of an account.
pub fn statement(statement: &Statement) -> String {
    let mut table = Grid::new(["amount", "account", "balance", "key or id"]).right(0..3);
    for movement in &statement.movements {
        let key = movement.key.as_ref().map(|key| key_text(key));
        let (amount, other) = (format!("{:+}", movement.amount), movement.other.to_string());
        let name = key.unwrap_or_else(|| movement.id.to_string());
        table.add([amount, other, movement.balance.to_string(), name]);
    }
    let older = match statement.end {
        End::Complete if statement.movements.is_empty() => "no transfers",
        End::Complete => return table.to_string(),
        End::LogEnds => "older transfers are not in the log any more",
        End::TimeUp => "older transfers could not be read in time; ask again",
        End::Unreadable => "the server cannot read its log; its messages say why",
    };
    if statement.movements.is_empty() { older.into() } else { format!("{table}\n{older}") }
}

/// A server's committed transactions in log order.
pub fn log(server: NodeId, log: &Log) -> String {
    let Log { lines, gaps, keys } = log;
    let mut title = format!("{server}: {} in log order", count(lines.len() as u64, "committed transaction"));
    for (from, to) in gaps {
        title += &format!("\nslots {from} to {to} are not in its log any more");
    }
    if lines.is_empty() {
        return title;
    }
    let columns = if keys.is_empty() { 4 } else { 5 };
    let header = ["slot", "id", "transaction", "scope", "key"];
    let mut table = Grid::new(header.into_iter().take(columns)).right([0]).wrapping();
    for line in lines {
        let cells = [
            line.slot.to_string(),
            line.id.to_string(),
            line.transfer.to_string(),
            line.scope.to_string(),
            keys.get(&line.id).map_or_else(String::new, |key| key_text(key)),
        ];
        table.add(cells.into_iter().take(columns));
    }
    format!("{title}\n{table}")
}

/// The elections so far.
pub fn views(elections: &[Election]) -> String {
    if elections.is_empty() {
        return "No elections so far.".to_string();
    }
    let mut table = Grid::new(["at", "shard", "leader", "ballot", "open slots found"]).right([0, 4]);
    for election in elections {
        table.add([
            format!("{:.3} s", election.at.as_secs_f64()),
            election.shard.to_string(),
            election.server.to_string(),
            election.ballot.to_string(),
            election.phase1_slots.to_string(),
        ]);
    }
    table.to_string()
}

/// Outcomes and latencies of a set, next to those of the whole run if given, and the figures of
/// each server.
pub fn performance(set: &Performance, whole_run: Option<&Performance>) -> String {
    let columns: Vec<(&str, &Performance)> =
        [("this set", set)].into_iter().chain(whole_run.map(|run| ("whole run", run))).collect();
    let mut parts = vec![totals(&columns), latencies(&columns)];
    if !set.servers.is_empty() {
        parts.push(servers(&set.servers));
    }
    parts.join("\n")
}

/// What each server did since it started.
pub fn servers(servers: &[ServerRow]) -> String {
    let damage = servers.iter().flat_map(|row| row.metrics.damage.iter().map(|what| (row.server, what)));
    let damage: String = damage.map(|(server, what)| format!("\n{server}: {what}")).collect();
    let title = if damage.is_empty() { "" } else { "\nDamage found on disks since each server started:" };
    format!(
        "Servers, with their logs since each one started:\n{}\nRequests led, aborted and repeated ones included, and syncs:\n{}\nNetwork:\n{}{title}{damage}",
        logs(servers),
        led(servers),
        traffic(servers)
    )
}

fn totals(columns: &[(&str, &Performance)]) -> String {
    let header = [""].into_iter().chain(columns.iter().map(|(title, _)| *title));
    let mut table = Grid::new(header).right(1..=columns.len());
    let mut line = |name: &str, value: &dyn Fn(&Performance) -> String| {
        let cells = columns.iter().map(|(_, performance)| value(performance));
        table.add([name.to_string()].into_iter().chain(cells));
    };
    line("committed", &|p| p.committed.to_string());
    line("aborted", &|p| p.aborted_total().to_string());
    let reasons: BTreeSet<Reason> = columns.iter().flat_map(|(_, p)| p.aborted.keys().copied()).collect();
    for reason in reasons {
        line(&format!("  {reason}"), &|p| p.aborted.get(&reason).copied().unwrap_or(0).to_string());
    }
    let refusals: BTreeSet<Refusal> = columns.iter().flat_map(|(_, p)| p.refused.keys().copied()).collect();
    for why in refusals {
        line(&format!("  {}", why.name()), &|p| p.refused.get(&why).copied().unwrap_or(0).to_string());
    }
    line("unknown", &|p| p.unknown.to_string());
    let outcomes = |t: &ScopeTally| format!("{} / {} / {}", t.committed, t.aborted, t.unknown);
    line("intra-shard committed / aborted / unknown", &|p| outcomes(&p.intra));
    line("cross-shard committed / aborted / unknown", &|p| outcomes(&p.cross));
    line("throughput", &|p| rate(p.throughput_tps));
    line("time", &|p| duration(p.span));
    line("peak in flight", &|p| p.peak_in_flight.to_string());
    line("syncs", &|p| p.syncs.to_string());
    table.to_string()
}

fn latencies(columns: &[(&str, &Performance)]) -> String {
    let mut table = Grid::new(["latency", "of", "count", "p50", "p95", "p99", "max"]).right(2..7);
    type Of = fn(&Performance) -> &Latencies;
    let kinds: [(&str, Of); 4] = [
        ("all rows", |p| &p.latency),
        ("intra-shard", |p| &p.intra.latency),
        ("cross-shard", |p| &p.cross.latency),
        ("held back", |p| &p.held_back),
    ];
    for (kind, of) in kinds {
        for (title, performance) in columns {
            let summary = of(performance).summary();
            let times = [summary.p50, summary.p95, summary.p99, summary.max]
                .map(|us| if summary.count > 0 { micros(us) } else { NONE.to_string() });
            table.add(
                [kind.to_string(), title.to_string(), summary.count.to_string()].into_iter().chain(times),
            );
        }
    }
    table.to_string()
}

fn logs(servers: &[ServerRow]) -> String {
    let header = ["server", "state", "role", "ballot", "decided", "applied", "WAL"];
    let mut table = Grid::new(header).right(3..7);
    for row in servers {
        // A crashed server has no role, and a disconnected server's view of its role is outdated.
        let role = match (row.up, row.disk_full) {
            (ServerState::Live, true) => format!("{}, disk full", row.role),
            (ServerState::Live, false) => row.role.to_string(),
            _ => NONE.to_string(),
        };
        let cells = [
            row.server.to_string(),
            row.up.to_string(),
            role,
            row.ballot.leader().map_or(NONE.to_string(), |_| row.ballot.to_string()),
            row.decided.to_string(),
            row.applied.to_string(),
            bytes(row.metrics.wal_bytes),
        ];
        table.add(cells.map(|text| Entry::new(text, row.tone())));
    }
    table.to_string()
}

fn led(servers: &[ServerRow]) -> String {
    let header = ["server", "led", "led rate", "led p50", "led p99", "syncs", "sync p50", "sync p99"];
    let mut table = Grid::new(header).right(1..8);
    for row in servers {
        let metrics = &row.metrics;
        let [led_p50, led_p99] = percentiles(&metrics.led_latency);
        let [sync_p50, sync_p99] = percentiles(&metrics.sync_latency);
        let has_led = metrics.led_transactions > 0;
        let cells = [
            row.server.to_string(),
            metrics.led_transactions.to_string(),
            if has_led { format!("{:.0}/s", metrics.led_throughput_tps()) } else { NONE.to_string() },
            led_p50,
            led_p99,
            metrics.syncs.to_string(),
            sync_p50,
            sync_p99,
        ];
        table.add(cells.map(|text| Entry::new(text, row.tone())));
    }
    table.to_string()
}

fn traffic(servers: &[ServerRow]) -> String {
    let mut table = Grid::new(["server", "msgs in", "msgs out", "dropped", "in", "out"]).right(1..6);
    for row in servers {
        let metrics = &row.metrics;
        let cells = [
            row.server.to_string(),
            metrics.messages_in.to_string(),
            metrics.messages_out.to_string(),
            metrics.dropped_messages.to_string(),
            bytes(metrics.bytes_in),
            bytes(metrics.bytes_out),
        ];
        table.add(cells.map(|text| Entry::new(text, row.tone())));
    }
    table.to_string()
}

// ---- helpers ----

fn tone_of(report: &SetReport, server: NodeId) -> Tone {
    let row = report.performance.servers.iter().find(|row| row.server == server);
    row.map_or(Tone::Plain, ServerRow::tone)
}

impl ServerRow {
    /// Bold for a leader, and dim for a server that is down.
    pub fn tone(&self) -> Tone {
        match (self.up, self.role) {
            (ServerState::Live, Role::Leader) => Tone::Leader,
            (ServerState::Live, _) => Tone::Plain,
            _ => Tone::Down,
        }
    }
}

/// The median and the 99th percentile, if there are any values.
fn percentiles(latencies: &Latencies) -> [String; 2] {
    let summary = latencies.summary();
    [summary.p50, summary.p99].map(|us| if summary.count > 0 { micros(us) } else { NONE.to_string() })
}

/// Adds a line for each item. If there are too many, adds only those at both ends, and a line with
/// the number of others.
fn fill<T>(table: &mut Grid, items: &[T], rows: Rows, cells: impl Fn(&T) -> Vec<Entry>) {
    if rows == Rows::All || items.len() <= LONGEST {
        items.iter().for_each(|item| table.add(cells(item)));
        return;
    }
    let last = items.len() - AT_EACH_END;
    items[..AT_EACH_END].iter().for_each(|item| table.add(cells(item)));
    table.add(["…".to_string(), format!("{} more", last - AT_EACH_END)]);
    items[last..].iter().for_each(|item| table.add(cells(item)));
}

fn transaction(row: &RowReport) -> String {
    if let (Some(keyed), Some(transfers)) = (&row.keyed, row.transfers()) {
        return keyed.written(&transfers);
    }
    match row.command {
        Command::Transfer(transfer) => {
            row.together.as_ref().map_or_else(|| transfer.to_string(), |all| written(all))
        }
        Command::Balance(account) => format!("({account})"),
        Command::Fail(server) => format!("F({server})"),
        Command::Recover(server) => format!("R({server})"),
    }
}

fn balance_cell(state: ServerState, balance: Option<u64>) -> Entry {
    match (balance, state) {
        (None, _) => Entry::new(NONE, Tone::Down),
        (Some(balance), ServerState::Failed) => Entry::new(format_args!("{balance}*"), Tone::Down),
        (Some(balance), _) => balance.to_string().into(),
    }
}

/// Explains the marks of [`balance_cell`] that occur with these states.
fn legend(states: impl Iterator<Item = ServerState>) -> Option<String> {
    let states: Vec<ServerState> = states.collect();
    let mut parts = Vec::new();
    if states.contains(&ServerState::Failed) {
        parts.push("* failed: what the server last had".to_string());
    }
    if states.contains(&ServerState::Crashed) {
        parts.push(format!("{NONE} crashed"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn optional(text: Option<&str>) -> String {
    text.unwrap_or(NONE).to_string()
}

fn rate(per_second: f64) -> String {
    format!("{per_second:.0} tx/s")
}

fn micros(us: u64) -> String {
    duration(Duration::from_micros(us))
}

/// A duration with about three digits, in a suitable unit.
fn duration(duration: Duration) -> String {
    let us = duration.as_micros();
    match us {
        0..1_000 => format!("{us} µs"),
        1_000..10_000 => format!("{:.2} ms", us as f64 / 1e3),
        10_000..100_000 => format!("{:.1} ms", us as f64 / 1e3),
        100_000..1_000_000 => format!("{:.0} ms", us as f64 / 1e3),
        _ => format!("{:.2} s", us as f64 / 1e6),
    }
}

fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}
