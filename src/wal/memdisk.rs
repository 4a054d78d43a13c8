//! A disk in memory that loses unsynced data, for the simulator and the tests.
//!
//! A model of the page cache holds every write until the next sync. Reads see the cache, and it
//! survives [`MemDisk::kill`] (the process dies). [`MemDisk::crash`] (a power failure) lets the
//! caller decide which part of each write had reached the disk. A sector of 512 bytes is written
//! completely or not at all, as disks guarantee. Optionally only lines of 64 bytes are atomic,
//! which is less than disks guarantee. Directory entries reach the disk in order, as on a
//! journaling file system, so a prefix of the unsynced ones survives.
//!
//! After a failed sync, its data remains visible in the cache but counts as clean, as on Linux: no
//! later sync writes it. A program that trusts a second sync fails at the next crash.
//!
//! A sector may become unreadable ([`MemDisk::make_unreadable`]). Reading it then fails, and so
//! does writing a part of it, because that would have to read the rest. Writing the whole sector
//! repairs it, as disks replace bad sectors.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::direct::BLOCK;
use super::disk::{Disk, DiskFile};
use super::format::first_nonzero;
use crate::base::vec_map::VecMap;

const SECTOR: u64 = 512;
const LINE: u64 = 64;

/// A handle to a disk in memory. Clones share the disk.
#[derive(Clone, Default, Debug)]
pub struct MemDisk(Arc<Mutex<MemDiskState>>);

/// An open file of a [`MemDisk`]. It becomes invalid with [`MemDisk::kill`] and [`MemDisk::crash`],
/// and when the file is renamed (W8).
#[derive(Debug)]
pub struct MemFile {
    disk: MemDisk,
    inode: u64,
    generation: u64,
    /// See [`Inode::renames`].
    renames: u64,
}

/// Unsynced data that a power failure may destroy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unsynced<'a> {
    Write {
        file: &'a str,
        offset: u64,
        len: usize,
    },
    /// The directory entry `name` was added, replaced or removed.
    Entry {
        name: &'a str,
    },
}

/// The part of unsynced data that reached the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kept {
    Lost,
    Whole,
    /// Only those sectors of the write whose bit is set in the mask. The mask repeats after 64
    /// sectors. A directory entry is kept completely.
    Sectors(u64),
    /// Like `Sectors`, but with lines of 64 bytes, for disks that do not write a sector atomically.
    Lines(u64),
}

/// The numbers of writes and of syncs (of files and of the directory), including failed ones.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct IoCounts {
    pub writes: u64,
    pub syncs: u64,
}

#[derive(Clone, Default, Debug)]
struct MemDiskState {
    names: VecMap<String, u64>,
    durable_names: VecMap<String, u64>,
    /// The unsynced changes of directory entries, in order. Each atomic step lists names with their
    /// new inode, or `None` for a removed name.
    entries: Vec<Vec<(String, Option<u64>)>>,
    inodes: VecMap<u64, Inode>,
    next_inode: u64,
    /// Incremented by each kill or crash. Files that were opened before are invalid.
    generation: u64,
    counts: IoCounts,
    fail_write: Option<u64>,
    fail_sync: Option<u64>,
    /// The arguments of [`MemDisk::take_away_before_use`], with the uses that are left.
    doomed: Option<(String, u64)>,
    capacity: Option<u64>,
    /// The time in microseconds, as the owner of the disk has set it.
    now_us: u64,
}

#[derive(Clone, Default, Debug)]
struct Inode {
    current: Vec<u8>,
    durable: Vec<u8>,
    dirty: Vec<Dirty>,
    /// Numbers of the unreadable sectors.
    unreadable: BTreeSet<u64>,
    written_us: u64,
    /// Whether [`MemDisk::overwrite`] has made the file shorter than its writer believes.
    was_cut_short: bool,
    /// The number of times that the file was renamed.
    renames: u64,
}

impl Inode {
    fn check_readable(&self, offset: u64, len: u64) -> io::Result<()> {
        let sectors = offset / SECTOR..(offset + len).div_ceil(SECTOR);
        match self.unreadable.range(sectors).next() {
            Some(_) if len > 0 => Err(io::Error::from_raw_os_error(libc::EIO)),
            _ => Ok(()),
        }
    }

