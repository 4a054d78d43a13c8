//! Access to a server's data directory: the interface that the log uses, and its implementation for
//! real files.
//!
//! The traits have only what the log needs, so the simulator can provide a disk that loses unsynced
//! data ([`super::MemDisk`]). Names are plain file names, because a data directory has no
//! subdirectories.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::bulk;
use super::direct::{self, DirectWriter};
use crate::base::os::{self, durable, flush};

/// A server's data directory. Created, renamed and removed files survive a power failure only after
/// [`Disk::sync_dir`].
pub trait Disk {
    type File: DiskFile;

    /// Creates a file for reading and writing. An existing file is an error.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Returns the names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Renames a file atomically. An existing `to` is replaced. Close the file first, because an
    /// open one may become unusable (W8).
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Makes the directory's entries durable, but not the contents of files.
    fn sync_dir(&self) -> io::Result<()>;

    /// Locks the directory again if its lock file was removed. Fails if the path leads to another
    /// directory by now, or if another server has taken the lock.
    fn keep_locked(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether `name` still leads to the open file, and not to a copy that has replaced it (W5).
    fn leads_to(&self, _name: &str, _file: &Self::File) -> bool {
        true
    }

    /// Frees a part of the space of large removed files, on disks where freeing all at once would
    /// take long. Call this periodically.
    fn reclaim(&self) {}

    /// Returns the time since the last write to a file, or zero if it is unknown.
    fn age(&self, _name: &str) -> io::Result<Duration> {
        Ok(Duration::ZERO)
    }

    /// Returns the number of successful syncs of files and of the directory since it was opened, if
    /// they are counted.
    fn syncs(&self) -> u64 {
        0
    }

    /// Returns the free space of the file system, or `None` if the disk is not on a real one.
    fn space(&self) -> Option<DiskSpace> {
        None
    }
}

/// The free bytes of a file system, and a number that distinguishes it from the other file systems
/// of its machine.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct DiskSpace {
    pub volume: u64,
    pub free: u64,
}

/// A disk that other threads can use as well.
pub trait SharedDisk: Disk<File: Send + Sync + 'static> + Clone + Send + 'static {}

impl<D: Disk<File: Send + Sync + 'static> + Clone + Send + 'static> SharedDisk for D {}

/// An open file. Written data survives a power failure only after [`DiskFile::sync_data`].
pub trait DiskFile {
    /// Fills the whole buffer from `offset`, or fails with `UnexpectedEof`.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes the whole buffer at `offset`. After an error, any part of it may have been written.
    fn write_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    fn sync_data(&mut self) -> io::Result<()>;

    /// Writes the whole buffer at `offset`, where the file already has space. The bytes after the
    /// buffer, up to the next multiple of 4 KiB, may become zeros. The bytes before it in its block
    /// may be written again unchanged.
    fn append_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(buf, offset)
    }

    /// Like [`DiskFile::write_at`], for much data that is unlikely to be read soon. It leaves
    /// little to do for the next sync.
    fn write_bulk(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(buf, offset)
    }

    /// Frees the memory in which the system caches the file. Guarantees nothing.
    fn evict(&self) {}

    /// Makes the system cache the file. Guarantees nothing.
    fn load_into_cache(&self) {}

    /// Allocates `len` bytes for an empty file without writing them. They read as zeros. Returns
    /// whether the allocation succeeded; if not, the file may have any part of the space.
    fn allocate(&mut self, _len: u64) -> bool {
        false
    }

    /// Starts to write a range to disk, so that a later sync has less to do. Guarantees nothing.
    fn begin_writeback(&self, _offset: u64, _len: u64) {}

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// The number of bytes that a file system frees in one or two milliseconds.
const RECLAIMED_AT_ONCE: u64 = 8 * 1024 * 1024;

/// A directory of the file system. Unless it was opened read-only, it stays locked while a clone of
/// this handle exists.
#[derive(Clone, Debug)]
pub struct FileDisk {
    dir: PathBuf,
    /// The directory's lock, which is released with the last handle or when the process ends.
    /// `None` for read-only access.
    lock: Option<Arc<Mutex<DataDirectoryLock>>>,
    /// The directory, kept open because syncs must work even if the process has run out of file
    /// descriptors.
    open: Option<Arc<File>>,
    /// Whether this is part of a backup, whose file system need not sync directories.
    is_backup: bool,
    syncs: Arc<AtomicU64>,
    buffer: direct::Buffer,
    /// Removed files that are still open. A file system frees a file when its last handle closes,
    /// which can mean hundreds of megabytes at once.
    removed: Arc<Mutex<Vec<File>>>,
}

/// A file of a [`FileDisk`]. Its errors include the path.
#[derive(Debug)]
pub struct RealFile {
    pub(super) file: File,
    path: PathBuf,
    syncs: Arc<AtomicU64>,
    pub(super) direct: DirectWriter,
}

/// Name of the lock file. [`Disk::list`] never returns it.
const LOCK: &str = "lock";

