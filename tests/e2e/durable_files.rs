//! The files that a command writes survive a power failure (W7).

use std::fs::{self, File};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::slow_disk::with_syncs_of;
use crate::support::processes::{Guest, Processes};
use crate::support::{Running, bank, put, temp};

/// Returns the paths below `dir` whose name or content is missing from the `log` of syncs.
fn unsynced(dir: &Path, log: &str) -> Vec<PathBuf> {
    let is_logged = |wanted: String| log.lines().any(|line| line == wanted);
    let parent = dir.metadata().expect("a directory").ino();

    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry")) {
        let metadata = entry.metadata().expect("a file");
        let has_name = is_logged(format!("{parent}/{} {}", entry.file_name().display(), entry.ino()));
        let has_content = metadata.is_dir()
            || metadata.len() == 0
            || is_logged(format!("{} {}", metadata.ino(), metadata.len()));
        // A server prepares its next segment under this name, and a restart removes it.
        let is_unfinished = entry.file_name() == "wal-00000002.seg.new";
        if !(is_unfinished || (has_name && has_content)) {
            found.push(entry.path());
        }
        if metadata.is_dir() {
            found.extend(unsynced(&entry.path(), log));
        }
    }
    found
}

#[test]
fn every_file_that_a_command_leaves_is_synced() {
    let dir = temp();
    let scratch = temp();
    let log = scratch.path().join("syncs");
    let sets = put(scratch.path(), "sets.csv", "1,\"(1, 2, 1)\",[S1]\n");
    let typed = put(scratch.path(), "typed", "next\nsave report.txt\n");

    for line in [
        "init only/the/configuration --config-only",
        "init new/bank --clusters 1 --servers 1 --tls",
        "user add --config new/bank shop --role read",
        "cert renew --config new/bank shop",
        "add new/bank C2 --config-only",
        "run SETS --clusters 1 --servers 1 --data-dir kept/data --interactive",
        "backup kept/data --to backups/first",
        "restore backups/first --to restored/bank",
    ] {
        let words: Vec<&str> =
            line.split(' ').map(|word| if word == "SETS" { &sets } else { word }).collect();
        let mut command = with_syncs_of(0, bank(&words));
        command.current_dir(dir.path()).env("SYNC_LOG", &log).stdin(File::open(&typed).expect("a file"));
        Running::start(command).finish().with_code(0);

        let log = fs::read_to_string(&log).unwrap_or_default();
        assert_eq!(unsynced(dir.path(), &log), Vec::<PathBuf>::new(), "after `bank {line}`");
    }
}

#[test]
fn only_a_servers_data_needs_a_directory_that_can_be_synced() {
    let all = Processes::builder().clusters(1).servers(1).patient().start();
    Guest::of(&all, 1).stamp("OPEN alice/EUR");

    let shared = temp();
    put(shared.path(), "sets.csv", "1,\"(1, 2, 1)\",[S1]\n");
    let typed = put(shared.path(), "typed", "next\nsave report.txt\n");
    let data = all.dir.path().display().to_string();
    let in_shared_folder = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(|word| match word {
            "CONFIG" => &all.path,
            "DATA" => &data,
            word => word,
        }));
        let mut command = with_syncs_of(0, bank(&words));
        command.current_dir(shared.path()).env("SYNC_SHARED", shared.path());
        command.stdin(File::open(&typed).expect("a file"));
        Running::start(command).finish()
    };

    for line in [
        "init new/bank --config-only --tls",
        "user add --config new/bank shop --role read --offline",
        "add new/bank C4 --config-only",
        "backup --config CONFIG --to online",
        "backup --config CONFIG --to online",
        "backup DATA --to offline",
        "backup verify offline",
    ] {
        in_shared_folder(line).with_code(0);
    }
    let saved = in_shared_folder("run sets.csv --clusters 1 --servers 1 --interactive").with_code(0);
    assert!(shared.path().join("report.txt").exists() && !saved.out.contains("error"), "{saved:?}");

    for line in [
        "init whole",
        "restore online --to restored",
        "run sets.csv --clusters 1 --servers 1 --data-dir kept",
    ] {
        let refused = in_shared_folder(line);
        assert!(refused.code != Some(0) && refused.err.contains("on a local disk"), "{line}: {refused:?}");
    }
    in_shared_folder("init whole --config-only").with_code(0);
}
