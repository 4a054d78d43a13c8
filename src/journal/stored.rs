//! Lists and verifies the files of a journal without changing them, also while their server runs.

use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::cold::location;
use super::files::{self, HEADER_BYTES, JournalFileHeader, PREFIX, REJECTED};
use super::run::{self, SortedRun};
use crate::bank::named::Anchor;
use crate::wal::{Disk, DiskFile};

/// A file of a journal, as its name and its header describe it. None of this is verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredFile {
    /// The journal position of the file's first event.
    pub position: u64,
    /// The number of bytes after the header. In a sealed file, only those up to the seal are
    /// included. For a stub, it is that of the file in the cold directory.
    pub bytes: u64,
    /// `None` if the header is damaged.
    pub start: Option<Anchor>,
    /// `None` if the file is not sealed, or its seal is damaged.
    pub end: Option<Anchor>,
}

impl StoredFile {
    pub fn name(&self) -> String {
        files::file_name(self.position)
    }

    /// The positions of the journal for which the file has bytes.
    pub fn positions(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.bytes)
    }

    /// Converts a journal position in this file to a file offset.
    pub fn offset_of(&self, position: u64) -> u64 {
        HEADER_BYTES + (position - self.position)
    }
}

/// The journal files in a directory.
#[derive(Clone, Default, Debug)]
pub struct Inventory {
    /// In the order of their positions.
    pub files: Vec<StoredFile>,
    /// The names of the files that the server has set aside, because they do not lead to its
    /// journal hash.
    pub rejected: Vec<String>,
}

impl Inventory {
    /// # Errors
    ///
    /// The directory or one of the files cannot be opened.
    pub fn of(disk: &impl Disk) -> io::Result<Inventory> {
        let mut inventory = Inventory::default();
        for (position, header) in files::read_headers(disk)? {
            let Some(file) = files::open(disk, &files::file_name(position))? else { continue };
            // A running server may have created the file just before its header was read, or have
            // moved it since.
            let length = file.len()?;
            let header = if header.start.is_some() && length > HEADER_BYTES {
                header
            } else {
                JournalFileHeader::of(&file, position)
            };
            let sealed = header.end.map_or(u64::MAX, |end| end.position - position);
            let bytes = header
                .cold_file()
                .map_or(length.saturating_sub(HEADER_BYTES).min(sealed), |cold| cold.bytes());
            inventory.files.push(StoredFile { position, bytes, start: header.start, end: header.end });
        }
        let is_rejected = |name: &String| name.starts_with(PREFIX) && name.ends_with(REJECTED);
        inventory.rejected = disk.list()?.into_iter().filter(is_rejected).collect();
        Ok(inventory)
    }
}

/// The result of verifying each file of a journal and of its index, without the state.
#[derive(Default, Debug)]
pub(crate) struct JournalSurvey {
    pub inventory: Inventory,
    pub index_files: u64,
    /// One message for each fault. It begins with the name of a file.
    pub faults: Vec<String>,
}

impl JournalSurvey {
    /// Verifies the files on `disk`. The last hash, and the end of an unsealed file, cannot be
    /// verified without the state.
    pub(crate) fn of(disk: &impl Disk) -> io::Result<JournalSurvey> {
        let mut survey = JournalSurvey { inventory: Inventory::of(disk)?, ..JournalSurvey::default() };
        let mut before = Anchor::default();
        let mut unavailable = Vec::new();
        for file in &survey.inventory.files {
            let mut fault = |what: String| survey.faults.push(format!("{}{what}", file.name()));
            let Some(start) = file.start else {
                if file.bytes > 0 {
                    fault(": damaged: its header".into());
                }
                before = file.end.unwrap_or(before);
                continue;
            };
            if start.position > before.position {
                let first = before.position;
                let end = start.position;
                fault(format!(": no file has the bytes {first} to {end} of the journal before it"));
            } else if start.position == before.position && start != before {
                fault(": damaged: it begins with another hash than the previous file ends with".into());
            }
            let reached = match location::read_events(disk, file.position, 0, file.bytes) {
                Err(e) if location::is_unavailable(&e) => {
                    unavailable.push(e);
                    file.end.unwrap_or(start)
                }
                read => start.follow(&read?, u64::MAX),
            };
            match file.end {
                Some(end) if reached.position < end.position => fault(format!(
                    " at offset {}: damaged: no intact event",
                    file.offset_of(reached.position)
                )),
                Some(end) if reached != end => {
                    fault(": damaged: its events do not lead to the hash in its header".into())
                }
                _ => {}
            }
            let end = file.end.unwrap_or(reached);
            before = if end.position >= before.position { end } else { before };
        }
        if let Some(first) = unavailable.first() {
            survey.faults.push(match unavailable.len() {
                1 => first.to_string(),
                all => format!("{first}; {all} cold files cannot be read in all"),
            });
        }
        for name in disk.list()?.iter().filter(|name| name.starts_with(run::PREFIX) && !name.contains('.')) {
            let Some(file) = files::open(disk, name)? else { continue };
            let is_intact = SortedRun::load(file).is_some_and(|run| is_intact(&run));
            // A running server truncates the runs that it has merged and removed.
            if !is_intact && disk.list()?.contains(name) {
                survey.faults.push(format!("{name}: damaged; the server builds its index again"));
            }
            survey.index_files += 1;
        }
        Ok(survey)
    }
}

fn is_intact<F: DiskFile>(run: &SortedRun<F>) -> bool {
    let mut page = 0;
    loop {
        match run.page(page) {
            Ok(records) if records.is_empty() => return true,
            Ok(_) => page += 1,
            Err(_) => return false,
        }
    }
}
