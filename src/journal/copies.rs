//! Reads one journal from several copies, each of which may be incomplete or wrong.
//!
//! [`trace`] goes backwards from the journal hash in a state, and finds the *parts* (ranges of
//! events) that lead to it (J1). The caller then goes forwards with a [`PartReader`], and has one
//! part at a time in memory.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::cold::location;

use super::stored::{Inventory, StoredFile};
use crate::bank::named::{Anchor, JournalEvent};
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::shard::EventChunk;
use crate::wal::Disk;

/// The maximum size of a part that is read. No journal file is longer.
const MAX_PART_BYTES: u64 = 2 * JOURNAL_FILE_BYTES;
/// The size of the parts into which the tail of a copy is divided.
const TAIL_PART_BYTES: u64 = 1024 * 1024;

/// A range of bytes among the events of one journal file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extent {
    /// The journal position at which the file begins.
    pub file: u64,
    /// The number of event bytes in the file before the range.
    pub skip: u64,
    pub length: u64,
}

impl Extent {
    /// The largest extent that is read at once.
    pub(crate) const MAX_BYTES: u64 = 1024 * 1024;

    /// Reads as much of the extent as the file has, up to [`Extent::MAX_BYTES`]. This may wait for
    /// the cold directory.
    pub(crate) fn read(self, disk: &impl Disk) -> io::Result<Vec<u8>> {
        location::read_events(
            disk,
            self.file,
            self.skip.min(MAX_PART_BYTES),
            self.length.min(Extent::MAX_BYTES),
        )
    }
}

/// The copy of a journal on one server or in one backup.
pub(crate) struct JournalCopy {
    /// The name of the server or the directory, for messages.
    pub name: String,
    pub inventory: Inventory,
    /// The newest events, computed from the log, in order. They may be missing from the files.
    pub tail: Vec<EventChunk>,
    /// The error that keeps the files, or some of the cold ones, from being read.
    pub failure: Option<io::Error>,
    read: Box<dyn FnMut(Extent) -> io::Result<Vec<u8>>>,
}

impl JournalCopy {
    /// Creates a copy whose inventory and tail are still empty. `read` returns the first
    /// [`Extent::MAX_BYTES`] of an extent. It is asked for the rest next, so it may read ahead.
    pub(crate) fn new(
        name: String,
        read: impl FnMut(Extent) -> io::Result<Vec<u8>> + 'static,
    ) -> JournalCopy {
        JournalCopy {
            name,
            inventory: Inventory::default(),
            tail: Vec::new(),
            failure: None,
            read: Box::new(read),
        }
    }

    /// Creates a copy from the files in a directory. A missing directory is treated as empty.
    pub(crate) fn on_disk(name: String, disk: impl Disk + 'static) -> JournalCopy {
        let inventory = Inventory::of(&disk);
        let copy = JournalCopy::new(name, move |extent| extent.read(&disk));
        match inventory {
            Ok(inventory) => JournalCopy { inventory, ..copy },
            Err(e) if e.kind() == io::ErrorKind::NotFound => copy,
            Err(e) => JournalCopy { failure: Some(e), ..copy },
        }
    }

    /// Returns the files that begin close enough to `positions` to overlap them.
    pub(crate) fn files_near(&self, positions: &Range<u64>) -> &[StoredFile] {
        let files = &self.inventory.files;
        let before = |limit: u64| files.partition_point(|file| file.position < limit);
        &files[before(positions.start.saturating_sub(MAX_PART_BYTES))..before(positions.end)]
    }

    /// Returns the file from which `position` is read.
    pub(crate) fn file_at(&self, position: u64) -> Option<&StoredFile> {
        self.files_near(&(position..position + 1)).iter().rfind(|file| file.positions().contains(&position))
    }

    /// Returns the pieces of the tail that overlap `positions`.
    pub(crate) fn tail_within(&self, positions: &Range<u64>) -> &[EventChunk] {
        let later = &self.tail[self.tail.partition_point(|piece| piece.end.position <= positions.start)..];
        &later[..later.partition_point(|piece| piece.start.position < positions.end)]
    }

    /// Returns the anchors (positions with their running hashes) at which a part may begin.
    fn anchors(&self) -> impl Iterator<Item = Anchor> + '_ {
        let headers = self.inventory.files.iter().flat_map(|file| file.start.into_iter().chain(file.end));
        let mut last_end = None;
        let begins_part = move |piece: &&EventChunk| {
            let continues_last = last_end == Some(piece.start);
            last_end = Some(piece.end);
            !continues_last || piece.start.position / TAIL_PART_BYTES != piece.end.position / TAIL_PART_BYTES
        };
        headers.chain(self.tail.iter().filter(begins_part).map(|piece| piece.start))
    }

    /// Reads the bytes at `positions` from the files. Missing bytes are returned as zeros, and an
    /// error is kept in `failure`.
    pub(super) fn stored(&mut self, positions: &Range<u64>) -> Vec<u8> {
        let mut bytes = vec![0; (positions.end - positions.start) as usize];
        for file in self.files_near(positions).to_vec() {
            let first = file.position.max(positions.start);
            let end = file.positions().end.min(positions.end);
            for from in (first..end).step_by(Extent::MAX_BYTES as usize) {
                if self.failure.as_ref().is_some_and(|e| !location::is_unavailable(e)) {
                    return bytes;
                }
                let length = end - from;
                match (self.read)(Extent { file: file.position, skip: from - file.position, length }) {
                    Ok(read) => overlay(&mut bytes, positions.start, &read, from),
                    Err(e) => self.failure = Some(e),
                }
            }
        }
        bytes
    }
}

