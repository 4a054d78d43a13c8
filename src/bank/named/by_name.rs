//! The index of named accounts by the hashes of their names.
//!
//! It takes eight bytes for each account, in a fixed number of sorted bins, so it is never
//! rehashed as a whole. Users who choose names that fall into one bin slow a lookup down by only
//! a few comparisons.

use std::hash::{DefaultHasher, Hasher};

use crate::bank::tables::prefetch::prefetch;

const BINS: usize = 1 << 13;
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

/// The bins of the index. Each is a sorted list of pairs: the upper half of a name's hash, and
/// the position of its account.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct ByName(Vec<Vec<(u32, u32)>>);

fn upper_half(hash: u64) -> u32 {
    (hash >> u32::BITS) as u32
}

fn likely_rank(bin: &[(u32, u32)], half: u32) -> usize {
    ((bin.len() as u64 * u64::from(half)) >> u32::BITS) as usize
}

/// Returns the number of entries in `bin` whose upper half is less than `half`.
fn rank(bin: &[(u32, u32)], half: u32) -> usize {
    if bin.len() <= NEAR / 4 {
        return bin.iter().filter(|(other, _)| *other < half).count();
    }
    let likely = likely_rank(bin, half);
    let start = likely.saturating_sub(NEAR);
    let end = bin.len().min(likely + NEAR);
    let is_near = (start == 0 || bin[start].0 < half) && (end == bin.len() || bin[end - 1].0 >= half);
    let (start, end) = if is_near { (start, end) } else { (0, bin.len()) };
    start + bin[start..end].partition_point(|(other, _)| *other < half)
}

impl ByName {
    fn bin(&self, hash: u64) -> &[(u32, u32)] {
        self.0.get(hash as usize % BINS).map_or(&[], Vec::as_slice)
    }

    /// Returns the positions of the accounts whose names may have this hash.
    pub(super) fn candidates(&self, hash: u64) -> impl Iterator<Item = u32> + '_ {
        let bin = self.bin(hash);
        let half = upper_half(hash);
        bin[rank(bin, half)..]
            .iter()
            .take_while(move |(other, _)| *other == half)
            .map(|(_, position)| *position)
    }

    /// Prefetches the memory that [`ByName::prefetch`] will read.
    #[inline]
    pub(super) fn prefetch_bin(&self, hash: u64) {
        prefetch(self.0.as_ptr().wrapping_add(hash as usize % BINS));
    }

    /// Prefetches the memory in which [`ByName::candidates`] will most likely find its result.
    pub(super) fn prefetch(&self, hash: u64) {
        let bin = self.bin(hash);
        prefetch(bin.as_ptr().wrapping_add(likely_rank(bin, upper_half(hash))));
    }

    pub(super) fn insert(&mut self, hash: u64, position: u32) {
        self.0.resize(BINS, Vec::new());
        let bin = &mut self.0[hash as usize % BINS];
        let half = upper_half(hash);
        bin.insert(rank(bin, half), (half, position));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_that_crowd_one_end_of_one_bin_are_found() {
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
