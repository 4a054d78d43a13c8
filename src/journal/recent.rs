//! The newest events of one server's journal, for the prompt's `log`.

use serde::{Deserialize, Serialize};

use super::copies::{Extent, JournalCopy, overlay};
use super::files;
use super::stored::Inventory;
use crate::bank::named::JournalEvent;
use crate::base::types::{NodeId, Value};
use crate::shard::{EventChunk, Shard};
use crate::wal::SharedDisk;

/// Consecutive, intact events.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecentEvents {
    /// The position of the first event in the journal.
    pub start: u64,
    bytes: Value,
}

/// The part of a server's state from which another thread reads its [`RecentEvents`].
pub(crate) struct RecentEventsQuery {
    server: NodeId,
    end: u64,
    unwritten: Vec<EventChunk>,
}

impl RecentEventsQuery {
    /// Asks for the events before the position `end`, or before the end of the journal if that is
    /// earlier.
    pub(crate) fn new(shard: &Shard, end: u64) -> RecentEventsQuery {
        let end = end.min(shard.bank().ledger().head().position);
        RecentEventsQuery { server: shard.id(), end, unwritten: shard.unwritten_events().cloned().collect() }
    }

    /// Reads backwards. It stops after [`Extent::MAX_BYTES`], at events that are missing on this
    /// server, and at cold files (J9).
    pub(crate) fn read(self, disk: &impl SharedDisk) -> RecentEvents {
        let RecentEventsQuery { server, end, unwritten } = self;
        let first = end.saturating_sub(Extent::MAX_BYTES);
        let hot = disk.clone();
        let read = move |extent: Extent| files::read_events(&hot, extent.file, extent.skip, extent.length);
        let mut copy = JournalCopy::new(server.to_string(), read);
        copy.inventory = Inventory::of(disk).unwrap_or_default();
        let mut bytes = copy.stored(&(first..end));
        for piece in unwritten {
            overlay(&mut bytes, first, &piece.bytes.0, piece.start.position);
        }
        let mut start = bytes.len();
        while let Some(earlier) = start_of_last(&bytes[..start]) {
            start = earlier;
        }
        RecentEvents { start: first + start as u64, bytes: Value::from_slice(&bytes[start..]) }
    }
}

impl RecentEvents {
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
