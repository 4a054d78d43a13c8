//! How `make run` and `make perf` find their set file, and how all targets pass paths on. Scripts
//! that print their arguments stand in for cargo and for other programs.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::support::{Ran, Running, put, temp};

const NAMES: [&str; 5] =
    ["my.csv", "my test  sets (1).csv", "it's $5, #1 100%.csv", "sets(1)", "benches/below.txt"];
const TOUR: &str = "[run][data/demo.csv]";

/// A folder with the Makefile, and a file for each of [`NAMES`].
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Checkout {
        let dir = temp();
        let makefile = Path::new(env!("CARGO_MANIFEST_DIR")).join("Makefile");
        fs::copy(makefile, dir.path().join("Makefile")).expect("a copy");
        fs::create_dir(dir.path().join("benches")).expect("a folder");
        for name in NAMES {
            put(dir.path(), name, "");
        }
        // Another process writes the script. A file that this one had open for writing might be
        // inherited by a child of another test, and could not be executed meanwhile.
        let text = put(dir.path(), "script", "#!/bin/sh\nprintf '[%s]' \"$@\"\n");
        fs::set_permissions(&text, fs::Permissions::from_mode(0o755)).expect("a script");
        let copied = Command::new("cp").arg(text).arg(dir.path().join("benches/perf.sh")).status();
        assert!(copied.expect("cp runs").success());
        Checkout(dir)
    }

    fn make_with(&self, environment: &[(&str, &str)], arguments: &[&str]) -> Ran {
        let mut make = Command::new("make");
        make.current_dir(self.0.path()).args(arguments).stdin(Stdio::null());
        // The make that runs the tests passes its own variables on.
        make.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        make.env("HOME", self.0.path()).env("CARGO", "benches/perf.sh").envs(environment.iter().copied());
        Running::start(make).finish()
    }

    fn make(&self, arguments: &[&str]) -> Ran {
        self.make_with(&[], arguments)
    }
}

fn assert_runs(ran: Ran, words: &str) {
    let ran = ran.with_code(0);
    assert!(ran.out.contains(words), "no {words} in {ran:?}");
    assert!(!ran.out.contains("make: ") && ran.err.is_empty(), "{ran:?}");
}

fn assert_refused(ran: Ran, reason: &str) {
    let ran = ran.with_code(2);
    assert!(ran.err.contains(reason) && ran.out.is_empty(), "{ran:?}");
}

#[test]
fn a_file_is_named_after_the_target_or_with_a_variable() {
    let checkout = Checkout::new();
    for target in ["run", "perf"] {
        for name in NAMES {
            let words = format!("[run][{name}]");
            assert_runs(checkout.make(&[target, name]), &words);
            assert_runs(checkout.make(&[target, &format!("FILE={name}")]), &words);
        }
        assert_runs(checkout.make(&["my.csv", target]), "[run][my.csv]");
        assert_runs(checkout.make(&[target, "my.csv", "ARGS=--race"]), "[--race]");
        let at_home = format!("[run][{}/my.csv]", checkout.0.path().display());
        assert_runs(checkout.make(&[target, "FILE=~/my.csv"]), &at_home);
    }
}

#[test]
fn testset_names_a_file_too() {
    let checkout = Checkout::new();
    for target in ["run", "perf"] {
        assert_runs(checkout.make(&[target, "TESTSET=sets (2).csv"]), "[run][sets (2).csv]");
        assert_runs(checkout.make(&[target, "TESTSET='sets (2).csv'"]), "[run][sets (2).csv]");
        assert_runs(checkout.make_with(&[("TESTSET", "other.csv")], &[target]), "[run][other.csv]");
    }
}

#[test]
fn the_environment_does_not_replace_what_was_typed() {
    let checkout = Checkout::new();
    assert_runs(checkout.make_with(&[("FILE", "my.csv")], &["run"]), TOUR);
    assert_runs(checkout.make_with(&[("FILE", "my.csv")], &["perf"]), "[bench]");
    let others = [("FILE", "other.csv"), ("TESTSET", "other.csv"), ("PID", "1")];
    for target in ["run", "perf"] {
        assert_runs(checkout.make_with(&others, &[target, "my.csv"]), "[run][my.csv]");
    }
}

