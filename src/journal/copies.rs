//! Reads one journal from several copies, of which none has to be whole or honest.
//!
//! [`trace`] goes backwards from the hash in a state, and finds the *parts* whose events lead to it
//! (J1). A reader then goes forwards, with one [`Stretch`] at a time in memory.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::cold::location;

use super::stored::{Inventory, StoredFile};
use crate::bank::named::{Anchor, Event};
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::shard::Piece;
use crate::wal::Disk;

/// No file is longer, and no longer part is read.
const MAX_PART_BYTES: u64 = 2 * JOURNAL_FILE_BYTES;
/// The size of the parts into which the events from a log are divided.
const TAIL_PART_BYTES: u64 = 1024 * 1024;

/// Consecutive bytes among the events of the file that begins at a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extent {
    pub file: u64,
    pub skip: u64,
    pub length: u64,
}

impl Extent {
    /// The largest extent that is read at once.
    pub(crate) const MAX_BYTES: u64 = 1024 * 1024;

    /// Reads as much of the extent as the file has. This may wait for the cold directory.
    pub(crate) fn read(self, disk: &impl Disk) -> io::Result<Vec<u8>> {
        location::read_events(
            disk,
            self.file,
            self.skip.min(MAX_PART_BYTES),
            self.length.min(Extent::MAX_BYTES),
        )
    }
}

/// The journal as one server or backup has it.
pub(crate) struct JournalCopy {
    /// The server or the directory, for messages.
    pub name: String,
    pub inventory: Inventory,
    /// The events that follow from a log, in order. The files may lack these.
    pub tail: Vec<Piece>,
    /// Why the files, or some of the cold ones, cannot be read any more.
    pub failure: Option<io::Error>,
    read: Box<dyn FnMut(Extent) -> io::Result<Vec<u8>>>,
}

impl JournalCopy {
    /// A copy whose inventory and tail are still empty.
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

    /// The files in a directory. A missing directory has none.
    pub(crate) fn on_disk(name: String, disk: impl Disk + 'static) -> JournalCopy {
        let inventory = Inventory::of(&disk);
        let copy = JournalCopy::new(name, move |extent| extent.read(&disk));
        match inventory {
            Ok(inventory) => JournalCopy { inventory, ..copy },
            Err(e) => {
                JournalCopy { failure: Some(e).filter(|e| e.kind() != io::ErrorKind::NotFound), ..copy }
            }
        }
    }

    /// The files that begin near enough to have some of these positions.
    pub(crate) fn files_near(&self, positions: &Range<u64>) -> &[StoredFile] {
        let files = &self.inventory.files;
        let before = |limit: u64| files.partition_point(|file| file.position < limit);
        &files[before(positions.start.saturating_sub(MAX_PART_BYTES))..before(positions.end)]
    }

    /// The file from which this position is read.
    pub(crate) fn file_at(&self, position: u64) -> Option<&StoredFile> {
        self.files_near(&(position..position + 1)).iter().rfind(|file| file.positions().contains(&position))
    }

    /// The pieces of the tail that have some of these positions.
    pub(crate) fn tail_within(&self, positions: &Range<u64>) -> &[Piece] {
        let later = &self.tail[self.tail.partition_point(|piece| piece.end.position <= positions.start)..];
        &later[..later.partition_point(|piece| piece.start.position < positions.end)]
    }

    /// The places at which a part may begin.
    fn anchors(&self) -> impl Iterator<Item = Anchor> + '_ {
        let headers = self.inventory.files.iter().flat_map(|file| file.start.into_iter().chain(file.end));
        let mut last_end = None;
        let begins_part = move |piece: &&Piece| {
            last_end.replace(piece.end) != Some(piece.start)
                || piece.start.position / TAIL_PART_BYTES != piece.end.position / TAIL_PART_BYTES
        };
        headers.chain(self.tail.iter().filter(begins_part).map(|piece| piece.start))
    }

    /// The bytes that the files have at these positions. Zeros stand for missing ones.
    pub(super) fn stored(&mut self, positions: &Range<u64>) -> Vec<u8> {
        let mut bytes = vec![0; (positions.end - positions.start) as usize];
        for file in self.files_near(positions).to_vec() {
            let first = file.position.max(positions.start);
            let end = file.positions().end.min(positions.end);
            for from in (first..end).step_by(Extent::MAX_BYTES as usize) {
                if self.failure.as_ref().is_some_and(|e| !location::is_unavailable(e)) {
                    return bytes;
                }
                let length = Extent::MAX_BYTES.min(end - from);
                match (self.read)(Extent { file: file.position, skip: from - file.position, length }) {
                    Ok(read) => overlay(&mut bytes, positions.start, &read, from),
                    Err(e) => self.failure = Some(e),
                }
            }
        }
        bytes
    }
}

