//! The alerts on the ages of the last backup and of a followed one.

use super::*;

const SERIES: &str = "shardpaxosbank_backup_timestamp_seconds";

/// Lets an hour and a quarter pass.
fn later(recording: Recording) -> Recording {
    (0..4).fold(recording.only(SERIES), |recording, _| recording.goes_on())
}

#[test]
fn a_bank_without_a_recent_backup_is_noticed() {
    let mut bank = Watched::start(1, "");
    later(Recording::of(&bank)).fires("BankBackupOld", "");
    let copy = bank.all.dir.path().join("copy").display().to_string();
    // The other servers suffice.
    bank.all.kill(3);
    run(&["backup", "--config", &bank.all.path, "--to", &copy]).with_code(0);
    bank.all.kill(2);
    bank.all.kill(1);
    bank.all.launch_all(&[1, 3]);
    // A recording counts times from its scrape, so `record_when` would see no positive value.
    eventually("the time of the backup", || (bank.metric(1, SERIES) > 0.0).then_some(()));
    let recording = later(Recording::of(&bank));
    recording.spares(r#"alertname="BankBackupOld""#);
    later(later(recording)).fires("BankBackupOld", "");
}

#[test]
fn a_followed_backup_that_stands_still_is_noticed_after_a_restart() {
    const FOLLOWED: &str = "followed_backup_timestamp_seconds";
    let mut bank = Watched::start(1, "");
    Recording::of(&bank).only(FOLLOWED).spares(r#"alertname="BankFollowedBackupOld""#);

    let copy = bank.all.dir.path().join("copy").display().to_string();
    let mut follower = Running::start(crate::support::bank(&[
        "backup",
        "--config",
        &bank.all.path,
        "--to",
        &copy,
        "--follow",
    ]));
    let is_stored = || {
        fs::read_dir(bank.all.place(1))
            .expect("a directory")
            .flatten()
            .any(|file| file.file_name().to_string_lossy().starts_with("followed-"))
    };
    eventually("the time of the followed backup", || is_stored().then_some(()));
    follower.kill();

    for server in 1..=3 {
        bank.all.kill(server);
    }
    bank.all.launch_all(&[1, 2, 3]);
    eventually("the stored time", || (bank.metric(1, FOLLOWED) > 0.0).then_some(()));
    Recording::of(&bank).only(FOLLOWED).fires("BankFollowedBackupOld", "");
}

#[test]
fn a_follower_that_never_gets_going_is_noticed() {
    const FOLLOWED: &str = "followed_backup_timestamp_seconds";
    let bank = Watched::start(1, "");
    let copy = put(bank.all.dir.path(), "file", "no directory") + "/copy";
    let command = crate::support::bank(&["backup", "--config", &bank.all.path, "--to", &copy, "--follow"]);
    let mut follower = Running::start(command);

    eventually("a report", || (bank.metric(1, FOLLOWED) > 0.0).then_some(()));
    Recording::of(&bank).only(FOLLOWED).fires("BankFollowedBackupOld", "");
    Recording::of(&bank).only(FOLLOWED).with(FOLLOWED, 5.0 * 3600.0).fires("BankFollowedBackupOld", "");
    assert!(!follower.has_ended());
}
