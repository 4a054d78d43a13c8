//! The files and index runs of a journal at one point in time, and access to its events by
//! position.

use std::sync::Arc;

use super::cold::{ReadCheck, Volume};
use super::files::{FileSpan, HEADER_BYTES, JournalFileHeader};
use super::run::{DamagedRun, FilterProbe, SortedRun};
use super::tally::count_read;
use crate::bank::named::JournalEvent;
use crate::shard::{EventChunk, JournalProgress};
use crate::wal::{Disk, DiskFile};

/// The size of a read for a single event, which suffices for a payment with a few short texts.
const SMALL_READ: u64 = 384;
/// A read that continues the previous one is this many times as large, up to [`LARGE_READ`].
const READ_GROWTH: u64 = 4;
const LARGE_READ: u64 = 64 * 1024;

/// The lines of one account lie in many files, and opening one takes longer than reading a line.
pub(super) const MAX_OPEN_FILES: usize = 16;

/// An immutable list of the files and index runs that the keeper has made available.
pub(super) struct JournalView<F> {
    pub sealed: Arc<Vec<FileSpan>>,
    pub active: Option<FileSpan>,
    pub runs: Vec<Arc<SortedRun<F>>>,
    pub progress: JournalProgress,
    /// The cold directory. It is set only in the views of the reader that may wait for it.
    pub cold: Option<Arc<Volume>>,
}

impl<F> JournalView<F> {
    pub(super) fn is_same(&self, other: &JournalView<F>) -> bool {
        (self.progress, self.active) == (other.progress, other.active)
            && self.sealed == other.sealed
            && self.runs.iter().map(Arc::as_ptr).eq(other.runs.iter().map(Arc::as_ptr))
    }

    /// Returns the file in the cold directory that contains `position`. It reads the stub from
    /// `disk`, because the file may have moved after this view was taken.
    pub(super) fn cold_file(&self, disk: &impl Disk, position: u64) -> Option<FileSpan> {
        JournalFileHeader::read(disk, self.span_at(position)?.start.position).ok()?.cold_file()
    }

    fn span_at(&self, position: u64) -> Option<FileSpan> {
        let sealed = self.sealed.get(self.sealed.partition_point(|span| span.end.position <= position));
        sealed
            .copied()
            .or(self.active)
            .filter(|span| (span.start.position..span.end.position).contains(&position))
    }
}

impl<F: DiskFile> JournalView<F> {
    /// Whether an indexed event may have one of two keys, which usually share their cache lines.
    #[inline]
    pub(super) fn may_have_either(&self, one: &FilterProbe, other: &FilterProbe) -> bool {
        self.runs.iter().any(|run| run.may_have(one) | run.may_have(other))
    }

    /// Whether an indexed event at or after the position `start` may have `key`.
    #[inline]
    pub(super) fn may_have(&self, key: &FilterProbe, start: u64) -> bool {
        self.runs.iter().any(|run| run.may_have(key) && run.summary.end.position > start)
    }
}

/// Something that a reader could not read. The keeper checks it, and repairs it if it is damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadFailure {
    /// The event at this position.
    Event(u64),
    Run(DamagedRun),
    /// Nothing is damaged, but the query has used up its time with this reader.
    TooLong,
}

impl From<DamagedRun> for ReadFailure {
    fn from(bad: DamagedRun) -> ReadFailure {
        ReadFailure::Run(bad)
    }
}

/// Files of one view, each with the journal position at which it begins.
pub(super) type OpenFiles<F> = Vec<(u64, F)>;

/// Reads events from the files of a view, and the newest ones from memory.
pub(super) struct EventSource<'a, D: Disk> {
    disk: &'a D,
    view: &'a JournalView<D::File>,
    tail: &'a [EventChunk],
    pub files: OpenFiles<D::File>,
    pub max_files: usize,
    /// The bytes that were read last. They begin at the journal position `window_at`.
    window: Vec<u8>,
    window_at: u64,
}

