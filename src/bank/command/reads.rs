//! The block of *logged reads*: reads of balances that keep their place among the transactions of a
//! pipeline (O6).
//!
//! ```text
//! block   header, then for each read: the length u8 and the bytes of a name, or 0 and a number u64
//! ```

use super::{NO_PARTICIPANTS, READS, TxnRange, encode};
use crate::base::types::AccountId;
use crate::calls::entry::set_length;

/// The account of a logged read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadTarget<'a> {
    Numbered(AccountId),
    Named(&'a str),
}

impl<'a> ReadTarget<'a> {
    /// The size of the read in its block.
    pub(crate) fn bytes(self) -> usize {
        match self {
            ReadTarget::Numbered(_) => 1 + size_of::<u64>(),
            ReadTarget::Named(name) => 1 + name.len(),
        }
    }

    /// Decodes the first read of `rest`, and advances `rest` past it.
    fn take(rest: &mut &'a [u8]) -> Option<ReadTarget<'a>> {
        Some(match *rest.split_off_first()? {
            0 => {
                let number = rest.split_off(..size_of::<u64>())?.try_into().ok()?;
                ReadTarget::Numbered(AccountId(u64::from_le_bytes(number)))
            }
            length => ReadTarget::Named(str::from_utf8(rest.split_off(..length.into())?).ok()?),
        })
    }
}

/// Logged reads with consecutive ids.
#[derive(Clone, Copy)]
pub struct ReadBlock<'a> {
    pub range: TxnRange,
    body: &'a [u8],
}

impl<'a> ReadBlock<'a> {
    pub(super) fn decode(range: TxnRange, body: &'a [u8]) -> Option<ReadBlock<'a>> {
        let mut rest = body;
        for _ in 0..range.count {
            ReadTarget::take(&mut rest)?;
        }
        rest.is_empty().then_some(ReadBlock { range, body })
    }

    pub fn targets(mut self) -> impl Iterator<Item = ReadTarget<'a>> {
        std::iter::from_fn(move || ReadTarget::take(&mut self.body))
    }
}

/// Appends a block with one read for each sequence number of `range`.
pub(crate) fn put_reads<'a>(
    out: &mut Vec<u8>,
    range: TxnRange,
    targets: impl Iterator<Item = ReadTarget<'a>>,
) {
    let start = out.len();
    encode::put(out, READS, NO_PARTICIPANTS, range, &[]);
    for target in targets {
        match target {
            ReadTarget::Numbered(account) => {
                out.push(0);
                out.extend_from_slice(&account.0.to_le_bytes());
            }
            ReadTarget::Named(name) => {
                out.push(name.len().try_into().expect("a name has at most 128 bytes"));
                out.extend_from_slice(name.as_bytes());
            }
        }
    }
    set_length(&mut out[start..]);
}
