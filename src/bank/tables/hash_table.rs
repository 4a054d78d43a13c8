//! A hash table of small entries, whose keys are already hashes.
//!
//! A snapshot shares the table's buckets with the live state until they change. The number of
//! buckets is fixed, so a snapshot takes the same time for any number of entries.
//!
//! The hash is not secret, so a client can choose keys that all fall into one bucket. A large
//! bucket therefore consists of chunks, and a change moves or copies the entries of only one chunk.

use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::Serialize;

use super::PART_LENGTH_BYTES;
use crate::bank::tables::digest::DigestSum;
use crate::bank::tables::{StateTable, part_bytes};
use crate::base::prefetch::{CACHE_LINE, prefetch};

const MAX_CHUNK_ENTRIES: usize = 1024;
/// The minimum number of entries by which the capacity of a full chunk grows.
const MIN_GROWTH: usize = 16;

pub trait TableEntry: Clone + Debug + Send + Sync + 'static {
    /// The number of buckets. A snapshot increments one reference count for each.
    const BUCKETS: usize = 1 << 14;

    /// A hash that no other entry of the table has.
    fn key(&self) -> u128;

    /// The entry's contribution to the digest.
    fn contribution(&self) -> u64;

    /// The number of bytes by which the entry's encoding exceeds that of [`StoredEntry::sample`].
    fn tail_bytes(&self) -> u64 {
        0
    }
}

/// An entry of a table that is part of the image.
pub trait StoredEntry: TableEntry + Serialize {
    const MAX_TAIL_BYTES: u64 = 0;

    /// Returns an entry with the shortest encoding.
    fn sample() -> Self;
}

/// Some entries of one bucket. They stay where they were appended, and a small index keeps them
/// sorted by key. A search therefore reads few cache lines, and an insertion moves no entry. The
/// *rank* of an entry is its position in that index.
#[derive(Clone, Debug)]
struct BucketChunk<E> {
    entries: Vec<E>,
    /// One item for each entry, sorted by key.
    index: Vec<IndexItem>,
}

#[derive(Clone, Copy, Debug)]
struct IndexItem {
    /// The highest bits of the key. They decide nearly all comparisons.
    prefix: u16,
    /// The position of the entry in the chunk's `entries`.
    entry: u16,
}

fn prefix_of(key: u128) -> u16 {
    (key >> (u128::BITS - u16::BITS)) as u16
}

impl<E: TableEntry> BucketChunk<E> {
    /// Creates a chunk from `entries`, which must be sorted by key.
    fn new(entries: Vec<E>) -> BucketChunk<E> {
        let index = (0..).zip(&entries).map(|(entry, e)| IndexItem { prefix: prefix_of(e.key()), entry });
        BucketChunk { index: index.collect(), entries }
    }

    fn len(&self) -> usize {
        self.index.len()
    }

    /// Returns the entry with the given rank.
    fn get(&self, rank: usize) -> &E {
        &self.entries[usize::from(self.index[rank].entry)]
    }

    fn iter(&self) -> impl Iterator<Item = &E> {
        (0..self.len()).map(|rank| self.get(rank))
    }

    /// Returns `Ok` with the rank of `key`, or `Err` with the rank at which it would be inserted.
    fn find(&self, key: u128) -> Result<usize, usize> {
        // This search has no branch to mispredict, and it rejects nearly every new key.
        let first = self.index.partition_point(|item| item.prefix < prefix_of(key));
        let rest = &self.index[first..];
        let alike = &rest[..rest.iter().take_while(|item| item.prefix == prefix_of(key)).count()];
        let found = alike.binary_search_by_key(&key, |item| self.entries[usize::from(item.entry)].key());
        found.map(|rank| first + rank).map_err(|rank| first + rank)
    }

    fn replace(&mut self, rank: usize, entry: E) -> E {
        std::mem::replace(&mut self.entries[usize::from(self.index[rank].entry)], entry)
    }

