//! The ballots in which a server has stored its decided slots.

use serde::{Deserialize, Serialize};

use crate::base::types::{Ballot, Slot};

/// The ballot of each slot. Ballots change rarely, so only the first slot of each ballot is stored.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ballots(Vec<(Slot, Ballot)>);

impl Ballots {
    /// Adds a slot that is higher than all earlier ones.
    pub fn push(&mut self, slot: Slot, ballot: Ballot) {
        if self.0.last().is_none_or(|(_, last)| *last != ballot) {
            self.0.push((slot, ballot));
        }
    }

    /// Returns the ballot of `slot`, or `None` for a slot below the first one that was added.
    pub(crate) fn of(&self, slot: Slot) -> Option<Ballot> {
        let begun = self.0.partition_point(|(first, _)| *first <= slot);
        self.0[..begun].last().map(|(_, ballot)| *ballot)
    }
}