#[test]
fn a_mistake_stops_make_before_it_builds() {
    let checkout = Checkout::new();
    for target in ["run", "perf"] {
        assert_refused(checkout.make(&[target, "missing.csv"]), "no file 'missing.csv'");
        assert_refused(checkout.make(&[target, "FILE=missing.csv"]), "no file 'missing.csv'");
        assert_refused(checkout.make(&[target, "benches"]), "no file 'benches'");
        assert_refused(checkout.make(&[target, "chekc"]), "no such target");
        assert_refused(checkout.make(&[target, "FILE="]), "FILE is empty");
        assert_refused(checkout.make(&[target, "my.csv", "sets(1)"]), "takes one set file");
        assert_refused(checkout.make(&[target, "my.csv", "FILE=my.csv"]), "takes one set file");
        assert_refused(checkout.make(&[target, "FILE=my.csv", "TESTSET=my.csv"]), "takes one set file");
        assert_refused(checkout.make(&[target, "TESTSETS=my.csv"]), "write FILE='my.csv'");
    }
    assert_refused(checkout.make(&["perf", "my.csv", "PID=1"]), "not both");
    assert_refused(checkout.make(&["rnu", "my.csv"]), "rnu");
}

#[test]
fn other_targets_and_variables_are_no_files() {
    let checkout = Checkout::new();
    assert_runs(checkout.make(&["check", "run"]), TOUR);
    assert_runs(checkout.make(&["run", "FAST=1", "RUST_LOG=debug"]), TOUR);
    assert_runs(checkout.make(&["perf", "PID=7", "PERF_SECONDS=3"]), "[attach][7][3]");
    let mistyped = checkout.make(&["run", "FATS=1"]).with_code(0);
    assert!(mistyped.out.contains(TOUR) && mistyped.err.contains("no variable FATS"), "{mistyped:?}");
}

/// All that the Makefile starts. Even `rm` only prints its arguments, because a path that was split
/// may name anything.
const PROGRAMS: [&str; 11] = [
    "stubs/cargo",
    "stubs/promtool",
    "stubs/python3",
    "stubs/rm",
    ".ci/mutation",
    ".ci/mutation-report",
    "benches/perf.sh",
    "data/deploy/check.sh",
    "tests/mutants/run.sh",
    "tests/support/count-tests",
    "tests/support/install-programs",
];

/// Runs every target in a folder of this name, and returns the arguments of all programs.
fn arguments_of_all_targets(folder: &str, variables: &[&str]) -> Vec<String> {
    let scratch = Checkout::new();
    let dir = scratch.0.path().join(folder);
    for program in PROGRAMS.map(|program| dir.join(program)) {
        fs::create_dir_all(program.parent().expect("a folder")).expect("a folder");
        symlink(scratch.0.path().join("benches/perf.sh"), program).expect("a link");
    }
    let makefile = fs::read_to_string(scratch.0.path().join("Makefile")).expect("the Makefile");
    put(&dir, "Makefile", &makefile);

    let targets = makefile.lines().find_map(|line| line.strip_prefix("TARGETS := ")).expect("the targets");
    let path = format!("stubs:{}", std::env::var("PATH").expect("a PATH"));
    let mut arguments = Vec::new();
    for target in targets.split(' ').filter(|target| *target != "help") {
        let words = [&["--silent", "-C", folder, target], variables].concat();
        let out = scratch.make_with(&[("PATH", &path), ("CARGO", "cargo")], &words).with_code(0).out;
        arguments.extend(out.split(['[', ']']).map(String::from));
    }
    arguments
}

