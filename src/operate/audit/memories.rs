//! Compares the logs in data directories with the witness records in the other directories (W4). As
//! a *witness*, each server remembers how far other servers have got, which exposes a stale copy.

use super::report::{AuditDifference, Differences};
use crate::base::config::{Lineup, Topology};
use crate::base::types::{NodeId, ShardId, Slot};
use crate::shard::Shard;
use crate::shard::witness::Memory;
use crate::terminal::print::layout::joined;

/// A summary of the log in one data directory.
struct DirectoryLog {
    name: String,
    server: NodeId,
    shard: ShardId,
    last_slot: Slot,
    /// The epoch after its decided slots.
    epoch: u32,
    /// Whether the witnesses remember that the shard was created or restored differently than this
    /// log says.
    is_foreign: bool,
}

/// The witness records of an audit, and the logs, which must be read after all of those records.
/// With this order, no witness of a running bank is ahead of the logs.
#[derive(Default)]
pub(super) struct Memories {
    witnesses: Vec<Memory>,
    logs: Vec<DirectoryLog>,
}

impl Memories {
    pub(super) fn add_witness(&mut self, memory: Memory) {
        self.witnesses.push(memory);
    }

    pub(super) fn add_log(&mut self, name: &str, server: &Shard, memory: &Memory) {
        let shard = server.shard();
        let is_foreign = memory.is_contradicted(self.witnesses.iter().map(|witness| witness.shard(shard)));
        self.logs.push(DirectoryLog {
            name: name.into(),
            server: server.id(),
            shard,
            last_slot: server.replica().position(),
            epoch: server.bank().lineup().map_or(0, |lineup| lineup.epoch),
            is_foreign,
        });
    }

    /// Reports the directories of `shard` that are stale, or come from another creation or restore
    /// of the bank. Staleness is checked only if the directories of a majority were read, because
    /// only a majority is certain to have every decided slot. `lineup` is the latest known one.
    pub(super) fn compare(
        &self,
        topology: Topology,
        shard: ShardId,
        lineup: Option<&Lineup>,
        differences: &mut Differences,
    ) {
        let is_member = |log: &DirectoryLog| lineup.is_none_or(|lineup| lineup.members.contains(&log.server));
        let logs = Vec::from_iter(self.logs.iter().filter(|log| log.shard == shard && is_member(log)));
        let majority = lineup.map_or(topology.roster().majority(), Lineup::majority);

        // M5: these directories may look like a majority, and have been one.
        if let Some(lineup) = lineup.filter(|lineup| lineup.epoch > 0)
            && self.logs.iter().any(|log| log.shard == shard)
            && (logs.len() < majority || logs.iter().all(|log| log.epoch < lineup.epoch))
        {
            let problem = format!(
                "its servers have changed, and these directories may lack its latest slots; name the latest ones of \
                 a majority of {}",
                joined(&lineup.members)
            );
            differences.add(AuditDifference::new(shard, problem));
        }

        for log in logs.iter().filter(|log| log.is_foreign) {
            let problem = "it comes from a different creation or restore of the bank than the other \
                           directories; name the latest directory of its server";
            differences.add(AuditDifference::new(shard, problem).on_server(&log.name));
        }
        let last_slot = logs.iter().map(|log| log.last_slot).max().unwrap_or_default();
        let milestones = self.witnesses.iter().map(|witness| witness.shard(shard).decided);
        let remembered = milestones.max().unwrap_or_default();
        if logs.len() >= majority && last_slot < remembered {
            let problem = format!(
                "other servers remember that it decided slot {remembered}, but its directories end at slot \
                 {last_slot}, so they are empty, damaged or stale; name its latest ones, or use `bank recover`"
            );
            differences.add(AuditDifference::new(shard, problem));
        }
    }
}
