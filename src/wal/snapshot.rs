//! Snapshots on disk: a shard's state at one slot, and the position from which the log continues.
//!
//! ```text
//! block     owner, slot, digest, position in the log, the promise in force; with its own checksum
//! pieces    CRC-32C u32, length u32, bytes; each at a fixed offset
//! ```
//!
//! A snapshot is written piece by piece under a temporary name, and gets its final name once it is
//! durable. An incomplete snapshot is therefore damage, never the result of a crash (W2). The disk
//! keeps two snapshots, and the log from the older one on. If the newer one is damaged, the older
//! one and the log give the same state.
//!
//! The block has these fields, and then zeros up to 4096 bytes:
//!
//! ```text
//! magic "SPBsnap\n", version u32, CRC of the rest of the block u32, cluster id u128,
//! incarnation u128, slot u64, digest u64, bytes of the state u64,
//! where the log continues (offset u64, group u64, high-water slot u64), round of the promise u64,
//! bytes of a piece u32, segment where the log continues u32, server of the promise u16,
//! server u16, 1 if a peer sent the snapshot u16
//! ```

use std::fmt::Debug;
use std::io;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::disk::{Disk, DiskFile};
use super::format::{BLOCK, Position, open_block, seal_block};
use super::recover::damaged_file;
use super::retention::remove_if_present;
use super::writer::{fatal_error, io_error, sync};
use super::{DirectoryIdentity, StorageError};
use crate::base::hash::crc32c;
use crate::base::types::{Ballot, Slot, SnapshotInfo};

/// Maximum number of bytes between two syncs of a snapshot.
const SYNC_EVERY: u64 = 1024 * 1024;

const MAGIC: [u8; 8] = *b"SPBsnap\n";
const PREFIX: &str = "snapshot-";
const SUFFIX: &str = ".snap";
/// Size of the checksum and length before each piece.
const PIECE_HEADER: u64 = 8;
/// Maximum size of a piece. It protects the memory of the reader.
const MAX_PIECE: u32 = 16 * 1024 * 1024;

/// The source of a snapshot that is being written: a state that is divided into pieces.
pub trait Pieces: Debug + Send {
    fn info(&self) -> SnapshotInfo;
    /// Returns the `n`-th piece, counted from 0, with the length of [`SnapshotInfo::piece`]. The
    /// pieces are requested in order.
    ///
    /// # Errors
    ///
    /// Fails if the state does not match its digest (P4). The server must then stop.
    fn piece(&mut self, n: u64) -> io::Result<Vec<u8>>;
}

pub(super) fn name(slot: Slot) -> String {
    format!("{PREFIX}{:016}{SUFFIX}", slot.0)
}

fn name_new(slot: Slot) -> String {
    format!("{}.new", name(slot))
}

/// Returns the slot in a snapshot's name, which must have exactly the form of [`name`].
pub(super) fn slot_of(file: &str) -> Option<Slot> {
    let slot = Slot(file.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()?);
    (name(slot) == file).then_some(slot)
}

/// Returns the slot of the newest snapshot in a directory, intact or not, or 0 if there is none.
///
/// # Errors
///
/// Fails if the directory cannot be listed.
pub(crate) fn newest_snapshot<D: Disk>(disk: &D) -> Result<Slot, StorageError> {
    let names = disk.list().map_err(io_error(".", "list the directory"))?;
    Ok(names.iter().filter_map(|name| slot_of(name)).max().unwrap_or_default())
}

pub(super) fn is_leftover(file: &str) -> bool {
    file.strip_suffix(".new").is_some_and(|name| slot_of(name).is_some())
}

/// A position from which recovery can follow the log. One group ends there and the next begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecoveryStart {
    /// The group that ends at this position.
    pub group: u64,
    pub at: Position,
    /// See [`super::contents::LogContents::high_water`].
    pub high_water: Slot,
}

