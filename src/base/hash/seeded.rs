//! A fast hash for tables whose keys users choose.

use std::hash::Hasher;

use foldhash::SharedSeed;
use foldhash::quality::FoldHasher;

/// Each process has its own seed, so users cannot choose keys that collide. No result, digest or
/// image may therefore depend on this hash (P4).
#[inline]
pub(crate) fn seeded_hash(bytes: &[u8]) -> u64 {
    let mut hasher = FoldHasher::with_seed(0, SharedSeed::global_random());
    hasher.write(bytes);
    hasher.finish()
}
