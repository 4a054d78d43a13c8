//! The servers of a bank, and the cluster to which each belongs.
//!
//! A new bank numbers its servers cluster by cluster. A cluster whose servers have changed, or that
//! was added after such a change, has a [`Lineup`] instead.

use smallvec::SmallVec;

use super::{Lineup, Lineups};
use crate::base::types::{NodeId, ShardId};

type Servers = SmallVec<NodeId, 16>;

/// Maps servers to the shards that they replicate, and gives the sizes of majorities.
///
/// It says whom to talk to, and may be ahead of a server's log or behind it. Paxos counts only the
/// members that its own log names (M1).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Roster {
    clusters: u16,
    founding_size: u16,
    lineups: Lineups,
}

impl Roster {
    /// Numbers the servers from 1, cluster by cluster.
    pub(super) fn new(clusters: u16, founding_size: u16) -> Roster {
        Roster { clusters, founding_size, lineups: Lineups::default() }
    }

    /// Returns the roster extended to at least `clusters` clusters.
    #[must_use]
    pub fn with_clusters(&self, clusters: u16) -> Roster {
        Roster { clusters: self.clusters.max(clusters), ..self.clone() }
    }

    /// Returns the roster with these lineups in place of its own, extended to their clusters.
    #[must_use]
    pub fn with_lineups(&self, lineups: Lineups) -> Roster {
        let last = lineups.iter().next_back().map_or(0, |(shard, _)| shard.0);
        Roster { lineups, ..self.with_clusters(last) }
    }

    /// Takes those of `lineups` that are newer than its own. Returns whether there were any.
    pub fn learn(&mut self, lineups: &Lineups) -> bool {
        let mut has_learned = false;
        for (shard, lineup) in lineups.iter() {
            // Copies of a configuration that were edited separately may give one number to two
            // clusters.
            let is_foreign = |server: NodeId| self.knows(server) && self.shard_of(server) != shard;
            if self.has_shard(shard)
                && lineup.version > self.version_of(shard)
                && lineup.is_possible()
                && !lineup.all_time().into_iter().any(is_foreign)
            {
                self.lineups.insert(shard, lineup.clone());
                has_learned = true;
            }
        }
        has_learned
    }

    pub fn lineups(&self) -> &Lineups {
        &self.lineups
    }

    /// Returns the lineup of any cluster, even of one that has never changed.
    pub fn lineup(&self, shard: ShardId) -> Lineup {
        self.lineups.get(shard).cloned().unwrap_or_else(|| Lineup::founding(self.numbered_for(shard)))
    }

    /// The version of a cluster's lineup, which is 0 unless its servers have changed.
    pub fn version_of(&self, shard: ShardId) -> u64 {
        self.lineups.get(shard).map_or(0, |lineup| lineup.version)
    }

    pub fn clusters(&self) -> u16 {
        self.clusters
    }

    pub fn shards(&self) -> impl DoubleEndedIterator<Item = ShardId> + use<> {
        (1..=self.clusters).map(ShardId)
    }

    pub fn has_shard(&self, shard: ShardId) -> bool {
        (1..=self.clusters).contains(&shard.0)
    }