/// The metadata of a snapshot, as the block at the start of its file stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Snapshot {
    pub info: SnapshotInfo,
    /// The log from this position on holds every vote for a slot above the snapshot's.
    pub start: RecoveryStart,
    /// The promise in force when the snapshot was finished.
    pub promised: Ballot,
    /// Whether another server sent the snapshot. Older snapshots and the log do not lead up to it.
    pub is_received: bool,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy)]
#[repr(C)]
struct SnapshotHeader {
    cluster_id: U128,
    incarnation: U128,
    slot: U64,
    digest: U64,
    bytes: U64,
    start_offset: U64,
    start_group: U64,
    start_high_water: U64,
    promise_round: U64,
    piece_bytes: U32,
    start_segment: U32,
    promise_server: U16,
    server: U16,
    /// 1 if another server sent the snapshot, otherwise 0.
    is_received: U16,
}

impl Snapshot {
    fn encode(&self, identity: &DirectoryIdentity) -> Vec<u8> {
        let header = SnapshotHeader {
            cluster_id: identity.cluster_id.into(),
            incarnation: identity.incarnation.into(),
            slot: self.info.slot.0.into(),
            digest: self.info.digest.into(),
            bytes: self.info.bytes.into(),
            start_offset: self.start.at.offset.into(),
            start_group: self.start.group.into(),
            start_high_water: self.start.high_water.0.into(),
            promise_round: self.promised.round.into(),
            piece_bytes: self.info.piece_bytes.into(),
            start_segment: self.start.at.segment.into(),
            promise_server: self.promised.server.into(),
            server: identity.server.0.into(),
            is_received: u16::from(self.is_received).into(),
        };
        seal_block(MAGIC, header.as_bytes())
    }

    fn decode(block: &[u8], slot: Slot, identity: &DirectoryIdentity) -> Result<Snapshot, StorageError> {
        let damaged = |what: &dyn ToString| damaged_file(&name(slot), 0, what.to_string());
        let h: SnapshotHeader = open_block(MAGIC, block).map_err(|e| damaged(&e))?;
        let owner = (h.cluster_id.get(), h.incarnation.get(), h.server.get());
        if owner != (identity.cluster_id, identity.incarnation, identity.server.0) || h.slot.get() != slot.0 {
            return Err(damaged(&"header of another directory or slot"));
        }
        let piece_bytes = h.piece_bytes.get();
        if piece_bytes == 0 || piece_bytes > MAX_PIECE || !piece_bytes.is_multiple_of(8) {
            return Err(damaged(&format!("impossible pieces of {piece_bytes} bytes")));
        }
        let info = SnapshotInfo { slot, digest: h.digest.get(), bytes: h.bytes.get(), piece_bytes };
        let at = Position { segment: h.start_segment.get(), offset: h.start_offset.get() };
        let promised = Ballot { round: h.promise_round.get(), server: h.promise_server.get() };
        Ok(Snapshot {
            info,
            start: RecoveryStart {
                group: h.start_group.get(),
                at,
                high_water: Slot(h.start_high_water.get()),
            },
            promised,
            is_received: h.is_received.get() != 0,
        })
    }

    /// Whether the first and the last piece have headers (W5). A file that was emptied while it was
    /// written has zeros at its start, and an interrupted copy at its end.
    pub(super) fn has_outer_pieces(&self, file: &impl DiskFile) -> bool {
        [0, self.info.pieces().saturating_sub(1)].into_iter().all(|n| {
            let mut header = [0; PIECE_HEADER as usize];
            file.read_at(&mut header, self.piece_offset(n)).is_ok() && header.iter().any(|byte| *byte != 0)
        })
    }

    fn piece_offset(&self, n: u64) -> u64 {
        BLOCK + n * (PIECE_HEADER + u64::from(self.info.piece_bytes))
    }

