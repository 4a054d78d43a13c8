//! Rows whose outcome is unknown at first, and what a run says about them.

use std::path::Path;

use crate::support::{Ran, put, run, temp, typed};

const NO_MAJORITY: &str = "[S1]";
const ALL: &str = "[S1, S2, S3]";
const ONE_CLUSTER: [&str; 5] = ["--clusters", "1", "--servers", "3", "--no-guess"];

/// Runs sets of rows, each with its live servers, on one cluster.
fn run_sets(dir: &Path, sets: &[(&str, &str)], flags: &[&str]) -> Ran {
    let set = |(number, (rows, live)): (u32, &(&str, &str))| format!("{number},\"{rows}\",\"{live}\"\n");
    let file = put(dir, "sets.csv", &String::from_iter((1..).zip(sets).map(set)));
    run(&[&["run", &file], &ONE_CLUSTER[..], flags].concat())
}

/// Returns for each set the outcomes of its rows, and then those that it has resolved.
fn outcomes(ran: &Ran) -> Vec<String> {
    let describe = |set: serde_json::Value| {
        let rows = ["results", "resolved"].iter().flat_map(|list| set[list].as_array().expect("a list"));
        Vec::from_iter(rows.filter_map(|row| row["reason"].as_str().or(row["outcome"].as_str()))).join(", ")
    };
    ran.sets().into_iter().map(describe).collect()
}

fn last_line(ran: &Ran) -> &str {
    ran.err.lines().last().unwrap_or_default()
}

#[test]
fn a_keyed_row_without_a_majority_aborts_unless_its_key_has_paid() {
    let dir = temp();
    let sets = [
        ("(1, 2, 60) KEY rent; (1, 2, 60) KEY rent; (1, 2, 3) KEY food", NO_MAJORITY),
        ("(1, 2, 60) KEY rent; (1, 2, 3) KEY food; HOLD (3, 4, 5) KEY room TTL 600", ALL),
        ("(1, 2, 3) KEY food; POST (3, 4, 5) KEY room", NO_MAJORITY),
        ("POST (3, 4, 5) KEY room", ALL),
        ("(3, 4, 5) KEY room; HOLD (3, 4, 5) KEY room TTL 900", NO_MAJORITY),
        ("(3, 4, 5) KEY room; HOLD (3, 4, 5) KEY room TTL 900", ALL),
    ];
    let ran = run_sets(dir.path(), &sets, &["--json"]).with_code(0);
    let expected = [
        "no-quorum, no-quorum, no-quorum",
        "insufficient-balance, committed, committed",
        "unknown, no-quorum, committed",
        "committed",
        "unknown, unknown, committed",
        "committed, id-reused, id-reused",
    ];
    assert_eq!(outcomes(&ran), expected);
    assert_eq!(ran.sets()[2]["resolved"][0]["key"], "food");
}

/// An earlier run may have paid under the same key.
#[test]
fn a_keyed_row_on_a_kept_bank_is_unknown_until_a_retry_shows_its_outcome() {
    let dir = temp();
    let kept = dir.path().join("kept");
    let flags = ["--json", "--data-dir", kept.to_str().expect("a path")];
    run_sets(dir.path(), &[("(1, 2, 3) KEY food", ALL)], &flags).with_code(0);

    let rows = "(1, 2, 3) KEY food; (1, 2, 60) KEY rent";
    let sets = [("(1)", ALL), (rows, NO_MAJORITY), (rows, ALL), ("(5, 6, 1) KEY late", NO_MAJORITY)];
    let ran = run_sets(dir.path(), &sets, &flags).with_code(3);
    let retried = "committed, insufficient-balance, committed, insufficient-balance";
    assert_eq!(outcomes(&ran)[1..], ["unknown, unknown", retried, "unknown"]);

    let why = "error: row 1 of set 4, (5, 6, 1) KEY late, is still unknown; `R(S2)`, then `R(S3)`, then a retry \
               with its key would resolve it";
    assert_eq!(last_line(&ran), why);
}

#[test]
fn a_run_with_an_unknown_row_ends_with_the_row_and_its_remedy() {
    let dir = temp();
    let trace = dir.path().join("trace");
    let sets = [("partition [S1] [S2] [S3]; (1, 2, 6)", ALL)];
    let ran = run_sets(dir.path(), &sets, &["--trace", trace.to_str().expect("a path")]).with_code(3);
    assert_eq!(
        last_line(&ran),
        "error: row 2 of set 1, (1, 2, 6), is still unknown; `heal` would resolve it"
    );
    assert!(!ran.out.contains("Try next"), "{ran:?}");

    let all = "[n1, n2, n3, n4, n5, n6, n7, n8, n9]";
    let foreign = "2,(1),\"[n1, n11, n21]\"";
    let text = format!("1,(1),\"{all}\"\n{foreign}\n3,partition [n1] [n2] [n3],\"{all}\"\n,\"(1, 2, 6)\"\n");
    let ran = run(&["run", &put(dir.path(), "foreign.csv", &text)]).with_code(1);
    assert!(
        ran.err.contains("(1, 2, 6), is still unknown") && last_line(&ran).contains("left out"),
        "{ran:?}"
    );
}

#[test]
fn a_reshard_counts_a_transfer_that_has_committed_late() {
    let dir = temp();
    let rows = "1,\"partition [S1] [S2] [S3]; (1, 2, 6)\"\n2,\"partition [S1] [S2] [S3]; (1, 2, 1); heal\"\n";
    let file = put(dir.path(), "sets.csv", rows);
    let arguments = [&["run", &file], &ONE_CLUSTER[..]].concat();
    let said = typed(&arguments, "next\nheal\nreshard\nnext\nreshard\n");
    assert_eq!(said.matches("cross shards: 0 of 1.").count(), 2, "{said}");
}

#[test]
fn a_refused_history_names_its_cause_and_a_remedy() {
    let dir = temp();
    let file = put(dir.path(), "sets.csv", "1,(1)\n");
    let commands = "partition [S4] [S5] [S6]\ntransfer 1 1001 2\nhistory 1\nhistory 1001\nheal\n";
    let said = typed(&["run", &file], commands);
    assert!(said.contains("lock-contention: a transfer in doubt has locked account 1,"), "{said}");
    assert!(said.contains("no-quorum: no majority serves account 1001; `status` shows why"), "{said}");
}

#[test]
fn a_resolved_row_has_the_kind_and_the_fields_of_its_result() {
    let hold = "HOLD (1, 2, 3) KEY a TTL 600";
    let rows =
        [hold, "POST (4, 5, 1) KEY b", "VOID (6) KEY c", "(7, 8, 1) KEY d", "(9, 10, 1) (9, 11, 1) KEY e"];
    let rows = rows.join("; ");
    let first = format!("HOLD (4, 5, 2) KEY b TTL 600; HOLD (6, 5, 2) KEY c TTL 600; {rows}");

    let dir = temp();
    let sets = run_sets(dir.path(), &[(&first, ALL), (&rows, NO_MAJORITY), (&rows, ALL)], &["--json"]).sets();
    let resolved = Vec::from_iter(sets.iter().flat_map(|set| set["resolved"].as_array().expect("a list")));
    assert_eq!(resolved.len(), 5, "{sets:?}");
    for late in resolved {
        let mut expected = sets[2]["results"][late["n"].as_u64().expect("a row") as usize - 1].clone();
        expected.as_object_mut().expect("a row").remove("latency_us");
        expected["set"] = 2.into();
        assert_eq!(*late, expected);
    }
}
