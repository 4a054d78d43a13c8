//! The habits of files for other banks: several rows in a cell, further columns, no sets, and
//! another shape.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{SetCommand, SetFile, model, parse_sets, shape};
use shardpaxosbank::types::{AccountId, NodeId};

use super::{commands, count_transactions, keys, parse_text, refusal, servers, transfer};

fn only_warning(file: &SetFile) -> String {
    assert_eq!(file.warnings.len(), 1, "{:?}", file.warnings);
    file.warnings[0].to_string()
}

/// The failure in a text that has either `F(S1)` or `LF`.
fn failure_in(text: &str) -> SetCommand {
    if text.contains("F(S1)") { SetCommand::Fail(NodeId(1)) } else { SetCommand::FailLeader }
}

#[test]
fn semicolons_separate_rows() {
    let expected =
        |line| [transfer(11, 12, 6), failure_in(line), transfer(13, 14, 50), SetCommand::Recover(NodeId(1))];
    for line in [
        "4,\"(11, 12, 6);LF;(13, 14, 50);R(S1)\",\"[S1, S2, S3]\"",
        "4,\"(11; 12; 6) ; lf ;\n(13; 14; 50)；R (S1);\",\"[S1, S2, S3]\"",
        "4,(11, 12, 6);LF; (13, 14, 50);R(S1),[S1, S2, S3]",
        "4;\"(11, 12, 6);F(S1);(13, 14, 50);R(S1)\";[S1, S2, S3]",
        "4\t(11, 12, 6);LF;(13, 14, 50);R(S1)\t[S1, S2, S3]",
    ] {
        let file = parse_text(line).unwrap_or_else(|e| panic!("{line}: {e}"));
        assert_eq!(
            (commands(&file.sets[0]), &file.sets[0].live),
            (expected(line).to_vec(), &servers(&[1, 2, 3])),
            "{line}"
        );
        assert!(
            count_transactions(&file) == 0
                && only_warning(&file).starts_with("1: semicolons separate 4 rows"),
            "{line}"
        );
    }
    assert!(refusal("1,(1),[S1]\n,\"(2);(3);(4, 5)\"").starts_with("2: malformed transaction \"(4, 5)\""));
}

/// Keys, partners and failures of leaders belong to their own rows, although these share a line.
#[test]
fn each_row_of_a_cell_keeps_what_is_its_own() {
    let text = "1,\"(1, 2, 3) (4, 5, 99); (6, 7, 1) KEY 'a;(b)'; (6, 7, 1); KEY c;d; LF\",\"[S1, S2, S3]\"\n\
                ,\"(6, 7, 1)\"\n# two\n2,(7),\"[S1, S2]\",reshard\n";
    let file = parse_text(text).expect("a file");
    let leader_failures = file.commands().filter(|row| **row == SetCommand::FailLeader).count();
    assert_eq!((keys(&file), count_transactions(&file), leader_failures), (vec!["a;(b)", "c;d"], 1, 1));
    let outcomes = model::run(&Topology::default(), &file, false);
    assert_eq!(outcomes[1].rows, [model::ExpectedOutcome::Balance(13)]);
    assert_eq!((file.comment(&file.sets[1]), Vec::from_iter(file.notes.keys().copied())), ("two", vec![4]));
}

