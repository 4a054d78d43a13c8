//! SHA-256 of short messages that come in parts.
//!
//! Every transfer of named accounts needs several hashes of one to three blocks on each server.
//! Measurements keep three pieces of our own, because batches would be slower without any of them:
//!
//! * Messages are padded in one step, and ahead of time. With SHA instructions, a key then takes
//!   42 ns instead of the 81 ns of `sha2`'s hasher, and a link of a chain 139 ns instead of 171 ns.
//! * On an x86 CPU without them, single messages go to the vector code of `ring`. A link then takes
//!   6,900 instructions, and 10,700 with `sha2`.
//! * There, `sha256_avx2` hashes the keys of a batch eight at a time, which neither library can. A
//!   key takes 860 instructions instead of 2,660. The rest of a transfer takes 17,500.

use sha2::block_api::compress256;
use smallvec::SmallVec;

const BLOCK: usize = 64;
/// The initial state, from FIPS 180-4.
const INITIAL: [u32; 8] =
    [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19];

/// Returns the hash of the concatenation of `parts`.
#[inline]
pub(crate) fn of(parts: &[&[u8]]) -> [u8; 32] {
    if lacks_sha_instructions() { by_ring(parts) } else { by_blocks(parts) }
}

#[inline]
fn lacks_sha_instructions() -> bool {
    #[cfg(target_arch = "x86_64")]
    return !std::arch::is_x86_feature_detected!("sha");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

#[inline]
fn by_ring(parts: &[&[u8]]) -> [u8; 32] {
    let mut message = SmallVec::<u8, { 4 * BLOCK }>::new();
    for part in parts {
        message.extend_from_slice_copy(part);
    }
    ring::digest::digest(&ring::digest::SHA256, &message).as_ref().as_chunks().0[0]
}

#[inline]
fn by_blocks(parts: &[&[u8]]) -> [u8; 32] {
    let mut blocks = SmallVec::<_, 4>::new();
    pad(parts, &mut blocks);
    compress(&blocks)
}

/// Passes the index and the hash of each message to `take`. All messages are padded first, so that
/// the CPU can work on several hashes at once.
#[inline]
pub(crate) fn of_each<'a, const PARTS: usize>(
    messages: impl Iterator<Item = [&'a [u8]; PARTS]>,
    mut take: impl FnMut(usize, [u8; 32]),
) {
    if messages.size_hint().1.is_some_and(|count| count <= 1) {
        for parts in messages {
            take(0, of(&parts));
        }
        return;
    }
    let mut blocks = SmallVec::<_, 32>::new();
    let mut ranges = SmallVec::<_, 32>::new();
    for parts in messages {
        let start = blocks.len();
        pad(&parts, &mut blocks);
        ranges.push(start..blocks.len());
    }
    #[cfg(target_arch = "x86_64")]
    if lacks_sha_instructions() && ranges.len() > 1 && side_by_side(&blocks, &ranges, &mut take) {
        return;
    }
    for (n, range) in ranges.iter().enumerate() {
        take(n, compress(&blocks[range.clone()]));
    }
}

/// Extends a hash chain: each of `messages` is hashed after the previous hash, which is `hash` for
/// the first. Returns the last hash. A message is padded while the CPU still works on the one
/// before.
#[inline]
pub(crate) fn chain<'a>(mut hash: [u8; 32], messages: impl Iterator<Item = &'a [u8]>) -> [u8; 32] {
    if lacks_sha_instructions() {
        return messages.fold(hash, |hash, message| by_ring(&[&hash, message]));
    }
    let link = |hash: [u8; 32], blocks: &mut [[u8; BLOCK]]| {
        let Some(first) = blocks.first_mut() else { return hash };
        first[..hash.len()].copy_from_slice(&hash);
        compress(blocks)
    };
    let mut current = &mut SmallVec::<_, 4>::new();
    let mut next = &mut SmallVec::new();
    for message in messages {
        next.clear();
        pad(&[&[0; 32], message], next);
        hash = link(hash, current);
        std::mem::swap(&mut current, &mut next);
    }
    link(hash, current)
}

