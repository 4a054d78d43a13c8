//! The index of named accounts by the [hashes](crate::base::hash::seeded_hash) of their names.
//!
//! It is a hash table with linear probing, so a lookup reads one cache line. The table is divided
//! into a fixed number of bins that grow separately, so it is never rehashed as a whole.

use std::hash::Hasher;

use crate::bank::tables::prefetch::prefetch;

const BINS: usize = 256;
const MIN_CELLS: usize = 8;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct ByName(Vec<NameBin>);

/// Hashes nothing, because the index is derived from the rows.
impl std::hash::Hash for ByName {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct NameBin {
    /// The number of cells is 0 or a power of two, and at least a quarter of them are empty.
    cells: Box<[NameCell]>,
    len: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct NameCell {
    /// The upper half of the name's hash.
    tag: u32,
    position: u32,
}

const EMPTY: NameCell = NameCell { tag: 0, position: u32::MAX };

fn tag_of(hash: u64) -> u32 {
    (hash >> u32::BITS) as u32
}

/// Returns the indices of all `cells`, in the order in which they are searched for `tag`.
#[inline]
fn probe(cells: &[NameCell], tag: u32) -> impl Iterator<Item = usize> {
    (0..cells.len()).map(move |step| (tag as usize).wrapping_add(step) & (cells.len() - 1))
}

fn put(cells: &mut [NameCell], cell: NameCell) {
    let free = probe(cells, cell.tag).find(|index| cells[*index] == EMPTY);
    cells[free.expect("a bin is never full")] = cell;
}

impl ByName {
    #[inline]
    fn cells(&self, hash: u64) -> &[NameCell] {
        self.0.get(hash as usize % BINS).map_or(&[], |bin| &bin.cells)
    }

    /// Returns the positions of the accounts whose names may have this hash.
    #[inline]
    pub(super) fn candidates(&self, hash: u64) -> impl Iterator<Item = u32> + '_ {
        let cells = self.cells(hash);
        let tag = tag_of(hash);
        let searched = probe(cells, tag).map(|index| cells[index]).take_while(|cell| *cell != EMPTY);
        searched.filter(move |cell| cell.tag == tag).map(|cell| cell.position)
    }

    /// Prefetches the memory in which [`ByName::candidates`] will most likely find its result.
    #[inline]
    pub(super) fn prefetch(&self, hash: u64) {
        let cells = self.cells(hash);
        if let Some(index) = probe(cells, tag_of(hash)).next() {
            prefetch(&cells[index]);
        }
    }

    pub(super) fn insert(&mut self, hash: u64, position: u32) {
        self.0.resize_with(BINS, NameBin::default);
        let bin = &mut self.0[hash as usize % BINS];
        bin.len += 1;
        if 4 * bin.len > 3 * bin.cells.len() {
            let mut larger = vec![EMPTY; MIN_CELLS.max(2 * bin.cells.len())];
            for cell in bin.cells.iter().filter(|cell| **cell != EMPTY) {
                put(&mut larger, *cell);
            }
            bin.cells = larger.into();
        }
        put(&mut bin.cells, NameCell { tag: tag_of(hash), position });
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
            let mut found: Vec<u32> = index.candidates(hash(n)).collect();
            found.sort_unstable();
            assert_eq!(found, [n, n + 1]);
        }
        assert_eq!(index.candidates(200 << u32::BITS).next(), None);
    }
}
