//! Random runs of the simulated world. A failure reports its seed, the rule, the events that led to
//! it, and a command that reproduces it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::rc::Rc;

use serde_json::{Value, json};
use shardpaxosbank::internal::sim::soak::{FULL_COVERAGE, SoakPlan, SoakTotals, soak};
use shardpaxosbank::internal::sim::{
    self, Coverage, SeedViolation, Seen, TraceSink, attempt, attempt_recorded,
};
use shardpaxosbank::internal::trace::page::{self, PageInfo};
use shardpaxosbank::internal::trace::{MAX_EVENTS, Recorder, operations};

/// The number of runs. `SIM_FROM` and `SIM_SEEDS` select others.
const SEEDS: u64 = FULL_COVERAGE;
/// The first seed. Not every range of five hundred seeds meets all rare situations, and a change to
/// the code changes which ranges do.
const FIRST: u64 = 500;

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text}: not a number")))
}

fn good(totals: &SoakTotals) {
    for violation in &totals.violations {
        eprintln!(
            "{}\n{violation}\nrepeat it with: bank sim --seed {}\n",
            violation.report(),
            violation.seed
        );
    }
    assert!(totals.violations.is_empty(), "{} runs failed", totals.violations.len());
    println!("{}", totals.text());
    assert!(totals.is_good(), "these runs have a hole:\n{}", totals.text());
}

fn plan(first: u64, end: u64) -> SoakPlan {
    SoakPlan {
        first,
        end,
        only_splits: false,
        limit: None,
        jobs: None,
        keep_going: true,
        progress: None,
        bar: false,
    }
}

#[cfg_attr(feature = "full", test)]
fn random_worlds_lose_no_money_and_come_to_rest() {
    let first = number("SIM_FROM").unwrap_or(FIRST);
    let totals = soak(&plan(first, first + number("SIM_SEEDS").unwrap_or(SEEDS)));
    good(&totals.expect("no file is involved"));
}

#[test]
fn a_few_worlds_lose_no_money_and_come_to_rest() {
    good(&soak(&plan(2, 5)).expect("no file is involved"));
}

/// Recording changes nothing. For nearly every transfer that a client heard of as committed, the
/// page shows a YES of each shard, or its execution.
#[cfg_attr(feature = "full", test)]
fn a_recorded_run_is_the_same_and_shows_why_transfers_committed() {
    let mut explained = 0;
    let mut committed = 0;
    for seed in 0..12 {
        let recorder = Recorder::default();
        recorder.begin(MAX_EVENTS);
        let run = attempt_recorded(seed, TraceSink::Off, Some(&recorder));
        assert_eq!(run, attempt(seed, TraceSink::Off), "seed {seed}");
        let record = recorder.end();
        let plan = sim::Plan::draw(seed);
        let topology = plan.options.topology;
        let timeouts = plan.options.timeouts;
        let about = PageInfo { title: String::new(), topology, timeouts, is_simulated: true };
        let rows = operations(&topology, &record);
        let sets = vec![page::TracedSet { rows, ..Default::default() }];
        let period = page::TracedPeriod { sets, ..Default::default() };
        let data: Value = serde_json::from_str(&page::data(&about, &record, &period)).expect("JSON");
        let rows = data["rows"].as_array().expect("rows").iter().enumerate();
        for (i, row) in rows.filter(|(_, row)| row["kind"] == "transfer" && row["outcome"] == "committed") {
            let crosses = row["scope"] == "cross-shard";
            let word = if crosses { "yes" } else { "committed" };
            let acts = data["stories"][i][3].as_array().expect("acts").iter();
            let shards: BTreeSet<Option<u64>> =
                acts.filter(|act| act[4] == word).map(|act| act[0].as_u64()).collect();
            committed += 1;
            explained += usize::from(shards.len() == if crosses { 2 } else { 1 });
        }
    }
    assert!(committed > 50 && explained * 10 >= committed * 9, "{explained} of {committed}");
}

/// A seed determines the trace, its hash and the summary.
#[cfg_attr(feature = "full", test)]
fn a_seed_decides_everything() {
    for seed in 0..8 {
        let lines = || Rc::new(RefCell::new(VecDeque::new()));
        let one = lines();
        let two = lines();
        let first = attempt(seed, TraceSink::Recent(one.clone()));
        let second = attempt(seed, TraceSink::Recent(two.clone()));
        assert_eq!(first, second);
        assert_eq!(one, two);
        assert_eq!(first, attempt(seed, TraceSink::Off), "whether a log is kept changes the run");
        let hashes =
            [first, attempt(seed + 1000, TraceSink::Off)].map(|run| run.expect("a healthy run").hash);
        assert_ne!(hashes[0], hashes[1]);
    }
}

