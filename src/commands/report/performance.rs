//! Throughput and latency: an overview that fits one screen, and the details.
//!
//! Rates divide by the time in which transactions ran, so neither the time at the prompt nor that
//! of failovers lowers them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::layout::{Entry, Grid, NONE, Tone, bytes, cluster, duration, fold, micros, stack};
use super::{Failover, Performance, Refusal, ScopeTally, ServerRow, ServerState, Work, tables};
use crate::metrics::{Latencies, per_second};
use crate::types::Reason;

/// The marks of transfers inside a shard and across shards in the histogram.
const BARS: [&str; 2] = ["█", "░"];
/// The most rows of the histogram, and the length of its longest bar.
const RANGES: usize = 4;
const LONGEST_BAR: u64 = 48;
/// The most failovers that the overview lists.
const LISTED_FAILOVERS: usize = 3;

const LEGEND: &str = "\
p50, p99: half and 99 % took at most this long. Paxos: from a leader's proposal
to its decision. syncs: writes forced to disk. `performance --all` has the rest.";

/// The figures of an overview.
#[derive(Clone, Copy)]
pub struct Overview<'a> {
    /// All transactions of this program.
    pub whole_run: &'a Performance,
    pub last_set: Option<&'a Performance>,
    /// The servers as they are now.
    pub servers: &'a [ServerRow],
    /// The work of the servers in the last moment, if other clients keep them busy.
    pub others: Option<&'a Performance>,
}

impl Overview<'_> {
    /// At most 22 lines for nine servers, so that they fit 24 rows together with two prompts.
    pub fn text(&self) -> String {
        let whole = self.whole_run;
        let own = match self.has_run() {
            true => stack([self.throughput(), scopes(whole), histogram(whole)]),
            false => "No transfer has run at this prompt yet.".into(),
        };
        let own = stack([own, failovers(&whole.failovers)]);
        format!("{own}\n{}\n{}\n{LEGEND}", self.caption(), self.servers())
    }

    fn has_run(&self) -> bool {
        let whole = self.whole_run;
        whole.committed + whole.aborted_total() + whole.unknown > 0
    }

    fn throughput(&self) -> String {
        let Performance { committed, span, .. } = *self.whole_run;
        if span.is_zero() {
            return Tone::Title.paint("No server has answered a transfer yet.");
        }
        let headline = Tone::Title.paint(format_args!("{} commits a second", rate(committed, span)));
        let last = self.last_set.filter(|last| last.span != span && !last.span.is_zero());
        let last = last.map(|last| format!("; {} in the last set", rate(last.committed, last.span)));
        fold(&format!("{headline} ({committed} in {} of work){}", duration(span), last.unwrap_or_default()))
    }

    /// The line above the servers. It is empty unless there is something to know about them.
    fn caption(&self) -> String {
        let is_damaged = self.servers.iter().any(|row| !row.metrics.damage.is_empty());
        match self.others {
            _ if is_damaged => {
                Tone::Bad.paint("Servers found damage on their disks; `performance --all` names it.")
            }
            Some(others) => format!(
                "Other clients are at work. The servers' commits in the last {}:",
                duration(others.span)
            ),
            None if self.has_run() => String::new(),
            None => "The servers are idle. Their figures since each one started:".into(),
        }
    }

    fn servers(&self) -> String {
        let header = ["server", "role", "commits", "commits/s", "Paxos p50", "p99", "syncs", "sync p99"];
        let mut table = Grid::new(header.map(title)).right(2..8).bare();
        let period = self.others.or(self.has_run().then_some(self.whole_run));
        for row in self.servers {
            let (work, span) = match period {
                Some(period) => (period.work.get(&row.server).copied().unwrap_or_default(), period.span),
                None => (Work::of(&row.metrics), Duration::ZERO),
            };
            let [paxos_p50, paxos_p99] = percentiles(&row.metrics.led_latency);
            let [_, sync_p99] = percentiles(&row.metrics.sync_latency);
            let cells = [
                format!("{} in {}", row.server, cluster(row.shard)),
                match row.up {
                    ServerState::Live if row.disk_full => "disk full".into(),
                    ServerState::Live => row.role.to_string(),
                    down => down.to_string(),
                },
                work.commits.to_string(),
                rate(work.commits, span),
                paxos_p50,
                paxos_p99,
                work.syncs.to_string(),
                sync_p99,
            ];
            table.add(cells.map(|text| Entry::new(text, row.tone())));
        }
        table.to_string()
    }
}

fn title(text: &str) -> Entry {
    Entry::new(text, Tone::Title)
}

/// Outcomes and latencies inside a shard and across shards.
fn scopes(run: &Performance) -> String {
    let columns = if run.unknown > 0 { 7 } else { 6 };
    let header = ["transfers", "commits/s", "latency p50", "p99", "commits", "aborts", "unknown"];
    let mut table = Grid::new(header.map(title).into_iter().take(columns)).right(1..7).bare();
    for (bar, (name, tally)) in
        BARS.iter().zip([("inside a shard", &run.intra), ("across shards", &run.cross)])
    {
        let [p50, p99] = percentiles(&tally.latency);
        let counts = [tally.committed, tally.aborted, tally.unknown].map(|count| count.to_string());
        let cells = [format!("{bar} {name}"), rate(tally.committed, run.span), p50, p99];
        table.add(cells.into_iter().chain(counts).take(columns));
    }
    table.to_string()
}