    /// Reads the `n`-th piece and verifies its checksum.
    ///
    /// # Errors
    ///
    /// An `InvalidData` error has the file and the position of the damage. All other errors come
    /// from the operating system.
    pub(crate) fn read_piece<D: Disk>(&self, disk: &D, n: u64) -> io::Result<Vec<u8>> {
        let file = disk.open(&name(self.info.slot))?;
        self.read_piece_of(&file, n)
    }

    /// Returns an error for each damaged piece.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened.
    pub(crate) fn damaged_pieces<D: Disk>(&self, disk: &D) -> Result<Vec<StorageError>, StorageError> {
        let name = name(self.info.slot);
        let file = disk.open(&name).map_err(io_error(&name, "open"))?;
        Ok((0..self.info.pieces()).filter_map(|n| self.damage_of(&file, n)).collect())
    }

    fn damage_of<F: DiskFile>(&self, file: &F, n: u64) -> Option<StorageError> {
        let file_name = name(self.info.slot);
        let e = self.read_piece_of(file, n).err()?;
        Some(match e.kind() {
            io::ErrorKind::InvalidData => {
                damaged_file(&file_name, self.piece_offset(n), format!("bad checksum of piece {n}"))
            }
            _ => io_error(&file_name, "read")(e),
        })
    }

    fn read_piece_of<F: DiskFile>(&self, file: &F, n: u64) -> io::Result<Vec<u8>> {
        let (_, len) = self.info.piece(n);
        let at = self.piece_offset(n);
        let mut bytes = vec![0; PIECE_HEADER as usize + len];
        file.read_at(&mut bytes, at)?;
        let (header, piece) = bytes.split_at(PIECE_HEADER as usize);
        let field = |i: usize| u32::from_le_bytes([header[i], header[i + 1], header[i + 2], header[i + 3]]);
        if field(0) != crc32c::crc32c(piece) || field(4) as usize != len {
            let file = name(self.info.slot);
            let text = format!("{file} at offset {at}: damaged: bad checksum of piece {n}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        bytes.drain(..PIECE_HEADER as usize);
        Ok(bytes)
    }
}

/// Opens a snapshot and verifies its block and length. Also verifies all pieces if `verify_pieces`
/// is set.
///
/// # Errors
///
/// Fails if the file is damaged, or the operating system reported an error.
pub(super) fn open<D: Disk>(
    disk: &D,
    slot: Slot,
    identity: &DirectoryIdentity,
    verify_pieces: bool,
) -> Result<Snapshot, StorageError> {
    let name = name(slot);
    let file = disk.open(&name).map_err(io_error(&name, "open"))?;
    let len = file.len().map_err(io_error(&name, "read"))?;
    if len < BLOCK {
        return Err(damaged_file(&name, len, "file is too short"));
    }
    let mut block = vec![0; BLOCK as usize];
    file.read_at(&mut block, 0).map_err(io_error(&name, "read"))?;
    let snapshot = Snapshot::decode(&block, slot, identity)?;
    let pieces = snapshot.info.pieces().saturating_mul(PIECE_HEADER);
    let expected = BLOCK.saturating_add(pieces).saturating_add(snapshot.info.bytes);
    if len != expected {
        return Err(damaged_file(
            &name,
            len.min(expected),
            format!("{len} bytes long instead of {expected}"),
        ));
    }
    let verified = if verify_pieces { snapshot.info.pieces() } else { 0 };
    match (0..verified).find_map(|n| snapshot.damage_of(&file, n)) {
        Some(damage) => Err(damage),
        None => Ok(snapshot),
    }
}

/// A snapshot that is being written.
#[derive(Debug)]
pub(super) struct SnapshotWriter<F> {
    source: Box<dyn Pieces>,
    start: RecoveryStart,
    /// Number of the next piece.
    next: u64,
    unsynced: u64,
    file: Option<F>,
    /// See [`Snapshot::is_received`].
    is_received: bool,
}

impl<F: DiskFile> SnapshotWriter<F> {
    pub(crate) fn new(source: Box<dyn Pieces>, start: RecoveryStart, is_received: bool) -> SnapshotWriter<F> {
        SnapshotWriter { source, start, next: 0, unsynced: 0, file: None, is_received }
    }

    pub(crate) fn slot(&self) -> Slot {
        self.source.info().slot
    }

    /// Does one step of the work. Returns the snapshot once it is durable under its final name.
    /// `promised` is the current promise in the log.
    pub(crate) fn step<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        identity: &DirectoryIdentity,
        promised: Ballot,
    ) -> io::Result<Option<Snapshot>> {
        let SnapshotWriter { start, is_received, .. } = *self;
        let snapshot = Snapshot { info: self.source.info(), start, promised, is_received };
        let name = name(snapshot.info.slot);
        let name_new = name_new(snapshot.info.slot);
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(disk.create(&name_new)?),
        };
        if self.next < snapshot.info.pieces() {
            let piece = self.source.piece(self.next)?;
            let header = [crc32c::crc32c(&piece), piece.len() as u32].map(U32::new);
            let bytes = [header.as_bytes(), &piece].concat();
            // A direct write would block the event loop.
            file.write_at(&bytes, snapshot.piece_offset(self.next))?;
            file.begin_writeback(snapshot.piece_offset(self.next), bytes.len() as u64);
            self.next += 1;
            self.unsynced += bytes.len() as u64;
            // Regular syncs limit the work of the last sync, and thus the stall that it causes.
            if self.unsynced >= SYNC_EVERY {
                sync(file)?;
                self.unsynced = 0;
            }
            return Ok(None);
        }
        file.write_at(&snapshot.encode(identity), 0)?;
        sync(file)?;

        // W8: the file is closed before its rename.
        self.file = None;
        if let Err(e) = disk.rename(&name_new, &name) {
            return remove_if_present(disk, &name_new).and(Err(e));
        }
        disk.sync_dir().map_err(fatal_error)?;
        Ok(Some(snapshot))
    }

