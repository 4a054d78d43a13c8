//! Headers that put the columns in another order.

use shardpaxosbank::internal::set_file::SetFile;

use super::{parse_text, refusal};

/// The cells of a file in the usual order, line by line.
const TABLE: [[&str; 5]; 6] = [
    ["Set Number", "Transactions", "Live Servers", "Contact Servers", "Remark"],
    ["1", "(41, 42, 6)", "[S1, S2, S3]", "[S2]", "pays"],
    ["", "F(S3)", "", "", ""],
    ["1", "(42)", "", "", ""],
    ["2", "partition [S1] [S2, S3]", "[S1, S2, S3, S4]", "", "db"],
    ["", "LF", "", "", ""],
];

/// Returns every order of the columns.
fn orders(columns: &[usize]) -> Vec<Vec<usize>> {
    let Some((last, others)) = columns.split_last() else { return vec![Vec::new()] };
    let mut all = Vec::new();
    for order in orders(others) {
        all.extend((0..=order.len()).map(|at| [&order[..at], &[*last], &order[at..]].concat()));
    }
    all
}

fn lines(table: &[[&str; 5]], order: &[usize], separator: &str, quote: &str) -> Vec<String> {
    let line = |row: &[&str; 5]| Vec::from_iter(order.iter().map(|at| format!("{quote}{}{quote}", row[*at])));
    table.iter().map(|row| line(row).join(separator)).collect()
}

fn parsed(text: &str) -> SetFile {
    parse_text(text).unwrap_or_else(|why| panic!("{why}\n{text}"))
}

#[test]
fn the_header_decides_for_every_order_of_columns() {
    for (columns, rows) in [(&[0, 1, 2, 3, 4][..], 6), (&[0, 1, 2], 6), (&[0, 1], 6), (&[1, 2, 3], 4)] {
        let expected = parsed(&lines(&TABLE[..rows], columns, ",", "\"").join("\n"));
        for order in orders(columns) {
            for (separator, quote) in [(",", "\""), (",", ""), (";", ""), ("\t", "")] {
                let text = lines(&TABLE[..rows], &order, separator, quote).join("\n");
                assert_eq!(parsed(&text), expected, "{text}");
            }
        }
    }
}

#[test]
fn a_comment_cannot_hide_the_start_of_a_set_in_any_order() {
    for order in orders(&[0, 1, 2]) {
        let mut lines = lines(&TABLE, &order, ",", "\"");
        lines[4].insert_str(0, "# ");
        let error = refusal(&lines.join("\n"));
        assert!(error.starts_with("5: this comment holds the start of set 2"), "{error}");
    }
}

#[test]
fn names_move_a_column_only_if_the_first_row_agrees() {
    let expected = parsed("\n7,(1, 2, 3),[S1]").sets;
    for text in [
        "Nr,Live,Transfer (from, to, amount)\n7,[S1],(1, 2, 3)",
        "Row,Transaction,Live,set_id\n1,(1, 2, 3),[S1],7",
        "Transactions\n7,(1, 2, 3),[S1]",
        "Transaction,Details,Live\n7,(1, 2, 3),[S1]",
        "Test,Transaction,Live,Set size\n7,(1, 2, 3),[S1],1",
        "Live,Transactions,Set\n7\t(1, 2, 3)\t[S1]",
    ] {
        assert_eq!(parsed(text).sets, expected, "{text}");
    }
}
