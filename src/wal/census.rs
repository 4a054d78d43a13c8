//! The *census* checks about once a second that a restart would find all files of the log, and
//! replaces those that are lost while memory still has their content (W5).
//!
//! Writes to a removed file succeed, so nothing else would notice the loss before the restart. A
//! step reads the length and the header of one file (Q6).
//!
//! Small files are written again. A lost segment or snapshot is not: the log continues in an intact
//! segment, and a new snapshot makes everything before that unnecessary.

use std::io::{self, ErrorKind};
use std::time::Duration;

use super::disk::Disk;
use super::format::{BlockContent, IDENTITY, segment_name};
use super::metadata_copies::{self, SPARE};
use super::recover::{check_segment, damaged_file};
use super::snapshot::{self, RecoveryStart};
use super::sync_point::{self, SYNC_POINT};
use super::writer::{Wal, io_error, is_full};
use super::{StorageError, held_level};
use crate::base::types::{Slot, Time};
use crate::support::data_files::FileKind;

/// A round begins after this time, and [`INTERVAL_PER_FILE`] later for each file of the last one.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_FILE: Duration = Duration::from_millis(2);
/// The number of rounds that ask for no snapshot after one has found no space.
const ROUNDS_WITHOUT_SPACE: u32 = 10;

/// A file that a restart needs.
#[derive(Clone, Copy, Debug)]
enum NeededFile {
    Identity,
    SyncPoint,
    SecondCopies,
    Witness,
    HeldLevel,
    Snapshot(Slot),
    Segment(u32),
}

#[derive(Default, Debug)]
pub(super) struct Census {
    /// The files that this round has yet to check, the next one last.
    unchecked: Vec<NeededFile>,
    next_round: Time,
    /// The error that has ended the last round early.
    obstacle: Option<String>,
    /// Whether a segment or snapshot is lost, and no later snapshot has replaced it.
    pub needs_snapshot: bool,
    /// The number of the last lost segment that had records, or 0.
    pub last_lost_segment: u32,
    rounds_without_space: u32,
}

impl Census {
    pub(super) fn note_no_space_for_snapshot(&mut self) {
        self.rounds_without_space = ROUNDS_WITHOUT_SPACE;
    }
}

/// The result of one step of the census.
pub(crate) enum CensusStep {
    Nothing,
    /// A file was lost, as the text describes. It is replaced, or the next snapshot will do that.
    Lost(String),
    /// A snapshot of the present state would replace what is lost.
    WantsSnapshot,
}

/// The reason why a restart would not find everything that it needs.
pub(crate) enum MissingFiles<'a> {
    UntilSnapshot,
    /// This error keeps the server from replacing a file.
    Unwritable(&'a str),
}

impl<D: Disk> Wal<D> {
    /// The time at which [`Wal::advance_census`] has something to do.
    pub(crate) fn census_due(&self) -> Time {
        if self.census.unchecked.is_empty() { self.census.next_round } else { Time::default() }
    }

    /// Makes the next round begin as soon as the present one has ended.
    pub(crate) fn hasten_census(&mut self) {
        self.census.next_round = Time::default();
    }

