//! Flow control: limits the requests for votes that a shard has not answered yet (Q1).
//!
//! A group of transactions is first sent only when all of its participants are below the limit,
//! `Limits::unvoted_bytes`. An unresponsive shard therefore causes few locks in the other shards,
//! and a new leader gets no more than that limit at once.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::base::config::{ClusterTimeouts, Limits};
use crate::base::types::{ShardId, Time};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::payload::{Machine, TxnGroup};

/// The load of one shard.
#[derive(Clone, Copy, Default)]
struct ShardLoad {
    /// The size of the groups that were sent to the shard, or are about to be, and that it has not
    /// voted on.
    unvoted_bytes: usize,
    /// Whether an earlier group waits for this shard's capacity. Later groups must not overtake it.
    is_reserved: bool,
}

/// Returns the ids of the groups that were never sent, and have to wait for capacity.
pub(crate) fn deferred_groups(
    now: Time,
    machine: &Machine,
    links: &ShardLinks,
    timeouts: &ClusterTimeouts,
    limits: &Limits,
) -> BTreeSet<u64> {
    let voting_groups =
        || machine.groups().filter(|(_, group)| !group.is_fenced() && group.commits().is_none());
    let mut deferred = BTreeSet::new();
    if links.iter().all(|link| !link.has_ready() || link.has_only_outcomes_ready()) {
        // No request for votes waits to be sent.
        return deferred;
    }
    if voting_groups().map(|(_, group)| group.block_bytes()).sum::<usize>() <= limits.unvoted_bytes {
        return deferred;
    }
    // A group that is not sent to a shard until its predecessors have voted (a shut *gate*) must
    // leave that shard's capacity to those predecessors (O3).
    let is_asked = |group: &TxnGroup, shard: &ShardId| group.shut_gate() != Some(*shard);
    let mut loads: SmallVec<ShardLoad, 8> = SmallVec::from_elem(ShardLoad::default(), links.len());
    for (_, group) in voting_groups().filter(|(_, group)| group.first_sent().is_some()) {
        let silent = group
            .participants
            .iter()
            .zip(group.votes())
            .filter(|(shard, votes)| votes.is_none() && is_asked(group, shard));
        for (shard, _) in silent {
            loads[shard.index()].unvoted_bytes += group.block_bytes();
        }
    }
    for (id, group) in voting_groups().filter(|(_, group)| group.first_sent().is_none()) {
        let shards =
            || group.participants.iter().filter(|shard| is_asked(group, shard)).map(|shard| shard.index());
        let is_full = |load: ShardLoad| load.is_reserved || load.unvoted_bytes >= limits.unvoted_bytes;
        if shards().all(|index| links[index].leader().is_some() && !is_full(loads[index])) {
            for index in shards() {
                loads[index].unvoted_bytes += group.block_bytes();
            }
            continue;
        }
        deferred.insert(id);
        // Q3: other shards do not wait for one that has stalled.
        let is_moving = |index: usize| !links[index].has_stalled(now, timeouts.of(links[index].shard));
        let holds_others = shards().all(is_moving);
        for index in shards() {
            loads[index].is_reserved |= holds_others || !is_moving(index);
        }
    }
    deferred
}
