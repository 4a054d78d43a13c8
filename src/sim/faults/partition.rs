//! Network partitions of several shapes. Most systems survive a partition into two halves; the
//! other shapes are the ones that cause endless elections.

use crate::base::types::NodeId;
use crate::sim::coverage::Seen;
use crate::sim::world::World;
use crate::sim::world::network::Endpoint;

impl World {
    fn endpoints(&self) -> Vec<Endpoint> {
        let mut endpoints: Vec<Endpoint> = self.servers.keys().map(|id| Endpoint::Server(*id)).collect();
        endpoints.extend(self.clients.keys().chain(self.mailboxes.keys()).map(|id| Endpoint::Client(*id)));
        endpoints
    }

    /// Cuts links in a random shape.
    pub fn partition(&mut self) {
        let endpoints = self.endpoints();
        let count = endpoints.len();
        let spare_clients = self.rng.one_in(2);
        // Half of all partitions affect only servers, so that clients can still reach an old
        // leader.
        let spared = |endpoint: &Endpoint| matches!(endpoint, Endpoint::Client(_)) && spare_clients;
        let isolated = self.rng.below(count as u64) as usize;
        let other = self.rng.below(count as u64) as usize;
        let sides: Vec<bool> = endpoints.iter().map(|_| self.rng.one_in(2)).collect();
        let roster = self.roster();
        // Returns a server's shard and its position on that cluster's ring. Coordinators reach
        // every server.
        let ring_position = |endpoint: &Endpoint| match endpoint {
            Endpoint::Server(id) if roster.has_server(*id) => {
                Some((roster.shard_of(*id), roster.cluster_of(*id).position(|other| other == *id)?))
            }
            _ => None,
        };
        let are_neighbours = |shard, a: usize, b: usize| {
            let size = roster.servers_of(shard).count();
            // A ring of three servers cuts nothing, so three servers form a line.
            a.abs_diff(b) == 1 || size > 3 && a.abs_diff(b) == size - 1
        };
        let shape = [
            Seen::PartitionHalves,
            Seen::PartitionIsolated,
            Seen::PartitionBridge,
            Seen::PartitionRing,
            Seen::PartitionOneWay,
            Seen::LinkDown,
        ][self.rng.below(6) as usize];
        self.note(|| format!("partition: {}", shape.text()));
        self.hash.add(&("partition", self.now, shape as u32));
        for (i, a) in endpoints.iter().enumerate() {
            for (j, b) in endpoints.iter().enumerate() {
                let cut = match shape {
                    Seen::PartitionHalves => sides[i] != sides[j],
                    Seen::PartitionIsolated => (i == isolated) != (j == isolated),
                    Seen::PartitionBridge => sides[i] != sides[j] && i != isolated && j != isolated,
                    Seen::PartitionRing => match (ring_position(a), ring_position(b)) {
                        (Some((s, x)), Some((t, y))) => s == t && !are_neighbours(s, x, y),
                        _ => false,
                    },
                    Seen::PartitionOneWay => i == isolated && sides[j],
                    _ => (i, j) == (isolated, other) || (j, i) == (isolated, other),
                };
                if cut && i != j && !spared(a) && !spared(b) {
                    self.network.cut_as(*a, *b, shape);
                }
            }
        }
    }

    /// Returns, for each peer of server `id`, the link to the peer and the link from it.
    fn links(&self, id: NodeId) -> impl Iterator<Item = [(Endpoint, Endpoint); 2]> + use<> {
        self.roster().peers_of(id).map(move |peer| {
            let me = Endpoint::Server(id);
            let peer = Endpoint::Server(peer);
            [(me, peer), (peer, me)]
        })
    }

    /// Adds to the delay of all messages from a server's peers.
    pub(crate) fn lag_behind(&mut self, id: NodeId, by_us: u64) {
        for [_, (from, to)] in self.links(id) {
            self.network.lag_behind(from, to, by_us);
        }
    }

    /// Drops all messages from a server to its peers. The server still receives theirs.
    pub(crate) fn silence(&mut self, id: NodeId) {
        self.note(|| format!("the others of its cluster no longer hear {id}"));
        for [(from, to), _] in self.links(id) {
            self.network.cut_as(from, to, Seen::ServerSilenced);
        }
    }

    /// Chooses a link that is to fail and recover repeatedly, and returns one or both of its
    /// directions. Returns none if the same endpoint is drawn twice.
    pub(crate) fn flapping_pair(&mut self) -> Vec<(Endpoint, Endpoint)> {
        let endpoints = self.endpoints();
        let a = endpoints[self.rng.below(endpoints.len() as u64) as usize];
        let b = endpoints[self.rng.below(endpoints.len() as u64) as usize];
        if a == b {
            return Vec::new();
        }
        self.note(|| format!("the link from {a} to {b} is flapping"));
        if self.rng.one_in(2) { vec![(a, b)] } else { vec![(a, b), (b, a)] }
    }

    /// Breaks the connections between two random endpoints, at least one of which is a server.
    pub(crate) fn break_random_link(&mut self) {
        let endpoints = self.endpoints();
        let servers = self.servers.len() as u64;
        let a = endpoints[self.rng.below(servers) as usize];
        let b = endpoints[self.rng.below(endpoints.len() as u64) as usize];
        if a != b {
            self.note(|| format!("the connections between {a} and {b} break"));
            self.break_link(a, b);
        }
    }
}
