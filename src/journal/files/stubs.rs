//! The *stubs* (headers without events) that files leave behind when they move to the cold
//! directory (J9).
//!
//! A stub never changes. If the state or a fetched file begins inside a cold file, only the span in
//! memory gets shorter, so the events after that span stay (J2). This module reads and writes only
//! the data directory; workers access the cold directory.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use super::{FileSpan, Files, JournalFileHeader, create, remove, write_atomically};
use crate::bank::named::{Anchor, JournalEvent};
use crate::shard::{EventChunk, Notice};
use crate::wal::{Disk, DiskFile, is_full};

/// The name of a file that reserves space for a stub, so that files can leave a full disk.
const RESERVE: &str = "cold-reserve";
const RESERVE_BYTES: usize = 64 * 1024;
/// While this many cold files wait for their check, the background check skips others.
const MAX_QUEUED_CHECKS: usize = 64;

/// The cold files that a worker has to read.
#[derive(Default)]
pub(super) struct Loads {
    /// The position of the file for which the index waits.
    for_index: Option<u64>,
    /// The verified events of the file that the index has requested.
    loaded: Option<(FileSpan, Vec<u8>)>,
    /// The positions of the files that wait for their check.
    to_check: BTreeSet<u64>,
    /// The positions of the files that could not be read. They are retried in turn when no other
    /// file waits.
    failed: VecDeque<u64>,
}

impl<D: Disk> Files<D> {
    /// Returns the span in the stub at `position`, if there is a stub.
    pub(in crate::journal) fn cold_file(&self, position: u64) -> Option<FileSpan> {
        self.headers.get(&position)?.cold_file()
    }

