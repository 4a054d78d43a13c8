//! `reshard --apply` at the prompt, and `bank run --apply-reshard`.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::Value;

use super::tour::assert_in_order;
use crate::support::{LIMIT, Running, agreed_balances, bank, data, put, run, temp, typed};

fn file() -> String {
    data("reshard.csv").display().to_string()
}

/// The number of rows that crossed shards. All 20 must have committed.
fn crossing(set: &Value) -> usize {
    let rows = set["results"].as_array().expect("rows");
    assert_eq!(rows.iter().filter(|row| row["outcome"] == "committed").count(), 20);
    rows.iter().filter(|row| row["scope"] == "cross-shard").count()
}

/// A set after which account 1001 belongs in C1.
const SET: &str = "1,\"(1, 2, 1)\"\n,\"(2, 1, 1)\"\n,\"(1001, 1, 3) KEY rent\"\n";

fn at_prompt(flags: &[&str], commands: &str) -> String {
    let dir = temp();
    typed(&[&["run", &put(dir.path(), "sets.csv", SET)], flags].concat(), commands)
}

#[test]
fn the_same_set_crosses_fewer_shards_and_a_kept_bank_remembers_the_moves() {
    let dir = temp();
    let kept = dir.path().display().to_string();
    let ran = run(&["run", &file(), "--json", "--apply-reshard", "--data-dir", &kept]).with_code(0);
    assert_eq!(ran.err.lines().count(), 1, "{}", ran.err);
    let sets = ran.sets();
    assert_eq!(sets[0]["reshard"]["applied"], true);
    assert_eq!([crossing(&sets[0]), crossing(&sets[1])], [17, 0]);
    assert_eq!(agreed_balances(&sets[1])[&2007], 14);
    let again = run(&["run", &file(), "--json", "--from-set", "2", "--data-dir", &kept]).with_code(0).sets();
    assert_eq!((crossing(&again[0]), agreed_balances(&again[0])[&2007]), (0, 16));
    let earlier = run(&["log", &format!("{kept}/old/bank-1/S7")]).with_code(0).out;
    assert!(earlier.contains("2007"), "{earlier}");
}

#[test]
fn a_reshard_keeps_the_hold_on_the_level() {
    let dir = temp();
    let kept = dir.path().display().to_string();
    at_prompt(&["--data-dir", &kept], "balance 1\n");
    put(&dir.path().join("S2"), "hold-9", "");

    at_prompt(&["--data-dir", &kept], "next\nreshard --apply\n");
    assert!(dir.path().join("old/bank-1").exists() && dir.path().join("S1/hold-9").exists(), "P8");
}

#[test]
fn a_file_is_checked_against_the_moved_accounts_of_a_kept_bank() {
    let dir = temp();
    let kept = dir.path().join("bank").display().to_string();
    at_prompt(&["--data-dir", &kept], "next\nreshard --apply\n");
    let run_row = |row: &str| run(&["run", &put(dir.path(), "row.csv", row), "--json", "--data-dir", &kept]);
    let refusal = run_row("1,\"CF (1001, 1, 1)\"").with_code(2).err;
    assert!(refusal.contains("all accounts after CF are in shard D1"), "{refusal}");
    let sets = run_row("1,\"CF (1001, 1002, 1)\"").with_code(0).sets();
    assert_eq!(sets[0]["results"][0]["scope"], "cross-shard");
    let warnings = run_row("1,\"(1001, 1, 1)\",\"[S1, S2, S3]\"").with_code(0).err;
    assert!(!warnings.contains("never live"), "{warnings}");
}

#[cfg_attr(feature = "full", test)]
fn a_reset_restores_the_balances_and_keeps_the_moves() {
    let sets = run(&["run", &file(), "--json", "--apply-reshard", "--reset-each-set"]).with_code(0).sets();
    assert_eq!((crossing(&sets[1]), agreed_balances(&sets[1])), (0, agreed_balances(&sets[0])));
}

#[test]
fn nothing_moves_without_a_majority_and_servers_stay_down() {
    let said = at_prompt(
        &[],
        "next\nreshard\nfail S7 S8\ncrash S2\nreshard --apply\nrecover S8\nreshard --apply\nstatus\nlog\n\
         transfer 1001 1 3 KEY rent\nbalance 1001\nCF 1001 1 1\nCF 1001 1002 1\n",
    );
    assert_in_order(
        &said,
        &[
            "no account has moved.\n`reshard --apply`",
            "No account has moved: only a majority",
            "C3",
            "(1001, c2, c1)",
            "1 to 1000 +1 -0",
            "S2",
            "1001 to 2000 +0 -1",
            "S7",
            "old/bank-1",
            "intra-shard",
            "S1",
            " 7 ",
            "all accounts after CF are in shard D1",
            "cross-shard",
        ],
    );
}

