//! Slow disks delay the bank, and change none of its outcomes (P6).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use shardpaxosbank::config::Topology;

use crate::support::processes::{Guest, Processes};
use crate::support::{
    Ran, Running, assert_as_model, bank, data, eventually, load, model_of, put, set_text, temp,
};

static LIBRARY: LazyLock<PathBuf> = LazyLock::new(|| preloadable("slow_syncs"));

/// Compiles a file of `tests/support` to a library for `LD_PRELOAD`.
pub fn preloadable(name: &str) -> PathBuf {
    // The space is there because a checkout may have one.
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("preloaded libraries");
    std::fs::create_dir_all(&dir).expect("a directory");
    let library = dir.join(format!("{name}.so"));
    let draft = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let draft = draft.path().join("draft.so");
    let source = format!("{}/tests/support/{name}.rs", env!("CARGO_MANIFEST_DIR"));

    let mut rustc = Command::new("rustc");
    rustc.args(["--edition", "2024", "--crate-type", "cdylib", "-D", "warnings", &source, "-o"]).arg(&draft);
    Running::start(rustc).finish().with_code(0);
    std::fs::rename(draft, &library).expect("a library");
    library
}

/// `LD_PRELOAD` splits at spaces, so it gets only the name of the library.
pub fn preload(library: &Path, command: &mut Command) {
    let mut dirs = vec![library.parent().expect("a directory").to_path_buf()];
    dirs.extend(std::env::var_os("LD_LIBRARY_PATH").iter().flat_map(std::env::split_paths));

    command.env("LD_LIBRARY_PATH", std::env::join_paths(dirs).expect("a path without a colon"));
    command.env("LD_PRELOAD", library.file_name().expect("a file"));
}

pub fn with_syncs_of(ms: u64, mut command: Command) -> Command {
    preload(&LIBRARY, &mut command);
    command.env("SYNC_MS", ms.to_string());
    command.env_remove("SYNC_LOCK").env_remove("BANK_TEST_FLUSHES");
    command
}

fn run_of(file: &Path) -> Command {
    bank(&["run", &file.display().to_string(), "--json"])
}

fn assert_right(file: &Path, ran: Ran) {
    let topology = Topology::default();
    let expected = model_of(&load(file, &topology), &topology, false);
    assert_as_model("a slow run", &ran.with_code(0).sets(), &expected, &topology);
}

#[test]
fn a_drive_that_does_one_flush_at_a_time_changes_no_outcome() {
    let dir = temp();
    let file = data("first.csv");
    let mut command = with_syncs_of(30, run_of(&file));
    command.env("SYNC_LOCK", dir.path().join("drive"));
    let mut run = Running::start(command);
    run.complains_of("waiting for the disk");
    assert_right(&file, run.finish());
}

#[cfg_attr(feature = "full", test)]
fn slow_syncs_change_no_outcome_of_failures_and_keys() {
    let files = ["failures.csv", "in-doubt.csv", "pending.csv"].map(data);
    let runs = files.each_ref().map(|file| Running::start(with_syncs_of(200, run_of(file))));
    for (file, run) in files.iter().zip(runs) {
        assert_right(file, run.finish());
    }
}

#[cfg_attr(feature = "full", test)]
fn a_run_stops_with_the_cause_once_its_disks_are_too_slow() {
    let dir = temp();
    let rows = ["(1, 1001, 1)", "(1001, 1, 1)"].map(String::from);
    let sets: String = (1..=10_000).map(|n| set_text(n, &Topology::default(), &rows)).collect();
    let mut command = with_syncs_of(3000, run_of(put(dir.path(), "sets.csv", &sets).as_ref()));
    command.env("SYNC_SWITCH", dir.path().join("switch"));
    let mut run = Running::start(command);
    run.line().expect("the first set");
    put(dir.path(), "switch", "");
    run.complains_of("waiting for");
    let ran = run.finish().with_code(1);
    assert!(ran.err.contains("for a sync; the bank allows 2 s"), "{ran:?}");
    assert!(!ran.out.contains("\"reason\""), "{ran:?}");
}

