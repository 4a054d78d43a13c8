//! Checks splits after a recovery (G10). A *cut* is the event that gives half of a parent shard's
//! buckets to a child. Parent and child both have each cut that any shard has kept, and a child
//! without a cut is empty.

use super::ReplayedShard;
use crate::bank::Bank;
use crate::base::config::BucketMap;
use crate::base::types::ShardId;
use crate::sim::coverage::Seen;
use crate::sim::world::World;

/// Returns the owners of the buckets, according to all cuts that have survived.
pub(super) fn joined_map(world: &World, shards: &[ReplayedShard]) -> BucketMap {
    let mut map = world.options.topology.placement().founding_map();
    for shard in shards {
        map.learn(shard.bank.ledger().map().cuts());
    }
    map
}

pub(super) fn check(world: &mut World, shards: &[ReplayedShard], recovered: &[Bank]) {
    let map = joined_map(world, shards);
    for ((shard, survivor), bank) in (1..).map(ShardId).zip(shards).zip(recovered) {
        let [before, after] = [&survivor.bank, bank].map(Bank::ledger);
        assert_eq!(
            after.map().buckets(shard),
            map.buckets(shard),
            "G10: the buckets of {shard} after a recovery"
        );
        if after.has_buckets() {
            let counts_all = map.owners().all(|owner| owner.0 <= after.joined_clusters());
            assert!(counts_all, "G2: {shard} overlooks a child after a recovery");
            let situation =
                if before.has_buckets() { Seen::RecoveryGaveParentCut } else { Seen::RecoveryGaveChildCut };
            world.coverage.see_if(before.map() != after.map(), situation);
        } else {
            assert!(
                after.head().position == 0 && after.copy_status().is_none(),
                "G10: {shard} keeps its copy"
            );
            world.coverage.see_if(before.head().position > 0, Seen::RecoveryEmptiedChild);
        }
    }
}
