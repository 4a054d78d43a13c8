//! Rows whose coordinator dies between the phases.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::CrashPoint::{AfterAllVotes, AfterOneVote};
use shardpaxosbank::internal::set_file::model::{self, ExpectedOutcome};
use shardpaxosbank::internal::set_file::{SetCommand, parse};
use shardpaxosbank::types::{AccountId, Reason};

use super::{commands, parse_text, refusal, transfer};

#[test]
fn the_word_may_be_written_in_many_ways() {
    let dies = |point| SetCommand::FailCoordinator(point, transfer(700, 2700, 8).transfers().into());
    for row in [
        "1,\"CF (700, 2700, 8)\",[S1]",
        "1,CF (700, 2700, 8),[S1]",
        "1, cf(700,2700,8) ,[S1]",
        "1;Cf  (700; 2700; 8);[S1]",
        "1\tCF (700, 2700, 8)\t[S1]",
        "1,“CF\u{a0}（700, 2700, 8）”,[S1]",
        "1,\"'CF (700, 2700, 8)\",[S1]",
        "CF (700, 2700, 8)",
        "Transactions\n\"CF (700, 2700, 8)\"",
    ] {
        let file = parse_text(row).unwrap_or_else(|e| panic!("{row}: {e}"));
        assert_eq!(commands(&file.sets[0]), [dies(AfterAllVotes)], "{row}");
        let row = row.replace("CF", "CF1").replace("cf", "cf1").replace("Cf", "Cf1");
        let file = parse_text(&row).unwrap_or_else(|e| panic!("{row}: {e}"));
        assert_eq!(commands(&file.sets[0]), [dies(AfterOneVote)], "{row}");
    }
    let file = parse_text("1,(1, 2, 3); CF (1, 2, 3) (1, 2700, 1); LF,[S1]").expect("three rows");
    let both = [transfer(1, 2, 3).transfers(), transfer(1, 2700, 1).transfers()].concat();
    let dies = SetCommand::FailCoordinator(AfterAllVotes, both.into());
    assert_eq!(commands(&file.sets[0]), [transfer(1, 2, 3), dies, SetCommand::FailLeader]);
}

#[test]
fn a_row_without_two_phases_is_refused() {
    for (cell, part) in [
        ("CF (1, 2, 3)", "in shard D1, so there is no two-phase commit"),
        ("CF (1001, 1002, 3) (1002, 1003, 1)", "such as 1 and 3000, or the row without CF"),
        ("CF", "cannot die between two phases in \"CF\""),
        ("(1, 2700, 3); CF", "cannot die between two phases in \"CF\""),
        ("CF (700)", "cannot die"),
        ("CF1 (1, 2, 3)", "in shard D1"),
        ("CF2 (1, 2700, 3)", "the same with CF1"),
        ("CF CF (1, 2700, 3)", "cannot die"),
        ("CF (1, 2700, 3) KEY rent", "that have no key"),
        ("CF HOLD (1, 2700, 3) KEY rent TTL 5", "that have no key"),
        ("(1, 2700, 3) CF", "\"CF (from, to, amount)\""),
    ] {
        let error = refusal(&format!("1,(1),[S1]\n,\"{cell}\",\n"));
        assert!(error.starts_with("2: ") && error.contains(part) && error.contains("accepted: "), "{error}");
    }
    let alone = Topology { clusters: 1, ..Topology::default() };
    let error = parse("one", b"CF (1, 3000, 3)", &alone).expect_err("one shard").to_string();
    assert!(error.contains("accepted: a bank of several clusters"), "{error}");
}

#[test]
fn the_transfers_below_it_meet_its_locks_until_another_row_comes() {
    let text = "CF (1, 2700, 8); (1, 2, 3); (1, 2, 2); (1, 2, 9); (2700, 2, 18); (2700); (2700, 2, 18)";
    let sets = model::run(&Topology::default(), &parse_text(text).expect("a good file"), false);
    let [locked, short] = [Reason::LockContention, Reason::InsufficientBalance].map(ExpectedOutcome::Aborted);
    let done = ExpectedOutcome::Committed;
    assert_eq!(sets[0].rows, [done, locked, done, short, locked, ExpectedOutcome::Balance(18), done]);
    assert_eq!(sets[0].balances[&AccountId(1)], 0);
}
