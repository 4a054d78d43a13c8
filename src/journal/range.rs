//! Reads a range of a running server's journal, wherever its bytes are, for a followed backup.

use std::io;
use std::ops::Range;

use super::copies::Extent;
use super::files;
use crate::shard::{EventChunk, Shard};
use crate::wal::Disk;

/// A range of the journal in one state, with those of its events that may be in no file yet.
pub(crate) struct JournalRange {
    positions: Range<u64>,
    tail: Vec<EventChunk>,
}

impl JournalRange {
    /// Captures up to `length` bytes from `position` on. This is cheap enough for the event loop.
    pub(crate) fn of(shard: &Shard, position: u64, length: u32) -> JournalRange {
        let wanted = position.saturating_add(Extent::MAX_BYTES.min(length.into()));
        let end = wanted.min(shard.bank().ledger().head().position);
        let overlaps = |chunk: &&EventChunk| chunk.end.position > position && chunk.start.position < end;
        JournalRange {
            positions: position..end,
            tail: shard.unwritten_events().filter(overlaps).cloned().collect(),
        }
    }

    /// Returns the bytes up to the first one that the server lacks. The caller has to verify them.
    pub(crate) fn read(&self, disk: &impl Disk) -> io::Result<Vec<u8>> {
        let Range { start, end } = self.positions;
        let mut bytes = Vec::with_capacity(end.saturating_sub(start) as usize);
        let mut tail = self.tail.iter().peekable();
        let mut position = start;

        while position < end {
            if let Some(chunk) = tail.next_if(|chunk| chunk.start.position <= position) {
                let [from, to] =
                    [position, end].map(|at| (at.min(chunk.end.position) - chunk.start.position) as usize);
                bytes.extend_from_slice(&chunk.bytes.0[from..to]);
            } else {
                let stored =
                    read_file(disk, position..tail.peek().map_or(end, |chunk| chunk.start.position))?;
                if stored.is_empty() {
                    break;
                }
                bytes.extend_from_slice(&stored);
            }
            position = start + bytes.len() as u64;
        }
        Ok(bytes)
    }
}

/// Reads as many of the bytes at `positions` as the file with the first of them has.
fn read_file(disk: &impl Disk, positions: Range<u64>) -> io::Result<Vec<u8>> {
    let starts = files::positions(disk)?;
    let (earlier, later) = starts.split_at(starts.partition_point(|start| *start <= positions.start));
    let Some(&file) = earlier.last() else { return Ok(Vec::new()) };

    let end = later.first().map_or(positions.end, |next| positions.end.min(*next));
    Extent { file, skip: positions.start - file, length: end - positions.start }.read(disk)
}