#[test]
fn columns_of_others_are_passed_over() {
    for (header, rest, contacts) in [
        ("Live Servers,Comment", "[S1, S2],S3, S4 are down, (1, 2) stay", &[][..]),
        ("Why,Live Servers", "S3,[S1, S2]", &[]),
        ("Live Servers,Byzantine Servers", "[S1, S2],[S1, S2]", &[]),
        ("Contact Servers,Expected,Alive", "[S2],[7, 13],[S1, S2]", &[2]),
        ("Knoten,Erste,Bemerkung", "[S1, S2],[S2],geht", &[2]),
    ] {
        let file = parse_text(&format!("Set,Transaction,{header}\n1,(1),{rest}\n")).expect(header);
        assert_eq!(
            (&file.sets[0].live, &file.sets[0].contacts),
            (&servers(&[1, 2]), &servers(contacts)),
            "{header}"
        );
        assert!(only_warning(&file).starts_with("2: the column "), "{header}");
    }
    let file = parse_text("Set,Transaction,Remark\n1,(1),all are up\n,(2),reshard").expect("no lists");
    assert_eq!((file.sets[0].live.len(), file.notes.len()), (9, 1));
    let file = parse_text("Set,Transfer (from, to),Live,Contact\n1,(1),[S1, S2],[S2]").expect("no quotes");
    assert_eq!((&file.sets[0].live, file.warnings.len()), (&servers(&[1, 2]), 0));
    // What the header does not name, and what may be meant as a list, is not dropped.
    assert!(refusal("Set,Transaction,Live\n1,(1),[S1],why").starts_with("2: unexpected field \"why\""));
    assert!(refusal("Satz,Auftrag,Knoten\n1,(1),\"S1, S2\"").starts_with("2: malformed list of live"));
}

#[test]
fn a_bare_list_is_one_set() {
    let expected = |text| [failure_in(text), transfer(21, 22, 5), SetCommand::Balance(AccountId(22))];
    for text in [
        "// rent\nLF\n(21, 22, 5)\n\n// (23, 24, 5)\n(22)\n",
        "Transactions\r\nF(S1)\r\n\"(21, 22, 5)\"\r\n-22",
    ] {
        let file = parse_text(text).expect(text);
        assert_eq!((file.sets.len(), commands(&file.sets[0])), (1, expected(text).to_vec()), "{text}");
        assert_eq!((file.sets[0].number, file.sets[0].live.len()), (1, 9));
        assert!(file.warnings[0].message.starts_with("the rows have no set numbers"), "{text}");
    }
    assert_eq!(commands(&parse_text("LF;(21, 22, 5);(22)").expect("one line").sets[0]), expected("LF"));
    assert_eq!(parse_text("(1)\t[S2]\n(2)").expect("a list").sets[0].live, servers(&[2]));
    assert!(refusal("(1)\n2,(2),[S1]").starts_with("2: malformed transaction \"2\""));
}