#[test]
fn a_violation_names_its_rule() {
    let broken = |message: &str| SeedViolation { seed: 1, message: message.into(), place: "here".into() };
    assert_eq!(broken("P2: two values").rule(), Some("P2"));
    assert_eq!(broken("assertion `left == right` failed: P4: the digest of S1").rule(), Some("P4"));
    assert_eq!(broken("not quiescent 40 s after healing: T5: a lock is left").rule(), Some("T5"));
    assert_eq!(broken("long after healing: J2: S1 lacks events").rule(), Some("J2"));
    assert_eq!(broken("attempt to subtract with overflow").rule(), None);
    assert_eq!(broken("Poisoned: lock").rule(), None);
}

/// The results of a suite of `runs` runs that met every situation but one.
fn met_all_but(missed: Option<Seen>, runs: u64) -> SoakTotals {
    let mut coverage = Coverage::default();
    for situation in Seen::ALL.iter().filter(|situation| Some(**situation) != missed) {
        coverage.see(*situation);
    }
    SoakTotals { runs, coverage, ..SoakTotals::default() }
}

#[test]
fn a_suite_that_never_met_something_fails_and_names_it() {
    let whole = met_all_but(None, FULL_COVERAGE);
    assert!(whole.is_good() && !whole.text().contains("never met"), "{}", whole.text());
    for situation in Seen::ALL {
        let holed = met_all_but(Some(*situation), FULL_COVERAGE);
        let text = holed.text();
        let named: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("never met: ")).collect();
        assert_eq!(named, [situation.text()]);
        assert!(!holed.is_good(), "{text}");
        let few = met_all_but(Some(*situation), FULL_COVERAGE - 1);
        assert!(few.is_good() && few.text().contains(situation.text()), "so few need not meet everything");
    }
    let violations = vec![SeedViolation { seed: 1, message: "P2: two values".into(), place: "here".into() }];
    assert!(!SoakTotals { violations, ..whole }.is_good());
}

/// The output of `bank sim` for seeds that ran before, and its exit code.
fn told_of(totals: &SoakTotals) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("progress.json");
    let totals = SoakTotals { next: FULL_COVERAGE, ..totals.clone() };
    std::fs::write(&file, json!({"first": 0, "totals": totals}).to_string()).expect("a file");
    let mut bank = Command::new(env!("CARGO_BIN_EXE_bank"));
    bank.args(["sim", "--seeds", &format!("0..{FULL_COVERAGE}"), "--progress"]).arg(file);
    let output = bank.output().expect("bank runs");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    (output.status.code(), String::from_utf8(output.stdout).expect("it writes text"))
}

#[test]
fn the_command_fails_a_suite_with_a_gap() {
    let (code, told) = told_of(&met_all_but(None, FULL_COVERAGE));
    assert_eq!((code, told.contains("never met")), (Some(0), false), "{told}");
    let (code, told) = told_of(&met_all_but(Some(Seen::TwoRecoverers), FULL_COVERAGE));
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("never met: two servers recovered one transaction at once\n"), "{told}");
    assert!(told.contains("prove less than they should"), "{told}");
}

