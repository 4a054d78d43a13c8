//! Several transfers in one cell.

use shardpaxosbank::internal::set_file::{self, SetCommand};
use shardpaxosbank::types::{AccountId, Transfer};

use super::{count_transactions, parse_text};

fn t(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

#[test]
fn transfers_may_stand_side_by_side_however_they_are_written() {
    let expected = [t(100, 501, 8), t(100, 1501, 3)];
    for cell in [
        "\"(100, 501, 8) (100, 1501, 3)\"",
        "\"(100,501,8),(100,1501,3)\"",
        "\"(100; 501; 8)  (100; 1501; 3)\"",
        "\"(100, 501, 8) + (100, 1501, 3)\"",
        "\"(100, 501, 8)\n(100, 1501, 3)\"",
        "“(100, 501, 8)\u{a0}(100, 1501, 3)”",
        "(100, 501, 8) (100, 1501, 3)",
        "(100,501,8)+(100,1501,3)",
        "\"(100, 501, 8, quorum) (100, 1501, 3)\"",
    ] {
        let text = format!("1,{cell},[S1]\n,(7),\n");
        let file = parse_text(&text).unwrap_or_else(|e| panic!("{cell}: {e}"));
        let rows = &file.sets[0].rows;
        assert_eq!(rows[0].command, SetCommand::Transaction(expected.into()), "{cell}");
        assert_eq!((rows.len(), count_transactions(&file)), (2, 1), "{cell}");
        assert_eq!(Vec::from_iter(rows[0].command.accounts()), [100, 501, 100, 1501].map(AccountId));
    }
}

#[test]
fn nothing_but_transfers_stands_beside_a_transfer() {
    for (cell, part) in [
        ("(1, 2, 3) (4)", "\"(4)\" appears beside other transactions"),
        ("(1, 2, 3) (4, 5, x)", "malformed amount \"x\""),
        ("(1, 2, 3) F(S1)", "\"(1, 2, 3) F(S1)\" contains something other than transfers"),
        ("(1, 2, 3) (4, 5, 6", "malformed transaction"),
    ] {
        let error = parse_text(&format!("1,\"{cell}\",[S1]\n")).expect_err(cell).to_string();
        assert!(error.contains(part) && error.contains("accepted: "), "{cell}: {error}");
    }
    let many = "(1, 2, 3) ".repeat(Transfer::MAX_PER_TRANSACTION + 1);
    let error = parse_text(&format!("1,\"{many}\",[S1]\n")).expect_err("too many").to_string();
    assert!(error.ends_with("1001 transfers in one cell; accepted: at most 1000"), "{error}");
}

#[test]
fn the_command_line_takes_transfers_with_or_without_parentheses() {
    for text in ["100,501,8", "(100, 501, 8)", " 100 ; 501;8 "] {
        assert_eq!(set_file::transfer(text), Ok(t(100, 501, 8)), "{text}");
    }
    assert!(set_file::transfer("100,501").is_err_and(|why| why.to_string().contains("FROM,TO,AMOUNT")));
}