/// Hashes padded messages eight at a time. `ranges` has the blocks of each message. Returns `false`
/// if the CPU lacks AVX2.
#[cfg(target_arch = "x86_64")]
fn side_by_side(
    blocks: &[[u8; BLOCK]],
    ranges: &[std::ops::Range<usize>],
    take: &mut impl FnMut(usize, [u8; 32]),
) -> bool {
    use super::sha256_avx2::{WIDTH, compress};

    if !std::arch::is_x86_feature_detected!("avx2") {
        return false;
    }
    for (first, ranges) in (0..).step_by(WIDTH).zip(ranges.chunks(WIDTH)) {
        let mut state = INITIAL.map(|word| [word; WIDTH]);
        let mut hashes = [[0_u32; 8]; WIDTH];
        for step in 0..ranges.iter().map(ExactSizeIterator::len).max().unwrap_or(0) {
            // Any block will do for a message that has ended.
            let mut next = [&blocks[0]; WIDTH];
            for (next, range) in next.iter_mut().zip(ranges) {
                *next = &blocks[(range.start + step).min(range.end - 1)];
            }
            // SAFETY: the CPU has AVX2.
            unsafe { compress(&mut state, next) };
            for (n, range) in (0..WIDTH).zip(ranges) {
                if range.start + step + 1 == range.end {
                    hashes[n] = std::array::from_fn(|word| state[word][n]);
                }
            }
        }
        for (n, hash) in (first..).zip(&hashes[..ranges.len()]) {
            take(n, zerocopy::transmute!(hash.map(u32::to_be_bytes)));
        }
    }
    true
}

/// The first half of a hash.
#[inline]
pub(crate) fn truncate(hash: [u8; 32]) -> u128 {
    u128::from_le_bytes(hash.as_chunks().0[0])
}

/// Appends the blocks of a message: its bytes, a single bit, zeros, and its length in bits.
#[inline(always)]
fn pad<const INLINE: usize>(parts: &[&[u8]], blocks: &mut SmallVec<[u8; BLOCK], INLINE>) {
    let start = blocks.len();
    let length = parts.iter().map(|part| part.len()).sum::<usize>();
    for _ in 0..(length + 1 + size_of::<u64>()).div_ceil(BLOCK) {
        blocks.push([0; BLOCK]);
    }
    let bytes = blocks[start..].as_flattened_mut();
    let mut at = 0;
    for part in parts {
        bytes[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    }
    bytes[at] = 0x80;
    let end = bytes.len() - size_of::<u64>();
    bytes[end..].copy_from_slice(&(8 * length as u64).to_be_bytes());
}

#[inline]
fn compress(blocks: &[[u8; BLOCK]]) -> [u8; 32] {
    let mut state = INITIAL;
    compress256(&mut state, blocks);
    zerocopy::transmute!(state.map(u32::to_be_bytes))
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn hashes_are_those_of_the_standard_at_every_length() {
        let bytes: Vec<u8> = (0..=255).cycle().take(400).collect();
        let messages =
            (0..bytes.len()).map(|length| <[&[u8]; 2]>::from(bytes[..length].split_at(length / 3)));
        let expected: Vec<[u8; 32]> =
            messages.clone().map(|parts| Sha256::digest(parts.concat()).into()).collect();
        for hash in [by_ring, by_blocks] {
            assert!(messages.clone().map(|parts| hash(&parts)).eq(expected.iter().copied()));
        }
        let links = (0..bytes.len()).map(|length| &bytes[..length]);
        assert_eq!(chain([7; 32], links.clone()), links.fold([7; 32], |hash, link| by_ring(&[&hash, link])));
        let mut all = Vec::new();
        of_each(messages, |n, hash| all.insert(n, hash));
        assert_eq!(all, expected);
    }

    #[cfg(target_arch = "x86_64")]
    #[test]
    fn messages_of_different_lengths_can_be_hashed_side_by_side() {
        let messages: Vec<Vec<u8>> =
            (0..43).map(|n| (n..=u8::MAX).take(usize::from(n) * 37 % 200).collect()).collect();
        let mut blocks = SmallVec::<_, 1>::new();
        let mut ranges = Vec::new();
        for message in &messages {
            let start = blocks.len();
            pad(&[message], &mut blocks);
            ranges.push(start..blocks.len());
        }
        let mut all = Vec::new();
        if side_by_side(&blocks, &ranges, &mut |n, hash| all.insert(n, hash)) {
            assert!(all.into_iter().eq(messages.iter().map(|message| by_ring(&[message]))));
        }
    }
}
