//! The alert on the age of the last backup.

use super::*;

const SERIES: &str = "backup_timestamp_seconds";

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
