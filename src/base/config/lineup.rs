//! The servers of one cluster, and the steps by which they change while it runs (M1 to M4).
//!
//! A change takes up to three entries in the cluster's log. Each holds a whole [`Lineup`] with the
//! next version, and is void unless the lineup before it has the version before.
//!
//! ```text
//! step          members    joining  leaving  retired
//!               S1 S2 S3
//! announcement  S1 S2 S3   S4       S3                S4 copies the state and the journal
//! switch        S1 S2 S4            S3                a new epoch begins
//! release       S1 S2 S4                     S3       S3 may be switched off
//! ```
//!
//! An operator announces a change, and may cancel it until the switch. The leaders take the other
//! steps. A number is never used twice, so whatever a retired server has kept, be it a disk or a
//! certificate, is of no use to it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::types::{NodeId, ShardId};

/// The most members that a cluster can have.
pub const MAX_MEMBERS: usize = 9;

/// The addresses of servers, as texts: those for peers, for clients and, if there is one, for HTTP
/// pages.
pub type AddressBook = BTreeMap<NodeId, Vec<String>>;

/// The servers of one cluster at one point of its log.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Lineup {
    /// The number of steps since the cluster was founded.
    pub version: u64,
    /// The number of switches among these steps.
    pub epoch: u32,
    /// The servers that count towards majorities.
    pub members: BTreeSet<NodeId>,
    /// The servers that become members at the next switch.
    pub joining: BTreeSet<NodeId>,
    /// The servers that are members until the next switch, or were until the last one.
    pub leaving: BTreeSet<NodeId>,
    pub retired: BTreeSet<NodeId>,
    /// Where the listed servers are, for those whose configuration is older than this lineup.
    pub addresses: AddressBook,
}

/// How far a cluster is with a change of its servers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stage {
    /// No change is in progress.
    Settled,
    /// The old members still decide, and the change can be cancelled.
    Announced,
    /// The new members decide, and may still need data that only the leaving servers have.
    Switched,
}

/// A step that an operator asks for.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Amendment {
    /// Announces a change. The same servers may be announced again, with other addresses.
    Announce { joining: BTreeSet<NodeId>, leaving: BTreeSet<NodeId>, addresses: AddressBook },
    /// Ends an announced change, and retires the servers that were to join.
    Cancel,
}

impl Lineup {
    /// The lineup of a cluster that has never changed.
    pub fn founding(members: impl IntoIterator<Item = NodeId>) -> Lineup {
        Lineup { members: members.into_iter().collect(), ..Lineup::default() }
    }

    pub fn stage(&self) -> Stage {
        if !self.joining.is_empty() || !self.leaving.is_disjoint(&self.members) {
            Stage::Announced
        } else if self.leaving.is_empty() {
            Stage::Settled
        } else {
            Stage::Switched
        }
    }

    /// Returns the servers that belong to the cluster at present, members or not.
    pub fn listed(&self) -> BTreeSet<NodeId> {
        self.members.iter().chain(&self.joining).chain(&self.leaving).copied().collect()
    }

    pub fn is_listed(&self, server: NodeId) -> bool {
        self.members.contains(&server) || self.joining.contains(&server) || self.leaving.contains(&server)
    }

    /// Whether `server` belongs to the cluster, or ever did.
    pub fn has_had(&self, server: NodeId) -> bool {
        self.is_listed(server) || self.retired.contains(&server)
    }

    /// Returns all servers that the cluster has ever had.
    pub fn all_time(&self) -> BTreeSet<NodeId> {
        &self.listed() | &self.retired
    }

    /// Returns the members that the cluster has when the present change is complete.
    pub fn future_members(&self) -> BTreeSet<NodeId> {
        &(&self.members | &self.joining) - &self.leaving
    }

    /// The number of members that must agree.
    pub fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// Whether a cluster can have this lineup.
    pub fn is_possible(&self) -> bool {
        let is_cluster = |count: usize| count % 2 == 1 && count <= MAX_MEMBERS;
        let is_announced = self.stage() == Stage::Announced;

        is_cluster(self.members.len())
            && is_cluster(self.future_members().len())
            && self.joining.is_disjoint(&self.members)
            && (!is_announced || self.leaving.is_subset(&self.members))
            && self.retired.is_disjoint(&self.listed())
            && !self.has_had(NodeId(0))
    }

    /// Whether a decided entry with this lineup takes effect after the one with `version` (M3).
    pub fn follows(&self, version: u64) -> bool {
        self.version == version + 1
    }

    /// Returns the lineup after an operator's step, or `None` if that step is impossible now.
    pub fn amended(&self, amendment: &Amendment) -> Option<Lineup> {
        let mut next = Lineup { version: self.version + 1, ..self.clone() };
        match amendment {
            Amendment::Announce { joining, leaving, addresses } => {
                let are_new = joining.is_empty() || joining.first() > self.all_time().last();
                let is_allowed = match self.stage() {
                    Stage::Settled => are_new && leaving.is_subset(&self.members),
                    Stage::Announced => *joining == self.joining && *leaving == self.leaving,
                    Stage::Switched => false,
                };
                next.joining.clone_from(joining);
                next.leaving.clone_from(leaving);
                next.addresses.clone_from(addresses);
                (is_allowed && next.stage() == Stage::Announced && next.is_possible()).then_some(next)
            }
            Amendment::Cancel => {
                next.leaving.clear();
                next.retired.append(&mut next.joining);
                next.addresses.retain(|server, _| self.members.contains(server));
                (self.stage() == Stage::Announced).then_some(next)
            }
        }
    }