    /// Repairs the unreadable sectors that a write to this range covers completely. Fails if the
    /// write covers only a part of such a sector.
    fn write_over(&mut self, offset: u64, len: u64) -> io::Result<()> {
        let whole = offset.div_ceil(SECTOR)..(offset + len) / SECTOR;
        let sectors = offset / SECTOR..(offset + len).div_ceil(SECTOR);
        if self.unreadable.range(sectors).any(|sector| !whole.contains(sector)) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        self.unreadable.retain(|sector| !whole.contains(sector));
        Ok(())
    }
}

#[derive(Clone, Debug)]
struct Dirty {
    offset: u64,
    bytes: Vec<u8>,
    /// Whether a sync of this data has failed, so that no later sync writes it.
    sync_failed: bool,
}

fn put(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = offset as usize;
    if content.len() < start {
        content.resize(start, 0);
    }
    // Without optimisation, `resize` writes one byte at a time, so it fills only a gap.
    let (inside, beyond) = bytes.split_at(bytes.len().min(content.len() - start));
    content[start..start + inside.len()].copy_from_slice(inside);
    content.extend_from_slice(beyond);
}

/// Writes those aligned parts of `bytes`, each of `size` bytes, whose bit is set in `mask`.
fn put_parts(content: &mut Vec<u8>, offset: u64, bytes: &[u8], size: u64, mask: u64) {
    let first = offset / size;
    let end = offset + bytes.len() as u64;
    let mut at = offset;
    while at < end {
        let next = ((at / size + 1) * size).min(end);
        if mask >> ((at / size - first) % 64) & 1 == 1 {
            put(content, at, &bytes[(at - offset) as usize..(next - offset) as usize]);
        }
        at = next;
    }
}

/// Returns the number of bytes that a failing write completes: about half, rounded down to the end
/// of a sector, which may be none.
fn bytes_before_failure(len: u64, offset: u64) -> usize {
    let end = (offset + len / 2) / SECTOR * SECTOR;
    end.saturating_sub(offset) as usize
}

fn missing(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{name}: no such file"))
}

impl MemDisk {
    pub fn new() -> MemDisk {
        MemDisk::default()
    }

    /// Simulates the death of the process. Its writes stay in the page cache, and its open files
    /// become invalid.
    pub fn kill(&self) {
        let mut state = self.0.lock();
        state.generation += 1;
        state.fail_write = None;
        state.fail_sync = None;
    }

    /// Simulates a power failure. `keep` decides which unsynced data survives. It is called first
    /// for the directory entries, then for the writes of each file in order. Once an entry is lost,
    /// all later entries are lost, too.
    pub fn crash(&self, mut keep: impl FnMut(Unsynced<'_>) -> Kept) {
        self.kill();
        let mut guard = self.0.lock();
        let state = &mut *guard;
        for step in state.entries.drain(..) {
            let name = step.last().map(|(name, _)| name.as_str()).unwrap_or_default();
            if keep(Unsynced::Entry { name }) == Kept::Lost {
                break;
            }
            for (name, inode) in step {
                match inode {
                    Some(inode) => state.durable_names.insert(name, inode),
                    None => state.durable_names.remove(&name),
                };
            }
        }
        state.names = state.durable_names.clone();
        let live: BTreeSet<u64> = state.names.values().copied().collect();
        state.inodes.retain(|id, _| live.contains(id));
        for (name, id) in &state.names {
            let Some(inode) = state.inodes.get_mut(id) else { continue };
            for write in std::mem::take(&mut inode.dirty) {
                let Dirty { offset, bytes, .. } = write;
                match keep(Unsynced::Write { file: name, offset, len: bytes.len() }) {
                    Kept::Lost => {}
                    Kept::Whole => put(&mut inode.durable, offset, &bytes),
                    Kept::Sectors(mask) => put_parts(&mut inode.durable, offset, &bytes, SECTOR, mask),
                    Kept::Lines(mask) => put_parts(&mut inode.durable, offset, &bytes, LINE, mask),
                }
            }
            inode.current = inode.durable.clone();
        }
    }

    pub fn counts(&self) -> IoCounts {
        self.0.lock().counts
    }

    /// Makes the `n`-th write from now fail after half of its sectors. 1 is the next write.
    pub fn fail_write(&self, n: u64) {
        let mut state = self.0.lock();
        state.fail_write = Some(state.counts.writes + n);
    }

    /// Makes the `n`-th sync from now fail, of a file or the directory. 1 is the next sync.
    pub fn fail_sync(&self, n: u64) {
        let mut state = self.0.lock();
        state.fail_sync = Some(state.counts.syncs + n);
    }

    /// Limits the total size of all files. A write beyond the limit writes the part that fits, and
    /// fails with `StorageFull`. An injected failure of a sync returns the same error, as on file
    /// systems that allocate space only when they sync.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().capacity = bytes;
    }

