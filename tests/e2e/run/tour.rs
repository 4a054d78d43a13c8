//! The tour, and the text of runs without a terminal.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::{Running, bank, data, put, run, temp, typed};

/// The page that the output names last.
fn page(text: &str) -> &Path {
    Path::new(text.lines().rev().find_map(|line| line.strip_prefix("trace: ")).expect(text))
}

pub(super) fn assert_in_order(text: &str, parts: &[&str]) {
    parts
        .iter()
        .fold(text, |rest, part| rest.split_once(part).unwrap_or_else(|| panic!("no {part:?} in\n{text}")).1);
}

const SIGHTS: [&str; 19] = [
    "(100, 501, 8) moves 8 units",
    "Accepted",
    "insufficient-balance",
    "The balances on every server",
    "Two-phase commit",
    "The committed transactions of every server",
    "Promise",
    "Failover in C1",
    "lock-contention",
    "died between the phases",
    "no-quorum",
    "commits a second",
    "p99",
    "\ntrace: ",
    "Try next:",
    "Beyond the tour",
    " run data/partition/adopted.csv ",
    " run data/reshard.csv ",
    " run FILE ",
];

#[cfg_attr(feature = "full", test)]
fn the_tour_shows_everything_and_leaves_a_private_page() {
    let demo = data("demo.csv").display().to_string();
    for arguments in [&["run", &demo][..], &["run"], &["demo"]] {
        let dir = temp();
        let mut command = bank(arguments);
        command.env("TMPDIR", dir.path());
        let out = Running::start(command).finish().with_code(0).out;
        assert_in_order(&out, &SIGHTS);
        assert_eq!(out.matches("commits a second").count(), 1, "{out}");
        assert!(!out.contains('\x1b'), "{arguments:?}:\n{out}");
        let place = page(&out).parent().expect("a directory");
        assert!(page(&out).is_file() && place.parent() == Some(dir.path()), "{out}");
        assert_eq!(place.metadata().expect("it stays").permissions().mode() & 0o077, 0);
    }
}

#[test]
fn the_prompt_shows_the_same() {
    let dir = temp();
    let said = typed(&["demo", "--trace", &dir.path().display().to_string()], &"next\n".repeat(6));
    assert_in_order(&said, &SIGHTS);
    let (_, load) = said.split_once("commits a second (").expect("the figures of the load");
    let commits: u64 = load.split(' ').next().and_then(|count| count.parse().ok()).expect("a count");
    assert!(commits >= 64 && load.contains(" s of work"), "{load}");
    assert_eq!(load.contains("of work) in this unoptimised build"), env!("OPT_LEVEL") != "3", "{load}");
    assert_eq!(page(&said), dir.path().join("index.html"));
}

#[cfg_attr(feature = "full", test)]
fn the_log_of_the_tour_and_its_page_stay_its_own() {
    let dir = temp();
    let place = dir.path().display().to_string();
    let said = typed(&["demo", "--trace", &place], "transfer 998 999 1\nnext\nnext\ntrace\n");
    let (_, log) = said.split_once("The committed transactions").expect("set 2 shows the log");
    assert_in_order(log, &["(1650, 2800, 27)", "are left out", "recording already"]);
    assert!(!log.contains("(998, 999, 1)") && page(log) == dir.path().join("index.html"), "{log}");
}

/// With 9,000 accounts, all of the tour's are in one shard.
#[cfg_attr(feature = "full", test)]
fn the_tour_runs_on_other_banks() {
    let dir = temp();
    let place = dir.path().display().to_string();
    let ran = run(&["run", "--accounts", "9000", "--json", "--trace", &place]).with_code(0);
    assert!(ran.sets().len() == 6 && ran.err.contains("the tour describes the usual bank"), "{ran:?}");
}

/// Runs the last set of the tour in `dir`, and returns the commands in its last four lines.
fn last_commands(dir: &Path) -> Vec<String> {
    let pages = temp();
    let mut command = bank(&["run", "--from-set", "6"]);
    command.current_dir(dir).env("TMPDIR", pages.path());
    let out = Running::start(command).finish().with_code(0).out;

    let lines = Vec::from_iter(out.lines());
    let command = |line: &&str| line.trim().split_once("  ").expect(&out).0.to_string();
    lines[lines.len() - 4..].iter().map(command).collect()
}

#[test]
fn the_tour_ends_with_commands_for_a_partition_a_reshard_a_story_and_any_file() {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR"));
    assert_eq!(
        last_commands(checkout),
        [
            "make run data/partition/adopted.csv",
            "make run data/reshard.csv ARGS=--apply-reshard",
            "make run data/stories/duel.story",
            "make run FILE"
        ]
    );

    let elsewhere = last_commands(temp().path());
    assert_eq!(elsewhere[3], "bank run FILE");
    for (line, promised) in
        elsewhere.iter().zip(["partition [S1]", "The accounts have moved", "S2 starts phase 1"])
    {
        let mut command = bank(&Vec::from_iter(line.split(' ').skip(1)));
        let pages = temp();
        command.current_dir(checkout).env("TMPDIR", pages.path());
        let out = Running::start(command).finish().with_code(0).out;
        assert!(out.contains(promised), "`{line}`:\n{out}");
    }
}

#[test]
fn a_tour_that_never_began_leaves_nothing() {
    let dir = temp();
    let mut command = bank(&["demo", "--interactive"]);
    command.env("TMPDIR", dir.path());
    Running::start(command).finish().with_code(0);
    assert_eq!(std::fs::read_dir(dir.path()).expect("a directory").count(), 0);
}

/// This is how `make run` runs a file.
#[cfg_attr(feature = "full", test)]
fn sets_print_changed_balances_and_the_figures_come_last() {
    let dir = temp();
    let file = put(dir.path(), "two.csv", "1,(111, 2222, 3); (333, 444, 11)\n2,(555, 666, 11)\n");
    let out = run(&["run", &file, "--trace", &dir.path().display().to_string()]).with_code(0).out;
    assert_in_order(
        &out,
        &["set 1: ", "Changed balances", "set 2: ", "p99", "Total: 30000", "\ntrace: ", "Try next:"],
    );
    let (_, rest) = out.split_once("Changed balances").expect("it was found");
    let (balances, rest) = rest.split_once("set 2: ").expect("it was found");
    assert!(balances.contains("2222") && !balances.contains("333") && !balances.contains("p99"), "{out}");
    assert!(!rest.contains("Changed balances") && !rest.contains("Beyond the tour"), "{out}");
    assert!(!run(&["run", &file]).with_code(0).out.contains("trace"), "other files are not recorded unasked");
}
