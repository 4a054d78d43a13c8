//! The waits, warnings, logs and slots that a run shows.

use super::tour::assert_in_order;
use crate::support::{put, run, temp, typed};

#[test]
fn attempts_and_waits_are_shown_apart_from_the_work() {
    let dir = temp();
    let file = put(dir.path(), "locks.csv", "1,CF (70, 2070, 9)\n,(70, 71, 2)\n,R(S2)\n,(1500)\n,(2070)\n");
    let out = run(&["run", &file, "--servers", "1"]).with_code(0).out;
    assert_in_order(
        &out,
        &[
            "lock-contention",
            " attempts; pauses",
            "+",
            "balance 19",
            "waiting for locks",
            "+",
            "1 transfer took",
        ],
    );
    assert_eq!(out.matches("waiting for locks").count(), 1, "{out}");
}

#[test]
fn logs_and_slots_show_phases_letters_and_named_payments() {
    let dir = temp();
    let file = put(dir.path(), "letters.csv", "1,\"(A, J, 3), (A, J, 99)\"\n");
    let payment = "open alice/EUR\nopen bob/EUR\ndeposit alice/EUR 50\ntransfer alice/EUR bob/EUR 12 KEY rent\n\
                   transfer alice/EUR bob/EUR 77\n";
    let slots: String = (1..=8).chain([999]).map(|n| format!("PrintStatus({n})\n")).collect();
    let commands = format!("next\nbalance B\nPrintDatastore\nfail S3\n{payment}log\n{slots}");
    let said = typed(&["run", &file, "--clusters", "2", "--accounts", "10", "--split-commas"], &commands);
    let phases = ["(A, J, 3) ↔ prepare", "(A, J, 3) ↔ commit", "(A, J, 99) ↔ prepare", "(A, J, 99) ↔ abort"];
    assert_in_order(&said, &[&["┆ (A, J, 3)", " B  10"][..], &phases, &["S3 has all 4"]].concat());
    assert_in_order(
        &said,
        &[" (alice/EUR, bob/EUR, 12)", "applied", "prepare", "as on S1", "slot 999", "empty"],
    );
    assert!(!said.contains("bob/EUR, 77)") && !said.contains("differs"), "{said}");
}

#[test]
fn a_file_for_another_bank_gets_the_flags_that_fit_it() {
    let dir = temp();
    let file = put(dir.path(), "other.csv", "1,(3500, 6500, 1),[n1]\n2,(3500),[n1]\n");
    let warnings = |flags: &[&str]| run(&[&["run", &file, "--interactive"], flags].concat()).with_code(0).err;
    let parts =
        ["begins each set afresh", "--no-guess", "C2 and C3 are never live", "--accounts and --clusters"];
    assert_in_order(&warnings(&[]), &parts);
    assert!(!warnings(&["--no-guess"]).contains(parts[0]));
    assert!(!warnings(&["--clusters", "1", "--accounts", "9000"]).contains("warning"));
}
