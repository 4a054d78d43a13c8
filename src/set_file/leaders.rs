//! `LF` rows, which fail the leader of a cluster.
//!
//! A file cannot know which server will lead. The parser fills in the server that leads unless
//! something unusual happens. The sequential model, and code that does not know such rows, then
//! fail one server of the right cluster. `bank run` looks up the real leader.

use std::collections::{BTreeMap, BTreeSet};

use super::{Set, SetCommand};
use crate::base::config::{AccountMap, Topology};
use crate::base::types::{AccountId, NodeId, ShardId};

/// Writes the expected leader into each row whose line is in `lines`, and returns the cluster of
/// each such row.
pub(super) fn resolve(
    set: &mut Set,
    lines: &BTreeSet<usize>,
    topology: &Topology,
    map: &AccountMap,
) -> BTreeMap<usize, ShardId> {
    let mut found = BTreeMap::new();
    let mut up: BTreeSet<NodeId> = set.live.iter().copied().collect();
    let shard_of = |account| map.first_home_of(account);
    let mut cluster = cluster_of(set, 0, shard_of);
    for at in 0..set.rows.len() {
        let line = set.rows[at].line;
        cluster = set.rows[at].command.accounts().find_map(shard_of).unwrap_or(cluster);
        if lines.contains(&line) {
            set.rows[at].command = SetCommand::Fail(expected_leader(set, cluster, &up, topology));
            found.insert(line, cluster);
        }
        match set.rows[at].command {
            SetCommand::Fail(server) => _ = up.remove(&server),
            SetCommand::Recover(server) => _ = up.insert(server),
            SetCommand::Transfer(_) | SetCommand::Balance(_) => {}
        }
    }
    found
}

/// Returns the cluster that the `LF` row at index `at` refers to: that of the first account in the
/// nearest row above with an account, or else below. `shard_of` returns `None` for unknown
/// accounts, which are skipped. The default is the first cluster.
pub(crate) fn cluster_of(set: &Set, at: usize, shard_of: impl Fn(AccountId) -> Option<ShardId>) -> ShardId {
    let (above, below) = set.rows.split_at(at);
    let mut nearest = above.iter().rev().chain(below);
    let shard = nearest.find_map(|row| row.command.accounts().find_map(&shard_of));
    shard.unwrap_or(ShardId(1))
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
