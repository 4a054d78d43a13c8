//! The fingerprints of one session's transactions with client-chosen ids, by sequence number.
//!
//! A session may have thousands of fingerprints, and the slots after a snapshot must not wait for
//! them to be copied. All clones of a map therefore share one table. Each cell of the table is
//! written once and never changed, and each clone has one bit per cell that says whether the cell's
//! fingerprint belongs to that clone.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use crate::bank::command::Fingerprint;

/// The number of cells in a table: one for each sequence number that a client may choose, unless
/// the session's low-water mark has moved.
const CELLS: u64 = 4096;
/// The number of cells in the first row of a table. The second row has as many, and each further
/// row twice as many as the one before.
const FIRST_ROW: usize = 32;

/// A map from sequence numbers to fingerprints. A clone is cheap, and is independent of the
/// original.
#[derive(Clone, Default, Debug)]
pub(crate) struct FingerprintMap {
    len: usize,
    /// `None` until the first fingerprint is inserted.
    storage: Option<Box<FingerprintStorage>>,
}

#[derive(Clone, Default, Debug)]
struct FingerprintStorage {
    /// One bit for each cell of the table, set if the cell's fingerprint belongs to this clone.
    owned_bits: Vec<u64>,
    table: Arc<SharedTable>,
    /// The fingerprints whose sequence numbers have no cell in the table.
    overflow: BTreeMap<u64, Fingerprint>,
}

/// Rows of cells. Each row is allocated when it is first written.
#[derive(Default, Debug)]
struct SharedTable([OnceLock<Box<[FingerprintCell]>>; 8]);

/// The storage for one fingerprint. The clone that takes a cell writes its fingerprint. Only that
/// clone and its later clones read the cell, so relaxed accesses are enough.
#[derive(Default, Debug)]
struct FingerprintCell {
    taken: AtomicBool,
    numbers: [AtomicU64; 3],
}

impl SharedTable {
    /// Returns the row and the column of the cell with the index `at`.
    fn row(at: u64) -> (usize, usize) {
        let at = at as usize;
        match at / FIRST_ROW {
            0 => (0, at),
            times => (1 + times.ilog2() as usize, at - (FIRST_ROW << times.ilog2())),
        }
    }

    /// Writes a fingerprint into the cell with the index `at`. Returns `false` if the cell is taken
    /// already.
    fn write(&self, at: u64, fingerprint: Fingerprint) -> bool {
        let (row, column) = SharedTable::row(at);
        let size = FIRST_ROW << row.saturating_sub(1);
        let cells = self.0[row].get_or_init(|| (0..size).map(|_| FingerprintCell::default()).collect());
        let cell = &cells[column];
        if cell.taken.swap(true, Relaxed) {
            return false;
        }
        for (cell, number) in cell.numbers.iter().zip(fingerprint.0) {
            cell.store(number, Relaxed);
        }
        true
    }

    fn read(&self, at: u64) -> Fingerprint {
        let (row, column) = SharedTable::row(at);
        let cell = &self.0[row].get().expect("a row exists before its first fingerprint")[column];
        Fingerprint(cell.numbers.each_ref().map(|number| number.load(Relaxed)))
    }
}

/// Returns the index of the cell for a sequence number, if the table has one.
fn cell(seq: u64) -> Option<u64> {
    seq.checked_sub(1).filter(|at| *at < CELLS)
}

impl FingerprintStorage {
    fn owns(&self, at: u64) -> bool {
        self.owned_bits.get((at / 64) as usize).is_some_and(|bits| bits & (1 << (at % 64)) != 0)
    }

    fn cells(&self) -> impl Iterator<Item = u64> + '_ {
        let bits_of = |word: usize| (0..64).map(move |bit| word as u64 * 64 + bit);
        (0..self.owned_bits.len()).flat_map(bits_of).filter(|at| self.owns(*at))
    }

    fn write(&mut self, at: u64, fingerprint: Fingerprint) {
        if !self.table.write(at, fingerprint) {
            // Another clone has written this cell, or this sequence number had another fingerprint
            // before. This clone needs a table of its own.
            let table = SharedTable::default();
            for own in self.cells().filter(|own| *own != at) {
                table.write(own, self.table.read(own));
            }
            table.write(at, fingerprint);
            self.table = Arc::new(table);
        }
        let word = (at / 64) as usize;
        if word >= self.owned_bits.len() {
            self.owned_bits.resize(word + 1, 0);
        }
        self.owned_bits[word] |= 1 << (at % 64);
    }
}

