//! The lines that name the flags which a set file probably needs.

use crate::support::{put, run, temp};

#[test]
fn unknown_accounts_are_counted_in_proper_english() {
    let dir = temp();
    for (rows, said) in [
        ("(1, 3001, 2)", "names account 3001, which is not among 1 to 3000; its transactions"),
        ("(3001, 3002, 2)", "names 2 accounts beyond 1 to 3000, such as 3001; their transactions"),
    ] {
        let file = put(dir.path(), "unknown.csv", rows);
        let err = run(&["run", &file, "--servers", "1", "--json"]).with_code(0).err;
        assert!(err.contains(said), "{err}");
    }
}

/// The lines of a run that speak of locks, and the outcomes of its first set.
fn lock_notes(arguments: &[&str]) -> (Vec<String>, Vec<String>) {
    let ran = run(&[&["run", "--json"], arguments].concat()).with_code(0);
    let notes = ran.err.lines().filter(|line| line.contains("--locks")).map(String::from).collect();
    let mut outcomes = Vec::new();
    for row in ran.sets()[0]["results"].as_array().expect("rows") {
        outcomes.push(row.get("reason").unwrap_or(&row["outcome"]).as_str().expect("a word").to_string());
    }
    (notes, outcomes)
}

#[test]
fn the_flags_that_one_line_names_make_rows_meet_at_a_lock() {
    let dir = temp();
    let file = put(dir.path(), "two.csv", "1,(7, 1007, 3),[S1, S2, S3],[S1]\n,(1007, 7, 1)\n");
    let with = |flags: &[&str]| lock_notes(&[&[file.as_str(), "--servers", "1"], flags].concat());
    for (flags, part) in [
        (&[][..], "rows 1 and 2 of set 1 share account 1007 and keep their order; "),
        (&["--locks", "exclusive"], "--locks exclusive alone changes nothing there; "),
    ] {
        let (notes, outcomes) = with(flags);
        assert_eq!(outcomes, ["committed", "committed"]);
        assert_eq!(notes.len(), 1, "{notes:?}");
        assert!(notes[0].contains(&format!("{part}with --race --locks exclusive")), "{notes:?}");
    }
    let (notes, outcomes) = with(&["--race", "--locks", "exclusive"]);
    assert!(notes.is_empty(), "{notes:?}");
    assert!(outcomes.iter().any(|outcome| outcome == "lock-contention"), "{outcomes:?}");
}

#[test]
fn the_tour_and_files_without_contact_servers_do_not_name_the_flags_of_locks() {
    let dir = temp();
    let file = put(dir.path(), "two.csv", "1,(7, 1007, 3)\n,(1007, 7, 1)\n");
    let page = dir.path().join("page").display().to_string();
    for arguments in [[file.as_str(), "--servers", "1"].as_slice(), &["--trace", &page]] {
        let (notes, _) = lock_notes(arguments);
        assert!(notes.is_empty(), "{notes:?}");
    }
}

/// Each row of the chain pays with the money of the row before, in another shard.
#[cfg_attr(feature = "full", test)]
fn one_line_names_race_if_a_set_mostly_waits_for_its_own_order() {
    let dir = temp();
    let chain: String =
        (0..1000).map(|n| format!("({}, {}, 15)\n", 1 + n % 2 * 1000, 1001 - n % 2 * 1000)).collect();
    let chain = put(dir.path(), "chain.csv", &format!("(2, 1, 5)\n{chain}"));
    let apart: String = (1..=1000).map(|n| format!("({n}, {}, 1)\n", n + 1000)).collect();
    let apart = put(dir.path(), "apart.csv", &apart);
    for (arguments, lines) in [
        (&[chain.as_str()][..], 1),
        (&[&chain, "--json"], 1),
        (&[&chain, "--race"], 0),
        (&[&apart, "--in-flight", "2"], 0),
    ] {
        let ran = run(&[&["run", "--servers", "1"], arguments].concat()).with_code(0);
        assert_eq!((ran.out + &ran.err).matches("--race").count(), lines, "{arguments:?}");
    }
}