/// A report contains the plan, the last lines of the world and of each server, the rule, and a
/// command that reproduces the run. No seed fails, so this test stops one in the middle, like a
/// violated rule would. `make mutants` checks the reports of real failures.
#[cfg_attr(feature = "full", test)]
fn a_violation_tells_what_led_to_it_and_how_to_see_it_again() {
    const SEED: u64 = 3;
    thread_local!(static LINES: Cell<u32> = const { Cell::new(0) });
    let stop: fn(&str) = |_| {
        LINES.set(LINES.get() + 1);
        assert!(LINES.get() < 1000, "P2: two values for slot 5");
    };
    let violation = attempt(SEED, TraceSink::Callback(stop)).expect_err("it was stopped");
    assert_eq!((violation.seed, violation.rule()), (SEED, Some("P2")));
    assert!(violation.message.contains("two values for slot 5"), "{violation}");
    assert!(violation.place.starts_with("tests/core/sim.rs:"), "{violation}");

    let recent = Rc::new(RefCell::new(VecDeque::new()));
    let whole = attempt(SEED, TraceSink::Recent(recent.clone()));
    let story = violation.report();
    let story: Vec<&str> = story.lines().collect();
    let at = |line: &str| story.iter().position(|l| *l == line).unwrap_or_else(|| panic!("no {line:?}"));
    assert_eq!(story[0], format!("{:?}", sim::Plan::draw(SEED)));
    // The repeated run did not fail, so it proves nothing. The reader must be told.
    let otherwise = at(&format!("the repeated run ended differently: {whole:?}"));
    let recent: Vec<String> = recent.borrow().iter().cloned().collect();
    let last: Vec<&str> = recent[recent.len() - 60..].iter().map(String::as_str).collect();
    assert_eq!(story[otherwise + 1..otherwise + 61], last);
    let mut servers = 0;
    for server in 1..100 {
        let name = format!("S{server}");
        let of_it = |line: &&String| line.split_whitespace().nth(1) == Some(&name);
        let own: Vec<&String> = recent.iter().filter(of_it).collect();
        if own.is_empty() {
            continue;
        }
        servers += 1;
        let own = &own[own.len().saturating_sub(8)..];
        let begins = at(&format!("{name} last:")) + 1;
        assert_eq!(story[begins..begins + own.len()], *own);
        assert_eq!(story.get(begins + own.len()).copied().unwrap_or(""), "", "and no other's");
    }
    let sections = story.iter().filter(|line| line.ends_with(" last:")).count();
    assert!(servers > 1 && servers == sections, "{servers} {sections}");

    let (code, told) = told_of(&SoakTotals { violations: vec![violation.clone()], ..met_all_but(None, 1) });
    assert_eq!(code, Some(1), "{told}");
    let parts = [&violation.report()[..], &violation.to_string(), "rule P2 broke", "bank sim --seed 3 --log"];
    let places = parts.map(|part| told.find(part).unwrap_or_else(|| panic!("no {part:?} in {told}")));
    assert!(places.is_sorted(), "{told}");
}

/// The command line: one seed twice with the same hash, a range that is interrupted and resumed,
/// and wrong arguments.
#[cfg_attr(feature = "full", test)]
fn the_command_repeats_seeds_and_resumes_ranges() {
    let bank = |args: &[&str]| {
        let output =
            Command::new(env!("CARGO_BIN_EXE_bank")).arg("sim").args(args).output().expect("bank runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("it writes text");
        (output.status.code(), text(output.stdout), text(output.stderr))
    };
    let (code, told, _) = bank(&["--seed", "3"]);
    assert_eq!(code, Some(0));
    assert!(told.contains("seed 3\n") && told.contains("topology") && told.contains("\ntrace "), "{told}");
    assert_eq!(bank(&["--seed", "3"]).1, told);

    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("progress.json");
    let file = file.to_str().expect("a plain path");
    // The time limit allows only one block of seeds.
    let (code, told, complaint) = bank(&["--seeds", "500..600", "--minutes", "0.00001", "--progress", file]);
    assert_eq!((code, complaint.as_str()), (Some(0), ""));
    assert!(told.starts_with("50 runs "), "{told}");
    let holes = |text: &str| text.matches("never met").count();
    let before = holes(&told);
    let (code, told, _) = bank(&["--seeds", "500..600", "--progress", file]);
    assert_eq!(code, Some(0), "{told}");
    assert!(told.starts_with("100 runs ") && holes(&told) < before, "{told}");
    let (code, _, complaint) = bank(&["--seeds", "505..600", "--progress", file]);
    assert_eq!(code, Some(2));
    assert!(complaint.contains("progress.json") && complaint.contains("does not fit"), "{complaint}");

    for bad in [["--seeds", "7..7"], ["--seeds", "x..9"], ["--minutes", "0"], ["--seed", "-1"]] {
        let (code, _, complaint) = bank(&bad);
        assert_eq!(code, Some(2), "{bad:?}");
        assert_eq!(complaint.lines().count(), 1, "{complaint}");
    }
}

/// `bank sim --log | head` must not end in a panic, which would look like a violation. The run
/// continues to its verdict.
#[cfg_attr(feature = "full", test)]
fn a_log_that_nobody_reads_to_its_end_is_no_violation() {
    let mut bank = Command::new(env!("CARGO_BIN_EXE_bank"))
        .args(["sim", "--seed", "3", "--log"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("bank runs");
    let mut line = String::new();
    let told = bank.stdout.take().expect("it is piped");
    BufReader::new(told).read_line(&mut line).expect("it tells something");
    assert_eq!(line, "seed 3\n");
    let output = bank.wait_with_output().expect("it ends");
    assert_eq!((output.status.code(), output.stderr), (Some(0), vec![]));
}
