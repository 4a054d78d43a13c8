//! The transfers of a batch, as rows of three numbers: sender, receiver and amount.
//!
//! A number takes eight bytes, unless the block is *narrow*. Then each column is as wide as its
//! largest number, so a small transfer among a million accounts takes seven bytes instead of 24.
//! Zero padding after the last row lets a reader load eight bytes at every number.

use crate::base::types::{AccountId, Transfer};

/// The width in bytes of a number in a block that is not narrow.
const FULL: usize = size_of::<u64>();

/// The width in bytes of each column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Widths([u8; 3]);

impl Widths {
    pub(super) const FULL: Widths = Widths([FULL as u8; 3]);

    /// Returns the smallest widths that `transfers` fit into.
    pub(super) fn of(transfers: &[Transfer]) -> Widths {
        let union = transfers.iter().map(numbers).fold([1; 3], |[a, b, c], [x, y, z]| [a | x, b | y, c | z]);
        Widths(union.map(|n| (u64::BITS - n.leading_zeros()).div_ceil(8) as u8))
    }

    /// Encodes the widths for a header: four bits for each column, which hold the number of bytes
    /// that it saves.
    pub(super) fn code(self) -> u16 {
        self.0.iter().rfold(0, |code, width| code << 4 | (FULL as u16 - u16::from(*width)))
    }

    pub(super) fn from_code(code: u16) -> Option<Widths> {
        (code & !0x777 == 0).then(|| Widths([0, 4, 8].map(|shift| FULL as u8 - (code >> shift & 7) as u8)))
    }

    /// The size of one row in bytes.
    #[inline]
    fn row_bytes(self) -> usize {
        self.0.into_iter().map(usize::from).sum()
    }

    /// Returns the size in bytes of `count` rows, including the padding after them.
    pub(super) fn bytes(self, count: usize) -> usize {
        count * self.row_bytes() + FULL - usize::from(self.0[2])
    }

    /// Appends transfers that fit these widths.
    pub(super) fn put(self, out: &mut Vec<u8>, transfers: &[Transfer]) {
        let mut at = out.len();
        out.resize(at + self.bytes(transfers.len()), 0);
        let out = &mut out[..];
        // Each number is written at full width, and the next one overwrites the unused bytes.
        for transfer in transfers {
            for (number, width) in numbers(transfer).into_iter().zip(self.0) {
                out[at..at + FULL].copy_from_slice(&number.to_le_bytes());
                at += usize::from(width);
            }
        }
    }
}

#[inline]
fn numbers(transfer: &Transfer) -> [u64; 3] {
    [transfer.from.0, transfer.to.0, transfer.amount as u64]
}

/// The transfers of a block, decoded in place.
#[derive(Clone, Copy)]
pub struct TransferRecords<'a> {
    bytes: &'a [u8],
    widths: Widths,
    count: u32,
}

impl<'a> TransferRecords<'a> {
    /// Decodes exactly `count` transfers.
    pub(super) fn decode(bytes: &'a [u8], widths: Widths, count: u32) -> Option<TransferRecords<'a>> {
        (bytes.len() == widths.bytes(count as usize)).then_some(TransferRecords { bytes, widths, count })
    }

    pub(crate) fn len(self) -> usize {
        self.count as usize
    }

    /// Whether any column is narrower than eight bytes. Only servers that support rules of level 5
    /// can decode such a block.
    pub fn is_narrow(self) -> bool {
        self.widths != Widths::FULL
    }

    /// # Panics
    ///
    /// If `index` is out of range.
    #[inline(always)]
    pub fn get(self, index: usize) -> Transfer {
        let row = &self.bytes[index * self.widths.row_bytes()..];
        let [from, to, amount] = self.widths.0.map(usize::from);
        let number = |at: usize, width: usize| {
            let word = row[at..].first_chunk().expect("zeros follow the last row");
            u64::from_le_bytes(*word) & (u64::MAX >> (8 * (FULL - width)))
        };
        Transfer {
            from: AccountId(number(0, from)),
            to: AccountId(number(from, to)),
            amount: number(from + to, amount) as i64,
        }
    }

    /// Returns all transfers in order.
    #[inline]
    pub fn iter(self) -> impl ExactSizeIterator<Item = Transfer> + Clone + 'a {
        (0..self.len()).map(move |index| self.get(index))
    }

    /// Returns a reference to the lowest byte of the first amount, which the simulator corrupts.
    pub(crate) fn first_amount(self) -> &'a u8 {
        &self.bytes[self.widths.row_bytes() - usize::from(self.widths.0[2])]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn transfers_of_any_size_come_back(rows in prop::collection::vec(any::<[u64; 3]>(), 1..9), shifts in [0..64_u32, 0..64, 0..64]) {
            let [from, to, amount] = shifts;
            let transfer = |[a, b, c]: [u64; 3]| Transfer {
                from: AccountId(a >> from),
                to: AccountId(b >> to),
                amount: (c >> amount) as i64,
            };
            let transfers: Vec<Transfer> = rows.into_iter().map(transfer).collect();
            for widths in [Widths::of(&transfers), Widths::FULL] {
                let mut bytes = Vec::new();
                let count = transfers.len() as u32;
                widths.put(&mut bytes, &transfers);
                prop_assert!(bytes.len() <= 24 * transfers.len());
                prop_assert_eq!(Widths::from_code(widths.code()), Some(widths));
                prop_assert!(TransferRecords::decode(&bytes, widths, count + 1).is_none());
                let records = TransferRecords::decode(&bytes, widths, count).expect("they were just encoded");
                prop_assert_eq!(records.iter().collect::<Vec<_>>(), &transfers[..]);
            }
        }
    }
}
