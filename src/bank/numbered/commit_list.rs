//! The *history* of committed transactions of numbered accounts, encoded for the log. The log
//! stores it after the values of the slots that it belongs to.
//!
//! ```text
//! for each block of transfers     one bit for each: whether it took effect in this slot
//! for each block of outcomes      the same bits; one byte each for the width of a paying account,
//!                                 a receiving account and an amount; and these three numbers,
//!                                 little-endian, for each bit that is set
//! ```
//!
//! A *general* transaction has several transfers or an idempotency key. Inside the shard, it takes
//! one bit, like a block of one transfer. A block of outcomes that commits general transactions has
//! three numbers for each of their transfers. The highest bit of its first width is then set, and a
//! list follows the widths: its length as u32, and for each such transaction its index in the block
//! as u32 and the number of its transfers as u16.
//!
//! The bits of a block are padded to a byte. Numbers take as many bytes as the largest of their
//! column in the block: a transfer among a million accounts takes about eight bytes instead of 24.
//! The history and the values together give the list of committed transactions. A transfer inside
//! the shard is stored in the value. A transfer across shards was prepared earlier, perhaps in a
//! part of the log that has been deleted, so the history stores it again.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::bank::command::{self, Command, Fingerprint, MalformedBlock, bit};
use crate::base::types::{AccountId, Slot, Transfer, TxnId, Value};

/// One transfer of a transaction that took effect in this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Committed {
    pub slot: Slot,
    pub id: TxnId,
    pub transfer: Transfer,
}

/// The size in bytes of a number at full width.
const FULL: usize = size_of::<u64>();

/// The flag in the first width of a block of outcomes that commits general transactions.
const WITH_SIZES: u8 = 0x80;

/// The committed transactions of the block that is being applied.
#[derive(Clone, Default, Debug)]
pub(crate) struct BlockCommits {
    /// One bit for each transaction of the block, set if it committed.
    bits: Vec<u8>,
    /// The committed transfers across shards, in order.
    cross_shard: Vec<Transfer>,
    /// For each committed general transaction across shards: its index in the block, and the number
    /// of its transfers.
    sizes: Vec<(u32, u16)>,
}

impl BlockCommits {
    /// Begins a block of `count` transactions.
    pub(crate) fn begin(&mut self, count: usize) {
        self.bits.clear();
        self.bits.resize(count.div_ceil(8), 0);
        self.cross_shard.clear();
        self.sizes.clear();
    }

    /// Records that transaction `i`, which is inside the shard, took effect.
    #[inline]
    pub(crate) fn add_local(&mut self, i: usize) {
        self.bits[i / 8] |= 1 << (i % 8);
    }

    /// Records that the transactions with the indices in `all`, which are inside the shard, took
    /// effect.
    #[inline]
    pub(crate) fn add_locals(&mut self, all: Range<usize>) {
        let full_bytes = all.start.next_multiple_of(8).min(all.end)..(all.end / 8 * 8).max(all.start);
        if full_bytes.start >= full_bytes.end {
            for i in all {
                self.add_local(i);
            }
            return;
        }
        self.bits[full_bytes.start / 8..full_bytes.end / 8].fill(!0);
        for i in (all.start..full_bytes.start).chain(full_bytes.end..all.end) {
            self.add_local(i);
        }
    }

    /// Records that transaction `i`, which is the cross-shard `transfer`, took effect in this
    /// shard. Calls must come in ascending order of `i`.
    #[inline]
    pub(crate) fn add_cross_shard(&mut self, i: usize, transfer: Transfer) {
        self.add_local(i);
        self.cross_shard.push(transfer);
    }

    /// Like [`BlockCommits::add_cross_shard`], for a general transaction.
    pub(crate) fn add_transaction(&mut self, i: usize, transfers: &[Transfer]) {
        self.add_local(i);
        self.cross_shard.extend_from_slice(transfers);
        self.sizes.push((i as u32, transfers.len() as u16));
    }

    /// The number of committed transactions.
    pub(crate) fn count(&self) -> u64 {
        self.bits.iter().map(|byte| u64::from(byte.count_ones())).sum()
    }

    /// The number of committed plain cross-shard transfers.
    pub(crate) fn plain_cross_shard_commits(&self) -> u64 {
        (self.cross_shard.len() - self.sizes.iter().map(|(_, count)| usize::from(*count)).sum::<usize>())
            as u64
    }

