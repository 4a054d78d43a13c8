//! Coordinators that die between the phases, and the time of failovers.

use shardpaxosbank::config::{Settings, Timeouts, Topology};
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::runner::json::SetJson;
use shardpaxosbank::internal::runner::report::{RowOutcome, SetReport};
use shardpaxosbank::internal::runner::{Factory, RunOptions, Runner};
use shardpaxosbank::internal::set_file::parse;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::{AccountId, NodeId, Reason, ShardId};

use crate::support::{assert_as_model, model_of, put, run, temp};

/// Runs all sets of a text on the usual bank.
pub(super) fn run_with(timeouts: Timeouts, text: &str) -> (Runner, Vec<SetReport>) {
    let settings = Settings { timeouts, ..Settings::default() };
    let factory: Factory = Box::new(move || {
        Ok(Box::new(ThreadFleet::start(Topology::default(), settings, DataDir::temporary()?)?)
            as Box<dyn Fleet>)
    });
    let options = RunOptions { in_flight: 64, ..RunOptions::default() };
    let mut runner = Runner::new(factory, options, None).expect("a bank");
    let file = parse("sets", text.as_bytes(), &Topology::default()).expect("a good file");
    let reports = file.sets.iter().map(|set| runner.run_set(set).expect("it runs")).collect();
    (runner, reports)
}

/// The timeout is far shorter than the 100 ms for which the second transfer is repeated, so that
/// transfer finds the lock only if the servers wait for it.
#[test]
fn locks_outlast_their_coordinator_however_slow_the_rows_below_are() {
    let timeouts = Timeouts { in_doubt_timeout_ms: 1, ..Timeouts::default() };
    let (mut runner, sets) = run_with(timeouts, "CF (700, 2700, 8); (700, 701, 5)");
    let outcomes: Vec<RowOutcome> = sets[0].results.iter().map(|row| row.outcome).collect();
    assert_eq!(outcomes, [RowOutcome::Committed, RowOutcome::Aborted(Reason::LockContention)]);
    assert_eq!(sets[0].performance.coordinator_failures.iter().map(|died| died.n).collect::<Vec<_>>(), [1]);
    for (account, balance) in [(700, 2), (2700, 18)] {
        let stored: Vec<_> = sets[0].modified[&AccountId(account)].values().copied().collect();
        assert_eq!(stored, [Some(balance); 3], "account {account}");
    }
    let statuses = runner.servers.statuses();
    assert!(statuses.iter().all(|(_, status)| status.as_ref().is_some_and(|status| status.in_doubt == 0)));
}

/// The sets have a commit, an abort by a NO, three shards of which one votes NO, a cluster without
/// a majority beside the locks, and rows that the coordinator refuses itself.
#[cfg_attr(feature = "full", test)]
fn dying_coordinators_leave_the_outcomes_of_the_model() {
    let all = "[S1, S2, S3, S4, S5, S6, S7, S8, S9]";
    let some = "[S1, S2, S3, S4, S7, S8]";
    let text = format!(
        "1,CF (1, 2700, 8); (1, 2, 3); (1, 1002, 2); (1, 2, 9); (2700, 2, 18); (2700); (2700, 2, 18),{all}\n\
         2,CF (10, 2710, 11); (2710, 11, 12); (10, 11, 10); CF (2710, 10, 10),{all}\n\
         3,CF (20, 21, 4) (1020, 2020, 11); (20, 22, 7); (21, 22, 11); (1020, 1021, 10); (2020, 22, 11),{all}\n\
         4,CF (30, 2730, 8); (31, 1031, 1); (30, 31, 3); CF (32, 1032, 1); CF (32, 2732, 0); (32, 33, 10),{some}\n"
    );
    let dir = temp();
    let ran = run(&["run", &put(dir.path(), "dies.csv", &text), "--json"]).with_code(0);
    let topology = Topology::default();
    let parsed = parse("dies.csv", text.as_bytes(), &topology).expect("a good file");
    assert_as_model("dies.csv", &ran.sets(), &model_of(&parsed, &topology, false), &topology);
}

/// Draws a row for a few accounts of each shard, so that rows meet the locks of dead coordinators
/// while servers fail and return.
fn random_row(numbers: &mut SplitMix64) -> String {
    let from = numbers.below(3);
    let to = (from + 1 + numbers.below(2)) % 3;
    let [a, b, c] = [from, to, 3 - from - to].map(|shard| 1000 * shard + 1 + numbers.below(2));
    let amount = 1 + numbers.below(12);
    let server = 1 + numbers.below(9);
    let word = if numbers.one_in(3) { "CF1" } else { "CF" };
    match numbers.below(16) {
        0..=1 => format!("{word} ({a}, {b}, {amount})"),
        2 => format!("{word} ({a}, {b}, {amount}) ({c}, {a}, 2)"),
        3 => format!("{word} ({a}, {b}, {amount}); F(S{}); F(S{})", 3 * to + 1, 3 * to + 2),
        4 => format!("F(S{server})"),
        5..=8 => format!("R(S{}); R(S{})", 3 * from + 1, 3 * from + 2),
        9 => format!("({a})"),
        10 => format!("({a}, {b}, {amount}) ({b}, {c}, 9)"),
        11..=12 => format!("({a}, {}, {amount})", a + 2),
        _ => format!("({a}, {b}, {amount})"),
    }
}