    fn insert(&mut self, rank: usize, entry: E) {
        if self.len() == self.entries.capacity() {
            // Doubling the capacity would leave half of it unused, and small steps would copy the
            // entries too often.
            let more = MIN_GROWTH.max(self.len() / 4);
            self.entries.reserve_exact(more);
            self.index.reserve(more);
        }
        self.index.insert(rank, IndexItem { prefix: prefix_of(entry.key()), entry: self.len() as u16 });
        self.entries.push(entry);
    }

    /// Keeps the entries for which `keeps` returns true. The capacity is kept for new entries,
    /// unless most of it would stay unused for long.
    fn retain(&mut self, mut keeps: impl FnMut(&E) -> bool) {
        // The new position of each entry, or `None` if it is removed.
        let mut new_positions = Vec::with_capacity(self.len());
        let mut unused_positions = 0..;
        self.entries.retain(|entry| {
            let position = if keeps(entry) { unused_positions.next() } else { None };
            new_positions.push(position);
            position.is_some()
        });
        self.index.retain_mut(|item| {
            let Some(position) = new_positions[usize::from(item.entry)] else { return false };
            item.entry = position;
            true
        });
        if self.entries.capacity() > 2 * (new_positions.len() + MIN_GROWTH) {
            self.entries.shrink_to_fit();
            self.index.shrink_to_fit();
        }
    }

    /// Removes an entry, and moves the last one into its gap.
    fn remove(&mut self, rank: usize) -> E {
        let gap = self.index[rank].entry;
        let last = self.find(self.entries[self.len() - 1].key()).expect("every entry is in the index");
        self.index[last].entry = gap;
        self.index.remove(rank);
        self.entries.swap_remove(gap.into())
    }
}

#[derive(Clone, Debug)]
enum HashBucket<E> {
    /// The chunk may be empty.
    Small(Arc<BucketChunk<E>>),
    /// At least two chunks, in order. None of them is empty.
    Large(Arc<[Arc<BucketChunk<E>>]>),
}

impl<E: TableEntry> HashBucket<E> {
    /// Creates a bucket from `chunks`, which must be in order. Empty chunks are dropped.
    fn new(mut chunks: Vec<Arc<BucketChunk<E>>>) -> HashBucket<E> {
        chunks.retain(|chunk| chunk.len() > 0);
        match chunks.len() {
            0 | 1 => {
                HashBucket::Small(chunks.pop().unwrap_or_else(|| Arc::new(BucketChunk::new(Vec::new()))))
            }
            _ => HashBucket::Large(chunks.into()),
        }
    }

    fn chunks(&self) -> &[Arc<BucketChunk<E>>] {
        match self {
            HashBucket::Small(chunk) => std::slice::from_ref(chunk),
            HashBucket::Large(chunks) => chunks,
        }
    }

    fn len(&self) -> usize {
        self.chunks().iter().map(|chunk| chunk.len()).sum()
    }

    /// Returns the index of the chunk to which `key` belongs, and the result of
    /// [`BucketChunk::find`] in that chunk.
    fn find(&self, key: u128) -> (usize, Result<usize, usize>) {
        let chunks = self.chunks();
        let n = chunks[1..].partition_point(|chunk| chunk.get(0).key() <= key);
        (n, chunks[n].find(key))
    }

    /// Returns chunk `n` for writing. It is copied first if a snapshot shares it.
    fn chunk_mut(&mut self, n: usize) -> &mut BucketChunk<E> {
        Arc::make_mut(match self {
            HashBucket::Small(chunk) => chunk,
            HashBucket::Large(chunks) => &mut Arc::make_mut(chunks)[n],
        })
    }

    /// Replaces chunk `n` with one chunk for each of `lists` that is not empty.
    fn replace<const N: usize>(&mut self, n: usize, lists: [Vec<E>; N]) {
        let mut chunks = self.chunks().to_vec();
        chunks.splice(n..=n, lists.map(|entries| Arc::new(BucketChunk::new(entries))));
        *self = HashBucket::new(chunks);
    }
}

