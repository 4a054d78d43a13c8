//! `bank run --json` on set files: every outcome and every balance is the same as if the rows ran
//! one by one.

mod contacts;
mod course;
mod failures;
mod locks;
mod output;
mod partition;
mod reports;
mod reshard;
mod stories;
mod tour;
mod unknown;
mod warnings;

use serde_json::json;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::parse;
use shardpaxosbank::internal::sim::workload::{SetFileOptions, random_set_file};

use crate::support::{
    Running, agreed_balances, assert_as_model, audit, audit_set, bank, data, load, model_of, put, run, temp,
    typed,
};

fn as_the_file_beside_it_says(name: &str) {
    let path = data(name);
    let mut command = bank(&["run", &path.display().to_string(), "--json"]);
    let temporary = temp();
    command.env("TMPDIR", temporary.path());
    let ran = Running::start(command).finish().with_code(0);
    let expected = std::fs::read_to_string(path.with_extension("expected.json")).expect(name);
    let expected = serde_json::from_str(&expected).expect(name);
    assert_as_model(name, &ran.sets(), &expected, &Topology::default());
    let warned = usize::from(["abort-reasons.csv", "payroll.csv"].contains(&name));
    assert_eq!(ran.err.lines().filter(|l| l.starts_with("warning: ")).count(), warned, "{}", ran.err);
    assert_eq!(ran.err.contains("keep their balances"), name == "shape-header.csv", "{}", ran.err);
    let is_remark = |line: &&str| line.starts_with("warning: ") || line.contains("keep their balances");
    let rest: Vec<&str> = ran.err.lines().filter(|line| !is_remark(line)).collect();
    assert_eq!(rest.len(), 1 + usize::from(name == "demo.csv"), "the directory, and a page: {}", ran.err);
    let dir = rest[0].strip_prefix("data directory: ").and_then(|l| l.split(" (").next()).expect("its place");
    assert!(!std::path::Path::new(dir).exists(), "{dir} is still there");
}

