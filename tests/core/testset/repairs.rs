//! Damage that spreadsheets, editors and people do to set files: one example of each kind, with the
//! expected result.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::coordinator::NumberedRequest;
use shardpaxosbank::internal::set_file::{Keyed, ReportNote, SetCommand, SetFile, parse};
use shardpaxosbank::types::{AccountId, NodeId};

use super::{commands, parse_text, refusal, servers, transfer};

const LIVE: &str = "\"[S1, S2, S3]\"";

fn read(account: u64) -> SetCommand {
    SetCommand::Balance(AccountId(account))
}

/// The numbers and commands of the sets.
fn sets(file: &SetFile) -> Vec<(u64, Vec<SetCommand>)> {
    file.sets.iter().map(|set| (set.number, commands(set))).collect()
}

fn warnings(file: &SetFile) -> Vec<String> {
    file.warnings.iter().map(ToString::to_string).collect()
}

/// Checks that `text` is read as these sets, with one warning for each of these beginnings.
fn assert_read(text: &str, expected: &[(u64, Vec<SetCommand>)], warned: &[&str]) -> SetFile {
    let file = parse_text(text).unwrap_or_else(|e| panic!("{e}\n{text}"));
    assert_eq!(sets(&file), expected, "{text}");
    let said = warnings(&file);
    let all =
        said.len() == warned.len() && said.iter().zip(warned).all(|(said, start)| said.starts_with(start));
    assert!(all, "{said:#?}, expected {warned:?}\n{text}");
    file
}

fn assert_refused(text: &str, start: &str, accepted: &str) {
    let error = refusal(text);
    let (what, remedy) = error.split_once("; accepted: ").unwrap_or_else(|| panic!("no remedy: {error}"));
    assert!(what.starts_with(start) && remedy.contains(accepted), "{error}\n{text}");
}

#[test]
fn a_read_that_a_spreadsheet_negated_is_read_and_told_once() {
    let text = format!("1,\"(1, 2, 3)\",{LIVE}\n,-100,\n,(7),\n,-3000,\n,-9999,\n");
    let expected = [(1, vec![transfer(1, 2, 3), read(100), read(7), read(3000), read(9999)])];
    assert_read(&text, &expected, &["2: a spreadsheet made -100 of (100)"]);
    assert_read("1,-7,[]\n", &[(1, vec![read(7)])], &["1: a spreadsheet made -7 of (7)"]);
}

/// Spreadsheets turn `(100,501,800)` and `(1,2,345)` into numbers, which removes the commas along
/// with the parentheses.
#[test]
fn a_transfer_that_a_spreadsheet_made_a_number_is_never_read_as_an_account() {
    for number in ["-100501800", "-12345", "-10000", "\"-100,501,800\"", "-1.00502E+08", "-100.5"] {
        assert_refused(&format!("1,(1),{LIVE}\n,{number},\n"), "2: ", "formatted as text");
    }
}

#[test]
fn a_number_with_separators_may_be_meant_as_one() {
    for text in ["1,\"(1,234,567)\",[S1]", "1;(1,234,567);[S1]"] {
        assert_read(text, &[(1, vec![transfer(1, 234, 567)])], &["1: (1,234,567) is read as a transfer"]);
    }
    for text in ["1,\"(1, 234, 567)\",[S1]", "1,\"(1,234,56)\",[S1]", "1,\"(A,234,567)\",[S1]"] {
        assert_eq!(warnings(&parse_text(text).unwrap()), Vec::<String>::new(), "{text}");
    }
}

#[test]
fn a_broken_formula_is_no_comment() {
    let text = format!("1,(1),{LIVE}\n#DIV/0!,\"(501, 100, 3)\",{LIVE}\n,(2),\n");
    assert_refused(&text, "2: malformed set number \"#DIV/0!\", the error of a formula", "0 to");
    assert_refused(&format!("#N/A,(1),{LIVE}\n"), "1: malformed set number", "0 to");
    assert_refused(
        &format!("1,#NAME?,{LIVE}\n"),
        "1: malformed transaction \"#NAME?\", the error of a",
        "(account)",
    );
}

