//! Throughput and latency: an overview that fits one screen, and the details.
//!
//! Rates are based on the time in which transactions ran, so time at the prompt, failovers and
//! backoff between attempts do not lower them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::tables;
use crate::cli::build::IS_FAST_BUILD;
use crate::runner::report::{Failover, Performance, RowOutcome, ScopeTally, ServerRow, ServerState};
use crate::runner::reset::Period;
use crate::support::metrics::{Latencies, per_second};
use crate::terminal::print::layout::{
    Grid, GridCell, NONE, Tone, bytes, cluster, count, duration, fold, joined, micros, stack,
};

/// The bar characters in the histogram: for transfers inside a shard, and for transfers across
/// shards.
const BARS: [&str; 2] = ["█", "░"];
/// The maximum number of rows in the histogram.
const MAX_RANGES: usize = 4;
/// The length of the histogram's longest bar, in characters.
const LONGEST_BAR: u64 = 48;
/// The maximum number of failovers that the overview lists.
const LISTED_FAILOVERS: usize = 3;

const LEGEND: &str = "\
avg: average. p50, p99: half and 99 % took at most this long. Paxos: proposal to
decision. sync: a write forced to disk.";

/// The figures of an overview.
#[derive(Clone, Copy)]
pub struct Overview<'a> {
    pub period: Period,
    /// The figures of all transactions that this program has sent in that period.
    pub figures: &'a Performance,
    pub last_set: Option<&'a Performance>,
    /// The servers as they are now.
    pub servers: &'a [ServerRow],
    /// The commits of all clients since the servers started.
    pub all_commits: u64,
    /// The commits of the bank and of each server during a short sample just taken, if other
    /// clients keep the bank busy.
    pub others: Option<&'a Performance>,
}

