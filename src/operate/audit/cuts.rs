//! Checks that the states and journals of a bank agree about its cuts, the events at which a split
//! moves buckets from a parent shard to a child (G9).
//!
//! A child's journal begins with the events of its ancestors. The audit computes the child's
//! balances from these events, but checks their sides and keys only in the journals of the shards
//! that wrote them.

use super::report::AuditDifference;
use super::sources::AuditSources;
use crate::bank::named::Anchor;
use crate::base::config::{BucketMap, Cut};
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;

/// The union of the cuts in all audited states.
pub(super) struct Cuts {
    pub map: BucketMap,
    /// For each child: the shard in whose journal the audit first saw the child's cut, and that
    /// journal's position and hash after the cut.
    anchors: VecMap<ShardId, (ShardId, Anchor)>,
}

impl Cuts {
    pub(super) fn of(sources: &AuditSources) -> Cuts {
        let mut map = sources.topology.placement().founding_map();
        for source in sources.shards.iter().flatten() {
            map.learn(source.claim.cuts());
        }
        Cuts { map, anchors: VecMap::new() }
    }

    /// Returns a difference for each parent or child that lacks its side of a cut, unless it is a
    /// child that is still copying its parent's journal.
    pub(super) fn one_sided(&self, sources: &AuditSources) -> Vec<AuditDifference> {
        let mut found = Vec::new();
        for cut in self.map.cuts() {
            for side in [cut.parent, cut.child] {
                let of_side = sources.shards.get(side.index()).map_or(&[][..], Vec::as_slice);
                let has_side = of_side.iter().any(|source| {
                    source.claim.cuts().contains(cut) || side == cut.child && source.claim.is_copying()
                });
                if !has_side && !of_side.is_empty() {
                    let Cut { parent, child, .. } = cut;
                    found.push(AuditDifference::new(
                        side,
                        format!(
                            "it lacks the split of {parent} into {child}, so the audited copies are stale; \
                         if there are no newer ones, use `bank recover`"
                        ),
                    ));
                }
            }
        }
        found
    }

    /// Returns the shard that wrote the events after a cut in the journal of `shard`. `last_cut` is
    /// the time of that cut in nanoseconds, or 0 for the start of the journal.
    pub(super) fn writer(&self, shard: ShardId, last_cut: u64) -> ShardId {
        self.map.home_at(last_cut.saturating_add(1), || self.map.buckets(shard).first)
    }

    /// Checks a cut in the journal of `shard` against the states and the other journals, and
    /// describes any mismatch. `anchor` is the journal's position and hash after the cut.
    pub(super) fn check(&mut self, shard: ShardId, cut: Cut, anchor: Anchor) -> Option<String> {
        if !self.map.cuts().contains(&cut) {
            return Some(format!(
                "the journal has a split into {}, but the servers' states do not",
                cut.child
            ));
        }
        let (other, expected) = *self.anchors.entry(cut.child).or_insert((shard, anchor));
        (anchor != expected).then(|| {
            format!("up to this split, the journal must equal that of {other}, but has another hash")
        })
    }
}
