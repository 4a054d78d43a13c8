//! The sync point: the last group of records that is known to be on disk, and the position at which
//! it ends (W1).
//!
//! The file of the sync point is called `mark`. It has two *slots* (areas of the file, not Paxos
//! slots) that are written alternately, so a failed write leaves the previous sync point. Both
//! slots also exist in [`SPARE`](super::metadata_copies::SPARE). Both files are written after each
//! sync, so a bad sector in one of them loses nothing.
//!
//! The slots are 4096 bytes apart, and the group number modulo 2 selects one:
//!
//! ```text
//! slot   CRC of the rest u32, segment u32, offset u64, group u64, promise (round u64, server u16),
//!        incarnation u128, Paxos slot of the last snapshot received from a peer u64 (0: none),
//!        last group when that snapshot was found to be lost u64 (0: not lost)
//! ```

use std::io;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::disk::{Disk, DiskFile};
use super::format::{BLOCK, BlockContent, Position, repair_bit};
use super::metadata_copies::{self, SPARE};
use super::recover::damaged_file;
use super::scan::{UnreadableRange, read_sectors};
use super::writer::{io_error, is_full};
use super::{FileFault, StorageError};
use crate::base::hash::crc32c;
use crate::base::types::{Ballot, Slot};

pub(super) const SYNC_POINT: &str = "mark";
/// The distance between the two slots of the file. It is one page, so no disk writes both slots at
/// once.
pub(super) const SLOT_BYTES: u64 = 4096;
pub(super) const BOTH_SLOTS: u64 = 2 * SLOT_BYTES;

/// The last group that is on disk, and where it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SyncPoint {
    pub group: u64,
    pub end: Position,
    pub promised: Ballot,
    pub jump: Jump,
}

/// The point at which the server skipped to a snapshot that another server sent. The log alone may
/// not lead up to the snapshot's `slot`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(super) struct Jump {
    pub slot: Slot,
    /// The last group at the time when the snapshot was found to be lost (W2), or 0. The log after
    /// that group does not depend on the snapshot.
    pub lost_at_group: u64,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy)]
#[repr(C)]
struct SyncPointBytes {
    crc: U32,
    segment: U32,
    offset: U64,
    group: U64,
    promise_round: U64,
    promise_server: U16,
    /// Ties the sync point to this formatting of the directory.
    incarnation: U128,
    jump_slot: U64,
    lost_at_group: U64,
}

impl SyncPoint {
    /// Returns the encoded sync point and its offset in the file. It lies within one sector, which
    /// the disk writes completely or not at all. The slots alternate, so even an unreadable sector
    /// leaves the previous sync point.
    pub(crate) fn encode(&self, incarnation: u128) -> (Vec<u8>, u64) {
        let mut bytes = SyncPointBytes {
            crc: 0.into(),
            segment: self.end.segment.into(),
            offset: self.end.offset.into(),
            group: self.group.into(),
            promise_round: self.promised.round.into(),
            promise_server: self.promised.server.into(),
            incarnation: incarnation.into(),
            jump_slot: self.jump.slot.0.into(),
            lost_at_group: self.jump.lost_at_group.into(),
        };
        bytes.crc = crc32c::crc32c(&bytes.as_bytes()[4..]).into();
        (bytes.as_bytes().to_vec(), self.group % 2 * SLOT_BYTES)
    }

    /// Returns the content of a whole slot.
    pub(crate) fn whole_slot(&self, incarnation: u128) -> Vec<u8> {
        let (mut bytes, _) = self.encode(incarnation);
        bytes.resize(SLOT_BYTES as usize, 0);
        bytes
    }

    fn decode(bytes: &SyncPointBytes) -> SyncPoint {
        SyncPoint {
            group: bytes.group.get(),
            end: Position { segment: bytes.segment.get(), offset: bytes.offset.get() },
            promised: Ballot { round: bytes.promise_round.get(), server: bytes.promise_server.get() },
            jump: Jump { slot: Slot(bytes.jump_slot.get()), lost_at_group: bytes.lost_at_group.get() },
        }
    }
}

/// Content of one of the four slots in the two files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SlotContent {
    /// The slot was never written, or a power failure prevented the write.
    Nothing,
    SyncPoint(SyncPoint),
    Lost,
}

