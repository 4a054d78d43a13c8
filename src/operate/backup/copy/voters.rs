//! The disks whose votes count for the next slot of a log that is being read (M5, W3).

use super::base::Base;
use crate::bank::command;
use crate::base::config::{Lineup, Topology};
use crate::base::types::{NodeId, Rejoined, ShardId, Value};
use crate::base::vec_map::VecMap;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::joined;

pub(super) struct Voters {
    /// `None` while the cluster has only its founders. Their numbers do not matter, because no
    /// other disk is admitted before a lineup lists its server.
    pub lineup: Option<Lineup>,
    founding_size: usize,
    /// The latest admission of each server.
    pub admitted: VecMap<NodeId, Rejoined>,
}

impl Voters {
    pub(super) fn new(topology: Topology, lineup: Option<&Lineup>) -> Voters {
        let founding_size = topology.roster().cluster_size();
        Voters { lineup: lineup.cloned(), founding_size, admitted: VecMap::new() }
    }

    /// Returns the voters of the slot after `base`.
    pub(super) fn after(base: &Base, topology: Topology) -> Voters {
        Voters { admitted: base.disks.clone(), ..Voters::new(topology, base.lineup.as_ref()) }
    }

    /// Advances past the slot that has `value`.
    pub(super) fn apply(&mut self, value: &Value) {
        self.admitted.extend(command::rejoined(value));
        for next in command::lineups(value) {
            if next.follows(self.lineup.as_ref().map_or(0, |current| current.version)) {
                self.lineup = Some(next);
            }
        }
    }

    pub(super) fn epoch(&self) -> u32 {
        self.lineup.as_ref().map_or(0, |lineup| lineup.epoch)
    }

    pub(super) fn has_member(&self, server: NodeId) -> bool {
        self.lineup.as_ref().is_none_or(|lineup| lineup.members.contains(&server))
    }

    fn size(&self) -> usize {
        self.lineup.as_ref().map_or(self.founding_size, |lineup| lineup.members.len())
    }

    pub(super) fn majority(&self) -> usize {
        self.size() / 2 + 1
    }

    /// Checks that `found` disks are a majority. `faults` go into the error, to explain why there
    /// are not more.
    pub(super) fn require_majority(
        &self,
        shard: ShardId,
        found: usize,
        faults: &[String],
    ) -> Result<(), CommandError> {
        if found >= self.majority() {
            return Ok(());
        }

        let all = self.size();
        let why = if faults.is_empty() { String::new() } else { format!(" ({})", faults.join("; ")) };
        let members = self.lineup.as_ref().map_or(String::new(), |lineup| {
            format!("; only {} count, so name their directories, or start them", joined(&lineup.members))
        });
        Err(CommandError::failure(format!(
            "{shard}: {found} of {all} voting servers were found, but a majority is needed to find all decided \
             slots{why}; a directory that waits for its readmission has no vote{members}"
        )))
    }
}