#[test]
fn a_comment_may_not_hide_the_start_of_a_set() {
    let first = format!("1,(1),{LIVE}\n");
    for comment in
        [format!("#2,(2),{LIVE}"), format!("# 2,\"(1, 2, 3)\",{LIVE}\n# why"), format!("\"#2\",LF,{LIVE}")]
    {
        assert_refused(
            &format!("{first}{comment}\n,(3),\n"),
            "2: this comment holds the start of set 2",
            "a number",
        );
    }
    // Commented out are the whole set, one of several numbered rows, a row without a number, and a
    // line that only looks like a row.
    for (rest, more) in [
        (format!("#2,(2),{LIVE}\n#,(3),\n3,(4),{LIVE}\n"), vec![(3, vec![read(4)])]),
        (format!("#2,(2),{LIVE}\n#,(3),\n"), vec![]),
    ] {
        assert_read(&(first.clone() + &rest), &[vec![(1, vec![read(1)])], more].concat(), &[]);
    }
    for comment in ["#1,(2),[S1]", "#,(2),", "# 2, or so", "# (2), 5"] {
        assert_read(&format!("{first}{comment}\n,(3),\n"), &[(1, vec![read(1), read(3)])], &[]);
    }
}

#[test]
fn comments_that_a_spreadsheet_quoted_stay_comments() {
    let text = format!("1,(1),{LIVE}\n\"# now a read, from C1\",,\n,(2),\n");
    assert_read(&text, &[(1, vec![read(1), read(2)])], &[]);
}

#[test]
fn titles_are_passed_over_but_never_data() {
    let header = "Set Number,Transactions (from, to, amount),Live Nodes";
    let rows = format!("1,(1),{LIVE}\n");
    let expected = [(1, vec![read(1)])];
    assert_read(&format!("{header}\n{rows}"), &expected, &[]);
    assert_read(&format!("Lab 3,,\n{header}\n{rows}"), &expected, &["1: \"Lab 3\" is above the header"]);
    let file =
        assert_read(&format!(",Lab 3,\n\nBy me,,\n{header}\n-,-,-\n{rows}"), &expected, &["1: \"Lab 3\""]);
    assert_eq!(file.warnings[0].more, 2);
    for (row, what) in [
        ("1.0,\"100, 501, 8\",[S1]", "1: malformed transaction \"100, 501, 8\""),
        ("x,\"100, 501, 8\",", "1: malformed set number \"x\""),
        ("Set 1,,[S1]", "1: malformed set number \"Set 1\""),
        ("One,F (S1),", "1: malformed set number \"One\""),
        ("| 1 | (1, 2, 3) | [S1] |", "1: malformed set number \"| 1 | (1\""),
    ] {
        assert_refused(&format!("{row}\n{rows}"), what, "");
    }
    assert_refused(&format!("{rows}{header}\n{rows}"), "2: malformed set number \"Set Number\"", "0 to");
}

#[test]
fn rows_need_neither_quotes_nor_lists() {
    let expected = [(1, vec![transfer(581, 2349, 9), transfer(1, 2, 3)])];
    let file =
        assert_read("1,(581,2349,9)\n1,(1,2,3)\n", &expected, &["1: no set has a list of live servers"]);
    assert_eq!(file.sets[0].live.len(), 9);
    let file = assert_read("1,(581,2349,9),[S1, n_2],[S1]\n,(1,2,3)\n", &expected, &[]);
    assert_eq!((file.sets[0].live.clone(), file.sets[0].contacts.clone()), (servers(&[1, 2]), servers(&[1])));
}

/// The output of a spreadsheet that expects semicolons: rows with quotes are quoted as a whole, and
/// others are not.
#[test]
fn rows_that_were_taken_for_one_cell_are_read() {
    let text = "Set Number,Transactions,Live Nodes\n\"1,\"\"(1, 2, 3)\"\",\"\"[S1, S2]\"\"\"\n,(7),\n\"2,\"\"(3, 4, 5)\"\",\"\"[S1]\"\"\"\n";
    let expected = [(1, vec![transfer(1, 2, 3), read(7)]), (2, vec![transfer(3, 4, 5)])];
    assert_read(text, &expected, &[]);
}

#[test]
fn a_list_without_a_set_number_is_told() {
    let text = format!("1,(1),{LIVE}\n,(2),{LIVE}\n,(3),\n");
    assert_read(
        &text,
        &[(1, vec![read(1), read(2), read(3)])],
        &["2: the row has a list of live servers but no"],
    );
}