/// Decodes a slot of the file. Also returns a description of the fault in the slot, if it has one.
///
/// # Errors
///
/// Fails if the slot belongs to another directory.
fn decode_slot(bytes: &[u8], incarnation: u128) -> Result<(SlotContent, Option<&'static str>), &'static str> {
    let bad = (SlotContent::Lost, Some("bad checksum of a sync point"));
    let Ok((mut sync_point, _)) = SyncPointBytes::read_from_prefix(bytes) else { return Ok(bad) };
    if sync_point.as_bytes().iter().all(|byte| *byte == 0) {
        return Ok((SlotContent::Nothing, None));
    }
    let stored = sync_point.crc.get();
    let is_intact = stored == crc32c::crc32c(&sync_point.as_bytes()[4..]);
    if !is_intact && !repair_bit(&mut sync_point.as_mut_bytes()[4..], stored) {
        return Ok(bad);
    }
    let wrong = (!is_intact).then_some("one bit of a sync point is wrong");
    match (sync_point.incarnation.get() == incarnation, is_intact) {
        (true, _) => Ok((SlotContent::SyncPoint(SyncPoint::decode(&sync_point)), wrong)),
        (false, true) => Err("the sync point of another directory"),
        (false, false) => Ok(bad),
    }
}

/// The slots of one of the two files.
struct SyncPointCopy {
    stored: [SlotContent; 2],
    faults: Vec<FileFault>,
    /// Whether the file exists and has the right length.
    has_right_length: bool,
}

impl SyncPointCopy {
    fn missing(name: &str) -> SyncPointCopy {
        let fault = FileFault { file: name.into(), offset: None, what: "missing".into() };
        SyncPointCopy { stored: [SlotContent::Lost; 2], faults: vec![fault], has_right_length: false }
    }
}

/// The bytes of one of the two files, and the faults that were found in them so far.
struct FileImage<'a> {
    name: &'a str,
    /// As many bytes as the file should have. Those beyond its end are 0.
    bytes: Vec<u8>,
    /// The actual length of the file.
    len: u64,
    unreadable: Vec<UnreadableRange>,
    faults: Vec<FileFault>,
}

impl<'a> FileImage<'a> {
    /// Reads a file whose slots begin at `from`. Notes a wrong length and unreadable slots.
    fn read(file: &impl DiskFile, name: &'a str, from: u64) -> Result<FileImage<'a>, StorageError> {
        let len = file.len().map_err(io_error(name, "read"))?;
        let expected = from + BOTH_SLOTS;
        let mut bytes = vec![0; expected as usize];
        let unreadable = read_sectors(file, &mut bytes[..len.min(expected) as usize]);

        let mut faults = Vec::new();
        if len != expected {
            let what = format!("{len} bytes long instead of {expected}");
            faults.push(fault_at(name, len.min(expected), what));
        }
        for range in unreadable.iter().filter(|range| range.to > from) {
            faults.push(fault_at(name, range.from, format!("cannot read: {}", range.why)));
        }
        Ok(FileImage { name, bytes, len, unreadable, faults })
    }

    fn has_right_length(&self) -> bool {
        self.len == self.bytes.len() as u64
    }

    /// Returns the content of the slot at the offset `at`, and notes damage to it.
    fn read_slot(&mut self, at: u64, incarnation: u128) -> Result<SlotContent, StorageError> {
        let end = at + size_of::<SyncPointBytes>() as u64;
        if self.len < end || self.unreadable.iter().any(|range| (range.from..range.to).contains(&at)) {
            return Ok(SlotContent::Lost);
        }

        let (content, wrong) = decode_slot(&self.bytes[at as usize..end as usize], incarnation)
            .map_err(|what| damaged_file(self.name, at, what))?;
        if let Some(what) = wrong {
            self.faults.push(fault_at(self.name, at, what.into()));
        }
        Ok(content)
    }

    /// Notes the first byte that is not 0 in the unused rest of the slots at these offsets.
    fn check_padding(&mut self, slots: [u64; 2]) {
        for slot in slots {
            let start = slot + size_of::<SyncPointBytes>() as u64;
            let padding = &self.bytes[start as usize..(slot + SLOT_BYTES) as usize];

            // One comparison of the whole slice is much faster than the search.
            if *padding != [0; SLOT_BYTES as usize][..padding.len()]
                && let Some(index) = padding.iter().position(|byte| *byte != 0)
            {
                let what = "not zero where nothing is ever written".into();
                self.faults.push(fault_at(self.name, start + index as u64, what));
                return;
            }
        }
    }
}

fn fault_at(name: &str, offset: u64, what: String) -> FileFault {
    FileFault { file: name.into(), offset: Some(offset), what }
}

/// Reads the two slots at the end of a file, from offset `from` on.
fn read_copy<D: Disk>(
    disk: &D,
    name: &str,
    from: u64,
    incarnation: u128,
) -> Result<SyncPointCopy, StorageError> {
    let file = match disk.open(name) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(SyncPointCopy::missing(name)),
        other => other.map_err(io_error(name, "open"))?,
    };
    let mut image = FileImage::read(&file, name, from)?;