#[test]
fn only_clear_evidence_changes_the_bank() {
    let guessed = |text: &str| {
        let guess = shape::guess(text.as_bytes(), &Topology::default(), Default::default())?;
        let Topology { clusters, servers_per_cluster, accounts, .. } = guess.topology;
        Some((clusters, servers_per_cluster, accounts, guess.resets_each_set))
    };
    let list = |count: u16| (1..=count).map(|n| format!("n{n}")).collect::<Vec<_>>().join(", ");
    let nine = list(9);
    let high = |count: u64| (0..count).map(|n| format!("(1)\n(2)\n({})\n", 5000 + n)).collect::<String>();
    let course = Some((3, 3, 9000, true));
    for (text, expected) in [
        ("1,(D, E, 2),[n1, n3, n4]\n,(e)".to_string(), Some((1, 5, 3000, false))),
        ("1,(D, E, 2),[n1, n3, n4]\n,R(n6)".into(), None),
        ("1,(4, 5, 2),[n1, n2, n3, n4, n5]".into(), None),
        ("(1, 6001, 2)\n(3001, 3002, 1)\n(5)".into(), Some((3, 3, 9000, false))),
        ("(1, 6001, 2)\n(5)".into(), None),
        ("1,(1, 6001, 2),[n1, n2]\n,(5)\n,(6)".into(), course),
        ("1,(1, 6001, 2),[S1, S2]\n,(5)\n,(6)".into(), None),
        ("1,(3001, 3005, 2),[n1, n2]\n,(9999)\n,(6)".into(), None),
        ("(1, 3001, 2)".into(), None),
        ("(1, 9001, 2)".into(), None),
        (high(23), None),
        (high(24), Some((3, 3, 9000, false))),
        (format!("F(S9)\n{}", high(24)), Some((3, 3, 9000, false))),
        (format!("1,(1, 2, 3),[{nine}]"), course),
        (format!("1,(1, 3001, 3),[{}]\n,(1)\n,(2)", nine.to_uppercase()), course),
        ("1,(1, 2, 3),[n1, n2, n4, n5, n7, n8]".into(), course),
        ("(1, 2, 3)\nF(n9)".into(), course),
        (format!("1,(1, 2, 3),[{}]", list(7)), None),
        (format!("1,(1, 2, 3),[{}]", nine.replace('n', "S")), None),
        (format!("1,(1, 2, 3),[{nine}]\n,F(S1)"), Some((3, 3, 3000, false))),
        (format!("1,(1),[{nine}]\n2,(1),[{}]\n3,(1),[{nine}]", list(12)), course),
        (format!("1,(1),[{nine}]\n2,(1),[{}]", list(12)), Some((4, 3, 3000, false))),
        (format!("1,(1),[{}]\n,F(n12)", list(11)), Some((4, 3, 3000, false))),
        (format!("1,(8000),[{}]", list(12)), Some((4, 3, 9000, true))),
        (format!("1,(1),[{}]", list(15)), None),
        (format!("1,(1),[{}],[n1, n6, n11]", list(15)), Some((3, 5, 3000, false))),
        (format!("1,(1),[{}],[n1, n4, n7, n10, n15]", list(15)), Some((5, 3, 3000, false))),
        (format!("1,(1),[{}],[n5, n6]", list(10)), Some((2, 5, 3000, false))),
        (format!("1,(1),[{}],[n1, n8, n15]", list(21)), Some((3, 7, 3000, false))),
        (format!("1,(1),[{}],[n1, n4, n7]", list(15)), None),
        (format!("1,(1),[{}],[n1, n6]", list(15)), None),
        (format!("1,(1),[{}],[n1, n6, n11]\n2,(1),[n1, n15],[n1, n4]", list(15)), None),
        (format!("1,(1),[{nine}, n15],[n1, n6, n11]"), None),
        (format!("1,(1),[{nine}, n12]"), None),
    ] {
        assert_eq!(guessed(&text), expected, "{text}");
    }
}

#[test]
fn a_set_for_other_servers_is_left_out_whole_if_most_sets_fit() {
    let sets_of = |text: &str| {
        let file = parse_sets(text.as_bytes(), &Topology::default(), Default::default(), Default::default())
            .map_err(|f| f.0)?;
        let kept = file.sets.iter().map(|set| (set.number, set.rows.len())).collect();
        Ok((kept, file.left_out.iter().map(|set| (set.number, set.fault.0)).collect()))
    };
    type Sets = Vec<(u64, usize)>;
    type Expected = Result<(Sets, Sets), usize>;
    let cases: [(&str, Expected); 7] = [
        ("1,(1),[S1]\n2,(1),[S21]\n,(2)\n2,(x)\n3,(1),[S1]", Ok((vec![(1, 1), (3, 1)], vec![(2, 2)]))),
        ("1,(1),[S1]\n2,(1),[S1]\n,F(S21)\n,(2)\n3,(1),[S1]", Ok((vec![(1, 1), (3, 1)], vec![(2, 3)]))),
        ("1,(1),[S1]\n2,(1),[S1],[S21]\n1,(1),[S2]", Ok((vec![(1, 1), (1, 1)], vec![(2, 2)]))),
        ("1,F(S21)\n,(1)\n2,(1)\n,(2)\n3,(1)", Ok((vec![(2, 2), (3, 1)], vec![(1, 1)]))),
        ("1,(1),[S1]\n2,(1),[S1]\n3,(1)\n,R(S21)", Ok((vec![(1, 1), (2, 1)], vec![(3, 4)]))),
        ("1,(1),[S1]\n2,(1),[S21]", Err(2)),
        ("1,(1),[S1]\n2,(1),[S21]\n3,(1),[S1]\n4,(x),[S1]", Err(4)),
    ];
    for (text, expected) in cases {
        assert_eq!(sets_of(text), expected, "{text}");
    }
    assert!(refusal("1,(1),[S1]\n2,(1),[S21]\n3,(1),[S1]").starts_with("2: unknown server"));
}
