//! Checks that the states in a backup agree on the progress of each split (G10).
//!
//! The steps of a split happen in a fixed order across shards: all shards record that the child has
//! joined (they *count* it), the parent writes the *cut* that gives half of its buckets away, and
//! the child copies the cut. Only then can the next cluster join. A backup must not contain a step
//! without the earlier ones. Nor may it contain a cut without the child's side, because no shard
//! would own the child's accounts.

use crate::bank::Bank;
use crate::base::config::{BucketMap, Cut};
use crate::base::types::ShardId;

/// The steps of splits that one state has taken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct GrowthStage {
    clusters: u16,
    map: BucketMap,
}

/// A step that one state needs, and that another one lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum MissingStep {
    #[error("{shard} lacks the split by which {} gave accounts to {}", cut.parent, cut.child)]
    Cut { shard: ShardId, cut: Cut },
    #[error("{shard} has not recorded the joining of {child}, which has accounts")]
    Count { shard: ShardId, child: ShardId },
    #[error("{0} has no accounts yet, but the next cluster has joined already")]
    EarlierSplit(ShardId),
}

impl GrowthStage {
    pub(super) fn of(bank: &Bank) -> GrowthStage {
        GrowthStage { clusters: bank.ledger().joined_clusters(), map: bank.ledger().map().clone() }
    }

    /// Returns a step that this stage requires and that some shard lacks. `all` has the stage of
    /// each shard.
    pub(super) fn missing_step(&self, all: &[GrowthStage]) -> Option<MissingStep> {
        let cut_in = |shard: ShardId, child| all.get(shard.index())?.map.cut_for(child).copied();
        for &cut in self.map.cuts() {
            let mut sides = [cut.parent, cut.child].into_iter();
            if let Some(shard) = sides.find(|side| cut_in(*side, cut.child) != Some(cut)) {
                return Some(MissingStep::Cut { shard, cut });
            }
            let overlooks = |shard: &ShardId| all[shard.index()].clusters < cut.child.0;
            if let Some(shard) = (1..cut.child.0).map(ShardId).find(overlooks) {
                return Some(MissingStep::Count { shard, child: cut.child });
            }
        }
        let mut earlier = (self.map.founders() + 1..self.clusters).map(ShardId);
        earlier.find(|child| cut_in(*child, *child).is_none()).map(MissingStep::EarlierSplit)
    }
}

/// Returns a step that one of the states requires and that another one lacks. `banks` are the
/// states of all shards, in order.
pub(super) fn missing_step<'a>(banks: impl Iterator<Item = &'a Bank>) -> Option<MissingStep> {
    let all: Vec<GrowthStage> = banks.map(GrowthStage::of).collect();
    all.iter().find_map(|stage| stage.missing_step(&all))
}

/// Returns the highest number of clusters that have joined according to any of these states (G2).
pub(in crate::operate::backup) fn counted_clusters(banks: &[Bank]) -> usize {
    banks.iter().map(|bank| bank.ledger().joined_clusters().into()).max().unwrap_or(0)
}
