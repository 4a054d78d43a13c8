//! The file in a data directory that names its cold directory. Through it, audits, backups and
//! recoveries find the files that have moved, whether the server runs or not.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crossbeam::channel::{Receiver, TryRecvError, bounded};
use parking_lot::Mutex;

use super::directory::{self, ColdDirectory, OwnedDirectory, ReadCheck};
use crate::journal::files::{self, FileSpan, HEADER_BYTES, JournalFileHeader};
use crate::wal::{DirectoryIdentity, Disk, DiskFile, FileDisk, read_identity};

/// The name of the file. It has one line of text, so that an operator can point a copied directory
/// elsewhere.
const FILE: &str = "cold-dir";
const MAX_PATH_BYTES: u64 = 4096;
/// Shorter than the time for which a backup waits for a server.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

type PendingRead = Receiver<io::Result<Vec<u8>>>;

/// The reads that have timed out. A directory gets no further reads until its stuck ones have
/// ended.
static STUCK: Mutex<Vec<(PathBuf, PendingRead)>> = Mutex::new(Vec::new());

/// Servers of all releases send their errors as text, so these words are part of the protocol.
const UNAVAILABLE: &str = "it has moved to the cold directory, and cannot be read there";

/// The error for a cold file that cannot be read. It says nothing about the other files of the
/// journal.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {UNAVAILABLE} ({cause}); mount that volume, or correct its path in the file {FILE}")]
struct Unavailable {
    file: String,
    cause: io::Error,
}

/// Whether `error` reports an unreadable cold file, on this server or another one.
pub(crate) fn is_unavailable(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Unavailable>() || cause.is::<ReportedUnavailable>())
}

/// The message with which another server has reported an unreadable cold file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct ReportedUnavailable(String);

/// Decodes an error that another server has sent as text.
pub(crate) fn reported_error(message: String) -> io::Error {
    if message.contains(UNAVAILABLE) {
        io::Error::other(ReportedUnavailable(message))
    } else {
        io::Error::other(message)
    }
}

/// Returns the error for a data directory that does not name its cold directory.
pub(super) fn missing_path_error() -> io::Error {
    io::Error::other(format!(
        "the file {FILE} is missing from the data directory; --cold-dir tells the server where its old journal files are"
    ))
}

/// Returns the cold directory that the server of this data directory has used last.
pub(super) fn recorded_path(disk: &impl Disk) -> Option<PathBuf> {
    let file = disk.open(FILE).ok()?;
    let mut bytes = vec![0; file.len().ok()?.min(MAX_PATH_BYTES) as usize];
    file.read_at(&mut bytes, 0).ok()?;
    Some(OsStr::from_bytes(bytes.trim_suffix(b"\n")).into())
}

/// Writes `path` into the data directory, as the location of its cold directory.
pub(super) fn record(disk: &impl Disk, path: &Path) -> io::Result<()> {
    files::write_atomically(disk, FILE, path.as_os_str().as_bytes(), b"\n")
}

/// Like [`files::read_events`], but follows a stub. The caller has to verify the running hash.
pub(in crate::journal) fn read_events(
    disk: &impl Disk,
    position: u64,
    skip: u64,
    length: u64,
) -> io::Result<Vec<u8>> {
    let Some(opened) = files::open(disk, &files::file_name(position))? else { return Ok(Vec::new()) };
    if opened.len().is_ok_and(|bytes| bytes == HEADER_BYTES)
        && let Some(file) = JournalFileHeader::of(&opened, position).cold_file()
    {
        // A recovery also reads directories whose identity file is lost.
        let owner = read_identity(disk).ok().map(|(identity, _)| identity);
        let read = recorded_path(disk)
            .ok_or_else(missing_path_error)
            .and_then(|dir| read_with_timeout(dir, owner, file, skip, length));
        return read.map_err(|cause| io::Error::other(Unavailable { file: file.file_name(), cause }));
    }
    Ok(files::read_from(&opened, skip, length))
}

/// Reads a cold file with a timeout. A file read cannot be cancelled, so it runs on its own thread.
fn read_with_timeout(
    dir: PathBuf,
    owner: Option<DirectoryIdentity>,
    file: FileSpan,
    skip: u64,
    length: u64,
) -> io::Result<Vec<u8>> {
    let timed_out = io::Error::new(io::ErrorKind::TimedOut, format!("{} does not answer", dir.display()));
    STUCK.lock().retain(|(_, read)| matches!(read.try_recv(), Err(TryRecvError::Empty)));
    if STUCK.lock().iter().any(|(stuck, _)| *stuck == dir) {
        return Err(timed_out);
    }
    let (result, pending) = bounded(1);
    let path = dir.clone();
    let read = move || {
        let open = |_: bool| io::Result::Ok(FileDisk::open_read_only(&path));
        let owned = owner.map_or(Ok(()), |owner| OwnedDirectory::new(&owner, open).check_owner());
        let disk = FileDisk::open_read_only(&path);
        let _ = result.send(owned.and_then(|()| directory::read(&disk, file, skip, length, ReadCheck::Hash)));
    };
    std::thread::Builder::new().name("cold audit".into()).spawn(read)?;
    pending.recv_timeout(READ_TIMEOUT).unwrap_or_else(|_| {
        STUCK.lock().push((dir, pending));
        Err(timed_out)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unavailable_file_is_known_as_such_at_another_server() {
        let own = io::Error::other(Unavailable { file: "journal-0".into(), cause: missing_path_error() });
        assert!(is_unavailable(&own) && is_unavailable(&reported_error(own.to_string())));
        assert!(!is_unavailable(&reported_error("journal-0: damaged".into())));
    }
}
