//! Checks splits after a recovery (G10). A *cut* is the event that gives half of a parent shard's
//! buckets to a child. Parent and child both have each cut that any shard has kept, and a child
//! without a cut is empty.

use super::ReplayedShard;
use crate::bank::named::split_plan::{self, NextStep};
use crate::bank::{Bank, SlotEffects, command};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{BucketMap, Rules};
use crate::base::types::{Session, ShardId, Slot, Value};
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

/// Begins a split of the recovered bank into a new child. A coordinator may still have a vote of
/// the old bank, so the child must refuse its session, and accept those of the new bank.
fn check_new_child(world: &World, shards: &[ReplayedShard], recovered: &[Bank]) {
    let mut child = Bank::new(world.options.topology, ShardId(recovered.len() as u16 + 1));
    let statuses: Vec<_> = recovered.iter().chain([&child]).map(Bank::split_status).collect();
    let Ok(NextStep::Propose(_, step)) = split_plan::next(&statuses, ShardId(1), 0, false) else { return };
    let mut blocks = Vec::new();
    command::put_level(&mut blocks, Rules { level: HIGHEST_LEVEL, ..Rules::FIRST }, "");
    command::put_split(&mut blocks, step);
    child.apply(Slot(1), &Value(blocks.into()), &mut SlotEffects::default());
    for ((shard, old), new) in (1..).map(ShardId).zip(shards).zip(recovered) {
        let [old, new] = [&old.bank, new].map(|bank| Session::new(shard, bank.sessions().next_number()));
        // A child's clock may have been ahead of that of the recovery (G11).
        let is_older = old.number() < statuses[0].restoration;
        assert!(
            !is_older || child.sessions().is_expired(old),
            "G10: a new child admits {old} of the old bank"
        );
        assert!(!child.sessions().is_expired(new), "G10: a new child refuses {new} of its own bank");
    }
}

pub(super) fn check(world: &mut World, shards: &[ReplayedShard], recovered: &[Bank]) {
    check_new_child(world, shards, recovered);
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
