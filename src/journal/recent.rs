//! The newest events of one server's journal, for the prompt's `log`.

use serde::{Deserialize, Serialize};

use super::copies::{Extent, JournalCopy, overlay};
use super::files;
use super::stored::Inventory;
use crate::bank::named::JournalEvent;
use crate::base::types::Value;
use crate::shard::Shard;
use crate::wal::SharedDisk;

/// Consecutive, intact events.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecentEvents {
    /// The position of the first event in the journal.
    pub start: u64,
    bytes: Value,
}

impl RecentEvents {
    /// Reads backwards from the position `end`, or from the end of the journal if that is earlier.
    /// It stops after [`Extent::MAX_BYTES`], and at events that are missing on this server. The
    /// event loop calls this, so it also stops at cold files (J9).
    pub(crate) fn read(shard: &Shard, disk: &impl SharedDisk, end: u64) -> RecentEvents {
        let end = end.min(shard.bank().ledger().head().position);
        let first = end.saturating_sub(Extent::MAX_BYTES);
        let hot = disk.clone();
        let read = move |extent: Extent| files::read_events(&hot, extent.file, extent.skip, extent.length);
        let mut copy = JournalCopy::new(shard.id().to_string(), read);
        copy.inventory = Inventory::of(disk).unwrap_or_default();
        let mut bytes = copy.stored(&(first..end));
        for piece in shard.unwritten_events() {
            overlay(&mut bytes, first, &piece.bytes.0, piece.start.position);
        }
        let mut start = bytes.len();
        while let Some(earlier) = start_of_last(&bytes[..start]) {
            start = earlier;
        }
        RecentEvents { start: first + start as u64, bytes: Value::from_slice(&bytes[start..]) }
    }

    /// Whether the reading stopped before its limit, at events that are missing, damaged or in a
    /// cold file.
    pub(crate) fn starts_after_gap(&self) -> bool {
        self.start > 0 && self.bytes.len() + JournalEvent::MAX_BYTES < Extent::MAX_BYTES as usize
    }

    /// Returns the events, each with its position.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, JournalEvent<'_>)> {
        JournalEvent::all(&self.bytes.0).scan(self.start, |next, event| {
            let position = *next;
            *next += event.bytes.len() as u64;
            Some((position, event))
        })
    }
}

/// Returns the offset of the event with which `bytes` end, if that event is complete and intact.
fn start_of_last(bytes: &[u8]) -> Option<usize> {
    let trailer = &bytes[bytes.len().checked_sub(JournalEvent::TRAILER_BYTES)?..];
    let start = bytes.len().checked_sub(JournalEvent::length(trailer)?)?;
    JournalEvent::frame(&bytes[start..]).map(|_| start)
}
