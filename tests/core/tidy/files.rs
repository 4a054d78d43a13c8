//! The rules for code that reads and writes files.

use super::source::Source;
use super::{SOURCES, assert_sources_pass, bans, complaints};

/// The calls that create or rename a file or a directory, and sync nothing.
const UNSYNCED: &[&str] = &[
    "fs::write",
    "fs::copy",
    "fs::rename",
    "fs::create_dir",
    "fs::create_dir_all",
    "fs::hard_link",
    "fs::symlink",
    "File::create",
    "File::create_new",
    "File::options",
    "OpenOptions",
    "DirBuilder",
    "NamedTempFile",
];

/// The sources that make some of these calls, and why they may.
const EXCEPTIONS: &[(&str, &[&str])] = &[
    ("src/base/os/durable.rs", UNSYNCED),
    // The users of a `Disk` sync, and the simulator checks that they do.
    ("src/wal/disk.rs", &["OpenOptions", "fs::rename"]),
    // It moves thousands of files, and then syncs their directory once.
    ("src/operate/backup/place.rs", &["fs::rename"]),
    // A process id means nothing after a power failure.
    ("src/cli/node.rs", &["fs::write"]),
    // No command reads back a server's messages, the history of the prompt, or the trace page. They
    // change all the time, and their syncs would delay those of the servers.
    ("src/cli/local/launch.rs", &["File::options"]),
    ("src/cli/prompt/editor.rs", &["File::options"]),
    ("src/runner/tracing.rs", &["fs::write", "fs::create_dir_all"]),
];

/// Returns the calls of [`UNSYNCED`] in the shipped code, each with its line.
fn unsynced_calls(source: &Source) -> Vec<(usize, &'static str)> {
    let mut calls = Vec::new();
    for named in source.paths.iter().filter(|named| named.path.len() > 1) {
        let path = format!("::{}::", named.path.join("::"));
        let found = UNSYNCED.iter().find(|call| path.contains(&format!("::{call}::")));
        calls.extend(found.map(|call| (named.line, *call)));
    }
    calls
}

/// W7: what a command has written survives a power failure.
fn check_writes(source: &Source) -> Vec<String> {
    if !source.is_in("src/") && !source.is_in("bin/") {
        return Vec::new();
    }

    let allowed =
        EXCEPTIONS.iter().find(|(path, _)| *path == source.path).map_or(&[][..], |(_, calls)| calls);
    let calls = unsynced_calls(source).into_iter().filter(|(_, call)| !allowed.contains(call));
    calls
        .map(|(line, call)| format!("{}:{line}: {call} does not sync; use base::os::durable", source.path))
        .collect()
}

#[test]
fn files_are_written_durably() {
    assert_sources_pass(check_writes);
    for bad in ["fn f() { std::fs::write(a, b) }", "use std::fs::{rename};", "fn f() { File::create(a) }"] {
        assert_eq!(complaints(check_writes, "src/operate/init.rs", bad), 1, "{bad}");
    }

    for (path, _) in EXCEPTIONS {
        let is_needed =
            SOURCES.iter().any(|source| source.path == *path && !unsynced_calls(source).is_empty());
        assert!(is_needed, "{path} needs no exception");
    }
}

/// `sync(2)` waits for every drive of the machine, even for one that the bank does not use.
fn check_syncs(source: &Source) -> Vec<String> {
    bans(source, &["rustix::fs::sync", "libc::sync"])
}

#[test]
fn nothing_waits_for_other_drives() {
    assert_sources_pass(check_syncs);
    assert_eq!(complaints(check_syncs, "src/base/os/flush.rs", "fn f() { rustix::fs::sync() }"), 1);
}

/// The calls that read input of any length into memory.
const UNLIMITED: [&str; 7] = [
    "fs::read(",
    "fs::read)",
    "read_to_string",
    "read_to_end",
    "stdin().read_line(",
    ".lock().read_line(",
    ".lock().lines(",
];

/// The sources that make such calls, on `/proc` or behind a `take`.
const LIMITED_OTHERWISE: [&str; 5] = [
    "src/base/os/linux/procfs.rs",
    "src/base/os/whole.rs",
    "src/cli/local/launch.rs",
    "src/cli/local/readiness.rs",
    "src/operate/import/source.rs",
];

fn unlimited_reads(source: &Source) -> Vec<usize> {
    let lines = (1..).zip(source.shipped.lines());
    let calls = lines.filter(|(_, code)| UNLIMITED.iter().any(|call| code.contains(call)));
    let imports = source.paths.iter().filter(|named| named.in_use && named.path == ["std", "fs", "read"]);
    calls.map(|(line, _)| line).chain(imports.map(|named| named.line)).collect()
}

fn check_reads(source: &Source) -> Vec<String> {
    if !source.is_in("src/") && !source.is_in("bin/") || LIMITED_OTHERWISE.contains(&source.path.as_str()) {
        return Vec::new();
    }
    let complain = |line| format!("{}:{line}: reads without a limit; use base::os::whole", source.path);
    unlimited_reads(source).into_iter().map(complain).collect()
}

#[test]
fn files_are_read_with_a_limit() {
    assert_sources_pass(check_reads);
    for bad in ["fn f() { fs::read(a) }", "use std::fs::{read};", "fn f() { a.map(fs::read_to_string) }"] {
        assert_eq!(complaints(check_reads, "src/operate/init.rs", bad), 1, "{bad}");
    }

    for path in LIMITED_OTHERWISE {
        let is_needed =
            SOURCES.iter().any(|source| source.path == path && !unlimited_reads(source).is_empty());
        assert!(is_needed, "{path} needs no exception");
    }
}
