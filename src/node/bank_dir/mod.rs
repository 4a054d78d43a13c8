//! The data directory of a whole bank on one machine, which has a directory for each server.

mod exchange;

use std::io;
use std::path::{Path, PathBuf};

use crate::base::config::limits;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::{NodeId, Origin};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::wal::{DirectoryIdentity, FileDisk, StorageError, Wal};
pub(crate) use exchange::{Exchange, refuse_interrupted, undo_interrupted};

/// The folder for directories that are no longer in use. Commands that read the logs of all servers
/// skip it.
pub(crate) const OLD: &str = "old";

/// The directory of `server` in the data directory of its bank.
pub(crate) fn server_dir(data: &Path, server: NodeId) -> PathBuf {
    data.join(server.to_string())
}

/// Whether `dir` is a directory that is named like a server, such as `S3`.
pub(crate) fn is_server_dir(dir: &Path) -> bool {
    let number = dir.file_name().and_then(|name| name.to_str()?.strip_prefix('S'));
    number.is_some_and(|number| number.parse::<u16>().is_ok()) && dir.is_dir()
}

/// Removes the servers' directories in `data`, and nothing else, for `--fresh`.
pub(crate) fn remove_server_dirs(data: &Path) -> Result<(), CommandError> {
    let entries = match std::fs::read_dir(data) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.or_usage(cannot_be("read", data))?,
    };
    // Takes all locks before removing anything. If one server is running, all files stay.
    let mut disks = Vec::new();
    for dir in entries.flatten().map(|entry| entry.path()).filter(|dir| is_server_dir(dir)) {
        disks.push(FileDisk::open(dir).map_err(CommandError::usage)?);
    }
    for disk in &disks {
        std::fs::remove_dir_all(disk.dir()).or_usage(cannot_be("removed", disk.dir()))?;
    }
    Ok(())
}

/// Formats a directory with an empty log. The founding servers of a bank begin at the highest level
/// (version of the rules) of this release.
pub(crate) fn format_log(disk: FileDisk, identity: DirectoryIdentity) -> Result<Wal<FileDisk>, StorageError> {
    let wal = Wal::format(disk, identity, limits::SEGMENT_BYTES)?;
    if identity.origin == Origin::Founder {
        wal.record_founding_level(HIGHEST_LEVEL)?;
    }
    Ok(wal)
}
