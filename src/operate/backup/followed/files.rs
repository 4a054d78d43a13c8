//! Appends followed events to journal files, and removes the files that a backup has absorbed.
//!
//! The files are never sealed, because the hash in `progress.json` verifies the last one, and the
//! header of each file verifies the one before. A file may go on beyond the start of the next one,
//! whose bytes then count.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{directory, events_dir};
use crate::bank::named::Anchor;
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::base::os::{durable, flush};
use crate::base::types::ShardId;
use crate::journal::{StoredFile, file_name, open_header, positions};
use crate::operate::backup::journal::files_in;
use crate::wal::bulk::write_cached;
use crate::wal::{Disk, DiskFile, FileDisk};

/// The writer of one shard's followed events. After an error, it must not be used again.
pub(in crate::operate::backup) struct Appender {
    dir: PathBuf,
    /// The file that is being written, and its length.
    file: Option<(File, u64)>,
    is_synced: bool,
}

impl Appender {
    /// Prepares to continue the journal of `shard` at `position`, and removes the files from there
    /// on. The first events begin a new file, so nothing that a reader relies on is written again.
    pub(in crate::operate::backup) fn at(
        backup: &Path,
        shard: ShardId,
        position: u64,
    ) -> io::Result<Appender> {
        let dir = events_dir(backup, shard);
        for start in starts(&dir)?.into_iter().filter(|start| *start >= position) {
            durable::remove(&dir.join(file_name(start)))?;
        }
        Ok(Appender { dir, file: None, is_synced: true })
    }

    /// Appends whole events that begin at `start`, without syncing them.
    pub(in crate::operate::backup) fn append(&mut self, start: Anchor, events: &[u8]) -> io::Result<()> {
        if self.file.as_ref().is_none_or(|(_, length)| *length >= JOURNAL_FILE_BYTES) {
            self.sync()?;
            self.file = Some(self.begin_file(start)?);
        }

        let (file, length) = self.file.as_mut().expect("it was just begun");
        write_cached(file, events, *length)?;
        *length += events.len() as u64;
        self.is_synced = false;
        Ok(())
    }

    pub(in crate::operate::backup) fn sync(&mut self) -> io::Result<()> {
        if let Some((file, _)) = self.file.as_ref().filter(|_| !self.is_synced) {
            flush::data(file)?;
        }
        self.is_synced = true;
        Ok(())
    }

    fn begin_file(&self, start: Anchor) -> io::Result<(File, u64)> {
        let path = self.dir.join(file_name(start.position));
        let header = open_header(start);
        durable::create_private_dirs(&self.dir)?;

        let mut created = None;
        durable::create(&path, 0o600, |file| created.insert(file.try_clone()?).write_all(&header))?;
        Ok((created.expect("it was just created"), header.len() as u64))
    }
}

fn starts(dir: &Path) -> io::Result<Vec<u64>> {
    if dir.exists() { positions(&FileDisk::open_read_only(dir)) } else { Ok(Vec::new()) }
}

/// Returns the end of the intact events in the last file of `shard` that can be read.
pub(super) fn last_event_end(backup: &Path, shard: ShardId) -> Option<Anchor> {
    let dir = events_dir(backup, shard);
    let end_of =
        |file: &StoredFile| Some(file.start?.follow(&read_events(&dir, file, file.bytes).ok()?, u64::MAX));
    files_in(&dir).inventory.files.iter().rev().find_map(end_of)
}

/// Reads the first `bytes` after the header of a file.
fn read_events(dir: &Path, file: &StoredFile, bytes: u64) -> io::Result<Vec<u8>> {
    let mut events = vec![0; bytes as usize];
    FileDisk::open_read_only(dir).open(&file.name())?.read_at(&mut events, file.offset_of(file.position))?;
    Ok(events)
}

/// Whether the files of `shard` lead from the position `from` to `end`.
pub(in crate::operate::backup) fn are_intact(
    backup: &Path,
    shard: ShardId,
    from: u64,
    mut end: Anchor,
) -> bool {
    let dir = events_dir(backup, shard);
    for file in files_in(&dir).inventory.files.iter().rev() {
        if end.position <= from || file.position >= end.position {
            continue;
        }
        match (file.start, read_events(&dir, file, file.bytes.min(end.position - file.position))) {
            (Some(start), Ok(events)) if start.follow(&events, end.position) == end => end = start,
            _ => return false,
        }
    }
    end.position <= from
}

/// Removes the files of `shard` that end at or before the position `absorbed`, up to which the
/// backup's own journal is decided. The last file stays. Returns `false`, and removes nothing,
/// while somebody reads the backup.
pub(in crate::operate::backup) fn prune(backup: &Path, shard: ShardId, absorbed: u64) -> io::Result<bool> {
    let readers = File::open(directory(backup))?;
    if matches!(readers.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        return Ok(false);
    }

    let dir = events_dir(backup, shard);
    for pair in starts(&dir)?.windows(2).filter(|pair| pair[1] <= absorbed) {
        fs::remove_file(dir.join(file_name(pair[0])))?;
    }
    Ok(true)
}
