//! The block that carries transactions of named accounts.
//!
//! ```text
//! block   header, wall time u64, searched position u64, participants u16 each, then one finding
//!         for each sequence number, then one entry for each sequence number
//! ```
//!
//! The coordinator leaves zeros for the wall time (L4) and for the findings, which are the results
//! of the search for old idempotency keys (J3). The leader fills them in.

use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::bank::command::encode::{NO_PARTICIPANTS, NO_RANGE, put};
use crate::bank::command::{
    CommandHeader, FORGET, HEADER, LEDGER, RAISE, SPLIT, STAMPED_OUTCOME, TxnRange, WALL_TIME, bits, encode,
};
use crate::base::types::ShardId;
use crate::calls::entry::{LedgerEntry, StampRecord, set_length};
use crate::ledger::Stamp;

/// The result of a leader's search of the journal's index for the idempotency key of one request.
/// All zeros mean that it found nothing.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct KeyFinding {
    /// The purpose of the earlier use of the key in the lowest bits, and flags in the higher ones.
    pub(in crate::bank) code: u8,
    /// The stamp of that use. From level 10 on, further flags are in the high bits of its shard.
    pub(in crate::bank) stamp: StampRecord,
}

/// Consecutive transactions of named accounts that have the same participants.
#[derive(Clone, Copy)]
pub struct LedgerBlock<'a> {
    pub range: TxnRange,
    /// The wall time that the leader has filled in, in nanoseconds since 1970.
    pub wall: u64,
    /// The position in the journal up to which the leader has searched for the keys.
    pub searched: u64,
    /// The [range of buckets](crate::base::config::BucketMap::range_code) that the sender assumes
    /// the shard owns (G6).
    pub range_code: u16,
    /// In ascending order.
    participants: &'a [U16],
    pub(crate) findings: &'a [KeyFinding],
    entries: &'a [u8],
}

impl<'a> LedgerBlock<'a> {
    /// Decodes the body of a block, but not its entries.
    pub(crate) fn decode(
        range: TxnRange,
        participant_count: u16,
        range_code: u16,
        body: &'a [u8],
    ) -> Option<LedgerBlock<'a>> {
        let (wall, rest) = take_wall_time(body)?;
        let (searched, rest) = U64::read_from_prefix(rest).ok()?;
        let (participants, rest) =
            <[U16]>::ref_from_prefix_with_elems(rest, participant_count.into()).ok()?;
        let (findings, entries) =
            <[KeyFinding]>::ref_from_prefix_with_elems(rest, range.count as usize).ok()?;
        let ascends = participants.first()?.get() > 0 && participants.is_sorted_by(|one, next| one < next);
        ascends.then_some(LedgerBlock {
            range,
            wall,
            searched: searched.get(),
            range_code,
            participants,
            findings,
            entries,
        })
    }

    /// Whether the results of a key search have been written into the block.
    pub(crate) fn has_findings(&self) -> bool {
        self.searched > 0 || self.findings.as_bytes().iter().fold(0, |all, byte| all | byte) != 0
    }

    /// Returns the [extra work](LedgerEntry::extra_work) of the entries, if the block has exactly
    /// one valid entry for each sequence number. With several participants, every entry must also
    /// move money.
    pub(crate) fn check(&self) -> Option<usize> {
        let mut count = 0;
        let mut bytes = 0;
        let mut extra_work = 0;
        for entry in self.entries() {
            if !entry.is_valid() || !self.is_local() && !entry.kind.pays() {
                return None;
            }
            count += 1;
            bytes += entry.bytes.len();
            extra_work += entry.extra_work();
        }
        ((count, bytes) == (self.range.count, self.entries.len())).then_some(extra_work)
    }

    pub fn participants(&self) -> impl ExactSizeIterator<Item = ShardId> + 'a {
        self.participants.iter().map(|shard| ShardId(shard.get()))
    }

    pub(crate) fn includes(&self, shard: ShardId) -> bool {
        self.participants.binary_search_by_key(&shard.0, |participant| participant.get()).is_ok()
    }

    /// Whether only one shard takes part, in which case it executes the transactions at once.
    pub fn is_local(&self) -> bool {
        self.participants.len() == 1
    }

    /// The size of all entries in bytes.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.entries.len()
    }

    /// Returns the entries in the order of their sequence numbers.
    pub fn entries(&self) -> impl Iterator<Item = LedgerEntry<'a>> + Clone + use<'a> {
        BlockEntries(self.entries)
    }
}

/// The entries of a block that are not decoded yet.
#[derive(Clone)]
struct BlockEntries<'a>(&'a [u8]);

impl<'a> Iterator for BlockEntries<'a> {
    type Item = LedgerEntry<'a>;