    let slots = [from, from + SLOT_BYTES];
    let stored = [image.read_slot(slots[0], incarnation)?, image.read_slot(slots[1], incarnation)?];
    image.check_padding(slots);

    Ok(SyncPointCopy { stored, has_right_length: image.has_right_length(), faults: image.faults })
}

/// Result of reading both files.
pub(super) struct FoundSyncPoint {
    /// The newest remaining sync point.
    pub sync_point: SyncPoint,
    /// The damage that was found in either file.
    pub faults: Vec<FileFault>,
    /// Whether one of the two slots is lost in both files. It may have stored a newer sync point.
    pub lost: bool,
    /// Whether the file `mark` exists and has the right length.
    has_right_length: bool,
}

/// Reads the newest sync point from both files.
///
/// # Errors
///
/// Fails if no sync point is left, or a file belongs to another directory.
pub(super) fn read_sync_point<D: Disk>(disk: &D, incarnation: u128) -> Result<FoundSyncPoint, StorageError> {
    let primary = read_copy(disk, SYNC_POINT, 0, incarnation)?;
    let spare = match metadata_copies::exists(disk)? {
        true => Some(read_copy(disk, SPARE, BLOCK, incarnation)?),
        false => None,
    };
    let all = || [Some(&primary), spare.as_ref()].into_iter().flatten();
    let lost = |slot: usize| all().all(|copy| copy.stored[slot] == SlotContent::Lost);
    let sync_points = all().flat_map(|copy| copy.stored).filter_map(|stored| match stored {
        SlotContent::SyncPoint(sync_point) => Some(sync_point),
        _ => None,
    });
    // Several slots may have the same group. The one that was written last has the most
    // information.
    let newest =
        sync_points.max_by_key(|sync_point| (sync_point.group, sync_point.jump, sync_point.promised));
    let lost = lost(0) || lost(1);
    let faults: Vec<FileFault> = all().flat_map(|copy| copy.faults.clone()).collect();
    let Some(sync_point) = newest else {
        let offset = faults.first().and_then(|fault| fault.offset);
        return Err(damaged_file(
            SYNC_POINT,
            offset,
            "unreadable, so it cannot be proved that the log is complete",
        ));
    };
    Ok(FoundSyncPoint { sync_point, faults, lost, has_right_length: primary.has_right_length })
}

/// Whether `file`, which is one of the two files and has this `name`, has its full length and
/// `sync_point`.
pub(super) fn is_stored(file: &impl DiskFile, name: &str, sync_point: &SyncPoint, incarnation: u128) -> bool {
    let start = if name == SPARE { BLOCK } else { 0 };
    let (expected, offset) = sync_point.encode(incarnation);
    let mut found = vec![0; expected.len()];
    file.len().is_ok_and(|len| len == start + BOTH_SLOTS)
        && file.read_at(&mut found, start + offset).is_ok()
        && found == expected
}

/// The open files that hold the sync point.
#[derive(Debug)]
pub(super) struct SyncPointFiles<F> {
    primary: F,
    /// `None` if the disk had no space for the second file when the directory was opened.
    spare: Option<F>,
}

impl<F: DiskFile> SyncPointFiles<F> {
    /// Creates both files in a directory that is being formatted. The caller syncs the directory.
    pub(crate) fn create<D: Disk<File = F>>(
        disk: &D,
        block: &BlockContent,
        sync_point: &SyncPoint,
    ) -> io::Result<SyncPointFiles<F>> {
        let primary = SyncPointFiles::create_primary(disk, block, sync_point)?;
        let mut spare = disk.create(SPARE)?;
        spare.write_at(&metadata_copies::encode(block, sync_point), 0)?;
        spare.sync_data()?;
        Ok(SyncPointFiles { primary, spare: Some(spare) })
    }

    fn create_primary<D: Disk<File = F>>(
        disk: &D,
        block: &BlockContent,
        sync_point: &SyncPoint,
    ) -> io::Result<F> {
        let mut file = disk.create(SYNC_POINT)?;
        file.write_at(&sync_point.whole_slot(block.identity.incarnation).repeat(2), 0)?;
        file.sync_data()?;
        Ok(file)
    }

