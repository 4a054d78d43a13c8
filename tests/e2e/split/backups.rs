//! One backup directory from before a split until after it, and the banks that are restored from
//! it.

use super::*;

#[cfg_attr(feature = "full", test)]
fn a_backup_follows_a_bank_through_its_split() {
    let bank = Growing::start(Processes::builder().servers(1));
    let [copy, plain, again, before] = ["copy", "plain", "again", "before"]
        .map(|name| bank.local.dir.path().join(name).display().to_string());
    let _stops = [&again, &before].map(|place| Stops(place.clone()));
    let fetch = |config: &str| run(&["backup", "--config", config, "--to", &copy]);
    for name in 'a'..='h' {
        bank.says(&format!("client open {name}/EUR limit 9"), 0, "");
    }
    bank.says("add C2", 0, "Added C2");
    let made = fetch(&bank.local.place).with_code(0);
    assert!(
        !made.out.contains("D2:") && !made.err.contains("S2"),
        "C2 is down, but does not count: {made:?}"
    );
    run(&["restore", &copy, "--to", &before]).with_code(0);

    bank.stop_and_start();
    bank.says("split C1 C2 --yes", 0, "The split is complete");
    let made = fetch(&bank.local.place).with_code(0).out;
    assert!(made.contains("D2:") && made.contains("8 named accounts"), "{made}");
    bank.run("down", &[]).with_code(0);
    assert!(
        run(&["backup", &bank.file("S1"), "--to", &plain])
            .with_code(1)
            .err
            .contains("D2: this added cluster has joined")
    );

    run(&["restore", &copy, "--to", &again]).with_code(0);
    for command in ["up", "audit", "down"] {
        run(&[command, &again]).with_code(0);
    }

    // The cluster of this split knows nothing of the restore.
    run(&["up", &before]).with_code(0);
    run(&["split", &before, "C1", "C2", "--yes"]).with_code(0);
    run(&["backup", &before, "--to", &plain]).with_code(0);
}
