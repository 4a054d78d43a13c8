//! A hash table with linear probing. Unlike the standard one, it can prefetch the place of an
//! entry, and a lookup usually reads one cache line.

use crate::base::prefetch::prefetch;

const MIN_CELLS: usize = 8;

/// The content of one place in a [`ProbingTable`].
pub(crate) trait ProbedCell: Copy + PartialEq {
    const EMPTY: Self;

    /// How many of four cells may be used before the table grows.
    const MAX_QUARTERS: usize;

    /// The hash that selects the cell at which a search begins.
    fn home(self) -> usize;
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ProbingTable<C> {
    /// The number of cells is 0 or a power of two.
    cells: Box<[C]>,
    len: usize,
}

impl<C> Default for ProbingTable<C> {
    fn default() -> ProbingTable<C> {
        ProbingTable { cells: Box::default(), len: 0 }
    }
}

impl<C: ProbedCell> ProbingTable<C> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = C> {
        self.cells.iter().copied().filter(|cell| *cell != C::EMPTY)
    }

    /// Returns the indices of all cells, in the order of a search from `home`.
    #[inline]
    fn probe(&self, home: usize) -> impl Iterator<Item = usize> + use<C> {
        let cells = self.cells.len();
        (0..cells).map(move |step| home.wrapping_add(step) & (cells - 1))
    }

    /// Returns the entries that may have the hash `home`.
    #[inline]
    pub(crate) fn candidates(&self, home: usize) -> impl Iterator<Item = C> {
        self.probe(home).map(|index| self.cells[index]).take_while(|cell| *cell != C::EMPTY)
    }

    /// Prefetches the first `count` cells of a search from `home`.
    #[inline]
    pub(crate) fn prefetch(&self, home: usize, count: usize) {
        let first = home & self.cells.len().wrapping_sub(1);
        for step in 0..count {
            prefetch(self.cells.as_ptr().wrapping_add(first).wrapping_add(step));
        }
    }

    /// Returns the index of `entry`, or else that of the empty cell that would get it.
    #[inline]
    fn place_of(&self, entry: C) -> usize {
        let is_place = |index: &usize| self.cells[*index] == C::EMPTY || self.cells[*index] == entry;
        self.probe(entry.home()).find(is_place).expect("the table is never full")
    }

    /// Adds an entry, and returns whether it is new.
    #[inline]
    pub(crate) fn insert(&mut self, entry: C) -> bool {
        if 4 * self.len >= C::MAX_QUARTERS * self.cells.len() {
            self.grow();
        }
        let is_new = self.put(entry) == C::EMPTY;
        self.len += usize::from(is_new);
        is_new
    }

    #[inline]
    fn put(&mut self, entry: C) -> C {
        std::mem::replace(&mut self.cells[self.place_of(entry)], entry)
    }

    #[cold]
    fn grow(&mut self) {
        let cells = vec![C::EMPTY; MIN_CELLS.max(2 * self.cells.len())].into();
        let smaller = std::mem::replace(self, ProbingTable { cells, len: self.len });
        for entry in smaller.iter() {
            self.put(entry);
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, entry: C) {
        if self.len == 0 {
            return;
        }
        // An empty cell would end the search for the entries after it, so they are placed again.
        for index in self.probe(self.place_of(entry)) {
            match std::mem::replace(&mut self.cells[index], C::EMPTY) {
                cell if cell == C::EMPTY => return,
                cell if cell == entry => self.len -= 1,
                cell => _ = self.put(cell),
            }
        }
    }
}
