//! The output of a run: percentiles, the JSON with its schema, tables, and the language of the
//! prompt.

mod logs;
mod performance;
mod prompt;
mod total;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anstream::adapter::strip_str;
use serde_json::json;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::bank::command::Ttl;
use shardpaxosbank::internal::cli::output::tables::{self, RowLimit};
use shardpaxosbank::internal::coordinator::NumberedRequest;
use shardpaxosbank::internal::coordinator::Retries;
use shardpaxosbank::internal::metrics::{Latencies, ServerMetrics, Summary};
use shardpaxosbank::internal::print::layout;
use shardpaxosbank::internal::runner::json::SetJson;
use shardpaxosbank::internal::runner::report::*;
use shardpaxosbank::internal::runner::reshard::ReshardPlan;
use shardpaxosbank::internal::set_file::{CrashPoint, Keyed, SetCommand};
use shardpaxosbank::internal::vec_map::VecMap;
use shardpaxosbank::types::*;

fn us(us: u64) -> Duration {
    Duration::from_micros(us)
}

fn transfer(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

/// A row of the default topology. A `latency_us` of 0 means that there was no reply.
fn row(n: usize, command: SetCommand, outcome: RowOutcome, latency_us: u64) -> RowReport {
    let scope = match &command {
        SetCommand::Transfer(t) => {
            Topology::default().unmoved().scope_of(t).filter(|_| t.to.0 <= Topology::default().accounts)
        }
        _ => None,
    };
    RowReport {
        n,
        command,
        scope,
        outcome,
        latency: (latency_us > 0).then(|| us(latency_us)),
        retries: Retries::default(),
    }
}

fn server(number: u16, up: ServerState) -> ServerRow {
    ServerRow {
        server: NodeId(number),
        shard: ShardId(number.div_ceil(3)),
        up,
        role: if number == 1 { ServerRole::Leader } else { ServerRole::Follower },
        ballot: Ballot::new(3, NodeId(1)),
        decided: Slot(17),
        applied: Slot(16),
        disk_full: false,
        metrics: ServerMetrics::default(),
    }
}

fn to_json(report: &SetReport) -> serde_json::Value {
    serde_json::to_value(SetJson(report)).expect("a report has a JSON form")
}

/// Every kind of row and outcome.
fn results() -> Vec<RowReport> {
    use RowOutcome::*;
    vec![
        row(1, SetCommand::Transfer(transfer(100, 501, 8)), Committed, 412),
        row(2, SetCommand::Transfer(transfer(100, 1501, 30)), Aborted(Reason::InsufficientBalance), 1_500),
        row(3, SetCommand::Transfer(transfer(1, 9000, 1)), Aborted(Reason::UnknownAccount), 300),
        row(4, SetCommand::Transfer(transfer(2, 2500, -5)), Unknown, 0),
        row(5, SetCommand::Balance(AccountId(1002)), Balance(11), 220),
        row(6, SetCommand::Balance(AccountId(7)), Aborted(Reason::NoQuorum), 0),
        row(7, SetCommand::Fail(NodeId(2)), Done, 0),
        row(8, SetCommand::Recover(NodeId(2)), Done, 0),
    ]
}

/// The figures of a run with these results. S2 is cut off, and S3 has crashed.
fn performance(results: &[RowReport]) -> Performance {
    let mut performance = Performance::default();
    for row in results {
        performance.count_row(row);
    }
    // The coordinator records the latencies as it gets the replies.
    for latency in results.iter().filter_map(|row| row.latency) {
        performance.latency.record(latency);
    }
    performance.span = Duration::from_millis(12);
    performance.syncs = 40;
    performance.peak_in_flight = 5;
    performance.deferred.record(us(77));
    performance.servers = vec![
        server(1, ServerState::Live),
        server(2, ServerState::Failed),
        server(3, ServerState::Crashed),
        server(4, ServerState::Live),
        server(5, ServerState::Live),
        server(6, ServerState::Live),
    ];
    performance.servers[0].metrics = ServerMetrics {
        messages_in: 120,
        bytes_out: 12_345,
        syncs: 9,
        led_transactions: 50,
        ..ServerMetrics::default()
    };
    performance.servers[0].metrics.led_latency.record(us(333));
    performance
}

fn report() -> SetReport {
    let results = results();
    let performance = performance(&results);
    let resolved = |n, transfer, scope, outcome| Resolved {
        set: Some(2),
        n,
        command: SetCommand::Transfer(transfer),
        scope,
        outcome,
        is_of_earlier_bank: false,
    };
    let on = |servers: [u16; 3], balances: [Option<u64>; 3]| -> VecMap<NodeId, Option<u64>> {
        servers.map(NodeId).into_iter().zip(balances).collect()
    };
    SetReport {
        reshard: None,
        notation: Notation::default(),
        set: Some(3),
        live: [1, 2, 3, 4].map(NodeId).to_vec(),
        results,
        takeovers: Vec::new(),
        resolved: vec![
            resolved(9, transfer(5, 6, 1), Some(Scope::IntraShard), RowOutcome::Committed),
            resolved(10, transfer(5, 1500, 1), None, RowOutcome::Aborted(Reason::NoQuorum)),
        ],
        modified: BTreeMap::from([
            (AccountId(100), on([1, 2, 3], [Some(2), Some(10), None])),
            (AccountId(501), on([1, 2, 3], [Some(18), Some(11), None])),
            (AccountId(1501), on([4, 5, 6], [Some(10); 3])),
        ]),
        performance,
    }
}

fn empty_report() -> SetReport {
    SetReport {
        reshard: None,
        notation: Notation::default(),
        set: Some(0),
        live: vec![],
        results: vec![],
        takeovers: Vec::new(),
        resolved: vec![],
        modified: BTreeMap::new(),
        performance: Performance::default(),
    }
}

fn long_report(rows: usize) -> SetReport {
    let results = (1..=rows)
        .map(|n| row(n, SetCommand::Transfer(transfer(n as u64, 1, 1)), RowOutcome::Committed, 100))
        .collect();
    SetReport { results, ..empty_report() }
}

// ---- Latencies ---------------------------------------------------------------------------------

#[test]
fn percentiles_are_right_to_three_digits() {
    let mut low = Latencies::default();
    let mut high = Latencies::default();
    assert_eq!(low.summary(), Summary::default());
    for value in 1..=10_000 {
        if value <= 5_000 { low.record(us(value)) } else { high.record(us(value)) }
    }
    low.merge(&high);
    low.merge(&Latencies::default());
    let summary = low.summary();
    assert_eq!(summary.count, 10_000);
    for (found, exact) in
        [(summary.p50, 5_000), (summary.p95, 9_500), (summary.p99, 9_900), (summary.max, 10_000)]
    {
        assert!(found >= exact && found - exact <= exact / 1000, "{found} for {exact}");
    }
    let mut merged = Latencies::default();
    merged.merge(&low);
    assert_eq!(merged.summary(), summary);
}

#[test]
fn latencies_saturate_at_both_ends() {
    let mut latencies = Latencies::default();
    latencies.record(Duration::ZERO);
    assert_eq!(latencies.summary(), Summary { count: 1, p50: 1, p95: 1, p99: 1, max: 1 });
    latencies.record(Duration::MAX);
    latencies.record(Duration::from_secs(3601));
    let hour = 3_600_000_000;
    assert_eq!(latencies.summary(), Summary { count: 3, p50: hour, p95: hour, p99: hour, max: hour });
}

// ---- Counting ----------------------------------------------------------------------------------

#[test]
fn transfers_are_counted_by_outcome_and_scope() {
    let performance = report().performance;
    assert_eq!((performance.committed, performance.aborted_total(), performance.unknown), (1, 2, 1));
    assert_eq!((performance.intra.committed, performance.intra.aborted), (1, 0));
    assert_eq!((performance.cross.aborted, performance.cross.unknown), (1, 1));
    assert_eq!(performance.latency.summary().count, 4);
    assert_eq!(performance.intra.latency.summary().count, 1, "a read is no transfer");
    assert_eq!(performance.throughput(), 1.0 / 0.012, "aborts are no throughput");

    let mut run = performance.clone();
    run.merge(&performance);
    assert_eq!((run.committed, run.aborted_total(), run.unknown, run.syncs), (2, 4, 2, 80));
    assert_eq!((run.latency.summary().count, run.cross.aborted, run.peak_in_flight), (8, 2, 5));
    assert_eq!(run.throughput(), performance.throughput());

    run.resolve(
        &Resolved { scope: Some(Scope::CrossShard), ..report().resolved.remove(0) },
        &Default::default(),
    );
    assert_eq!((run.committed, run.unknown, run.cross.committed, run.cross.unknown), (3, 1, 1, 1));
    assert_eq!(run.throughput(), 2.0 / 0.024, "the span does not cover the wait of a late commit");
}

// ---- JSON --------------------------------------------------------------------------------------

#[cfg(feature = "full")]
#[test]
fn json_obeys_its_schema() {
    let mut damaged = report();
    damaged.performance.servers[0].metrics.record_damage("wal-00000001.seg at offset 4096: damaged");
    let told = json!({"S1": ["wal-00000001.seg at offset 4096: damaged"]});
    assert_eq!(to_json(&damaged)["performance"]["damage"], told);
    for report in [report(), empty_report(), long_report(100), damaged] {
        let errors = crate::schema::errors(&to_json(&report));
        assert_eq!(errors, Vec::<String>::new());
    }
}

#[test]
fn json_says_what_happened_and_nothing_else() {
    let expected = json!({
        "set": 3,
        "live": ["S1", "S2", "S3", "S4"],
        "results": [
            {"n": 1, "kind": "transfer", "from": 100, "to": 501, "amount": 8, "scope": "intra-shard",
             "outcome": "committed", "latency_us": 412},
            {"n": 2, "kind": "transfer", "from": 100, "to": 1501, "amount": 30, "scope": "cross-shard",
             "outcome": "aborted", "reason": "insufficient-balance", "latency_us": 1500},
            {"n": 3, "kind": "transfer", "from": 1, "to": 9000, "amount": 1,
             "outcome": "aborted", "reason": "unknown-account", "latency_us": 300},
            {"n": 4, "kind": "transfer", "from": 2, "to": 2500, "amount": -5, "scope": "cross-shard",
             "outcome": "unknown"},
            {"n": 5, "kind": "balance", "account": 1002, "outcome": "ok", "balance": 11, "latency_us": 220},
            {"n": 6, "kind": "balance", "account": 7, "outcome": "aborted", "reason": "no-quorum"},
            {"n": 7, "kind": "fail", "server": "S2"},
            {"n": 8, "kind": "recover", "server": "S2"},
        ],
        "resolved": [
            {"set": 2, "n": 9, "kind": "transfer", "from": 5, "to": 6, "amount": 1, "scope": "intra-shard",
             "outcome": "committed"},
            {"set": 2, "n": 10, "kind": "transfer", "from": 5, "to": 1500, "amount": 1,
             "outcome": "aborted", "reason": "no-quorum"},
        ],
        "modified": {
            "100": {"S1": 2, "S2": 10, "S3": null},
            "501": {"S1": 18, "S2": 11, "S3": null},
            "1501": {"S4": 10, "S5": 10, "S6": 10},
        },
        "performance": {
            "committed": 1,
            "aborted": {"unknown-account": 1, "insufficient-balance": 1},
            "throughput_tps": 1.0 / 0.012,
            "latency_us": {"mean": 608, "p50": 300, "p95": 1500, "p99": 1500, "max": 1500},
            "held_back_us": {"mean": 77, "p50": 77, "p95": 77, "p99": 77, "max": 77},
            "peak_in_flight": 5,
            "syncs": 40,
        },
    });
    assert_eq!(to_json(&report()), expected);
}

#[test]
#[should_panic(expected = "row 1: Balance(3) cannot end as Committed")]
fn json_refuses_a_row_that_cannot_be() {
    let results = vec![row(1, SetCommand::Balance(AccountId(3)), RowOutcome::Committed, 0)];
    to_json(&SetReport { results, ..empty_report() });
}

/// Only one of these rows moves money from one shard to another, and one inside a shard.
#[test]
fn a_plan_counts_money_that_moved() {
    let keyed = |n, key: &str, request| {
        row(n, SetCommand::Keyed(Arc::new(Keyed { key: key.into(), request })), RowOutcome::Committed, 1)
    };
    let results = vec![
        keyed(1, "rent", NumberedRequest::Transfer(transfer(1, 1501, 5))),
        keyed(2, "rent", NumberedRequest::Transfer(transfer(1, 1501, 5))),
        keyed(3, "table", NumberedRequest::Hold { transfer: transfer(1, 1502, 5), ttl: Ttl(60_000) }),
        keyed(4, "table", NumberedRequest::Void(AccountId(1))),
        row(5, SetCommand::Transfer(transfer(1, 2, 1)), RowOutcome::Committed, 1),
    ];
    let topology = Topology::default();
    let plan = ReshardPlan::of(
        &SetReport { results, ..empty_report() },
        &topology.unmoved(),
        topology.accounts,
        &|| false,
    )
    .expect("a plan");
    assert_eq!(plan.cross_before(), 0.5);
}

// ---- Tables ------------------------------------------------------------------------------------

/// The text without its colours.
fn plain(text: &str) -> String {
    strip_str(text).to_string()
}

/// Asserts that a text has at most so many lines, of at most 80 columns.
fn assert_fits(text: &str, lines: usize) {
    let text = plain(text);
    assert!(text.lines().count() <= lines && text.lines().all(|line| line.chars().count() <= 80), "\n{text}");
}

fn assert_text(found: &str, expected: &str) {
    let found = plain(found);
    assert_eq!(found, expected.trim_matches('\n'), "\n{found}\n");
}

#[test]
fn results_have_a_line_per_row() {
    assert_text(
        &tables::results(&report(), RowLimit::Abridged),
        "
┌───┬─────────────────┬─────────────┬───────────────────────────────┬─────────┐
│ n ┆ transaction     ┆ scope       ┆ outcome                       ┆ latency │
╞═══╪═════════════════╪═════════════╪═══════════════════════════════╪═════════╡
│ 1 ┆ (100, 501, 8)   ┆ intra-shard ┆ committed                     ┆  412 µs │
│ 2 ┆ (100, 1501, 30) ┆ cross-shard ┆ aborted: insufficient-balance ┆ 1.50 ms │
│ 3 ┆ (1, 9000, 1)    ┆ —           ┆ aborted: unknown-account      ┆  300 µs │
│ 4 ┆ (2, 2500, -5)   ┆ cross-shard ┆ unknown                       ┆       — │
│ 5 ┆ (1002)          ┆ —           ┆ balance 11                    ┆  220 µs │
│ 6 ┆ (7)             ┆ —           ┆ aborted: no-quorum            ┆       — │
│ 7 ┆ F(S2)           ┆ —           ┆ done                          ┆       — │
│ 8 ┆ R(S2)           ┆ —           ┆ done                          ┆       — │
└───┴─────────────────┴─────────────┴───────────────────────────────┴─────────┘
",
    );
}

#[test]
fn long_results_show_both_ends() {
    let lines = |report: &SetReport, rows| tables::results(report, rows).lines().count() - 4;
    assert_eq!(lines(&long_report(60), RowLimit::Abridged), 60);
    assert_eq!(lines(&long_report(61), RowLimit::Abridged), 41);
    assert_eq!(lines(&long_report(61), RowLimit::All), 61);
    let text = tables::results(&long_report(1000), RowLimit::Abridged);
    assert!(text.contains("(20, 1, 1)") && !text.contains("(21, 1, 1)"), "{text}");
    assert!(text.contains("960 more"), "{text}");
    assert!(!text.contains("(980, 1, 1)") && text.contains("(981, 1, 1)"), "{text}");
}

#[test]
fn the_summary_is_one_line() {
    assert_eq!(
        plain(&tables::summary(&report())),
        "set 3: 1 committed, 2 aborted (unknown-account 1, insufficient-balance 1), 1 unknown, 2 reads, \
         2 resolved from earlier sets, 12.0 ms"
    );
    assert_eq!(tables::summary(&empty_report()), "set 0: 0 committed, 0 aborted, 0 µs");
}

#[test]
fn modified_accounts_stand_beside_the_servers_of_their_cluster() {
    assert_text(
        &tables::modified(&report(), RowLimit::All),
        "
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1   S2  S3  │ account  S4  S5  S6
    100   2  10*   —  │    1501  10  10  10
    501  18  11*   —  │
* failed: what the server last had; — crashed
",
    );
    assert!(tables::modified(&empty_report(), RowLimit::All).contains("No transfer"));
}

#[test]
fn balances_of_live_servers_need_no_legend() {
    let mut report = report();
    report.modified.retain(|account, _| account.0 == 1501);
    assert_text(
        &tables::balances(&report.modified, &report.performance.servers, RowLimit::All, report.notation),
        "Cluster C2 (shard D2)\naccount  S4  S5  S6\n   1501  10  10  10",
    );
}

#[test]
fn failovers_and_dead_coordinators_are_named_with_their_times() {
    let mut report = report();
    let failover = |from, ms: u64| Failover {
        shard: ShardId(1),
        from,
        was_cut_off: false,
        to: NodeId(2),
        took: us(ms * 1000),
    };
    report.performance.failovers = vec![failover(Some(NodeId(1)), 312), failover(None, 100)];
    let transfers: Arc<[Transfer]> = report.results[3].command.transfers().into();
    report.performance.coordinator_failures = vec![CoordinatorFailure {
        set: report.set,
        n: 4,
        transfers: transfers.clone(),
        unasked: vec![],
        voted_yes: vec![ShardId(1), ShardId(3)],
        holders: vec![],
        missing: vec![],
        locked: us(1_420_000),
        waiting: vec![],
        waited: us(0),
    }];
    report.results[3].command = SetCommand::FailCoordinator(CrashPoint::AfterAllVotes, transfers);
    assert!(tables::summary(&report).ends_with(", 12.0 ms, plus 412 ms for 2 failovers"));
    let text = plain(&tables::results(&report, RowLimit::All));
    for part in [
        "┘\nFailover in C1: the leader S1 failed, and S2 was elected 312 ms later.\n",
        "Failover in C1: it got its majority back, and S2 was elected 100 ms later.\n",
        "4 ┆ CF (2, 2500, -5)",
        "The coordinator of row 4 died",
        "1.42 s",
    ] {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
}

#[test]
fn views_name_cluster_and_shard() {
    let election = ElectionReport {
        shard: ShardId(2),
        server: NodeId(4),
        ballot: Ballot::new(2, NodeId(4)),
        at: Duration::from_millis(1503),
        reshards: 0,
        phase1_slots: 3,
    };
    assert_text(
        &tables::views(&[election]),
        "
┌─────────┬─────────┬───────┬────────┬────────┬──────────────────┐
│      at ┆ cluster ┆ shard ┆ leader ┆ ballot ┆ open slots found │
╞═════════╪═════════╪═══════╪════════╪════════╪══════════════════╡
│ 1.503 s ┆ C2      ┆ D2    ┆ S4     ┆ 2.S4   ┆                3 │
└─────────┴─────────┴───────┴────────┴────────┴──────────────────┘
",
    );
    assert_eq!(tables::views(&[]), "No elections so far.");
}

#[test]
fn everything_holds_every_part() {
    let text = tables::everything(&SetReport { results: long_report(100).results, ..report() });
    for part in ["set 3:", "(50, 1, 1)", "Unknown before", "account", "throughput", "Paxos p50", "sync p99"] {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
    assert!(!text.contains('\x1b'), "no colours");
}

#[test]
fn colours_tell_outcomes_and_servers_apart() {
    let results = tables::results(&report(), RowLimit::All);
    let line = |part: &str| results.lines().find(|line| line.contains(part)).expect(part).to_string();
    let colour = |part| {
        line(part).split('\x1b').nth(1).map(|code| code.split('m').next().expect("a code").to_string())
    };
    assert_eq!(colour("committed"), Some("[38;5;2".into()), "green");
    assert_eq!(colour("aborted"), Some("[38;5;1".into()), "red");
    assert_eq!(colour("unknown "), Some("[38;5;3".into()), "yellow");
    assert_eq!(colour("balance 11"), None);
    let balances = tables::modified(&report(), RowLimit::All);
    let header = balances.lines().nth(1).expect("a header");
    assert!(
        header.contains("\x1b[1mS1") && header.contains("\x1b[2mS2"),
        "a bold leader, and dim others: {header:?}"
    );
}

#[test]
fn wide_tables_fit_an_ordinary_terminal() {
    let mut report = report();
    let extreme = transfer(u64::MAX, u64::MAX - 1, i64::MIN);
    report.results.push(row(
        9,
        SetCommand::Transfer(extreme),
        RowOutcome::Aborted(Reason::InsufficientBalance),
        1,
    ));
    report.resolved[0].command = SetCommand::Transfer(extreme);
    report.results[0].command = SetCommand::Transaction(vec![extreme; 40].into());
    let servers = (1..=21).map(|n| (NodeId(n), Some(u64::MAX >> n)));
    report.modified = BTreeMap::from([(AccountId(3), servers.collect())]);
    let in_one_cluster = |n| ServerRow { shard: ShardId(1), ..server(n, ServerState::Live) };
    report.performance.servers = (1..=21).map(in_one_cluster).collect();
    for server in &mut report.performance.servers {
        let metrics = &mut server.metrics;
        metrics.messages_in = u64::MAX;
        metrics.bytes_in = u64::MAX;
        metrics.wal_bytes = u64::MAX;
        metrics.messages_out = u64::MAX;
        metrics.dropped_messages = u64::MAX;
        metrics.syncs = u64::MAX;
    }
    let text = tables::everything(&report);
    let lines = text.lines().filter(|line| !line.starts_with("set "));
    let widest = lines.max_by_key(|line| line.chars().count()).expect("lines");
    assert!(widest.chars().count() <= 80, "{widest}\n{text}");
    for part in [" S21\n", "\naccount ", "(18446744073709551615,"] {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
}

#[test]
fn paragraphs_are_folded_at_spaces() {
    assert_eq!(layout::fold("one\ntwo  words\n"), "one\ntwo words");
    let folded = layout::fold(&"eleven more ".repeat(20));
    assert_eq!(folded.lines().map(str::len).max(), Some(78), "{folded}");
    assert_eq!(folded.split_whitespace().count(), 40);
}

#[test]
fn pauses_between_attempts_count_as_no_latency() {
    let aborted =
        row(1, SetCommand::Transfer(transfer(1, 2, 3)), RowOutcome::Aborted(Reason::LockContention), 75_000);
    let aborted = RowReport { retries: Retries { count: 6, paused_us: 74_100 }, ..aborted };
    let mut report = SetReport { results: vec![aborted], ..empty_report() };
    report.performance.count_row(&report.results[0]);
    assert_eq!(report.performance.intra.latency.summary().max, 900);
    let text = plain(&tables::results(&report, RowLimit::All));
    assert!(["900 µs", "7 attempts; pauses", "+74.1 ms"].iter().all(|part| text.contains(part)), "{text}");
    assert_eq!(to_json(&report)["results"][0]["latency_us"], 75_000);
}
