//! Second copies of the small files without which the log cannot be used: `identity`, and `mark`,
//! which is the sync point (W3).
//!
//! One file holds both copies: first the block of the identity, then the two slots of the sync
//! point. The file is named like an unfinished segment, with a number that no segment has. A reader
//! of format 7 keeps no second copies. It removes such a file when it opens a directory, so a copy
//! is never older than its original. A directory without the file can be opened too, and the file
//! is then created.

use std::io;

use super::disk::{Disk, DiskFile};
use super::format::{BLOCK, BlockContent, IDENTITY, IDENTITY_NEW, nearest_version};
use super::recover::{damaged_file, read_block};
use super::sync_point::SyncPoint;
use super::writer::{fatal_error, io_error};
use super::{FileFault, StorageError};

/// The name of the file that holds the second copies.
pub(crate) const SPARE: &str = "wal-00000000.seg.new";
/// Name of the file while it is being created.
pub(super) const SPARE_NEW: &str = "wal-00000000.seg.new.new";

pub(super) fn exists<D: Disk>(disk: &D) -> Result<bool, StorageError> {
    let names = disk.list().map_err(io_error(".", "list the directory"))?;
    Ok(names.iter().any(|name| name == SPARE))
}

/// Creates the second copies. The file gets its final name once it is complete.
pub(super) fn make<D: Disk>(disk: &D, block: &BlockContent, sync_point: &SyncPoint) -> io::Result<D::File> {
    write_atomically(disk, SPARE, &encode(block, sync_point))
}

/// The content of the file with the second copies.
pub(super) fn encode(block: &BlockContent, sync_point: &SyncPoint) -> Vec<u8> {
    [block.encode(), sync_point.whole_slot(block.identity.incarnation).repeat(2)].concat()
}

/// Replaces one of the small files. All of them use the same temporary name, because
/// [`IDENTITY_NEW`] would mark the directory as unformatted.
pub(super) fn write_atomically<D: Disk>(disk: &D, name: &str, bytes: &[u8]) -> io::Result<D::File> {
    let mut file = disk.create(SPARE_NEW)?;
    let written = file.write_at(bytes, 0).and_then(|()| file.sync_data());
    drop(file);
    if let Err(e) = written.and_then(|()| disk.rename(SPARE_NEW, name)) {
        disk.remove(SPARE_NEW)?;
        return Err(e);
    }

    // The caller's handle of the replaced file is useless now, so it cannot go on without this one.
    disk.sync_dir().and_then(|()| disk.open(name)).map_err(fatal_error)
}

/// Whether an intact second copy of the identity `block` exists, in the current format version.
pub(super) fn is_intact<D: Disk>(disk: &D, block: &BlockContent) -> bool {
    disk.open(SPARE).is_ok_and(|file| has_current_block(&file, block))
}

/// Whether `file` begins with `block` in the current format version.
pub(super) fn has_current_block(file: &impl DiskFile, block: &BlockContent) -> bool {
    let mut bytes = vec![0; BLOCK as usize];
    file.read_at(&mut bytes, 0).is_ok() && bytes == block.encode()
}

fn read_copy<D: Disk>(disk: &D) -> Result<BlockContent, StorageError> {
    let file = disk.open(SPARE).map_err(io_error(SPARE, "open"))?;
    match read_block(&file, SPARE)? {
        block if block.segment == 0 => Ok(block),
        _ => Err(damaged_file(SPARE, None, "not the copy of an identity")),
    }
}

/// The identity, from either copy.
pub(super) struct FoundIdentity {
    pub block: BlockContent,
    /// The damage that was found in either copy.
    pub faults: Vec<FileFault>,
}

/// Reads the identity from both copies.
///
/// # Errors
///
/// Fails if there is no readable identity, or if both copies are intact but differ.
pub(super) fn find_identity<D: Disk>(disk: &D) -> Result<FoundIdentity, StorageError> {
    let primary = read_primary(disk);
    if !exists(disk)? {
        return primary.map(|block| FoundIdentity { block, faults: Vec::new() });
    }
    match (primary, read_copy(disk)) {
        (Ok(block), Ok(copy)) if copy == block => Ok(FoundIdentity { block, faults: Vec::new() }),
        (Ok(_), Ok(_)) => Err(damaged_file(
            IDENTITY,
            None,
            format!("it and its copy in {SPARE} come from different data directories"),
        )),
        (Ok(block), Err(e)) => Ok(FoundIdentity { block, faults: vec![as_fault(SPARE, e)] }),
        (Err(e), Ok(block)) if is_damage(disk, &e)? => {
            Ok(FoundIdentity { block, faults: vec![as_fault(IDENTITY, e)] })
        }
        (Err(e), _) => Err(e),
    }
}

fn read_primary<D: Disk>(disk: &D) -> Result<BlockContent, StorageError> {
    let file = match disk.open(IDENTITY) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(StorageError::NotFormatted),
        other => other.map_err(io_error(IDENTITY, "open"))?,
    };
    let block = read_block(&file, IDENTITY)?;
    let len = file.len().map_err(io_error(IDENTITY, "read"))?;
    if len != BLOCK || block.segment != 0 {
        return Err(damaged_file(IDENTITY, None, "not an identity file"));
    }
    Ok(block)
}

/// Whether the error `e` from reading the identity means damage, so that the second copy may be
/// used instead.
fn is_damage<D: Disk>(disk: &D, e: &StorageError) -> Result<bool, StorageError> {
    Ok(match e {
        StorageError::Damaged { .. } => true,
        // A directory whose formatting was interrupted holds no data yet.
        StorageError::NotFormatted => {
            let names = disk.list().map_err(io_error(".", "list the directory"))?;
            !names.iter().any(|name| name == IDENTITY_NEW)
        }
        // A difference of one bit is damage. Otherwise another release wrote the directory.
        StorageError::WrongVersion { found, .. } => nearest_version(*found).1 == 1,
        _ => false,
    })
}

fn as_fault(file: &str, e: StorageError) -> FileFault {
    let (offset, what) = match e {
        StorageError::Damaged { offset, what, .. } => (offset, what),
        StorageError::NotFormatted => (None, "missing, but there is a log".into()),
        StorageError::WrongVersion { found, .. } => (Some(8), format!("version {found} in its header")),
        other => (None, other.what()),
    };
    FileFault { file: file.into(), offset, what }
}

/// Raises the format version of the file `identity` to the current one. This must be durable before
/// anything else is written, because a reader of the old version may not understand the new
/// content.
///
/// Only the version changes, and the checksum does not cover it. An interrupted write therefore
/// leaves either the old file or the new one.
pub(super) fn raise_version<D: Disk>(disk: &D, block: &BlockContent) -> Result<(), StorageError> {
    let mut file = disk.open(IDENTITY).map_err(io_error(IDENTITY, "open"))?;
    if has_current_block(&file, block) {
        return Ok(());
    }
    file.write_at(&block.encode(), 0).and_then(|()| file.sync_data()).map_err(io_error(IDENTITY, "write"))
}

/// Rewrites the file `identity`. Until the file is complete, the second copy is used instead.
pub(super) fn restore_identity<D: Disk>(disk: &D, block: &BlockContent) -> Result<(), StorageError> {
    let write = || -> io::Result<()> {
        if disk.list()?.iter().any(|name| name == IDENTITY) {
            disk.remove(IDENTITY)?;
        }
        let mut file = disk.create(IDENTITY)?;
        file.write_at(&block.encode(), 0)?;
        file.sync_data()?;
        disk.sync_dir()
    };
    write().map_err(io_error(IDENTITY, "write"))
}
