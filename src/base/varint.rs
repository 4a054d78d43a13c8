//! Variable-length integers (varints) in LEB128: seven bits in each byte, lowest bits first.
//!
//! A client may have padded a number with zeros, so a stored one need not have its shortest form.

use leb128fmt::{decode_uint_slice, encode_uint_slice};

/// The maximum encoded size of a 64-bit number.
pub(crate) const MAX_BYTES: usize = 10;
/// The maximum encoded size of a 128-bit number.
pub(crate) const MAX_WIDE_BYTES: usize = 19;

/// Returns the size of the shortest encoding of `number`.
#[inline]
pub(crate) fn encoded_bytes(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

/// Appends a length to `out`.
pub(crate) fn put(out: &mut Vec<u8>, length: usize) {
    VarintWriter::append(out, MAX_BYTES, |out| out.number(length as u64));
}

/// Writes to the end of a vector, into space that was allocated in advance.
pub(crate) struct VarintWriter<'a> {
    /// The space that is still free.
    rest: &'a mut [u8],
}

impl VarintWriter<'_> {
    /// Lets `write` append at most `max_bytes` to `out`.
    #[inline(always)]
    pub(crate) fn append(out: &mut Vec<u8>, max_bytes: usize, write: impl FnOnce(&mut VarintWriter<'_>)) {
        let start = out.len();
        out.resize(start + max_bytes, 0);
        let mut writer = VarintWriter { rest: &mut out[start..] };
        write(&mut writer);
        let unused = writer.rest.len();
        out.truncate(out.len() - unused);
    }

    #[inline(always)]
    fn advance(&mut self, bytes: usize) {
        self.rest = &mut std::mem::take(&mut self.rest)[bytes..];
    }

    #[inline(always)]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.rest[..bytes.len()].copy_from_slice(bytes);
        self.advance(bytes.len());
    }

    /// Writes all eight bytes of a number, if there is one.
    #[inline(always)]
    pub(crate) fn optional_word(&mut self, word: Option<u64>) {
        if let Some(word) = word {
            self.bytes(&word.to_le_bytes());
        }
    }

    #[inline(always)]
    pub(crate) fn number(&mut self, number: impl Into<u64>) {
        let bytes = encode_uint_slice::<u64, 64>(number.into(), self.rest, &mut 0);
        self.advance(bytes.expect("the space was allocated"));
    }

    /// Writes a signed number in zigzag encoding, which is short for small numbers of either sign.
    #[inline(always)]
    pub(crate) fn signed(&mut self, number: i128) {
        let zigzag = ((number << 1) ^ (number >> 127)).cast_unsigned();
        let bytes = encode_uint_slice::<u128, 128>(zigzag, self.rest, &mut 0);
        self.advance(bytes.expect("the space was allocated"));
    }
}

/// Reads a number from the front of `rest`, and advances `rest`. Returns `None` if the number is
/// incomplete or does not fit into `T`.
#[inline(always)]
pub(crate) fn take<T: TryFrom<u128>>(rest: &mut &[u8]) -> Option<T> {
    let mut bytes = 0;
    let number = decode_uint_slice::<u128, 128>(rest, &mut bytes).ok()?;
    *rest = &rest[bytes..];
    number.try_into().ok()
}

/// Advances `rest` past `count` numbers. Returns `None` if it has fewer.
#[inline]
pub(crate) fn skip(rest: &mut &[u8], count: usize) -> Option<()> {
    for _ in 0..count {
        let last = rest.iter().position(|byte| *byte < 0x80)?;
        rest.split_off(..=last)?;
    }
    Some(())
}

#[inline]
pub(crate) fn take_signed(rest: &mut &[u8]) -> Option<i128> {
    take(rest).map(|number: u128| (number >> 1) as i128 ^ -((number & 1) as i128))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_every_length_come_back() {
        let numbers =
            (0..64).flat_map(|bits| [(1 << bits) - 1, 1 << bits, 0x9e37_79b9_7f4a_7c15_u64 >> bits]);
        let mut bytes = Vec::new();
        for number in numbers.clone() {
            let start = bytes.len();
            VarintWriter::append(&mut bytes, MAX_BYTES, |out| out.number(number));
            assert_eq!(bytes.len() - start, encoded_bytes(number));
        }
        let rest = &mut &bytes[..];
        assert!(std::iter::from_fn(|| take::<u64>(rest)).eq(numbers));
    }

    #[test]
    fn numbers_have_the_bytes_that_earlier_releases_have_stored() {
        let mut bytes = Vec::new();
        put(&mut bytes, 300);
        VarintWriter::append(&mut bytes, 6, |out| {
            out.number(624_485_u32);
            out.signed(-65);
            out.signed(1);
        });
        assert_eq!(bytes, [0xac, 0x02, 0xe5, 0x8e, 0x26, 0x81, 0x01, 0x02]);

        let padded = [&[0x85][..], &[0x80; MAX_WIDE_BYTES - 2], &[0]].concat();
        assert_eq!(take(&mut &padded[..]), Some(5_u16));
        assert_eq!(take::<u64>(&mut &padded[..MAX_WIDE_BYTES - 1]), None);
    }

    #[test]
    fn the_largest_numbers_fit_their_room_and_come_back() {
        let mut bytes = vec![7];
        VarintWriter::append(&mut bytes, MAX_BYTES + 3 * MAX_WIDE_BYTES, |out| {
            out.number(u64::MAX);
            for number in [i128::MIN, i128::MAX, -1] {
                out.signed(number);
            }
        });
        assert_eq!(take::<u32>(&mut &bytes[1..]), None);
        let rest = &mut &bytes[1..];
        assert_eq!(take(rest), Some(u64::MAX));
        assert_eq!([0; 4].map(|_| take_signed(rest)), [Some(i128::MIN), Some(i128::MAX), Some(-1), None]);
    }
}
