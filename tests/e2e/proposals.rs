//! The flags that `bank import` proposes, pasted into a shell as a user would.

use std::process::Command;

use crate::support::{Ran, put, run, temp};

const STATEMENT: &str = "--counter-account world --statement-of me/EUR --decimals 2 --derive-keys";
const SIGNED: &str = "--column direction=";

fn dry_run(file: &str, flags: &str) -> Ran {
    let split = Command::new("sh").args(["-c", &format!("printf '%s\\n' --dry-run {flags}")]).output();
    let words = String::from_utf8(split.expect("a shell").stdout).expect("text");
    let dir = temp();
    let path = put(dir.path(), "file.csv", file);
    run(&["import", &path].into_iter().chain(words.lines()).collect::<Vec<_>>())
}

/// Checks that the proposal for `file` has `flags`, and books the `totals` that it announces.
#[track_caller]
fn assert_proposed(file: &str, flags: &str, totals: &str) -> Ran {
    let message = dry_run(file, "").with_code(2).err;
    let proposal = message.lines().last().expect("a line");
    assert!(proposal.contains(flags) && message.contains(totals), "{message}");
    let filled = proposal[proposal.find("--").expect("a flag")..].replace("<account>", "me");
    let filled = filled.replace("<code>", "EUR").replace("<--day-first or --month-first>", "--day-first");
    let signs = if message.contains("nothing proves the signs") { SIGNED } else { "" };
    let ran = dry_run(file, &format!("{filled} {signs}")).with_code(0);
    let last_line = ran.err.lines().last().unwrap_or_default();
    assert!(!filled.contains("--counter-account") || last_line.ends_with(totals), "{ran:?}");
    ran
}

fn in_both_orders(file: &str) -> [String; 2] {
    let mut lines: Vec<&str> = file.split_inclusive('\n').collect();
    lines[1..].reverse();
    [file.into(), lines.concat()]
}

#[test]
fn a_proposal_books_what_it_announces() {
    for (file, flags, totals) in [
        ("key,from,to,amount,currency\nk,a,b,1.25,EUR\nl,a,b,5,jpy\n", "--decimals 2,JPY=0", "b/JPY: in 5,"),
        ("key,Account,Account,amount\nk,a/E,b/E,1\n", "--column to='Account#2'", "a/E: in 0, out 1"),
        ("Payments\nstep,Sender,Receiver,amount\n1,a,b,£1.25\n", "=step --currency GBP", "net -1.25"),
        ("Datum;Betrag $(x)'s;Währung\n30.11.26;-1,25;EUR\n", "--decimals 2 --day-first", "net -1.25"),
        ("Date,Amount\n03/04/2026,2.00 CHF\n", "--currency CHF", "net 2.00"),
        ("Txn ID,Amount,Kind\nt1,1.25,DR\n", "--column direction=Kind", "in 0.00, out 1.25, net -1.25"),
        ("Amount,\n30.00,\n10.00,CR\n", "--column debit=Amount", "net -20.00"),
        ("Amount,Paid Out,Paid In\n7.00,,7.00\n-2.00,-2.00,\n", "--column amount=''", "net 5.00"),
        ("Amount,Debit,Credit\n7.00,,7.00\n2.00,2.00,\n", "--column amount=''", "net 5.00"),
        ("Amount,Fee,Net\n5.00,0.20,4.80\n", "--column amount=Net", "net 4.80"),
        ("Amount,Fee,Balance\n9.00,0,9.00\n0,0.50,8.50\n-1,0.50,7\n", "--column fee=Fee", "net 7.00"),
        ("Amount,Fee,Balance\n9.00,0,9.00\n-1,0.50,8\n", "--derive-keys", "net 8.00"),
        ("Amount,State\n9.00,Done\n0.00,Done\n-1.00,Failed\n", "--skip-rows State=Failed", "net 9.00"),
    ] {
        assert_proposed(file, flags, totals);
    }
}

#[test]
fn flags_that_fail_on_a_later_row_are_not_proposed() {
    let file = format!("Amount,Details\n{}many,tea\n", "-1.50,tea\n".repeat(300));
    let message = dry_run(&file, "").with_code(2).err;
    assert!(message.contains("no flags were found") && message.contains("line 302"), "{message}");
}

