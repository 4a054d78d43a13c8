//! The format on disk: names, blocks and record headers. All integers are little-endian.
//!
//! ```text
//! identity          one block: the owner of this directory; written last when it is formatted
//! mark              the sync point: the last group known to be on disk, and where it ends (W1);
//!                   two slots, 4 KiB apart, see `sync_point.rs`
//! wal-00000001.seg  a block, then records of 56 bytes of header and the payload, padded to 8, then
//!                   zeros
//! *.new             unfinished files, removed or begun again at the next start; but
//!                   wal-00000000.seg.new has the second copies of `identity` and `mark`
//! ```
//!
//! Every segment except the last one in use ends with an *End* record, for which space is always
//! reserved. A group is therefore a gapless chain of valid records, over any number of segments,
//! that ends with the record flagged [`LAST`]. No record can be missing from the middle unnoticed.
//!
//! # Layouts
//!
//! Fields have no gaps between them, and checksums are CRC-32C. Zeros fill a block to 4096 bytes.
//!
//! ```text
//! block    magic "SPBwal\r\n", version u32, CRC of the rest of the block u32, cluster id u128,
//!          incarnation u128, accounts u64, initial balance u64, segment bytes u64,
//!          segment u32 (0 in `identity`), original clusters u16, servers per cluster u16,
//!          server u16, origin u16 (0 founder, 1 replacement, 2 provisional),
//!          shard u16 (0 if the number of the server gives it)
//!
//! record    0  CRC of the other 52 bytes of the header u32
//!           4  payload length u32
//!           8  kind u8: 1 promise, 2 accept, 3 learn, 4 decided, 5 end, 6 history, 7 vouch
//!           9  flags u8: 1 for the last record of a group
//!          10  server of the ballot u16
//!          12  segment u32
//!          16  group u64, one more than the previous group
//!          24  slot u64
//!          32  round of the ballot u64
//!          40  the promise in force: round u64, server u16
//!          50  distance from the decided slot to this one u16, or 65535 if not stated
//!          52  CRC of the payload u32
//!          56  payload
//! ```

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::DirectoryIdentity;
use crate::base::config::Topology;
use crate::base::hash::crc32c;
use crate::base::types::ShardId;
use crate::base::types::{Ballot, NodeId, Origin, Slot, named_enum};

/// The version of all files that this release writes. Version 8 has the layout of version 7, but
/// its logs and snapshots may contain entries and parts that a reader of version 7 does not know.
pub(super) const VERSION: u32 = 8;
/// The oldest version that this release reads.
pub(super) const OLDEST_VERSION: u32 = 7;

/// Whether this release reads a version. A directory may contain files of several versions. Its
/// identity has the newest one, so that a reader of an older version refuses the whole directory.
fn is_readable(version: u32) -> bool {
    (OLDEST_VERSION..=VERSION).contains(&version)
}

/// Returns the readable version that differs from `found` in the fewest bits, and the number of
/// these bits.
pub(super) fn nearest_version(found: u32) -> (u32, u32) {
    let versions = (OLDEST_VERSION..=VERSION).map(|version| ((found ^ version).count_ones(), version));
    let (wrong_bits, version) = versions.min().expect("there is at least one");
    (version, wrong_bits)
}

/// Size of a segment's header and of the identity file.
pub(super) const BLOCK: u64 = 4096;
/// Size of a record's header.
pub(super) const HEADER: u64 = size_of::<RecordHeader>() as u64;
pub(super) const IDENTITY: &str = "identity";
/// The file that exists while a directory is being formatted. The last step renames it to
/// [`IDENTITY`].
pub(super) const IDENTITY_NEW: &str = "identity.new";

const MAGIC: [u8; 8] = *b"SPBwal\r\n";

pub(super) fn segment_name(number: u32) -> String {
    format!("wal-{number:08}.seg")
}

pub(super) fn segment_name_new(number: u32) -> String {
    format!("wal-{number:08}.seg.new")
}

