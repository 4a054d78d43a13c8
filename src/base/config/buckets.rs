//! Which shard owns which buckets of named accounts, after any number of splits.
//!
//! The founding shards begin with equal ranges. A *cut* gives the upper half of a shard's range to
//! an added shard, so the first bucket of a shard never changes. There is no central map: a shard
//! knows the cuts in its own journal, and a coordinator joins what the shards tell it (G6).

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

    /// The buckets that a cut gives away. A single bucket has no such half.
    pub fn upper_half(self) -> Buckets {
        Buckets { first: self.end - self.len() / 2, ..self }
    }
}

/// The moment at which a shard gave buckets to an added one (G4). Cuts are ordered by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Cut {
    /// The nanoseconds of its stamp. The parent's earlier events have lower ones, and all later
    /// events of both sides have higher ones.
    pub nanos: u64,
    pub parent: ShardId,
    pub child: ShardId,
    /// The buckets that the child got.
    pub buckets: Buckets,
}

/// The owners of all buckets, as far as some cuts tell. A clone is cheap.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct BucketMap {
    founders: u16,
    /// In ascending order. A bank that never split has no list, and so counts no references.
    cuts: Option<Arc<Vec<Cut>>>,
}

impl BucketMap {
    /// The map of a new bank with so many shards.
    pub(super) fn new(founders: u16) -> BucketMap {
        BucketMap { founders, cuts: None }
    }

    /// The number of shards with which the bank was founded.
    #[inline]
    pub fn founders(&self) -> u16 {
        self.founders
    }

    /// The known cuts, oldest first.
    #[inline]
    pub fn cuts(&self) -> &[Cut] {
        self.cuts.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Adds all cuts that some shard or map knows. Returns whether one of them is new.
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

    /// The owner of a bucket. A bank with one shard need not compute the bucket.
    #[inline]
    pub fn home(&self, bucket: impl FnOnce() -> u16) -> ShardId {
        self.home_at(u64::MAX, bucket)
    }

    /// The owner of a bucket at these nanoseconds. The moment of a cut belongs to the parent (G9).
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

    /// The buckets of a shard at these nanoseconds.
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

    /// The number by which blocks and questions state the range that they assume for a shard (G6,
    /// G7). It is the end of the range, or 0 for a founding range, as in those of older releases.
    #[inline]
    pub fn range_code(&self, shard: ShardId) -> u16 {
        let is_cut = self.cuts().iter().any(|cut| cut.parent == shard || cut.child == shard);
        if is_cut { self.buckets(shard).end } else { 0 }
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