/// The number of transfers in a few ranges of latency, as bars.
fn histogram(run: &Performance) -> String {
    let mut all = run.intra.latency.clone();
    all.merge(&run.cross.latency);
    let mut below = [0, 0];
    let count = |bound: u64| {
        let up_to = [&run.intra, &run.cross].map(|tally| tally.latency.count_up_to(bound));
        let counts = [up_to[0] - below[0], up_to[1] - below[1]];
        below = up_to;
        (bound, counts)
    };
    let ranges: Vec<(u64, [u64; 2])> = bounds(&all).into_iter().map(count).collect();
    let most = ranges.iter().map(|(_, [inside, across])| inside + across).max().unwrap_or(0);
    stack(ranges.into_iter().map(|(bound, counts)| {
        // Rounding up keeps a single slow transfer visible.
        let bar = |n: usize| BARS[n].repeat((counts[n] * LONGEST_BAR).div_ceil(most) as usize);
        let (number, unit) = [(1_000_000, "s"), (1_000, "ms")]
            .into_iter()
            .find(|(us, _)| bound >= *us)
            .map_or((bound, "µs"), |(us, unit)| (bound / us, unit));
        let bars = format!("{}{} {}", bar(0), bar(1), counts[0] + counts[1]);
        format!("latency ≤ {number:>3} {unit:2}  {}", bars.trim_start())
    }))
}

/// The upper bounds of the histogram's ranges in microseconds, from the series 1, 2, 5, 10, ….
/// They divide the bulk of the latencies evenly, and the last one takes in all others.
fn bounds(latencies: &Latencies) -> Vec<u64> {
    let summary = latencies.summary();
    if summary.count == 0 {
        return Vec::new();
    }
    let bound = |step: u32| [1, 2, 5][step as usize % 3] * 10u64.pow(step / 3);
    let step_of = |us: u64| (0..).find(|step| bound(*step) >= us).expect("the series has no end");
    let [low, high, last] = [latencies.quantile(0.05), summary.p95, summary.max].map(step_of);
    let stride = (high - low).div_ceil(RANGES as u32 - 1).max(1);
    let steps = (low..last).step_by(stride as usize).take(RANGES - 1);
    steps.chain([last]).map(bound).collect()
}

/// One line with the times of the last failovers.
fn failovers(all: &[Failover]) -> String {
    let (earlier, last) = all.split_at(all.len().saturating_sub(LISTED_FAILOVERS));
    let times: Vec<String> = last.iter().map(|one| format!("{} in {}", one.to, duration(one.took))).collect();
    match earlier.len() {
        _ if last.is_empty() => String::new(),
        0 => format!("Failover to a new leader: {}", times.join(", ")),
        _ => format!("Last of {} failovers: to {}", all.len(), times.join(", ")),
    }
}

/// Outcomes and latencies of a set, next to those of the whole run if given, and the figures of
/// each server.
pub fn details(set: &Performance, whole_run: Option<&Performance>) -> String {
    let columns: Vec<(&str, &Performance)> =
        [("this set", set)].into_iter().chain(whole_run.map(|run| ("whole run", run))).collect();
    let failovers = whole_run.unwrap_or(set).failovers.iter().map(tables::failover);
    let mut parts = vec![totals(&columns), latencies(&columns), stack(failovers)];
    if !set.servers.is_empty() {
        parts.push(servers(&set.servers));
    }
    stack(parts)
}

/// All figures of each server since it started.
fn servers(servers: &[ServerRow]) -> String {
    let damage = servers.iter().flat_map(|row| row.metrics.damage.iter().map(|what| (row.server, what)));
    let damage: String = damage.map(|(server, what)| format!("\n{server}: {what}")).collect();
    let title = if damage.is_empty() { "" } else { "\nDamage found on disks since each server started:" };
    format!(
        "Servers, with their logs since each one started:\n{}\nRequests proposed as a leader, aborted and repeated ones \
         included, and syncs:\n{}\nNetwork:\n{}{title}{damage}",
        logs(servers),
        proposals(servers),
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
    line("throughput, commits a second", &|p| rate(p.committed, p.span));
    line("time", &|p| duration(p.span));
    line("most rows in progress at once", &|p| p.peak_in_flight.to_string());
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
        ("waiting", |p| &p.held_back),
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
    format!("{table}\nwaiting: before it was sent, a row waited for earlier rows with the same account")
}

fn logs(servers: &[ServerRow]) -> String {
    let header = ["server", "state", "role", "ballot", "decided", "applied", "log"];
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

fn proposals(servers: &[ServerRow]) -> String {
    let header = ["server", "proposed", "Paxos p50", "Paxos p99", "syncs", "sync p50", "sync p99"];
    let mut table = Grid::new(header).right(1..7);
    for row in servers {
        let metrics = &row.metrics;
        let [led_p50, led_p99] = percentiles(&metrics.led_latency);
        let [sync_p50, sync_p99] = percentiles(&metrics.sync_latency);
        let cells = [
            row.server.to_string(),
            metrics.led_transactions.to_string(),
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

/// The median and the 99th percentile, if there are any values.
fn percentiles(latencies: &Latencies) -> [String; 2] {
    let summary = latencies.summary();
    [summary.p50, summary.p99].map(|us| if summary.count > 0 { micros(us) } else { NONE.to_string() })
}

/// A number a second. A small one has a decimal, so that it does not read as none.
fn rate(count: u64, span: Duration) -> String {
    match per_second(count, span) {
        _ if span.is_zero() => NONE.to_string(),
        rate if count > 0 && rate < 10.0 => format!("{rate:.1}"),
        rate => format!("{rate:.0}"),
    }
}
