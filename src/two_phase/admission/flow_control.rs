//! Flow control: a coordinator asks no shard for more votes than it can give soon (Q1).
//!
//! A group begins only when all of its participants have room. So a silent shard causes few locks
//! in the others, and a new leader gets no more than one window.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::base::config::{Limits, Timeouts};
use crate::base::types::{ShardId, Time};
use crate::two_phase::group::Group;
use crate::two_phase::groups::Groups;
use crate::two_phase::links::Links;

/// The load of one shard.
#[derive(Clone, Copy, Default)]
struct Window {
    unvoted_bytes: usize,
    /// An earlier group waits for room, and later ones must not overtake it.
    is_reserved: bool,
}

/// The groups that were never sent, and have to wait for room.
pub(crate) fn held_groups(
    now: Time,
    groups: &Groups,
    links: &Links,
    timeouts: &Timeouts,
    limits: &Limits,
) -> BTreeSet<u64> {
    let executed = || groups.iter().filter(|(_, group)| !group.fencing && group.commits.is_none());
    let mut held = BTreeSet::new();
    if executed().map(|(_, group)| group.block_bytes()).sum::<usize>() <= limits.unvoted_bytes {
        return held;
    }
    // Groups that wait at a gate must leave room for the predecessors that they wait for (O3).
    let is_asked = |group: &Group, shard: &ShardId| group.shut_gate() != Some(*shard);
    let mut windows = SmallVec::<[Window; 8]>::from_elem(Window::default(), links.len());
    for (_, group) in executed().filter(|(_, group)| group.first_sent.is_some()) {
        let silent = group
            .participants
            .iter()
            .zip(&group.votes)
            .filter(|(shard, votes)| votes.is_none() && is_asked(group, shard));
        for (shard, _) in silent {
            windows[shard.index()].unvoted_bytes += group.block_bytes();
        }
    }
    for (id, group) in executed().filter(|(_, group)| group.first_sent.is_none()) {
        let shards =
            || group.participants.iter().filter(|shard| is_asked(group, shard)).map(|shard| shard.index());
        let is_full = |window: Window| window.is_reserved || window.unvoted_bytes >= limits.unvoted_bytes;
        if shards().all(|index| links[index].leader().is_some() && !is_full(windows[index])) {
            for index in shards() {
                windows[index].unvoted_bytes += group.block_bytes();
            }
            continue;
        }
        held.insert(*id);
        // Q3: other shards do not wait for one that has stalled.
        let is_moving = |index: usize| !links[index].has_stalled(now, timeouts);
        let holds_others = shards().all(is_moving);
        for index in shards() {
            windows[index].is_reserved |= holds_others || !is_moving(index);
        }
    }
    held
}
