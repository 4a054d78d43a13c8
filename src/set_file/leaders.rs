//! `LF` rows, which fail the leader of a cluster.
//!
//! A file cannot know which server will lead. The sequential model fails the server that leads
//! unless something unusual happens. `bank run` looks up the real leader.

use std::collections::BTreeSet;

use super::{Set, SetCommand};
use crate::base::config::{AccountMap, Topology};
use crate::base::types::{AccountId, NodeId, ShardId};

/// Returns the expected leader for each `LF` row of `set`, in the order of the rows.
pub fn expected_leaders(set: &Set, topology: &Topology, map: &AccountMap) -> Vec<NodeId> {
    let mut leaders = Vec::new();
    let mut up: BTreeSet<NodeId> = set.live.iter().copied().collect();
    let shard_of = |account| map.first_home_of(account);
    let mut cluster = cluster_of(set, 0, shard_of);

    for row in &set.rows {
        cluster = first_shard(&row.command, shard_of).unwrap_or(cluster);
        match row.command {
            SetCommand::FailLeader => {
                let leader = expected_leader(set, cluster, &up, topology);
                up.remove(&leader);
                leaders.push(leader);
            }
            SetCommand::Fail(server) => _ = up.remove(&server),
            SetCommand::Recover(server) => _ = up.insert(server),
            SetCommand::Transfer(_)
            | SetCommand::Transaction(_)
            | SetCommand::Keyed(_)
            | SetCommand::FailCoordinator(..)
            | SetCommand::Balance(_)
            | SetCommand::Partition(_)
            | SetCommand::Heal => {}
        }
    }
    leaders
}

/// Returns the cluster that the `LF` row at index `at` refers to: that of the first account in the
/// nearest row above with an account, or else below. `shard_of` returns `None` for unknown
/// accounts, which are skipped. The default is the first cluster.
pub fn cluster_of(set: &Set, at: usize, shard_of: impl Fn(AccountId) -> Option<ShardId>) -> ShardId {
    let (above, below) = set.rows.split_at(at);
    let mut nearest = above.iter().rev().chain(below);
    let shard = nearest.find_map(|row| first_shard(&row.command, &shard_of));
    shard.unwrap_or(ShardId(1))
}

/// Returns the shard of a row's first known account. Of several transfers, only the first counts.
fn first_shard(command: &SetCommand, shard_of: impl Fn(AccountId) -> Option<ShardId>) -> Option<ShardId> {
    command.accounts().take(2).find_map(shard_of)
}

/// Returns the contact server if it is up, or else the lowest server that is up. A cluster without
/// a majority has no leader, so this returns a server that is already down.
fn expected_leader(set: &Set, cluster: ShardId, up: &BTreeSet<NodeId>, topology: &Topology) -> NodeId {
    let (live, down): (Vec<NodeId>, Vec<NodeId>) =
        topology.roster().servers_of(cluster).partition(|server| up.contains(server));
    let contact = live.iter().find(|server| set.contacts.contains(server));
    let leader =
        if live.len() < topology.roster().majority() { down.first() } else { contact.or(live.first()) };
    *leader.expect("a cluster has servers that are down, or a majority that is up")
}
