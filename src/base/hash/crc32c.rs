//! CRC-32C, with the CPU's widest instructions.

use crc_fast::{CrcAlgorithm, Digest};

#[inline]
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Extends the checksum `before` of earlier bytes by `bytes`.
pub(crate) fn crc32c_append(before: u32, bytes: &[u8]) -> u32 {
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