/// Returns the number in a segment's name, which must have exactly the form of [`segment_name`].
pub(super) fn segment_number(name: &str) -> Option<u32> {
    let number = name.strip_prefix("wal-")?.strip_suffix(".seg")?.parse().ok()?;
    (segment_name(number) == name).then_some(number)
}

/// A position in the log: a segment, and an offset in its file. Positions are ordered like the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Position {
    pub segment: u32,
    pub offset: u64,
}

impl Position {
    /// Returns the position of a segment's first record.
    pub(crate) fn start_of(segment: u32) -> Position {
        Position { segment, offset: BLOCK }
    }

    /// Packs the position into eight bytes for the index. No record begins at offset 0, so 0 stands
    /// for no position.
    pub(crate) fn pack(self) -> u64 {
        u64::from(self.segment) << 32 | self.offset
    }

    pub(crate) fn unpack(packed: u64) -> Option<Position> {
        (packed != 0).then_some(Position { segment: (packed >> 32) as u32, offset: packed & 0xffff_ffff })
    }
}

/// The header in the block of a segment and of the identity file.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy)]
#[repr(C)]
struct BlockHeader {
    cluster_id: U128,
    incarnation: U128,
    accounts: U64,
    initial_balance: U64,
    segment_bytes: U64,
    /// 0 in the identity file.
    segment: U32,
    clusters: U16,
    servers_per_cluster: U16,
    server: U16,
    /// An [`Origin`]: 0 for a founder, 1 for a replacement, 2 for a provisional disk.
    origin: U16,
    /// 0 if the number of the server gives its shard.
    shard: U16,
}

/// Offset of the checksummed part of a block. That part follows the magic number, version and
/// checksum, and includes the zeros after the header.
const BLOCK_CHECKED: usize = 16;

/// The reflected polynomial of CRC-32C.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Repairs a single flipped bit in `checked`, whose checksum should be `stored`. Returns false if
/// the difference is larger than one bit.
///
/// CRC-32C detects every difference of fewer than four bits (Koopman, "32-bit cyclic redundancy
/// codes for internet applications", 2002), so only one bit can explain the mismatch.
pub(super) fn repair_bit(checked: &mut [u8], stored: u32) -> bool {
    let wrong = stored ^ crc32c::crc32c(checked);
    if wrong.count_ones() <= 1 {
        // Nothing is wrong, or the flipped bit is in the checksum itself.
        return true;
    }
    // The effect of a flipped bit on the checksum depends only on its position. `effects` has the
    // effects for the eight bits of one byte, beginning with the last byte.
    let through_a_byte =
        |effect: u32| (0..8).fold(effect, |crc, _| crc >> 1 ^ if crc & 1 == 1 { POLYNOMIAL } else { 0 });
    let mut effects: [u32; 8] = std::array::from_fn(|bit| through_a_byte(1 << bit));
    for byte in checked.iter_mut().rev() {
        if let Some(bit) = effects.iter().position(|effect| *effect == wrong) {
            *byte ^= 1 << bit;
            return true;
        }
        effects = effects.map(through_a_byte);
    }
    false
}

/// The content of the block that makes up the identity file and begins each segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BlockContent {
    pub identity: DirectoryIdentity,
    pub segment: u32,
    pub segment_bytes: u64,
}

/// The reason why a file does not begin with a valid block.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileBlockError {
    #[error("not a file of this program: wrong first bytes")]
    Magic,
    #[error("written in format version {0}, but this release writes version {VERSION}")]
    Version(u32),
    #[error("bad checksum of the file header")]
    Checksum,
}

/// Returns a block that consists of `magic`, the current version, a checksum, and `header`.
pub(super) fn seal_block(magic: [u8; 8], header: &[u8]) -> Vec<u8> {
    let mut checked = header.to_vec();
    checked.resize(BLOCK as usize - BLOCK_CHECKED, 0);
    [&magic[..], &VERSION.to_le_bytes(), &crc32c::crc32c(&checked).to_le_bytes(), &checked].concat()
}

