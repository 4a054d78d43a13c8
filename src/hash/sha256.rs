//! SHA-256 of short messages that come in parts.
//!
//! Every transfer of named accounts needs several hashes of one to three blocks. Padding a message
//! in one step is faster than a hasher that takes bytes as they come.

use sha2::block_api::compress256;
use smallvec::{Array, SmallVec};

const BLOCK: usize = 64;
/// The initial state, from FIPS 180-4.
const INITIAL: [u32; 8] =
    [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19];

/// The hash of these parts, one after the other.
#[inline]
pub(crate) fn of(parts: &[&[u8]]) -> [u8; 32] {
    let mut blocks = SmallVec::<[_; 4]>::new();
    pad(parts, &mut blocks);
    compress(&blocks)
}

/// Passes the hash of each message to `take`, with the message's number. All are padded first, so
/// that the processor can work on several hashes at once.
#[inline]
pub(crate) fn of_each<'a, const PARTS: usize>(
    messages: impl Iterator<Item = [&'a [u8]; PARTS]>,
    mut take: impl FnMut(usize, [u8; 32]),
) {
    let (mut blocks, mut places) = (SmallVec::<[_; 32]>::new(), SmallVec::<[_; 32]>::new());
    for parts in messages {
        let start = blocks.len();
        pad(&parts, &mut blocks);
        places.push(start..blocks.len());
    }
    places.iter().enumerate().for_each(|(n, place)| take(n, compress(&blocks[place.clone()])));
}

/// The first half of a hash.
#[inline]
pub(crate) fn truncate(hash: [u8; 32]) -> u128 {
    u128::from_le_bytes(hash.as_chunks().0[0])
}

/// Appends the blocks of a message: its bytes, a single bit, zeros, and its length in bits.
#[inline]
fn pad(parts: &[&[u8]], blocks: &mut SmallVec<impl Array<Item = [u8; BLOCK]>>) {
    let (start, length) = (blocks.len(), parts.iter().map(|part| part.len()).sum::<usize>());
    for _ in 0..(length + 1 + size_of::<u64>()).div_ceil(BLOCK) {
        blocks.push([0; BLOCK]);
    }
    let (bytes, mut at) = (blocks[start..].as_flattened_mut(), 0);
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
        assert!(messages.clone().map(|parts| of(&parts)).eq(expected.iter().copied()));
        let mut all = Vec::new();
        of_each(messages, |n, hash| all.insert(n, hash));
        assert_eq!(all, expected);
    }
}
