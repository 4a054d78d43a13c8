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

/// Writes the `columns` of a table in every order, and with every separator.
fn every_layout(table: &[[&str; 5]], columns: &[usize]) -> Vec<String> {
    let mut texts = Vec::new();
    for order in orders(columns) {
        for (separator, quote) in [(",", "\""), (",", ""), (";", ""), ("\t", "")] {
            texts.push(lines(table, &order, separator, quote).join("\n"));
        }
    }
    texts
}

#[test]
fn the_header_decides_for_every_order_of_columns() {
    for (columns, rows) in [(&[0, 1, 2, 3, 4][..], 6), (&[0, 1, 2], 6), (&[0, 1], 6), (&[1, 2, 3], 4)] {
        let expected = parsed(&lines(&TABLE[..rows], columns, ",", "\"").join("\n"));
        for text in every_layout(&TABLE[..rows], columns) {
            assert_eq!(parsed(&text), expected, "{text}");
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

fn numbers(file: &SetFile) -> Vec<u64> {
    file.sets.iter().map(|set| set.number).collect()
}

fn warns(file: &SetFile, part: &str) -> bool {
    file.warnings.iter().any(|warning| warning.message.contains(part))
}

#[test]
fn a_further_column_named_set_leaves_the_numbers_to_the_first_column() {
    let expected = parsed("\n1,(1, 2, 3),[S1]\n2,(2, 3, 4),[S1]").sets;
    for first in ["No", "Nr.", "Test case"] {
        for name in ["Set", "SET", "Test set", "set_id"] {
            for [one, other] in [["basic", "basic"], ["7", "7"], ["2", "1"], ["", "7"], ["7", "hard"]] {
                for text in [
                    format!(
                        "{first},Transactions,Live,{name}\n1,(1, 2, 3),[S1],{one}\n2,(2, 3, 4),[S1],{other}"
                    ),
                    format!(
                        "{first};Transactions;{name};Live\n1;(1, 2, 3);{one};[S1]\n2;(2, 3, 4);{other};[S1]"
                    ),
                ] {
                    let file = parsed(&text);
                    assert_eq!(file.sets, expected, "{text}");
                    assert!(warns(&file, &format!("the column {name:?} is skipped")), "{text}");
                }
            }
        }
    }
}

#[test]
fn further_columns_with_leading_names_are_skipped_if_they_hold_remarks() {
    let expected = parsed("\n1,(1, 2, 3),[S1]").sets;
    for text in [
        "Transactions,Live,Set\n(1, 2, 3),[S1],basic",
        "Row,Transactions,Live,Set\n1,(1, 2, 3),[S1],basic",
        "Set,Input,Live,Operation\n1,(1, 2, 3),[S1],(see above)",
        "Set,Input,Live,From,To,Amount\n1,(1, 2, 3),[S1],7,8,9",
        "Set,Live,Transaction,From,To,Amount\n1,[S1],(1, 2, 3),7,8,9",
        "from,to,amount,live,set\n1,2,3,[S1],basic",
        "from,to,amount paid,live,amount\n1,2,9,[S1],3",
        "set,from,to,amount\n1,(1, 2, 3),[S1]",
    ] {
        assert_eq!(parsed(text).sets, expected, "{text}");
    }
}

#[test]
fn a_first_column_that_cannot_hold_the_sets_yields_to_the_named_one_with_a_warning() {
    let text = "No,Transactions,Live,Set\n1,(1, 2, 3),[S1],7\n2,(2),,7\n3,(3),[S2],8";
    let file = parsed(text);
    assert_eq!(numbers(&file), [7, 8]);
    assert!(warns(&file, "are read from the column \"Set\""), "{:?}", file.warnings);

    assert_eq!(numbers(&parsed("Case,Transactions,Set\nrent,(1, 2, 3),7\nread,(2),8")), [7, 8]);
    assert!(refusal(&text.replace("(3)", "(3, 4)")).starts_with("4: "));
}

/// A file with a column each for the sender, the receiver and the amount.
const SPREAD_TABLE: [[&str; 5]; 7] = [
    ["set", "sender", "receiver", "amount", "live servers"],
    ["1", "F(S3)", "", "", "[S1, S2, S3]"],
    ["", "41", "42", "6", ""],
    ["1", "(42)", "", "", ""],
    ["", "", "", "LF", ""],
    ["2", "42", "43", "16", "[S1, S2]"],
    ["", "partition [S1] [S2, S3]", "", "", ""],
];

/// The same file with a column of transactions.
const MERGED_TABLE: [[&str; 5]; 7] = [
    ["set", "transaction", "", "", "live servers"],
    ["1", "F(S3)", "", "", "[S1, S2, S3]"],
    ["", "(41, 42, 6)", "", "", ""],
    ["1", "(42)", "", "", ""],
    ["", "LF", "", "", ""],
    ["2", "(42, 43, 16)", "", "", "[S1, S2]"],
    ["", "partition [S1] [S2, S3]", "", "", ""],
];

#[test]
fn sender_receiver_and_amount_may_have_columns_in_every_order() {
    for (spread, merged, rows) in
        [(&[0, 1, 2, 3, 4][..], &[0, 1, 4][..], 7), (&[0, 1, 2, 3], &[0, 1], 7), (&[1, 2, 3, 4], &[1, 4], 5)]
    {
        let expected = parsed(&lines(&MERGED_TABLE[..rows], merged, ",", "\"").join("\n"));
        for text in every_layout(&SPREAD_TABLE[..rows], spread) {
            assert_eq!(parsed(&text), expected, "{text}");
        }
    }
}

#[test]
fn the_columns_of_a_transfer_are_found_under_other_names_and_among_remarks() {
    let rows = |text: &str| {
        let sets = parsed(text).sets.into_iter();
        Vec::from_iter(sets.flat_map(|set| set.rows.into_iter().map(move |row| (set.number, row.command))))
    };
    let expected = rows("1,(1, 2, 6)\n2,F(S3)");
    for text in [
        "set,from,to,amount\n1,1,2,6\n2,F(S3)",
        "SET NUMBER, Payer, Payee, Amount (units)\r\n1, A, B, 6\r\n2, F(S3), , \r\n",
        "No;fromAccount;to_id;amt\n1;1;2;6,0\n2;F(S3);;",
        "My tests\n\nset,from,to,amount\n# The first set\n1,1,2,6\n2,F(S3)",
        "Remark,Set,From,To,Amount\nrent,1,1,2,6\nfails,2,F(S3)",
        "Value date,From,To,Amount,Set,Sender balance\n20270104,1,2,6,1,4\n,F(S3),,,2",
        "set,from,to,amount,live\n1,1,2,6,[S3]\n2,F(S3),[S3]",
    ] {
        assert_eq!(rows(text), expected, "{text}");
    }

    // A spreadsheet turns a read into a negative number.
    assert_eq!(rows("set,from,to,amount\n1,1,2,6\n,-2,,"), rows("1,(1, 2, 6)\n,(2)"));
}

#[test]
fn a_row_may_have_one_cell_in_place_of_the_three_columns() {
    for (further, row, usual) in [
        ("remark", "4 5 6", "(4, 5, 6)"),
        ("remark", "\"4,5,6\",rent", "(4, 5, 6)"),
        ("remark", "-2,a read", "(2)"),
        ("remark", "(2),a read", "(2)"),
        ("live", "(2),,,db", "(2),,db"),
    ] {
        let file = parsed(&format!("from,to,amount,{further}\n1,2,3\n{row}"));
        let expected = parsed(&format!("\n1,(1, 2, 3)\n,{usual}"));
        assert_eq!((file.sets, file.notes), (expected.sets, expected.notes), "{row}");
    }
}

#[test]
fn an_incomplete_or_doubtful_transfer_in_columns_is_refused() {
    for (row, part) in [
        ("2,41,42", "3: the transfer has no amount"),
        ("2,,42,6", "3: the transfer has no sender"),
        ("2,41,,", "3: the transfer has no receiver"),
        ("2,41,F(S3),6", "3: \"F(S3)\" shares its row"),
        ("2,,,", "3: the row has no transaction"),
        ("2,41,42,\"1,000\"", "3: the number \"1,000\" has a separator"),
        ("2,41,42,6.5", "is a fraction"),
        ("2,41,42,1,000", "3: "),
        ("2,41,42,6,5", "3: "),
        ("# 2,41,42,6\n,42,43,1", "3: this comment holds the start of set 2"),
    ] {
        let error = refusal(&format!("set,sender,receiver,amount\n1,1,2,3\n{row}\n"));
        assert!(error.contains(part), "{row}: {error}");
    }
    assert!(refusal("set,from,to,amount\n1,41,42,").starts_with("2: the transfer has no amount"));
}
