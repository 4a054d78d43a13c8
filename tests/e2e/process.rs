//! `bank node`: nine processes that share nothing, driven by `bank run --config`.

use std::path::Path;

use shardpaxosbank::internal::admin::status::ServerRole;

use crate::support::processes::Processes;
use crate::support::{
    LIMIT, Running, assert_as_model, bank, data, eventually, load, model_of, put, run, set_text, temp,
};

#[cfg_attr(feature = "full", test)]
fn nine_processes_run_set_files() {
    let all = Processes::builder().clusters(3).accounts(3000).balance(10).start();
    let topology = all.topology();
    let mut together = shardpaxosbank::internal::set_file::SetFile::default();
    let mut sets = Vec::new();
    let dir = temp();
    let dies = put(dir.path(), "dies.csv", "CF (700, 2700, 8); (2700); CF (700, 1700, 3); (1700)");
    // Runs all files on the same bank, with failures and recoveries.
    for path in [data("failures.csv"), data("cross.csv"), dies.into()] {
        sets.extend(all.run(&path.display().to_string()).with_code(0).sets());
        together.sets.extend(load(&path, &topology).sets);
    }
    assert_as_model("three files", &sets, &model_of(&together, &topology, false), &topology);
}

/// Kills a leader twice while rows run, and restarts the same server from its disk each time. All
/// outcomes must agree with the model: nothing is lost, and nothing happens twice.
#[cfg_attr(feature = "full", test)]
fn a_leader_is_killed_under_load_and_comes_back() {
    let mut all = Processes::builder().clusters(3).start();
    let topology = all.topology();
    let rows = |n: u64| -> Vec<String> {
        let row =
            |i: u64| format!("({}, {}, {})", (i * 7 + n) % 30 + 1, (i * 11 + n + i / 30) % 30 + 1, i % 7 + 1);
        (0..40).map(row).collect()
    };
    let text: String = (1..=40).map(|n| set_text(n, &topology, &rows(n as u64))).collect();
    let file = put(all.dir.path(), "load.csv", &text);
    let mut command = bank(&["run", &file, "--config", &all.path, "--json"]);
    command.env("RUST_LOG", "error");
    let mut driver = Running::start(command);
    let mut lines = vec![driver.line().expect("a set has run")];
    for cluster in [1..=3, 7..=9] {
        let leader = all.leader(cluster.clone());
        lines.push(driver.line().expect("a set has run"));
        all.kill(leader);
        let survivors = cluster.clone().filter(|s| *s != leader);
        eventually("another leader", || {
            survivors.clone().find(|s| all.status(*s).is_some_and(|status| status.role == ServerRole::Leader))
        });
        lines.extend([driver.line().expect("a set has run"), driver.line().expect("a set has run")]);
        all.launch(leader);
        all.listens(leader);
    }
    let ran = driver.finish().with_code(0);
    let told: Vec<serde_json::Value> = lines.iter().map(|l| crate::support::set_object(l)).collect();
    assert!(ran.out.lines().count() > 0, "the load ended before the last server was back");
    let sets = [told, ran.sets()].concat();
    let parsed = load(Path::new(&file), &topology);
    let expected = model_of(&parsed, &topology, false);
    for (i, set) in sets.iter().enumerate() {
        let short = crate::support::as_expected(set, &topology);
        assert_eq!(short["results"], expected[i]["results"], "set {}", i + 1);
    }
    all.audit();
}

/// A server that lost its directory returns with a new one. It catches up, does not vote until the
/// others have readmitted it, and then counts towards the majority, so that the cluster can spare
/// another server. A further restart does not change that.
#[cfg_attr(feature = "full", test)]
fn a_server_that_lost_its_disk_is_let_in_again() {
    let mut all = Processes::builder().clusters(3).start();
    let rows: Vec<String> = (1..=30).map(|n| format!("({n}, {}, 1)", n % 30 + 1)).collect();
    let file = put(all.dir.path(), "some.csv", &set_text(1, &all.topology(), &rows));
    all.run(&file).with_code(0);
    all.kill(2);
    std::fs::remove_dir_all(all.dir.path().join("S2")).expect("its directory");
    all.run(&file).with_code(0);
    all.launch_with(2, "--rejoin");
    all.listens(2);
    let votes = |all: &Processes| {
        all.status(2).is_some_and(|status| status.role != ServerRole::Learner && status.applied.0 > 0)
    };
    eventually("it is let in", || votes(&all).then_some(()));
    for again in [false, true] {
        if again {
            all.kill(2);
            all.launch_with(2, "--rejoin");
            all.listens(2);
            all.audit();
            assert!(votes(&all), "once is enough");
        }
        let other = if again { 1 } else { 3 };
        all.kill(other);
        eventually("the others elect somebody", || {
            let ran = all.run(&file).with_code(0);
            (!ran.sets()[0]["results"].to_string().contains("no-quorum")).then_some(())
        });
        all.launch(other);
        all.listens(other);
        all.audit();
    }
    let verified = run(&["wal", "verify", &all.dir.path().join("S2").display().to_string()]);
    assert!(verified.out.contains("sound"), "{verified:?}");
}