impl FingerprintMap {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, seq: u64) -> Option<Fingerprint> {
        let storage = self.storage.as_ref()?;
        match cell(seq) {
            Some(at) => storage.owns(at).then(|| storage.table.read(at)),
            None => storage.overflow.get(&seq).copied(),
        }
    }

    /// Sets the fingerprint of `seq`, and replaces any earlier one.
    pub(crate) fn insert(&mut self, seq: u64, fingerprint: Fingerprint) {
        let storage = self.storage.get_or_insert_default();
        let known = match cell(seq) {
            Some(at) => {
                let known = storage.owns(at);
                storage.write(at, fingerprint);
                known
            }
            None => storage.overflow.insert(seq, fingerprint).is_some(),
        };
        self.len += usize::from(!known);
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Fingerprint> {
        let fingerprint = self.get(seq)?;
        let storage = self.storage.as_mut()?;
        match cell(seq) {
            Some(at) => storage.owned_bits[(at / 64) as usize] &= !(1 << (at % 64)),
            None => _ = storage.overflow.remove(&seq),
        }
        self.len -= 1;
        Some(fingerprint)
    }

    /// Returns all fingerprints, in order of sequence numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, Fingerprint)> + '_ {
        self.storage.iter().flat_map(|storage| {
            let in_table = storage.cells().map(|at| (at + 1, storage.table.read(at)));
            in_table.chain(storage.overflow.iter().map(|(seq, fingerprint)| (*seq, *fingerprint)))
        })
    }
}

impl PartialEq for FingerprintMap {
    fn eq(&self, other: &FingerprintMap) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for FingerprintMap {}

impl Hash for FingerprintMap {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        for fingerprint in self.iter() {
            fingerprint.hash(state);
        }
    }
}

impl FromIterator<(u64, Fingerprint)> for FingerprintMap {
    fn from_iter<I: IntoIterator<Item = (u64, Fingerprint)>>(fingerprints: I) -> FingerprintMap {
        let mut all = FingerprintMap::default();
        for (seq, fingerprint) in fingerprints {
            all.insert(seq, fingerprint);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Sequence numbers in the first rows of a table, and around its end.
    fn seq() -> impl Strategy<Value = u64> {
        prop_oneof![1u64..100, CELLS - 3..CELLS + 4, Just(u64::MAX)]
    }

    #[test]
    fn every_cell_is_in_a_row() {
        let rows: Vec<(usize, usize)> = (0..CELLS).map(SharedTable::row).collect();
        assert_eq!(rows[31..33], [(0, 31), (1, 0)]);
        assert!(rows.is_sorted() && rows.windows(2).all(|two| two[0] != two[1]));
        assert_eq!(rows.last(), Some(&(7, 2047)));
    }

    proptest! {
        /// The fingerprints behave like a map after any operations, and clones stay independent of
        /// each other.
        #[cfg_attr(feature = "full", test)]
        fn fingerprints_are_a_map(
            steps in prop::collection::vec((0usize..3, seq(), prop::option::weighted(0.7, 1u64..9)), 0..300),
        ) {
            let fingerprint = |amount| Fingerprint([1, 2, amount]);
            let mut maps = vec![(FingerprintMap::default(), BTreeMap::new())];
            for (step, (which, seq, amount)) in steps.into_iter().enumerate() {
                if step % 50 == 0 {
                    maps.push(maps[which % maps.len()].clone());
                }
                let which = which % maps.len();
                let (fingerprints, model) = &mut maps[which];
                match amount.map(fingerprint) {
                    Some(fingerprint) => {
                        fingerprints.insert(seq, fingerprint);
                        model.insert(seq, fingerprint);
                    }
                    None => prop_assert_eq!(fingerprints.remove(seq), model.remove(&seq)),
                }
                prop_assert_eq!((fingerprints.len(), fingerprints.is_empty()), (model.len(), model.is_empty()));
                for (fingerprints, model) in &maps {
                    prop_assert_eq!(fingerprints.get(seq), model.get(&seq).copied());
                }
            }
            for (fingerprints, model) in maps {
                prop_assert!(fingerprints.iter().eq(model.clone()));
                prop_assert_eq!(model.into_iter().rev().collect::<FingerprintMap>(), fingerprints);
            }
        }
    }
}