    /// Cancels the snapshot and removes its unfinished file.
    pub(crate) fn abandon<D: Disk<File = F>>(self, disk: &D) -> io::Result<()> {
        if self.file.is_some() { remove_if_present(disk, &name_new(self.slot())) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::{NodeId, Origin};
    use crate::wal::memdisk::MemDisk;

    #[derive(Debug)]
    struct ThreePieces;

    impl Pieces for ThreePieces {
        fn info(&self) -> SnapshotInfo {
            SnapshotInfo { slot: Slot(7), digest: 0, bytes: 24, piece_bytes: 8 }
        }

        fn piece(&mut self, _: u64) -> io::Result<Vec<u8>> {
            Ok(vec![1; 8])
        }
    }

    #[test]
    fn the_census_notices_a_snapshot_that_was_emptied_while_it_was_written() {
        let topology = Topology::default();
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology,
            server: NodeId(1),
            shard: topology.roster().shard_of(NodeId(1)),
            incarnation: 1,
            origin: Origin::Founder,
        };
        let start =
            RecoveryStart { group: 0, at: Position { segment: 1, offset: 0 }, high_water: Slot::ZERO };

        for emptied_after in [None, Some(0), Some(1), Some(2)] {
            let disk = MemDisk::new();
            let mut writer = SnapshotWriter::new(Box::new(ThreePieces), start, false);
            let written = (0..).find_map(|step| {
                let written = writer.step(&disk, &identity, Ballot::ZERO).expect("a sound disk");
                if emptied_after == Some(step) {
                    disk.overwrite(&name_new(Slot(7)), Vec::new());
                }
                written
            });

            let file = disk.open(&name(Slot(7))).expect("a snapshot");
            let is_intact = written.expect("an end").has_outer_pieces(&file);
            assert_eq!(is_intact, emptied_after.is_none(), "W5: {emptied_after:?}");
        }
    }
}
