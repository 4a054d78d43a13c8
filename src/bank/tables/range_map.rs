//! A map of disjoint ranges of keys. The transactions of a block have consecutive ids, so one entry
//! usually serves all of them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// An entry that covers the keys from `first` to `last` inclusive.
pub(crate) trait KeyRange {
    type Key: Copy + Ord;

    fn first(&self) -> Self::Key;

    fn last(&self) -> Self::Key;

    /// The key that follows `key`.
    fn after(key: Self::Key) -> Self::Key;

    /// Removes and returns the part from `key` on. Neither part is empty.
    fn split_off(&mut self, key: Self::Key) -> Self;
}

/// The entries, by their last keys.
#[derive(Clone, Debug)]
pub(crate) struct RangeMap<K, R>(BTreeMap<K, R>);

impl<K, R> Default for RangeMap<K, R> {
    fn default() -> RangeMap<K, R> {
        RangeMap(BTreeMap::new())
    }
}

impl<K: Copy + Ord, R: KeyRange<Key = K>> RangeMap<K, R> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &R> {
        self.0.values()
    }

    /// Whether all entries end before `key`.
    pub(crate) fn ends_before(&self, key: K) -> bool {
        self.0.last_key_value().is_none_or(|(end, _)| *end < key)
    }

    /// Returns the entries that end between `first` and `last`. Their keys must not change.
    pub(crate) fn ending_within(&mut self, first: K, last: K) -> impl Iterator<Item = &mut R> {
        self.0.range_mut(first..=last).map(|(_, range)| range)
    }

    /// Returns the entry that covers exactly these keys, which must not change.
    pub(crate) fn exactly(&mut self, first: K, last: K) -> Option<&mut R> {
        self.0.get_mut(&last).filter(|range| range.first() == first)
    }

    /// Returns the first entry that has a key between `first` and `last`.
    pub(crate) fn first_within(&self, first: K, last: K) -> Option<&R> {
        // Entries usually come and go in order, and a search for a range of keys is slow.
        self.0.last_key_value().filter(|(end, _)| **end >= first)?;
        let oldest = self.0.first_key_value().filter(|(end, _)| **end >= first);
        let (_, range) =
            oldest.or_else(|| self.0.get_key_value(&first)).or_else(|| self.0.range(first..).next())?;
        (range.first() <= last).then_some(range)
    }

    /// Adds an entry that overlaps no other.
    pub(crate) fn insert(&mut self, range: R) {
        self.0.insert(range.last(), range);
    }

    /// Removes and returns that part of the [first such entry](Self::first_within) which lies
    /// between `first` and `last`.
    pub(crate) fn take_first_within(&mut self, first: K, last: K) -> Option<R> {
        // An entry usually leaves as a whole, which takes only one search.
        if let Entry::Occupied(entry) = self.0.entry(last)
            && entry.get().first() == first
        {
            return Some(entry.remove());
        }
        let end = self.first_within(first, last)?.last();
        let mut range = self.0.remove(&end)?;
        if range.first() < first {
            let rest = range.split_off(first);
            self.insert(std::mem::replace(&mut range, rest));
        }
        if end > last {
            self.insert(range.split_off(R::after(last)));
        }
        Some(range)
    }

    /// Removes and returns the part of the first entry up to and including `last`.
    pub(crate) fn pop_first_through(&mut self, last: K) -> Option<R> {
        let mut entry = self.0.first_entry().filter(|entry| entry.get().first() <= last)?;
        if *entry.key() <= last {
            return Some(entry.remove());
        }
        let rest = entry.get_mut().split_off(R::after(last));
        Some(entry.insert(rest))
    }

    pub(crate) fn pop_first(&mut self) -> Option<R> {
        self.0.pop_first().map(|(_, range)| range)
    }
}
