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
const PLACES: u64 = 4096;
/// The number of cells in the first row of a table. The second row has as many, and each further
/// row twice as many as the one before.
const FIRST_ROW: usize = 32;

/// A map from sequence numbers to fingerprints. A clone is cheap, and is independent of the
/// original.
#[derive(Clone, Default, Debug)]
pub(crate) struct Names {
    len: usize,
    /// `None` until the first fingerprint is inserted.
    listed: Option<Box<Listed>>,
}

#[derive(Clone, Default, Debug)]
struct Listed {
    /// One bit for each cell of the table, set if the cell's fingerprint belongs to this clone.
    own: Vec<u64>,
    table: Arc<Table>,
    /// The fingerprints whose sequence numbers have no cell in the table.
    beyond: BTreeMap<u64, Fingerprint>,
}

/// Rows of cells. Each row is allocated when it is first written.
#[derive(Default, Debug)]
struct Table([OnceLock<Box<[Place]>>; 8]);

/// The storage for one fingerprint. The clone that takes a cell writes its fingerprint. Only that
/// clone and its later clones read the cell, so relaxed accesses are enough.
#[derive(Default, Debug)]
struct Place {
    taken: AtomicBool,
    numbers: [AtomicU64; 3],
}

impl Table {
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
    fn write(&self, at: u64, name: Fingerprint) -> bool {
        let (row, column) = Table::row(at);
        let size = FIRST_ROW << row.saturating_sub(1);
        let places = self.0[row].get_or_init(|| (0..size).map(|_| Place::default()).collect());
        let place = &places[column];
        if place.taken.swap(true, Relaxed) {
            return false;
        }
        for (place, number) in place.numbers.iter().zip(name.0) {
            place.store(number, Relaxed);
        }
        true
    }

    fn read(&self, at: u64) -> Fingerprint {
        let (row, column) = Table::row(at);
        let place = &self.0[row].get().expect("a row exists before its first name")[column];
        Fingerprint(place.numbers.each_ref().map(|number| number.load(Relaxed)))
    }
}

/// Returns the index of the cell for a sequence number, if the table has one.
fn place(seq: u64) -> Option<u64> {
    seq.checked_sub(1).filter(|at| *at < PLACES)
}

impl Listed {
    fn owns(&self, at: u64) -> bool {
        self.own.get((at / 64) as usize).is_some_and(|bits| bits & (1 << (at % 64)) != 0)
    }

    fn places(&self) -> impl Iterator<Item = u64> + '_ {
        let bits_of = |word: usize| (0..64).map(move |bit| word as u64 * 64 + bit);
        (0..self.own.len()).flat_map(bits_of).filter(|at| self.owns(*at))
    }

    fn write(&mut self, at: u64, name: Fingerprint) {
        if !self.table.write(at, name) {
            // Another clone has written this cell, or this sequence number had another fingerprint
            // before. This clone needs a table of its own.
            let table = Table::default();
            for own in self.places().filter(|own| *own != at) {
                table.write(own, self.table.read(own));
            }
            table.write(at, name);
            self.table = Arc::new(table);
        }
        let word = (at / 64) as usize;
        if word >= self.own.len() {
            self.own.resize(word + 1, 0);
        }
        self.own[word] |= 1 << (at % 64);
    }
}

impl Names {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, seq: u64) -> Option<Fingerprint> {
        let listed = self.listed.as_ref()?;
        match place(seq) {
            Some(at) => listed.owns(at).then(|| listed.table.read(at)),
            None => listed.beyond.get(&seq).copied(),
        }
    }

    /// Sets the fingerprint of `seq`, and replaces any earlier one.
    pub(crate) fn insert(&mut self, seq: u64, name: Fingerprint) {
        let listed = self.listed.get_or_insert_default();
        let known = match place(seq) {
            Some(at) => {
                let known = listed.owns(at);
                listed.write(at, name);
                known
            }
            None => listed.beyond.insert(seq, name).is_some(),
        };
        self.len += usize::from(!known);
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Fingerprint> {
        let name = self.get(seq)?;
        let listed = self.listed.as_mut()?;
        match place(seq) {
            Some(at) => listed.own[(at / 64) as usize] &= !(1 << (at % 64)),
            None => _ = listed.beyond.remove(&seq),
        }
        self.len -= 1;
        Some(name)
    }

    /// Returns all fingerprints, in order of sequence numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, Fingerprint)> + '_ {
        self.listed.iter().flat_map(|listed| {
            let in_table = listed.places().map(|at| (at + 1, listed.table.read(at)));
            in_table.chain(listed.beyond.iter().map(|(seq, name)| (*seq, *name)))
        })
    }
}

impl PartialEq for Names {
    fn eq(&self, other: &Names) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for Names {}

impl Hash for Names {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        for name in self.iter() {
            name.hash(state);
        }
    }
}

impl FromIterator<(u64, Fingerprint)> for Names {
    fn from_iter<I: IntoIterator<Item = (u64, Fingerprint)>>(names: I) -> Names {
        let mut all = Names::default();
        for (seq, name) in names {
            all.insert(seq, name);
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
        prop_oneof![1u64..100, PLACES - 3..PLACES + 4, Just(u64::MAX)]
    }

    #[test]
    fn every_place_is_in_a_row() {
        let rows: Vec<(usize, usize)> = (0..PLACES).map(Table::row).collect();
        assert_eq!(rows[31..33], [(0, 31), (1, 0)]);
        assert!(rows.is_sorted() && rows.windows(2).all(|two| two[0] != two[1]));
        assert_eq!(rows.last(), Some(&(7, 2047)));
    }

    proptest! {
        /// The fingerprints behave like a map after any operations, and clones stay independent of
        /// each other.
        #[cfg_attr(feature = "full", test)]
        fn names_are_a_map(
            steps in prop::collection::vec((0usize..3, seq(), prop::option::weighted(0.7, 1u64..9)), 0..300),
        ) {
            let name = |amount| Fingerprint([1, 2, amount]);
            let mut maps = vec![(Names::default(), BTreeMap::new())];
            for (step, (which, seq, amount)) in steps.into_iter().enumerate() {
                if step % 50 == 0 {
                    maps.push(maps[which % maps.len()].clone());
                }
                let which = which % maps.len();
                let (names, model) = &mut maps[which];
                match amount.map(name) {
                    Some(name) => {
                        names.insert(seq, name);
                        model.insert(seq, name);
                    }
                    None => prop_assert_eq!(names.remove(seq), model.remove(&seq)),
                }
                prop_assert_eq!((names.len(), names.is_empty()), (model.len(), model.is_empty()));
                for (names, model) in &maps {
                    prop_assert_eq!(names.get(seq), model.get(&seq).copied());
                }
            }
            for (names, model) in maps {
                prop_assert!(names.iter().eq(model.clone()));
                prop_assert_eq!(model.into_iter().rev().collect::<Names>(), names);
            }
        }
    }
}
