//! Removes the files that a new snapshot makes unnecessary: old snapshots, and the segments of the
//! log before them. The *audit log* consists of the old segments that a restart does not need.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use super::disk::Disk;
use super::format::{Position, segment_name, segment_number};
use super::snapshot::{self, Pieces, RecoveryStart, Snapshot, SnapshotWriter};
use super::sync_point::Jump;
use super::writer::{Wal, fatal_error, is_full};
use crate::base::types::{Slot, SnapshotInfo};

/// The limits of the audit log, which is the log that is kept beyond what a restart needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// Maximum size of the audit log, rounded up to whole segments.
    pub audit_bytes: u64,
    /// Maximum age of the newest record in a segment of the audit log.
    pub audit_age: Option<Duration>,
}

/// Keeps everything.
impl Default for Retention {
    fn default() -> Retention {
        Retention { audit_bytes: u64::MAX, audit_age: None }
    }
}

/// The snapshots from which recovery can start.
#[derive(Debug)]
pub(super) struct KeptSnapshots {
    /// The snapshots, the newest last.
    kept: Vec<Snapshot>,
    /// The slots of the snapshots of which a piece was read since the newest one was finished.
    sent: BTreeSet<Slot>,
}

impl KeptSnapshots {
    pub(crate) fn new(kept: Vec<Snapshot>) -> KeptSnapshots {
        KeptSnapshots { kept, sent: BTreeSet::new() }
    }

    /// Returns the newest snapshot.
    fn newest(&self) -> Option<SnapshotInfo> {
        self.kept.last().map(|snapshot| snapshot.info)
    }

    /// Adds a new snapshot, and removes the oldest if there are more than two. A snapshot that
    /// another server is fetching is kept for a while, with the log after it.
    fn add(&mut self, snapshot: Snapshot) {
        self.kept.retain(|kept| kept.info.slot != snapshot.info.slot);
        self.kept.push(snapshot);
        let done = |s: &Snapshot| !self.sent.contains(&s.info.slot);
        while self.kept.len() > 2 && (self.kept.len() > 2 + MAX_FETCHED_SNAPSHOTS || done(&self.kept[0])) {
            self.kept.remove(0);
        }
        self.sent.clear();
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.kept.iter().map(|snapshot| snapshot.info.slot)
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.slots().any(|kept| kept == slot)
    }

    /// The first segment that a restart from any of the snapshots reads.
    pub(super) fn first_segment(&self) -> Option<u32> {
        self.kept.iter().map(|snapshot| snapshot.start.at.segment).min()
    }
}

/// The files that have to be removed when they are no longer needed. The log keeps this list,
/// because listing a directory with a long journal would take too long for a turn (Q6).
#[derive(Default, Debug)]
pub(super) struct OldFiles {
    /// The slots of all snapshots on disk, including those that are damaged.
    snapshots: BTreeSet<Slot>,
    /// The segments before the oldest. Removed ones may have reappeared after a power failure.
    stray_segments: BTreeSet<u32>,
}

impl OldFiles {
    pub(super) fn among(names: &[String], oldest: u32) -> OldFiles {
        let segments = names.iter().filter_map(|name| segment_number(name));
        OldFiles {
            snapshots: names.iter().filter_map(|name| snapshot::slot_of(name)).collect(),
            stray_segments: segments.filter(|number| *number < oldest).collect(),
        }
    }
}