    /// Returns the listed servers, cluster by cluster.
    pub fn servers(&self) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
        let roster = self.clone();
        self.shards().flat_map(move |shard| roster.servers_of(shard))
    }

    pub fn server_count(&self) -> usize {
        self.servers().count()
    }

    /// Whether a server belongs to the bank at present.
    pub fn has_server(&self, server: NodeId) -> bool {
        self.knows(server) && !self.is_retired(server)
    }

    pub fn is_retired(&self, server: NodeId) -> bool {
        self.lineups.iter().any(|(_, lineup)| lineup.retired.contains(&server))
    }

    /// Whether a server belongs to the bank, or ever did.
    fn knows(&self, server: NodeId) -> bool {
        if self.lineups.shard_of(server).is_some() {
            return true;
        }
        server.0 > 0
            && self.has_shard(self.shard_of(server))
            && self.lineups.get(self.shard_of(server)).is_none()
    }

    /// The highest number that any server has ever had.
    pub fn last_server(&self) -> NodeId {
        let of_shard = |shard| self.lineup(shard).all_time().last().copied();
        self.shards().filter_map(of_shard).max().expect("a bank has servers")
    }

    /// Returns the shard that a server replicates, even if it has retired or its cluster was added
    /// later.
    #[inline]
    pub fn shard_of(&self, server: NodeId) -> ShardId {
        self.lineups.shard_of(server).unwrap_or_else(|| ShardId((server.0 - 1) / self.founding_size + 1))
    }

    /// Returns the servers that replicate a shard, in ascending order. During a change, not all of
    /// them are members.
    pub fn servers_of(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
        match self.lineups.get(shard) {
            Some(lineup) => Servers::from_iter(lineup.listed()).into_iter(),
            None => self.numbered_for(shard).into_iter(),
        }
    }

    /// Returns the servers that count towards a shard's majority, in ascending order.
    pub fn members_of(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
        match self.lineups.get(shard) {
            Some(lineup) => Servers::from_iter(lineup.members.iter().copied()).into_iter(),
            None => self.numbered_for(shard).into_iter(),
        }
    }

    /// Returns the first members of a cluster. All later servers have higher numbers.
    pub fn founders_of(&self, shard: ShardId) -> impl Iterator<Item = NodeId> + use<> {
        self.lineup(shard).all_time().into_iter().take(self.cluster_size())
    }

    fn numbered_for(&self, shard: ShardId) -> Servers {
        let first = (shard.0 - 1) * self.founding_size + 1;
        (first..first + self.founding_size).map(NodeId).collect()
    }

    /// Whether a server counts towards its cluster's majority.
    pub fn is_member(&self, server: NodeId) -> bool {
        self.lineups.get(self.shard_of(server)).is_none_or(|lineup| lineup.members.contains(&server))
    }

    /// Returns the servers of a server's cluster, itself included unless it has retired.
    pub fn cluster_of(&self, server: NodeId) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
        self.servers_of(self.shard_of(server))
    }

    /// Returns the other servers of a server's cluster.
    pub fn peers_of(&self, server: NodeId) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
        self.cluster_of(server).filter(move |peer| *peer != server)
    }

    pub fn same_cluster(&self, first: NodeId, second: NodeId) -> bool {
        self.shard_of(first) == self.shard_of(second)
    }

    /// Returns the number of a cluster's members.
    pub fn size_of(&self, shard: ShardId) -> usize {
        self.lineups.get(shard).map_or(self.cluster_size(), |lineup| lineup.members.len())
    }

    /// Returns the number of members that must agree: more than half of them.
    pub fn majority_of(&self, shard: ShardId) -> usize {
        self.size_of(shard) / 2 + 1
    }

    /// Returns the number of members that a cluster can lose and still decide.
    pub fn spare_of(&self, shard: ShardId) -> usize {
        self.size_of(shard) - self.majority_of(shard)
    }

    /// The number of servers with which every cluster begins. This and the next two methods are for
    /// banks whose servers never change, such as those of set files.
    pub fn cluster_size(&self) -> usize {
        usize::from(self.founding_size)
    }

    pub fn majority(&self) -> usize {
        self.cluster_size() / 2 + 1
    }

    pub fn spare(&self) -> usize {
        self.cluster_size() - self.majority()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Amendment;

    #[test]
    fn servers_are_numbered_cluster_by_cluster() {
        let roster = Roster::new(2, 5);
        let peers: Vec<u16> = roster.peers_of(NodeId(7)).map(|peer| peer.0).collect();
        assert_eq!((peers, roster.majority(), roster.spare()), (vec![6, 8, 9, 10], 3, 2));
        assert!(roster.same_cluster(NodeId(1), NodeId(5)) && !roster.same_cluster(NodeId(5), NodeId(6)));
        assert_eq!([0, 1, 10, 11].map(|n| roster.has_server(NodeId(n))), [false, true, true, false]);
        assert_eq!([0, 1, 2, 3].map(|n| roster.has_shard(ShardId(n))), [false, true, true, false]);
    }

    /// The lineup of a cluster after `new` has replaced `old`.
    fn swapped(roster: &Roster, shard: ShardId, old: u16, new: u16) -> Lineups {
        let joining = [NodeId(new)].into();
        let swap = Amendment::Announce { joining, leaving: [NodeId(old)].into(), addresses: [].into() };
        let steps = || roster.lineup(shard).amended(&swap)?.advanced()?.advanced();
        Lineups::of(shard, steps().expect("a possible swap"))
    }

    #[test]
    fn a_lineup_overrides_the_numbers_of_its_cluster() {
        let mut roster = Roster::new(2, 3);
        assert!(roster.learn(&swapped(&roster, ShardId(1), 2, 7)));

        assert_eq!(Vec::from_iter(roster.servers().map(|server| server.0)), [1, 3, 7, 4, 5, 6]);
        assert_eq!([2, 7, 8].map(|n| roster.has_server(NodeId(n))), [false, true, false]);
        assert_eq!([2, 7].map(|n| roster.shard_of(NodeId(n))), [ShardId(1); 2]);
        assert!(roster.founders_of(ShardId(1)).eq([1, 2, 3].map(NodeId)));
        assert_eq!(roster.last_server(), NodeId(7));
    }

    #[test]
    fn lineups_that_are_old_or_take_the_servers_of_other_clusters_are_ignored() {
        let mut roster = Roster::new(2, 3);
        let first = swapped(&roster, ShardId(1), 2, 7);
        assert!(!roster.learn(&swapped(&roster, ShardId(1), 2, 6)));
        assert!(!roster.learn(&swapped(&roster, ShardId(3), 7, 10)));
        assert!(roster.learn(&first));

        assert!(!roster.learn(&swapped(&roster, ShardId(2), 4, 7)));
        assert!(roster.learn(&swapped(&roster, ShardId(1), 7, 8)));
        assert!(!roster.learn(&first));
    }
}
