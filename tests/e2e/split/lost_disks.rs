//! `bank recover` after either side of a split has lost all its disks.

use super::Growing;
use crate::support::local::Stops;
use crate::support::processes::Processes;
use crate::support::{put, run};

/// Seven accounts pay 1 each to `a/EUR`, unless they have done so under this key.
fn pay(place: &str, key: &str) {
    for name in 'b'..='h' {
        run(&["client", place, "transfer", &format!("{name}/EUR"), "a/EUR", "1", "key", key]).with_code(0);
    }
}

#[cfg_attr(feature = "full", test)]
fn each_side_of_a_cut_comes_back_from_the_other() {
    let grown = Growing::start(Processes::builder().servers(1));
    let beside = |name: &str| grown.local.dir.path().join(name).display().to_string();
    for name in 'a'..='h' {
        grown.says(&format!("client open {name}/EUR limit 9"), 0, "");
    }
    let hashes = put(grown.local.dir.path(), "audit.txt", &grown.run("audit", &[]).with_code(0).out);
    let backup = beside("backup");
    run(&["backup", "--config", &grown.local.place, "--to", &backup]).with_code(0);
    grown.says("add C2", 0, "Added C2");
    grown.stop_and_start();
    pay(&grown.local.place, "before");
    grown.run("split", &["C1", "C2", "--yes"]).with_code(0);
    pay(&grown.local.place, "after");
    grown.run("down", &[]).with_code(0);
    run(&["audit", "--dirs", &grown.local.place, "--since", &hashes]).with_code(0);

    for (survivor, lost) in [("S1", "D2"), ("S2", "D1")] {
        let left = grown.file(survivor);
        let to = beside(survivor);
        let report = run(&["recover", "--config", &grown.local.place, &left, &backup, "--to", &to, "--yes"])
            .with_code(0)
            .out;
        assert!(report.contains(&format!("extended: {lost}")), "{report}");
        let _stops = Stops(to.clone());
        run(&["up", &to]).with_code(0);
        pay(&to, "before");
        pay(&to, "after");
        assert_eq!(run(&["client", &to, "balance", "a/EUR"]).with_code(0).out.trim(), "14");
        run(&["audit", &to, "--since", &hashes]).with_code(0);
    }
}