    /// Returns the files that have moved and are not known to be damaged, in order.
    pub(in crate::journal) fn intact_cold_spans(&self) -> impl DoubleEndedIterator<Item = FileSpan> + '_ {
        self.spans().filter(|span| !span.is_damaged && self.cold_file(span.start.position).is_some())
    }

    /// Returns the sealed file at `position`, unless it has moved or is damaged.
    pub(in crate::journal) fn hot_span(&self, position: u64) -> Option<FileSpan> {
        self.headers.get(&position).and_then(hot_span)
    }

    pub(in crate::journal) fn oldest_hot_span(&self) -> Option<FileSpan> {
        self.headers.values().find_map(hot_span)
    }

    pub(in crate::journal) fn moved_bytes(&self) -> u64 {
        self.headers.values().filter_map(JournalFileHeader::cold_file).map(|file| file.bytes()).sum()
    }

    /// Returns the shard's time at the last event of a file. The file's modification time would
    /// make fetched and restored files look new.
    pub(in crate::journal) fn time_at_end(&self, span: FileSpan) -> Option<u64> {
        let last = |bytes: usize| {
            self.read(span.start.position, span.bytes().checked_sub(bytes as u64)?, bytes as u64).ok()
        };
        let event = last(JournalEvent::length(&last(JournalEvent::TRAILER_BYTES)?)?)?;
        Some(JournalEvent::decode(&event)?.shard_time)
    }

    /// Replaces a file whose copy is durable with its stub, unless the file has changed meanwhile.
    pub(in crate::journal) fn leave_stub(&mut self, span: FileSpan) -> io::Result<()> {
        let position = span.start.position;
        if self.hot_span(position) != Some(span) {
            return Ok(());
        }
        let stub = stub_of(span);
        match self.replace(position, stub, &[]) {
            Err(e) if is_full(&e) => remove(&self.disk, RESERVE)?,
            done => return done,
        }
        self.replace(position, stub, &[])?;
        self.reserve_space_for_stubs();
        Ok(())
    }

    /// Writes the stub of a cold file again if it is missing or damaged.
    pub(super) fn check_stub(&mut self, file: FileSpan) -> io::Result<()> {
        if JournalFileHeader::read(&self.disk, file.start.position)?.cold_file() != Some(file) {
            let name = file.file_name();
            // A complete file that was copied over the stub may be the only good copy.
            let events = self.read(file.start.position, 0, 1)?;
            if events.is_empty() {
                write_atomically(&self.disk, &name, &stub_of(file).encode(), &[])?;
                self.notices.push(Notice::Damaged(format!(
                    "{name}: damaged: its stub, which points to the file in the cold directory"
                )));
            }
        }
        Ok(())
    }

    /// Creates the reserve file if it is missing, and if there is space for it.
    pub(in crate::journal) fn reserve_space_for_stubs(&self) {
        if self.disk.open(RESERVE).and_then(|file| file.len()).unwrap_or(0) < RESERVE_BYTES as u64 {
            let _ =
                create(&self.disk, RESERVE).and_then(|mut file| file.write_at(&vec![0; RESERVE_BYTES], 0));
        }
    }

    /// Shortens the span of the cold file at `position` to end at `limit`, if it reaches beyond.
    /// Otherwise restores its full span. Does nothing to other files.
    pub(super) fn fit_stub(&mut self, position: u64, limit: Anchor) {
        if let Some(header) = self.headers.get_mut(&position)
            && let Some(end) = header.cold_end
        {
            header.end = Some(if limit.position < end.position { limit } else { end });
        }
    }

    /// Advances the head over the events of `piece` that a cold file already has, as after a
    /// restart from an earlier state. Returns the new head if it has advanced. A stub whose hashes
    /// contradict `piece` is set aside.
    pub(super) fn pass_stub(&mut self, head: Anchor, piece: &EventChunk) -> io::Result<Option<Anchor>> {
        let last =
            self.headers.range(..=head.position).next_back().and_then(|(_, header)| header.cold_file());
        let Some(file) = last.filter(|file| self.active.is_none() && head.position < file.end.position)
        else {
            return Ok(None);
        };
        let position = file.start.position;
        let next_file = self.headers.range(position + 1..).next().map_or(u64::MAX, |(next, _)| *next);
        let rest = &piece.bytes.0[(head.position - piece.start.position) as usize..];
        let end = head.follow(rest, file.end.position.min(next_file));
        assert!(end.position > head.position, "J1: a piece begins with an intact event");
        let is_foreign = head.position == position && head != file.start
            || end.position >= file.end.position && end != file.end;
        if is_foreign {
            self.reject(position)?;
            self.list_spans(head.position);
            return Ok(None);
        }
        self.headers.entry(position).and_modify(|header| header.end = Some(end));
        self.head = Some(end);
        self.list_spans(end.position);
        Ok(Some(end))
    }

    // ---- reading through a worker ----

    /// Returns whether [`Files::check`] can give the index the events of `span` now. If not, the
    /// file is cold, and it is requested from a worker, unless the head is still passing through
    /// it.
    pub(in crate::journal) fn prepare_for_index(&mut self, span: FileSpan) -> bool {
        let Some(file) = self.cold_file(span.start.position) else { return true };
        let is_growing = span.end != file.end && self.head == Some(span.end);
        self.loads.loaded.take_if(|(loaded, _)| *loaded != span);
        self.loads.for_index = (self.loads.loaded.is_none() && !is_growing).then_some(span.start.position);
        self.loads.loaded.is_some()
    }

    /// Whether the index waits for a worker to load a cold file.
    pub(in crate::journal) fn index_waits(&self) -> bool {
        self.loads.for_index.is_some()
    }

    /// Returns the events of a cold file, if a worker has just verified them. Otherwise queues the
    /// file for a check.
    pub(super) fn check_cold(&mut self, span: FileSpan) -> Option<Vec<u8>> {
        let loaded = self.loads.loaded.take_if(|(loaded, _)| *loaded == span);
        if loaded.is_none() {
            self.loads.to_check.insert(span.start.position);
        }
        loaded.map(|(_, bytes)| bytes)
    }

    /// Whether `span` is a cold file, and many others wait for their check.
    pub(in crate::journal) fn has_cold_backlog(&self, span: FileSpan) -> bool {
        self.loads.to_check.len() >= MAX_QUEUED_CHECKS && self.cold_file(span.start.position).is_some()
    }

    /// Queues the cold file at `position` for another attempt, because the volume could not be
    /// read.
    pub(in crate::journal) fn record_load_failure(&mut self, position: u64) {
        if !self.loads.failed.contains(&position) {
            self.loads.failed.push_back(position);
        }
    }

    /// Queues checks of the nearest cold files on both sides of `position` that are not known to be
    /// damaged. Damage rarely affects only one file.
    pub(in crate::journal) fn check_cold_neighbours(&mut self, position: u64) {
        let is_intact =
            |(_, header): &(&u64, &JournalFileHeader)| header.cold_end.is_some() && !header.is_damaged;
        let nearest =
            [self.headers.range(..position).rfind(is_intact), self.headers.range(position..).find(is_intact)];
        self.loads.to_check.extend(nearest.into_iter().flatten().map(|(position, _)| *position));
    }

    /// Takes the next cold file to read from the queues, and returns it with the part of it that is
    /// in use. The file for which the index waits comes first.
    pub(in crate::journal) fn next_to_load(&mut self) -> Option<(FileSpan, FileSpan)> {
        loop {
            let Loads { for_index, to_check, failed, .. } = &mut self.loads;
            to_check.retain(|position| !failed.contains(position));
            let urgent = for_index.filter(|position| !failed.contains(position));
            let position = urgent.or_else(|| to_check.pop_last()).or_else(|| failed.pop_front())?;
            if let Some(found) =
                self.headers.get(&position).and_then(|header| header.cold_file().zip(header.span()))
            {
                return Some(found);
            }
            self.loads.for_index.take_if(|wanted| *wanted == position);
        }
    }

    /// Accepts the verified events of a cold file. `None` marks the file as damaged, which makes it
    /// a gap.
    pub(in crate::journal) fn record_load(&mut self, span: FileSpan, bytes: Option<Vec<u8>>) {
        let position = span.start.position;
        let is_for_index = self.loads.for_index.take_if(|wanted| *wanted == position).is_some();
        let is_current =
            |header: &&mut JournalFileHeader| header.cold_end.is_some() && header.span() == Some(span);
        let Some(header) = self.headers.get_mut(&position).filter(is_current) else { return };
        header.is_damaged = bytes.is_none();
        if span.is_damaged != bytes.is_none() {
            self.list_spans(self.head.map_or(u64::MAX, |head| head.position));
        }
        match bytes {
            Some(bytes) if is_for_index => self.loads.loaded = Some((span, bytes)),
            None if !span.is_damaged => {
                let text = format!("{}: damaged or missing in the cold directory", span.file_name());
                self.notices.push(Notice::Damaged(text));
                self.check_cold_neighbours(position);
            }
            _ => {}
        }
    }
}

fn hot_span(header: &JournalFileHeader) -> Option<FileSpan> {
    header.span().filter(|span| header.cold_end.is_none() && !span.is_damaged)
}

fn stub_of(file: FileSpan) -> JournalFileHeader {
    JournalFileHeader { cold_end: Some(file.end), ..JournalFileHeader::sealed(file) }
}