/// Each file has its own test, so that a failure names the file.
macro_rules! files {
    ($(#[$kind:meta] $test:ident: $name:literal,)*) => {
        $(#[$kind] fn $test() { as_the_file_beside_it_says($name); })*

        #[test]
        fn no_file_is_left_out() {
            let is_set = |n: &String| n.ends_with(".csv") || n.ends_with(".tsv");
            let entries = std::fs::read_dir(data("")).expect("data");
            let names = entries.map(|e| e.expect("an entry").file_name().to_string_lossy().into_owned());
            let mut names: Vec<String> = names.filter(is_set).collect();
            names.sort();
            assert_eq!(names, [$($name),*]);
        }
    };
}

files! {
    #[test]
    abort_reasons: "abort-reasons.csv",
    #[cfg_attr(feature = "full", test)]
    contention: "contention.csv",
    #[test]
    cross: "cross.csv",
    #[cfg_attr(feature = "full", test)]
    demo: "demo.csv",
    #[test]
    failures: "failures.csv",
    #[test]
    first: "first.csv",
    #[cfg_attr(feature = "full", test)]
    in_doubt: "in-doubt.csv",
    #[cfg_attr(feature = "full", test)]
    intra: "intra.csv",
    #[test]
    payroll: "payroll.csv",
    #[test]
    pending: "pending.csv",
    #[cfg_attr(feature = "full", test)]
    recovery: "recovery.csv",
    #[cfg_attr(feature = "full", test)]
    reshard: "reshard.csv",
    #[cfg_attr(feature = "full", test)]
    shape_contacts: "shape-contacts.csv",
    #[cfg_attr(feature = "full", test)]
    shape_header: "shape-header.csv",
    #[cfg_attr(feature = "full", test)]
    shape_tabs: "shape-tabs.tsv",
}

/// Compares a random file with the model. To reproduce a failure, run `bank run` on the file with
/// the parameters in the message.
fn as_the_model(seed: u64, topology: Topology, rows: usize, options: SetFileOptions, flags: &[&str]) {
    let context = format!("random_set_file({seed}, {topology:?}, {rows}, {options:?}) with {flags:?}");
    let text = random_set_file(seed, &topology, rows, &options);
    let dir = temp();
    let file = put(dir.path(), "random", &text);
    let clusters = topology.clusters.to_string();
    let servers = topology.servers_per_cluster.to_string();
    let accounts = topology.accounts.to_string();
    let balance = topology.initial_balance.to_string();
    let shape =
        ["--clusters", &clusters, "--servers", &servers, "--accounts", &accounts, "--balance", &balance];
    let ran = run(&[&["run", &file, "--json"], &shape[..], flags].concat());
    assert_eq!(ran.code, Some(0), "{context}: {ran:?}");
    let parsed = parse("random", text.as_bytes(), &topology).unwrap_or_else(|e| panic!("{context}: {e}"));
    let reset = flags.contains(&"--reset-each-set");
    assert_as_model(&context, &ran.sets(), &model_of(&parsed, &topology, reset), &topology);
}

const THREE: Topology = Topology { clusters: 3, servers_per_cluster: 3, accounts: 3000, initial_balance: 10 };
const HOT: SetFileOptions = SetFileOptions {
    sets: 3,
    reads: true,
    failures: false,
    invalid: true,
    hot_accounts: Some(4),
    max_amount: 10,
};

#[cfg_attr(feature = "full", test)]
fn random_with_failures() {
    as_the_model(1, THREE, 60, SetFileOptions::default(), &[]);
}

#[cfg_attr(feature = "full", test)]
fn random_on_few_accounts() {
    as_the_model(2, THREE, 600, HOT, &[]);
}

#[cfg_attr(feature = "full", test)]
fn random_one_at_a_time() {
    as_the_model(3, THREE, 150, HOT, &["--in-flight", "1"]);
}

#[cfg_attr(feature = "full", test)]
fn random_each_set_afresh() {
    as_the_model(4, THREE, 60, HOT, &["--reset-each-set"]);
}

#[test]
fn random_on_one_server() {
    let topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 20, initial_balance: 7 };
    as_the_model(5, topology, 200, SetFileOptions { hot_accounts: Some(20), ..HOT }, &[]);
}

#[test]
fn random_on_one_cluster() {
    let topology = Topology { clusters: 1, servers_per_cluster: 3, accounts: 50, initial_balance: 10 };
    as_the_model(6, topology, 60, SetFileOptions::default(), &[]);
}

#[cfg_attr(feature = "full", test)]
fn random_on_clusters_of_five() {
    let topology = Topology { clusters: 2, servers_per_cluster: 5, accounts: 101, initial_balance: 100 };
    as_the_model(7, topology, 60, SetFileOptions { max_amount: 60, ..SetFileOptions::default() }, &[]);
}

#[cfg_attr(feature = "full", test)]
fn random_on_four_clusters() {
    let topology = Topology { clusters: 4, servers_per_cluster: 3, accounts: 4002, initial_balance: 10 };
    as_the_model(8, topology, 300, HOT, &["--in-flight", "16"]);
}

/// The current leader fails again and again while there is a majority. Without a majority there is
/// no leader, and nothing changes.
#[cfg_attr(feature = "full", test)]
fn leaders_fail_and_their_clusters_go_on() {
    let topology = Topology { clusters: 2, servers_per_cluster: 5, accounts: 20, initial_balance: 10 };
    let text = "Lab 3,,\nSet,Transactions,Live\n1,\"(A, J, 3)\",\n,LF,\n,\"(c, D, 1)\",\n,\"(11, 1, 2)\",\n,LF,\n,LF,\n,(11),\n\
                ,LF,\n,(11),\n,LF,\n,(1),\n2,-11,\n,LF,\n,(11),\n";
    let dir = temp();
    let file = put(dir.path(), "leaders.csv", text);
    let shape = ["--clusters", "2", "--servers", "5", "--accounts", "20", "--json"];
    let ran = run(&[&["run", &file], &shape[..]].concat()).with_code(0);
    let parsed = parse("leaders.csv", text.as_bytes(), &topology).expect("a good file");
    assert_as_model("leaders.csv", &ran.sets(), &model_of(&parsed, &topology, false), &topology);
    let warned: Vec<&str> = ran.err.lines().filter(|line| line.starts_with("warning: ")).collect();
    assert_eq!(warned.len(), 3, "one for each kind: {}", ran.err);
    assert!(warned[2].contains("leaders.csv:14: a spreadsheet made -11 of (11)"), "{}", ran.err);
}

/// Rows run at the same time, so they may meet locks and take effect in any order, but no money is
/// created or lost.
#[cfg_attr(feature = "full", test)]
fn a_race_aborts_but_never_loses_money() {
    let topology = Topology::default();
    let file = data("contention.csv");
    let path = file.display().to_string();
    for _ in 0..3 {
        let ran = run(&["run", &path, "--json", "--race"]).with_code(0);
        let mut moved = std::collections::BTreeMap::new();
        for set in ran.sets() {
            for row in set["results"].as_array().into_iter().flatten().filter(|r| r["kind"] == "transfer") {
                let reason = row.get("reason").and_then(|r| r.as_str()).unwrap_or("");
                assert!(["", "lock-contention", "insufficient-balance"].contains(&reason), "{row}");
                assert!(["committed", "aborted"].contains(&row["outcome"].as_str().unwrap_or("")), "{row}");
                if row["outcome"] == "committed" {
                    let amount = row["amount"].as_i64().expect("valid under the schema");
                    *moved.entry(row["from"].as_u64().expect("valid")).or_insert(10) -= amount;
                    *moved.entry(row["to"].as_u64().expect("valid")).or_insert(10) += amount;
                }
            }
            for (account, balance) in agreed_balances(&set) {
                let expected = moved.get(&account).copied().unwrap_or(10);
                assert_eq!(balance as i64, expected, "account {account}: {set}");
            }
        }
        let number_of_sets = load(&file, &topology).sets.len();
        assert_eq!(ran.sets().len(), number_of_sets);
    }
}

/// With hundreds of concurrent rows on a dozen accounts, some must meet an exclusive lock.
#[cfg_attr(feature = "full", test)]
fn a_large_race_meets_locks() {
    let topology = Topology { accounts: 30, initial_balance: 100, ..Topology::default() };
    let options = SetFileOptions { reads: false, invalid: false, sets: 1, ..HOT };
    let text = random_set_file(9, &topology, 500, &options);
    let dir = temp();
    let file = put(dir.path(), "race", &text);
    let kept = dir.path().join("kept").display().to_string();
    let flags = ["--accounts", "30", "--balance", "100", "--json", "--data-dir", &kept];
    let ran = run(&[&["run", &file, "--race", "--locks", "exclusive"], &flags[..]].concat()).with_code(0);
    let aborted = &ran.sets()[0]["performance"]["aborted"];
    assert!(aborted["lock-contention"].as_u64().unwrap_or(0) > 0, "{aborted}");
    let file = put(dir.path(), "audit", &audit_set(1, &topology));
    let ran = run(&[&["run", &file], &flags[..]].concat()).with_code(0);
    audit(&ran.sets()[0], &topology);
}

/// A lone transfer waits for nobody, however long the bank takes for its first one.
#[test]
fn a_lone_transfer_is_not_deferred() {
    let dir = temp();
    let file = put(dir.path(), "one.csv", "1,\"(1, 2, 3)\",[S1]\n");
    let ran = run(&["run", &file, "--clusters", "1", "--servers", "1", "--json"]).with_code(0);
    let performance = &ran.sets()[0]["performance"];
    // The shortest time that is counted.
    assert_eq!(performance["held_back_us"]["max"], 1, "{performance}");
}

/// The last column of a set may ask which accounts should move, and the prompt answers the same.
#[cfg_attr(feature = "full", test)]
fn a_set_may_ask_which_accounts_to_move() {
    let text =
        "Set,Transactions,Live,,\n1,\"(1, 2001, 3)\",,,\n,\"(2, 2001, 3)\",,,Reshard\n2,\"(1, 2, 1)\",,,\n";
    let dir = temp();
    let file = put(dir.path(), "reshard.csv", text);
    let ran = run(&["run", &file, "--json"]).with_code(0);
    let sets = ran.sets();
    let plan = json!({
        "moves": [{"account": 2001, "from": "D3", "to": "D1"}],
        "cross_before": 1.0,
        "cross_after": 0.0,
    });
    assert_eq!((sets[0].get("reshard"), sets[1].get("reshard")), (Some(&plan), None));
    let said = typed(&["run", &file], "next\nPrintReshard\n");
    let answer = "After 1 move, 0 % of the committed transfers cross shards, not 100 %:\n(2001, c3, c1)\n";
    assert!(said.contains(answer), "{said}");
}

/// `--interactive` obeys the commands on standard input. Without it, a pipe is no prompt.
#[test]
fn commands_may_come_from_a_pipe() {
    let said = typed(&["demo"], "next\ntransfer 1 2 3\nquit\n");
    assert!(said.contains("set 1: ") && said.contains("(1, 2, 3)") && !said.contains("set 2: "), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn an_interrupt_stops_cleanly() {
    let dir = temp();
    let sets: String =
        (1..=20_000).map(|n| format!("{n},\"(1, 2, 1)\",\"[S1, S2, S4, S5, S7, S8]\"\n")).collect();
    let file = put(dir.path(), "long.csv", &sets);
    let mut command = bank(&["run", &file, "--json"]);
    command.env("TMPDIR", dir.path());
    let mut running = Running::start(command);
    assert!(running.line().is_some(), "the first set has run");
    running.interrupt();
    let ran = running.finish().with_code(130);
    assert!(ran.out.lines().count() < 19_999, "it was not interrupted");
    assert!(ran.err.ends_with("interrupted\n"), "{}", ran.err);
    let left = std::fs::read_dir(dir.path()).expect("a directory").count();
    assert_eq!(left, 1, "only the set file is left of it");
}

/// Letters and five servers mean one cluster, which survives the loss of two leaders.
#[cfg_attr(feature = "full", test)]
fn a_file_chooses_its_bank_unless_a_flag_or_a_directory_does() {
    let dir = temp();
    let letters =
        put(dir.path(), "letters.csv", "1,\"(E, F, 2);LF;LF;(F, G, 12)\",\"[n1, n2, n3, n4, n5]\"\n");
    let outcome = |file: &str, flags: &[&str]| {
        let ran = run(&[&["run", file, "--json"], flags].concat()).with_code(0);
        let last = ran.sets()[0]["results"].as_array().and_then(|rows| rows.last().cloned()).expect("rows");
        (last.get("reason").unwrap_or(&last["outcome"]).to_string(), ran.err.contains(" runs on "))
    };
    let said = |outcome: &str, is_told| (json!(outcome).to_string(), is_told);
    assert_eq!(outcome(&letters, &[]), said("committed", true));
    assert_eq!(outcome(&letters, &["--clusters", "3"]), said("no-quorum", false));

    let [small, large] =
        [("small", "(1, 2, 1)"), ("large", "(1, 7000, 1)")].map(|(name, row)| put(dir.path(), name, row));
    let [usual, larger] = ["usual", "larger"].map(|name| dir.path().join(name).display().to_string());
    assert_eq!(outcome(&small, &["--data-dir", &usual]), said("committed", false));
    assert_eq!(outcome(&large, &["--data-dir", &usual]), said("unknown-account", false));
    assert_eq!(outcome(&large, &["--data-dir", &usual, "--fresh"]), said("committed", true));
    assert_eq!(outcome(&large, &["--data-dir", &larger]), said("committed", true));
    assert_eq!(outcome(&small, &["--data-dir", &larger]), said("committed", true));

    let refused = run(&["run", &put(dir.path(), "ten.csv", "1,(1),[n10]")]).with_code(2).err;
    assert!(refused.contains("--clusters 2 --servers 5"), "{refused}");
}

/// The process may not take as much memory as the file is long.
#[cfg_attr(linux_calls, test)]
fn a_file_beyond_the_limit_is_refused_unread() {
    let dir = temp();
    let path = put(dir.path(), "huge.csv", "");
    std::fs::File::create(&path).and_then(|file| file.set_len((1 << 30) + 1)).expect("a sparse file");
    let mut command = std::process::Command::new("sh");
    command.args(["-c", "ulimit -d 500000 && exec \"$0\" run \"$1\"", env!("CARGO_BIN_EXE_bank"), &path]);
    let refused = Running::start(command).finish().with_code(2).err;
    assert!(refused.contains("more than 1 GiB"), "{refused}");
}
