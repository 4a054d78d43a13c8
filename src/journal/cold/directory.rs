//! The files in a cold directory: ordinary sealed files of one journal, and an empty marker file
//! whose name says which server owns them. Any call may block forever.

use std::io::{self, ErrorKind};

use crate::journal::files::{self, FileSpan, JournalFileHeader, REJECTED};
use crate::wal::{DirectoryIdentity, Disk};

const OWNER: &str = "owner-";

/// The way in which a reader verifies that bytes belong to its journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::journal) enum ReadCheck {
    /// The reader checks only the checksums of events, so the file must have the same seal (end
    /// hash) as the stub (J9).
    Seal,
    /// The reader verifies the running hash, so it can use a file whose seal is damaged.
    Hash,
}

/// Reads at most `length` bytes of the events of a file that has moved, after `skip` bytes.
///
/// # Errors
///
/// The file cannot be opened. A different file under its name is reported as a missing file.
pub(super) fn read(
    disk: &impl Disk,
    file: FileSpan,
    skip: u64,
    length: u64,
    check: ReadCheck,
) -> io::Result<Vec<u8>> {
    let opened = disk.open(&file.file_name())?;
    let seal = JournalFileHeader::of(&opened, file.start.position).end;
    if seal.map_or(check == ReadCheck::Seal, |seal| seal != file.end) {
        let text =
            format!("{} differs from the file that the server moved to the cold directory", file.file_name());
        return Err(io::Error::new(ErrorKind::NotFound, text));
    }
    Ok(files::read_from(&opened, skip, length))
}

/// The cold directory of one server, on any kind of disk.
pub(super) trait ColdDirectory: Send + Sync {
    /// Fails unless the directory exists and belongs to this server.
    fn check_owner(&self) -> io::Result<()>;
    /// Marks the directory as this server's if it is empty. Fails unless it then belongs to this
    /// server.
    fn claim(&self) -> io::Result<()>;
    /// See [`read`].
    fn read(&self, file: FileSpan, skip: u64, length: u64, check: ReadCheck) -> io::Result<Vec<u8>>;
    /// See [`files::has_both_ends`].
    fn has_both_ends(&self, span: FileSpan) -> io::Result<bool>;
    /// Writes a sealed file, makes it durable, and reads it back. A file with the same name and
    /// another seal is set aside first.
    fn store(&self, file: FileSpan, bytes: &[u8]) -> io::Result<()>;
}

/// A cold directory with the name of its owner's marker file. It is opened again for each call,
/// because another volume may have been mounted.
pub(super) struct OwnedDirectory<F> {
    /// Opens the directory, for writing if the argument is `true`.
    open: F,
    marker: String,
}

impl<F> OwnedDirectory<F> {
    /// The marker does not include the disk's incarnation, so a server keeps the directory when its
    /// own disk is replaced.
    pub(super) fn new(owner: &DirectoryIdentity, open: F) -> OwnedDirectory<F> {
        OwnedDirectory { open, marker: format!("{OWNER}{}-{:032x}", owner.server, owner.cluster_id) }
    }
}

/// Whether the directory has nothing but hidden files and `lost+found`.
fn is_empty(disk: &impl Disk) -> io::Result<bool> {
    Ok(disk.list()?.iter().all(|name| name == "lost+found" || name.starts_with('.')))
}

impl<D: Disk, F: Fn(bool) -> io::Result<D> + Send + Sync> ColdDirectory for OwnedDirectory<F> {
    fn check_owner(&self) -> io::Result<()> {
        let disk = (self.open)(false)?;
        match disk.open(&self.marker) {
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            opened => return opened.map(drop),
        }
        let names = disk.list()?;
        Err(io::Error::other(match names.iter().find_map(|name| name.strip_prefix(OWNER)?.split_once('-')) {
            Some((server, bank)) => format!("it belongs to {server} of the bank {bank}"),
            None if is_empty(&disk)? => format!("it is empty, and lacks the file {}", self.marker),
            None => format!("it has other files, and lacks the file {}", self.marker),
        }))
    }

    fn claim(&self) -> io::Result<()> {
        if is_empty(&(self.open)(false)?)? {
            let locked = (self.open)(true)?;
            // Another server may have been faster.
            if is_empty(&locked)? {
                locked.create(&self.marker)?;
            }
        }
        self.check_owner()?;
        (self.open)(true)?.sync_dir()
    }

    fn read(&self, file: FileSpan, skip: u64, length: u64, check: ReadCheck) -> io::Result<Vec<u8>> {
        read(&(self.open)(false)?, file, skip, length, check)
    }

    fn has_both_ends(&self, span: FileSpan) -> io::Result<bool> {
        Ok(files::has_both_ends(&(self.open)(false)?.open(&span.file_name())?, span))
    }

    fn store(&self, file: FileSpan, bytes: &[u8]) -> io::Result<()> {
        self.check_owner()?;
        let disk = (self.open)(true)?;
        let name = file.file_name();
        // A file with other events may be all that is left of an earlier history.
        if JournalFileHeader::read(&disk, file.start.position)?.end.is_some_and(|end| end != file.end) {
            disk.rename(&name, &format!("{name}{REJECTED}"))?;
        }
        files::write_atomically(&disk, &name, &JournalFileHeader::sealed(file).encode(), bytes)?;
        self.check_owner()?;
        if self.read(file, 0, file.bytes(), ReadCheck::Seal)? != bytes {
            return Err(io::Error::other(format!("{name} differs from what was just written")));
        }
        Ok(())
    }
}
