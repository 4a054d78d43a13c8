//! Tracks the live servers through the rows of a set, to check the lists on later rows. Such a list
//! changes nothing: only `F`, `R` and `LF` do.

use std::collections::BTreeSet;

use super::{SetCommand, SetRow};
use crate::base::types::NodeId;

/// The servers that are up at some row of a set, as far as the file determines it.
#[derive(Default)]
pub(super) struct LiveServers {
    up: BTreeSet<NodeId>,
    /// The number of `LF` rows so far. Each may have taken down one server that `up` still has.
    failed_leaders: usize,
}

impl LiveServers {
    pub(super) fn new(at_start: &[NodeId]) -> LiveServers {
        LiveServers { up: at_start.iter().copied().collect(), failed_leaders: 0 }
    }

    /// Applies the failures and recoveries in `rows`.
    pub(super) fn follow(&mut self, rows: &[SetRow]) {
        for row in rows {
            match row.command {
                SetCommand::FailLeader => self.failed_leaders += 1,
                SetCommand::Fail(server) => _ = self.up.remove(&server),
                SetCommand::Recover(server) => _ = self.up.insert(server),
                SetCommand::Transfer(_)
                | SetCommand::Transaction(_)
                | SetCommand::Keyed(_)
                | SetCommand::FailCoordinator(..)
                | SetCommand::Balance(_)
                | SetCommand::Partition(_)
                | SetCommand::Heal => {}
            }
        }
    }

    /// Whether `list`, which has no duplicates, could be exactly the servers that are up.
    pub(super) fn may_be(&self, list: &[NodeId]) -> bool {
        list.iter().all(|server| self.up.contains(server))
            && self.up.len() - list.len() <= self.failed_leaders
    }

    /// Whether an `LF` row has occurred, and `list` leaves out servers that no `F` row has named.
    pub(super) fn has_more_than(&self, list: &[NodeId]) -> bool {
        self.failed_leaders > 0 && self.up.len() > list.len()
    }
}