/// Without a majority, two of three clusters cannot decide anything, and every row reports that
/// within seconds.
#[cfg_attr(feature = "full", test)]
fn missing_servers_are_no_quorum_and_no_hang() {
    let mut all = Processes::builder().clusters(3).start();
    // C1 is complete, C2 has one server, and C3 has two and continues.
    let up = [1, 2, 3, 4, 7, 9];
    for server in [5, 6, 8] {
        all.kill(server);
    }
    let topology = all.topology();
    let rows = ["(1, 2, 1)", "(11, 12, 1)", "(1, 11, 1)", "(21, 1, 1)", "(11)", "(21)", "(12, 22, 1)"];
    let file = put(all.dir.path(), "some.csv", &set_text(1, &topology, &rows.map(String::from)));
    let started = std::time::Instant::now();
    let ran = all.run(&file).with_code(0);
    let took = started.elapsed();
    assert!(took < LIMIT / 4, "{took:?}");
    let set = &ran.sets()[0];
    let results = set["results"].as_array().expect("valid under the schema");
    let outcome = |row: &serde_json::Value| row.get("reason").unwrap_or(&row["outcome"]).clone();
    let outcomes: Vec<serde_json::Value> = results.iter().map(outcome).collect();
    let no = "no-quorum";
    assert_eq!(outcomes, ["committed", no, no, "committed", no, "ok", no]);
    assert_eq!(set["modified"]["22"], serde_json::json!({"S7": 100, "S8": null, "S9": 100}));

    // No server is running.
    for server in up {
        all.kill(server);
    }
    let ran = all.run(&file).with_code(2);
    assert!(ran.err.contains("no server answers"), "{ran:?}");

    // All servers are running.
    for s in 1..=9 {
        all.launch(s);
    }
    for s in 1..=9 {
        all.listens(s);
    }
    all.begins();
    all.audit();
}

/// A running server with a different configuration is reported once, with the reason, before any
/// row runs.
#[test]
fn a_configuration_that_does_not_fit_is_refused_by_name() {
    let all = Processes::builder().clusters(3).without_admin().start();
    let file = put(all.dir.path(), "one.csv", &set_text(1, &all.topology(), &["(1, 2, 1)".into()]));
    let text = std::fs::read_to_string(&all.path).expect("the configuration");
    for (from, to, part) in [
        ("0d0e0f", "0d0e00", "000102030405060708090a0b0c0d0e00"),
        ("accounts = 30", "accounts = 31", "accounts: 31"),
        ("initial_balance = 100", "initial_balance = 10", "initial_balance: 10"),
        ("", "", "allow_admin"),
    ] {
        let config = put(all.dir.path(), "other.toml", &text.replacen(from, to, 1));
        let ran = run(&["run", &file, "--config", &config, "--json"]);
        assert_eq!((ran.code, ran.out.as_str()), (Some(2), ""), "{ran:?}");
        assert_eq!(ran.err.lines().count(), 1, "one line, not\n{}", ran.err);
        assert!(ran.err.contains(part) && ran.err.contains("S1"), "no {part:?} in {}", ran.err);
    }
}

/// A run that ends while a server is cut off must not affect the next one.
#[cfg_attr(feature = "full", test)]
fn a_server_that_was_left_failed_is_back_in_the_next_run() {
    let all = Processes::builder().clusters(3).start();
    let rows = ["(1, 2, 1)", "F(S1)", "F(S5)", "(1, 12, 1)"].map(String::from);
    let file = put(all.dir.path(), "failed.csv", &set_text(1, &all.topology(), &rows));
    all.run(&file).with_code(0);
    all.audit();
}

/// SIGTERM and SIGINT stop a server in an orderly way, and at once.
#[test]
fn a_server_stops_when_it_is_told_to() {
    let mut all = Processes::builder().clusters(3).prepare();
    all.launch_all(&[1]);
    let running = all.running[0].take().expect("it runs");
    running.interrupt();
    let ran = running.finish();
    assert_eq!(ran.code, Some(0), "{ran:?}");
}
