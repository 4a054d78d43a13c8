//! The set of the idempotency keys that transactions in doubt hold, by their hashes.
//!
//! It is a hash table with linear probing. Unlike the standard set, it can prefetch the place of a
//! key, which a vote and an outcome would otherwise wait for.

use std::num::NonZeroU128;

use crate::bank::tables::prefetch::prefetch;
use crate::base::hash::seeded_hash;

const MIN_CELLS: usize = 8;

#[derive(Clone, Default, Debug)]
pub(super) struct LockedKeys {
    /// The number of cells is 0 or a power of two, and at least half of them are empty.
    cells: Vec<Option<NonZeroU128>>,
    used_cells: usize,
    /// Whether the set has the key 0, which no cell can store.
    has_zero: bool,
}

impl LockedKeys {
    pub(super) fn len(&self) -> usize {
        self.used_cells + usize::from(self.has_zero)
    }

    #[inline]
    fn wrapped(&self, index: usize) -> usize {
        index & self.cells.len().wrapping_sub(1)
    }

    /// Returns the cell at which the search for `key` begins. Users can compute the hash of a key,
    /// so it is hashed again with a secret seed.
    #[inline]
    fn home(&self, key: u128) -> usize {
        self.wrapped(seeded_hash(&key.to_le_bytes()) as usize)
    }

    /// Returns the cell that has `key`, or else the empty cell that would get it.
    #[inline]
    fn cell_for(&self, key: NonZeroU128) -> usize {
        let mut index = self.home(key.get());
        while self.cells[index].is_some_and(|other| other != key) {
            index = self.wrapped(index + 1);
        }
        index
    }

    #[inline]
    pub(super) fn prefetch(&self, key: u128) {
        if !self.cells.is_empty() {
            let home = self.home(key);
            prefetch(&self.cells[home]);
            prefetch(&self.cells[self.wrapped(home + 1)]);
        }
    }

    #[inline]
    pub(super) fn contains(&self, key: &u128) -> bool {
        let Some(key) = NonZeroU128::new(*key) else { return self.has_zero };
        self.used_cells > 0 && self.cells[self.cell_for(key)].is_some()
    }

    /// Adds a key, and returns whether it is new.
    #[inline]
    pub(super) fn insert(&mut self, key: u128) -> bool {
        let Some(key) = NonZeroU128::new(key) else { return !std::mem::replace(&mut self.has_zero, true) };
        if 2 * self.used_cells >= self.cells.len() {
            self.grow();
        }
        let index = self.cell_for(key);
        let is_new = self.cells[index].replace(key).is_none();
        self.used_cells += usize::from(is_new);
        is_new
    }

    #[cold]
    fn grow(&mut self) {
        let larger = vec![None; MIN_CELLS.max(2 * self.cells.len())];
        for key in std::mem::replace(&mut self.cells, larger).into_iter().flatten() {
            let index = self.cell_for(key);
            self.cells[index] = Some(key);
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, key: &u128) {
        let Some(key) = NonZeroU128::new(*key) else {
            self.has_zero = false;
            return;
        };
        if self.used_cells == 0 {
            return;
        }
        let mut index = self.cell_for(key);
        if self.cells[index].take().is_none() {
            return;
        }
        self.used_cells -= 1;
        // The empty cell would end the search for the keys that follow it, so they are placed
        // again.
        loop {
            index = self.wrapped(index + 1);
            let Some(next) = self.cells[index].take() else { return };
            let free = self.cell_for(next);
            self.cells[free] = Some(next);
        }
    }
}

impl PartialEq for LockedKeys {
    fn eq(&self, other: &LockedKeys) -> bool {
        self.used_cells == other.used_cells
            && self.has_zero == other.has_zero
            && self.cells.iter().flatten().all(|key| other.contains(&key.get()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_keys_behave_like_a_set(steps in prop::collection::vec((0..32_u128, any::<bool>()), 0..100)) {
            let mut keys = LockedKeys::default();
            let mut model = BTreeSet::new();
            for (key, is_added) in steps {
                if is_added {
                    prop_assert_eq!(keys.insert(key), model.insert(key));
                } else {
                    keys.remove(&key);
                    model.remove(&key);
                }
                prop_assert_eq!(keys.len(), model.len());
                prop_assert!((0..32).all(|key| keys.contains(&key) == model.contains(&key)));
            }
        }
    }
}
