//! Backups, restores, recoveries and audits of a bank whose servers have changed (M5).

use std::fs;

use super::followed::{request, stamp};
use super::*;
use crate::support::local::Stops;

fn resize(bank: &str, servers: &str) {
    run(&["resize", bank, "C1", "--servers", servers, "--yes"]).with_code(0);
}

/// Returns the names of the servers' directories in `bank`.
fn servers_in(bank: &str) -> Vec<u64> {
    crate::support::numbered(bank.as_ref(), "S", "")
}

/// Starts a new bank, checks the balance of `ann/EUR` and the books, and stops it.
fn assert_serves(bank: &str, balance: &str) {
    let _stops = Stops(bank.into());
    run(&["up", bank]).with_code(0);
    assert_eq!(request(bank, "balance ann/EUR"), balance);
    stamp(bank, "deposit ann/EUR 1 key afterwards");
    run(&["audit", bank]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn a_follower_with_the_first_configuration_outlives_the_first_server() {
    let local = Processes::builder().clusters(1).servers(1).up();
    let bank = &local.place;
    let first_config =
        put(local.dir.path(), "first.toml", &fs::read_to_string(&local.config).expect("a file"));
    let copy = local.dir.path().join("copy");
    stamp(bank, "open ann/EUR");
    let mut follower = following(follow_command(&first_config, &copy, &[]));

    resize(bank, "3");
    await_stamp(&copy, stamp(bank, "deposit ann/EUR 1 key three"));
    run(&["audit", &first_config]).with_code(0);
    run(&["replace", bank, "S1"]).with_code(0);
    let swapped = stamp(bank, "deposit ann/EUR 2 key swapped");
    await_stamp(&copy, swapped);
    follower.kill();

    // The image is from before both changes.
    let [kept, uniform] = ["kept", "uniform"].map(|name| text(&local.dir.path().join(name)));
    run(&["restore", &text(&copy), "--to", &kept, "--until", &swapped.to_string()]).with_code(0);
    assert_eq!(servers_in(&kept), [2, 3, 4]);

    // Only the backup knows a server that is left.
    let mut follower = following(follow_command(&first_config, &copy, &[]));
    resize(bank, "1");
    await_stamp(&copy, stamp(bank, "deposit ann/EUR 4 key alone"));
    follower.kill();
    fetch(&first_config, &copy).with_code(0);
    local.run("down", &[]).with_code(0);

    assert_serves(&kept, "3");
    run(&["restore", &text(&copy), "--to", &uniform, "--servers", "1"]).with_code(0);
    assert_eq!(servers_in(&uniform), [1]);
    assert_serves(&uniform, "7");
}

#[cfg_attr(feature = "full", test)]
fn the_directory_of_the_founder_no_longer_passes_for_its_cluster() {
    let local = Processes::builder().clusters(2).servers(1).tls("required").up();
    let bank = &local.place;
    let first_config = put(bank.as_ref(), "first.toml", &fs::read_to_string(&local.config).expect("a file"));
    stamp(bank, "open ann/EUR");
    resize(bank, "3");
    stamp(bank, "deposit ann/EUR 5 key three");
    local.run("down", &[]).with_code(0);

    let [s1, s2] = [1, 2].map(|server| format!("{bank}/S{server}"));
    let [copy, restored, recovered] =
        ["copy", "restored", "recovered"].map(|name| text(&local.dir.path().join(name)));
    let refused = run(&["backup", &s1, &s2, "--to", &copy]).with_code(1);
    assert!(refused.err.contains("D1: 1 of 3 voting servers"), "M5: {refused:?}");
    let doubted = run(&["audit", "--dirs", &s1, &s2]).with_code(1);
    assert!(doubted.out.contains("a majority of S1, S3, S4"), "M5: {doubted:?}");
    run(&["audit", "--dirs", bank]).with_code(0);

    backup(bank.as_ref(), copy.as_ref()).with_code(0);
    run(&["restore", &copy, "--to", &restored, "--new-authority"]).with_code(0);
    assert_eq!(servers_in(&restored), [1, 2, 3, 4]);
    assert_serves(&restored, "5");

    let report =
        run(&["recover", "--config", &first_config, &s1, &s2, "--to", &recovered, "--yes"]).with_code(0).out;
    assert!(
        report.contains("D1: reaches slot") && report.contains("S3, S4 may have later slots"),
        "M5: {report}"
    );
    assert_eq!(servers_in(&recovered), [1, 2, 3, 4]);
    run(&["up", &recovered]).with_code(0);
    let _stops = Stops(recovered.clone());
    run(&["audit", &recovered]).with_code(0);
}
