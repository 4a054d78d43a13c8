//! Flow control: a coordinator asks no shard for more votes than it can give soon (Q1).
//!
//! A group begins only when all of its participants have room. So a silent shard causes few locks
//! in the others, and a new leader gets no more than one window.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::io::Output;
use crate::two_phase::responses::BUSY_PAUSE;
use crate::types::{NodeId, Reason, Time};

/// The load of one shard.
#[derive(Clone, Copy, Default)]
struct Window {
    unvoted_bytes: usize,
    /// An earlier group waits for room, and later ones must not overtake it.
    is_reserved: bool,
}

impl Coordinator {
    /// The groups that were never sent, and have to wait for room.
    pub(super) fn held_groups(&self, now: Time) -> BTreeSet<u64> {
        let executed = || self.groups.iter().filter(|(_, group)| !group.fencing && group.commits.is_none());
        let mut held = BTreeSet::new();
        if executed().map(|(_, group)| group.block_bytes()).sum::<usize>() <= self.limits.unvoted_bytes {
            return held;
        }
        let mut windows = SmallVec::<[Window; 8]>::from_elem(Window::default(), self.links.len());
        for (_, group) in executed().filter(|(_, group)| group.first_sent.is_some()) {
            let silent = group.participants.iter().zip(&group.votes).filter(|(_, votes)| votes.is_none());
            silent.for_each(|(shard, _)| windows[shard.index()].unvoted_bytes += group.block_bytes());
        }
        for (id, group) in executed().filter(|(_, group)| group.first_sent.is_none()) {
            let shards = || group.participants.iter().map(|shard| shard.index());
            let is_full =
                |window: Window| window.is_reserved || window.unvoted_bytes >= self.limits.unvoted_bytes;
            if shards().all(|index| self.links[index].leader().is_some() && !is_full(windows[index])) {
                shards().for_each(|index| windows[index].unvoted_bytes += group.block_bytes());
                continue;
            }
            held.insert(*id);
            // Q3: other shards do not wait for one that has stalled.
            let is_moving = |index: usize| !self.links[index].has_stalled(now, &self.timeouts);
            let holds_others = shards().all(is_moving);
            shards().for_each(|index| windows[index].is_reserved |= holds_others || !is_moving(index));
        }
        held
    }

    /// A request did not fit into its connection. Its tasks are sent again after a pause.
    pub(super) fn on_unsent(&mut self, now: Time, to: NodeId, request: u64, out: &mut Output) {
        let index = self.links.index_of(to);
        if let Some(sent) = self.links[index].take_sent(request) {
            self.give_up(now, index, sent, true, out);
            self.links[index].pause = now + BUSY_PAUSE;
        }
    }

    /// Refuses the transactions up to this tag that were never sent, and fences the others (T8).
    /// The rest of their groups shares their fate.
    pub(super) fn give_up_overdue(&mut self, now: Time, last_tag: u64, out: &mut Output) {
        for (tag, txn) in self.admission.take_overdue(last_tag) {
            out.answer(tag, txn.unsent(Reason::NoQuorum));
        }
        let undecided = self.groups.iter().filter(|(_, group)| !group.fencing && !group.all_voted());
        let overdue = undecided.filter(|(_, group)| group.tags.iter().any(|tag| *tag <= last_tag));
        for id in overdue.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.evaluate_stalled(now, id, Reason::NoQuorum, out);
        }
    }
}