/// The lock file, while it is locked.
#[derive(Debug)]
struct DataDirectoryLock(File);

impl DataDirectoryLock {
    fn take(dir: &Path) -> io::Result<DataDirectoryLock> {
        let path = dir.join(LOCK);
        let lock = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
        let lock = lock.map_err(|e| with_path(&path, map_descriptor_shortage(e)))?;
        match lock.try_lock() {
            Ok(()) => Ok(DataDirectoryLock(lock)),
            Err(TryLockError::WouldBlock) => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!(
                    "data directory {} is in use by another server; stop that one or choose another directory",
                    dir.display()
                ),
            )),
            Err(TryLockError::Error(e)) => Err(with_path(&path, e)),
        }
    }
}

/// Whether `path` still leads to the open `file`.
fn leads_to(path: &Path, file: &File) -> bool {
    let identify = |data: io::Result<fs::Metadata>| data.ok().map(|data| (data.dev(), data.ino()));
    identify(fs::metadata(path)) == identify(file.metadata())
}

impl Drop for DataDirectoryLock {
    /// Unlocks the directory at once. Closing the file is not enough, because a child process that
    /// is just being started shares the lock until it executes its program.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl FileDisk {
    /// The name of the lock file that [`FileDisk::open`] leaves in the directory.
    pub(crate) const LOCK: &str = LOCK;

    /// Opens a data directory and locks it, because two servers on one log would destroy it.
    /// Creates the directory, with mode 700, if it is missing. The lock belongs to the operating
    /// system and ends with the process, so a remaining lock file is harmless.
    pub fn open(dir: impl Into<PathBuf>) -> io::Result<FileDisk> {
        let dir = dir.into();
        if !dir.is_dir() {
            let parent = dir.parent().map_or(Ok(()), durable::create_dirs);
            parent.and_then(|()| durable::create_private_dirs(&dir)).map_err(|e| with_path(&dir, e))?;
        }
        let lock = Some(Arc::new(Mutex::new(DataDirectoryLock::take(&dir)?)));
        let open = Some(Arc::new(File::open(&dir).map_err(|e| with_path(&dir, e))?));
        Ok(FileDisk { lock, open, ..FileDisk::open_read_only(dir) })
    }

    /// Like [`FileDisk::open`], for a directory of a backup.
    pub(crate) fn open_backup(dir: impl Into<PathBuf>) -> io::Result<FileDisk> {
        Ok(FileDisk { is_backup: true, ..FileDisk::open(dir)? })
    }

    /// Opens a directory for reading only, even while a server uses it.
    pub fn open_read_only(dir: impl Into<PathBuf>) -> FileDisk {
        FileDisk {
            dir: dir.into(),
            lock: None,
            open: None,
            is_backup: false,
            syncs: Arc::default(),
            buffer: direct::Buffer::default(),
            removed: Arc::default(),
        }
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.lock.is_none() {
            return Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "opened for reading only"));
        }
        Ok(())
    }

    /// Returns the path of a directory entry that is to be changed. If another directory has taken
    /// the place of this one, the disk acts as if it were full, so that the server keeps its state
    /// in memory (W5).
    fn entry_to_change(&self, name: &str) -> io::Result<PathBuf> {
        self.check_writable()?;
        if self.open.as_ref().is_some_and(|open| !leads_to(&self.dir, open)) && self.dir.is_dir() {
            let text = format!("another directory has replaced {}", self.dir.display());
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, text));
        }
        Ok(self.dir.join(name))
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn file(&self, path: PathBuf, opened: io::Result<File>) -> io::Result<RealFile> {
        let file = opened.map_err(|e| with_path(&path, e))?;
        Ok(RealFile { file, path, syncs: self.syncs.clone(), direct: DirectWriter::new(self.buffer.clone()) })
    }
}

/// Adds the path to an error, because the operating system's text has none.
fn with_path(path: &Path, e: io::Error) -> io::Error {
    io::Error::new(e.kind(), format!("{}: {e}", path.display()))
}

fn explain_unsupported_sync(e: io::Error) -> io::Error {
    if !flush::is_unsupported(&e) {
        return e;
    }
    let remedy = "this file system cannot sync a directory, so keep a server's data on a local disk";
    io::Error::new(e.kind(), format!("{e}; {remedy}"))
}

/// Converts the error for running out of file descriptors into one that is handled like a full
/// disk: nothing is broken, and descriptors may be available again soon.
fn map_descriptor_shortage(e: io::Error) -> io::Error {
    match e.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => io::Error::new(io::ErrorKind::QuotaExceeded, e),
        _ => e,
    }
}

impl Disk for FileDisk {
    type File = RealFile;

