//! One server whose disk is far slower than those of its peers (P6).

use super::*;
use crate::slow_disk::with_syncs_of;

#[cfg_attr(feature = "full", test)]
fn a_sick_follower_is_not_ready_until_its_disk_recovers_or_its_cluster_needs_it() {
    let mut bank = Watched::start(1, "");
    let switch = bank.all.dir.path().join("switch");
    bank.all.kill(3);
    let mut command = with_syncs_of(700, bank.all.command(3, "--format"));
    command.env("SYNC_SWITCH", &switch);
    bank.all.launch_as(3, command);
    bank.is_well();
    let fall_sick = |bank: &Watched| {
        fs::write(&switch, "").expect("a file");
        bank.answers(1, "TRANSFER 1 2 1", "+OK");
        bank.readyz_says(3, 503, "disk-slow: its disk takes ");
    };

    fall_sick(&bank);
    bank.status_says(1, "S3: disk-slow");
    assert_eq!(bank.metric(3, r#"by="S3""#), 1.0);
    assert!(bank.metric(3, "election_timeout_seconds") >= 8.0);
    eventually("a round trip", || (bank.metric(1, r#"peer="S2""#) > 0.0).then_some(()));

    bank.record_when(3, r#"kind="disk-slow""#, 0.0).fires("BankServerNotReady", r#"server="S3""#);

    fs::remove_file(&switch).expect("a file");
    bank.readyz_says(3, 200, "ok");

    fall_sick(&bank);
    bank.all.kill(2);
    bank.readyz_says(3, 200, "ok");
    bank.status_says(1, "needs it for a majority of fast servers");
    bank.status_says(1, "as S3 is slow");
}
