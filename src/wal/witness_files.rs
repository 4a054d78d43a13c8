//! The two files in which a *witness* stores its memory: the progress of other servers, by which it
//! detects disks that were restored from an old copy (W4).
//!
//! The files are written alternately, so an interrupted write leaves the previous content. A file
//! that is missing, damaged or from another directory is treated as never written: a missing
//! milestone proves nothing.
//!
//! A disk that turned out to be stale continues under a new incarnation (the random number that
//! identifies a disk), which is stored here as well. The incarnation in its identity cannot change,
//! because every other file repeats it.
//!
//! ```text
//! file   CRC of the rest u32, length of the memory u32, number of the write u64,
//!        incarnation of the directory u128, current incarnation u128, memory
//! ```
//!
//! The memory is the `Memory` of `shard/witness/milestones.rs`, encoded like a message. The intact
//! file with the higher number is the valid one.

use std::io;

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::disk::{Disk, DiskFile};
use super::writer::{Wal, is_full, sync};
use crate::base::hash::crc32c;
use crate::base::types::{Incarnation, Origin};

/// The names of the files.
pub const WITNESS: [&str; 2] = ["witness-0", "witness-1"];

/// An upper bound on the size of any witness's memory.
const MAX_MEMORY_BYTES: u32 = 1 << 20;

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct WitnessFileHeader {
    /// Covers the rest of the header and the content.
    crc: U32,
    len: U32,
    /// The sequence number of the write. The number modulo 2 selects the file.
    number: U64,
    /// Ties the file to this formatting of the directory.
    incarnation: U128,
    /// The incarnation that the disk currently uses. It differs from `incarnation` if the disk
    /// turned out to be stale.
    current_incarnation: U128,
}

/// The state of the two files.
#[derive(Default, Debug)]
pub(super) struct WitnessFiles {
    /// The number of the next write.
    next: u64,
    /// The number of writes by this process.
    written: usize,
    /// The new incarnation, if any, in the newest intact file when the log was opened.
    reincarnation: Option<Incarnation>,
    /// The encoded memory in the newest intact file when the log was opened.
    memory: Vec<u8>,
    /// The incarnation and the memory in the newest file now.
    newest: (Option<Incarnation>, Vec<u8>),
}

impl WitnessFiles {
    /// The name of the file that was written last, if there is one.
    pub(super) fn newest_file(&self) -> Option<&'static str> {
        Some(WITNESS[(self.next.checked_sub(1)? % 2) as usize])
    }
}

fn checksum(header: &WitnessFileHeader, content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header.as_bytes()[4..]), content)
}

impl<D: Disk> Wal<D> {
    /// Returns the end of the synced log, in bytes from the beginning of its first segment.
    pub fn synced_bytes(&self) -> u64 {
        u64::from(self.end.segment - 1) * self.segment_bytes + self.end.offset
    }

    /// Returns the last incarnation and memory that [`Wal::store_memory`] had stored when the log
    /// was opened. The bytes are empty if there was none.
    pub fn witness_memory(&self) -> (Option<Incarnation>, &[u8]) {
        (self.witness.reincarnation, &self.witness.memory)
    }

    /// Returns the incarnation and the origin that the disk had when it was opened, taking into
    /// account a new incarnation of a stale disk.
    pub(crate) fn incarnation_at_open(&self) -> (Incarnation, Origin) {
        let first = (Incarnation(self.identity.incarnation), self.identity.origin);
        self.witness.reincarnation.map_or(first, |new| (new, Origin::Replacement))
    }

    pub(super) fn load_memory(&mut self) {
        let files = WITNESS.iter().filter_map(|name| self.decode_memory(&self.disk.open(name).ok()?));
        let Some((header, memory)) = files.max_by_key(|(header, _)| header.number.get()) else { return };
        let is_new = header.current_incarnation != header.incarnation;
        let reincarnation = is_new.then(|| Incarnation(header.current_incarnation.get()));
        let newest = (reincarnation, memory.clone());
        self.witness =
            WitnessFiles { next: header.number.get() + 1, written: 0, reincarnation, memory, newest };
    }

    pub(super) fn decode_memory(&self, file: &D::File) -> Option<(WitnessFileHeader, Vec<u8>)> {
        let mut bytes = [0; size_of::<WitnessFileHeader>()];
        file.read_at(&mut bytes, 0).ok()?;
        let header = WitnessFileHeader::read_from_bytes(&bytes)
            .ok()
            .filter(|header| header.len.get() <= MAX_MEMORY_BYTES)?;
        let mut content = vec![0; header.len.get() as usize];
        file.read_at(&mut content, bytes.len() as u64).ok()?;
        let is_own = header.incarnation.get() == self.identity.incarnation;
        (is_own && header.crc.get() == checksum(&header, &content)).then_some((header, content))
    }