#[test]
fn a_proposal_names_the_amounts_that_it_ignores() {
    for name in ["Fee", "Tax"] {
        let message = dry_run(&format!("Amount,{name}\n-5.00,0.20\n"), "").with_code(2).err;
        assert!(message.contains(&format!("the column {name:?} is not read")), "{message}");
    }
}

#[test]
fn running_balances_outrank_states() {
    for (rows, net) in [
        ("-4.00,Done,-4\n4.00,Pending,0\n3.00,Done,3\n", "net 3.00"),
        ("-4.00,Done,-4\n4.00,Pending,\n3.00,Done,3\n", "net 3.00"),
        ("4.00,Pending,4\n-4.00,Done,0\n3.00,Done,3\n", "net 3.00"),
        ("3.00,Done,3\n-7.00,Done,-4\n4.00,Pending,0\n", "net 0.00"),
        ("3.00,Done,3\n-9.00,Failed,3\n5.00,Pending,8\n-2.00,Done,6\n", "net 6.00"),
    ] {
        for file in in_both_orders(&format!("Amount,State,Balance\n{rows}")) {
            assert_proposed(&file, "--derive-keys", net);
            let skipping = format!("{STATEMENT} --skip-rows State=Pending --skip-rows State=Failed");
            let message = dry_run(&file, &skipping).with_code(2).err;
            assert!(message.contains("so remove --skip-rows State=Pending"), "{message}");
        }
    }
    for balance in ["", "0.00", "1.00", "open"] {
        let file = format!("Amount,State,Balance\n3.00,Done,3\n-2.00,Done,1\n-5.00,Pending,{balance}\n");
        for file in in_both_orders(&file) {
            assert_proposed(&file, "--skip-rows State=Pending", "net 1.00");
        }
    }
}

#[test]
fn unique_ids_become_keys_but_neither_parties_nor_row_numbers_do() {
    for (name, ids, flag) in [
        ("Tunnus", ["p_71", "p_9a", "p_3c"], "--column key=Tunnus"),
        ("id", ["880000017", "880000018", "x"], "--column key=id"),
        ("id", ["1", "2", "3"], "--derive-keys"),
        ("Tunnus", ["p_71", "p_71", "p_3c"], "--derive-keys"),
        ("Tunnus", ["FLAT12", "GAS7", "PHONE2"], "--derive-keys"),
        ("Client ID", ["c_1", "c_2", "c_3"], "--statement-of <account> --derive-keys"),
        ("Account Number", ["71000001"; 3], "--statement-of <account> --derive-keys"),
        ("Tili", ["FI2112345600000785", "FI4950009420028730", "FI1410093000123458"], "--derive-keys"),
    ] {
        let rows = ids.map(|id| format!("{id},2.00\n")).concat();
        assert_proposed(&format!("{name},Amount\n{rows}"), flag, "net 6.00");
    }
    let rows: String = (0..300).map(|number| format!("p{number:03},1.00\n")).collect();
    assert_proposed(&format!("Tunnus,Amount\n{rows}p007,2.00\n"), "--derive-keys", "net 302.00");
}

#[test]
fn equal_payments_around_a_local_midnight_get_different_keys() {
    let files = ["2026-03-31 19:00:00 -0700", "2026-04-01 08:00:00 -0700"]
        .map(|time| format!("Date,Amount\n{time},2.00\n"));
    let [march, april] = files.each_ref().map(|file| assert_proposed(file, "--derive-keys", "net 2.00").out);
    assert_ne!(march, april);

    let [march, april] =
        files.each_ref().map(|file| dry_run(file, &format!("{STATEMENT} {SIGNED}")).with_code(0).out);
    assert_eq!(march, april, "the flag without a value keeps its keys");
}