    pub(crate) fn is_bounded(&self) -> bool {
        self.0.lock().capacity.is_some()
    }

    /// Returns the total size of all files.
    pub fn used(&self) -> u64 {
        self.0.lock().used()
    }

    /// Sets the current time, from which the age of files is computed.
    pub fn set_time(&self, now_us: u64) {
        self.0.lock().now_us = now_us;
    }

    /// Makes the sector that holds the byte at `offset` of a file unreadable. Has no effect if the
    /// byte does not exist.
    pub fn make_unreadable(&self, name: &str, offset: u64) {
        let mut state = self.0.lock();
        let Some(inode) = state.names.get(name).copied() else { return };
        if let Some(inode) = state.inodes.get_mut(&inode)
            && offset < inode.current.len() as u64
        {
            inode.unreadable.insert(offset / SECTOR);
        }
    }

    /// Removes a file durably, bypassing the program that uses the disk.
    pub fn take_away(&self, name: &str) {
        self.0.lock().take_away(name);
    }

    /// Takes a file away at the worst moment: just before the `n`-th time from now that a file with
    /// this `prefix` is opened or renamed. 1 is the next time.
    #[cfg(test)]
    pub(crate) fn take_away_before_use(&self, prefix: &str, n: u64) {
        self.0.lock().doomed = Some((prefix.into(), n));
    }

    /// Cancels [`MemDisk::take_away_before_use`], and returns whether a file was taken away.
    #[cfg(test)]
    pub(crate) fn stop_taking_away(&self) -> bool {
        self.0.lock().doomed.take().is_none()
    }

    /// Returns an independent disk with the same content and the same unsynced writes.
    pub fn copy(&self) -> MemDisk {
        MemDisk(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// Returns the content of a file as its readers see it, for tests.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.0.lock();
        let inode = state.names.get(name)?;
        Some(state.inodes[inode].current.clone())
    }

    /// Replaces the content of a file durably, bypassing the program that uses the disk. Tests use
    /// this to cause damage.
    pub fn overwrite(&self, name: &str, content: Vec<u8>) {
        let mut state = self.0.lock();
        let state = &mut *state;
        let inode = *state.names.entry(name.to_string()).or_insert_with(|| {
            state.next_inode += 1;
            state.next_inode
        });
        state.durable_names.insert(name.to_string(), inode);
        let written_us = state.now_us;
        let was_cut_short = state.inodes.get(&inode).is_some_and(|old| content.len() < old.current.len());
        let renames = state.inodes.get(&inode).map_or(0, |old| old.renames);
        let content = Inode {
            current: content.clone(),
            durable: content,
            written_us,
            was_cut_short,
            renames,
            ..Inode::default()
        };
        state.inodes.insert(inode, content);
    }

    fn file(&self, inode: u64, state: &MemDiskState) -> MemFile {
        let renames = state.inodes.get(&inode).map_or(0, |inode| inode.renames);
        MemFile { disk: self.clone(), inode, generation: state.generation, renames }
    }
}

impl MemDiskState {
    fn set_entries(&mut self, step: Vec<(String, Option<u64>)>) {
        for (name, inode) in &step {
            match inode {
                Some(inode) => self.names.insert(name.clone(), *inode),
                None => self.names.remove(name),
            };
        }
        self.entries.push(step);
    }

    fn take_away(&mut self, name: &str) {
        self.names.remove(name);
        self.durable_names.remove(name);
    }

    /// Returns the inode of a file that is opened or renamed.
    fn look_up(&mut self, name: &str) -> io::Result<u64> {
        match self.doomed.take_if(|(prefix, _)| name.starts_with(prefix.as_str())) {
            Some((_, 1)) => self.take_away(name),
            Some((prefix, n)) => self.doomed = Some((prefix, n - 1)),
            None => {}
        }
        self.names.get(name).copied().ok_or_else(|| missing(name))
    }

