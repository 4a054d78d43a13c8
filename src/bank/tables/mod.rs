//! The building blocks of the state: its collections and its digest.

pub(crate) mod digest;
pub(crate) mod hash_table;
pub(crate) mod prefetch;
pub(crate) mod seq_map;
pub(crate) mod varint;
