//! The building blocks of the state: its collections and its digest.
//!
//! An *image* is the serialized state in a snapshot. It consists of *parts*, each of which makes
//! one contribution to the digest.

pub(crate) mod digest;
pub(crate) mod hash_table;
pub(crate) mod probing;
pub(crate) mod range_map;
pub(crate) mod seq_map;

use std::fmt::Debug;

use serde::Serialize;

use crate::base::codec;

/// The size of the length prefix of a part in an image.
pub(crate) const PART_LENGTH_BYTES: usize = size_of::<u32>();

/// A collection that is too large to digest, encode or free in one step. An image clones it, which
/// is cheap because the clone shares most of its memory, and drains the clone step by step.
pub(crate) trait StateTable: Clone + Debug + Send + Sync + 'static {
    /// The fields of one part of an image.
    type Part;

    /// The table's contribution to the digest, which is the sum over all its parts. The table
    /// updates it with every change.
    fn contribution(&self) -> u64;

    /// Returns the encoded size of all parts of the table, if no part may exceed `max_part_bytes`.
    fn image_bytes(&self, max_part_bytes: usize) -> u64;

    /// Removes the next few parts in the order of an image, and passes them to `write`. Returns
    /// `None` once the table is empty. After the first call, the table may be used only to remove
    /// more parts.
    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()>;

    /// Like [`StateTable::pop_parts`], but drops the parts.
    fn free_some(&mut self) -> Option<()>;
}

/// Returns the size in an image of a part with `fields`, including the length and the variant index
/// that come before them.
#[inline]
pub(crate) fn part_bytes(fields: &impl Serialize) -> u64 {
    (PART_LENGTH_BYTES + size_of::<u32>() + codec::encoded_len(fields)) as u64
}

/// The error for a part of an image that no valid state can have, with the reason.
#[derive(Debug)]
pub(crate) struct ImpossibleState(pub &'static str);
