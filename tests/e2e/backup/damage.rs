//! `bank backup`, `bank log` and `bank wal verify` on damaged directories and on older copies.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use serde_json::Value;

use super::*;
use crate::support::set_text;

const TOPOLOGY: Topology =
    Topology { clusters: 2, servers_per_cluster: 3, accounts: 4, initial_balance: 1000 };

/// Lets account 1 pay one unit this often to each of two accounts, one of them in the other shard.
/// Each transfer has a slot of its own.
fn pay(bank: &Path, times: usize) {
    let rows: Vec<String> = (0..times).flat_map(|_| ["(1, 2, 1)".into(), "(1, 3, 1)".into()]).collect();
    let file = put(bank.parent().expect("a parent"), "pay.csv", &set_text(1, &TOPOLOGY, &rows));
    let shape = ["--clusters", "2", "--accounts", "4", "--balance", "1000", "--in-flight", "1"];
    run(&[&["run", &file, "--json", "--data-dir", &text(bank)], &shape[..]].concat()).with_code(0);
}

/// Overwrites four bytes of each record in which a server has the value of a slot.
fn damage(server: &Path, slot: u64) {
    let dumped = run(&["wal", "dump", &text(server), "--json", "--slot", &slot.to_string()]).out;
    let records = dumped.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
    let segment =
        std::fs::File::options().write(true).open(server.join("wal-00000001.seg")).expect("a segment");
    for record in records.filter(|record| record["kind"] == "accept" || record["kind"] == "learn") {
        segment
            .write_all_at(b"\xde\xad\xbe\xef", record["offset"].as_u64().expect("an offset") + 56)
            .expect("a write");
    }
}

fn places(dir: &Path) -> [PathBuf; 3] {
    ["bank", "copy", "again"].map(|name| dir.join(name))
}

#[cfg_attr(feature = "full", test)]
fn a_copy_has_what_each_disk_of_a_cluster_has_lost() {
    let dir = temp();
    let [bank, copy, again] = places(dir.path());
    pay(&bank, 30);
    for (server, slot) in [("S1", 20), ("S2", 30), ("S3", 40)] {
        damage(&bank.join(server), slot);
    }
    let made = backup(&bank, &copy).with_code(0);
    assert_eq!(made.err.matches(": damaged:").count(), 3, "{}", made.err);
    restore(&copy, &again).with_code(0);
    assert!(serve(&again, &TOPOLOGY).into_values().eq([940, 1030, 1030, 1000]));

    // One disk alone cannot list everything, and says so.
    let listed = run(&["log", &text(&bank.join("S1")), "--json"]).with_code(1);
    assert!(listed.err.contains("the list ends with slot 19, because the log is damaged"), "{}", listed.err);
    assert!(
        listed.out.lines().last().is_some_and(|line| line.contains("\"missing_from\":20")),
        "{}",
        listed.out
    );
}

#[cfg_attr(feature = "full", test)]
fn a_copy_without_acknowledged_transfers_is_no_success() {
    let dir = temp();
    let [bank, copy, again] = places(dir.path());
    pay(&bank, 30);
    for server in ["S1", "S2", "S3"] {
        damage(&bank.join(server), 30);
    }
    let names_the_slots = |ran: Ran| {
        let err = ran.with_code(1).err;
        let parts =
            ["D1: a copy lacks slots 30 to ", "decided value of slot 30 intact", "D2: a copy lacks slots"];
        assert!(parts.iter().all(|part| err.contains(part)), "{err}");
    };
    names_the_slots(backup(&bank, &copy));
    assert!(!copy.exists());
    names_the_slots(run(&["backup", &text(&bank), "--to", &text(&copy), "--salvage"]));
    names_the_slots(restore(&copy, &again));
    assert!((941..1000).contains(&serve(&again, &TOPOLOGY)[&1]));
}

#[cfg_attr(feature = "full", test)]
fn directories_from_the_past_are_named() {
    let dir = temp();
    let [bank, copy, again] = places(dir.path());
    pay(&bank, 2);
    let old = dir.path().join("old");
    assert!(std::process::Command::new("cp").arg("-r").args([&bank, &old]).status().expect("cp").success());
    backup(&bank, &copy).with_code(0);
    let manifest: Value =
        serde_json::from_slice(&std::fs::read(copy.join("backup.json")).expect("a file")).expect("JSON");
    let id = manifest["content"]["cluster_id"].as_str().expect("an id");
    run(&["restore", &text(&copy), "--to", &text(&again), "--cluster-id", id]).with_code(0);
    let listed = run(&["log", &text(&again.join("S1"))]).with_code(0);
    assert!(listed.err.contains("the list reaches back only to slot"), "{}", listed.err);
    pay(&bank, 2);

    let dirs = [old.join("S1"), old.join("S2"), bank.join("S4"), bank.join("S5")].map(|dir| text(&dir));
    let to = text(&dir.path().join("past"));
    let past =
        run(&[&["backup", "--to", &to][..], &dirs.each_ref().map(String::as_str)].concat()).with_code(1);
    assert!(past.err.contains("D2: a copy lacks") && past.err.contains("damaged, or stale"), "{}", past.err);

    std::fs::remove_dir_all(bank.join("S3")).expect("the old one");
    std::fs::rename(again.join("S3"), bank.join("S3")).expect("the restored one");
    let mixed = backup(&bank, &dir.path().join("mixed")).with_code(1).err;
    assert!(mixed.contains("S3") && mixed.contains("contradict each other"), "{mixed}");
    let verified = run(&["wal", "verify", &text(&bank)]).with_code(1).out;
    assert!(verified.ends_with(&mixed), "{verified}");
}
