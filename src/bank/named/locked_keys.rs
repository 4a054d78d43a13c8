//! The set of the idempotency keys that transactions in doubt hold, by their hashes.

use crate::bank::tables::probing::{ProbedCell, ProbingTable};
use crate::base::hash::seeded_hash;

#[derive(Clone, Copy, PartialEq, Debug)]
struct KeyCell(u128);

impl ProbedCell for KeyCell {
    const EMPTY: KeyCell = KeyCell(0);
    const MAX_QUARTERS: usize = 2;

    /// Users can compute the hash of a key, so it is hashed again with a secret seed.
    #[inline]
    fn home(self) -> usize {
        seeded_hash(&self.0.to_le_bytes()) as usize
    }
}

#[derive(Clone, Default, Debug)]
pub(super) struct LockedKeys {
    table: ProbingTable<KeyCell>,
    /// Whether the set has the key 0, which no cell can store.
    has_zero: bool,
}

impl LockedKeys {
    pub(super) fn len(&self) -> usize {
        self.table.len() + usize::from(self.has_zero)
    }

    #[inline]
    pub(super) fn prefetch(&self, key: u128) {
        if self.table.len() > 0 {
            self.table.prefetch(KeyCell(key).home(), 2);
        }
    }

    #[inline]
    pub(super) fn contains(&self, key: &u128) -> bool {
        match KeyCell(*key) {
            KeyCell::EMPTY => self.has_zero,
            key => self.table.len() > 0 && self.table.candidates(key.home()).any(|other| other == key),
        }
    }

    /// Adds a key, and returns whether it is new.
    #[inline]
    pub(super) fn insert(&mut self, key: u128) -> bool {
        match KeyCell(key) {
            KeyCell::EMPTY => !std::mem::replace(&mut self.has_zero, true),
            key => self.table.insert(key),
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, key: &u128) {
        match KeyCell(*key) {
            KeyCell::EMPTY => self.has_zero = false,
            key => self.table.remove(key),
        }
    }
}

impl PartialEq for LockedKeys {
    fn eq(&self, other: &LockedKeys) -> bool {
        self.len() == other.len()
            && self.has_zero == other.has_zero
            && self.table.iter().all(|key| other.contains(&key.0))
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
