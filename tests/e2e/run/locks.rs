//! Locks and the write-ahead log, as the prompt shows them.

use super::tour::assert_in_order;
use crate::support::processes::Processes;
use crate::support::{put, run, temp, typed};

fn at_prompt(flags: &[&str], commands: &str) -> String {
    let dir = temp();
    let file = put(dir.path(), "sets.csv", "1,\"(700, 701, 2)\"\n");
    typed(&[&["run", &file], flags].concat(), commands)
}

/// The rows of the first table after `heading`, with single spaces between their cells.
fn rows_after(text: &str, heading: &str) -> Vec<String> {
    let (_, table) = text.split_once(heading).unwrap_or_else(|| panic!("no {heading:?} in\n{text}"));
    let rows = table.lines().take_while(|line| !line.starts_with('└')).filter(|line| line.starts_with('│'));
    rows.map(|row| row.replace(['│', '┆'], " ").split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_lock_is_watched_from_its_vote_to_its_recovery() {
    let commands = "locks\nCF (700, 2700, 8)\nlocks\nwal S2\ntransfer 700 701 5\nbalance 700\ntotal\nlocks\n\
                    wait\nlocks\nwal S8\nwait\nPrintDatastore\n";
    let said = at_prompt(&[], commands);
    assert_in_order(
        &said,
        &[
            "No account is locked",
            " committed ",
            "The coordinator died between the phases",
            "held by",
            "S2: the last",
            "(700, 2700, 8)",
            "aborted: lock-contention",
            "700  10  10  10",
            "Total: 30000",
            "held by",
            "then finished the transfer",
            "700   2   2   2",
            "No account is locked",
            "S8: the last",
            "prepare",
            ": commit",
            "no transfer waits",
            "slot ballot transfer",
            "(700, 2700, 8) ↔ prepare",
            "(700, 2700, 8) ↔ commit",
            "S1 has all 2",
        ],
    );
    // Any server may have won the first election.
    let (before, _) = said.split_once("(700, 2700, 8) ↔ prepare").expect("a row");
    let ballot = before.split_whitespace().next_back().expect("a ballot");
    assert!([".S1", ".S2", ".S3"].iter().any(|leader| ballot.ends_with(leader)), "{ballot}");
    let locks = rows_after(&said, "locked on");
    let [debit, credit] = &locks[..] else { panic!("{locks:?}") };
    assert!(debit.starts_with("700 -8 D") && debit.ends_with("(700, 2700, 8) C1: S1, S2, S3"), "{debit}");
    assert!(credit.starts_with("2700 +8 D") && credit.ends_with("(700, 2700, 8) C3: S7, S8, S9"), "{credit}");
}

/// The servers that hold the lock of account 700, in each table of locks.
fn holders_of_700(said: &str) -> Vec<String> {
    let rows = said.lines().filter(|line| line.contains(" 700 ┆") && line.contains(" -8 ┆"));
    rows.map(|row| row.rsplit('┆').next().expect("a cell").trim_matches([' ', '│']).to_string()).collect()
}

// The test above and the next three type the cases of "What happens if…" in the code walk.

/// The whole cluster then crashes, so S1 has only its own disk to get the lock from.
#[test]
fn a_new_leader_and_a_restarted_server_hold_the_lock_of_a_decided_vote() {
    let commands = "CF (700, 2700, 8)\nLF\ntransfer 700 701 5\nrecover C1\ncrash C1\nrestart S1\nrestart S2\n\
                    transfer 700 701 5\nwait\n";
    let said = at_prompt(&[], commands);
    let parts = [
        "Failover in C1: the leader",
        "aborted: lock-contention",
        "S1 has restarted from its disk",
        "S2 has restarted from its disk",
        "aborted: lock-contention",
        "then finished the transfer",
        "700   2   2   —",
    ];
    assert_in_order(&said, &parts);
    let holders = holders_of_700(&said);
    assert_eq!(holders[0].replace('*', ""), "C1: S1, S2, S3");
    assert_eq!(holders[1..], ["C1: S1, S2, S3", "C1: S1", "C1: S1, S2"], "{said}");
}

#[test]
fn a_fence_writes_no_if_the_coordinator_dies_after_asking_one_shard() {
    let commands =
        "CF1 (700, 2700, 8)\nlocks\nwal S8\ntransfer 700 701 5\nwait\nwal S8\ntransfer 700 701 10\n";
    let said = at_prompt(&[], commands);
    let parts = [
        " unknown ",
        "died before it had asked C3",
        "aborted: lock-contention",
        "wrote NO",
        "aborted: coordinator-died",
        "S8: the last",
        "fence D",
        ": abort",
        "┆ committed",
    ];
    assert_in_order(&said, &parts);
    assert_eq!(rows_after(&said, "locked on").len(), 1, "{said}");
    assert!(!said.contains("prepare D"), "C3 was never asked:\n{said}");
}

#[test]
fn a_shard_keeps_its_lock_until_the_other_one_has_a_majority_again() {
    let commands =
        "CF (700, 2700, 8)\nfail S8 S9\nwait\nlocks\ntransfer 700 701 5\nwait\nrecover S9\nlocks\n";
    let said = at_prompt(&[], commands);
    let stuck = "C3 has no majority, so the transfer is still in doubt";
    let parts = [
        stuck,
        "aborted: lock-contention",
        stuck,
        "S9 is back",
        "then finished the transfer",
        "700   2   2   2",
        "* failed",
    ];
    assert_in_order(&said, &parts);
    assert_eq!(holders_of_700(&said), ["C1: S1, S2, S3"; 2], "{said}");
}

#[cfg_attr(feature = "full", test)]
fn the_trace_of_a_typed_failure_has_its_recovery() {
    let dir = temp();
    at_prompt(
        &["--trace", &dir.path().display().to_string()],
        "CF (700, 2700, 8)\ntransfer 700 701 5\nwait\n",
    );
    let page = std::fs::read_to_string(dir.path().join("index.html")).expect("a page");
    let empty = temp();
    at_prompt(&["--trace", &empty.path().display().to_string()], "transfer 700 2700 8\n");
    let usual = std::fs::read_to_string(empty.path().join("index.html")).expect("a page");
    for word in ["\"fence\"", "lock-contention"] {
        assert!(page.matches(word).count() > usual.matches(word).count(), "no {word} in the data");
    }
}

#[cfg_attr(feature = "full", test)]
fn other_changes_wait_for_the_recovery_as_in_a_file() {
    let said =
        at_prompt(&[], "cf 700 2700 8\nnext\nCF (1, 2, 3)\nCF (1, 2700, 0)\nCF (1, 2700, 1) (2, 1700, 1)\n");
    let parts = [
        "The coordinator died",
        "then finished the transfer",
        "set 1: 1 committed",
        "is alive",
        "The coordinator died",
        "then finished the transfer",
        "1700  11  11  11",
    ];
    assert_in_order(&said, &parts);
    assert!(!said.contains("(1, 2, 3)"), "CF within one shard is refused:\n{said}");
}

#[test]
fn the_log_of_a_crashed_server_shows_accounts_and_amounts_like_its_dump() {
    let dir = temp();
    let kept = dir.path().join("kept").display().to_string();
    let said = at_prompt(&["--data-dir", &kept, "--clusters", "1"], "next\ncrash S3\nwal S3\n");
    assert_in_order(&said, &["S3 has crashed", "S3: the last", "accept", "(700, 701, 2)"]);
    let dump = run(&["wal", "dump", &format!("{kept}/S3")]).with_code(0).out;
    assert!(dump.lines().any(|line| line.contains(" accept ") && line.contains(": (700, 701, 2)")), "{dump}");
}

#[cfg_attr(feature = "full", test)]
fn a_typed_transfer_does_not_reset_the_bank() {
    let said = at_prompt(&["--reset-each-set"], "next\ntransfer 701 702 12\n");
    assert!(!said.contains("insufficient-balance"), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn processes_show_their_records_ballots_and_contact_servers() {
    let servers = Processes::builder().accounts(1000).balance(10).up();
    let file = put(
        servers.dir.path(),
        "sets.csv",
        "1,\"(5, 6, 7)\",\"[S1, S2, S3]\",[S1]\n2,(5),\"[S1, S2, S3]\",[S3]\n",
    );
    let said =
        typed(&["run", &file, "--config", &servers.config], "next\nnext\nlocks\nwal S2\nlog C1 --all\n");
    let parts =
        ["S3 took over C1 from S", "No account is locked", "S2: the last", "(5, 6, 7)", ".S1   (5, 6, 7)"];
    assert_in_order(&said, &parts);
}

#[cfg_attr(feature = "full", test)]
fn wait_finishes_a_transfer_that_an_earlier_run_has_left_in_doubt() {
    let dir = temp();
    let kept = dir.path().join("kept").display().to_string();
    at_prompt(&["--data-dir", &kept], "CF 700 2700 8\nfail C3\nquit\n");
    let said = at_prompt(&["--data-dir", &kept], "wait\nbalance 2700\n");
    assert!(said.contains("2700  18  18  18"), "{said}");
}
