//! Statements whose other columns decide what a row means.

use super::layouts::{parsed, statement};
use super::*;

const FEES: &str = "date,amount,Fee,Balance\n2026-03-01,80.00,0.00,80.00\n2026-03-02,-20.00,0.50,59.50\n\
                    2026-03-03,0.00,4.00,55.50\n";
const STATES: &str = "date,amount,Status,Balance\n2026-03-01,80.00,Done,80.00\n2026-03-02,-9.00,Declined,\n\
                      2026-03-03,-5.00,Done,75.00\n2026-03-04,-7.00,Pending,\n";
const CARD: &str = "date,Amount,\n2026-03-01,30.00,\n2026-03-09,10.00,CR\n";

fn doubts(file: impl AsRef<[u8]>, layout: &CsvLayout) -> String {
    valid(file, layout).doubts.to_string()
}

fn with_columns(columns: &[&str]) -> CsvLayout {
    CsvLayout { renamed: parsed(columns), skips_no_ops: true, ..statement() }
}

/// The sum that a file books on `me/EUR`, and its doubts.
fn booked(file: &str, layout: &CsvLayout) -> (i64, String) {
    let plan = valid(file, layout);
    let mut sum = 0;
    for transfer in requests_of(&plan).iter().flat_map(Request::transfers) {
        sum += transfer.amount.0 as i64 * if transfer.to.is_world() { -1 } else { 1 };
    }
    (sum, plan.doubts.to_string())
}

fn newest_first(file: &str) -> String {
    let mut lines: Vec<&str> = file.split_inclusive('\n').collect();
    lines[1..].reverse();
    lines.concat()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

#[test]
fn balances_that_fit_pass_in_either_direction_of_time() {
    for (file, sum) in [
        ("amount,Running Bal.\n10,110\n-3,107\n-4,103\n", 300),
        ("amount,Saldo (EUR)\n10,10\n-3,\n-9,2 S\n", -200),
        ("debit,balance\n10,10\n5,15\n-12,3\n", -300),
        ("debit,credit,balance\n,5,5 CR\n7,,2 DR\n1,,3DR\n", -300),
    ] {
        for file in [file.into(), newest_first(file)] {
            assert_eq!(booked(&file, &statement()), (sum, String::new()), "{file}");
        }
    }
    let two_accounts = "account,amount,balance\nme/EUR,5,5\nyou/EUR,1,91\nme/EUR,2,7\nyou/EUR,1,92\n";
    assert_eq!(booked(two_accounts, &CsvLayout { statement_of: None, ..statement() }).0, 900);
}

#[test]
fn a_difference_names_its_line_and_its_likely_cause() {
    let layout = with_columns(&[]);
    let message = error(FEES, &layout);
    assert_starts(&message, "line 3: the balance differs by -20.50 from that of line 2, but -20.00 would be");
    assert_has(&message, &["try --column fee=Fee", "--column balance= skips", "2 differences"]);
    assert_starts(&error(newest_first(FEES), &layout), "line 2: the balance differs by -4.00");
    for (file, cause) in [
        (STATES, "line 3 has no balance"),
        ("debit,credit,balance\n9,,9\n5,,14\n,1,13\n", "the wrong direction"),
        ("amount,balance\n9,9\n5,14\n1,18\n2,20\n", "line 4: the balance differs by 4.00"),
        ("amount,balance\n9,many\n", "line 2: the balance \"many\" is not a number"),
    ] {
        assert_has(&error(file, &layout), &[cause]);
    }
    assert_eq!(booked(FEES, &with_columns(&["balance="])).0, 6000);
}

#[test]
fn amounts_that_include_their_fees_are_recognised() {
    let file = "amount,Fee,balance\n-51,1,49\n-11,1,38\n";
    assert_has(&error(file, &with_columns(&["fee=Fee"])), &["include the fees", "try --column fee= "]);
}

#[test]
fn a_row_without_a_balance_is_doubted_at_either_end_if_time_may_run_both_ways() {
    let file = "amount,balance\n-5,\n-500,100\n";
    for file in [file.into(), newest_first(file)] {
        assert_has(&booked(&file, &statement()).1, &["may be pending"]);
    }
}

#[test]
fn fees_are_charged_only_on_request() {
    for file in [FEES.into(), FEES.replace(",0.50", ",-0.50").replace(",4.00", ",-4.00")] {
        assert_eq!(booked(&file, &with_columns(&["fee=Fee"])), (5550, String::new()));
    }
    let both_signs = FEES.replace(",0.50", ",-0.50");
    assert_starts(
        &error(both_signs, &with_columns(&["fee=Fee"])),
        "line 3: the fee \"-0.50\" may or may not",
    );
}

#[test]
fn rows_are_left_out_by_a_value() {
    let without = |values: &[&str]| CsvLayout { skipped_rows: parsed(values), ..statement() };
    assert_eq!(booked(STATES, &without(&["status=declined", "Status=PENDING"])), (7500, String::new()));
    assert_eq!(booked(STATES, &without(&["Balance="])).0, 7500);
    let (sum, doubts) = booked(STATES, &without(&["Status=Declined", "Status=Pendign"]));
    assert_eq!(sum, 6800);
    assert_has(&doubts, &["line 5", "add --skip-rows Status=Pending"]);
    assert_starts(&error(STATES, &without(&["State=Pending"])), "line 1: the header lacks State");
}

#[test]
fn ignored_amounts_marks_and_states_are_doubted_unless_the_balances_confirm_the_rows() {
    let header = "amount,Fee,Side,Status,Phase,Day";
    let rows = ["5.00,0.10,CR,done,ok,30.11.26", "-2.00,0.20,DR,held,failed,1.12.26"];
    let found = doubts(format!("{header}\n{}\n{}\n", rows[0], rows[1]), &statement());
    let kinds = ["proves the signs", "has amounts", "has marks", "Status=held", "Phase=failed"];
    assert_eq!(found.lines().count(), kinds.len(), "{found}");
    assert_has(&found, &kinds);

    let with_balances = format!("{header},Balance\n{},15\n{},13\n", rows[0], rows[1]);
    for file in [newest_first(&with_balances), with_balances] {
        assert_eq!(doubts(file, &statement()), "");
    }
}

#[test]
fn a_mark_decides_over_a_column_of_charges() {
    assert_has(&doubts(CARD, &with_columns(&["debit=Amount"])), &["line 3: the column \"#3\" is not read"]);
    assert_eq!(booked(CARD, &with_columns(&["debit=Amount", "direction=#3"])), (-2000, String::new()));
}

#[test]
fn a_separator_at_the_end_of_the_header_cuts_no_row_off() {
    assert_eq!(booked("debit,credit,balance,\n,500,500\n20,,480", &statement()).0, 48_000);
    for file in ["debit,credit,balance,\n,5,5\n2,", "amount,\n-5,DR\n-2"] {
        assert_has(&error(file, &statement()), &["line 3", "may be cut off"]);
    }
}

#[test]
fn a_direction_may_say_how_the_money_has_moved() {
    let file = |direction| format!("amount,direction\n9,Credit\n2,{direction}\n");
    assert_eq!(booked(&file("Withdrawal by cheque"), &statement()).0, 700);
    for direction in ["credit card", "deposit to savings", "debit in error reversed"] {
        assert_has(&error(file(direction), &statement()), &["is unknown"]);
    }
}