impl<'a, D: Disk> EventSource<'a, D> {
    pub(super) fn new(
        disk: &'a D,
        view: &'a JournalView<D::File>,
        tail: &'a [EventChunk],
    ) -> EventSource<'a, D> {
        EventSource {
            disk,
            view,
            tail,
            files: Vec::new(),
            max_files: MAX_OPEN_FILES,
            window: Vec::new(),
            window_at: 0,
        }
    }

    /// Returns the event that begins at `position`, if its checksum is valid.
    pub(super) fn event(&mut self, position: u64) -> Result<JournalEvent<'_>, ReadFailure> {
        let length = self.bytes(position, size_of::<u32>()).and_then(JournalEvent::length);
        length
            .and_then(|length| self.bytes(position, length))
            .and_then(JournalEvent::decode)
            .ok_or(ReadFailure::Event(position))
    }

    /// Returns the position of the event that ends at `end`.
    pub(super) fn before(&mut self, end: u64) -> Result<u64, ReadFailure> {
        let trailer = end.saturating_sub(JournalEvent::TRAILER_BYTES as u64);
        let length = self
            .bytes(trailer, size_of::<u32>())
            .and_then(JournalEvent::length)
            .ok_or(ReadFailure::Event(trailer))?;
        // A damaged length may lead to an intact earlier event.
        let start = end.saturating_sub(length as u64);
        if self.event(start)?.bytes.len() == length { Ok(start) } else { Err(ReadFailure::Event(trailer)) }
    }

    fn bytes(&mut self, position: u64, length: usize) -> Option<&[u8]> {
        let piece = self.tail.get(self.tail.partition_point(|piece| piece.end.position <= position));
        if let Some(piece) = piece.filter(|piece| piece.start.position <= position) {
            return piece.bytes.0[(position - piece.start.position) as usize..].get(..length);
        }
        let end = position + length as u64;
        let window_end = self.window_at + self.window.len() as u64;
        if position < self.window_at || end > window_end {
            let further = (READ_GROWTH * self.window.len() as u64).clamp(SMALL_READ, LARGE_READ);
            let (from, to) = match position {
                _ if self.window.is_empty() => (position, position + SMALL_READ),
                _ if (self.window_at..=window_end).contains(&position) => (position, position + further),
                _ if position < self.window_at && end + SMALL_READ > self.window_at => {
                    (position.saturating_sub(further), end + SMALL_READ)
                }
                _ => (position, position + SMALL_READ),
            };
            // The second read covers only the event, so that a bad sector beside it does not make
            // it unreadable.
            self.fill(position, from, to.max(end)).or_else(|| self.fill(position, position, end))?;
        }
        self.window[(position - self.window_at) as usize..].get(..length)
    }

    /// Reads `from..to` into the window, as far as it lies in the file that contains `position`.
    fn fill(&mut self, position: u64, from: u64, to: u64) -> Option<()> {
        let span = self.view.span_at(position)?;
        let start = span.start.position;
        if self.files.iter().all(|(at, _)| *at != start) {
            self.files.truncate(self.max_files - 1);
            self.files.push((start, self.disk.open(&span.file_name()).ok()?));
        }
        let (_, file) = self.files.iter().find(|(at, _)| *at == start)?;
        self.window_at = from.max(start);
        self.window.resize((to.min(span.end.position) - self.window_at) as usize, 0);
        if let Some(volume) = &self.view.cold
            && let Some(cold) = JournalFileHeader::of(file, start).cold_file()
        {
            let length = self.window.len();
            let read = volume.read(cold, self.window_at - start, length as u64, ReadCheck::Seal);
            self.window = read.ok().filter(|bytes| bytes.len() == length).unwrap_or_default();
            return (!self.window.is_empty()).then_some(());
        }
        count_read(self.window.len());
        if file.read_at(&mut self.window, HEADER_BYTES + self.window_at - start).is_err() {
            self.window.clear();
            return None;
        }
        Some(())
    }
}
