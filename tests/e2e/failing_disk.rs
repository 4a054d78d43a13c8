//! The disk of a real process fails at its n-th sync or write (W1). The server must stop at once,
//! answer nothing more, and give the reason. The other two must continue, and the server must
//! return from its directory.
//!
//! strace makes the calls fail. Its trace shows to which file a call belonged, and what the process
//! did afterwards.

use std::assert_matches;
use std::path::Path;

use shardpaxosbank::internal::wal::WITNESS;

use crate::support::processes::Processes;
use crate::support::programs::{traced, whole_trace};
use crate::support::{eventually, put, set_text};

/// All calls by which a server could tell others something, or write.
const CALLS: &str = "trace=write,writev,sendto,sendmsg,pwrite64,pwritev,fsync,fdatasync";

/// Rows that depend on each other, so that each takes a slot, and a group of records on every disk.
fn rows() -> Vec<String> {
    (0..60).map(|i| format!("({}, {}, 1)", i % 2 + 1, (i + 1) % 2 + 1)).collect()
}

/// Returns the failed call with the path of its file, and checks that the process did nothing that
/// matters afterwards.
fn failed_call(trace: &Path) -> String {
    let trace = eventually("the whole trace", || whole_trace(trace));
    let lines: Vec<&str> = trace.lines().collect();
    let at = lines.iter().position(|line| line.contains("(INJECTED)")).expect("a call failed");
    let (before, after) = lines.split_at(at);
    let call = |line: &&&str| line.split_whitespace().nth(1).unwrap_or_default().to_string();
    assert!(before.iter().any(|line| call(&line).starts_with("sendto(")), "it sends by another call");
    // P1: any message now would rest on a failed write. Messages on standard error are allowed.
    let told = after[1..]
        .iter()
        .map(|line| call(&line))
        .find(|call| call.contains('(') && !call.starts_with("write(2"));
    assert_eq!(told, None, "behind {}", lines[at]);
    // Output of other threads may have interrupted the entry. Its first part contains the path.
    let thread = lines[at].split_whitespace().next();
    let begun = lines[..=at].iter().rev().find(|line| {
        line.split_whitespace().next() == thread && line.contains("(") && !line.contains("<... ")
    });
    begun.expect("the call began").to_string()
}

/// Runs S2 with a disk whose `n`-th `call` fails, and returns the name of the file.
fn a_call_fails(all: &mut Processes, call: &str, n: usize) -> String {
    let trace = all.dir.path().join(format!("trace-{call}-{n}"));
    let inject = format!("inject={call}:error=EIO:when={n}");
    all.kill(2);
    let command = traced(&all.command(2, "--format"), &trace, &["-y", "-s", "0", "-e", CALLS, "-e", &inject]);
    all.launch_as(2, command);
    all.listens(2);
    let some = put(all.dir.path(), "some.csv", &set_text(1, &all.topology(), &rows()));
    let mut running = all.running[1].take().expect("it was launched");
    eventually("it ends", || {
        // If S2 was the leader, the outcome of a row may be unknown for now.
        let ran = all.run(&some);
        assert_matches!(ran.code, Some(0 | 3), "{ran:?}");
        running.has_ended().then_some(())
    });
    let ended = running.finish().with_code(1);
    let said = |part: &str| ended.err.contains(part);
    assert!(
        said("S2 stops permanently, its disk failed") && said("the server has stopped permanently"),
        "{}",
        ended.err
    );
    let call = failed_call(&trace);
    let (path, _) = call.split_once('>').expect("the path of the file");
    let file = path.rsplit('/').next().expect("a name").to_string();
    assert!(said(&file) && said("Input/output error"), "{call}: {}", ended.err);

    // The other two servers form a majority.
    eventually("the others elect a leader if they must", || {
        let told = all.run(&some).with_code(0).sets()[0]["results"].to_string();
        (told.matches("\"committed\"").count() == rows().len()).then_some(())
    });
    all.launch(2);
    all.listens(2);
    all.audit();
    all.agree();
    file
}

/// Lets one call after the other fail, from the `first` one on, until each of these files was hit.
///
/// In each turn, a server writes a group, syncs it, and writes the mark to both of its files. The
/// writes of its witness fall in between at any time. So little is written here that the next
/// segment needs only one piece of zeros, which precedes the failing calls.
fn calls_fail(call: &str, first: usize, files: &[&str]) {
    let mut all = Processes::builder().start();
    let mut missing = files.to_vec();
    for n in first..first + 30 {
        let file = a_call_fails(&mut all, call, n);
        assert!(files.contains(&&*file) || WITNESS.contains(&&*file), "{file}");
        missing.retain(|name| *name != file);
        if missing.is_empty() {
            return;
        }
    }
    panic!("no {call} failed for {missing:?}");
}

#[cfg_attr(feature = "full", test)]
fn interop_a_sync_that_fails_ends_the_server() {
    calls_fail("fdatasync", 15, &["wal-00000001.seg"]);
}

#[cfg_attr(feature = "full", test)]
fn interop_a_write_that_fails_ends_the_server() {
    calls_fail("pwrite64", 14, &["mark", "wal-00000000.seg.new", "wal-00000001.seg"]);
}