#[test]
fn proposed_keys_use_the_most_exact_time() {
    for (names, cells, value) in [
        ("Date,Uhrzeit", "2026-04-01,9:30 PM", "=Uhrzeit"),
        ("Date,Time", "2026-04-01,093015", "=Time"),
        ("Date,Paid", "2026-04-01 09:30,2026-04-01T09:30:15.120Z", "=Paid"),
        ("Date,Timestamp", "2026-04-01 09:30:15,1775035815120", "=Timestamp"),
        ("Available,Date", "2026-04-03 12:00,2026-04-01 9:30", "=Date"),
        ("Date,Updated", "2026-04-01 09:30,2026-04-02 10:00:01", "=Date"),
        ("Date,Time", "2026-04-01 00:00:00,09:30", "=Time"),
        ("Date,\"Time, local\"", "2026-04-01,09:30", "='#2'"),
        ("Date,Text", "2026-04-01,Train at 09:30", ""),
    ] {
        let file = format!("{names},Amount\n{cells},2.00\n");
        assert_proposed(&file, &format!("--derive-keys{value} "), "net 2.00");
    }
    let with_gap = "Date,Done,Amount\n2026-04-01 09:30,2026-04-01 09:30:15,2.00\n2026-04-01 09:40,,2.00\n";
    assert_proposed(with_gap, "--derive-keys=Date ", "net 4.00");
}

#[test]
fn descriptions_replace_a_memo_column_with_gaps() {
    for (first, second, expected) in [("", "", ",Bus\n"), ("gift", "", ",Bus\n"), ("gift", "work", ",work\n")]
    {
        let file = format!("Description,Amount,Memo\nTea,-2.00,{first}\nBus,-3.00,{second}\n");
        let ran = assert_proposed(&file, "--derive-keys", "net -5.00");
        assert!(ran.out.ends_with(expected), "{ran:?}");
    }
}

/// Returns the line that doubts the signs, if there is one.
fn doubt_about_signs(file: &str, flags: &str) -> Option<String> {
    let ran = dry_run(file, &format!("{STATEMENT} {flags}"));
    let doubt = ran.err.lines().find(|line| line.contains("the signs")).map(String::from);
    ran.with_code(if doubt.is_some() { 2 } else { 0 });
    doubt
}

#[test]
fn unproven_signs_get_one_line_with_the_flags_that_reverse_them() {
    for (file, flags, remedy) in [
        ("Amount\n5.00\n-1.00\n", "", "--column debit=Amount"),
        (
            "Amount,Net\n5.10,5.00\n-1.00,-1.00\n",
            "--column amount=Net",
            "--column amount= --column debit=Net",
        ),
    ] {
        let doubt = doubt_about_signs(file, flags).expect("a doubt");
        assert!(doubt.contains("pays 5.00 into me/EUR") && doubt.contains(remedy), "{doubt}");
        assert!(dry_run(file, flags).with_code(2).err.contains(remedy), "the proposal has it too");
        assert!(dry_run(file, &format!("{STATEMENT} {remedy}")).err.ends_with("net -4.00\n"));
        assert_eq!(doubt_about_signs(file, remedy), None);
        assert_eq!(doubt_about_signs(file, &format!("{flags} --column direction=")), None);
    }
}

#[test]
fn running_balances_settle_the_doubt_only_if_they_prove_the_signs() {
    for (file, is_proof) in [
        ("Kind,Amount,Balance\nWage,9,9\nCard,-2,7\nCard,-3,4\n", true),
        ("Date,Amount,Balance\n2026-04-01,5,90\n2026-04-02,5,95\n", true),
        ("Date,Amount,Balance\n2026-04-01,5,95\n2026-04-02,5,90\n", false),
        ("Amount,Balance\n5,95\n", false),
        ("Amount,Balance\n5,\n-2,\n", false),
    ] {
        for file in in_both_orders(file) {
            assert_eq!(doubt_about_signs(&file, "").is_none(), is_proof, "{file}");
        }
    }
}

#[test]
fn a_column_of_debits_needs_a_confirmation_if_all_rows_have_one_sign() {
    for (last, is_doubted) in [("1.00", true), ("-1.00", false)] {
        let doubt =
            doubt_about_signs(&format!("Amount,Laji\n5.00,Otto\n{last},Pano\n"), "--column debit=Amount");
        assert_eq!(doubt.is_some_and(|doubt| doubt.contains("another column")), is_doubted);
    }
}
