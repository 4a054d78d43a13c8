//! A table of small entries, which finds them by a hash.
//!
//! A snapshot shares its buckets with the living state until they change. Their number is fixed, so
//! a snapshot takes the same time for any number of entries.
//!
//! The hash is no secret, so a client can choose keys that all fall into one bucket. A large bucket
//! therefore consists of chunks, and a change moves or copies the entries of one chunk only.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The number of buckets. A snapshot increments one reference count for each.
const BUCKETS: usize = 1 << 14;
/// The most entries in a chunk.
const CHUNK_ENTRIES: usize = 1024;

pub trait Entry: Copy {
    /// A hash that no other entry of the table has.
    fn key(&self) -> u128;
}

/// Entries of one bucket, in order of their keys.
pub type Chunk<E> = Arc<Vec<E>>;

#[derive(Clone, Debug)]
enum Bucket<E> {
    /// The chunk may be empty.
    Small(Chunk<E>),
    /// At least two chunks, in order. None of them is empty.
    Large(Arc<Vec<Chunk<E>>>),
}

impl<E: Entry> Bucket<E> {
    fn chunks(&self) -> &[Chunk<E>] {
        match self {
            Bucket::Small(chunk) => std::slice::from_ref(chunk),
            Bucket::Large(chunks) => chunks,
        }
    }

    fn len(&self) -> usize {
        self.chunks().iter().map(|chunk| chunk.len()).sum()
    }

    /// The number of the chunk to which a key belongs, and the position in it that the key has or
    /// would get.
    fn find(&self, key: u128) -> (usize, Result<usize, usize>) {
        let chunks = self.chunks();
        let n = chunks[1..].partition_point(|chunk| chunk[0].key() <= key);
        (n, chunks[n].binary_search_by_key(&key, E::key))
    }

    /// The entries of a chunk, which no snapshot shares from now on.
    fn entries_mut(&mut self, n: usize) -> &mut Vec<E> {
        Arc::make_mut(match self {
            Bucket::Small(chunk) => chunk,
            Bucket::Large(chunks) => &mut Arc::make_mut(chunks)[n],
        })
    }

    /// Changes the list of chunks, and drops empty ones.
    fn rearrange(&mut self, change: impl FnOnce(&mut Vec<Chunk<E>>)) {
        let mut chunks = self.chunks().to_vec();
        change(&mut chunks);
        chunks.retain(|chunk| !chunk.is_empty());
        *self = match chunks.len() {
            0 | 1 => Bucket::Small(chunks.pop().unwrap_or_default()),
            _ => Bucket::Large(Arc::new(chunks)),
        };
    }

    fn drop_empty_chunks(&mut self) {
        if matches!(self, Bucket::Large(_)) {
            self.rearrange(|_| {});
        }
    }
}

#[derive(Clone, Debug)]
pub struct Table<E> {
    /// Empty while there are no entries.
    buckets: Vec<Bucket<E>>,
    len: usize,
}

impl<E> Default for Table<E> {
    fn default() -> Table<E> {
        Table { buckets: Vec::new(), len: 0 }
    }
}

/// Where chunks end depends on the order of changes, and does not count.
impl<E: Entry + PartialEq> PartialEq for Table<E> {
    fn eq(&self, other: &Table<E>) -> bool {
        self.entries().eq(other.entries())
    }
}

impl<E: Entry + Eq> Eq for Table<E> {}

impl<E: Entry + Hash> Hash for Table<E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        self.entries().for_each(|entry| entry.hash(state));
    }
}

fn bucket_of(key: u128) -> usize {
    (key >> 64) as usize % BUCKETS
}