    /// Returns the lineup after the leader's next step: the switch, or the release.
    pub fn advanced(&self) -> Option<Lineup> {
        let mut next = Lineup { version: self.version + 1, ..self.clone() };
        match self.stage() {
            Stage::Settled => return None,
            Stage::Announced => {
                next.epoch += 1;
                next.members = self.future_members();
                next.joining.clear();
            }
            Stage::Switched => {
                next.retired.append(&mut next.leaving);
                next.addresses.retain(|server, _| self.members.contains(server));
            }
        }
        Some(next)
    }
}

impl fmt::Display for Lineup {
    /// Writes a text such as `2: members S1 S2 S4, leaving S3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = [("members", &self.members), ("joining", &self.joining), ("leaving", &self.leaving)];
        let groups = groups.into_iter().filter(|(_, servers)| !servers.is_empty());
        let names =
            |servers: &BTreeSet<NodeId>| String::from_iter(servers.iter().map(|one| format!(" {one}")));
        let texts = Vec::from_iter(groups.map(|(title, servers)| format!("{title}{}", names(servers))));
        write!(f, "{}: {}", self.version, texts.join(", "))
    }
}

/// The latest known lineups of those clusters whose servers do not follow from their numbers. It is
/// cheap to clone and to compare.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Lineups(Option<Arc<BTreeMap<ShardId, Lineup>>>);

impl Lineups {
    pub fn of(shard: ShardId, lineup: Lineup) -> Lineups {
        Lineups::from_iter([(shard, lineup)])
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn get(&self, shard: ShardId) -> Option<&Lineup> {
        self.0.as_ref()?.get(&shard)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (ShardId, &Lineup)> {
        self.0.iter().flat_map(|all| all.iter()).map(|(shard, lineup)| (*shard, lineup))
    }

    /// The shard whose lineup has or once had `server`.
    #[inline]
    pub fn shard_of(&self, server: NodeId) -> Option<ShardId> {
        self.0.as_ref()?.iter().find(|(_, lineup)| lineup.has_had(server)).map(|(shard, _)| *shard)
    }

    pub(super) fn insert(&mut self, shard: ShardId, lineup: Lineup) {
        Arc::make_mut(self.0.get_or_insert_default()).insert(shard, lineup);
    }
}

impl FromIterator<(ShardId, Lineup)> for Lineups {
    fn from_iter<I: IntoIterator<Item = (ShardId, Lineup)>>(lineups: I) -> Lineups {
        let all = BTreeMap::from_iter(lineups);
        Lineups((!all.is_empty()).then(|| Arc::new(all)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(numbers: &[u16]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn announce(joining: &[u16], leaving: &[u16]) -> Amendment {
        Amendment::Announce { joining: set(joining), leaving: set(leaving), addresses: AddressBook::new() }
    }

    #[test]
    fn a_swap_takes_three_steps_and_one_epoch() {
        let announced = Lineup::founding(set(&[1, 2, 3])).amended(&announce(&[7], &[3])).expect("a swap");
        let switched = announced.advanced().expect("the switch");
        let released = switched.advanced().expect("the release");

        let stages = [&announced, &switched, &released].map(|lineup| (lineup.stage(), lineup.epoch));
        assert_eq!(stages, [(Stage::Announced, 0), (Stage::Switched, 1), (Stage::Settled, 1)]);
        assert_eq!((&announced.members, &switched.members), (&set(&[1, 2, 3]), &set(&[1, 2, 7])));
        assert_eq!((switched.listed(), released.listed()), (set(&[1, 2, 3, 7]), set(&[1, 2, 7])));
        assert_eq!((released.version, released.advanced()), (3, None));
        assert_eq!(switched.amended(&Amendment::Cancel), None);
    }

    #[test]
    fn a_number_is_not_used_again_after_a_cancelled_change() {
        let announced = Lineup::founding(set(&[1])).amended(&announce(&[2, 3], &[])).expect("growth");
        let cancelled = announced.amended(&Amendment::Cancel).expect("it is not decided");

        assert_eq!((cancelled.stage(), cancelled.epoch, cancelled.listed()), (Stage::Settled, 0, set(&[1])));
        assert_eq!(cancelled.amended(&announce(&[2, 3], &[])), None);
        assert!(cancelled.amended(&announce(&[4, 5], &[])).is_some());
    }

    #[test]
    fn impossible_changes_are_refused() {
        let three = Lineup::founding(set(&[4, 5, 6]));
        let many = [7, 8, 9, 10, 11, 12, 13, 14];
        let changes: [(&[u16], &[u16]); 7] = [
            (&[], &[]),
            (&[7], &[]),
            (&[], &[4]),
            (&[], &[4, 5, 6]),
            (&[7], &[1]),
            (&[3], &[4]),
            (&many, &[]),
        ];
        for (joining, leaving) in changes {
            assert_eq!(three.amended(&announce(joining, leaving)), None, "{joining:?} for {leaving:?}");
        }

        let announced = three.amended(&announce(&[7], &[4])).expect("a swap");
        assert_eq!(announced.amended(&announce(&[8], &[4])), None);
        assert!(announced.amended(&announce(&[7], &[4])).is_some());
    }
}