/// Verifies a block that [`seal_block`] made, and returns its header. The version is checked before
/// the checksum, because other versions may store the checksum elsewhere.
pub(super) fn open_block<H: FromBytes>(magic: [u8; 8], block: &[u8]) -> Result<H, FileBlockError> {
    let rest = block.strip_prefix(&magic).ok_or(FileBlockError::Magic)?;
    let ([version, crc], checked) = <[U32; 2]>::read_from_prefix(rest).map_err(|_| FileBlockError::Magic)?;
    match H::read_from_prefix(checked) {
        Err(_) => Err(FileBlockError::Magic),
        _ if !is_readable(version.get()) => Err(FileBlockError::Version(version.get())),
        _ if crc.get() != crc32c::crc32c(checked) => Err(FileBlockError::Checksum),
        Ok((header, _)) => Ok(header),
    }
}

impl BlockContent {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let DirectoryIdentity { cluster_id, topology, server, shard, incarnation, origin } = self.identity;
        let stored_shard = if shard == topology.roster().shard_of(server) { 0 } else { shard.0 };
        let origin: u16 = match origin {
            Origin::Founder => 0,
            Origin::Replacement => 1,
            Origin::Provisional => 2,
        };
        let header = BlockHeader {
            cluster_id: cluster_id.into(),
            incarnation: incarnation.into(),
            accounts: topology.accounts.into(),
            initial_balance: topology.initial_balance.into(),
            segment_bytes: self.segment_bytes.into(),
            segment: self.segment.into(),
            clusters: topology.clusters.into(),
            servers_per_cluster: topology.servers_per_cluster.into(),
            server: server.0.into(),
            origin: origin.into(),
            shard: stored_shard.into(),
        };
        seal_block(MAGIC, header.as_bytes())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<BlockContent, FileBlockError> {
        let h: BlockHeader = open_block(MAGIC, bytes)?;
        let topology = Topology {
            clusters: h.clusters.get(),
            servers_per_cluster: h.servers_per_cluster.get(),
            accounts: h.accounts.get(),
            initial_balance: h.initial_balance.get(),
        };
        let server = NodeId(h.server.get());
        let shard = match h.shard.get() {
            0 if server.0 == 0 || topology.servers_per_cluster == 0 => return Err(FileBlockError::Magic),
            0 => topology.roster().shard_of(server),
            stored => ShardId(stored),
        };
        let identity = DirectoryIdentity {
            cluster_id: h.cluster_id.get(),
            topology,
            server,
            shard,
            incarnation: h.incarnation.get(),
            origin: match h.origin.get() {
                0 => Origin::Founder,
                2 => Origin::Provisional,
                _ => Origin::Replacement,
            },
        };
        Ok(BlockContent { identity, segment: h.segment.get(), segment_bytes: h.segment_bytes.get() })
    }

    /// Decodes a block after repairing a single flipped bit (W2).
    pub(crate) fn decode_repaired(bytes: &[u8]) -> Option<BlockContent> {
        let mut bytes = bytes.to_vec();
        let (start, checked) = bytes.split_at_mut_checked(BLOCK_CHECKED)?;
        let stored = u32::from_le_bytes(start[12..].try_into().ok()?);
        let found = u32::from_le_bytes(start[8..12].try_into().ok()?);
        let mut expected = [0; 12];
        expected[..8].copy_from_slice(&MAGIC);
        expected[8..].copy_from_slice(&nearest_version(found).0.to_le_bytes());
        let wrong: u32 =
            start.iter().zip(expected).map(|(found, expected)| (found ^ expected).count_ones()).sum();
        let is_repaired = match wrong {
            0 => repair_bit(checked, stored),
            1 => stored == crc32c::crc32c(checked),
            _ => false,
        };
        start[..12].copy_from_slice(&expected);
        let sum = crc32c::crc32c(checked);
        start[12..].copy_from_slice(&sum.to_le_bytes());
        if is_repaired { BlockContent::decode(&bytes).ok() } else { None }
    }
}

