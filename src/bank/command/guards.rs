//! The block of *guards*, which make transactions depend on earlier ones of their session (O2). A
//! shard votes NO on a transaction unless each of its predecessors has a vote there that will not
//! be retried.
//!
//! ```text
//! block   header, earliest time u64, then for each guard: index u16, distance u16
//! ```
//!
//! In a request, this block comes before the blocks of its range. The header's two participant
//! fields hold flags. The first has [`NEEDS_SUCCESS`] and, from level 8, [`ACCEPTS_ABORTED`]. A
//! leader sets the second to 1 if the outcomes of the predecessors have to be known.

use zerocopy::little_endian::U16;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{CommandHeader, GUARDS, HEADER, TxnRange, encode};
use crate::base::types::{ShardId, TxnId};
use crate::calls::entry::set_length;

const NEEDS_SUCCESS: u16 = 1;
const ACCEPTS_ABORTED: u16 = 2;

/// Identifies one predecessor of one transaction.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Guard {
    /// The index of the transaction in the block's range.
    index: U16,
    /// The transaction's sequence number minus that of its predecessor. A guard with the distance 0
    /// always fails.
    distance: U16,
}

impl Guard {
    pub fn new(index: u16, distance: u16) -> Guard {
        Guard { index: index.into(), distance: distance.into() }
    }

    pub(crate) fn distance(self) -> u16 {
        self.distance.get()
    }
}

/// The guards of consecutive transactions at one shard.
#[derive(Clone, Copy)]
pub struct GuardBlock<'a> {
    pub range: TxnRange,
    /// Whether a refused predecessor stops its successors, too (O4).
    pub needs_success: bool,
    /// Whether a predecessor's YES fails the guard until its outcome is applied. The leader sets
    /// this when it may withhold that YES from the coordinator (T6).
    pub needs_outcome: bool,
    /// Whether a predecessor's YES still counts after its abort is applied (O7).
    pub accepts_aborted: bool,
    /// The votes get stamps after this time, in nanoseconds since 1970 (O3).
    pub not_before: u64,
    /// Sorted by the index of their transactions.
    pub guards: &'a [Guard],
}

impl<'a> GuardBlock<'a> {
    pub(super) fn decode(
        range: TxnRange,
        [first_flags, second_flags]: [u16; 2],
        body: &'a [u8],
    ) -> Option<GuardBlock<'a>> {
        let (time, rest) = body.split_first_chunk()?;
        let not_before = u64::from_le_bytes(*time);
        let guards = <[Guard]>::ref_from_bytes(rest).ok()?;
        let is_valid = not_before <= super::MAX_NANOS
            && first_flags <= NEEDS_SUCCESS | ACCEPTS_ABORTED
            && second_flags <= 1;
        is_valid.then_some(GuardBlock {
            range,
            needs_success: first_flags & NEEDS_SUCCESS != 0,
            needs_outcome: second_flags == 1,
            accepts_aborted: first_flags & ACCEPTS_ABORTED != 0,
            not_before,
            guards,
        })
    }

    /// Whether the guards are sorted, and all belong to transactions of the range.
    pub(super) fn is_valid(&self) -> bool {
        self.guards.is_sorted_by_key(|guard| guard.index.get())
            && self.guards.last().is_none_or(|last| u32::from(last.index.get()) < self.range.count)
    }

    /// Whether any guards are left, and `range` begins inside this block's range.
    pub(crate) fn covers(&self, range: TxnRange) -> bool {
        !self.guards.is_empty()
            && self.range.session == range.session
            && self.range.seqs().contains(&range.first)
    }

    /// Removes and returns the guards of `id`, which must be the next transaction in order.
    #[inline]
    pub(crate) fn take(&mut self, id: TxnId) -> &'a [Guard] {
        let is_own = |guard: &&Guard| self.range.id(self.range.first + u64::from(guard.index.get())) == id;
        let (own, rest) = self.guards.split_at(self.guards.iter().take_while(is_own).count());
        self.guards = rest;
        own
    }

    /// Returns a pair of transaction and predecessor for each guard.
    pub(crate) fn edges(self) -> impl Iterator<Item = (TxnId, TxnId)> {
        self.guards.iter().map(move |guard| {
            let seq = self.range.first + u64::from(guard.index.get());
            (self.range.id(seq), self.range.id(seq.saturating_sub(guard.distance().into())))
        })
    }

    /// Returns the size in bytes of a block with `guards` guards.
    pub(crate) fn bytes(guards: usize) -> usize {
        HEADER + size_of::<u64>() + guards * size_of::<Guard>()
    }

    /// Appends the encoded block to `out`.
    pub fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let first =
            u16::from(self.needs_success) * NEEDS_SUCCESS + u16::from(self.accepts_aborted) * ACCEPTS_ABORTED;
        let flags = [ShardId(first), ShardId(self.needs_outcome.into())];
        encode::put(out, GUARDS, flags, self.range, &self.not_before.to_le_bytes());
        out.extend_from_slice(self.guards.as_bytes());
        set_length(&mut out[start..]);
    }
}

/// Sets [`GuardBlock::needs_outcome`] in every guard block of `blocks`, which must have passed
/// validation.
pub(crate) fn require_outcomes(mut blocks: &mut [u8]) {
    while let Ok((header, _)) = CommandHeader::mut_from_prefix(blocks) {
        if header.kind == GUARDS {
            header.participants[1].set(1);
        }
        let length = header.bytes.get() as usize;
        blocks = &mut blocks[length..];
    }
}
