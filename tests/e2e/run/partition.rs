//! Partitions: a value that a leader has accepted alone is either overwritten or adopted.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::workload::SplitMix64;

use super::tour::assert_in_order;
use crate::support::{audit, audit_set, data, put, run, set_text, temp, typed};

fn story(name: &str) -> String {
    data(&format!("partition/{name}.csv")).display().to_string()
}

#[test]
fn the_majority_overwrites_the_value_and_the_old_leader_serves_no_stale_read() {
    let said = typed(&["run", &story("overwritten")], "next\nbalance 100\nstatus\nnext\nwal S1\n");
    assert_in_order(
        &said,
        &["┆ unknown", "┆ committed", "balance 9", "aborted: no-quorum", "10*", "balance 10"],
    );
    assert_in_order(&said, &["Row 2 went to the old leader S1", "Row 4 went to the old leader S1"]);
    assert_in_order(&said, &["S1: isolated: it is cut off from S2 and S3", "still thinks that it leads"]);
    let log = said.split_once("of its write-ahead log").expect(&said).1;
    let slot_of = |line: &str| line.split('┆').nth(2).map(str::to_string);
    let slot = log.lines().find(|line| line.contains("(100, 200, 3)")).and_then(slot_of);
    let last = log.lines().rfind(|line| slot_of(line) == slot && !line.contains("decided")).expect(log);
    assert!(slot.is_some() && !last.contains("(100, 200, 3)"), "{log}");
}

#[test]
fn a_new_leader_adopts_the_value_and_it_pays_once() {
    let sets = run(&["run", &story("adopted"), "--json"]).with_code(0).sets();
    assert_eq!(sets[0]["results"][1]["outcome"], "unknown");
    assert_eq!(sets[1]["resolved"][0]["outcome"], "committed");
    assert_eq!(sets[1]["results"][2]["balance"], 13);
}

#[test]
fn a_typed_transfer_across_shards_keeps_its_lock_until_the_network_heals() {
    let commands = "partition [S1] [S2] [S3]\ntransfer 100 1200 3\nwait\nlocks\nheal\nlocks\ntotal\n";
    let said = typed(&["run", &data("first.csv").display().to_string()], commands);
    assert_in_order(
        &said,
        &[
            "unknown",
            "C2: S4, S5, S6",
            "mended",
            "committed",
            "No account is locked",
            "No money was made or lost",
        ],
    );
}

#[cfg_attr(feature = "full", test)]
fn a_partition_is_named_where_it_stands_in_the_way() {
    let dir = temp();
    let live = "\"[S1, S2, S3, S4, S5, S6, S7, S8, S9]\"";
    let path = put(dir.path(), "sets.csv", &format!("1,partition [S1],{live},[S1]\n2,(1001),{live},[S1]\n"));
    let commands =
        "next\nnext\nCF 700 2700 8\nwait\ntransfer 1 2 3\nCF 600 2600 8\npartition [S7] [S8]\nwait\n";
    let said = typed(&["run", &path], commands);
    assert_in_order(&said, &["the contact server is cut off", "It accepted the transfer", "mend the links"]);
}

#[test]
fn the_reports_show_an_adopted_transfer_without_counting_it_as_quick() {
    let dir = temp();
    let path =
        put(dir.path(), "sets.csv", "1,\"partition [S1] [S2] [S3]\"\n,\"(41, 42, 6)\"\n,(43)\n2,heal\n");
    let said = typed(&["run", &path], "next\nnext\ndb\nperformance\n");
    let words = Vec::from_iter(said.split_whitespace()).join(" ");
    assert_in_order(
        &words,
        &["known now", "committed", "41 4 4 4 42 16 16 16", "every commit was unknown at first"],
    );
    assert!(!said.contains("commits a second"), "{said}");
}

#[test]
fn a_partition_says_which_cuts_it_mends_and_typed_rows_belong_to_no_set() {
    let commands = "partition [S1] [S2] [S3]\ntransfer 1 2 3\ntransfer 1001 1002 1\npartition [S4]\ndb\n";
    let said = typed(&["run", &data("first.csv").display().to_string()], commands);
    let words = Vec::from_iter(said.split_whitespace()).join(" ");
    assert_in_order(&words, &["mends the links in C1.", "typed ┆ 1 ┆ (1, 2, 3)", "committed", "1 7 7 7"]);
    assert_eq!(said.matches("mends the links").count(), 1, "{said}");
}

