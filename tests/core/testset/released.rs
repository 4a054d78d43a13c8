//! Set files as programs for earlier releases see them.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file;
use shardpaxosbank::testset::model::{self, Model, Outcome};
use shardpaxosbank::testset::{Command, SetFile, parse};
use shardpaxosbank::types::{AccountId, NodeId, ShardId, Transfer};

use super::parse_text;

fn parsed(text: &str) -> SetFile {
    parse("t.csv", text.as_bytes(), &Topology::default()).expect(text)
}

/// The commands of all sets of a file.
pub(super) fn commands(text: &str) -> Vec<Command> {
    parsed(text).sets.iter().flat_map(|set| &set.rows).map(|row| row.command).collect()
}

fn transfer(from: u64, to: u64, amount: i64) -> Command {
    Command::Transfer(Transfer { from: AccountId(from), to: AccountId(to), amount })
}

#[test]
fn each_kind_of_row_appears_as_the_nearest_command() {
    for (cell, command) in [
        ("(1, 2, 3) (4, 5, 6)", transfer(1, 2, 3)),
        ("(1, 2, 3) KEY a", transfer(1, 2, 3)),
        ("HOLD (1, 2, 3) KEY a TTL 5", transfer(1, 2, 3)),
        ("POST (1, 2, 3) KEY a", transfer(1, 2, 3)),
        ("VOID (1) KEY a", transfer(1, 1, 0)),
        ("CF (1, 2700, 3)", transfer(1, 2700, 3)),
        ("LF", Command::Fail(NodeId(1))),
        ("partition [S1] [S2, S3]", Command::Fail(NodeId(0))),
        ("heal", Command::Fail(NodeId(0))),
    ] {
        assert_eq!(commands(&format!("1,\"{cell}\"")), [command], "{cell}");
    }

    let file = parsed("1,(1)\n,partition [S1] [S2]\n,heal");
    assert_eq!(Vec::from_iter(file.partitions.into_keys()), [2, 3]);
}

#[test]
fn the_model_sees_what_the_commands_do_not_show() {
    let text = "1,\"(1, 2, 3) (4, 3001, 1); HOLD (1, 2, 3) KEY a TTL 5; VOID (1) KEY a; CF1 (1, 2700, 3); LF; LF; (1)\"";
    let topology = Topology::default();
    let inner = parse_text(text).expect("a file");
    let expected = set_file::model::run(&topology, &inner, false);

    let file = parsed(text);
    assert_eq!(model::run(&topology, &file, false), expected);
    assert_eq!(Model::new(topology).run_set_of(&file, &file.sets[0]), expected[0]);
    assert_eq!(file.unknown_accounts(&topology), [AccountId(3001)]);
    assert_eq!(model::to_json(&file, &expected), set_file::model::to_json(&inner, &expected));
}

#[test]
fn a_row_that_a_program_has_replaced_means_what_it_shows() {
    let mut file = parsed("1,\"(1, 2, 3) (4, 5, 6)\"");
    file.sets[0].rows[0].command = Command::Balance(AccountId(1));
    assert_eq!(model::run(&Topology::default(), &file, false)[0].rows, [Outcome::Balance(10)]);
}

#[test]
fn a_leader_is_of_the_cluster_that_was_last_at_work() {
    let text = "1,LF,\"[S1, S2, S3, S4, S5, S6, S7, S8]\",[S5]\n,\"(1001, 1, 1)\",\n,lf,\n,(2500),\n,LF,\n,LF,\n\
                2,LF,[S2]\n3,F(S1),\"[S1, S2, S3]\"\n,LF,\n";
    let file = parsed(text);
    let sets =
        file.sets.iter().map(|set| (set.number, Vec::from_iter(set.rows.iter().map(|row| row.command))));
    let fail = |server| Command::Fail(NodeId(server));
    // The contact server is expected to lead, or else the server with the lowest number. Without a
    // majority there is no leader, and the row changes nothing.
    let expected = [
        (
            1,
            vec![fail(5), transfer(1001, 1, 1), fail(4), Command::Balance(AccountId(2500)), fail(7), fail(7)],
        ),
        (2, vec![fail(1)]),
        (3, vec![fail(1), fail(2)]),
    ];
    assert_eq!(Vec::from_iter(sets), expected);

    let map = Topology::default().unmoved();
    let mut found = Vec::new();
    for set in &parse_text(text).expect("a file").sets {
        for (at, row) in set.rows.iter().enumerate() {
            if row.command == set_file::SetCommand::FailLeader {
                found.push((row.line, set_file::cluster_of(set, at, |account| map.home_of(account))));
            }
        }
    }
    let clusters = [(1, 2), (3, 2), (5, 3), (6, 3), (7, 1), (9, 1)];
    assert_eq!(found, clusters.map(|(line, shard)| (line, ShardId(shard))));
}
