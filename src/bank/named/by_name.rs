//! The index of named accounts by the [hashes](crate::base::hash::seeded_hash) of their names.
//!
//! It is divided into a fixed number of bins that grow separately, so it is never rehashed as a
//! whole.

use std::hash::Hasher;

use crate::bank::tables::probing::{ProbedCell, ProbingTable};

const BINS: usize = 256;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct ByName(Vec<ProbingTable<NameCell>>);

/// Hashes nothing, because the index is derived from the rows.
impl std::hash::Hash for ByName {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct NameCell {
    /// The upper half of the name's hash.
    tag: u32,
    position: u32,
}

impl ProbedCell for NameCell {
    const EMPTY: NameCell = NameCell { tag: 0, position: u32::MAX };
    const MAX_QUARTERS: usize = 3;

    #[inline]
    fn home(self) -> usize {
        self.tag as usize
    }
}

fn tag_of(hash: u64) -> u32 {
    (hash >> u32::BITS) as u32
}

impl ByName {
    /// Returns the first position that `is_wanted`, among those of the accounts whose names may
    /// have this hash.
    #[inline]
    pub(super) fn find(&self, hash: u64, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        let tag = tag_of(hash);
        let mut cells = self.0.get(hash as usize % BINS)?.candidates(tag as usize);
        cells.find(|cell| cell.tag == tag && is_wanted(cell.position)).map(|cell| cell.position)
    }

    /// Prefetches the memory in which [`ByName::find`] will most likely find its result.
    #[inline]
    pub(super) fn prefetch(&self, hash: u64) {
        if let Some(bin) = self.0.get(hash as usize % BINS) {
            bin.prefetch(tag_of(hash) as usize, 1);
        }
    }

    pub(super) fn insert(&mut self, hash: u64, position: u32) {
        self.0.resize_with(BINS, ProbingTable::default);
        self.0[hash as usize % BINS].insert(NameCell { tag: tag_of(hash), position });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_that_crowd_both_ends_of_one_bin_are_found() {
        let hash = |n: u32| u64::from(if n < 300 { n / 2 } else { u32::MAX - (n - 300) / 2 }) << u32::BITS;
        let mut index = ByName::default();
        for n in 0..400 {
            index.insert(hash(n), n);
        }
        for n in (0..400).step_by(2) {
            let find = |wanted| index.find(hash(n), |position| position == wanted);
            assert_eq!([n, n + 1].map(find), [Some(n), Some(n + 1)]);
            assert_eq!(index.find(hash(n), |position| position / 2 != n / 2), None);
        }
        assert_eq!(index.find(200 << u32::BITS, |_| true), None);
    }
}
