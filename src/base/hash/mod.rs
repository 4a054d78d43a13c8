//! The checksum of files and frames, the hash of keys and journals, and hashes for tables.

pub(crate) mod crc32c;
mod seeded;
pub(crate) mod sha256;
#[cfg(target_arch = "x86_64")]
mod sha256_avx2;
mod spread;

pub(crate) use seeded::seeded_hash;
pub(crate) use spread::DenseMap;
