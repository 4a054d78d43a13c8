//! The checksum of files and frames, the hash of keys and journals, and a hasher for small numbers.

pub(crate) mod crc32c;
pub(crate) mod sha256;
mod spread;

pub(crate) use spread::DenseMap;
