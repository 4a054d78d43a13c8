//! Disks that are full, slow, damaged or replaced.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{Recording, Watched};
use crate::support::processes::Guest;
use crate::support::programs::traced;
use crate::support::{eventually, numbered};

const S3: &str = r#"server="S3""#;
const FIRST_SEGMENT: &str = "wal-00000001.seg";

/// Restarts a server under strace, which tampers with its calls on one file.
pub(super) fn tamper(bank: &mut Watched, server: usize, file: &str, injection: &str) {
    bank.all.kill(server);
    let file = bank.all.place(server).join(file);
    let trace = bank.all.dir.path().join(format!("trace-{server}"));
    let options = ["-P", &file.display().to_string(), "-e", &format!("inject={injection}")];
    let command = traced(&bank.all.command(server, "--format"), &trace, &options);
    bank.all.launch_as(server, command);
    bank.all.listens(server);
}

/// Moves money back and forth, with many transfers in each slot.
fn pay(bank: &Watched, times: usize) {
    let mut guest = Guest::of(&bank.all, 1);
    guest.send(&vec!["TRANSFER 1 2 1\r\nTRANSFER 2 1 1"; times].join("\r\n"));
    for _ in 0..2 * times {
        guest.reply();
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_full_disk_is_a_fault_and_one_that_fills_up_a_warning() {
    let mut bank = Watched::start(1, "");
    let system = rustix::fs::statvfs(bank.all.dir.path()).expect("a file system");
    let size = (system.f_blocks * system.f_frsize) as f64;
    assert_eq!(bank.metric(3, "disk_size_bytes"), size);
    assert!((1.0..size).contains(&bank.metric(3, "disk_free_bytes")));
    let recording = Recording::of(&bank);
    recording.clone().with("disk_free_bytes", 0.09 * size).fires("BankDiskNearlyFull", S3);
    recording.with("disk_free_bytes", 0.11 * size).spares(r#"alertname=~"BankDisk(Nearly)?Full""#);

    tamper(&mut bank, 3, "wal-00000002.seg.new", "pwrite64:error=ENOSPC");
    eventually("a full disk", || (pay(&bank, 100), (bank.metric(3, "disk_full") == 1.0).then_some(())).1);
    bank.status_says(1, "Fault at S3: the disk is full");
    bank.readyz_says(3, 200, "ok");
    bank.record_when(3, "disk_full", 0.0).fires("BankDiskFull", S3);
}

#[cfg_attr(feature = "full", test)]
fn interop_a_slow_disk_is_reported() {
    let mut bank = Watched::start(1, "");
    tamper(&mut bank, 3, FIRST_SEGMENT, "fdatasync:delay_enter=200ms");
    let before = Recording::default().scrape(&bank);
    // A promise also syncs other files, which are quick. So the first sync may not show the delay.
    let seconds = || bank.metric(3, "sync_duration_seconds_sum");
    let earlier = seconds();
    eventually("several syncs", || (pay(&bank, 1), (seconds() > earlier + 1.0).then_some(())).1);
    before.scrape(&bank).goes_on().fires("BankDiskSlow", S3);
}

#[cfg_attr(feature = "full", test)]
fn interop_a_disk_that_hangs_stalls_its_server() {
    let mut bank = Watched::start(1, "");
    // The first syncs belong to the start.
    tamper(&mut bank, 3, FIRST_SEGMENT, "fdatasync:delay_enter=8s:when=4+");
    let recording = eventually("a stall", || {
        let recording = Recording::default().scrape(&bank);
        let age = recording.metric(3, "last_turn_age_seconds");
        if age < 1.0 {
            pay(&bank, 1);
        }
        (5.0 < age && age < 6.5).then(|| recording.goes_on())
    });
    recording.fires("BankServerStalled", S3).fires("BankServerNotReady", S3);
}

#[cfg_attr(feature = "full", test)]
fn damage_that_is_found_at_the_start_is_reported() {
    let mut bank = Watched::start(1, "");
    for _ in 0..20 {
        pay(&bank, 1);
    }
    bank.all.agree();
    bank.all.kill(3);
    let segment = File::options().write(true).open(bank.all.place(3).join(FIRST_SEGMENT)).expect("a log");
    segment.write_all_at(b"harm", 4096 + 8).expect("room");
    bank.all.launch(3);
    bank.all.listens(3);
    Recording::of(&bank).fires("BankDataDamaged", S3).spares(r#"alertname="BankDataDamaged",server!="S3""#);
}

#[cfg_attr(feature = "full", test)]
fn a_replaced_disk_has_a_short_history_which_is_no_fault() {
    let mut bank = Watched::start(1, "[keep]\nsnapshot_mib = 1\naudit_mib = 0");
    let is_truncated = |server| numbered(&bank.all.place(server), "wal-", ".seg")[0] > 1;
    eventually("the first slots are gone", || {
        (pay(&bank, 2000), (is_truncated(1) && is_truncated(2)).then_some(())).1
    });
    bank.all.kill(3);
    fs::remove_dir_all(bank.all.place(3)).expect("it can be removed");
    bank.all.launch_with(3, "--rejoin");
    let note =
        "S3: its log continues from a snapshot, so `bank log` and HISTORY lack transactions up to slot";
    bank.status_says(0, note);
    bank.restart_with(3, &[]);
    bank.status_says(0, note);
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).expect("it can be copied");
    }
}

/// Copies of a bank's directories go another way, and one of them comes back.
#[cfg_attr(feature = "full", test)]
fn a_server_with_another_state_is_reported_by_those_that_remain() {
    let mut bank = Watched::start(1, "");
    bank.answers(1, "TRANSFER 1 2 1", "+OK");
    bank.all.agree();
    for server in 1..=3 {
        bank.all.kill(server);
    }
    let twin = Watched::new(1, "");
    for server in 1..=3 {
        copy_dir(&bank.all.place(server), &twin.all.place(server));
    }
    let mut bank = bank.started();
    let mut twin = twin.started();
    bank.answers(1, "TRANSFER 3 4 1", "+OK");
    twin.answers(1, "TRANSFER 5 6 1", "+OK");
    // No disk may be behind the one that it replaces.
    bank.all.kill(3);
    for _ in 0..10 {
        pay(&twin, 1);
    }
    twin.all.agree();
    for server in 1..=3 {
        twin.all.kill(server);
    }
    for _ in 0..20 {
        pay(&bank, 1);
    }
    fs::remove_dir_all(bank.all.place(3)).expect("it can be removed");
    copy_dir(&twin.all.place(3), &bank.all.place(3));
    bank.all.launch(3);
    let has_counted = || (1..=2).any(|server| bank.metric(server, "digest_mismatches") > 0.0);
    eventually("a comparison", || (pay(&bank, 1), has_counted().then_some(())).1);
    Recording::of(&bank).fires("BankStatesDiffer", r#"shard="D1""#);
    bank.status_says(1, "S3");
}
