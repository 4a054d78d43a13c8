//! Follows the chain of records when a log is opened, and separates intact records from torn tails
//! (W1) and damage (W2).

use std::collections::BTreeSet;
use std::io;

use super::contents::LogContents;
use super::disk::{Disk, DiskFile};
use super::format::{
    BLOCK, BlockContent, HEADER, Position, RecordDefect, RecordHeader, RecordKind, check_payload,
    first_nonzero, record_at, segment_name, segment_name_new,
};
use super::recover::{UNPROVED, check_segment, damaged_file, is_one_bit_off};
use super::snapshot::RecoveryStart;
use super::sync_point::{FoundSyncPoint, SLOT_BYTES, SYNC_POINT, SyncPoint};
use super::writer::io_error;
use super::{DirectoryIdentity, FileFault, StorageError};
use crate::base::types::Slot;
use crate::base::vec_map::VecMap;

/// The smallest unit that a disk loses, in bytes.
const SECTOR: usize = 512;

const GONE: &str =
    "missing, truncated or without its header; the log continues in this file, so records may be lost";

/// A record of the group that is being read, and whether its payload is intact.
struct UncommittedHeader {
    header: RecordHeader,
    kind: RecordKind,
    at: Position,
    is_intact: bool,
}

pub(super) struct Scan<'a, D> {
    pub disk: &'a D,
    pub identity: DirectoryIdentity,
    /// The number of the last segment that exists or should exist.
    pub last_segment: u32,
    pub segment_bytes: u64,
    pub sync_point: SyncPoint,
    /// Whether the other slot of the sync point is lost, which may have been the newer one.
    pub sync_point_lost: bool,
    pub contents: LogContents,
    /// The last complete group. It ends at `end`.
    pub group: u64,
    pub end: Position,
    pub boundaries: VecMap<u32, RecoveryStart>,
    /// The damage that was found.
    pub faults: Vec<FileFault>,
    /// Segments that are missing, too short, partly unreadable, or without a header.
    broken: BTreeSet<u32>,
    /// Segments whose content is unknown, completely or from some point on.
    gone: BTreeSet<u32>,
    /// The number of the last segment that has a file.
    last_created_segment: u32,
    /// The records of the group that is being read. They take effect once the group's last record
    /// is found, or is known to have existed.
    open: Vec<UncommittedHeader>,
    /// The content of segment `loaded`.
    image: Vec<u8>,
    loaded: u32,
}

/// The position where the chain stops, and the reason.
struct ChainStop {
    at: Position,
    bad: Option<RecordDefect>,
    why: &'static str,
}

/// A range of a file that the disk cannot read.
pub(super) struct UnreadableRange {
    pub from: u64,
    pub to: u64,
    pub why: String,
}

/// Reads the start of a file into `image`, sector by sector if necessary. Fills unreadable sectors
/// with zeros, and returns their ranges.
pub(super) fn read_sectors<F: DiskFile>(file: &F, image: &mut [u8]) -> Vec<UnreadableRange> {
    let mut ranges: Vec<UnreadableRange> = Vec::new();
    if file.read_at(image, 0).is_ok() {
        return ranges;
    }
    let mut from = 0;
    for sector in image.chunks_mut(SECTOR) {
        let to = from + sector.len() as u64;
        if let Err(e) = file.read_at(sector, from) {
            sector.fill(0);
            match ranges.last_mut().filter(|range| range.to == from) {
                Some(range) => range.to = to,
                None => ranges.push(UnreadableRange { from, to, why: e.to_string() }),
            }
        }
        from = to;
    }
    ranges
}

