//! The checksum of files and frames, the hash of keys and journals, and a hasher for small numbers.

pub(crate) mod crc32c;
pub(crate) mod sha256;
#[cfg(target_arch = "x86_64")]
mod sha256_avx2;
mod spread;

pub(crate) use spread::DenseMap;