#[test]
fn levels_notes_and_other_spellings_of_course_files() {
    let text = format!(
        "Set Number,Transactions,Live Nodes,,,\n1,\"(2002, 1001, 1, linearizable)\",{LIVE},,,view\n,\"(1001, ryw)\",,,,\n\
         ,\"(7, Quorum)\",,Reshard\n,\"(44,)\",\n,\"(a, J, 3)\",\n,'(c),\n"
    );
    let rows = vec![transfer(2002, 1001, 1), read(1001), read(7), read(44), transfer(1, 10, 3), read(3)];
    let file = assert_read(&text, &[(1, rows)], &["2: the note \"view\" is skipped"]);
    assert_eq!((file.warnings[0].more, file.notes), (0, [(2, [ReportNote::Reshard].into())].into()));
    let file = parse_text(&format!("1,(1),{LIVE},,Performance,ｌｏｇ\n,(2),,DB\n")).expect("three notes");
    assert_eq!(
        Vec::from_iter(file.requested_reports(&file.sets[0])),
        [ReportNote::Db, ReportNote::Log, ReportNote::Performance]
    );
    assert_refused(&format!("1,(1),{LIVE},,,print\n"), "1: unexpected field \"print\"", "reshard and view");
    for bad in ["(1, 2, eventual)", "(eventual)", "(1, strong)", "(K)", "(1, 2,)", "(1,,)", "(AB)"] {
        assert_refused(&format!("1,\"{bad}\",{LIVE}\n"), "1: malformed", "");
    }
}

#[test]
fn set_numbers_may_have_lost_their_form_but_not_their_value() {
    let text = format!("1.0,(1),{LIVE}\n1.0,(2),{LIVE}\n２,(3),{LIVE}\n");
    let expected = [(1, vec![read(1), read(2)]), (2, vec![read(3)])];
    assert_read(&text, &expected, &["1: the set number \"1.0\" is read as 1 (and one more row)"]);
    for number in ["1.5", "1.", "1E+03", "NaN", "Set 1"] {
        assert_refused(&format!("{number},(1),{LIVE}\n"), "1: malformed set number", "0 to");
    }
}

#[test]
fn what_is_no_text_is_named() {
    for (bytes, what) in [
        (&b"PK\x03\x04\x14\x00"[..], "Excel workbook"),
        (b"\xD0\xCF\x11\xE0\xA1\xB1", "Excel workbook"),
        (b"<!DOCTYPE html>\n<html>", "web page"),
        (b"{\\rtf1\\ansi", "rich text"),
        (b"1\0,\0(\0", "UTF-16 without a byte-order mark"),
    ] {
        let error = parse("f.csv", bytes, &Topology::default()).unwrap_err();
        assert!(error.line == 1 && error.message.contains(what), "{error}");
        assert!(error.message.contains("; accepted: "), "{error}");
    }
}

#[cfg_attr(feature = "full", test)]
fn a_row_has_a_limit() {
    let row = format!("1,(1),{LIVE}\n");
    let commas = ",".repeat(3 << 20);
    for long in
        [&*commas, &"x".repeat(3 << 20), &format!("\"{}", "x\n".repeat(3 << 20)), &format!("#{commas}")]
    {
        assert_refused(
            &format!("{row}{long}\n{row}"),
            "2: a row does not end within 1048576 bytes",
            "shorter rows",
        );
    }
    assert_read(&format!("{row}{}\n,(2),\n", ",".repeat(1 << 19)), &[(1, vec![read(1), read(2)])], &[]);
}