impl Overview<'_> {
    /// Formats the overview. It takes at most 22 lines for nine servers, so it fits a terminal of
    /// 24 rows together with two prompts. One more line names a period of only one set.
    pub fn text(&self) -> String {
        let whole = self.figures;
        let own = match self.has_run() {
            true => stack([
                scopes("your transfers", whole, !self.has_other_clients()),
                histogram(whole),
                retries(whole),
            ]),
            false => "No transfer has run at this prompt yet.".into(),
        };
        stack([
            fold(&self.headline()),
            own,
            failovers(&whole.failovers),
            self.caption(),
            self.servers(),
            format!("{LEGEND} `performance --all` has the rest."),
            match self.period {
                Period::Set(set) => {
                    format!("This covers set {set}, which began afresh. --whole-run covers all sets.")
                }
                Period::OnlyBank | Period::AllBanks => String::new(),
            },
        ])
    }

    /// Formats the overview of a burst of load whose bank has already stopped.
    pub(crate) fn text_of_load(&self) -> String {
        let whole = self.figures;
        stack([
            self.headline() + if IS_FAST_BUILD { "" } else { " in this unoptimised build" },
            scopes("transfers", whole, true),
            histogram(whole),
            retries(whole),
            self.caption(),
            self.servers(),
            LEGEND.into(),
        ])
    }

    fn has_run(&self) -> bool {
        let whole = self.figures;
        whole.committed + whole.aborted_total() + whole.unknown > 0
    }

    /// The largest number of commits that this program's transfers can account for: the committed
    /// ones, and those whose outcome is unknown.
    fn max_own_commits(&self) -> u64 {
        self.figures.committed + self.figures.unknown
    }

    /// Whether other clients are active, or were during the sets. If so, the duration of the sets
    /// is no measure of the bank's rate.
    fn has_other_clients(&self) -> bool {
        self.others.is_some() || self.figures.work.values().any(|work| work.commits > self.max_own_commits())
    }

    fn has_restarted(&self, row: &ServerRow) -> bool {
        let in_sets = self.figures.work.get(&row.server).map_or(0, |work| work.commits);
        row.up != ServerState::Crashed && row.metrics.counts.committed < in_sets
    }

    fn headline(&self) -> String {
        let title =
            |commits, span| Tone::Title.paint(format_args!("{} commits a second", rate(commits, span)));
        let committed = self.figures.timely_commits();
        let span = self.figures.span;
        let late = self.figures.committed - committed;
        let whose = if self.has_run() { " Latencies are of your own transfers." } else { "" };
        let all = count(self.all_commits, "commit");
        match self.others {
            Some(others) => format!("{} by all clients.{whose}", title(others.committed, others.span)),
            None if self.has_other_clients() => {
                format!("{}{whose}", Tone::Title.paint("The bank commits nothing just now."))
            }
            None if !self.has_run() => format!("The bank is idle, after {all} since its servers started."),
            None if committed == 0 && late > 0 => {
                Tone::Title.paint("There is no rate, because every commit was unknown at first.")
            }
            None if span.is_zero() => Tone::Title.paint("No server has answered a transfer yet."),
            None if self.all_commits > self.max_own_commits() => {
                let rate = title(committed, span);
                let work = duration(span);
                format!("{rate} (your {committed} in {work} of work); {all} by all clients")
            }
            None => {
                let last = self.last_set.filter(|last| last.span != span && !last.span.is_zero());
                let last = last.map(|last| format!("; {} in the last set", rate(last.committed, last.span)));
                let work = duration(span);
                let last = if late > 0 {
                    format!(", without {late} unknown at first")
                } else {
                    last.unwrap_or_default()
                };
                format!("{} ({committed} in {work} of work){last}", title(committed, span))
            }
        }
    }

    /// Returns the line above the table of servers.
    fn caption(&self) -> String {
        if self.servers.iter().any(|row| !row.metrics.damage.is_empty()) {
            Tone::Bad.paint("Servers found damage on their disks; `performance --all` names it.")
        } else if self.servers.iter().any(|row| self.has_restarted(row)) {
            "Servers since their last start (* restarted). Paxos times only if one has led:".into()
        } else if self.period == Period::AllBanks {
            "Servers over all sets. Only current and past leaders have Paxos times:".into()
        } else {
            "Servers since their start. Only current and past leaders have Paxos times:".into()
        }
    }

    fn servers(&self) -> String {
        let header = ["server", "role", "commits", "commits/s", "Paxos avg", "p99", "syncs", "sync avg"];
        let mut table = Grid::new(header.map(title)).right(2..8).bare();
        for row in self.servers {
            let role = match row.up {
                ServerState::Live if row.disk_full => "disk full".into(),
                ServerState::Live => row.role.to_string(),
                down => down.to_string(),
            };
            let cells = [format!("{} in {}", row.server, cluster(row.shard)), role];
            table.add(cells.into_iter().chain(self.figures(row)).map(|text| GridCell::new(text, row.tone())));
        }
        table.to_string()
    }

    fn figures(&self, row: &ServerRow) -> [String; 6] {
        if row.up == ServerState::Crashed {
            return [NONE; 6].map(String::from);
        }
        let metrics = &row.metrics;
        let commits =
            format!("{}{}", metrics.counts.committed, if self.has_restarted(row) { "*" } else { "" });
        let period = if self.has_other_clients() { self.others } else { Some(self.figures) };
        // A server may apply a transfer after its set, if it lags or the coordinator has died.
        let are_all_own = !self.has_other_clients() && self.all_commits <= self.max_own_commits();
        let rate = period.map_or(NONE.into(), |period| {
            let in_period = period.work.get(&row.server).map_or(0, |work| work.commits);
            let commits = if are_all_own { in_period.max(metrics.counts.committed) } else { in_period };
            let late = period.late_in_shard.get(&row.shard).copied().unwrap_or(0);
            rate(commits.saturating_sub(late), period.span)
        });
        let [paxos_mean, _, paxos_p99] = times(&metrics.led_latency);
        let [sync_mean, ..] = times(&metrics.sync_latency);
        [commits, rate, paxos_mean, paxos_p99, metrics.syncs.to_string(), sync_mean]
    }
}

