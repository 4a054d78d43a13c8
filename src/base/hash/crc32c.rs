//! CRC-32C, with the CPU's widest instructions.
//!
//! Short inputs have a loop of our own. With `crc-fast` alone, they take 1.8 times as long, which
//! costs batches of named transfers 1 % of their rate.

use crc_fast::{CrcAlgorithm, Digest};

#[inline]
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// Extends the checksum `before` of earlier bytes by `bytes`.
#[inline(always)]
pub(crate) fn crc32c_append(before: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() <= SHORT_BYTES && std::arch::is_x86_feature_detected!("sse4.2") {
        // SAFETY: the CPU has these instructions.
        return unsafe { of_short(!before, bytes) };
    }
    of_any(before, bytes)
}

/// Names, events and small frames are at most this long as a rule, and a plain loop is fastest for
/// them.
#[cfg(target_arch = "x86_64")]
const SHORT_BYTES: usize = 512;

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse4.2")]
fn of_short(state: u32, bytes: &[u8]) -> u32 {
    use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u64};

    let Some(last) = bytes.last_chunk() else {
        return !bytes.iter().fold(state, |crc, byte| _mm_crc32_u8(crc, *byte));
    };
    let (words, _) = bytes[..bytes.len() - 1].as_chunks();
    let crc = words.iter().fold(state.into(), |crc, word| _mm_crc32_u64(crc, u64::from_le_bytes(*word)));
    // The last one to eight bytes take one step, without a branch on their number: leading zeros do
    // not change a checksum of 0, and the bits of `crc` that meet no byte are only shifted.
    let bits = 8 * (bytes.len() - 8 * words.len()) as u32;
    let rest = u64::from_le_bytes(*last) >> (u64::BITS - bits);
    !(_mm_crc32_u64(0, (crc ^ rest) << (u64::BITS - bits)) ^ crc.unbounded_shr(bits)) as u32
}

fn of_any(before: u32, bytes: &[u8]) -> u32 {
    // A digest takes longer to set up.
    if before == 0 {
        return crc_fast::crc32_iscsi(bytes);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, (!before).into());
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each range of lengths takes other instructions.
    #[test]
    fn checksums_are_those_that_earlier_releases_have_stored() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|n| (n.wrapping_mul(0x9e37_79b9) >> 24) as u8).collect();
        for length in (0..1100).chain([4096, 65_537]) {
            let bytes = &bytes[length % 67..][..length];
            let expected = ::crc32c::crc32c(bytes);
            let (first, rest) = bytes.split_at(length / 3);
            assert_eq!([crc32c(bytes), crc32c_append(crc32c(first), rest)], [expected; 2], "{length} bytes");
        }
    }
}
