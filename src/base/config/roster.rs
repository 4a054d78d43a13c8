//! The servers of a bank, and the cluster to which each belongs.

use crate::base::types::{NodeId, ShardId};

/// Maps servers to the shards that they replicate, and gives the size of a majority.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Roster {
    clusters: u16,
    cluster_size: u16,
}

impl Roster {
    /// Numbers the servers from 1, cluster by cluster.
    pub(super) fn new(clusters: u16, cluster_size: u16) -> Roster {
        Roster { clusters, cluster_size }
    }

    /// Returns the roster extended to at least `clusters` clusters.
    #[must_use]
    pub fn with_clusters(self, clusters: u16) -> Roster {
        Roster { clusters: self.clusters.max(clusters), ..self }
    }

    pub fn clusters(self) -> u16 {
        self.clusters
    }

    pub fn shards(self) -> impl DoubleEndedIterator<Item = ShardId> {
        (1..=self.clusters).map(ShardId)
    }

    pub fn has_shard(self, shard: ShardId) -> bool {
        (1..=self.clusters).contains(&shard.0)
    }

    pub fn servers(self) -> impl DoubleEndedIterator<Item = NodeId> {
        (1..=self.clusters * self.cluster_size).map(NodeId)
    }

    pub fn server_count(self) -> usize {
        usize::from(self.clusters) * self.cluster_size()
    }

    pub fn has_server(self, server: NodeId) -> bool {
        (1..=self.server_count()).contains(&usize::from(server.0))
    }

    /// Returns the shard that a server replicates, even if its cluster was added later.
    pub fn shard_of(self, server: NodeId) -> ShardId {
        ShardId((server.0 - 1) / self.cluster_size + 1)
    }

    /// Returns the servers that replicate a shard, in ascending order.
    pub fn servers_of(self, shard: ShardId) -> impl DoubleEndedIterator<Item = NodeId> {
        let first = (shard.0 - 1) * self.cluster_size + 1;
        (first..first + self.cluster_size).map(NodeId)
    }

    /// Returns the servers of a server's cluster, itself included.
    pub fn cluster_of(self, server: NodeId) -> impl DoubleEndedIterator<Item = NodeId> {
        self.servers_of(self.shard_of(server))
    }

    /// Returns the other servers of a server's cluster.
    pub fn peers_of(self, server: NodeId) -> impl DoubleEndedIterator<Item = NodeId> {
        self.cluster_of(server).filter(move |peer| *peer != server)
    }

    pub fn same_cluster(self, first: NodeId, second: NodeId) -> bool {
        self.shard_of(first) == self.shard_of(second)
    }

    pub fn cluster_size(self) -> usize {
        usize::from(self.cluster_size)
    }

    /// Returns the number of servers that must agree: more than half of a cluster.
    pub fn majority(self) -> usize {
        self.cluster_size() / 2 + 1
    }

    /// Returns the number of servers that a cluster can lose and still decide.
    pub fn spare(self) -> usize {
        self.cluster_size() - self.majority()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_numbered_cluster_by_cluster() {
        let roster = Roster::new(2, 5);
        let peers: Vec<u16> = roster.peers_of(NodeId(7)).map(|peer| peer.0).collect();
        assert_eq!((peers, roster.majority(), roster.spare()), (vec![6, 8, 9, 10], 3, 2));
        assert!(roster.same_cluster(NodeId(1), NodeId(5)) && !roster.same_cluster(NodeId(5), NodeId(6)));
        assert_eq!([0, 1, 10, 11].map(|n| roster.has_server(NodeId(n))), [false, true, true, false]);
        assert_eq!([0, 1, 2, 3].map(|n| roster.has_shard(ShardId(n))), [false, true, true, false]);
    }
}