named_enum! {
    /// The kind of a record: one of the kinds of [`crate::base::types::Record`], or *End*.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    #[repr(u8)]
    pub(super) enum RecordKind {
        Promise = 1 => "promise",
        Accept = 2 => "accept",
        Learn = 3 => "learn",
        Decided = 4 => "decided",
        /// The last record of a segment. The group continues at the start of the next segment.
        End = 5 => "end",
        /// A list of the transactions that a range of slots committed. The record's slot is the
        /// last of the range. The fields of its ballot hold the first slot, and the number of parts
        /// that follow.
        History = 6 => "history",
        /// Earlier votes for slots above this record's slot no longer matter, including lost ones.
        Vouch = 7 => "vouch",
    }
}

impl RecordKind {
    pub(crate) fn from_code(code: u8) -> Option<RecordKind> {
        RecordKind::ALL.into_iter().find(|kind| *kind as u8 == code)
    }

    /// Whether the record holds the value of a slot.
    pub(crate) fn has_value(self) -> bool {
        matches!(self, RecordKind::Accept | RecordKind::Learn)
    }
}

/// Flag of the last record of a group.
pub(super) const LAST: u8 = 1;
/// The value of `decided_lag` in a record that does not state the decided slot.
const LAG_UNSTATED: u16 = u16::MAX;

/// Header of a record. Its checksum covers the other 52 bytes. Zeros are not a valid header.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct RecordHeader {
    pub header_crc: U32,
    pub payload_len: U32,
    pub kind: u8,
    pub flags: u8,
    pub ballot_server: U16,
    pub segment: U32,
    pub group: U64,
    pub slot: U64,
    pub ballot_round: U64,
    /// The promise in force after this record (W2).
    pub promise_round: U64,
    pub promise_server: U16,
    /// The distance of the decided slot below this record's slot. Recovery derives the decided slot
    /// from it.
    pub decided_lag: U16,
    pub payload_crc: U32,
}

const _: () = assert!(size_of::<RecordHeader>() == 56);

impl RecordHeader {
    fn checksum(&self) -> u32 {
        crc32c::crc32c(&self.as_bytes()[4..])
    }

    pub(crate) fn seal(&mut self) {
        self.header_crc = self.checksum().into();
    }

    pub(crate) fn ballot(&self) -> Ballot {
        Ballot { round: self.ballot_round.get(), server: self.ballot_server.get() }
    }

    pub(crate) fn promise(&self) -> Ballot {
        Ballot { round: self.promise_round.get(), server: self.promise_server.get() }
    }

    pub(crate) fn is_last(&self) -> bool {
        self.flags & LAST != 0
    }

    pub(crate) fn decided(&self) -> Option<Slot> {
        let lag = self.decided_lag.get();
        (lag != LAG_UNSTATED).then(|| Slot(self.slot.get().saturating_sub(u64::from(lag))))
    }

    pub(crate) fn lag(slot: Slot, decided: Slot) -> u16 {
        let lag = slot.0.checked_sub(decided.0).and_then(|lag| u16::try_from(lag).ok());
        lag.unwrap_or(LAG_UNSTATED)
    }

    /// Size of the record in the log: header, payload and padding.
    pub(crate) fn record_bytes(&self) -> u64 {
        record_bytes(self.payload_len.get() as usize)
    }

    /// Decodes a header, which must have a valid checksum and a known kind.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(RecordHeader, RecordKind), RecordDefect> {
        let (header, _) = RecordHeader::read_from_prefix(bytes).map_err(|_| RecordDefect::Header)?;
        if header.as_bytes().iter().all(|b| *b == 0) {
            return Err(RecordDefect::Zeros);
        }
        // Checking the kind first avoids most checksums when a torn tail is searched for headers.
        let kind = RecordKind::from_code(header.kind).ok_or(RecordDefect::Header)?;
        if header.flags & !LAST != 0 || header.header_crc.get() != header.checksum() {
            return Err(RecordDefect::Header);
        }
        Ok((header, kind))
    }

    /// Decodes a header after repairing a single flipped bit (W2).
    pub(crate) fn decode_repaired(bytes: &[u8]) -> Option<(RecordHeader, RecordKind)> {
        let (mut header, _) = RecordHeader::read_from_prefix(bytes).ok()?;
        let stored = header.header_crc.get();
        if !repair_bit(&mut header.as_mut_bytes()[4..], stored) {
            return None;
        }
        header.seal();
        RecordHeader::decode(header.as_bytes()).ok()
    }
}