    /// Counts a sync. Returns `false` if it is the one that has to fail.
    fn count_sync(&mut self) -> bool {
        self.counts.syncs += 1;
        self.fail_sync != Some(self.counts.syncs)
    }

    fn used(&self) -> u64 {
        self.names.values().filter_map(|id| self.inodes.get(id)).map(|i| i.current.len() as u64).sum()
    }

    fn inode(&mut self, file: &MemFile) -> io::Result<&mut Inode> {
        if file.generation != self.generation {
            return Err(io::Error::other("file was opened before the crash"));
        }
        let inode = self.inodes.get_mut(&file.inode).ok_or_else(|| missing("removed file"))?;
        if file.renames != inode.renames {
            return Err(io::Error::other("W8: file was opened before its rename"));
        }
        Ok(inode)
    }
}

impl Disk for MemDisk {
    type File = MemFile;

    fn create(&self, name: &str) -> io::Result<MemFile> {
        let mut state = self.0.lock();
        if state.names.contains_key(name) {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{name}: exists")));
        }
        state.next_inode += 1;
        let inode = state.next_inode;
        state.inodes.insert(inode, Inode::default());
        state.set_entries(vec![(name.to_string(), Some(inode))]);
        Ok(self.file(inode, &state))
    }

    fn open(&self, name: &str) -> io::Result<MemFile> {
        let mut state = self.0.lock();
        let inode = state.look_up(name)?;
        Ok(self.file(inode, &state))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        if !state.names.contains_key(name) {
            return Err(missing(name));
        }
        state.set_entries(vec![(name.to_string(), None)]);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        let inode = state.look_up(from)?;
        state.set_entries(vec![(from.to_string(), None), (to.to_string(), Some(inode))]);
        state.inodes.entry(inode).and_modify(|inode| inode.renames += 1);
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.0.lock();
        if !state.count_sync() {
            return Err(io::Error::other("injected failure of a directory sync"));
        }
        state.entries.clear();
        state.durable_names = state.names.clone();
        Ok(())
    }