#[test]
fn whole_numbers_may_have_a_point() {
    let plain = transfer(71, 1072, 6);
    let keyed = Keyed { key: "1.5".into(), request: NumberedRequest::pay(plain.transfers().into()) };
    let keyed = SetCommand::Keyed(keyed.into());
    for (text, first, number) in [
        ("1,\"(71, 1072, 6.0)\",[S1]\n,(1072)", &plain, "\"6.0\" is read as 6"),
        (
            "1,\"(71.00, 1072.000, 6.0000)\",[S1]\n,(1072.0)",
            &plain,
            "\"71.00\" is read as 71 (and one more row)",
        ),
        ("1,\"(71, 1072, 6) KEY 1.5\",[S1]\n,-1072.00", &keyed, "\"1072.00\" is read as 1072"),
    ] {
        let file = parse_text(text).expect(text);
        assert_eq!(sets(&file), [(1, vec![first.clone(), read(1072)])], "{text}");
        assert!(warnings(&file).iter().any(|said| said.ends_with(number)), "{:?}", file.warnings);
    }
    for text in ["71,1072,6.0", "71.0,1072.0,6.0", "71.0 1072.0 6.0", "71;1072;6,00"] {
        let warned = ["1: the number ", "1: the rows have no set numbers"];
        assert_read(text, &[(1, vec![transfer(71, 1072, 6)])], &warned);
    }
    let held = |ttl: &str| parse_text(&format!("1,\"HOLD (1, 2, 3) KEY a TTL {ttl}\"")).expect(ttl).sets;
    assert_eq!(held("60.0"), held("60"));
}

#[test]
fn fractions_and_points_that_may_separate_thousands_are_refused() {
    for (text, start, accepted) in [
        ("1,(1, 2, 6.5)", "1: the amount \"6.5\" is a fraction", "a whole number"),
        ("1;2;3\n1;2;6,50", "2: the amount \"6.50\" is a fraction", "a whole number"),
        ("1,(1, 2, 1.000)", "1: the amount \"1.000\" may mean 1 or 1000", "without a point"),
        ("2.000,2,3", "1: the account \"2.000\" may mean 2 or 2000", "without a point"),
        ("1,(1.650)", "1: the account \"1.650\" is a fraction, or has a separator", "1650"),
        ("1,-1.000", "1: \"-1.000\" is what a spreadsheet makes", "formatted as text"),
        ("1;2;1,000", "1: the number \"1,000\" has a separator", "1000"),
        ("1,2,3\n1,\"1,650\",3", "2: the number \"1,650\" has a separator", "1650"),
        ("1 650,2,3", "1: the number \"1 650\" has a separator", "1650"),
        ("3.1E+01,3.2E+01,4E+00", "1: malformed account \"3.1E+01\"", "an integer"),
        ("Satz,Von,An,Betrag\n1.0,31.0,32.0,4.0", "1: no column is named for the sender", "a header"),
    ] {
        assert_refused(text, start, accepted);
    }
}

#[test]
fn lists_on_later_rows_may_repeat_the_state() {
    let rows = vec![read(1), SetCommand::Fail(NodeId(3)), read(2), SetCommand::Recover(NodeId(3)), read(3)];
    let all = "[S1, S2, S3]";
    let two = "[S1, S2]";
    for [on_failure, between, on_recovery] in [[all, two, two], [two, two, all], [all, all, all]] {
        let text =
            format!("1,(1),{all}\n1,F(S3),{on_failure}\n1,(2),{between}\n1,R(S3),{on_recovery}\n1,(3),{all}");
        let file = assert_read(&text, &[(1, rows.clone())], &[]);
        assert_eq!(file.sets[0].live, servers(&[1, 2, 3]));
    }
    let rows = vec![SetCommand::FailLeader, read(1)];
    let warned = ["2: LF fails the current leader"];
    assert_read(&format!("1,LF,{all}\n1,(1),[S2, S3]"), &[(1, rows)], &warned);
    for text in [
        format!("1,F(S3),{all}\n1,(1),[S1, S3]"),
        format!("1,F(S3),{all}\n1,(1),[S1]"),
        format!("1,LF,{all}\n1,(1),[S3]"),
        format!("1,(1),{two}\n1,(1),{all}"),
    ] {
        assert_refused(&text, "2: set 1 began with other live servers", "that F and R have left up");
    }
}

#[test]
fn a_lone_carriage_return_ends_a_line() {
    let lines = ["Set,Transactions,Live", "# one", "1,(1),\"[S1,", "S2]\"", "", ",(2)", "2,(3),[S1]", ""];
    let expected = parse_text(&lines.join("\n")).expect("a file");
    for end in ["\r", "\r\n", "\r\r\n"] {
        assert_eq!(parse_text(&lines.join(end)).as_ref(), Ok(&expected), "{end:?}");
    }
    assert_read("1,(1),[S1]\n# no row hides here\r,(2)\r\n", &[(1, vec![read(1), read(2)])], &[]);
    assert_refused("1,(1),[S1]\r\r,(x)\r", "3: malformed account", "");
}
