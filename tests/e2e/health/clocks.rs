//! Servers whose wall clocks are wrong, by means of libfaketime.

use std::fs;
use std::process::Command;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use shardpaxosbank::ledger::Stamp;

use super::{Recording, Watched};
use crate::support::processes::{Guest, name_in};
use crate::support::{put, run};

const HOUR: u64 = 3600;

/// Lets a program see a wall clock that is off by `error`, such as `-15m`.
pub fn with_clock(error: &str, mut command: Command) -> Command {
    command.env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1");
    command.env("FAKETIME", error).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    command
}

fn ahead(command: Command) -> Command {
    with_clock("+5h", command)
}

fn hours_ahead(seconds: u64) -> u64 {
    (seconds + HOUR / 2 - UNIX_EPOCH.elapsed().expect("a date").as_secs()) / HOUR
}

impl Watched {
    /// Stops a server in good order, so that libfaketime removes its shared memory.
    fn restart_with_clock(&mut self, server: usize, clock: fn(Command) -> Command) {
        self.all.stop(server);
        self.all.launch_as(server, clock(self.all.command(server, "--format")));
        self.all.listens(server);
    }

    /// Waits until no server reports anything about the offset, and expects no alert then.
    fn spares_clock_offset(&self) {
        let is_calm = |now: &Recording| {
            let kinds = [r#"kind="clock-offset""#, r#"kind="offsets-differ""#];
            (1..=6).all(|server| kinds.iter().all(|kind| now.metric(server, kind) == 0.0))
        };
        let recording = Recording::default().scrape_when(self, "no warning", is_calm);
        recording.goes_on().spares(r#"alertname="BankClockOffset""#);
    }

    /// By how many hours the stamp of a new transaction in D1 is ahead.
    fn error_of_stamps(&self, currency: &str) -> u64 {
        let open = format!("OPEN {}", name_in(&self.all, 1).replace("EUR", currency));
        self.answers(4, &open, "1");
        let stamp: Stamp = Guest::of(&self.all, 4).ask(&open).parse().expect("a stamp");
        hours_ahead(stamp.unix_time().as_secs())
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_wrong_clock_is_named_and_so_is_a_cluster_of_them() {
    let date = ahead(Command::new("date")).arg("+%s").output().expect("date runs").stdout;
    let date = String::from_utf8_lossy(&date).trim().parse().expect("seconds");
    assert_eq!(
        hours_ahead(date),
        5,
        "this test needs the package libfaketime; `make test-interop` installs it"
    );
    let mut bank = Watched::start(2, "");

    bank.restart_with_clock(2, ahead);
    let remedy = "synchronise the clocks with NTP";
    bank.status_says(
        0,
        &format!("are up Warning at S2: its clock is 5 h ahead of S1, S3, S4, S5 and S6; {remedy}"),
    );
    let recording = bank.record_when(2, r#"kind="clock-differs""#, 0.0);
    recording.fires("BankClockDiffers", r#"server="S2""#);
    recording.spares(r#"alertname=~"BankClockDiffers|BankClusterClocksWrong",server!="S2""#);
    bank.record_when(1, r#"between="servers""#, (4 * HOUR) as f64);
    assert_eq!(bank.error_of_stamps("EUR"), 0, "L4: one clock dates nothing");

    for server in [1, 3] {
        bank.restart_with_clock(server, ahead);
    }
    bank.status_says(0, "Warning at S1, S2 and S3: its clock is 5 h ahead of S4, S5 and S6;");
    let recording = Recording::of(&bank);
    recording.fires("BankClusterClocksWrong", r#"shard="D1""#);
    recording.spares(r#"alertname="BankClusterClocksWrong",shard="D2""#);
    bank.record_when(4, r#"between="clusters""#, (4 * HOUR) as f64);
    assert_eq!(bank.error_of_stamps("USD"), 5);

    bank.all.agree();
    let listed: Value =
        serde_json::from_str(&run(&["status", "--json", "--config", &bank.all.path]).out).expect("JSON");
    assert_eq!(listed[0]["named"], json!({"accounts": 2, "keys": 0, "reservations": 0}));
    assert!(listed[3]["clock_difference_s"]["clusters"].as_f64() > Some((4 * HOUR) as f64), "{listed}");
    assert_eq!(bank.metric(1, "named_accounts"), 2.0);

    for server in 1..=3 {
        bank.restart_with_clock(server, |command| command);
    }
    bank.status_says(1, "S1, S2 and S3: new stamps are 5 h ahead of the clocks");
    bank.status_says(1, "│ C1 ┆ 2 ┆ 0 ┆ 0 ┆");
}

#[cfg_attr(feature = "full", test)]
fn interop_clocks_beyond_the_offset_raise_an_alert_until_they_are_synchronised() {
    let mut bank = Watched::start(2, "max_clock_offset_ms = 5\n");
    for server in 1..=3 {
        bank.restart_with_clock(server, |command| with_clock("+0.200", command));
    }
    bank.answers(4, &format!("OPEN {}", name_in(&bank.all, 2)), "1");

    bank.status_says(0, "its clock is behind S1, S2 and S3 by more than max_clock_offset_ms (5)");
    let recording = bank.record_when(4, r#"kind="clock-offset""#, 0.0);
    recording.fires("BankClockOffset", r#"server="S4",kind="clock-offset""#);
    recording.spares(r#"alertname="BankWarning",kind="clock-offset""#);

    for server in 1..=3 {
        bank.restart_with_clock(server, |command| command);
    }
    bank.spares_clock_offset();
}

#[cfg_attr(feature = "full", test)]
fn a_cluster_without_the_offset_of_the_others_raises_an_alert_until_it_has_it() {
    let mut bank = Watched::new(2, "max_clock_offset_ms = 5\n");
    let text = fs::read_to_string(&bank.all.path).expect("the configuration");
    let lacking = put(bank.all.dir.path(), "C2.toml", &text.replace("max_clock", "# max_clock"));
    bank.all.launch_all(&[1, 2, 3]);
    let usual = std::mem::replace(&mut bank.all.path, lacking);
    bank.all.launch_all(&[4, 5, 6]);
    bank.all.path = usual;
    bank.all.found();

    bank.status_says(0, "Warning at S1, S2 and S3: max_clock_offset_ms is 5 here, and 0 at S4, S5 and S6");
    bank.status_says(0, "Warning at S4, S5 and S6: max_clock_offset_ms is 0 here, and 5 at S1, S2 and S3");
    let recording = bank.record_when(4, r#"kind="offsets-differ""#, 0.0);
    recording.fires("BankClockOffset", r#"server="S4",kind="offsets-differ""#);

    for server in 4..=6 {
        bank.restart_with(server, &[]);
    }
    bank.spares_clock_offset();
}