    fn age(&self, name: &str) -> io::Result<Duration> {
        let state = self.0.lock();
        let inode = state.names.get(name).and_then(|inode| state.inodes.get(inode));
        let written_us = inode.ok_or_else(|| missing(name))?.written_us;
        Ok(Duration::from_micros(state.now_us.saturating_sub(written_us)))
    }
}

impl DiskFile for MemFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        let inode = state.inode(self)?;
        let end = offset.checked_add(buf.len() as u64).filter(|end| *end <= inode.current.len() as u64);
        let end = end.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "read beyond the end"))?;
        inode.check_readable(offset, buf.len() as u64)?;
        buf.copy_from_slice(&inode.current[offset as usize..end as usize]);
        Ok(())
    }

    fn write_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.counts.writes += 1;
        let fails = state.fail_write == Some(state.counts.writes);
        let free = state.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used()));
        let now_us = state.now_us;
        let inode = state.inode(self)?;
        inode.write_over(offset, buf.len() as u64)?;
        inode.written_us = now_us;
        let fits = (inode.current.len() as u64).saturating_add(free).saturating_sub(offset);
        let full = (buf.len() as u64) > fits;
        let done = match (fails, full) {
            (true, _) => &buf[..bytes_before_failure(buf.len() as u64, offset).min(fits as usize)],
            (false, true) => &buf[..fits as usize],
            (false, false) => buf,
        };
        put(&mut inode.current, offset, done);
        inode.dirty.push(Dirty { offset, bytes: done.to_vec(), sync_failed: false });
        match (fails, full) {
            (true, _) => Err(io::Error::other("injected failure of a write")),
            (false, true) => Err(io::Error::new(io::ErrorKind::StorageFull, "disk is full")),
            (false, false) => Ok(()),
        }
    }

    fn append_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        if let Inode { current: content, was_cut_short: false, .. } = self.disk.0.lock().inode(self)? {
            let end = offset as usize + buf.len();
            assert!(end <= content.len(), "an append at {offset} would make the file longer");
            let zeros = &content[offset as usize..end.next_multiple_of(BLOCK as usize).min(content.len())];
            assert!(first_nonzero(zeros).is_none(), "an append at {offset} would write over something");
        }
        self.write_at(buf, offset)
    }

    fn allocate(&mut self, len: u64) -> bool {
        self.write_at(&vec![0; len as usize], 0).is_ok()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.0.lock().inode(self)?.current.len() as u64)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        let works = state.count_sync();
        let kind = if state.capacity.is_some() { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
        let inode = state.inode(self)?;
        if !works {
            for write in &mut inode.dirty {
                write.sync_failed = true;
            }
            return Err(io::Error::new(kind, "injected failure of a sync"));
        }
        for write in std::mem::take(&mut inode.dirty) {
            if !write.sync_failed {
                put(&mut inode.durable, write.offset, &write.bytes);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_with(content: &[u8]) -> (MemDisk, MemFile) {
        let disk = MemDisk::new();
        let mut file = disk.create("f").expect("create");
        file.write_at(content, 0).expect("write");
        (disk, file)
    }

    #[test]
    fn a_crash_takes_what_was_not_synced() {
        let (disk, mut file) = disk_with(&[1; 1024]);
        file.sync_data().expect("sync");
        disk.sync_dir().expect("sync");
        file.write_at(&[2; 1024], 0).expect("write");
        disk.create("g").expect("create");
        let asked = std::cell::Cell::new(0);
        disk.crash(|what| {
            asked.set(asked.get() + 1);
            match what {
                Unsynced::Write { .. } => Kept::Sectors(2),
                Unsynced::Entry { .. } => Kept::Lost,
            }
        });
        assert_eq!(asked.get(), 2);
        assert_eq!(disk.list().expect("list"), ["f"]);
        assert_eq!(disk.contents("f"), Some([[1; 512], [2; 512]].concat()));
        assert!(file.len().is_err(), "a handle outlived the crash");
    }

    #[test]
    fn an_open_file_does_not_survive_its_rename() {
        let (disk, file) = disk_with(&[1; 8]);
        disk.rename("f", "g").expect("rename");
        assert!(file.len().is_err());
        assert_eq!(disk.open("g").and_then(|file| file.len()).ok(), Some(8));
    }

    #[test]
    fn a_write_may_be_torn_into_lines() {
        let (disk, mut file) = disk_with(&[1; 200]);
        file.sync_data().expect("sync");
        disk.sync_dir().expect("sync");
        file.write_at(&[2; 100], 60).expect("write");
        // The write touches the lines at 0, 64 and 128.
        disk.crash(|_| Kept::Lines(0b101));
        let expected = [&[1; 60][..], &[2; 4], &[1; 64], &[2; 32], &[1; 40]].concat();
        assert_eq!(disk.contents("f"), Some(expected));
    }

    #[test]
    fn an_unreadable_sector_is_repaired_once_all_of_it_is_written() {
        let (disk, mut file) = disk_with(&[1; 2048]);
        disk.make_unreadable("f", 600);
        disk.make_unreadable("f", 5000);
        let mut bytes = [0; 512];
        assert!(file.read_at(&mut bytes, 0).is_ok() && file.read_at(&mut bytes, 1024).is_ok());
        assert_eq!(file.read_at(&mut bytes, 1).unwrap_err().raw_os_error(), Some(libc::EIO));
        assert!(file.write_at(&[2; 100], 1000).is_err(), "a part of it cannot be written");
        assert!(file.read_at(&mut bytes, 512).is_err());
        file.write_at(&[2; 513], 512).expect("all of it can");
        file.read_at(&mut bytes, 512).expect("and then be read");
        assert_eq!(bytes, [2; 512]);
    }

    #[test]
    fn the_data_of_a_failed_sync_is_visible_and_never_durable() {
        let (disk, mut file) = disk_with(&[1; 8]);
        disk.sync_dir().expect("sync");
        disk.fail_sync(1);
        assert!(file.sync_data().is_err());
        assert!(file.sync_data().is_ok(), "the second sync has nothing left to do");
        assert_eq!(disk.contents("f"), Some(vec![1; 8]));
        disk.crash(|_| Kept::Whole);
        assert_eq!(disk.contents("f"), Some(vec![]));
    }
}