#[test]
fn no_target_splits_the_path_of_the_checkout() {
    for folder in ["bank copy", "bank's  $copy (1) & #2"] {
        let arguments = arguments_of_all_targets(folder, &[]);
        let paths = Vec::from_iter(arguments.iter().filter(|word| word.contains("copy")));

        assert!(paths.iter().any(|path| path.ends_with("/target/tmp/alerts")), "{arguments:?}");
        for path in paths {
            assert!(path.starts_with('/') && path.contains(&format!("/{folder}/target/")), "{path}");
        }
    }
}

#[test]
fn no_target_splits_a_path_that_the_user_names() {
    for variable in ["CARGO_TARGET_DIR", "PERF_DIR", "MUTATION_DIR", "REPORT"] {
        let arguments = arguments_of_all_targets("bank", &[&format!("{variable}=my own  files")]);
        let paths = Vec::from_iter(arguments.iter().filter(|word| word.contains("files")));

        assert!(!paths.is_empty(), "{variable} is not used");
        assert!(paths.iter().all(|path| path.contains("my own  files")), "{variable}: {paths:?}");
    }
}

#[test]
fn a_missing_or_older_rust_is_named_in_one_line() {
    let checkout = Checkout::new();
    let needed = env!("CARGO_PKG_RUST_VERSION");
    let with_cargo = |version: &str, target| {
        put(checkout.0.path(), "cargo", &format!("echo 'cargo {version} (1d8b05cdd 2023-11-20)'"));
        checkout.make(&[target, "CARGO=sh ./cargo"])
    };
    for target in ["run", "test"] {
        let missing = checkout.make(&[target, "CARGO=no-such-cargo"]);
        for (ran, remedy) in [(missing, "https://rustup.rs"), (with_cargo("1.99.1", target), "rustup update")]
        {
            let Ran { out, err, .. } = ran.with_code(2);
            assert!(out.is_empty() && err.lines().count() == 1, "{out}{err}");
            assert!(err.contains(&format!("Rust {needed} or later")) && err.contains(remedy), "{err}");
        }
    }
    for version in [&format!("{needed}.0"), "1.101.0-nightly"] {
        with_cargo(version, "run").with_code(0);
    }
    checkout.make(&["help", "CARGO=no-such-cargo"]).with_code(0);
}

#[test]
fn the_last_line_of_the_tests_has_their_totals_and_a_failure_stays_one() {
    let results = "echo 'test result: ok. 12 passed; 0 failed; 0 ignored'; \
                   echo 'test result: FAILED. 30 passed; 2 failed; 0 ignored'; exit 101";
    let mut count = Command::new("bash");
    count.current_dir(env!("CARGO_MANIFEST_DIR")).args(["tests/support/count-tests", "sh", "-c", results]);
    let out = Running::start(count).finish().with_code(101).out;
    let rest = out.lines().nth(2).and_then(|line| line.strip_prefix("42 tests passed, 2 failed. "));
    let (long, advice) = rest.and_then(|rest| rest.split_once(' ')).expect(&out);
    assert!(long.parse::<u32>().is_ok_and(|long| long > 300) && advice.contains("make test-long"), "{out}");
}

#[test]
fn a_test_program_that_dies_counts_as_a_failure() {
    let passes = "echo 'running 12 tests'; echo 'test result: ok. 12 passed; 0 failed; 0 ignored'";
    let dies = "printf '\\nrunning 3 tests\\ntest a ... '";
    for (script, code, totals) in [
        (format!("{dies}; echo; {passes}; {dies}; exit 101"), 101, "12 tests passed, 2 failed. 2 of these"),
        (format!("{dies}; kill -KILL $$"), 137, "0 tests passed, 1 failed. 1 of these"),
        (format!("{passes}; exit 101"), 101, "12 tests passed, 1 failed. 1 of these"),
    ] {
        let mut count = Command::new("bash");
        count.current_dir(env!("CARGO_MANIFEST_DIR")).args([
            "tests/support/count-tests",
            "sh",
            "-c",
            &script,
        ]);
        let out = Running::start(count).finish().with_code(code).out;
        assert!(out.lines().last().is_some_and(|line| line.starts_with(totals)), "{script}: {out}");
    }
}