/// Removes a file, unless it is lost already (W2).
pub(super) fn remove_if_present(disk: &impl Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The maximum number of segments that are removed between two turns. Each takes about a
/// millisecond, and there may be hundreds.
const REMOVED_AT_ONCE: usize = 4;
/// Maximum number of old snapshots that are kept because servers still fetch them.
const MAX_FETCHED_SNAPSHOTS: usize = 4;

impl<D: Disk> Wal<D> {
    /// Starts to write a snapshot, which [`Wal::prepare_ahead`] continues. Every slot up to the
    /// snapshot's must be decided. `is_received` means that another server sent the snapshot, so
    /// that this log does not lead up to it.
    ///
    /// Has no effect if a snapshot of a later slot exists, or one of the same slot and no file is
    /// lost. Only a newer snapshot from another server cancels one that is being written.
    pub fn begin_snapshot(&mut self, source: Box<dyn Pieces>, is_received: bool) -> io::Result<()> {
        self.check()?;
        let slot = source.info().slot;
        let newest = self.snapshots.newest().map_or(Slot::ZERO, |info| info.slot);
        let is_renewal = self.census.needs_snapshot && !is_received && self.snapshots.contains(slot);
        let is_needed = slot > newest || slot == newest && is_renewal;
        if !is_needed || self.writing.as_ref().is_some_and(|w| w.slot() >= slot || !is_received) {
            return Ok(());
        }
        self.abandon_snapshot()?;
        self.writing = Some(SnapshotWriter::new(source, self.recovery_start(slot), is_received));
        Ok(())
    }

    /// Returns the position from which the log has every vote for a slot above `slot`.
    pub(super) fn recovery_start(&self, slot: Slot) -> RecoveryStart {
        // Later votes are appended to the end of the log, whatever their slots.
        match self.contents.lowest_above(slot) {
            Some(lowest) => {
                let start = self.boundary_before(lowest);
                // A snapshot from another server may have arrived after this position. The sync
                // point records that too, but may be lost.
                RecoveryStart { high_water: start.high_water.max(self.jump.slot), ..start }
            }
            None => RecoveryStart { group: self.group, at: self.end, high_water: self.contents.high_water },
        }
    }

    /// Returns the last position from which recovery reads the record at `at`. It lies in an
    /// earlier segment if the record's group begins there.
    pub(super) fn boundary_before(&self, at: Position) -> RecoveryStart {
        let start = self.boundaries.values().rev().find(|start| start.at <= at);
        *start.expect("W2: every value that is read follows a boundary")
    }

    /// Cancels the snapshot that is being written.
    pub(super) fn abandon_snapshot(&mut self) -> io::Result<()> {
        let Some(writing) = self.writing.take() else { return Ok(()) };
        let name = snapshot::name(writing.slot());
        writing.abandon(&self.disk).map_err(|e| self.poison(format!("{name}.new: giving it up"), e))
    }

    /// Writes one piece of the snapshot. Returns true if there was work.
    pub(super) fn write_snapshot(&mut self) -> io::Result<bool> {
        let Some(writing) = &mut self.writing else { return Ok(false) };
        let slot = writing.slot();
        match writing.step(&self.disk, &self.identity, self.contents.promised) {
            Ok(None) => Ok(true),
            Ok(Some(snapshot)) => {
                self.writing = None;
                self.adopt_snapshot(snapshot).map_err(|e| {
                    self.poison(format!("{}: retiring the log before it", snapshot::name(slot)), e)
                })?;
                Ok(true)
            }
            // A snapshot can wait for space, and the existing ones remain valid.
            Err(e) if is_full(&e) => {
                self.census.note_no_space_for_snapshot();
                self.abandon_snapshot().map(|()| false)
            }
            // W5: somebody has removed the unfinished file.
            Err(e) if e.kind() == io::ErrorKind::NotFound => self.abandon_snapshot().map(|()| false),
            Err(e) => Err(self.poison(snapshot::name(slot), e)),
        }
    }

    /// Handles a finished snapshot: removes the oldest snapshot if there are more than two, and
    /// *retires* (marks for removal) the segments that neither recovery nor the audit log needs.
    fn adopt_snapshot(&mut self, snapshot: Snapshot) -> io::Result<()> {
        if snapshot.is_received {
            // The log does not lead from the older snapshots to this one, so the server must notice
            // if this one is lost. The sync point therefore records it before the server reports
            // having reached its slot (P1).
            self.snapshots = KeptSnapshots::new(Vec::new());
            self.contents.jump(snapshot.info.slot);
            // An older snapshot does not make up for a lost one, because the log does not lead from
            // the older snapshot to the slot of the lost one.
            if snapshot.info.slot >= self.jump.slot {
                self.jump = Jump { slot: snapshot.info.slot, lost_at_group: 0 };
            }
            self.write_sync_point()?;
            self.sync_points.sync().map_err(fatal_error)?;
        }
        let ends_loss =
            self.census.needs_snapshot && self.replaces_losses(snapshot.info.slot, snapshot.start);
        if ends_loss {
            self.census.needs_snapshot = false;
            self.snapshots.kept.retain(|kept| kept.start.at.segment > self.census.last_lost_segment);
        }
        self.snapshots.add(snapshot);
        self.old_files.snapshots.insert(snapshot.info.slot);
        for slot in self.old_files.snapshots.extract_if(.., |slot| !self.snapshots.contains(*slot)) {
            remove_if_present(&self.disk, &snapshot::name(slot))?;
        }
        // Make the removal durable before the log after the removed snapshots is removed.
        self.disk.sync_dir()?;
        let kept = &self.snapshots.kept;
        if snapshot.is_received || ends_loss || kept.len() >= 2 {
            let Snapshot { info, start, .. } = kept[0];
            self.contents.forget(info.slot);
            self.retire_segments(start.at.segment)?;
        }
        Ok(())
    }

    /// Retires the oldest segments before `needed` until the audit log meets its limits of size and
    /// age.
    fn retire_segments(&mut self, needed: u32) -> io::Result<()> {
        let audit = self.retention.audit_bytes.div_ceil(self.segment_bytes);
        let mut first = needed.saturating_sub(u32::try_from(audit).unwrap_or(u32::MAX)).max(self.retired);
        // W5: the audit log has no gaps, so it begins after a lost segment.
        first = first.max(needed.min(self.census.last_lost_segment + 1));
        if let Some(max_age) = self.retention.audit_age {
            let old = |segment| match self.disk.age(&segment_name(segment)) {
                // The segment was lost to damage long ago (W2).
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(true),
                age => age.map(|age| age > max_age),
            };
            while first < needed && old(first)? {
                first += 1;
            }
        }
        if first == self.retired {
            return Ok(());
        }
        // Recovery starts at the sync point if that is older than the snapshot, so the sync point
        // must not refer to a removed segment.
        self.sync_points.sync().map_err(fatal_error)?;
        self.retired = first;
        Ok(())
    }

    /// Removes some of the retired segments, the oldest first. Returns true if there was work.
    pub(super) fn remove_retired(&mut self) -> io::Result<bool> {
        if self.oldest >= self.retired {
            return Ok(false);
        }
        for _ in 0..REMOVED_AT_ONCE {
            if let Some(stray) = self.old_files.stray_segments.pop_first() {
                remove_if_present(&self.disk, &segment_name(stray))?;
            } else if self.oldest < self.retired {
                remove_if_present(&self.disk, &segment_name(self.oldest))?;
                self.oldest += 1;
            }
        }
        if self.oldest == self.retired {
            self.boundaries.retain(|segment, _| *segment >= self.retired);
            self.disk.sync_dir()?;
        }
        Ok(true)
    }

    /// Deletes a few of the old segments that exceed the audit log's limits of size or age.
    /// [`Wal::prepare_ahead`] deletes the rest.
    ///
    /// # Errors
    ///
    /// Fails if the disk failed. The log is then unusable.
    pub fn trim_audit_log(&mut self) -> io::Result<()> {
        self.check()?;
        let [older, _, ..] = &self.snapshots.kept[..] else { return Ok(()) };
        let needed = older.start.at.segment;
        let retired = self.retire_segments(needed).and_then(|()| self.remove_retired());
        retired.map(drop).map_err(|e| self.poison("retiring old log".into(), e))
    }

    /// Returns the number of the oldest remaining segment.
    pub fn oldest_segment(&self) -> u32 {
        self.oldest
    }

    /// Returns the size of all complete segments, including those prepared for later.
    pub(crate) fn segments_bytes(&self) -> u64 {
        let last = self.end.segment + self.ahead.count();
        u64::from(last + 1 - self.oldest) * self.segment_bytes
    }

    /// Returns the slot of the last snapshot that this server received from another server and
    /// continued from. The log does not lead up to that slot.
    pub(crate) fn received_snapshot(&self) -> Option<Slot> {
        Some(self.jump.slot).filter(|slot| *slot > Slot::ZERO)
    }

    /// Returns the newest snapshot on disk.
    pub fn snapshot(&self) -> Option<SnapshotInfo> {
        self.snapshots.newest()
    }

    /// Reads and verifies the `n`-th piece of the snapshot of `slot`. Returns `None` if it does not
    /// exist.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read, or the piece is damaged.
    pub fn read_piece(&mut self, slot: Slot, n: u64) -> io::Result<Option<Vec<u8>>> {
        let mut kept = self.snapshots.kept.iter();
        let Some(snapshot) = kept.find(|s| s.info.slot == slot && n < s.info.pieces()) else {
            return Ok(None);
        };
        self.snapshots.sent.insert(slot);
        snapshot.read_piece(&self.disk, n).map(Some)
    }

    /// W2: stops using a snapshot that cannot be read, and asks for a new one (W5). Its file stays
    /// until that is finished.
    pub fn distrust_snapshot(&mut self, slot: Slot) {
        self.snapshots.kept.retain(|snapshot| snapshot.info.slot != slot);
        self.census.needs_snapshot = true;
    }
}
