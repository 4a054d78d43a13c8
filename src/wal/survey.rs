//! Verifies every byte of a directory and reports every fault, without changing anything. `bank wal
//! verify` and `bank wal dump` use this.
//!
//! Unlike recovery, the survey does not try to explain damage. After each fault, it continues at
//! the next intact record.

use std::fmt;

use super::contents::LogContents;
use super::disk::{Disk, DiskFile};
use super::format::{
    BLOCK, BlockContent, Position, RecordDefect, RecordHeader, RecordKind, first_nonzero, record_at,
    segment_name, segment_number,
};
use super::metadata_copies::{FoundIdentity, find_identity};
use super::recover::{check_names, check_segment, damaged_file, gapless, read_block};
use super::scan::{UnreadableRange, read_sectors};
use super::snapshot::{self, Snapshot};
use super::sync_point::{FoundSyncPoint, SYNC_POINT, SyncPoint, read_sync_point};
use super::writer::io_error;
use super::{DirectoryIdentity, StorageError};
use crate::base::types::{Ballot, Slot, SnapshotInfo};

/// An intact record that the survey has found in a segment.
#[derive(Clone, Copy, Debug)]
pub struct SurveyedRecord<'a> {
    pub segment: u32,
    pub offset: u64,
    pub kind: &'static str,
    pub group: u64,
    /// Whether this is the last record of its group.
    pub last: bool,
    /// The slot of the record, or 0 for a promise. A history record has its last slot here, and its
    /// first slot in `ballot.round`.
    pub slot: Slot,
    pub ballot: Ballot,
    /// The promise in force after this record.
    pub promised: Ballot,
    /// The decided slot when the record was written, if the record states it.
    pub decided: Option<Slot>,
    pub payload: &'a [u8],
}

/// A location at which a file differs from what was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileFault {
    pub file: String,
    pub offset: Option<u64>,
    pub what: String,
}

impl fmt::Display for FileFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.offset {
            Some(offset) => write!(f, "{} at offset {offset}: {}", self.file, self.what),
            None => write!(f, "{}: {}", self.file, self.what),
        }
    }
}

impl From<StorageError> for FileFault {
    fn from(e: StorageError) -> FileFault {
        match e {
            StorageError::Damaged { file, offset, what } => FileFault { file, offset, what },
            StorageError::Io { file, doing, source } => {
                FileFault { file, offset: None, what: format!("cannot {doing}: {source}") }
            }
            other => FileFault { file: "directory".into(), offset: None, what: other.to_string() },
        }
    }
}

/// Result of verifying a directory.
#[derive(Clone, Default, Debug)]
pub struct DirectorySurvey {
    pub identity: Option<DirectoryIdentity>,
    pub segments: u32,
    pub records: u64,
    /// Number of complete groups.
    pub groups: u64,
    /// Size of all records, including their headers.
    pub bytes: u64,
    /// Snapshots that are completely intact.
    pub snapshots: Vec<SnapshotInfo>,
    /// A torn tail that the next start will discard (W1): a group that was being written and never
    /// confirmed.
    pub torn: Option<FileFault>,
    pub faults: Vec<FileFault>,
}

/// The state of a survey while it reads the segments.
struct SurveyWalk {
    survey: DirectorySurvey,
    /// The expected group of the next record, or `None` after a fault.
    expected: Option<u64>,
    /// Whether every record of the group so far was read.
    chained: bool,
    /// The last complete group. It ends at `end`.
    last_complete_group: u64,
    end: Position,
    /// The highest group of any record.
    highest: u64,
    /// Faults in the log, by position.
    found: Vec<(Position, FileFault)>,
    promised: Ballot,
    /// The summary of the log after the newest intact snapshot.
    contents: LogContents,
    sync_point: Option<SyncPoint>,
}

