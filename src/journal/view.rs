//! The files and runs of a journal at one moment, and access to its events by position.

use std::sync::Arc;

use super::cold::{Proof, Volume};
use super::files::{HEADER_BYTES, Header, Span};
use super::run::{BadRun, Run};
use crate::bank::named::Event;
use crate::shard::{Piece, Progress};
use crate::wal::{Disk, DiskFile};

/// The size of a read for a single event, and of one that continues the previous read.
pub(super) const SMALL_READ: u64 = 1024;
const LARGE_READ: u64 = 64 * 1024;

/// The files and runs that the keeper has made available. Nothing in it changes.
pub(super) struct View<F> {
    pub sealed: Arc<Vec<Span>>,
    pub active: Option<Span>,
    pub runs: Vec<Arc<Run<F>>>,
    pub progress: Progress,
    /// Only the views of the reader that may wait for the cold directory have it.
    pub cold: Option<Arc<Volume>>,
}

impl<F> View<F> {
    pub(super) fn is_same(&self, other: &View<F>) -> bool {
        (self.progress, self.active) == (other.progress, other.active)
            && self.sealed == other.sealed
            && self.runs.iter().map(Arc::as_ptr).eq(other.runs.iter().map(Arc::as_ptr))
    }

    /// The file in the cold directory that has this position. It may have moved after this view.
    pub(super) fn cold_file(&self, disk: &impl Disk, position: u64) -> Option<Span> {
        Header::read(disk, self.span_at(position)?.start.position).ok()?.cold_file()
    }

    fn span_at(&self, position: u64) -> Option<Span> {
        let sealed = self.sealed.get(self.sealed.partition_point(|span| span.end.position <= position));
        sealed
            .copied()
            .or(self.active)
            .filter(|span| (span.start.position..span.end.position).contains(&position))
    }
}

/// Something that a reader could not read. The keeper looks into it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Doubt {
    /// The event at this position.
    Event(u64),
    Run(BadRun),
}

impl From<BadRun> for Doubt {
    fn from(bad: BadRun) -> Doubt {
        Doubt::Run(bad)
    }
}

/// Reads events from the files of a view, and the newest ones from memory.
pub(super) struct Source<'a, D: Disk> {
    disk: &'a D,
    view: &'a View<D::File>,
    tail: &'a [Piece],
    /// The open file, with its position.
    file: Option<(u64, D::File)>,
    /// The bytes that were read last, and their position.
    window: Vec<u8>,
    window_at: u64,
}

impl<'a, D: Disk> Source<'a, D> {
    pub(super) fn new(disk: &'a D, view: &'a View<D::File>, tail: &'a [Piece]) -> Source<'a, D> {
        Source { disk, view, tail, file: None, window: Vec::new(), window_at: 0 }
    }

    /// The event that begins at this position, if it has its checksum.
    pub(super) fn event(&mut self, position: u64) -> Result<Event<'_>, Doubt> {
        let length = self.bytes(position, size_of::<u32>()).and_then(Event::length);
        length
            .and_then(|length| self.bytes(position, length))
            .and_then(Event::decode)
            .ok_or(Doubt::Event(position))
    }

    /// The position of the event that ends at this one.
    pub(super) fn before(&mut self, end: u64) -> Result<u64, Doubt> {
        let trailer = end.saturating_sub(Event::TRAILER_BYTES as u64);
        let length =
            self.bytes(trailer, size_of::<u32>()).and_then(Event::length).ok_or(Doubt::Event(trailer))?;
        // A damaged length may lead to an intact earlier event.
        let start = end.saturating_sub(length as u64);
        if self.event(start)?.bytes.len() == length { Ok(start) } else { Err(Doubt::Event(trailer)) }
    }

    fn bytes(&mut self, position: u64, length: usize) -> Option<&[u8]> {
        let piece = self.tail.get(self.tail.partition_point(|piece| piece.end.position <= position));
        if let Some(piece) = piece.filter(|piece| piece.start.position <= position) {
            return piece.bytes.0[(position - piece.start.position) as usize..].get(..length);
        }
        let end = position + length as u64;
        let window_end = self.window_at + self.window.len() as u64;
        if position < self.window_at || end > window_end {
            let (from, to) = match position {
                _ if self.window.is_empty() => (position, position + SMALL_READ),
                _ if (self.window_at..=window_end).contains(&position) => (position, position + LARGE_READ),
                _ if position < self.window_at && end + SMALL_READ > self.window_at => {
                    (position.saturating_sub(LARGE_READ), end + SMALL_READ)
                }
                _ => (position, position + SMALL_READ),
            };
            // A bad sector beside the event does not make it unreadable.
            self.fill(position, from, to.max(end)).or_else(|| self.fill(position, position, end))?;
        }
        self.window[(position - self.window_at) as usize..].get(..length)
    }

    /// Reads as much of a range as lies in the file that has `position`.
    fn fill(&mut self, position: u64, from: u64, to: u64) -> Option<()> {
        let span = self.view.span_at(position)?;
        let start = span.start.position;
        let open = self.file.take();
        let open = open
            .filter(|(at, _)| *at == start)
            .or_else(|| Some((start, self.disk.open(&span.file_name()).ok()?)));
        let (_, file) = self.file.insert(open?);
        self.window_at = from.max(start);
        self.window.resize((to.min(span.end.position) - self.window_at) as usize, 0);
        if let Some(volume) = &self.view.cold
            && let Some(cold) = Header::of(&*file, start).cold_file()
        {
            let length = self.window.len();
            let read = volume.read(cold, self.window_at - start, length as u64, Proof::Seal);
            self.window = read.ok().filter(|bytes| bytes.len() == length).unwrap_or_default();
            return (!self.window.is_empty()).then_some(());
        }
        file.read_at(&mut self.window, HEADER_BYTES + self.window_at - start)
            .inspect_err(|_| self.window.clear())
            .ok()
    }
}