#[derive(Clone, Debug)]
pub struct HashTable<E> {
    /// Empty while there are no entries.
    buckets: Vec<HashBucket<E>>,
    len: usize,
    totals: EntryTotals,
}

/// The sums over all entries of a table.
#[derive(Clone, Copy, Default, Debug)]
struct EntryTotals {
    digest_sum: DigestSum,
    tail_bytes: u64,
}

impl EntryTotals {
    fn add(&mut self, entry: &impl TableEntry) {
        self.digest_sum.add(entry.contribution());
        self.tail_bytes += entry.tail_bytes();
    }

    fn remove(&mut self, entry: &impl TableEntry) {
        self.digest_sum.remove(entry.contribution());
        self.tail_bytes -= entry.tail_bytes();
    }
}

impl<E> Default for HashTable<E> {
    fn default() -> HashTable<E> {
        HashTable { buckets: Vec::new(), len: 0, totals: EntryTotals::default() }
    }
}

/// Ignores the chunk boundaries, which depend on the order of changes.
impl<E: TableEntry + PartialEq> PartialEq for HashTable<E> {
    fn eq(&self, other: &HashTable<E>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<E: TableEntry + Eq> Eq for HashTable<E> {}

impl<E: TableEntry + Hash> Hash for HashTable<E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        for entry in self.iter() {
            entry.hash(state);
        }
    }
}

pub(crate) fn bucket_of<E: TableEntry>(key: u128) -> usize {
    (key >> 64) as usize % E::BUCKETS
}

