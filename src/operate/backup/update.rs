//! Prepares the files by which the journal of a new backup differs from that of the previous one.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::journal::{Files, Inventory, Span, StoredFile};
use crate::wal::{Disk, FileDisk};

/// The changes to the files of one journal.
pub(super) struct Update {
    /// The files of the previous backup.
    old: Option<Files<FileDisk>>,
    new: Files<FileDisk>,
    disks: [FileDisk; 2],
    /// The names of the old files that stay, and those of the new files.
    wanted: [BTreeSet<String>; 2],
}

impl Update {
    pub(super) fn begin(old: &Path, new: &Path) -> io::Result<Update> {
        let disks = [FileDisk::look(old), FileDisk::open(new)?];
        let [old, new] = disks.clone().map(|disk| Files::open(disk, JOURNAL_FILE_BYTES));
        Ok(Update { old: old.ok(), new: new?, disks, wanted: Default::default() })
    }

    pub(super) fn store(&mut self, span: Span, bytes: &[u8]) -> io::Result<()> {
        let is_old = self.old.as_ref().is_some_and(|old| old.has(span, bytes));
        self.wanted[usize::from(!is_old)].insert(span.file_name());
        if is_old || self.new.has(span, bytes) { Ok(()) } else { self.new.store(span, bytes) }
    }

    /// Removes what an earlier attempt has left, and marks the old files that go.
    pub(super) fn finish(self) -> io::Result<()> {
        let Update { disks: [old, new], wanted: [kept, written], .. } = self;
        for name in new.list()?.iter().filter(|name| !written.contains(*name)) {
            new.remove(name)?;
        }
        let goes = |name: &String| !kept.contains(name) && !written.contains(name);
        let present = Inventory::of(&old).unwrap_or_default().files;
        for name in present.iter().map(StoredFile::name).filter(goes) {
            new.create(&name).map(drop)?;
        }
        // Nobody may copy this into the directory of a server.
        fs::remove_file(new.dir().join(FileDisk::LOCK))?;
        if new.list()?.is_empty() { fs::remove_dir(new.dir()) } else { Ok(()) }
    }
}