impl<'a, D: Disk> Scan<'a, D> {
    pub(crate) fn new(
        disk: &'a D,
        block: &BlockContent,
        last_created: u32,
        found: &FoundSyncPoint,
        contents: LogContents,
        start: RecoveryStart,
    ) -> Scan<'a, D> {
        let FoundSyncPoint { sync_point, lost: sync_point_lost, .. } = *found;
        Scan {
            disk,
            identity: block.identity,
            last_segment: last_created.max(sync_point.end.segment),
            last_created_segment: last_created,
            segment_bytes: block.segment_bytes,
            sync_point,
            sync_point_lost,
            contents,
            group: start.group,
            end: start.at,
            boundaries: VecMap::from([(start.at.segment, start)]),
            faults: Vec::new(),
            broken: BTreeSet::new(),
            gone: BTreeSet::new(),
            open: Vec::new(),
            image: Vec::new(),
            loaded: 0,
        }
    }

    /// Reads the whole log from `start` on, erases any torn tail (W1), and rewrites and syncs
    /// everything above the sync point. Returns a description of the torn tail, if there was one.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read or written, or if the extent of a loss cannot be bounded.
    pub(crate) fn run(&mut self, start: RecoveryStart) -> Result<Option<String>, StorageError> {
        if self.sync_point.group == 0 && self.sync_point.end != Position::start_of(1) {
            return Err(damaged_file(SYNC_POINT, 0, "group 0 does not end at the start of the log"));
        }
        self.contents.note_group_end(start.group);
        let mut from = start.at;
        let mut skipped_to = None;
        let torn = loop {
            let stop = self.follow(from)?;
            match self.skip_damage(&stop)? {
                Some(next) => from = next,
                // W1: the lost slot of the sync point may have recorded one more group, and a
                // promise in that group (W3).
                None if self.sync_point_lost && self.group <= self.sync_point.group => {
                    let offset = (self.sync_point.group + 1) % 2 * SLOT_BYTES;
                    return Err(damaged_file(SYNC_POINT, offset, UNPROVED));
                }
                // If the scan reached this position only by skipping a lost segment, and no file
                // exists here, this segment was never created.
                None if skipped_to != Some(stop.at) || stop.at.segment <= self.last_created_segment => {
                    match self.skip_lost_segment(stop.at)? {
                        Some(next) => {
                            from = next;
                            skipped_to = Some(next);
                        }
                        None => break self.discard_torn_tail(stop.at, stop.why)?,
                    }
                }
                None => break self.discard_torn_tail(stop.at, stop.why)?,
            }
        };
        self.make_durable(start)?;
        Ok(torn)
    }

    /// If the end of the segment of `stop` is lost, records the loss, and returns the position at
    /// which the log continues.
    ///
    /// The segment was complete before the log reached it, so this is not a torn write. After a
    /// power failure, the sync point may be older than the lost records, though not older than a
    /// promise (see [`crate::wal::Wal::commit`]). The segment stays unchanged, so that the next
    /// start comes to the same result.
    fn skip_lost_segment(&mut self, stop: Position) -> Result<Option<Position>, StorageError> {
        if !self.gone.contains(&stop.segment) {
            return Ok(None);
        }
        let next = Position::start_of(stop.segment + 1);
        self.fault(stop, GONE);
        // The records after the last complete group are treated as lost.
        self.open.clear();
        let records = (self.bytes_between(self.end, next) / HEADER).max(1);
        self.note_lost_records(records, self.end, stop)?;
        // Skips enough group numbers that no lost group can have the number of a later one.
        self.group += records;
        self.end = next;
        self.contents.note_group_end(self.group);
        self.note_boundary(next);
        Ok(Some(next))
    }

    fn load(&mut self, number: u32) -> Result<(), StorageError> {
        if self.loaded == number {
            return Ok(());
        }
        self.loaded = number;
        if self.image.len() != self.segment_bytes as usize {
            self.image = vec![0; self.segment_bytes as usize];
        }
        match check_segment(self.disk, number, self.identity, self.segment_bytes) {
            Ok(()) => {}
            Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                if self.broken.insert(number) {
                    self.faults.push(damaged_file(&segment_name(number), None, "missing").into());
                }
                self.gone.insert(number);
                self.image.fill(0);
                return Ok(());
            }
            Err(e @ StorageError::Damaged { .. }) => {
                let short = matches!(e, StorageError::Damaged { offset: Some(at), .. } if at >= BLOCK);
                if self.broken.insert(number) {
                    self.faults.push(e.into());
                }
                self.image.fill(0);
                if short {
                    self.gone.insert(number);
                }
                // Without a header, the owner of the records is unknown.
                if !short && !is_one_bit_off(self.disk, number, self.identity, self.segment_bytes) {
                    self.gone.insert(number);
                    return Ok(());
                }
            }
            Err(e) => return Err(e),
        }
        let name = segment_name(number);
        let file = self.disk.open(&name).map_err(io_error(&name, "open"))?;
        let len = file.len().map_err(io_error(&name, "read"))?.min(self.segment_bytes) as usize;
        self.read_sectors(&file, number, len);
        Ok(())
    }

    /// Reads a segment. Ranges that cannot be read become zeros, and are reported.
    fn read_sectors(&mut self, file: &D::File, number: u32, len: usize) {
        let unreadable = read_sectors(file, &mut self.image[..len]);
        if !unreadable.is_empty() && self.broken.insert(number) {
            for UnreadableRange { from, to, why } in unreadable {
                let at = Position { segment: number, offset: from };
                self.fault(at, format!("cannot read {} bytes: {why}", to - from));
            }
        }
    }

    fn fault(&mut self, at: Position, what: impl Into<String>) {
        let fault = FileFault { file: segment_name(at.segment), offset: Some(at.offset), what: what.into() };
        self.faults.push(fault);
    }

    /// Follows the chain of records until it stops.
    fn follow(&mut self, mut at: Position) -> Result<ChainStop, StorageError> {
        loop {
            if at.segment > self.last_segment {
                // The next segment is durable before the previous one is closed, so this is not a
                // torn write.
                self.last_segment = at.segment;
            }
            self.load(at.segment)?;
            let stop = |bad, why| Ok(ChainStop { at, bad, why });
            let (header, kind) = match record_at(&self.image, at.offset) {
                Ok(record) => record,
                Err(bad) => return stop(Some(bad), bad.text()),
            };
            if header.segment.get() != at.segment {
                return stop(None, "record of another segment");
            }
            if header.group.get() != self.group + 1 {
                return stop(None, "record of another group");
            }
            self.open.push(UncommittedHeader { header, kind, at, is_intact: true });
            at = self.step_over(at, &header, kind)?;
            if header.is_last() {
                self.close_group(at)?;
            }
        }
    }

    /// Returns the position after a record. After an End record, also records a fault if the rest
    /// of the segment is not zero.
    fn step_over(
        &mut self,
        at: Position,
        header: &RecordHeader,
        kind: RecordKind,
    ) -> Result<Position, StorageError> {
        let next = Position { offset: at.offset + header.record_bytes(), ..at };
        if kind != RecordKind::End {
            return Ok(next);
        }
        // Nothing is ever written after an End record, so this is not a torn write.
        let rest = self.image.get(next.offset as usize..).unwrap_or_default();
        if let Some(i) = first_nonzero(rest) {
            let mut records = (i & !7..rest.len()).step_by(8).filter_map(|i| {
                let (header, _) = RecordHeader::decode(&rest[i..]).ok()?;
                (header.segment.get() == at.segment).then_some(i as u64 + header.record_bytes())
            });
            let lost = records.next_back();
            let at = Position { offset: next.offset + i as u64, ..at };
            self.fault(at, "not zero after the last record of the segment");
            // The End record itself may be misplaced, and the log may have continued here.
            if let Some(bytes) = lost {
                // The loss is counted from the slot that the server had reached with the records
                // before it.
                self.add_open_records()?;
                self.note_lost_records(bytes / HEADER + 1, next, at)?;
            }
        }
        Ok(Position::start_of(at.segment + 1))
    }

    /// Records the loss of at most `records` records at `at`, which was noticed at `seen`.
    fn note_lost_records(&mut self, records: u64, at: Position, seen: Position) -> Result<(), StorageError> {
        let lost = self.contents.note_lost_records(records, at);
        lost.map_err(|what| damaged_file(&segment_name(seen.segment), seen.offset, what))
    }

    fn close_group(&mut self, end: Position) -> Result<(), StorageError> {
        self.end = end;
        self.group += 1;
        self.add_open_records()?;
        self.contents.note_group_end(self.group);
        self.note_boundary(end);
        self.check_sync_point()
    }

    /// Records a position from which recovery may start.
    fn note_boundary(&mut self, at: Position) {
        let start = RecoveryStart { group: self.group, at, high_water: self.contents.high_water };
        self.boundaries.entry(at.segment).or_insert(start);
    }

    /// Adds the records that were read of the current group to the summary of the log.
    fn add_open_records(&mut self) -> Result<(), StorageError> {
        for UncommittedHeader { header, kind, at, is_intact } in std::mem::take(&mut self.open) {
            let slot = Slot(header.slot.get());
            let ballot = header.ballot();
            let noted = match is_intact {
                true => self.contents.note(kind, slot, ballot, at),
                false => self.contents.note_lost_value(kind, slot, ballot, at),
            };
            noted.map_err(|what| damaged_file(&segment_name(at.segment), at.offset, what))?;
            self.contents.raise_promise(header.promise());
            if let Some(decided) = header.decided() {
                self.contents.raise_decided(decided);
            }
        }
        self.contents.publish_staged();
        Ok(())
    }

    /// Checks that the sync point and the log agree on the group that the sync point refers to.
    fn check_sync_point(&self) -> Result<(), StorageError> {
        let SyncPoint { group, end, promised, .. } = self.sync_point;
        // After a loss of records, the sync point may have a promise that is missing from the log.
        let promise = promised == self.contents.promised || !self.faults.is_empty();
        if group == self.group && (end != self.end || !promise) {
            let what = format!("disagrees with the log on how group {group} ends");
            return Err(damaged_file(SYNC_POINT, group % 2 * SLOT_BYTES, what));
        }
        Ok(())
    }

    /// Decides whether the chain stops because of damage (W2). If so, records the damage, and
    /// returns the position at which the log continues.
    fn skip_damage(&mut self, stop: &ChainStop) -> Result<Option<Position>, StorageError> {
        let later = self.later_record(stop)?;
        if self.group >= self.sync_point.group && later.is_none() {
            return Ok(None);
        }
        self.load(stop.at.segment)?;
        let first_new_fault = self.faults.len();
        let bytes = self.image.get(stop.at.offset as usize..).unwrap_or_default();
        let known_header = match stop.bad {
            Some(RecordDefect::Payload) => RecordHeader::decode(bytes).ok(),
            // A single wrong bit can be repaired, which reveals the record.
            Some(RecordDefect::Header) => RecordHeader::decode_repaired(bytes),
            _ => None,
        };
        if let Some((header, kind)) = known_header
            && header.segment.get() == stop.at.segment
            && header.group.get() == self.group + 1
        {
            let read_back = kind.has_value() || kind == RecordKind::History;
            let is_intact = check_payload(bytes, &header).is_ok() && !read_back;
            let slot = header.slot.get();
            let what = if kind.has_value() { format!(" of slot {slot}") } else { String::new() };
            self.fault(stop.at, format!("{}{what}", stop.why));
            // The bytes on disk remain wrong, so the value cannot be read later.
            self.open.push(UncommittedHeader { header, kind, at: stop.at, is_intact });
            let next = self.step_over(stop.at, &header, kind)?;
            if header.is_last() {
                self.close_group(next)?;
            }
            return Ok(Some(next));
        }
        if !self.broken.contains(&stop.at.segment) {
            self.fault(stop.at, stop.why);
        }
        // Without a later record, everything up to the end that is stored in the sync point is
        // lost.
        let (next, group) = later.unwrap_or((self.sync_point.end, self.sync_point.group + 1));
        if next <= stop.at {
            return Err(damaged_file(&segment_name(stop.at.segment), stop.at.offset, stop.why));
        }
        self.add_open_records()?;
        let mut records = self.bytes_between(stop.at, next) / HEADER;
        // An intact but misplaced record has overwritten the original records, and says nothing
        // about their votes.
        if let Ok((header, _)) =
            RecordHeader::decode(self.image.get(stop.at.offset as usize..).unwrap_or_default())
        {
            records = records.max(header.record_bytes() / HEADER) + 1;
        }
        // Each lost group had at least one record.
        let groups = group.saturating_sub(self.group + 1);
        self.note_lost_records(records.max(groups).max(1), stop.at, stop.at)?;
        // If the following records turn out to be a torn tail, the log continues here. The loss
        // remains recorded.
        self.group = group - 1;
        self.end = next;
        self.contents.note_group_end(self.group);
        if later.is_none() {
            self.note_boundary(next);
        }
        if let Some(fault) = self.faults.get_mut(first_new_fault) {
            let segment = segment_name(next.segment);
            let offset = next.offset;
            fault.what += &format!("; lost up to {segment} at offset {offset}");
        }
        Ok(Some(next))
    }

    /// Finds the next record that proves that everything before it was on disk, and returns its
    /// position and group. Such a record belongs to a later group, or to the group that is being
    /// read if the sync point covers that group. The search tries every aligned position, because
    /// the chain is broken here.
    fn later_record(&mut self, stop: &ChainStop) -> Result<Option<(Position, u64)>, StorageError> {
        let from = Position { offset: stop.at.offset + 8, ..stop.at };
        let least = if self.group < self.sync_point.group { self.group + 1 } else { self.group + 2 };
        let mut first = None;
        for segment in from.segment..=self.last_segment {
            self.load(segment)?;
            let begin = if segment == from.segment { from.offset } else { BLOCK };
            let rest = self.image.get(begin as usize..).unwrap_or_default();
            if first_nonzero(rest).is_none() {
                continue;
            }
            for offset in (begin..self.segment_bytes.saturating_sub(HEADER)).step_by(8) {
                let Ok((header, _)) = RecordHeader::decode(&self.image[offset as usize..]) else { continue };
                let group = header.group.get();
                if header.segment.get() != segment || group <= self.group {
                    continue;
                }
                // The rest of a group proves as much as a later group, once the group is known to
                // have been on disk.
                let (at, _) = *first.get_or_insert((Position { segment, offset }, group));
                if group >= least {
                    let group = first.map_or(group, |(_, group)| group);
                    return Ok(Some((at, group)));
                }
            }
        }
        // An intact but misplaced record proves the same, unless the sync point shows where the log
        // ends.
        self.load(stop.at.segment)?;
        let there = record_at(&self.image, stop.at.offset).ok().map(|(header, _)| header);
        let is_later = |header: &RecordHeader| {
            header.segment.get() == stop.at.segment
                && header.group.get() >= least
                && self.group >= self.sync_point.group
        };
        Ok(there.filter(is_later).map(|header| {
            let after = Position { offset: stop.at.offset + header.record_bytes(), ..stop.at };
            first.unwrap_or((after, header.group.get() + 1))
        }))
    }

    fn bytes_between(&self, from: Position, to: Position) -> u64 {
        let full_segments = u64::from(to.segment - from.segment) * (self.segment_bytes - BLOCK);
        (full_segments + to.offset).saturating_sub(from.offset)
    }

    /// W1: discards the remains of a torn group after the last complete one.
    ///
    /// The next group gets the same number. This is safe because every byte after the end is zero
    /// on disk before this function returns, so no old record can complete or contradict the new
    /// group. A crash during this step removes more records of a group that was already missing
    /// one, so the group stays torn.
    ///
    /// Zeros are written even over zeros, because those may exist in the page cache only, from an
    /// earlier attempt that was never synced.
    fn discard_torn_tail(
        &mut self,
        stop: Position,
        why: &'static str,
    ) -> Result<Option<String>, StorageError> {
        let file = segment_name(stop.segment);
        let end = self.end;
        let rest = |segment| if segment == end.segment { end.offset } else { BLOCK };
        let mut torn = false;
        for segment in end.segment..=self.last_segment {
            self.load(segment)?;
            torn |= first_nonzero(&self.image[rest(segment) as usize..]).is_some();
        }
        for segment in end.segment..=self.last_segment {
            if self.broken.contains(&segment) {
                self.recreate_segment(segment, rest(segment))?;
            } else {
                let from = rest(segment);
                self.overwrite(segment, from, &vec![0; (self.segment_bytes - from) as usize])?;
            }
        }
        Ok(torn.then(|| {
            format!(
                "{file} at offset {}: {why}; cut group {}, which was being written and never confirmed, back to {} at \
                 offset {}",
                stop.offset,
                self.group + 1,
                segment_name(end.segment),
                end.offset
            )
        }))
    }

    /// W2: recreates a damaged segment with its header, its full length and its content up to the
    /// offset `upto`, so that it can be written to.
    fn recreate_segment(&mut self, segment: u32, upto: u64) -> Result<(), StorageError> {
        self.load(segment)?;
        let block =
            BlockContent { identity: self.identity, segment, segment_bytes: self.segment_bytes }.encode();
        let mut bytes = self.image.clone();
        bytes[..BLOCK as usize].copy_from_slice(&block);
        bytes[upto as usize..].fill(0);
        self.loaded = 0;
        let name = segment_name_new(segment);
        let write = || -> io::Result<()> {
            let mut file = self.disk.create(&name)?;
            file.write_at(&bytes, 0)?;
            file.sync_data()?;
            drop(file);
            self.disk.rename(&name, &segment_name(segment))?;
            self.disk.sync_dir()
        };
        write().map_err(io_error(&name, "write"))
    }

    /// Rewrites and syncs everything above the sync point. That data may come from a page cache
    /// whose sync never happened or failed. After a failure the pages count as clean, and only
    /// another write makes a sync effective. The log before `start` was on disk before the snapshot
    /// was.
    fn make_durable(&mut self, start: RecoveryStart) -> Result<(), StorageError> {
        let first = self.sync_point.end.max(start.at);
        for segment in first.segment..=self.end.segment {
            let from = if segment == first.segment { first.offset } else { BLOCK };
            let to = if segment == self.end.segment { self.end.offset } else { self.segment_bytes };
            if from < to && !self.broken.contains(&segment) {
                self.load(segment)?;
                let bytes = self.image[from as usize..to as usize].to_vec();
                self.overwrite(segment, from, &bytes)?;
            }
        }
        Ok(())
    }

    fn overwrite(&mut self, segment: u32, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let name = segment_name(segment);
        // The loaded image may be older than the file from here on.
        self.loaded = 0;
        let mut file = self.disk.open(&name).map_err(io_error(&name, "open"))?;
        file.write_at(bytes, offset).and_then(|()| file.sync_data()).map_err(io_error(&name, "write"))
    }
}