/// The data of a step ends with a slot and its transfer if a server overwrites or adopts these.
#[test]
fn the_trace_has_the_fate_of_a_transfer_and_the_slot_that_the_run_names() {
    let dir = temp();
    let ran = run(&["run", &story("overwritten"), "--trace", &dir.path().display().to_string()]).with_code(0);
    let slot = ran.out.split_once("see `slot ").and_then(|(_, rest)| rest.split_once('`')).expect(&ran.out).0;

    let page = std::fs::read_to_string(dir.path().join("index.html")).expect("the page");
    let data = crate::trace::page::data_of(&page);
    let period = &data["periods"][0];
    let fate = json!({"outcome": "aborted", "reason": "no-quorum"});
    assert_eq!(period["rows"][2]["outcome"], "unknown");
    assert_eq!(data["about"]["late"], json!([[period["rows"][2]["tag"], fate]]));
    let steps = period["steps"].as_array().expect("steps");
    let lost = Vec::from_iter(
        steps.iter().filter(|step| !step[5].is_null()).map(|step| (step[5].to_string(), &step[6])),
    );
    assert_eq!(lost.last(), Some(&(slot.to_string(), &json!("(100, 200, 3)"))), "{lost:?}");
}

fn random_row(rng: &mut SplitMix64, topology: &Topology) -> String {
    let size = u64::from(topology.servers_per_cluster);
    let first = 1 + size * rng.below(topology.clusters.into());
    let server = first + rng.below(size);
    let account = 1 + rng.below(topology.accounts);
    match rng.below(14) {
        0 | 1 => format!("partition [S{server}]"),
        2 => format!("partition [S{first}] [S{}] [S{}]", first + 1, first + 2),
        3 => "heal".into(),
        4 => format!("F(S{server})"),
        5 => format!("R(S{server})"),
        _ => format!("({account}, {}, {})", 1 + rng.below(topology.accounts), 1 + rng.below(5)),
    }
}

/// Every row gets one final outcome, and each server holds exactly what those outcomes say.
#[cfg_attr(feature = "full", test)]
fn random_partitions_keep_the_money_and_equal_replicas() {
    for (seed, servers_per_cluster) in [(1, 3), (2, 3), (3, 3), (4, 5)] {
        let topology = Topology { clusters: 2, servers_per_cluster, accounts: 40, initial_balance: 10 };
        let mut rng = SplitMix64::new(seed);
        let mut text = String::new();
        for set in 1..=3 {
            text +=
                &set_text(set, &topology, &Vec::from_iter((0..15).map(|_| random_row(&mut rng, &topology))));
        }
        text += &set_text(4, &topology, &["heal".into()]);
        text += &audit_set(5, &topology);
        let dir = temp();
        let path = put(dir.path(), "random.csv", &text);
        let shape = ["--clusters", "2", "--servers", &servers_per_cluster.to_string(), "--accounts", "40"];
        let sets = run(&[&["run", &path, "--json"], &shape[..]].concat()).with_code(0).sets();
        let rows = |set: &Value, field: &str| set[field].as_array().cloned().unwrap_or_default();
        let resolved = Vec::from_iter(sets.iter().flat_map(|set| rows(set, "resolved")));
        let mut expected = BTreeMap::from_iter((1..=40).map(|account| (account, 10)));
        for set in &sets {
            for row in rows(set, "results") {
                let later =
                    Vec::from_iter(resolved.iter().filter(|r| r["set"] == set["set"] && r["n"] == row["n"]));
                assert_eq!(later.len(), usize::from(row["outcome"] == "unknown"), "{row} in\n{text}");
                if later.first().copied().unwrap_or(&row)["outcome"] == "committed" {
                    let [from, to, amount] =
                        ["from", "to", "amount"].map(|field| row[field].as_i64().expect(field));
                    *expected.entry(from).or_default() -= amount;
                    *expected.entry(to).or_default() += amount;
                }
            }
        }
        let stored = audit(&sets[4], &topology).into_values().map(|balance| balance as i64);
        assert_eq!(Vec::from_iter(stored), Vec::from_iter(expected.into_values()), "{text}");
    }
}