    // An entry is large, and inlining lets each caller decode only the fields that it uses.
    #[inline(always)]
    fn next(&mut self) -> Option<LedgerEntry<'a>> {
        let entry = LedgerEntry::decode(self.0)?;
        self.0 = &self.0[entry.bytes.len()..];
        Some(entry)
    }
}

pub(crate) fn take_wall_time(body: &[u8]) -> Option<(u64, &[u8])> {
    let (wall, rest) = body.split_first_chunk()?;
    let wall = u64::from_le_bytes(*wall);
    (wall <= Stamp::MAX_WALL_NANOS).then_some((wall, rest))
}

/// Writes the wall time into every block of `blocks` that has a field for it. The blocks must have
/// passed validation.
pub fn set_wall_time(mut blocks: &mut [u8], wall: u64) {
    while let Ok((header, _)) = CommandHeader::read_from_prefix(blocks) {
        if matches!(header.kind, LEDGER | WALL_TIME | SPLIT) {
            blocks[HEADER..][..size_of::<u64>()].copy_from_slice(&wall.to_le_bytes());
        }
        blocks = &mut blocks[header.bytes.get() as usize..];
    }
}

/// Writes the results of a key search into `blocks`, which must have passed validation. Each
/// finding is paired with the index of its entry, counted across all blocks. These indices are in
/// ascending order.
pub fn set_findings(mut blocks: &mut [u8], searched: u64, mut findings: &[(usize, KeyFinding)]) {
    let mut first = 0;
    while let Ok((header, _)) = CommandHeader::read_from_prefix(blocks) {
        if header.kind == LEDGER {
            let (position, rest) = blocks[HEADER + size_of::<u64>()..].split_at_mut(size_of::<u64>());
            position.copy_from_slice(&searched.to_le_bytes());
            let encoded_findings = &mut rest[usize::from(header.participants[0].get()) * size_of::<U16>()..];
            let end = first + header.count.get() as usize;
            let own = findings.split_off(..findings.partition_point(|(n, _)| *n < end)).unwrap_or_default();
            for (n, finding) in own {
                encoded_findings[(n - first) * size_of::<KeyFinding>()..][..size_of::<KeyFinding>()]
                    .copy_from_slice(finding.as_bytes());
            }
            first = end;
        }
        blocks = &mut blocks[header.bytes.get() as usize..];
    }
}

/// Returns the size in bytes of a block that has only one entry of `entry_bytes`.
pub(crate) fn ledger_bytes(participants: usize, entry_bytes: usize) -> usize {
    let block = HEADER + 2 * size_of::<u64>() + participants * size_of::<U16>() + size_of::<KeyFinding>();
    block + entry_bytes
}

/// Appends a block. `put_entries` appends one entry for each sequence number.
pub fn put_ledger(
    out: &mut Vec<u8>,
    range: TxnRange,
    participants: &[ShardId],
    put_entries: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    encode::put(
        out,
        LEDGER,
        [ShardId(participants.len() as u16), ShardId(0)],
        range,
        &[0; 2 * size_of::<u64>()],
    );
    for shard in participants {
        out.extend_from_slice(&shard.0.to_le_bytes());
    }
    out.resize(out.len() + range.count as usize * size_of::<KeyFinding>(), 0);
    put_entries(out);
    set_length(&mut out[start..]);
}

/// Writes into `block` the range of buckets that its sender assumes the shard owns (G6).
pub fn set_range_code(block: &mut [u8], range_code: u16) {
    let (header, _) = CommandHeader::mut_from_prefix(block).expect("the block was just encoded");
    header.participants[1].set(range_code);
}

/// Appends the outcomes of transactions of named accounts. `commits` has the stamp of each commit,
/// and `None` for each abort.
pub fn put_stamped_outcome(out: &mut Vec<u8>, range: TxnRange, commits: &[Option<Stamp>]) {
    let start = out.len();
    let bits = bits(commits.iter().map(Option::is_some));
    out.reserve(HEADER + bits.len() + commits.len() * size_of::<StampRecord>());
    put(out, STAMPED_OUTCOME, NO_PARTICIPANTS, range, &bits);
    for stamp in commits {
        out.extend_from_slice(StampRecord::from(stamp.unwrap_or(Stamp::ZERO)).as_bytes());
    }
    set_length(&mut out[start..]);
}

/// Appends a block for [`set_wall_time`] to fill in.
pub fn put_wall_time(out: &mut Vec<u8>) {
    put(out, WALL_TIME, NO_PARTICIPANTS, NO_RANGE, &0u64.to_le_bytes());
}

pub fn put_raise(out: &mut Vec<u8>, time: u64) {
    put(out, RAISE, NO_PARTICIPANTS, TxnRange { first: time, ..NO_RANGE }, &[]);
}

pub fn put_forget(out: &mut Vec<u8>, position: u64) {
    put(out, FORGET, NO_PARTICIPANTS, TxnRange { first: position, ..NO_RANGE }, &[]);
}