impl<E: TableEntry> HashTable<E> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: u128) -> Option<&E> {
        let bucket = self.buckets.get(bucket_of::<E>(key))?;
        let (n, rank) = bucket.find(key);
        Some(bucket.chunks()[n].get(rank.ok()?))
    }

    /// Prefetches the memory that looking up `keys` will need, so that the cache misses of all keys
    /// overlap. A bucket points to a chunk, and the chunk points to its index, so there are three
    /// passes.
    pub(crate) fn prefetch(&self, keys: &[u128]) {
        let buckets = || keys.iter().filter_map(|key| self.buckets.get(bucket_of::<E>(*key)));
        let chunks = || buckets().filter_map(|bucket| bucket.chunks().first());
        for bucket in buckets() {
            prefetch(bucket);
        }
        for chunk in chunks().map(Arc::as_ptr) {
            // An `Arc` stores its reference counts in front of the chunk.
            prefetch(chunk.wrapping_byte_sub(2 * size_of::<usize>()));
            prefetch(chunk.wrapping_add(1).wrapping_byte_sub(1));
        }
        for chunk in chunks() {
            let index = chunk.index.as_ptr_range();
            let free = chunk.entries.as_ptr_range().end;
            let lines = (0..chunk.len()).step_by(CACHE_LINE / size_of::<IndexItem>());
            for line in lines.map(|rank| index.start.wrapping_add(rank)).chain([index.end]) {
                prefetch(line);
            }
            prefetch(free);
            prefetch(free.wrapping_add(1));
        }
    }

    /// Adds an entry, and returns the one that it replaces.
    pub fn insert(&mut self, entry: E) -> Option<E> {
        if self.buckets.is_empty() {
            self.buckets = vec![HashBucket::new(Vec::new()); E::BUCKETS];
        }
        let bucket = &mut self.buckets[bucket_of::<E>(entry.key())];
        let (n, rank) = bucket.find(entry.key());
        let chunk = bucket.chunk_mut(n);
        self.totals.add(&entry);
        match rank {
            Ok(rank) => {
                let old = chunk.replace(rank, entry);
                self.totals.remove(&old);
                return Some(old);
            }
            Err(rank) => chunk.insert(rank, entry),
        }
        self.len += 1;
        if chunk.len() > MAX_CHUNK_ENTRIES {
            let half = chunk.len() / 2;
            let lower = (0..half).map(|rank| chunk.get(rank).clone()).collect();
            let upper = (half..chunk.len()).map(|rank| chunk.get(rank).clone()).collect();
            bucket.replace(n, [lower, upper]);
        }
        None
    }

    pub fn remove(&mut self, key: u128) -> Option<E> {
        let bucket = self.buckets.get_mut(bucket_of::<E>(key))?;
        let (n, Ok(rank)) = bucket.find(key) else { return None };
        let entry = bucket.chunk_mut(n).remove(rank);
        if bucket.chunks()[n].len() == 0 {
            bucket.replace(n, []);
        }
        self.totals.remove(&entry);
        self.removed(1);
        Some(entry)
    }

    fn removed(&mut self, count: usize) {
        self.len -= count;
        if self.len == 0 {
            self.buckets = Vec::new();
        }
    }

    /// Removes the entries for which `is_old` returns true from every `step`-th bucket, beginning
    /// with bucket `first`.
    pub(crate) fn sweep(&mut self, first: usize, step: usize, is_old: impl Fn(&E) -> bool) {
        let mut count = 0;
        for bucket in self.buckets.iter_mut().skip(first).step_by(step) {
            // Iterate backwards, because dropping an empty chunk changes the indices of later
            // chunks.
            for n in (0..bucket.chunks().len()).rev() {
                if !bucket.chunks()[n].entries.iter().any(&is_old) {
                    continue;
                }
                let chunk = bucket.chunk_mut(n);
                chunk.retain(|entry| {
                    let is_old = is_old(entry);
                    if is_old {
                        self.totals.remove(entry);
                        count += 1;
                    }
                    !is_old
                });
                if chunk.len() == 0 && bucket.chunks().len() > 1 {
                    bucket.replace(n, []);
                }
            }
        }
        self.removed(count);
    }

    /// Returns all entries, sorted by bucket and then by key.
    pub fn iter(&self) -> impl Iterator<Item = &E> {
        self.buckets.iter().flat_map(HashBucket::chunks).flat_map(|chunk| chunk.iter())
    }

    /// Like [`HashTable::iter`], but begins at the position that `key` has or would get.
    pub(crate) fn iter_from(&self, key: u128) -> impl Iterator<Item = &E> {
        let first = bucket_of::<E>(key);
        let entries =
            self.buckets.iter().skip(first).flat_map(HashBucket::chunks).flat_map(|chunk| chunk.iter());
        entries.skip_while(move |entry| bucket_of::<E>(entry.key()) == first && entry.key() < key)
    }

    /// Returns the number of parts that `pop_part` yields, with at most `max` entries in each.
    fn parts(&self, max: usize) -> usize {
        self.buckets.iter().map(|bucket| bucket.len().div_ceil(max)).sum()
    }

    /// Removes and returns up to `max` entries from the front of the last bucket that has any.
    /// Afterwards, the table may be used only to remove more parts.
    fn pop_part(&mut self, max: usize) -> Option<Vec<E>> {
        while self.buckets.last()?.len() == 0 {
            self.buckets.pop();
        }
        let bucket = self.buckets.pop()?;
        let mut part = Vec::with_capacity(bucket.len().min(max));
        let mut left = Vec::new();
        for chunk in bucket.chunks() {
            let taken = chunk.len().min(max - part.len());
            part.extend(chunk.iter().take(taken).cloned());
            if taken == 0 {
                left.push(chunk.clone());
            } else if taken < chunk.len() {
                left.push(Arc::new(BucketChunk::new(chunk.iter().skip(taken).cloned().collect())));
            }
        }
        if !left.is_empty() {
            self.buckets.push(HashBucket::new(left));
        }
        self.len -= part.len();
        Some(part)
    }
}

impl<E: StoredEntry> HashTable<E> {
    /// Returns the encoded size of one entry without its [tail](TableEntry::tail_bytes).
    pub(crate) fn entry_bytes() -> u64 {
        part_bytes(&vec![E::sample()]) - part_bytes(&Vec::<E>::new())
    }

