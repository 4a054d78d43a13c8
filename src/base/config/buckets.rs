//! The map from buckets of named accounts to the shards that own them, after any number of splits.
//!
//! The shards with which a bank is created (its *founders*) begin with equal ranges. A *cut* gives
//! the upper half of a shard's range to an added shard, so the first bucket of a shard never
//! changes. There is no central map: a shard knows the cuts in its own journal, and a coordinator
//! merges the cuts that the shards report (G6).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Placement;
use crate::base::types::ShardId;

/// The buckets from `first` up to, but not including, `end`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Buckets {
    pub first: u16,
    pub end: u16,
}

impl Buckets {
    #[inline]
    pub fn contains(self, bucket: u16) -> bool {
        (self.first..self.end).contains(&bucket)
    }

    pub fn len(self) -> u16 {
        self.end.saturating_sub(self.first)
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The buckets that a cut gives away. The result is empty for a single bucket.
    pub fn upper_half(self) -> Buckets {
        Buckets { first: self.end - self.len() / 2, ..self }
    }
}

/// The event in which a shard gave buckets to an added shard (G4). Cuts are ordered by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Cut {
    /// The time of the cut, in nanoseconds since 1970. The parent's earlier events have lower
    /// stamps, and all later events of both shards have higher ones.
    pub nanos: u64,
    pub parent: ShardId,
    pub child: ShardId,
    /// The buckets that the child got.
    pub buckets: Buckets,
}

/// The owners of all buckets, according to the cuts that the map contains. A clone is cheap.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct BucketMap {
    founders: u16,
    /// The cuts in ascending order. It is `None` in a bank that never split, so that a clone
    /// updates no reference count.
    cuts: Option<Arc<Vec<Cut>>>,
}

impl BucketMap {
    /// Returns the map of a new bank with `founders` shards.
    pub(super) fn new(founders: u16) -> BucketMap {
        BucketMap { founders, cuts: None }
    }

    /// The number of shards with which the bank was created.
    #[inline]
    pub fn founders(&self) -> u16 {
        self.founders
    }

    /// The known cuts, oldest first.
    #[inline]
    pub fn cuts(&self) -> &[Cut] {
        self.cuts.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Adds `cuts` to the map. Returns whether any of them is new.
    pub fn learn(&mut self, cuts: &[Cut]) -> bool {
        let known = self.cuts().len();
        for cut in cuts {
            if self.cut_for(cut.child).is_none() {
                let all = Arc::make_mut(self.cuts.get_or_insert_default());
                all.insert(all.partition_point(|earlier| earlier < cut), *cut);
            }
        }
        self.cuts().len() > known
    }

    /// The cut that gave an added shard its buckets.
    pub fn cut_for(&self, child: ShardId) -> Option<&Cut> {
        self.cuts().iter().find(|cut| cut.child == child)
    }

    /// Returns the shard that owns a bucket. `bucket` is a closure, because a bank with one shard
    /// need not compute it.
    #[inline]
    pub fn home(&self, bucket: impl FnOnce() -> u16) -> ShardId {
        self.home_at(u64::MAX, bucket)
    }

    /// Returns the owner of a bucket at the time `nanos`. At the exact time of a cut, that is still
    /// the parent (G9).
    #[inline]
    pub fn home_at(&self, nanos: u64, bucket: impl FnOnce() -> u16) -> ShardId {
        if self.founders == 1 && self.cuts.is_none() {
            return ShardId(1);
        }
        let bucket = bucket();
        match self.cuts().iter().rfind(|cut| cut.nanos < nanos && cut.buckets.contains(bucket)) {
            Some(cut) => cut.child,
            None => ShardId(
                (u32::from(bucket) * u32::from(self.founders) / u32::from(Placement::BUCKETS)) as u16 + 1,
            ),
        }
    }

    /// The buckets of a shard. An added shard has none before its cut.
    pub fn buckets(&self, shard: ShardId) -> Buckets {
        self.buckets_at(u64::MAX, shard)
    }

    /// Returns the buckets of a shard at the time `nanos`.
    pub fn buckets_at(&self, nanos: u64, shard: ShardId) -> Buckets {
        let bound = |shards: u16| {
            (u32::from(shards) * u32::from(Placement::BUCKETS)).div_ceil(self.founders.into()) as u16
        };
        let mut buckets = Buckets::default();
        if (1..=self.founders).contains(&shard.0) {
            buckets = Buckets { first: bound(shard.0 - 1), end: bound(shard.0) };
        }
        for cut in self.cuts().iter().take_while(|cut| cut.nanos < nanos) {
            if cut.child == shard {
                buckets = cut.buckets;
            } else if cut.parent == shard {
                buckets.end = cut.buckets.first;
            }
        }
        buckets
    }

    /// The shards that have buckets, in ascending order.
    pub fn owners(&self) -> impl Iterator<Item = ShardId> + use<> {
        let mut children: Vec<ShardId> = self.cuts().iter().map(|cut| cut.child).collect();
        children.sort_unstable();
        (1..=self.founders).map(ShardId).chain(children)
    }

    /// Returns the code for a shard's bucket range. Writes and reads carry it, so that the shard
    /// can detect a stale map (G6, G7). It is the end of the range, or 0 for a range that no cut
    /// has changed.
    #[inline]
    pub fn range_code(&self, shard: ShardId) -> u16 {
        let has_cut = self.cuts().iter().any(|cut| cut.parent == shard || cut.child == shard);
        if has_cut { self.buckets(shard).end } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bucket_has_one_owner_at_every_moment() {
        for founders in [1, 3, 7] {
            let mut map = BucketMap::new(founders);
            for (n, parent) in (1..).zip([1, founders + 1, 1].map(ShardId)) {
                let buckets = map.buckets(parent).upper_half();
                let cut = Cut { nanos: n.into(), parent, child: ShardId(founders + n), buckets };
                let code = map.range_code(parent);
                assert!(map.learn(&[cut]) && !map.learn(&[cut]));
                assert_ne!(map.range_code(parent), code);
            }
            for nanos in 1..=4 {
                let ranges = || map.owners().map(|shard| (shard, map.buckets_at(nanos, shard)));
                assert_eq!(ranges().map(|(_, buckets)| buckets.len()).sum::<u16>(), Placement::BUCKETS);
                for (shard, Buckets { first, end }) in ranges() {
                    assert!((first..end).all(|bucket| map.home_at(nanos, || bucket) == shard));
                }
            }
        }
    }
}
