//! A slab of the requests in progress. Each gets a tag, by which its answer finds it.
//!
//! A tag contains the index of its request, so nothing is hashed. It also contains a serial number,
//! because a late second answer must not find the next request at that index.
//!
//! The free places are in a list of our own, so that they can be prefetched. With `slab::Slab`,
//! batches across three shards take 3 % more CPU.

use crate::base::prefetch::prefetch_all;

/// Entries are prefetched this many requests ahead. Shards answer in different orders, which
/// scatters the requests over the slab.
pub(crate) const PREFETCH_DISTANCE: usize = 6;
const INDEX_BITS: u32 = 26;
const MAX_SERIAL: u64 = (u64::MAX >> INDEX_BITS) - 1;

pub(crate) struct Tagged<T> {
    entries: Vec<Option<(u64, T)>>,
    free: Vec<usize>,
    serial: u64,
}

impl<T> Tagged<T> {
    pub(crate) fn new() -> Tagged<T> {
        Tagged { entries: Vec::new(), free: Vec::new(), serial: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().flatten().map(|(_, request)| request)
    }

    /// Returns all requests with their tags, in no particular order. A request that was inserted
    /// later has a higher tag.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut T)> {
        self.entries.iter_mut().flatten().map(|(tag, request)| (*tag, request))
    }

    /// The tag that the next request gets. It is neither below 2^26 nor `u64::MAX`.
    #[inline]
    pub(crate) fn next_tag(&self) -> u64 {
        let index = self.free.last().copied().unwrap_or(self.entries.len());
        assert!(index < 1 << INDEX_BITS, "B3: the limits on requests in progress keep their tags apart");
        (self.serial + 1) << INDEX_BITS | index as u64
    }

    /// Adds a request, and returns its tag.
    #[inline(always)]
    pub(crate) fn insert(&mut self, request: T) -> u64 {
        let tag = self.next_tag();
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() - 1
        });
        if let Some(later) = self.free.iter().nth_back(PREFETCH_DISTANCE) {
            prefetch_all(&self.entries[*later]);
        }
        self.entries[index] = Some((tag, request));
        self.serial = if self.serial + 1 < MAX_SERIAL { self.serial + 1 } else { 0 };
        tag
    }

    /// Removes all requests, and returns them in the order of their tags.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = T> + use<T> {
        self.free.clear();
        let mut all: Vec<(u64, T)> = self.entries.drain(..).flatten().collect();
        all.sort_unstable_by_key(|(tag, _)| *tag);
        all.into_iter().map(|(_, request)| request)
    }

    pub(crate) fn get(&self, tag: u64) -> Option<&T> {
        let (other, request) = self.entries.get(tag as usize % (1 << INDEX_BITS))?.as_ref()?;
        (*other == tag).then_some(request)
    }

    /// Prefetches a request that is about to be removed.
    #[inline]
    pub(crate) fn prefetch(&self, tag: u64) {
        if let Some(entry) = self.entries.get(tag as usize % (1 << INDEX_BITS)) {
            prefetch_all(entry);
        }
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, tag: u64) -> Option<T> {
        let index = tag as usize % (1 << INDEX_BITS);
        let (_, request) = self.entries.get_mut(index)?.take_if(|(other, _)| *other == tag)?;
        self.free.push(index);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_tag_does_not_find_the_next_request_at_its_place() {
        let mut tagged = Tagged::new();
        let old = tagged.insert('a');
        assert_eq!(tagged.remove(old), Some('a'));
        let new = tagged.insert('b');
        assert_eq!((tagged.remove(old), tagged.len(), tagged.remove(new)), (None, 1, Some('b')));
    }
}
