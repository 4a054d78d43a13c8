//! Checks that the states and journals of a bank agree about its splits (G9).
//!
//! A child's journal begins with the events of its ancestors. The audit computes the child's
//! balances from them, but counts their sides and keys only in the journals of the shards that
//! wrote them.

use std::collections::BTreeMap;

use super::report::Difference;
use super::sources::Sources;
use crate::bank::named::Anchor;
use crate::base::config::{BucketMap, Cut};
use crate::base::types::ShardId;

/// The cuts that any state has.
pub(super) struct Cuts {
    pub map: BucketMap,
    /// For each child: the first journal in which the audit has met its cut, and the hash there.
    anchors: BTreeMap<ShardId, (ShardId, Anchor)>,
}

impl Cuts {
    pub(super) fn of(sources: &Sources) -> Cuts {
        let mut map = sources.topology.placement().founding_map();
        for source in sources.shards.iter().flatten() {
            map.learn(source.claim.cuts());
        }
        Cuts { map, anchors: BTreeMap::new() }
    }

    /// Names the shards that lack their side of a cut, and will not get it by copying.
    pub(super) fn one_sided(&self, sources: &Sources) -> Vec<Difference> {
        let mut found = Vec::new();
        for cut in self.map.cuts() {
            for side in [cut.parent, cut.child] {
                let own = sources.shards.get(side.index()).map_or(&[][..], Vec::as_slice);
                let has_side = own.iter().any(|source| {
                    source.claim.cuts().contains(cut) || side == cut.child && source.claim.is_copying()
                });
                if !has_side && !own.is_empty() {
                    let Cut { parent, child, .. } = cut;
                    found.push(Difference::new(side, format!("it lacks the split of {parent} into {child}, so its copies here are from the past; \
                         if there are no newer ones, use `bank recover`")));
                }
            }
        }
        found
    }

    /// The shard that wrote those events in the journal of `shard` which follow the cut at these
    /// nanoseconds, or 0.
    pub(super) fn writer(&self, shard: ShardId, last_cut: u64) -> ShardId {
        self.map.home_at(last_cut.saturating_add(1), || self.map.buckets(shard).first)
    }

    /// Says how a cut, behind which the journal of a shard has this hash, differs from what others
    /// have.
    pub(super) fn check(&mut self, shard: ShardId, cut: Cut, anchor: Anchor) -> Option<String> {
        if !self.map.cuts().contains(&cut) {
            return Some(format!("the states do not have this split into {}", cut.child));
        }
        let (other, expected) = *self.anchors.entry(cut.child).or_insert((shard, anchor));
        (anchor != expected).then(|| {
            format!("up to this split, the journal must equal that of {other}, but has another hash")
        })
    }
}