impl<E: Entry> Table<E> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: u128) -> Option<&E> {
        let bucket = self.buckets.get(bucket_of(key))?;
        let (n, at) = bucket.find(key);
        Some(&bucket.chunks()[n][at.ok()?])
    }

    /// Adds an entry, and returns the one that it replaces.
    pub fn insert(&mut self, entry: E) -> Option<E> {
        if self.buckets.is_empty() {
            self.buckets = vec![Bucket::Small(Chunk::default()); BUCKETS];
        }
        let bucket = &mut self.buckets[bucket_of(entry.key())];
        let (n, at) = bucket.find(entry.key());
        let entries = bucket.entries_mut(n);
        let at = match at {
            Ok(at) => return Some(std::mem::replace(&mut entries[at], entry)),
            Err(at) => at,
        };
        if entries.len() == entries.capacity() {
            // Doubling the memory would leave half of it unused.
            entries.reserve_exact(4 + entries.len() / 8);
        }
        entries.insert(at, entry);
        self.len += 1;
        if entries.len() > CHUNK_ENTRIES {
            let upper = entries.split_off(CHUNK_ENTRIES / 2);
            entries.shrink_to_fit();
            bucket.rearrange(|chunks| chunks.insert(n + 1, Arc::new(upper)));
        }
        None
    }

    pub fn remove(&mut self, key: u128) -> Option<E> {
        let bucket = self.buckets.get_mut(bucket_of(key))?;
        let (n, Ok(at)) = bucket.find(key) else { return None };
        let entry = bucket.entries_mut(n).remove(at);
        if bucket.chunks()[n].is_empty() {
            bucket.drop_empty_chunks();
        }
        self.removed(1);
        Some(entry)
    }

    fn removed(&mut self, count: usize) {
        self.len -= count;
        if self.len == 0 {
            self.buckets = Vec::new();
        }
    }

    /// Removes the entries for which `is_old` holds from every `step`-th bucket, beginning with
    /// `first`. Passes each of them to `removed`.
    pub fn sweep(
        &mut self,
        first: usize,
        step: usize,
        is_old: impl Fn(&E) -> bool,
        mut removed: impl FnMut(&E),
    ) {
        let mut count = 0;
        for bucket in self.buckets.iter_mut().skip(first).step_by(step) {
            for n in 0..bucket.chunks().len() {
                if bucket.chunks()[n].iter().any(&is_old) {
                    let old = bucket.entries_mut(n).extract_if(.., |entry| is_old(entry));
                    count += old.inspect(&mut removed).count();
                }
            }
            bucket.drop_empty_chunks();
        }
        self.removed(count);
    }

    /// All chunks with entries, in order of buckets.
    pub fn chunks(&self) -> impl Iterator<Item = &Chunk<E>> {
        self.buckets.iter().flat_map(Bucket::chunks).filter(|chunk| !chunk.is_empty())
    }

    fn entries(&self) -> impl Iterator<Item = &E> {
        self.chunks().flat_map(|chunk| chunk.iter())
    }

    /// How often [`Table::pop_part`] returns entries.
    pub fn parts(&self, most: usize) -> usize {
        self.buckets.iter().map(|bucket| bucket.len().div_ceil(most)).sum()
    }

    /// Takes out the entries of the last bucket that has any, but only the first `most` of them.
    /// Afterwards the table serves only to take out more.
    pub fn pop_part(&mut self, most: usize) -> Option<Chunk<E>> {
        while self.buckets.last()?.chunks()[0].is_empty() {
            self.buckets.pop();
        }
        let part = match self.buckets.pop()? {
            Bucket::Small(chunk) if chunk.len() <= most => chunk,
            mut bucket => {
                let mut part = Vec::new();
                bucket.rearrange(|chunks| {
                    for chunk in chunks {
                        let (taken, left) = chunk.split_at(chunk.len().min(most - part.len()));
                        part.extend_from_slice(taken);
                        if !taken.is_empty() {
                            *chunk = Arc::new(left.to_vec());
                        }
                    }
                });
                self.buckets.push(bucket);
                Arc::new(part)
            }
        };
        self.len -= part.len();
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    impl Entry for u128 {
        fn key(&self) -> u128 {
            *self
        }
    }

    /// Distinct keys of the first bucket, in no order.
    fn chosen_keys() -> impl DoubleEndedIterator<Item = u128> {
        (0..10 * CHUNK_ENTRIES as u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).into())
    }

    fn table_of(keys: impl Iterator<Item = u128>) -> Table<u128> {
        let mut table = Table::default();
        keys.for_each(|key| assert_eq!(table.insert(key), None));
        table
    }

    #[test]
    fn a_change_of_a_crowded_bucket_copies_few_entries() {
        let mut table = table_of(chosen_keys());
        let snapshot = table.clone();
        table.insert(1);
        let copied = table.chunks().filter(|chunk| Arc::strong_count(chunk) == 1);
        assert!(copied.map(|chunk| chunk.len()).sum::<usize>() <= CHUNK_ENTRIES + 1);
        assert_eq!((table.get(1), snapshot.get(1)), (Some(&1), None));
    }

    #[test]
    fn a_crowded_bucket_is_a_set() {
        let (mut table, mut model) = (table_of(chosen_keys()), chosen_keys().collect::<BTreeSet<_>>());
        assert_eq!(table, table_of(chosen_keys().rev()));
        // Both ways of removing keys empty whole chunks.
        for key in model.extract_if(..1 << 62, |_| true) {
            assert_eq!((table.insert(key), table.remove(key)), (Some(key), Some(key)));
        }
        let is_old = |key: &u128| key >> 62 == 2 || key.is_multiple_of(3);
        table.sweep(0, 64, is_old, |key| assert!(model.remove(key)));
        assert!(!model.iter().any(is_old) && table.entries().eq(&model));
        assert!(chosen_keys().all(|key| table.get(key) == model.get(&key)));
        assert_eq!(table.len(), model.len());

        let count = table.parts(700);
        let parts: Vec<Chunk<u128>> = std::iter::from_fn(|| table.pop_part(700)).collect();
        assert!(parts.len() == count && parts.iter().all(|part| part.len() <= 700));
        assert!(parts.iter().flat_map(|part| part.iter()).eq(&model) && table.is_empty());
    }
}
