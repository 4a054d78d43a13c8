//! A map from the sequence numbers of one session to their locks.
//!
//! Blocks prepare and decide thousands of consecutive transactions at once. The map therefore keeps
//! chunks of consecutive numbers, within which an access needs no search, no move and no
//! allocation.

use std::collections::VecDeque;

use crate::base::types::{Session, TxnId};

/// The number of sequence numbers in a chunk. A chunk takes about a kilobyte, even for a session
/// with a single transaction in doubt.
const CHUNK: u64 = 16;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SeqMap<T> {
    /// The chunks in ascending order, each with its first sequence number divided by [`CHUNK`]. No
    /// chunk is empty.
    chunks: VecDeque<(u64, Box<SeqChunk<T>>)>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct SeqChunk<T> {
    len: usize,
    values: [Option<T>; CHUNK as usize],
}

impl<T> Default for SeqMap<T> {
    fn default() -> SeqMap<T> {
        SeqMap { chunks: VecDeque::new() }
    }
}

/// The `cursor` parameter is a hint: the index of the chunk in which the last value was found, and
/// initially 0. The next value is usually in the same chunk or in the following one.
impl<T> SeqMap<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    #[inline]
    pub(crate) fn get(&self, seq: u64, cursor: &mut usize) -> Option<&T> {
        let (_, chunk) = &self.chunks[self.find(seq, cursor).ok()?];
        chunk.values[(seq % CHUNK) as usize].as_ref()
    }

    pub(crate) fn iter(&self, session: Session) -> impl Iterator<Item = (TxnId, &T)> {
        self.chunks.iter().flat_map(move |(number, chunk)| {
            let ids = (0..CHUNK).map(move |i| TxnId { session, seq: number * CHUNK + i });
            ids.zip(&chunk.values).filter_map(|(id, value)| Some((id, value.as_ref()?)))
        })
    }

    /// Inserts a value for `seq`, which must be unused. The closure lets the value be built in
    /// place.
    #[inline(always)]
    pub(crate) fn insert(&mut self, seq: u64, cursor: &mut usize, value: impl FnOnce() -> T) {
        let at = self.find(seq, cursor).unwrap_or_else(|at| {
            self.chunks.insert(at, (seq / CHUNK, Box::new(SeqChunk { len: 0, values: Default::default() })));
            at
        });
        let (_, chunk) = &mut self.chunks[at];
        let cell = &mut chunk.values[(seq % CHUNK) as usize];
        assert!(cell.is_none(), "T1: a transaction gets one vote");
        *cell = Some(value());
        chunk.len += 1;
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, seq: u64, cursor: &mut usize) -> Option<T> {
        let at = self.find(seq, cursor).ok()?;
        let (_, chunk) = &mut self.chunks[at];
        let value = chunk.values[(seq % CHUNK) as usize].take()?;
        chunk.len -= 1;
        if chunk.len == 0 {
            self.chunks.remove(at);
        }
        Some(value)
    }

    /// Returns `Ok` with the index of the chunk for `seq`, or `Err` with the index at which that
    /// chunk would be inserted.
    #[inline(always)]
    fn find(&self, seq: u64, cursor: &mut usize) -> Result<usize, usize> {
        let wanted = seq / CHUNK;
        for at in [*cursor, *cursor + 1] {
            if self.chunks.get(at).is_some_and(|(chunk, _)| *chunk == wanted) {
                *cursor = at;
                return Ok(at);
            }
        }
        let found = self.chunks.binary_search_by_key(&wanted, |(chunk, _)| *chunk);
        *cursor = found.unwrap_or_else(|at| at);
        found
    }
}