fn title(text: &str) -> GridCell {
    GridCell::new(text, Tone::Title)
}

/// Formats the outcomes and latencies of transfers inside a shard and across shards. The rates are
/// included if `has_rates` is set and no outcome is unknown. `whose` is the title of the first
/// column.
fn scopes(whose: &str, run: &Performance, has_rates: bool) -> String {
    // A line is too narrow for both the rates and the unknown outcomes.
    let has_unknown = run.unknown > 0;
    let shown = |cells: [String; 8]| {
        let is_shown = [true, has_rates && !has_unknown, true, true, true, true, true, has_unknown];
        cells.into_iter().zip(is_shown).filter_map(|(cell, is_shown)| is_shown.then_some(cell))
    };
    let header = [whose, "commits/s", "latency avg", "p50", "p99", "commits", "aborts", "unknown"];
    let header: Vec<GridCell> = shown(header.map(String::from)).map(|text| title(&text)).collect();
    let columns = header.len();
    let mut table = Grid::new(header).right(1..columns).bare();
    for (bar, name, tally) in
        [(BARS[0], "inside a shard", &run.intra), (BARS[1], "across shards", &run.cross)]
    {
        let [mean, p50, p99] = times(&tally.latency);
        let [commits, aborts, unknown] =
            [tally.committed, tally.aborted, tally.unknown].map(|n| n.to_string());
        let rate = rate(tally.committed - tally.late, run.span);
        table.add(shown([format!("{bar} {name}"), rate, mean, p50, p99, commits, aborts, unknown]));
    }
    table.to_string()
}

/// Draws the number of transfers in a few ranges of latency as bars.
fn histogram(run: &Performance) -> String {
    let mut all = run.intra.latency.clone();
    all.merge(&run.cross.latency);
    let mut below = [0, 0];
    let in_range = |bound: u64| {
        let up_to = [&run.intra, &run.cross].map(|tally| tally.latency.count_up_to(bound));
        let counts = [up_to[0] - below[0], up_to[1] - below[1]];
        below = up_to;
        (bound, counts)
    };
    // The line about retries replaces one range.
    let most_ranges = if run.retries > 0 { MAX_RANGES - 1 } else { MAX_RANGES };
    let ranges: Vec<(u64, [u64; 2])> = bounds(&all, most_ranges).into_iter().map(in_range).collect();
    let most = ranges.iter().map(|(_, [inside, across])| inside + across).max().unwrap_or(0);
    stack(ranges.into_iter().map(|(bound, counts)| {
        // Rounding up keeps a single slow transfer visible.
        let bar = |n: usize| BARS[n].repeat((counts[n] * LONGEST_BAR).div_ceil(most) as usize);
        let (number, unit) = match bound {
            1_000_000.. => (bound / 1_000_000, "s"),
            1_000.. => (bound / 1_000, "ms"),
            _ => (bound, "µs"),
        };
        let bars = format!("{}{} {}", bar(0), bar(1), counts[0] + counts[1]);
        format!("latency ≤ {number:>3} {unit:2}  {}", bars.trim_start())
    }))
}

/// Returns the upper bounds of at most `ranges` histogram ranges in microseconds, from the series
/// 1, 2, 5, 10, …. The bounds are evenly spaced in this series between the 5th and the 95th
/// percentile, and the last one covers all higher latencies.
fn bounds(latencies: &Latencies, ranges: usize) -> Vec<u64> {
    let summary = latencies.summary();
    if summary.count == 0 {
        return Vec::new();
    }
    let bound = |step: u32| [1, 2, 5][step as usize % 3] * 10u64.pow(step / 3);
    let step_of = |us: u64| (0..).find(|step| bound(*step) >= us).expect("the series has no end");
    let [low, high, last] = [latencies.quantile(0.05), summary.p95, summary.max].map(step_of);
    let stride = (high - low).div_ceil(ranges as u32 - 1).max(1);
    let steps = (low..last).step_by(stride as usize).take(ranges - 1);
    steps.chain([last]).map(bound).collect()
}