    /// Writes the sync point to both files, syncs them, and repairs their faults. One intact copy
    /// of everything exists at all times.
    pub(crate) fn renew<D: Disk<File = F>>(
        disk: &D,
        block: &BlockContent,
        sync_point: &SyncPoint,
        found: &FoundSyncPoint,
    ) -> io::Result<SyncPointFiles<F>> {
        let faulty = |name: &str| found.faults.iter().any(|fault| fault.file == name);
        let incarnation = block.identity.incarnation;
        let (bytes, offset) = sync_point.encode(incarnation);
        let primary = if !found.has_right_length {
            if disk.list()?.iter().any(|name| name == SYNC_POINT) {
                disk.remove(SYNC_POINT)?;
            }
            let primary = SyncPointFiles::create_primary(disk, block, sync_point)?;
            disk.sync_dir()?;
            primary
        } else {
            let mut primary = disk.open(SYNC_POINT)?;
            if faulty(SYNC_POINT) {
                // An unreadable sector must be rewritten as a whole. One slot stays intact at all
                // times.
                for offset in [offset, SLOT_BYTES - offset] {
                    primary.write_at(&sync_point.whole_slot(incarnation), offset)?;
                    primary.sync_data()?;
                }
            } else {
                primary.write_at(&bytes, offset)?;
                primary.sync_data()?;
            }
            primary
        };
        let spare = if faulty(SPARE) || !metadata_copies::is_intact(disk, block) {
            match metadata_copies::make(disk, block, sync_point) {
                // The log works without the second file.
                Err(e) if is_full(&e) => None,
                made => Some(made?),
            }
        } else {
            let mut spare = disk.open(SPARE)?;
            spare.write_at(&bytes, BLOCK + offset)?;
            spare.sync_data()?;
            Some(spare)
        };
        Ok(SyncPointFiles { primary, spare })
    }

    pub(crate) fn has_spare(&self) -> bool {
        self.spare.is_some()
    }

    /// Writes the file `mark` again, after it was lost (W5).
    pub(crate) fn replace_primary<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        block: &BlockContent,
        sync_point: &SyncPoint,
    ) -> io::Result<()> {
        let slots = sync_point.whole_slot(block.identity.incarnation).repeat(2);
        self.primary = metadata_copies::write_atomically(disk, SYNC_POINT, &slots)?;
        Ok(())
    }

    /// Like [`SyncPointFiles::replace_primary`], for the second copies.
    pub(crate) fn replace_spare<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        block: &BlockContent,
        sync_point: &SyncPoint,
    ) -> io::Result<()> {
        self.spare = Some(metadata_copies::make(disk, block, sync_point)?);
        Ok(())
    }

    /// Writes the sync point to both files without a sync.
    pub(crate) fn write(&mut self, sync_point: &SyncPoint, incarnation: u128) -> io::Result<()> {
        let (bytes, offset) = sync_point.encode(incarnation);
        self.primary.write_at(&bytes, offset)?;
        self.spare.as_mut().map_or(Ok(()), |spare| spare.write_at(&bytes, BLOCK + offset))
    }

    /// Syncs the file `mark` only.
    pub(crate) fn sync_primary(&mut self) -> io::Result<()> {
        self.primary.sync_data()
    }

    /// Syncs both files.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.primary.sync_data()?;
        self.spare.as_mut().map_or(Ok(()), DiskFile::sync_data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::MemDisk;

    /// After a fault, both slots have the same group until the next group is written. Information
    /// that arrives in the meantime goes into only one of them.
    #[test]
    fn of_two_sync_points_of_one_group_the_later_one_is_used() {
        let sync_point = |jump_slot| SyncPoint {
            group: 6,
            end: Position::start_of(1),
            promised: Ballot::ZERO,
            jump: Jump { slot: Slot(jump_slot), lost_at_group: 0 },
        };
        for later in [0, 1] {
            let mut slots = [sync_point(0).whole_slot(1), sync_point(0).whole_slot(1)];
            slots[later] = sync_point(9).whole_slot(1);
            let disk = MemDisk::new();
            disk.overwrite(SYNC_POINT, slots.concat());
            let found = read_sync_point(&disk, 1).expect("two marks");
            assert_eq!((found.sync_point, found.faults.len(), found.lost), (sync_point(9), 0, false));
        }
    }
}