    fn create(&self, name: &str) -> io::Result<RealFile> {
        let path = self.entry_to_change(name)?;
        let opened = OpenOptions::new().read(true).write(true).create_new(true).open(&path);
        self.file(path, opened.map_err(map_descriptor_shortage))
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        let path = self.dir.join(name);
        let opened = OpenOptions::new().read(true).write(self.lock.is_some()).open(&path);
        self.file(path, opened.map_err(map_descriptor_shortage))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(|e| with_path(&self.dir, e))? {
            // The log creates no names that are not UTF-8.
            if let Ok(name) = entry.map_err(|e| with_path(&self.dir, e))?.file_name().into_string()
                && name != LOCK
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn age(&self, name: &str) -> io::Result<Duration> {
        let path = self.dir.join(name);
        let written =
            fs::metadata(&path).and_then(|data| data.modified()).map_err(|e| with_path(&path, e))?;
        // If the clock was set back, the file counts as new.
        Ok(written.elapsed().unwrap_or_default())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.entry_to_change(name)?;
        let large = OpenOptions::new().write(true).open(&path).ok();
        let large = large.filter(|file| file.metadata().is_ok_and(|data| data.len() > RECLAIMED_AT_ONCE));
        fs::remove_file(&path).map_err(|e| with_path(&path, e))?;
        self.removed.lock().extend(large);
        Ok(())
    }

    fn keep_locked(&self) -> io::Result<()> {
        if self.open.as_ref().is_some_and(|open| !leads_to(&self.dir, open)) {
            let text = format!("{} was moved or removed", self.dir.display());
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        if let Some(mut lock) = self.lock.as_deref().map(Mutex::lock)
            && !leads_to(&self.dir.join(LOCK), &lock.0)
        {
            *lock = DataDirectoryLock::take(&self.dir)?;
        }
        Ok(())
    }

    fn leads_to(&self, name: &str, file: &RealFile) -> bool {
        leads_to(&self.dir.join(name), &file.file)
    }

    fn reclaim(&self) {
        let mut removed = self.removed.lock();
        let Some(file) = removed.last() else { return };
        let left = file.metadata().map_or(0, |data| data.len()).saturating_sub(RECLAIMED_AT_ONCE);
        // If the file cannot be shortened, closing it frees all of it.
        if left == 0 || file.set_len(left).is_err() {
            removed.pop();
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.entry_to_change(from)?;
        fs::rename(&path, self.dir.join(to)).map_err(|e| with_path(&path, e))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.check_writable()?;
        let sync = if self.is_backup { flush::where_supported } else { flush::all };
        let synced = self.open.as_deref().map_or(Ok(()), sync);
        synced.map_err(|e| with_path(&self.dir, explain_unsupported_sync(e)))?;
        self.syncs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    fn space(&self) -> Option<DiskSpace> {
        let found = rustix::fs::statvfs(self.dir()).ok()?;
        Some(DiskSpace { volume: found.f_fsid, free: found.f_bavail.saturating_mul(found.f_frsize) })
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.direct.read(&self.file, buf, offset).map_err(|e| with_path(&self.path, e))
    }

    fn write_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        let written = self.direct.disable(&self.file).and_then(|()| self.file.write_all_at(buf, offset));
        written.map_err(|e| with_path(&self.path, e))
    }

    fn append_at(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        match self.direct.append(&self.file, buf, offset) {
            Ok(false) => self.write_at(buf, offset),
            done => done.map(drop).map_err(|e| with_path(&self.path, e)),
        }
    }

    fn write_bulk(&mut self, buf: &[u8], offset: u64) -> io::Result<()> {
        let written =
            self.direct.disable(&self.file).and_then(|()| bulk::write_bulk(&self.file, buf, offset));
        written.map_err(|e| with_path(&self.path, e))
    }

    fn evict(&self) {
        os::evict(&self.file);
    }

    fn load_into_cache(&self) {
        bulk::read_through(&self.file);
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata().map_err(|e| with_path(&self.path, e))?.len())
    }

    fn allocate(&mut self, len: u64) -> bool {
        os::allocate(&self.file, len).is_ok()
    }

    fn begin_writeback(&self, offset: u64, len: u64) {
        os::begin_writeback(&self.file, offset, len);
    }

    fn sync_data(&mut self) -> io::Result<()> {
        flush::data(&self.file).map_err(|e| with_path(&self.path, e))?;
        self.syncs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::writer::is_full;

    #[test]
    fn the_lock_ends_with_the_last_handle_although_its_file_is_still_open() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = FileDisk::open(dir.path()).expect("it is free");
        let _copy = disk.lock.as_ref().expect("it is locked").lock().0.try_clone().expect("a descriptor");
        drop(disk.clone());
        FileDisk::open(dir.path()).expect_err("one handle is left");
        drop(disk);
        FileDisk::open(dir.path()).expect("it is free again");
    }

    #[test]
    fn descriptors_that_have_run_out_are_a_lack_of_space_and_no_broken_disk() {
        for (code, full) in [(libc::EMFILE, true), (libc::ENFILE, true), (libc::EIO, false)] {
            let error =
                with_path(Path::new("wal"), map_descriptor_shortage(io::Error::from_raw_os_error(code)));
            assert_eq!(is_full(&error), full, "{error}");
        }
    }
}
