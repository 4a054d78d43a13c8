//! The overview of throughput and latency, and the details behind `--all`.

use std::time::Duration;

use proptest::prelude::*;
use shardpaxosbank::internal::cli::output::performance::{Overview, details};
use shardpaxosbank::internal::runner::report::{
    Failover, Performance, RowOutcome, ServerRow, ServerState, ServerWork,
};
use shardpaxosbank::internal::runner::reset::Period;
use shardpaxosbank::internal::set_file::SetCommand;
use shardpaxosbank::types::{NodeId, ShardId};

use super::{assert_fits, assert_text, plain, report, row, server, transfer, us};

fn overview(run: &Performance) -> Overview<'_> {
    Overview {
        period: Period::OnlyBank,
        figures: run,
        last_set: None,
        servers: &run.servers,
        all_commits: run.committed,
        others: None,
    }
}

fn failover(ms: u64) -> Failover {
    Failover {
        shard: ShardId(1),
        from: Some(NodeId(2)),
        was_cut_off: false,
        to: NodeId(1),
        took: Duration::from_millis(ms),
    }
}

/// Committed transfers with these latencies. Those at odd positions cross shards.
fn committed(latencies: &[u64]) -> Performance {
    let mut run = Performance::default();
    for (n, latency) in latencies.iter().enumerate() {
        let transfer = transfer(1, if n % 2 == 0 { 2 } else { 1001 }, 1);
        run.count_row(&row(n, SetCommand::Transfer(transfer), RowOutcome::Committed, *latency));
    }
    run.span = us(latencies.iter().sum());
    run
}

#[test]
fn the_overview_has_rates_latencies_a_histogram_and_each_server() {
    let mut run = report().performance;
    let last = committed(&[450, 700, 480, 900, 600, 4000]);
    run.merge(&Performance { servers: run.servers[..4].to_vec(), ..last.clone() });
    run.work =
        [(1, 7), (2, 2), (4, 3)].map(|(n, commits)| (NodeId(n), ServerWork { commits, syncs: 9 })).into();
    run.servers[3].metrics.record_sync(us(150));
    for (row, commits) in run.servers.iter_mut().zip([7, 3, 0, 1]) {
        row.metrics.counts.committed = commits;
    }
    run.failovers = vec![failover(312), failover(290)];
    assert_text(
        &Overview { last_set: Some(&last), ..overview(&run) }.text(),
        "
366 commits a second (7 in 19.1 ms of work); 842 in the last set
your transfers    latency avg     p50      p99  commits  aborts  unknown
█ inside a shard       486 µs  450 µs   600 µs        4       0        0
░ across shards       1.77 ms  900 µs  4.00 ms        3       1        1
latency ≤ 500 µs  ████████████████████████████████████████████████ 3
latency ≤   1 ms  ████████████████░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░ 3
latency ≤   2 ms  ░░░░░░░░░░░░░░░░ 1
latency ≤   5 ms  ░░░░░░░░░░░░░░░░ 1
Failover to a new leader: S1 in 312 ms, S1 in 290 ms
Servers since their last start (* restarted). Paxos times only if one has led:
server    role      commits  commits/s  Paxos avg     p99  syncs  sync avg
S1 in C1  leader          7        366     333 µs  333 µs      9         —
S2 in C1  failed          3        157          —       —      0         —
S3 in C1  crashed         —          —          —       —      —         —
S4 in C2  follower       1*        157          —       —      0    150 µs
avg: average. p50, p99: half and 99 % took at most this long. Paxos: proposal to
decision. sync: a write forced to disk. `performance --all` has the rest.
",
    );
}

/// The first line, and the commits and the rate of S1.
fn gist(overview: Overview<'_>) -> [String; 2] {
    let text = plain(&overview.text());
    let row = text.lines().find_map(|line| line.strip_prefix("S1 in C1")).expect("a row");
    let figures: Vec<&str> = row.split_whitespace().skip(1).take(2).collect();
    [text.lines().next().expect("a line").into(), figures.join(" ")]
}

#[test]
fn commits_of_other_clients_are_named_and_never_divided_by_the_own_work() {
    let mut servers = vec![server(1, ServerState::Live)];
    servers[0].metrics.counts.committed = 70;
    let work = |commits| [(NodeId(1), ServerWork { commits, syncs: 1 })].into();
    let idle = Performance { servers: servers.clone(), ..Performance::default() };
    let alone = Performance { servers, work: work(1), ..committed(&[5000]) };
    let beside = Performance { work: work(6), ..alone.clone() };
    let busy = Performance { committed: 30, work: work(20), span: us(500_000), ..Performance::default() };
    for (run, others, expected) in [
        (&idle, None, ["The bank is idle, after 70 commits since its servers started.", "70 —"]),
        (&idle, Some(&busy), ["60 commits a second by all clients.", "70 40"]),
        (
            &alone,
            None,
            ["200 commits a second (your 1 in 5.00 ms of work); 70 commits by all clients", "70 200"],
        ),
        (
            &alone,
            Some(&busy),
            ["60 commits a second by all clients. Latencies are of your own transfers.", "70 40"],
        ),
        (&beside, None, ["The bank commits nothing just now. Latencies are of your own transfers.", "70 —"]),
    ] {
        let overview = Overview { all_commits: 70, others, ..overview(run) };
        assert_eq!(gist(overview), expected);
        assert!(others.is_none() || !overview.text().contains("200"), "{}", overview.text());
    }
}

