//! Tables with only spaces between their columns, as text from a PDF has them.

use shardpaxosbank::internal::set_file::{ReportNote, Set};

use super::{parse_text, refusal, row_lines, servers, without_lines};

fn sets(text: &str) -> Vec<Set> {
    without_lines(parse_text(text).unwrap_or_else(|why| panic!("{why}\n{text}"))).sets
}

#[test]
fn spaces_may_separate_the_columns() {
    let expected = sets("1,(71, 1072, 6),[S1, S2, S4],[S2, S4]\n,F(S1)\n,(1072)\n2,LF,[S1, S2]\n,(5, 6, 7)");
    for text in [
        "1 (71, 1072, 6) [S1, S2, S4] [S2, S4]\nF(S1)\n(1072)\n2 LF [S1, S2]\n(5, 6, 7)",
        "Set  Transactions   Live Servers  Contact Servers\r\n  1  (71, 1072, 6)  [S1, S2, S4]  [S2, S4]\r\n     \
         F(S1)\r\n\r\n     (1072)\r\n\u{c}  2  LF             [S1, S2]\r\n     (5, 6, 7)\r\n",
        "1\u{a0}(71,1072,6)[S1,S2,S4][S2,S4]\n1 F(S1)\n# a read\n1 (1072)\n2 LF [S1,S2]\n2 (5,6,7) [S1,S2]",
        "1 \"(71, 1072, 6)\" \"[S1, S2, S4]\" \"[S2, S4]\"\n F(S1)\n (1072)\n2 LF \"[S1, S2]\"\n \"(5, 6, 7)\"",
        // Lists wrap, or follow the last transaction of their set.
        "1 (71, 1072, 6) [S1, S2,\nS4]\n[S2, S4]\nF(S1)\n(1072)\n2 LF\n[S1, S2]\n(5, 6, 7)",
        "1 (71, 1072, 6)\nF(S1)\n(1072)\n[S1, S2, S4] [S2, S4]\n2 LF\n(5, 6, 7) [S1, S2]",
    ] {
        assert_eq!(sets(text), expected, "{text}");
    }
}

#[test]
fn a_pasted_table_keeps_its_lines_keys_and_notes() {
    let file = parse_text("1 (1, 2, 3) KEY a[0] [S1,\nS2] db log\n\n(2)\n").expect("a table");
    assert_eq!(row_lines(&file), [1, 4]);
    assert_eq!(file.sets[0].rows[0].command.key(), Some("a[0]"));
    assert_eq!(Vec::from_iter(file.requested_reports(&file.sets[0])), [ReportNote::Db, ReportNote::Log]);
    assert_eq!(file.warnings.len(), 1);
    assert!(file.warnings[0].message.starts_with("spaces separate the columns"));
}

#[test]
fn the_header_of_a_pasted_table_names_its_lists() {
    for (text, contacts) in [
        ("Set Number Transactions Contact Servers Live Servers\n1 (1) [S2] [S1, S2]", &[2][..]),
        ("Set Number Transactions Live Servers Byzantine Servers\n1 (1) [S1, S2] [S2]", &[]),
        ("Tests with failed servers\n1 (1) [S1, S2] [S2]", &[2]),
    ] {
        let set = sets(text).remove(0);
        assert_eq!(set.live, servers(&[1, 2]), "{text}");
        assert_eq!(set.contacts, servers(contacts), "{text}");
    }
}

#[test]
fn nothing_in_a_pasted_table_is_dropped() {
    for (text, start) in [
        ("1 (1, 2) [S1]", "1: malformed transaction \"(1, 2)\""),
        ("(1)\n1 (2) [S1]", "1: a row before the first set"),
        ("1 (1) [S1]\n7\n(2)", "2: the row has no transaction"),
        ("1 (1) [S1]\nSet 2 (2)", "2: malformed set number"),
        ("1 (1) [S1] (2)", "1: unexpected field \"(2)\""),
        ("1 (1) [S1, S2,\n(2) S3]", "1: malformed list of live servers"),
        ("1 (1) [S1]\n(2) [S2]", "2: set 1 began with other live servers"),
        ("1 (1) [S1]\n# 2 (2) [S1]\n(3)", "2: this comment holds the start of set 2"),
    ] {
        assert!(refusal(text).starts_with(start), "{text:?}: {}", refusal(text));
    }
}
