//! Prepares the journal files in which a new backup differs from the previous one.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use crate::bank::named::Anchor;
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::journal::{FileSpan, Files, Inventory, StoredFile};
use crate::wal::{Disk, FileDisk};

/// The changes to the files of one journal.
pub(super) struct JournalFileUpdate {
    /// The files of the previous backup.
    old: Option<Files<FileDisk>>,
    new: Files<FileDisk>,
    old_disk: FileDisk,
    new_disk: FileDisk,
    /// The names of the old files that are kept.
    kept: BTreeSet<String>,
    /// The names of the new files.
    written: BTreeSet<String>,
}

impl JournalFileUpdate {
    pub(super) fn begin(old: &Path, new: &Path) -> io::Result<JournalFileUpdate> {
        let old_disk = FileDisk::open_read_only(old);
        let new_disk = FileDisk::open_backup(new)?;
        let old = Files::open(old_disk.clone(), JOURNAL_FILE_BYTES).ok();
        let new = Files::open(new_disk.clone(), JOURNAL_FILE_BYTES)?;
        Ok(JournalFileUpdate {
            old,
            new,
            old_disk,
            new_disk,
            kept: BTreeSet::new(),
            written: BTreeSet::new(),
        })
    }

    /// Makes the journal file `span`, with the content `bytes`, part of the new backup. It is
    /// written only if neither the previous backup nor an earlier attempt has it.
    pub(super) fn store(&mut self, span: FileSpan, bytes: &[u8]) -> io::Result<()> {
        let is_old = self.old.as_ref().is_some_and(|old| old.has(span, bytes));
        if is_old {
            self.kept.insert(span.file_name());
            return Ok(());
        }
        self.written.insert(span.file_name());
        if self.new.has(span, bytes) { Ok(()) } else { self.new.store(span, bytes) }
    }

    /// Returns the start of the last old file that begins before the position `limit`, as far as
    /// the headers and sizes of the old files show no gap. Their contents are not read.
    pub(super) fn whole_before(&self, limit: u64) -> u64 {
        let mut end = Anchor::default();
        let mut last = 0;
        for file in Inventory::of(&self.old_disk).unwrap_or_default().files {
            if file.position >= limit || file.start != Some(end) {
                break;
            }
            last = file.position;
            let Some(seal) = file.end.filter(|seal| seal.position == file.positions().end) else { break };
            end = seal;
        }
        last
    }

    /// Removes the leftovers of an earlier attempt, and creates an empty marker for each old file
    /// that is to be removed. The old files before the position `kept_before` stay.
    pub(super) fn finish(self, kept_before: u64) -> io::Result<()> {
        let JournalFileUpdate { old_disk: old, new_disk: new, kept, written, .. } = self;
        for name in new.list()?.iter().filter(|name| !written.contains(*name)) {
            new.remove(name)?;
        }
        let is_obsolete = |name: &String| !kept.contains(name) && !written.contains(name);
        let present = Inventory::of(&old).unwrap_or_default().files;
        for name in present
            .iter()
            .filter(|file| file.position >= kept_before)
            .map(StoredFile::name)
            .filter(is_obsolete)
        {
            new.create(&name).map(drop)?;
        }
        // Remove the lock file, so that nobody copies it into the directory of a server.
        fs::remove_file(new.dir().join(FileDisk::LOCK))?;
        if new.list()?.is_empty() { fs::remove_dir(new.dir()) } else { Ok(()) }
    }
}
