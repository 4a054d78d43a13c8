//! The table of the groups in progress. A group is a batch of transactions with the same
//! participants. Tasks refer to a group by its id.

use std::collections::BTreeMap;
use std::ops::Deref;

use crate::two_phase::group::TxnGroup;
use crate::two_phase::io::Output;
use crate::two_phase::op::Outcome;

/// The groups by id. Ids ascend and are never reused, so a late answer cannot reach another group.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct TxnGroups {
    /// The groups are boxed because a pipeline may have thousands of them, and a `BTreeMap` moves
    /// its values.
    by_id: BTreeMap<u64, Box<TxnGroup>>,
    last_id: u64,
}

impl Deref for TxnGroups {
    type Target = BTreeMap<u64, Box<TxnGroup>>;

    fn deref(&self) -> &BTreeMap<u64, Box<TxnGroup>> {
        &self.by_id
    }
}

impl TxnGroups {
    /// Adds a group and returns its id.
    pub(super) fn add(&mut self, group: TxnGroup) -> u64 {
        self.last_id += 1;
        self.by_id.insert(self.last_id, Box::new(group));
        self.last_id
    }

    pub(super) fn last_id(&self) -> u64 {
        self.last_id
    }

    pub(super) fn get_mut(&mut self, group_id: &u64) -> Option<&mut TxnGroup> {
        self.by_id.get_mut(group_id).map(Box::as_mut)
    }

    /// The groups that were added after the group `group_id`.
    pub(super) fn after_mut(&mut self, group_id: u64) -> impl Iterator<Item = (&u64, &mut Box<TxnGroup>)> {
        self.by_id.range_mut(group_id + 1..)
    }

    pub(super) fn remove(&mut self, group_id: u64) -> Box<TxnGroup> {
        self.by_id.remove(&group_id).expect("a group finishes once")
    }

    /// Answers the client of transaction `i` of a group.
    pub(super) fn answer_client(&mut self, group_id: u64, i: usize, outcome: Outcome, out: &mut Output) {
        let group = self.get_mut(&group_id).expect("T3: a group is told before it finishes");
        group.answer_client(i, outcome, out);
    }
}