/// Returns one line about the transfers that were retried after a lock conflict, or an empty
/// string.
fn retries(run: &Performance) -> String {
    let pauses = run.pauses.summary();
    if pauses.count == 0 {
        return String::new();
    }
    let transfers = count(pauses.count, "transfer");
    let attempts = pauses.count + run.retries;
    format!(
        "{transfers} took {attempts} attempts. Their pauses, up to {}, are not counted.",
        micros(pauses.max)
    )
}

/// Returns one line with the durations of the last failovers, or an empty string.
fn failovers(all: &[Failover]) -> String {
    let (earlier, last) = all.split_at(all.len().saturating_sub(LISTED_FAILOVERS));
    let times = joined(last.iter().map(|one| format!("{} in {}", one.to, duration(one.took))));
    match earlier.len() {
        _ if last.is_empty() => String::new(),
        0 => format!("Failover to a new leader: {times}"),
        _ => format!("Last of {} failovers: to {times}", all.len()),
    }
}

/// Formats the outcomes and latencies of a set, next to those of the whole run if given, and the
/// figures of each server.
pub fn details(set: &Performance, whole_run: Option<&Performance>) -> String {
    let columns: Vec<(&str, &Performance)> =
        [("this set", set)].into_iter().chain(whole_run.map(|run| ("whole run", run))).collect();
    let failovers = whole_run.unwrap_or(set).failovers.iter().map(tables::failover);
    let servers = if set.servers.is_empty() { String::new() } else { servers(&set.servers) };
    stack([totals(&columns), latencies(&columns), stack(failovers), servers])
}