    pub(crate) fn missing_files(&self) -> Option<MissingFiles<'_>> {
        let unwritable = self.census.obstacle.as_deref().map(MissingFiles::Unwritable);
        unwritable.or(self.census.needs_snapshot.then_some(MissingFiles::UntilSnapshot))
    }

    /// Whether the snapshot that replaces lost files is being written.
    pub(crate) fn is_replacing_files(&self) -> bool {
        self.census.needs_snapshot && self.writing.is_some()
    }

    /// Checks the next file, if that is due. `applied` is the slot of the state in memory. Call
    /// this between turns.
    ///
    /// # Errors
    ///
    /// Fails if the disk failed. The log is then unusable.
    pub(crate) fn advance_census(&mut self, now: Time, applied: Slot) -> io::Result<CensusStep> {
        self.check()?;
        if now < self.census_due() || self.has_pending() {
            return Ok(CensusStep::Nothing);
        }
        self.count_next_file(now, applied).or_else(|e| {
            let is_of_operator = matches!(
                e.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::ResourceBusy
            );
            self.check()?;
            if !is_of_operator && !is_full(&e) {
                return Err(self.poison("replacing a lost file".into(), e));
            }
            self.census.obstacle = Some(e.to_string());
            self.census.unchecked.clear();
            Ok(CensusStep::Nothing)
        })
    }

    fn count_next_file(&mut self, now: Time, applied: Slot) -> io::Result<CensusStep> {
        if self.census.unchecked.is_empty() {
            let files = FileKind::ALL.into_iter().rev().flat_map(|kind| self.needed_files(kind));
            self.census.unchecked = files.collect();
            self.census.next_round =
                now + ROUND_INTERVAL + INTERVAL_PER_FILE * self.census.unchecked.len() as u32;
            self.census.rounds_without_space = self.census.rounds_without_space.saturating_sub(1);
            self.disk.keep_locked()?;
        }
        let file = self.census.unchecked.pop().expect("every round checks the identity");
        match self.verify(file) {
            Ok(()) => {}
            // The process is out of file descriptors, which says nothing about the file.
            Err(StorageError::Io { source, .. }) if is_full(&source) => {}
            Err(loss) => {
                // W5: the path may lead to the directory of another server by now.
                self.disk.keep_locked()?;
                self.replace(file)?;
                return Ok(CensusStep::Lost(loss.what()));
            }
        }
        if !self.census.unchecked.is_empty() {
            return Ok(CensusStep::Nothing);
        }
        self.census.obstacle = None;
        let wants_snapshot = self.census.needs_snapshot
            && self.census.rounds_without_space == 0
            && self.writing.is_none()
            && self.replaces_losses(applied, self.recovery_start(applied));
        Ok(if wants_snapshot { CensusStep::WantsSnapshot } else { CensusStep::Nothing })
    }

    /// Whether a restart from a snapshot of `slot`, whose log begins at `start`, needs no lost
    /// file. It does as long as a vote in a lost segment is undecided.
    pub(super) fn replaces_losses(&self, slot: Slot, start: RecoveryStart) -> bool {
        start.at.segment > self.census.last_lost_segment && slot >= self.jump.slot
    }

    fn needed_files(&self, kind: FileKind) -> Vec<NeededFile> {
        match kind {
            FileKind::Identity => vec![NeededFile::Identity],
            FileKind::SyncPoint => vec![NeededFile::SyncPoint],
            FileKind::SecondCopies => vec![NeededFile::SecondCopies],
            FileKind::Witness => vec![NeededFile::Witness],
            FileKind::HeldLevel => vec![NeededFile::HeldLevel],
            FileKind::Snapshot => self.snapshots.slots().map(NeededFile::Snapshot).collect(),
            FileKind::Segment => self.needed_segments().map(NeededFile::Segment).collect(),
            // Each round begins with the lock.
            FileKind::Lock => Vec::new(),
            // The keeper of the journal checks these on its own thread (J9, J10).
            FileKind::Journal | FileKind::Index | FileKind::ColdPath | FileKind::ColdReserve => Vec::new(),
            // A restart does without these.
            FileKind::Unfinished | FileKind::Rejected | FileKind::FoundingLevel | FileKind::LastBackup => {
                Vec::new()
            }
        }
    }

    /// The segments from the oldest snapshot on, including those that are prepared for later.
    fn needed_segments(&self) -> std::ops::RangeInclusive<u32> {
        let first = self.snapshots.first_segment().unwrap_or(self.retired);
        first.max(self.census.last_lost_segment + 1)..=self.end.segment + self.ahead.count()
    }

    fn identity_block(&self) -> BlockContent {
        BlockContent { identity: self.identity, segment: 0, segment_bytes: self.segment_bytes }
    }

    /// Fails if `file` is still needed, and is missing, has the wrong length, or lacks its header.
    fn verify(&self, file: NeededFile) -> Result<(), StorageError> {
        let disk = &self.disk;
        let check = |name: &str, is_intact: &dyn Fn(&D::File) -> bool| match is_intact(
            &disk.open(name).map_err(io_error(name, "open"))?,
        ) {
            true => Ok(()),
            false => Err(damaged_file(name, None, "it is not what this server has written")),
        };
        let has_identity = |file: &D::File| metadata_copies::has_current_block(file, &self.identity_block());
        let has_sync_point = |file: &D::File, name: &str| {
            sync_point::is_stored(file, name, &self.sync_point(), self.identity.incarnation)
        };
        match file {
            NeededFile::Identity => check(IDENTITY, &has_identity),
            NeededFile::SyncPoint => check(SYNC_POINT, &|file| has_sync_point(file, SYNC_POINT)),
            NeededFile::SecondCopies if self.sync_points.has_spare() => {
                check(SPARE, &|file| has_identity(file) && has_sync_point(file, SPARE))
            }
            NeededFile::Witness if let Some(name) = self.witness.newest_file() => {
                check(name, &|file| self.decode_memory(file).is_some())
            }
            NeededFile::HeldLevel if let Some(level) = self.held_level => {
                check(&held_level::file_name(level), &|_| true)
            }
            NeededFile::Snapshot(slot) if self.snapshots.contains(slot) => {
                let opened = snapshot::open(disk, slot, &self.identity, false)?;
                check(&snapshot::name(slot), &|file| opened.has_outer_pieces(file))
            }
            NeededFile::Segment(number) if self.needed_segments().contains(&number) => {
                check_segment(disk, number, self.identity, self.segment_bytes)?;
                let name = segment_name(number);
                let mut open = (self.end.segment..).zip([&self.active].into_iter().chain(self.ahead.files()));
                match open.any(|(of, file)| of == number && !disk.leads_to(&name, file)) {
                    true => Err(damaged_file(
                        &name,
                        None,
                        "it was replaced by a copy while the server had it open",
                    )),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn replace(&mut self, file: NeededFile) -> io::Result<()> {
        let block = self.identity_block();
        let sync_point = self.sync_point();
        match file {
            NeededFile::Identity => {
                drop(metadata_copies::write_atomically(&self.disk, IDENTITY, &block.encode())?)
            }
            NeededFile::SyncPoint => self.sync_points.replace_primary(&self.disk, &block, &sync_point)?,
            NeededFile::SecondCopies => self.sync_points.replace_spare(&self.disk, &block, &sync_point)?,
            NeededFile::Witness => self.store_memory_again()?,
            NeededFile::HeldLevel => self.set_held_level(self.held_level)?,
            NeededFile::Snapshot(slot) => self.distrust_snapshot(slot),
            NeededFile::Segment(number) if number > self.end.segment => self.discard_prepared_from(number)?,
            NeededFile::Segment(number) => {
                if number == self.end.segment {
                    self.continue_in_next_segment()?;
                }
                self.census.last_lost_segment = number;
                self.census.needs_snapshot = true;
            }
        }
        Ok(())
    }
}
