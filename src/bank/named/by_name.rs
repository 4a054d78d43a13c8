//! The index of named accounts by the hashes of their names.
//!
//! It takes eight bytes for each account, in a fixed number of sorted buckets, so it is never
//! rehashed as a whole. Users who choose names that fall into one bucket slow a lookup down by only
//! a few comparisons.

use std::hash::{DefaultHasher, Hasher};

use crate::bank::tables::prefetch::prefetch;

const BUCKETS: usize = 1 << 13;
/// A lookup first searches this many entries on either side of the offset that an even distribution
/// of hashes predicts.
const NEAR: usize = 32;

/// Hashes an account name. No digest and no image depends on this hash, so it may differ between
/// releases.
pub(super) fn hash_name(name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(name);
    hasher.finish()
}

/// The buckets of the index. Each is a sorted list of pairs: the upper half of a name's hash, and
/// the position of its account.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct ByName(Vec<Vec<(u32, u32)>>);

fn upper_half(hash: u64) -> u32 {
    (hash >> u32::BITS) as u32
}

fn likely_rank(bucket: &[(u32, u32)], half: u32) -> usize {
    ((bucket.len() as u64 * u64::from(half)) >> u32::BITS) as usize
}

/// Returns the number of entries in `bucket` whose upper half is less than `half`.
fn rank(bucket: &[(u32, u32)], half: u32) -> usize {
    if bucket.len() <= NEAR / 4 {
        return bucket.iter().filter(|(other, _)| *other < half).count();
    }
    let likely = likely_rank(bucket, half);
    let start = likely.saturating_sub(NEAR);
    let end = bucket.len().min(likely + NEAR);
    let is_near =
        (start == 0 || bucket[start].0 < half) && (end == bucket.len() || bucket[end - 1].0 >= half);
    let (start, end) = if is_near { (start, end) } else { (0, bucket.len()) };
    start + bucket[start..end].partition_point(|(other, _)| *other < half)
}

impl ByName {
    fn bucket(&self, hash: u64) -> &[(u32, u32)] {
        self.0.get(hash as usize % BUCKETS).map_or(&[], Vec::as_slice)
    }

    /// Returns the positions of the accounts whose names may have this hash.
    pub(super) fn candidates(&self, hash: u64) -> impl Iterator<Item = u32> + '_ {
        let bucket = self.bucket(hash);
        let half = upper_half(hash);
        bucket[rank(bucket, half)..]
            .iter()
            .take_while(move |(other, _)| *other == half)
            .map(|(_, position)| *position)
    }

    /// Prefetches the memory that [`ByName::prefetch`] will read.
    #[inline]
    pub(super) fn prefetch_bucket(&self, hash: u64) {
        prefetch(self.0.as_ptr().wrapping_add(hash as usize % BUCKETS));
    }

    /// Prefetches the memory in which [`ByName::candidates`] will most likely find its result.
    pub(super) fn prefetch(&self, hash: u64) {
        let bucket = self.bucket(hash);
        prefetch(bucket.as_ptr().wrapping_add(likely_rank(bucket, upper_half(hash))));
    }

    pub(super) fn insert(&mut self, hash: u64, position: u32) {
        self.0.resize(BUCKETS, Vec::new());
        let bucket = &mut self.0[hash as usize % BUCKETS];
        let half = upper_half(hash);
        bucket.insert(rank(bucket, half), (half, position));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_that_crowd_one_end_of_one_bucket_are_found() {
        let hash = |n: u32| u64::from(if n < 300 { n / 2 } else { u32::MAX - n / 2 }) << u32::BITS;
        let mut index = ByName::default();
        for n in 0..400 {
            index.insert(hash(n), n);
        }
        for n in (0..400).step_by(2) {
            assert!(index.candidates(hash(n)).eq([n + 1, n]), "{n}");
        }
        assert_eq!(index.candidates(200 << u32::BITS).next(), None);
    }
}