/// Formats all figures of each server since it started.
fn servers(servers: &[ServerRow]) -> String {
    let damage = servers.iter().flat_map(|row| row.metrics.damage.iter().map(|what| (row.server, what)));
    let damage: String = damage.map(|(server, what)| format!("\n{server}: {what}")).collect();
    let title = if damage.is_empty() { "" } else { "\nDamage found on disks since each server started:" };
    format!(
        "Servers, with their logs since each one started:\n{}\nRequests proposed as a leader, aborted and retried ones \
         included:\n{}\nWrites forced to disk:\n{}\nNetwork:\n{}{title}{damage}",
        logs(servers),
        proposals(servers),
        syncs(servers),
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
    let reasons: BTreeSet<&RowOutcome> = columns.iter().flat_map(|(_, p)| p.aborted.keys()).collect();
    for why in reasons {
        line(&format!("  {}", why.name()), &|p| p.aborted.get(why).unwrap_or(&0).to_string());
    }
    line("unknown", &|p| p.unknown.to_string());
    let outcomes = |t: &ScopeTally| format!("{} / {} / {}", t.committed, t.aborted, t.unknown);
    line("intra-shard committed / aborted / unknown", &|p| outcomes(&p.intra));
    line("cross-shard committed / aborted / unknown", &|p| outcomes(&p.cross));
    line("throughput, commits a second", &|p| rate(p.timely_commits(), p.span));
    line("time", &|p| duration(p.span));
    line("most rows in progress at once", &|p| p.peak_in_flight.to_string());
    line("syncs", &|p| p.syncs.to_string());
    table.to_string()
}

fn latencies(columns: &[(&str, &Performance)]) -> String {
    let mut table = Grid::new(["latency", "count", "avg", "p50", "p95", "p99", "max"]).right(1..7);
    type Of = fn(&Performance) -> &Latencies;
    let kinds: [(&str, Of); 5] = [
        ("all rows", |p| &p.latency),
        ("intra-shard", |p| &p.intra.latency),
        ("cross-shard", |p| &p.cross.latency),
        ("waiting", |p| &p.deferred),
        ("pauses", |p| &p.pauses),
    ];
    let has_pauses = columns.iter().any(|(_, performance)| performance.retries > 0);
    let shown_kinds = if has_pauses { kinds.len() } else { kinds.len() - 1 };
    for (period, performance) in columns {
        table.add([*period, "", "", "", "", "", ""]);
        for (kind, of) in kinds.into_iter().take(shown_kinds) {
            let latencies = of(performance);
            let summary = latencies.summary();
            let times = [latencies.mean(), summary.p50, summary.p95, summary.p99, summary.max]
                .map(|us| if summary.count > 0 { micros(us) } else { NONE.to_string() });
            table.add([format!("  {kind}"), summary.count.to_string()].into_iter().chain(times));
        }
    }
    let pauses = if has_pauses {
        "\npauses: between the attempts of a transfer; only `all rows` includes them"
    } else {
        ""
    };
    format!(
        "{table}\nwaiting: before it was sent, a row waited for earlier rows with the same account{pauses}"
    )
}

/// Formats a table with a row for each server. The columns from index `numbers` on are aligned to
/// the right, where the server's name has index 0.
fn by_server<const N: usize>(
    servers: &[ServerRow],
    header: [&str; N],
    numbers: usize,
    cells: impl Fn(&ServerRow) -> [String; N],
) -> String {
    let mut table = Grid::new(["server"].into_iter().chain(header)).right(numbers..=N);
    for row in servers {
        let cells = [row.server.to_string()].into_iter().chain(cells(row));
        table.add(cells.map(|text| GridCell::new(text, row.tone())));
    }
    table.to_string()
}

fn logs(servers: &[ServerRow]) -> String {
    by_server(servers, ["state", "role", "ballot", "decided", "applied", "log"], 3, |row| {
        // A crashed server has no role, and a disconnected server's view of its role is outdated.
        let role = match (row.up, row.disk_full) {
            (ServerState::Live, true) => format!("{}, disk full", row.role),
            (ServerState::Live, false) => row.role.to_string(),
            _ => NONE.to_string(),
        };
        let ballot = row.ballot.leader().map_or(NONE.to_string(), |_| row.ballot.to_string());
        let [decided, applied] = [row.decided, row.applied].map(|slot| slot.to_string());
        [row.up.to_string(), role, ballot, decided, applied, bytes(row.metrics.wal_bytes)]
    })
}

fn proposals(servers: &[ServerRow]) -> String {
    let header = ["proposed", "Paxos avg", "Paxos p50", "Paxos p99"];
    by_server(servers, header, 1, |ServerRow { metrics, .. }| {
        let [mean, p50, p99] = times(&metrics.led_latency);
        [metrics.led_transactions.to_string(), mean, p50, p99]
    })
}

fn syncs(servers: &[ServerRow]) -> String {
    by_server(servers, ["syncs", "sync avg", "sync p50", "sync p99"], 1, |ServerRow { metrics, .. }| {
        let [mean, p50, p99] = times(&metrics.sync_latency);
        [metrics.syncs.to_string(), mean, p50, p99]
    })
}

fn traffic(servers: &[ServerRow]) -> String {
    by_server(servers, ["msgs in", "msgs out", "dropped", "in", "out"], 1, |ServerRow { metrics, .. }| {
        let messages = [metrics.messages_in, metrics.messages_out, metrics.dropped_messages];
        let [received, sent, dropped] = messages.map(|n| n.to_string());
        [received, sent, dropped, bytes(metrics.bytes_in), bytes(metrics.bytes_out)]
    })
}

/// Formats the average, the median and the 99th percentile, or placeholders if there are no values.
fn times(latencies: &Latencies) -> [String; 3] {
    let summary = latencies.summary();
    [latencies.mean(), summary.p50, summary.p99]
        .map(|us| if summary.count > 0 { micros(us) } else { NONE.to_string() })
}

/// Formats `count` per second of `span`. A rate below 10 gets one decimal, so that it is not
/// rounded to zero.
fn rate(count: u64, span: Duration) -> String {
    match per_second(count, span) {
        _ if span.is_zero() => NONE.to_string(),
        rate if count > 0 && rate < 10.0 => format!("{rate:.1}"),
        rate => format!("{rate:.0}"),
    }
}
