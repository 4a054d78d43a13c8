//! The leader that `LF` fails.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{self, SetCommand};
use shardpaxosbank::types::ShardId;

use super::{parse_text, servers};

#[test]
fn a_leader_is_of_the_cluster_that_was_last_at_work() {
    let text = "1,LF,\"[S1, S2, S3, S4, S5, S6, S7, S8]\",[S5]\n,\"(1001, 1, 1)\",\n,lf,\n,(2500),\n,LF,\n,LF,\n\
                2,LF,[S2]\n3,F(S1),\"[S1, S2, S3]\"\n,LF,\n";
    let file = parse_text(text).expect("a file");
    let topology = Topology::default();
    let map = topology.unmoved();

    // The contact server is expected to lead, or else the server with the lowest number. Without a
    // majority there is no leader, and the row changes nothing.
    let leaders = file.sets.iter().map(|set| set_file::expected_leaders(set, &topology, &map));
    assert_eq!(Vec::from_iter(leaders), [servers(&[5, 4, 7, 7]), servers(&[1]), servers(&[2])]);

    let mut found = Vec::new();
    for set in &file.sets {
        for (at, row) in set.rows.iter().enumerate() {
            if row.command == SetCommand::FailLeader {
                found.push((row.line, set_file::cluster_of(set, at, |account| map.home_of(account))));
            }
        }
    }
    let clusters = [(1, 2), (3, 2), (5, 3), (6, 3), (7, 1), (9, 1)];
    assert_eq!(found, clusters.map(|(line, shard)| (line, ShardId(shard))));
}