/// Copies the bytes at the position `source_at` over those at `target_at`, as far as they overlap.
pub(super) fn overlay(target: &mut [u8], target_at: u64, source: &[u8], source_at: u64) {
    let first = target_at.max(source_at);
    let target = target.get_mut((first - target_at) as usize..).unwrap_or_default();
    let source = source.get((first - source_at) as usize..).unwrap_or_default();
    let length = target.len().min(source.len());
    target[..length].copy_from_slice(&source[..length]);
}

/// Consecutive events of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Part {
    pub start: Anchor,
    pub end: Anchor,
    /// Whether the copies have events that lead from the start to the end.
    pub is_intact: bool,
}

impl Part {
    pub(crate) fn bytes(&self) -> u64 {
        self.end.position - self.start.position
    }
}

/// Divides the journal up to `head` into parts, and returns them in order. The state vouches for
/// all of them if all are intact. `progress` hears the size of each.
pub(crate) fn trace(copies: &mut [JournalCopy], head: Anchor, mut progress: impl FnMut(u64)) -> Vec<Part> {
    let found = trace_back(copies, head).map(|(part, _)| part);
    let mut parts: Vec<Part> = found.inspect(|part| progress(part.bytes())).collect();
    parts.reverse();
    parts
}

/// The parts of [`trace`] from the last one to the first, each with its events if it is intact.
pub(crate) fn trace_back(
    copies: &mut [JournalCopy],
    head: Anchor,
) -> impl Iterator<Item = (Part, Option<Vec<u8>>)> + '_ {
    let claimed = copies.iter().flat_map(JournalCopy::anchors).filter(|anchor| anchor.position > 0);
    let anchors: BTreeSet<_> =
        claimed.chain([Anchor::default()]).map(|one| (one.position, one.hash)).collect();
    let mut end = head;
    std::iter::from_fn(move || {
        let starts = anchors.range(..(end.position, [0; 32])).rev();
        let possible = starts.map(move |&(position, hash)| Part {
            start: Anchor { position, hash },
            end,
            is_intact: true,
        });
        let nearest = possible.clone().next()?;
        let mut near = possible.take_while(|part| part.bytes() <= MAX_PART_BYTES);
        let intact = near.find_map(|part| Some((part, Some(Stretch::new(copies, part).verified()?))));
        let (part, events) = intact.unwrap_or((Part { is_intact: false, ..nearest }, None));
        end = part.start;
        Some((part, events))
    })
}

/// One part in all copies. A copy is read only if it is needed.
pub(crate) struct Stretch<'a> {
    copies: &'a mut [JournalCopy],
    part: Part,
    positions: Range<u64>,
    stored: Vec<Option<Vec<u8>>>,
}

impl<'a> Stretch<'a> {
    pub(crate) fn new(copies: &'a mut [JournalCopy], part: Part) -> Stretch<'a> {
        let positions = part.start.position..part.start.position + part.bytes().min(MAX_PART_BYTES);
        Stretch { stored: vec![None; copies.len()], copies, part, positions }
    }

    /// A copy, and the bytes that its files have. Zeros stand for missing ones.
    pub(crate) fn stored(&mut self, copy: usize) -> (&JournalCopy, &[u8]) {
        let bytes = self.stored[copy].get_or_insert_with(|| self.copies[copy].stored(&self.positions));
        (&self.copies[copy], bytes)
    }

    /// The events of the part, if the copies have some that lead to its end.
    pub(crate) fn verified(&mut self) -> Option<Vec<u8>> {
        let Part { start, end, .. } = self.part;
        let mut assembled = (0..self.copies.len()).map(|first| self.assemble(first));
        assembled.find(|events| start.follow(events, end.position) == end)
    }

    /// Takes events that have their checksums from the copy `first`, and turns to the next copy
    /// wherever one is damaged. The result ends where all are.
    pub(crate) fn assemble(&mut self, first: usize) -> Vec<u8> {
        let positions = self.positions.clone();
        let count = self.copies.len();
        let mut events = Vec::new();
        let mut stuck = 0;
        for turn in first.. {
            if stuck == count || events.len() as u64 == positions.end - positions.start {
                break;
            }
            let (copy, stored) = self.stored(turn % count);
            let mut bytes = Cow::Borrowed(stored);
            let before = events.len();
            for piece in copy.tail_within(&positions) {
                overlay(bytes.to_mut(), positions.start, &piece.bytes.0, piece.start.position);
            }
            while let Some(event) = Event::frame(&bytes[events.len()..]) {
                events.extend_from_slice(event);
            }
            stuck = if events.len() > before { 1 } else { stuck + 1 };
        }
        events
    }
}
