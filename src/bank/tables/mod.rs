//! The building blocks of the state: its collections and its digest.

pub(crate) mod digest;
pub(crate) mod hash_table;
pub(crate) mod prefetch;
pub(crate) mod seq_map;
pub(crate) mod varint;

use std::fmt::Debug;

use serde::Serialize;

use crate::base::codec;

/// The size of the length that precedes a part in an image.
pub(crate) const PART_LENGTH_BYTES: usize = size_of::<u32>();

/// A collection that is too large to digest, encode or free in one step. An image clones it, which
/// is cheap because the clone shares its memory, and empties the clone bit by bit.
pub(crate) trait StateTable: Clone + Debug + Send + Sync + 'static {
    /// The fields of one part of an image.
    type Part;

    /// The sum of the shares of all its parts, which it updates with every change.
    fn share(&self) -> u64;

    /// The encoded size of all its parts, if none may exceed `max_part_bytes`.
    fn image_bytes(&self, max_part_bytes: usize) -> u64;

    /// Takes out the next few parts in the order of an image. Returns `None` once the table is
    /// empty. Afterwards the table serves only to take out more.
    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()>;

    /// Frees a few parts, in the same way.
    fn free_some(&mut self) -> Option<()>;
}

/// The size of a part with these fields in an image, where its length and its kind precede them.
#[inline]
pub(crate) fn part_bytes(fields: &impl Serialize) -> u64 {
    (PART_LENGTH_BYTES + size_of::<u32>() + codec::encoded_len(fields)) as u64
}

/// Why no state can have a part of an image.
#[derive(Debug)]
pub(crate) struct Impossible(pub &'static str);