#[cfg_attr(feature = "full", test)]
fn processes_with_slow_disks_elect_a_leader_and_keep_it() {
    let mut all = Processes::builder().prepare();
    for server in 1..=3 {
        all.launch_as(server, with_syncs_of(400, all.command(server, "--format")));
    }
    all.found();
    let mut live = vec![1, 2, 3];
    for round in 0..2 {
        let leads = |server: &usize| {
            all.status(*server).is_some_and(|status| status.leader == Some(status.server) && status.level > 0)
        };
        let leader = eventually("a leader", || live.iter().copied().find(leads));
        let ballot = || all.status(leader).expect("it runs").ballot;
        let before = ballot();
        let mut guest = Guest::of(&all, live[0]);
        for key in 0..4 {
            assert_eq!(guest.ask(&format!("TRANSFER 1 2 1 KEY {round}-{key}")), "+OK");
        }
        assert_eq!(ballot(), before);
        let findings = all.status(leader).expect("it runs").findings;
        assert!(findings.iter().all(|finding| finding.kind != "timeouts-differ"), "{findings:?}");
        all.kill(leader);
        live.retain(|server| *server != leader);
    }
}

#[cfg_attr(feature = "full", test)]
fn a_new_disk_votes_before_the_next_command() {
    let dir = temp();
    let file = put(dir.path(), "one.csv", "1,\"(1, 2, 1)\",\"[S1, S2, S3]\"\n");
    let typed = "crash S3\nfail S2\nrestart S3 --rejoin\nrecover S2\nfail S1\n(5, 6, 1)\n";
    let mut command = with_syncs_of(100, bank(&["run", &file, "--clusters", "1", "--interactive"]));
    command.stdin(File::open(put(dir.path(), "typed", typed)).expect("a file"));
    let ran = Running::start(command).finish().with_code(0);
    assert!(ran.out.contains("┆ committed"), "{ran:?}");
}

#[cfg_attr(feature = "full", test)]
fn locks_of_an_earlier_run_are_released_before_the_first_row() {
    let dir = temp();
    let kept = dir.path().join("data");
    let run = |ms, text: &str| {
        let mut command = with_syncs_of(ms, run_of(put(dir.path(), "sets.csv", text).as_ref()));
        command.arg("--data-dir").arg(&kept);
        Running::start(command).finish().with_code(0)
    };
    run(0, &set_text(1, &Topology::default(), &["CF (700, 1700, 8)", "F(S4)", "F(S5)"].map(String::from)));
    let ran = run(300, "1,\"(700, 701, 5)\",\"[S1, S2, S3, S4, S5, S6, S7]\"\n");
    assert_eq!(ran.sets()[0]["results"][0]["reason"], "insufficient-balance", "{ran:?}");
}

/// Syncs of an hour reveal every flush.
#[test]
fn only_an_unoptimised_build_skips_flushes_and_only_for_the_exact_phrase() {
    for value in ["1", "skip-and-risk-losing-data"] {
        let dir = temp();
        let mut command = with_syncs_of(3_600_000, run_of(&data("first.csv")));
        let drive = dir.path().join("drive");
        command.env("BANK_TEST_FLUSHES", value).env("SYNC_LOCK", &drive).env("TMPDIR", dir.path());
        let mut run = Running::start(command);
        eventually("a flush or the end", || (drive.exists() || run.has_ended()).then_some(()));
        assert_eq!(drive.exists(), value == "1" || env!("OPT_LEVEL") != "0", "{value}");
    }
}

#[test]
fn a_server_warns_at_its_start_if_it_skips_flushes() {
    for value in ["1", "skip-and-risk-losing-data"] {
        let all = Processes::builder().clusters(1).prepare();
        let mut command = all.command(1, "--format");
        command.env("BANK_TEST_FLUSHES", value);
        let mut server = Running::start(command);
        assert!(server.line().is_some_and(|line| line.contains("listens on")));

        server.interrupt();
        let ran = server.finish();
        let skips = value != "1" && env!("OPT_LEVEL") == "0";
        assert_eq!(ran.err.contains("S1 does not sync its files"), skips, "{value}: {ran:?}");
    }
}