    /// Appends the history of this block.
    pub(crate) fn put(&self, out: &mut Vec<u8>, command: &Command<'_>) {
        match command {
            Command::Transfers { .. } => out.extend(&self.bits),
            Command::Transaction { transaction, .. } if transaction.is_local() => out.extend(&self.bits),
            Command::Outcome { .. } => {
                out.extend(&self.bits);
                put_transfers(out, self.cross_shard.iter().copied(), &self.sizes);
            }
            _ => {}
        }
    }
}

fn put_transfers(
    out: &mut Vec<u8>,
    transfers: impl ExactSizeIterator<Item = Transfer> + Clone,
    sizes: &[(u32, u16)],
) {
    let numbers = |t: Transfer| [t.from.0, t.to.0, t.amount as u64];
    let union = transfers.clone().map(numbers).fold([0; 3], |[a, b, c], [x, y, z]| [a | x, b | y, c | z]);
    let widths = union.map(|n| (u64::BITS - n.leading_zeros()).div_ceil(8) as usize);
    let first = out.len();
    out.extend(widths.map(|width| width as u8));
    if transfers.len() == 0 && sizes.is_empty() {
        return;
    }
    if !sizes.is_empty() {
        out[first] |= WITH_SIZES;
        out.extend((sizes.len() as u32).to_le_bytes());
        for (i, count) in sizes {
            out.extend(i.to_le_bytes());
            out.extend(count.to_le_bytes());
        }
    }
    // Each number is written at full width, and the next one overwrites the unused bytes.
    let start = out.len();
    let row = widths.iter().sum::<usize>();
    let end = start + transfers.len() * row;
    out.resize(end + FULL, 0);
    let mut at = start;
    for (n, width) in transfers.flat_map(|t| numbers(t).into_iter().zip(widths)) {
        out[at..at + FULL].copy_from_slice(&n.to_le_bytes());
        at += width;
    }
    out.truncate(end);
}

/// The reason why a history does not match the values that it is decoded with.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum HistoryError {
    #[error(transparent)]
    Block(#[from] MalformedBlock),
    #[error("the history of a slot is too long")]
    TooLong,
    #[error("the history of a slot is too short")]
    TooShort,
    #[error("a number of more than 8 bytes")]
    WideNumber,
}

/// Decodes the history `bytes` of consecutive slots, which begin at `first` and have `values`.
/// Returns the committed transfers in log order. A transaction of several transfers has one entry
/// for each transfer that concerns this shard.
///
/// # Errors
///
/// Fails if the history does not belong to `values`.
pub fn decode(first: Slot, values: &[Value], bytes: &[u8]) -> Result<Vec<Committed>, HistoryError> {
    decode_as(first, values, bytes, |committed, _| committed)
}

/// A committed transfer, and the fingerprint in the outcome that committed it. Only a cross-shard
/// transaction with a client-chosen id has a fingerprint here. The state forgets that fingerprint
/// together with the transaction's register.
pub(crate) type WithFingerprint = (Committed, Option<Fingerprint>);

/// Like [`decode`], for a reader that must distinguish transactions with the same id.
pub(crate) fn decode_with_fingerprints(
    first: Slot,
    values: &[Value],
    bytes: &[u8],
) -> Result<Vec<WithFingerprint>, HistoryError> {
    decode_as(first, values, bytes, |committed, fingerprint| (committed, fingerprint))
}

fn decode_as<T>(
    first: Slot,
    values: &[Value],
    bytes: &[u8],
    entry: impl Fn(Committed, Option<Fingerprint>) -> T,
) -> Result<Vec<T>, HistoryError> {
    let mut committed = Vec::new();
    let mut reader = HistoryReader(bytes);
    for (slot, value) in (first.0..).map(Slot).zip(values) {
        let mut add =
            |id, transfer, fingerprint| committed.push(entry(Committed { slot, id, transfer }, fingerprint));
        for block in command::blocks(&value.0) {
            match block? {
                Command::Transfers { range, records, .. } => {
                    let bits = reader.take((range.count as usize).div_ceil(8))?;
                    for (i, (seq, transfer)) in range.seqs().zip(records.iter()).enumerate() {
                        if bit(bits, i) {
                            add(range.id(seq), transfer, None);
                        }
                    }
                }
                Command::Transaction { id, transaction, .. } if transaction.is_local() => {
                    let has_committed = bit(reader.take(1)?, 0);
                    if has_committed {
                        for transfer in transaction.transfers() {
                            add(id, transfer, None);
                        }
                    }
                }
                outcome @ Command::Outcome { range, .. } => {
                    let bits = reader.take((range.count as usize).div_ceil(8))?;
                    let (widths, sizes) = reader.columns()?;
                    for (i, seq) in range.seqs().enumerate().filter(|(i, _)| bit(bits, *i)) {
                        for _ in 0..sizes.get(&(i as u32)).copied().unwrap_or(1) {
                            add(range.id(seq), reader.transfer(widths)?, outcome.fingerprint(i));
                        }
                    }
                }
                _ => {}
            }
        }
    }
    if reader.0.is_empty() { Ok(committed) } else { Err(HistoryError::TooLong) }
}