/// The reason why there is no valid record at a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecordDefect {
    Zeros,
    Header,
    Length,
    Payload,
}

impl RecordDefect {
    pub(crate) fn text(self) -> &'static str {
        match self {
            RecordDefect::Zeros => "zeros where a record should be",
            RecordDefect::Header => "bad checksum of a record header",
            RecordDefect::Length => "record runs beyond its segment",
            RecordDefect::Payload => "bad checksum of a payload",
        }
    }
}

pub(super) fn record_bytes(payload: usize) -> u64 {
    HEADER + payload.next_multiple_of(8) as u64
}

/// Returns the index of the first byte that is not zero.
///
/// Most of a segment is usually zeros, and comparing whole blocks is many times faster than a loop
/// over their bytes.
pub(super) fn first_nonzero(bytes: &[u8]) -> Option<usize> {
    static ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
    let start = bytes.chunks(ZEROS.len()).position(|block| *block != ZEROS[..block.len()])? * ZEROS.len();
    bytes[start..].iter().position(|byte| *byte != 0).map(|at| start + at)
}

/// Decodes and verifies the record at `offset` in `image`, the content of a segment.
pub(super) fn record_at(image: &[u8], offset: u64) -> Result<(RecordHeader, RecordKind), RecordDefect> {
    let bytes = usize::try_from(offset).ok().and_then(|at| image.get(at..)).ok_or(RecordDefect::Length)?;
    let (header, kind) = RecordHeader::decode(bytes)?;
    check_payload(bytes, &header)?;
    Ok((header, kind))
}

/// Checks the payload that follows a record's header.
pub(super) fn check_payload(bytes: &[u8], header: &RecordHeader) -> Result<(), RecordDefect> {
    let len = header.payload_len.get() as usize;
    let payload = bytes.get(HEADER as usize..header.record_bytes() as usize).ok_or(RecordDefect::Length)?;
    let (payload, padding) = payload.split_at(len);
    let good = header.payload_crc.get() == crc32c::crc32c(payload) && padding.iter().all(|b| *b == 0);
    if good { Ok(()) } else { Err(RecordDefect::Payload) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_bit_is_found_and_two_are_not() {
        let good: Vec<u8> = (0..100).collect();
        let sum = crc32c::crc32c(&good);
        for bit in 0..800 {
            let mut bytes = good.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let mut twice = bytes.clone();
            assert!(repair_bit(&mut bytes, sum) && bytes == good, "bit {bit}");
            let other = (bit * 7 + 13) % 800;
            twice[other / 8] ^= 1 << (other % 8);
            assert!(bit == other || !repair_bit(&mut twice, sum), "bits {bit} and {other}");
        }
        for bit in 0..32 {
            let mut bytes = good.clone();
            assert!(repair_bit(&mut bytes, sum ^ 1 << bit) && bytes == good);
        }
    }

    /// The protocol relies on this limit when space is short.
    #[test]
    fn a_record_is_no_longer_than_the_core_assumes() {
        for len in 0..100 {
            assert!(record_bytes(len) <= len as u64 + crate::base::config::limits::RECORD_BYTES);
        }
    }

    #[test]
    fn the_first_byte_that_is_not_zero_is_found_in_any_block() {
        let mut bytes = vec![0; 2 * BLOCK as usize + 9];
        assert_eq!((first_nonzero(&[]), first_nonzero(&bytes)), (None, None));
        for at in [8200, 8192, 8191, 4096, 4095, 0] {
            bytes[at] = 1;
            assert_eq!(first_nonzero(&bytes), Some(at));
        }
    }
}
