//! Rows that cut and mend links.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{Commas, Partition, SetCommand, SetFile, shape};

use super::{parse_text, refusal, servers};

/// The rows that cut or mend links.
fn link_rows(file: &SetFile) -> Vec<SetCommand> {
    file.commands()
        .filter(|row| matches!(row, SetCommand::Partition(_) | SetCommand::Heal))
        .cloned()
        .collect()
}

#[test]
fn a_partition_may_be_written_in_many_ways() {
    for text in [
        "1,\"partition [S1] [S2, S3]\",\"[S1, S2, S3]\"\n,heal",
        "1,partition [S1] [S2, S3],[S1, S2, S3]\n,Heal,",
        "1;PARTITION [s1][s2;s3];[S1, S2, S3]\n;HEAL;",
        "1\tPartition [n1] [2 3]\t[S1, S2, S3]\n\theal()",
        "1,\"partition([S1], [S2, S3])\",\"[S1, S2, S3]\"\n,heal",
        "1,\"partition [S1] [S2, S3]; heal\",\"[S1, S2, S3]\"",
        "1 partition [S1] [S2, S3] [S1, S2, S3]\nheal\n(1, 2, 3)",
        "Partition tests\nSet,Transactions,Live\n1,\"partition [S1] [S2, S3]\",\"[S1, S2, S3]\"\n,heal",
    ] {
        let file = parse_text(text).unwrap_or_else(|e| panic!("{text}: {e}"));
        assert_eq!(file.sets[0].live, servers(&[1, 2, 3]), "{text}");
        let expected =
            [SetCommand::Partition(Partition(vec![servers(&[1]), servers(&[2, 3])])), SetCommand::Heal];
        assert_eq!(link_rows(&file), expected, "{text}");
    }
}

#[test]
fn a_comma_with_a_space_continues_the_groups_where_columns_have_none() {
    let all = servers(&[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    for (text, live) in [
        ("1,partition [S1], [S2, S3]", &all[..]),
        ("1;partition [S1]; [S2, S3]", &all),
        ("partition [S1], [S2, S3]", &all),
        ("1 partition [S1], [S2, S3]", &all),
        ("1,(1); partition [S1], [S2, S3]; (1)", &all),
        ("1,(1),[S1, S2, S3]\n,partition [S1], [S2, S3]", &all[..3]),
        ("1,partition [S1], [S2, S3],[S1, S2, S3]", &all[..3]),
        ("1,partition [S1], [S2, S3], [n1, n2, n3], [n1]", &all[..3]),
        ("1 partition [S1],[S2, S3] [1, 2, 3]", &all[..3]),
    ] {
        let file = parse_text(text).unwrap_or_else(|e| panic!("{text}: {e}"));
        assert_eq!(file.sets[0].live, live, "{text}");
        let expected = [SetCommand::Partition(Partition(vec![servers(&[1]), servers(&[2, 3])]))];
        assert_eq!(link_rows(&file), expected, "{text}");
    }
}

#[test]
fn a_list_that_may_be_a_group_never_becomes_the_live_servers_in_silence() {
    let part = "is read as the live servers";
    for (text, is_doubtful) in [
        ("1,partition [S1],[S2, S3]", true),
        ("1, partition [S1], [S2, S3]", true),
        ("1\tpartition [S1]\t[S2, S3]", true),
        ("1,partition [S1], [S1, S2, S3]", false),
        ("1,heal,[S2, S3]", false),
    ] {
        let file = parse_text(text).unwrap_or_else(|e| panic!("{text}: {e}"));
        assert!(file.sets[0].live.ends_with(&servers(&[2, 3])), "{text}");
        assert_eq!(file.warnings.iter().any(|warning| warning.message.contains(part)), is_doubtful, "{text}");
    }

    let error = refusal("1,(1),[S1, S2, S3]\n,partition [S1],[S2, S3]");
    assert!(error.starts_with("2: ") && error.contains(part) && error.contains("quotes"), "{error}");
}

#[test]
fn a_partition_that_cuts_nothing_or_contradicts_itself_is_refused() {
    for (cell, part) in [
        ("partition", "groups of servers"),
        ("partition [S1] [S1, S2]", "S1 appears twice"),
        ("partition [S1, S2, S3] [S4, S5, S6]", "splits no cluster"),
        ("partition [S1] [X]", "X"),
    ] {
        let error = refusal(&format!("1,(1),[S1]\n,\"{cell}\",\n"));
        assert!(error.starts_with("2: ") && error.contains(part) && error.contains("accepted: "), "{error}");
    }
}

#[test]
fn the_word_partition_is_no_server_like_n1() {
    let text = b"1,\"partition [1] [2, 3]\",\"[1, 2, 3, 4, 5, 6, 7, 8, 9]\"";
    assert!(shape::guess(text, &Topology::default(), Commas::default()).is_none());
}