    /// Returns the number of entries that fit into one part. Clients can choose keys that all fall
    /// into one bucket, which then takes several parts. A bucket that fits is never split, so every
    /// release makes the same image of it.
    fn part_capacity(max_part_bytes: usize) -> usize {
        let space = (PART_LENGTH_BYTES + max_part_bytes) as u64 - part_bytes(&Vec::<E>::new());
        (space / (Self::entry_bytes() + E::MAX_TAIL_BYTES)) as usize
    }
}

impl<E: StoredEntry> StateTable for HashTable<E> {
    type Part = Vec<E>;

    fn contribution(&self) -> u64 {
        self.totals.digest_sum.sum()
    }

    fn image_bytes(&self, max_part_bytes: usize) -> u64 {
        let parts = self.parts(Self::part_capacity(max_part_bytes)) as u64;
        parts * part_bytes(&Vec::<E>::new()) + self.len as u64 * Self::entry_bytes() + self.totals.tail_bytes
    }

    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        if self.is_empty() {
            return None;
        }
        self.pop_part(Self::part_capacity(max_part_bytes)).map(write)
    }

    fn free_some(&mut self) -> Option<()> {
        if let HashBucket::Large(chunks) = self.buckets.pop()? {
            self.buckets.push(HashBucket::new(chunks[1..].to_vec()));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    impl TableEntry for u128 {
        fn contribution(&self) -> u64 {
            *self as u64
        }

        fn key(&self) -> u128 {
            *self
        }
    }

    /// Distinct keys of the first bucket, in no order. Many of them have the same prefix.
    fn chosen_keys() -> impl DoubleEndedIterator<Item = u128> {
        let key = |n: u64| u128::from(n % 7) << 120 | u128::from(n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        (0..10 * MAX_CHUNK_ENTRIES as u64).map(key)
    }

    fn table_of(keys: impl Iterator<Item = u128>) -> HashTable<u128> {
        let mut table = HashTable::default();
        for key in keys {
            assert_eq!(table.insert(key), None);
        }
        table
    }

    #[test]
    fn a_change_of_a_crowded_bucket_copies_few_entries() {
        let mut table = table_of(chosen_keys());
        let snapshot = table.clone();
        table.insert(1);
        let copied = table.buckets[0].chunks().iter().filter(|chunk| Arc::strong_count(chunk) == 1);
        assert!(copied.map(|chunk| chunk.len()).sum::<usize>() <= MAX_CHUNK_ENTRIES + 1);
        assert_eq!((table.get(1), snapshot.get(1)), (Some(&1), None));
    }

    #[test]
    fn a_crowded_bucket_is_a_set() {
        let mut table = table_of(chosen_keys());
        let mut model = chosen_keys().collect::<BTreeSet<_>>();
        assert_eq!(table, table_of(chosen_keys().rev()));
        // Both `remove` and `sweep` empty entire chunks here.
        for key in model.extract_if(..2 << 120, |_| true) {
            assert_eq!((table.insert(key), table.remove(key)), (Some(key), Some(key)));
        }
        let is_old = |key: &u128| key >> 120 == 4 || key.is_multiple_of(3);
        table.sweep(0, 64, is_old);
        model.retain(|key| !is_old(key));
        assert!(table.iter().eq(&model));
        assert_eq!(table.totals.digest_sum, model.iter().map(TableEntry::contribution).collect());
        assert!(chosen_keys().all(|key| table.get(key) == model.get(&key)));
        assert_eq!(table.len(), model.len());

        let count = table.parts(700);
        let parts: Vec<Vec<u128>> = std::iter::from_fn(|| table.pop_part(700)).collect();
        assert!(parts.len() == count && parts.iter().all(|part| part.len() <= 700));
        assert!(parts.iter().flat_map(|part| part.iter()).eq(&model) && table.is_empty());
    }
}
