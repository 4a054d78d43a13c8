//! Rows that would meet at an exclusive lock if they ran at once.

use shardpaxosbank::config::Topology;

use super::parse_text;

/// The positions of the rows of the first conflict, and their account.
fn conflict(text: &str, in_flight: usize) -> Option<([usize; 2], u64)> {
    let file = parse_text(text).expect(text);
    file.first_conflict(&Topology::default(), false, in_flight).map(|found| (found.rows, found.account.0))
}

#[test]
fn transfers_across_shards_that_share_an_account_conflict() {
    for (text, expected) in [
        ("(7, 1007, 1)\n(1007, 2007, 1)", ([1, 2], 1007)),
        ("(7, 1007, 1)\n(7)\n(7, 2007, 99)", ([1, 3], 7)),
        ("(5, 6, 1) (7, 1007, 1)\n(2007, 6, 1)", ([1, 2], 6)),
        ("CF (1, 1001, 1)\n(1, 2, 1)\n(1)\n(7, 1007, 1)\n(7, 2007, 1)", ([4, 5], 7)),
    ] {
        assert_eq!(conflict(text, 100), Some(expected), "{text}");
    }
}

#[test]
fn rows_that_take_no_lock_or_never_run_together_do_not_conflict() {
    for text in [
        "(7, 1007, 1)\n(8, 1008, 1)",
        "(7, 1007, 1)\n(7, 8, 1)",
        "(7, 1007, 99)\n(7, 2007, 1)",
        "(7, 1007, 1)\n(7, 2007, 0)",
        "(7, 1007, 1)\n(7, 3001, 1)",
        "(7, 1007, 1)\nF(S3)\n(7, 2007, 1)",
        "(7, 1007, 1)\nLF\n(7, 2007, 1)",
        "CF (7, 1007, 1)\n(7, 2007, 1)",
        "1,(7, 1007, 1)\n2,(7, 2007, 1)",
        "1,(7, 1007, 1),[S1, S2, S4, S5]\n,(7, 2007, 1)",
    ] {
        assert_eq!(conflict(text, 100), None, "{text}");
    }
    assert_eq!(conflict("(7, 1007, 1)\n(7, 2007, 1)", 1), None);
}
