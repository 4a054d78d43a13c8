//! The syncs that are reported are those that the kernel sees, no more and no fewer.
//!
//! The syncs of formatting or opening a directory belong to no set. In the trace, the write of a
//! set's line to standard output separates it from the next one. A sync between two such lines
//! belongs to the later set, because a set ends only when every server has applied everything.

use shardpaxosbank::config::Topology;

use crate::support::programs::{traced, whole_trace};
use crate::support::{Running, bank, eventually, put, run, set_text, temp};

const CALLS: &str = "trace=write,fsync,fdatasync,sync_file_range,msync,sync,syncfs";

/// The number of `wanted` syncs before the first line on standard output, between the lines, and
/// after the last one.
fn syncs_by_set(trace: &str, wanted: impl Fn(&str) -> bool) -> Vec<u64> {
    let mut counts = vec![0];
    for line in trace.lines() {
        // The format is `PID call(…) = …`. A call that another thread interrupts appears once more
        // as resumed.
        let call = line.split_whitespace().nth(1).unwrap_or("");
        // A long line takes several writes. The first one ends the set.
        if call.starts_with("write(1<") && line.contains(r#""{\"set\":"#) {
            counts.push(0);
        }
        let is_sync = ["fsync(", "fdatasync(", "sync_file_range(", "msync(", "sync(", "syncfs("];
        if is_sync.iter().any(|name| call.starts_with(name)) && wanted(call) {
            *counts.last_mut().expect("never empty") += 1;
        }
    }
    counts
}

#[cfg_attr(feature = "full", test)]
fn interop_reported_syncs_are_real_syncs() {
    let topology = Topology::default();
    let dir = temp();
    let transfer = |i: usize| {
        let from = i * 7919 % 3000 + 1;
        format!("({from}, {}, 1)", (from + if i.is_multiple_of(5) { 1500 } else { 1 }) % 3000 + 1)
    };
    let sizes = [1, 40, 1, 400, 3];
    let sets = sizes.iter().enumerate().map(|(n, size)| {
        let rows: Vec<String> = (0..*size).map(transfer).collect();
        set_text(n + 1, &topology, &rows)
    });
    let file = put(dir.path(), "sets.csv", &sets.collect::<String>());
    let trace = dir.path().join("trace");
    // No segment fills up here, so no server prepares further ones.
    let plain = bank(&["run", &file, "--json", "--in-flight", "8"]);
    let ran = Running::start(traced(&plain, &trace, &["-y", "-s", "16", "-e", CALLS])).finish();
    assert_eq!(ran.code, Some(0), "strace must be allowed to trace others: {}", ran.err);
    let real = eventually("the whole trace", || whole_trace(&trace));
    // Witnesses sync their files, and at first their directories, at a pace of their own.
    let paced = syncs_by_set(&real, |call| call.contains("/witness-") || call.starts_with("fsync("));
    let real = syncs_by_set(&real, |_| true);
    let reported: Vec<u64> =
        ran.sets().iter().map(|s| s["performance"]["syncs"].as_u64().expect("valid")).collect();
    assert_eq!(real.len(), sizes.len() + 1, "the line of every set is in the trace: {real:?}");
    // The first set cannot be separated from the start, and syncs after the last line belong to no
    // set.
    let real = &real[1..sizes.len()];
    for (set, (real, reported)) in real.iter().zip(&reported[1..]).enumerate() {
        // An idle server records its decided slot after a while. The runner reads the counters at
        // both ends of a set, so such a sync may fall between two sets and count for neither: at
        // most once for each server.
        // A witness syncs after its server has published the counters, so that may count for the
        // next set.
        let between = (real + paced[set]).checked_sub(*reported);
        let most = 9 + paced[set] + paced[set + 1];
        assert!(between.is_some_and(|n| n <= most), "set {}: {real} syncs, {reported} reported", set + 2);
    }
    assert!(reported[1] >= 40 * 2 / 8, "a majority syncs every batch: {reported:?}");
    // For a transfer across two shards, two or three servers of each sync the vote and later the
    // outcome. Each server may also record the decided slot of the previous set.
    assert!((8..=12 + 9 + paced[1] + paced[2]).contains(&reported[2]), "{reported:?}");
}

/// The cost of running one row at a time: a majority syncs every decision before anybody hears of
/// it (P1).
#[test]
fn no_decision_without_syncs() {
    let topology = Topology::default();
    let dir = temp();
    let rows: Vec<String> = (0..50).map(|i| format!("({}, {}, 1)", 2 * i + 1, 2 * i + 2)).collect();
    let file = put(dir.path(), "sets.csv", &set_text(1, &topology, &rows));
    let ran = run(&["run", &file, "--json", "--in-flight", "1"]).with_code(0);
    let syncs = ran.sets()[0]["performance"]["syncs"].as_u64().expect("valid");
    assert!(syncs >= 50 * 2, "{syncs}");
}
