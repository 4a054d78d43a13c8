//! Variable-length integers (varints), with seven bits in each byte, lowest bits first.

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
pub(crate) fn put(out: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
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
        // A number is written as a whole word, even if it is shorter.
        out.resize(start + max_bytes + size_of::<u64>(), 0);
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
    pub(crate) fn number(&mut self, number: impl Into<u128>) {
        let number = number.into();
        if number < 0x80 {
            self.bytes(&[number as u8]);
        } else if number < 1 << 28 {
            // The lengths of amounts and times are unpredictable, so up to eight bytes take no
            // loop.
            self.groups(spread(number as u32).into());
        } else if number < 1 << 56 {
            let low = spread(number as u32 & 0x0fff_ffff);
            self.groups(u64::from(spread((number >> 28) as u32)) << 32 | u64::from(low));
        } else {
            let bytes = put_wide(self.rest, number);
            self.advance(bytes);
        }
    }

    /// Writes a number that has seven bits in each byte of `word`.
    #[inline(always)]
    fn groups(&mut self, word: u64) {
        let last = (word | 1).ilog2() as usize / 8;
        let continued = 0x0080_8080_8080_8080 >> (56 - 8 * last);
        self.rest[..size_of::<u64>()].copy_from_slice(&(word | continued).to_le_bytes());
        self.advance(last + 1);
    }

    /// Writes a signed number in zigzag encoding, which is short for small numbers of either sign.
    #[inline(always)]
    pub(crate) fn signed(&mut self, number: i128) {
        self.number(((number << 1) ^ (number >> 127)) as u128);
    }
}

/// Gives each group of seven bits of a 28-bit number a byte of its own.
#[inline(always)]
fn spread(number: u32) -> u32 {
    // Adding bits to themselves shifts them by one place, and adding them three times by two.
    let halves = number + 3 * (number & 0x0fff_c000);
    halves + (halves & 0x3f80_3f80)
}

/// Writes a number of any size to the start of `out`, and returns its size.
#[cold]
fn put_wide(out: &mut [u8], mut number: u128) -> usize {
    let mut last = 0;
    while number >= 0x80 {
        out[last] = number as u8 | 0x80;
        number >>= 7;
        last += 1;
    }
    out[last] = number as u8;
    last + 1
}

/// Reads a number from the front of `rest`, and advances `rest`. Returns `None` if the number is
/// incomplete or does not fit into `T`.
#[inline(always)]
pub(crate) fn take<T: TryFrom<u128>>(rest: &mut &[u8]) -> Option<T> {
    // The fast path for numbers of at most four bytes, which nearly all are.
    if let Some(word) = rest.first_chunk().map(|word| u32::from_le_bytes(*word))
        && !word & 0x8080_8080 != 0
    {
        // The number ends with the first byte whose highest bit is clear.
        let bytes = (!word & 0x8080_8080).trailing_zeros() / 8 + 1;
        let number = (0..4).fold(0, |number, n| number | (word >> n & 0x7f << (7 * n)));
        *rest = &rest[bytes as usize..];
        return u128::from(number & ((1 << (7 * bytes)) - 1)).try_into().ok();
    }
    let mut number = 0;
    for shift in (0..u128::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return number.try_into().ok();
        }
    }
    None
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