#[test]
fn the_details_have_reasons_percentiles_and_servers() {
    let set = Performance { failovers: vec![failover(312)], ..report().performance };
    let text = plain(&details(&set, Some(&set)));
    let rows: Vec<String> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for row in [
        "│ insufficient-balance ┆ 1 ┆ 1 │",
        "│ cross-shard committed / aborted / unknown ┆ 0 / 1 / 1 ┆ 0 / 1 / 1 │",
        "│ throughput, commits a second ┆ 83 ┆ 83 │",
        "│ most rows in progress at once ┆ 5 ┆ 5 │",
        "│ all rows ┆ 4 ┆ 608 µs ┆ 300 µs ┆ 1.50 ms ┆ 1.50 ms ┆ 1.50 ms │",
        "│ waiting ┆ 1 ┆ 77 µs ┆ 77 µs ┆ 77 µs ┆ 77 µs ┆ 77 µs │",
        "Failover in C1: the leader S2 failed, and S1 was elected 312 ms later.",
        "│ S2 ┆ failed ┆ — ┆ 3.S1 ┆ 17 ┆ 16 ┆ 0 B │",
        "│ S1 ┆ 50 ┆ 333 µs ┆ 333 µs ┆ 333 µs │",
        "│ S1 ┆ 9 ┆ — ┆ — ┆ — │",
        "│ S1 ┆ 120 ┆ 0 ┆ 0 ┆ 0 B ┆ 12.3 kB │",
    ] {
        assert!(rows.iter().any(|found| found == row), "{row} is missing:\n{text}");
    }
    let alone = details(&Performance::default(), None);
    assert!(!alone.contains("whole run") && !alone.contains("server"), "{alone}");
}

#[test]
fn each_scope_has_its_rate_and_its_average_latency() {
    let text = plain(&overview(&committed(&[100, 1000, 100, 1000, 700, 1900])).text());
    let table: Vec<&str> = text.lines().skip(1).take(3).collect();
    assert_eq!(
        table,
        [
            "your transfers    commits/s  latency avg      p50      p99  commits  aborts",
            "█ inside a shard        625       300 µs   100 µs   700 µs        3       0",
            "░ across shards         625      1.30 ms  1.00 ms  1.90 ms        3       0",
        ]
    );
}

#[test]
fn damage_is_named() {
    let mut damaged = report().performance;
    let metrics = &mut damaged.servers[3].metrics;
    for n in 1..=20 {
        metrics.record_damage(&format!("snapshot-{n}: damaged: bad checksum of piece 0"));
    }
    assert!(overview(&damaged).text().contains("found damage on their disks; `performance --all`"));
    let text = details(&damaged, None);
    let (_, told) = text.split_once("Damage found on disks since each server started:\n").expect(&text);
    assert_eq!(told.lines().next(), Some("S4: snapshot-1: damaged: bad checksum of piece 0"));
    assert_eq!(told.lines().count(), 16, "{told}");
}

proptest! {
    /// The histogram counts every transfer once, and the overview fits between two prompts on a
    /// screen of 24 rows, even after hours of work.
    #[test]
    fn the_overview_of_nine_servers_fits_a_screen(
        latencies in prop::collection::vec((1u64..1000, 0u32..6).prop_map(|(n, e)| n * 10u64.pow(e)), 1..60),
        failovers in 0usize..200,
        unknown in 0u64..2,
        commits in 0u64..100_000_000,
    ) {
        let mut run = committed(&latencies);
        run.committed = commits;
        run.intra.committed = commits;
        run.unknown = unknown;
        run.span = us(commits / 5 + 1);
        run.failovers = vec![failover(1234); failovers];
        let busy = |n| {
            let mut row = ServerRow { disk_full: n == 2, ..server(n, ServerState::Live) };
            row.metrics.record_led(1, us(9000), us(1230));
            row.metrics.record_sync(us(1230));
            row.metrics.counts.committed = commits;
            row.metrics.syncs = commits / 100;
            row
        };
        run.servers = (1..=9).map(busy).collect();
        run.work = (1..=9).map(|n| (NodeId(n), ServerWork { commits, syncs: commits / 100 })).collect();
        let last = Performance { span: run.span + us(1), ..run.clone() };
        let text = Overview { last_set: Some(&last), ..overview(&run) }.text();
        assert_fits(&text, 22);
        let bars = text.lines().filter(|line| line.starts_with("latency ≤"));
        let counts = bars.map(|line| line.rsplit(' ').next().and_then(|count| count.parse::<usize>().ok()));
        prop_assert_eq!(counts.sum::<Option<usize>>(), Some(latencies.len()));
    }
}