/// Reads a history. It holds the bytes that have not been read yet.
struct HistoryReader<'a>(&'a [u8]);

impl<'a> HistoryReader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], HistoryError> {
        let (taken, reader) = self.0.split_at_checked(len).ok_or(HistoryError::TooShort)?;
        self.0 = reader;
        Ok(taken)
    }

    /// Reads a little-endian number of `width` bytes.
    fn number(&mut self, width: usize) -> Result<u64, HistoryError> {
        let mut full = [0; FULL];
        let bytes = self.take(width)?;
        full.get_mut(..width).ok_or(HistoryError::WideNumber)?.copy_from_slice(bytes);
        Ok(u64::from_le_bytes(full))
    }

    /// Reads the widths of the columns that follow, and a map from the index of each general
    /// transaction to the number of its transfers.
    fn columns(&mut self) -> Result<([u8; 3], BTreeMap<u32, u16>), HistoryError> {
        let mut widths = [0; 3];
        widths.copy_from_slice(self.take(3)?);
        let mut sizes = BTreeMap::new();
        if widths[0] & WITH_SIZES != 0 {
            widths[0] &= !WITH_SIZES;
            for _ in 0..self.number(4)? {
                sizes.insert(self.number(4)? as u32, self.number(2)? as u16);
            }
        }
        Ok((widths, sizes))
    }

    fn transfer(&mut self, widths: [u8; 3]) -> Result<Transfer, HistoryError> {
        let [from, to, amount] = widths.map(usize::from);
        let from = AccountId(self.number(from)?);
        let to = AccountId(self.number(to)?);
        Ok(Transfer { from, to, amount: self.number(amount)? as i64 })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bank::command::{TxnRange, bits};
    use crate::base::types::{Session, ShardId, TxnId};

    fn outcome(count: usize) -> Value {
        let range = TxnRange { session: Session::new(ShardId(1), 1), first: 5, count: count as u32 };
        let mut bytes = Vec::new();
        command::put_outcome(&mut bytes, range, &bits(std::iter::repeat_n(true, count)));
        Value(bytes.into())
    }

    proptest! {
        /// Numbers of any size survive the encoding, and a history that is too short or too long is
        /// refused.
        #[test]
        fn transfers_of_outcomes_come_back(
            transfers in prop::collection::vec((any::<u64>(), 0u32..64, any::<u64>(), 0u32..64, 1..=i64::MAX, 0u32..62), 1..20)
        ) {
            let value = outcome(transfers.len());
            let committed: Vec<Committed> = (5..).zip(&transfers).map(|(seq, &(a, x, b, y, amount, z))| {
                let transfer = Transfer { from: AccountId(a >> x), to: AccountId(b >> y), amount: amount >> z };
                let id = TxnId { session: Session::new(ShardId(1), 1), seq };
                Committed { slot: Slot(9), id, transfer }
            }).collect();
            let command = command::blocks(&value.0).next().expect("a block").expect("of ours");
            let mut bytes = Vec::new();
            let mut commits = BlockCommits::default();
            commits.begin(committed.len());
            for (i, committed) in committed.iter().enumerate() {
                commits.add_cross_shard(i, committed.transfer);
            }
            commits.put(&mut bytes, &command);
            prop_assert_eq!(decode(Slot(9), std::slice::from_ref(&value), &bytes), Ok(committed));
            prop_assert!(decode(Slot(9), std::slice::from_ref(&value), &bytes[..bytes.len() - 1]).is_err());
            bytes.push(0);
            prop_assert!(decode(Slot(9), &[value], &bytes).is_err());
        }
    }

    #[test]
    fn transfers_among_a_million_accounts_take_eight_bytes() {
        let transfers = [(1, 1_000_000), (999_999, 2)].map(|(from, to)| Transfer {
            from: AccountId(from),
            to: AccountId(to),
            amount: 60_000,
        });
        let mut bytes = Vec::new();
        put_transfers(&mut bytes, transfers.into_iter(), &[]);
        assert_eq!((&bytes[..3], bytes.len()), (&[3, 3, 2][..], 3 + 2 * 8));
        bytes[0] = 9;
        bytes.insert(0, 3);
        let refused = decode(Slot(1), &[outcome(2)], &bytes);
        assert_eq!(refused, Err(HistoryError::WideNumber));
    }
}