/// Copies `source` over `target` as far as they overlap. `source_at` and `target_at` are the
/// journal positions of their first bytes.
pub(super) fn overlay(target: &mut [u8], target_at: u64, source: &[u8], source_at: u64) {
    let first = target_at.max(source_at);
    let target = target.get_mut((first - target_at) as usize..).unwrap_or_default();
    let source = source.get((first - source_at) as usize..).unwrap_or_default();
    let length = target.len().min(source.len());
    target[..length].copy_from_slice(&source[..length]);
}

/// Consecutive events of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JournalPart {
    pub start: Anchor,
    pub end: Anchor,
    /// Whether the copies have events that lead from the start to the end.
    pub is_intact: bool,
}

impl JournalPart {
    pub(crate) fn bytes(&self) -> u64 {
        self.end.position - self.start.position
    }
}

/// Divides the journal up to `head` into parts, and returns them in order. If all parts are intact,
/// their events are verified by the hash in `head`. `progress` is called with the size of each part
/// in bytes.
pub(crate) fn trace(
    copies: &mut [JournalCopy],
    head: Anchor,
    mut progress: impl FnMut(u64),
) -> Vec<JournalPart> {
    let found = trace_back(copies, head).map(|(part, _)| part);
    let mut parts: Vec<JournalPart> = found.inspect(|part| progress(part.bytes())).collect();
    parts.reverse();
    parts
}

/// Returns the parts of [`trace`] from the last to the first, each with its events if it is intact.
pub(crate) fn trace_back(
    copies: &mut [JournalCopy],
    head: Anchor,
) -> impl Iterator<Item = (JournalPart, Option<Vec<u8>>)> + '_ {
    let claimed = copies.iter().flat_map(JournalCopy::anchors).filter(|anchor| anchor.position > 0);
    let anchors: BTreeSet<_> =
        claimed.chain([Anchor::default()]).map(|anchor| (anchor.position, anchor.hash)).collect();
    let mut end = head;
    std::iter::from_fn(move || {
        let starts = anchors.range(..(end.position, [0; 32])).rev();
        let possible = starts.map(move |&(position, hash)| JournalPart {
            start: Anchor { position, hash },
            end,
            is_intact: true,
        });
        let nearest = possible.clone().next()?;
        for part in possible.take_while(|part| part.bytes() <= MAX_PART_BYTES) {
            if let Some(events) = PartReader::new(copies, part).verified() {
                end = part.start;
                return Some((part, Some(events)));
            }
        }
        end = nearest.start;
        Some((JournalPart { is_intact: false, ..nearest }, None))
    })
}

/// Reads one part from all copies. A copy is read only when it is needed.
pub(crate) struct PartReader<'a> {
    copies: &'a mut [JournalCopy],
    part: JournalPart,
    positions: Range<u64>,
    /// For each copy, the bytes of the part in its files, once they have been read.
    stored: Vec<Option<Vec<u8>>>,
}

impl<'a> PartReader<'a> {
    pub(crate) fn new(copies: &'a mut [JournalCopy], part: JournalPart) -> PartReader<'a> {
        let positions = part.start.position..part.start.position + part.bytes().min(MAX_PART_BYTES);
        PartReader { stored: vec![None; copies.len()], copies, part, positions }
    }

    /// Returns the copy with the index `copy`, and the bytes of the part in its files. Missing
    /// bytes are returned as zeros.
    pub(crate) fn stored(&mut self, copy: usize) -> (&JournalCopy, &[u8]) {
        let bytes = self.stored[copy].get_or_insert_with(|| self.copies[copy].stored(&self.positions));
        (&self.copies[copy], bytes)
    }

    /// Returns the events of the part, if the copies have events that lead to the hash at its end.
    pub(crate) fn verified(&mut self) -> Option<Vec<u8>> {
        let JournalPart { start, end, .. } = self.part;
        let mut assembled = (0..self.copies.len()).map(|first| self.assemble(first));
        assembled.find(|events| start.follow(events, end.position) == end)
    }

    /// Collects events with valid checksums, starting with the copy `first` and switching to the
    /// next copy at each damaged event. The result ends at the first event that is damaged in all
    /// copies.
    pub(crate) fn assemble(&mut self, first: usize) -> Vec<u8> {
        let positions = self.positions.clone();
        let count = self.copies.len();
        let mut events = Vec::new();
        let mut stuck = 0;
        for attempt in first.. {
            if stuck == count || events.len() as u64 == positions.end - positions.start {
                break;
            }
            let (copy, stored) = self.stored(attempt % count);
            let mut bytes = Cow::Borrowed(stored);
            let before = events.len();
            for piece in copy.tail_within(&positions) {
                overlay(bytes.to_mut(), positions.start, &piece.bytes.0, piece.start.position);
            }
            let mut end = before;
            while let Some(event) = JournalEvent::frame(&bytes[end..]) {
                end += event.len();
            }
            events.extend_from_slice(&bytes[before..end]);
            stuck = if events.len() > before { 1 } else { stuck + 1 };
        }
        events
    }
}