#[cfg_attr(feature = "full", test)]
fn the_old_bank_runs_on_if_the_new_one_cannot_take_its_place() {
    let dir = temp();
    let [kept, disk] = ["kept", "disk"].map(|name| dir.path().join(name));
    let shown = kept.display().to_string();
    run(&["init", &shown]).with_code(0);
    let assert_refused = |why: &str| {
        let said = at_prompt(&["--data-dir", &shown], "next\nreshard --apply\ntransfer 1001 1 1\n")
            .replace('\n', " ");
        assert_in_order(&said, &["error: no account has moved", why, "cross-shard", "committed"]);
        assert!(!kept.join("resharding-1").exists());
    };
    fs::rename(kept.join("S1"), &disk).expect("a directory");
    symlink(&disk, kept.join("S1")).expect("a free name");
    assert_refused("S1 is a symbolic link");
    fs::rename(kept.join("cluster.toml"), kept.join("my.toml")).expect("a file");
    assert_refused("rename it to cluster.toml");
}

#[cfg_attr(feature = "full", test)]
fn a_coordinator_dies_only_where_the_new_placement_needs_one() {
    let dir = temp();
    let text = "1,\"(1, 2, 1)\",\"[S1, S2, S3]\",reshard\n,\"(2, 1, 1)\"\n,\"(1001, 1, 3)\"\n\
                2,\"CF (1001, 1, 1)\",\"[S1, S2, S3]\"\n,\"CF1 (1001, 1002, 1)\"\n";
    let path = put(dir.path(), "sets.csv", text);
    let ran = run(&["run", &path, "--json", "--apply-reshard", "--servers", "1"]).with_code(0);
    assert!(ran.err.contains("row 1 stays inside one shard"), "{}", ran.err);
    assert_eq!(ran.sets()[1]["resolved"][0]["reason"], "coordinator-died");
}

#[test]
fn the_flag_fails_the_run_if_no_account_can_move() {
    let dir = temp();
    let path = put(dir.path(), "sets.csv", "1,\"(1001, 1, 3)\",\"[S2, S3, S4, S5, S6, S7]\",reshard\n");
    let ran = run(&["run", &path, "--apply-reshard"]).with_code(1);
    // S1 is down too, but its cluster has a majority.
    assert_in_order(&ran.err, &["No account has moved", "`R(S8)`", "C3"]);
}

#[test]
fn a_fresh_set_names_the_way_back_to_the_ranges() {
    let dir = temp();
    let path = put(dir.path(), "sets.csv", &format!("{SET}2,\"(1001, 1, 1)\"\n3,\"(1001, 1, 1)\"\n"));
    let said =
        typed(&["run", &path, "--reset-each-set"], "next\nreshard --apply\nnext\nreshard --undo\nnext\n");
    assert_in_order(
        &said,
        &["keeps 1 move", "`reshard --undo`", "set 2:", "intra-shard", "set 3:", "cross-shard"],
    );
    assert_eq!(said.matches("keeps 1 move").count(), 1, "{said}");
}

/// Types `command` after a set, and presses Ctrl-C while the bank in `kept` is stopped for the
/// moves. Returns everything that the run says from then on, in small letters.
fn interrupted(kept: &Path, command: &str) -> String {
    let dir = temp();
    let file = put(dir.path(), "sets.csv", SET);
    let (input, mut keys) = std::io::pipe().expect("a pipe");
    let mut prompt = bank(&["run", &file, "--interactive", "--servers", "1", "--data-dir"]);
    prompt.arg(kept).stdin(input);
    let mut running = Running::start(prompt);

    writeln!(keys, "next\nconsole").expect("it reads");
    let address = std::iter::from_fn(|| running.line())
        .find_map(|line| Some(line.strip_prefix("open http://")?.split(['/', ' ']).next()?.to_string()));
    let mut console = TcpStream::connect(address.expect("an address")).expect("a console");
    console.set_read_timeout(Some(LIMIT)).expect("a socket");

    // The exchange of the banks waits for this lock, and the console closes just before it.
    let lock = File::open(kept).expect("a directory");
    lock.lock().expect("a lock");
    writeln!(keys, "{command}").expect("it reads");
    let _ = console.read_to_end(&mut Vec::new());
    running.interrupt();
    lock.unlock().expect("a lock");

    let ran = running.finish().with_code(130);
    format!("{}{}", ran.out, ran.err).to_lowercase()
}

#[test]
fn ctrl_c_says_whether_accounts_have_moved() {
    let dir = temp();
    let kept = dir.path().join("kept");
    for (command, old_bank, usual_answer) in [
        ("reshard --apply", "old/bank-1", "the accounts have moved"),
        ("reshard --undo", "old/bank-2", "its range again"),
    ] {
        let said = interrupted(&kept, command);
        assert!(kept.join(old_bank).exists(), "{said}");
        // The signal may take so long that the command ends first.
        assert!(said.contains("error: the accounts have moved") || said.contains(usual_answer), "{said}");
    }

    let disk = dir.path().join("disk");
    fs::rename(kept.join("S1"), &disk).expect("a directory");
    symlink(&disk, kept.join("S1")).expect("a free name");
    let said = interrupted(&kept, "reshard --apply");
    assert!(said.contains("no account has moved") && !kept.join("old/bank-3").exists(), "{said}");
}