/// Verifies every file of a directory, and calls `show` for every intact record.
///
/// # Errors
///
/// Fails if the directory cannot be listed, or if it was never formatted and holds no log either.
pub fn survey<D: Disk>(
    disk: &D,
    mut show: impl FnMut(SurveyedRecord<'_>),
) -> Result<DirectorySurvey, StorageError> {
    let names = disk.list().map_err(io_error(".", "list the directory"))?;
    let mut survey = DirectorySurvey::default();
    let (identity, segment_bytes) = match find_identity(disk) {
        Ok(FoundIdentity { block: BlockContent { identity, segment_bytes, .. }, faults }) => {
            survey.faults.extend(faults);
            (identity, segment_bytes)
        }
        Err(e) => {
            let lost = match e {
                StorageError::NotFormatted => check_names(&names).err().unwrap_or(e),
                other => other,
            };
            if matches!(lost, StorageError::NotFormatted) {
                return Err(lost);
            }
            survey.faults.push(lost.into());
            // The header of every segment also has the identity.
            match names.iter().find_map(|name| owner(disk, name)) {
                Some(found) => found,
                None => return Ok(survey),
            }
        }
    };
    survey.identity = Some(identity);
    let slots: Vec<Slot> = names.iter().filter_map(|name| snapshot::slot_of(name)).collect();
    let starts = survey_snapshots(disk, &slots, &identity, &mut survey);
    let sync_point = match read_sync_point(disk, identity.incarnation) {
        Ok(FoundSyncPoint { sync_point, faults, .. }) => {
            survey.faults.extend(faults);
            Some(sync_point)
        }
        Err(e) => {
            survey.faults.push(e.into());
            None
        }
    };
    // As at a start, some of the oldest segments may have reappeared after a power failure.
    let numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
    let segments = gapless(numbers).unwrap_or(1..=1);
    let (first, last) = if slots.is_empty() { (1, *segments.end()) } else { segments.into_inner() };
    let newest = starts.iter().max_by_key(|(slot, _)| *slot).map(|(_, segment)| *segment);
    let needed = if slots.is_empty() { newest } else { newest.or(Some(1)) };
    if let Some(segment) = needed
        && !(first..=last).contains(&segment)
    {
        let what = "missing, and the log after the newest intact snapshot continues in it";
        survey.faults.push(damaged_file(&segment_name(segment), None, what).into());
    }
    let mut walk = SurveyWalk {
        survey,
        expected: (first == 1).then_some(1),
        chained: first == 1,
        last_complete_group: 0,
        end: Position::start_of(first),
        highest: 0,
        found: Vec::new(),
        promised: Ballot::ZERO,
        contents: LogContents::after_snapshot(
            starts.iter().map(|(slot, _)| *slot).max().unwrap_or_default(),
            Slot::ZERO,
        ),
        sync_point,
    };
    for number in first..=last {
        walk.segment(disk, number, identity, segment_bytes, &mut show);
    }
    Ok(walk.finish())
}

/// Verifies the snapshots. Returns the slot of each intact one, and the segment where its log
/// continues.
fn survey_snapshots<D: Disk>(
    disk: &D,
    slots: &[Slot],
    identity: &DirectoryIdentity,
    survey: &mut DirectorySurvey,
) -> Vec<(Slot, u32)> {
    let mut starts = Vec::new();
    for slot in slots {
        let opened = snapshot::open(disk, *slot, identity, false);
        match opened.and_then(|snapshot| Ok((snapshot.damaged_pieces(disk)?, snapshot))) {
            Ok((damaged, Snapshot { info, start, .. })) if damaged.is_empty() => {
                starts.push((info.slot, start.at.segment));
                survey.snapshots.push(info);
            }
            Ok((damaged, _)) => survey.faults.extend(damaged.into_iter().map(FileFault::from)),
            Err(e) => survey.faults.push(e.into()),
        }
    }
    starts
}

/// Returns the identity and the segment size from the header of `name`, if that file is a readable
/// segment.
fn owner<D: Disk>(disk: &D, name: &str) -> Option<(DirectoryIdentity, u64)> {
    let number = segment_number(name)?;
    let block = read_block(&disk.open(name).ok()?, name).ok()?;
    (block.segment == number).then_some((block.identity, block.segment_bytes))
}

impl SurveyWalk {
    fn fault(&mut self, at: Position, what: impl Into<String>) {
        let fault = FileFault { file: segment_name(at.segment), offset: Some(at.offset), what: what.into() };
        self.found.push((at, fault));
        self.break_chain();
    }

    fn break_chain(&mut self) {
        self.expected = None;
        self.chained = false;
    }

    fn segment<D: Disk>(
        &mut self,
        disk: &D,
        number: u32,
        identity: DirectoryIdentity,
        size: u64,
        show: &mut impl FnMut(SurveyedRecord<'_>),
    ) {
        let start = Position { segment: number, offset: 0 };
        let name = segment_name(number);
        let file = match disk.open(&name) {
            Ok(file) => file,
            Err(e) => {
                let gone = e.kind() == std::io::ErrorKind::NotFound;
                let what = if gone { "missing".into() } else { format!("cannot open: {e}") };
                self.found.push((start, FileFault { file: name, offset: None, what }));
                return self.break_chain();
            }
        };
        self.survey.segments += 1;
        if let Err(e) = check_segment(disk, number, identity, size) {
            self.found.push((start, e.into()));
            self.break_chain();
        }
        let mut image = vec![0; size as usize];
        let len = file.len().unwrap_or(0).min(size);
        for UnreadableRange { from, to, why } in read_sectors(&file, &mut image[..len as usize]) {
            let at = Position { segment: number, offset: from };
            self.fault(at, format!("cannot read {} bytes: {why}", to - from));
        }
        let mut offset = BLOCK;
        while offset < size {
            let at = Position { segment: number, offset };
            match record_at(&image, offset) {
                Ok((header, kind)) if header.segment.get() == number => {
                    offset += header.record_bytes();
                    let payload = &image[at.offset as usize + size_of::<RecordHeader>()..];
                    self.record(at, &header, kind, &payload[..header.payload_len.get() as usize], show);
                    if kind == RecordKind::End {
                        if let Some(i) = first_nonzero(&image[offset as usize..]) {
                            let at = Position { segment: number, offset: offset + i as u64 };
                            self.fault(at, "not zero after the last record of the segment");
                        }
                        return;
                    }
                }
                found => {
                    let what = found.map_or_else(RecordDefect::text, |_| "record of another segment");
                    if first_nonzero(&image[offset as usize..]).is_none() {
                        // The log ends here unless more follows in later segments.
                        return;
                    }
                    self.fault(at, what);
                    let mut later = (offset + 8..size).step_by(8);
                    let is_intact = |at: &u64| {
                        record_at(&image, *at).is_ok_and(|(header, _)| header.segment.get() == number)
                    };
                    match later.find(is_intact) {
                        Some(next) => offset = next,
                        None => return,
                    }
                }
            }
        }
    }

    fn record(
        &mut self,
        at: Position,
        header: &RecordHeader,
        kind: RecordKind,
        payload: &[u8],
        show: &mut impl FnMut(SurveyedRecord<'_>),
    ) {
        let group = header.group.get();
        if let Some(expected) = self.expected.filter(|expected| *expected != group) {
            self.fault(at, format!("record of group {group} where one of group {expected} should be"));
        } else if self.expected.is_none() && group <= self.last_complete_group {
            self.fault(at, format!("record of group {group} after group {}", self.last_complete_group));
        }
        self.survey.records += 1;
        self.survey.bytes += header.record_bytes();
        self.highest = self.highest.max(group);
        self.promised = self.promised.max(header.promise());
        self.expected = Some(if header.is_last() { group + 1 } else { group });
        // Other checks report impossible records.
        _ = self.contents.note(kind, Slot(header.slot.get()), header.ballot(), at);
        self.contents.publish_staged();
        show(SurveyedRecord {
            segment: at.segment,
            offset: at.offset,
            kind: kind.name(),
            group,
            last: header.is_last(),
            slot: Slot(header.slot.get()),
            ballot: header.ballot(),
            promised: header.promise(),
            decided: header.decided(),
            payload,
        });
        if header.is_last() {
            let end = Position { segment: at.segment, offset: at.offset + header.record_bytes() };
            if std::mem::replace(&mut self.chained, true) {
                self.survey.groups += 1;
                self.last_complete_group = self.last_complete_group.max(group);
                self.end = end;
            }
            let of_group = self.sync_point.filter(|sync_point| sync_point.group == group);
            if of_group
                .is_some_and(|sync_point| sync_point.end != end || sync_point.promised != header.promise())
            {
                let what = format!("disagrees with the log on how group {group} ends");
                self.survey.faults.push(FileFault { file: SYNC_POINT.into(), offset: None, what });
            }
        }
    }

    fn finish(mut self) -> DirectorySurvey {
        let sync_point = self.sync_point.map_or(0, |sync_point| sync_point.group);
        let in_tail = |at: &Position| *at >= self.end;
        // W1: only the group after the last complete one may be torn, and only if the sync point
        // does not cover it.
        let may_be_torn =
            self.highest <= self.last_complete_group + 1 && sync_point <= self.last_complete_group;
        let (tail, damage): (Vec<_>, Vec<_>) = self
            .found
            .into_iter()
            .partition(|(at, fault)| may_be_torn && in_tail(at) && fault.offset.is_some());
        self.survey.faults.extend(damage.into_iter().map(|(_, fault)| fault));
        let unfinished = self.highest > self.last_complete_group;
        self.survey.torn = tail.into_iter().map(|(_, fault)| fault).next().or_else(|| {
            (unfinished && may_be_torn).then(|| FileFault {
                file: segment_name(self.end.segment),
                offset: Some(self.end.offset),
                what: format!("group {} is not complete", self.highest),
            })
        });
        if sync_point > self.last_complete_group {
            let what = format!(
                "write group {sync_point} was synced, but the log is intact only up to group {}",
                self.last_complete_group
            );
            self.survey.faults.push(FileFault { file: SYNC_POINT.into(), offset: None, what });
        }
        let jumped = self.sync_point.map_or(Slot::ZERO, |sync_point| sync_point.jump.slot);
        let file = snapshot::name(jumped);
        if self.contents.values_present_to < jumped
            && self.survey.faults.iter().all(|fault| fault.file != file)
        {
            let what = format!(
                "missing; this snapshot came from another server, and the log reaches only slot {}",
                self.contents.values_present_to
            );
            self.survey.faults.push(FileFault { file, offset: None, what });
        }
        if unfinished && !may_be_torn && self.survey.faults.is_empty() {
            let what = format!("write group {} is not complete, although it was synced", self.highest);
            let file = segment_name(self.end.segment);
            let offset = Some(self.end.offset);
            self.survey.faults.push(FileFault { file, offset, what });
        }
        self.survey
    }
}

/// Returns the verified pieces of a snapshot.
///
/// # Errors
///
/// Fails if the snapshot does not exist, is damaged, or cannot be read.
pub(crate) fn snapshot_pieces<D: Disk>(
    disk: &D,
    identity: &DirectoryIdentity,
    slot: Slot,
) -> Result<impl Iterator<Item = std::io::Result<Vec<u8>>>, StorageError> {
    let snapshot = snapshot::open(disk, slot, identity, false)?;
    Ok((0..snapshot.info.pieces()).map(move |n| snapshot.read_piece(disk, n)))
}