    /// Stores a witness's memory with one sync. Returns `false` if the write has to be retried
    /// later, because the disk is full or the file cannot be opened.
    ///
    /// # Errors
    ///
    /// Fails if the disk failed. The log is then unusable.
    pub(crate) fn store_memory(
        &mut self,
        reincarnation: Option<Incarnation>,
        content: &[u8],
    ) -> io::Result<bool> {
        self.check()?;
        let name = WITNESS[(self.witness.next % 2) as usize];
        let opened = self.disk.open(name);
        let is_new = opened.is_err();
        // The process may temporarily be out of file descriptors.
        let Ok(mut file) = opened.or_else(|_| self.disk.create(name)) else { return Ok(false) };
        let mut header = WitnessFileHeader {
            crc: 0.into(),
            len: (content.len() as u32).into(),
            number: self.witness.next.into(),
            incarnation: self.identity.incarnation.into(),
            current_incarnation: reincarnation.map_or(self.identity.incarnation, |new| new.0).into(),
        };
        header.crc = checksum(&header, content).into();
        let mut written = file.write_at(&[header.as_bytes(), content].concat(), 0);
        if written.as_ref().is_err_and(is_full) {
            return Ok(false);
        }
        written = written.and_then(|()| sync(&mut file));
        // A crash may have occurred between the creation of the file and the sync of the directory.
        if is_new || self.witness.written < WITNESS.len() {
            written = written.and_then(|()| self.disk.sync_dir());
        }
        written.map_err(|e| self.poison(name.into(), e))?;
        self.witness.next += 1;
        self.witness.written += 1;
        self.witness.newest = (reincarnation, content.to_vec());
        Ok(true)
    }

    /// Writes the newest memory to both files, after it was lost (W5).
    pub(super) fn store_memory_again(&mut self) -> io::Result<()> {
        let (reincarnation, memory) = self.witness.newest.clone();
        for _ in WITNESS {
            if !self.store_memory(reincarnation, &memory)? {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::NodeId;
    use crate::wal::{DirectoryIdentity, ExpectedIdentity, Kept, MemDisk};

    fn format(disk: &MemDisk, incarnation: u128) -> Wal<MemDisk> {
        let topology = Topology::default();
        let server = NodeId(1);
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology,
            server,
            shard: topology.roster().shard_of(server),
            incarnation,
            origin: Origin::Founder,
        };
        Wal::format(disk.clone(), identity, 8192).expect("an empty disk")
    }

    fn reopen(disk: &MemDisk) -> (Wal<MemDisk>, Option<Vec<u8>>) {
        let expected =
            ExpectedIdentity { cluster_id: None, topology: Topology::default(), server: NodeId(1) };
        let (wal, recovered) = Wal::open(disk.clone(), expected).expect("a sound log");
        assert!(recovered.damaged.is_empty(), "{:?}", recovered.damaged);
        let memory = Some(wal.witness_memory().1.to_vec()).filter(|bytes| !bytes.is_empty());
        (wal, memory)
    }

    #[test]
    fn the_last_intact_memory_counts() {
        let disk = MemDisk::new();
        format(&disk, 7);
        assert_eq!(reopen(&disk).1, None);
        for content in ["the first one", "second", "third"] {
            assert!(reopen(&disk).0.store_memory(None, content.as_bytes()).expect("a sound disk"));
            disk.crash(|_| Kept::Lost);
            assert_eq!(reopen(&disk).1.as_deref(), Some(content.as_bytes()));
        }
        let whole = disk.contents(WITNESS[0]).expect("it was written");
        for at in 0..size_of::<WitnessFileHeader>() + "third".len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x40;
            disk.overwrite(WITNESS[0], damaged);
            assert_eq!(reopen(&disk).1.as_deref(), Some(&b"second"[..]), "damage at {at}");
        }
    }

    #[test]
    fn the_memory_of_another_directory_is_ignored() {
        let disk = MemDisk::new();
        let other = MemDisk::new();
        assert!(format(&other, 8).store_memory(None, b"foreign").expect("a sound disk"));
        disk.overwrite(WITNESS[0], other.contents(WITNESS[0]).expect("it was written"));
        format(&disk, 7);
        assert_eq!(reopen(&disk).1, None);
    }

    #[test]
    fn a_reincarnated_disk_counts_as_a_replacement() {
        let disk = MemDisk::new();
        assert!(format(&disk, 7).store_memory(Some(Incarnation(8)), b"marks").expect("a sound disk"));
        let expected =
            ExpectedIdentity { cluster_id: None, topology: Topology::default(), server: NodeId(1) };
        let (_, recovered) = Wal::open(disk, expected).expect("a sound log");
        assert_eq!((recovered.incarnation, recovered.origin), (Incarnation(8), Origin::Replacement));
    }

    #[test]
    fn a_full_disk_only_delays_the_memory() {
        let disk = MemDisk::new();
        let mut wal = format(&disk, 7);
        disk.set_capacity(Some(disk.used()));
        assert!(!wal.store_memory(None, b"marks").expect("no failure"));
        disk.set_capacity(None);
        assert!(wal.store_memory(None, b"marks").expect("a sound disk"));
        assert_eq!(reopen(&disk).1.as_deref(), Some(&b"marks"[..]));
    }
}