#[cfg_attr(feature = "full", test)]
fn failures_while_transfers_are_in_doubt_leave_the_outcomes_of_the_model() {
    let timeouts = Timeouts { in_doubt_timeout_ms: 20, read_timeout_ms: 200, ..Timeouts::default() };
    let topology = Topology::default();
    let mut stuck = 0;
    for seed in 0..6 {
        let mut numbers = SplitMix64::new(seed);
        let mut text = String::new();
        for set in 1..=3 {
            let rows: Vec<String> = (0..15).map(|_| random_row(&mut numbers)).collect();
            text += &format!("{set},\"{}\"\n", rows.join("; "));
        }
        let (_runner, sets) = run_with(timeouts, &text);
        let failures = sets.iter().flat_map(|set| &set.performance.coordinator_failures);
        stuck += failures.filter(|failure| !failure.holders.is_empty()).count();
        let sets: Vec<_> = sets.iter().map(|set| serde_json::to_value(SetJson(set)).expect("JSON")).collect();
        let parsed = parse("random", text.as_bytes(), &topology).expect("a good file");
        assert_as_model(&text, &sets, &model_of(&parsed, &topology, false), &topology);
    }
    assert!(stuck >= 5, "only {stuck} transfers stayed in doubt for lack of a majority");
}

/// The timeouts last an hour, so the run ends only if nobody waits for one. Leaders fail in a row
/// and between sets, and a leader and a follower each lose their majority and get it back.
#[cfg_attr(feature = "full", test)]
fn nobody_waits_for_a_server_that_the_runner_has_disconnected() {
    let hour = 3_600_000;
    let timeouts =
        Timeouts { election_timeout_ms: hour, unreachable_timeout_ms: hour, ..Timeouts::default() };
    let text = "1,(1, 2, 1); F(S1); (1, 2, 1); F(S2); (1, 2, 1); R(S1); (1, 2, 1),[S1, S2, S3, S4, S5, S6, S7, S8, S9]\n\
                2,(1001, 1, 1); (2001); R(S7); (2001),[S1, S2, S3, S5, S6, S9]\n";
    let (mut runner, sets) = run_with(timeouts, text);
    let rows = sets.iter().flat_map(|set| &set.results).map(|row| row.outcome);
    let outcomes: Vec<RowOutcome> = rows.filter(|outcome| *outcome != RowOutcome::Done).collect();
    let done = RowOutcome::Committed;
    let refused = RowOutcome::Aborted(Reason::NoQuorum);
    assert_eq!(outcomes, [done, done, refused, done, done, refused, RowOutcome::Balance(10)]);

    // Each new leader has won an election, in a higher ballot than the one before.
    let failovers = runner.figures().failovers.clone();
    let views = runner.servers.views();
    assert_eq!(failovers.iter().map(|failover| failover.shard.0).collect::<Vec<_>>(), [1, 1, 2, 3]);
    for (shard, elections) in [(1, 3), (2, 2), (3, 2)] {
        let won = views.iter().filter(|view| view.shard == ShardId(shard));
        let ballots: Vec<_> = won.map(|view| view.ballot).collect();
        assert!(ballots.len() == elections && ballots.is_sorted_by(|a, b| a < b), "{views:?}");
    }
}

#[cfg_attr(feature = "full", test)]
fn each_failover_is_timed() {
    let timeouts = Timeouts::default();
    let text = "1,(1001); LF; (1001),[S1, S2, S3, S4, S5, S6, S7, S8, S9]\n\
                2,(1); R(S2),[S3, S4, S5, S6, S7, S8, S9]\n";
    let (mut runner, sets) = run_with(timeouts, text);
    let [lost] = sets[0].performance.failovers[..] else { panic!("{:?}", sets[0].performance.failovers) };
    assert!(lost.shard == ShardId(2) && lost.from.is_some_and(|from| from != lost.to), "{lost:?}");
    assert!(!lost.took.is_zero(), "{lost:?}");
    let [back] = sets[1].performance.failovers[..] else { panic!("{:?}", sets[1].performance.failovers) };
    assert!(
        (back.shard, back.from) == (ShardId(1), None) && [2, 3].map(NodeId).contains(&back.to),
        "{back:?}"
    );

    let leader = runner.fail_leader(ShardId(3)).expect("C3 has a leader");
    let whole = &runner.figures().failovers;
    assert_eq!((&whole[..2], whole[2].from, whole.len()), (&[lost, back][..], Some(leader), 3));
}
