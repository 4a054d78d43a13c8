//! The last events of a journal, recomputed by replaying the log. It is possible that no server has
//! written them to its journal files yet.

use std::io;

use super::spool::{CHUNK_BYTES, Spool, Spooled};
use crate::base::types::Value;
use crate::journal::{Extent, JournalCopy, StoredFile};
use crate::shard::EventChunk;
use crate::terminal::exit::CommandError;

#[derive(Clone, Default, Debug)]
pub(crate) struct LoggedEvents {
    /// The earlier events, in spooled chunks. Each chunk is presented as a small file of the
    /// journal.
    chunks: Vec<(StoredFile, Spooled<Value>)>,
    /// The later events, or all of them if the spool has no directory.
    pub(super) tail: Vec<EventChunk>,
}

impl From<Vec<EventChunk>> for LoggedEvents {
    fn from(tail: Vec<EventChunk>) -> LoggedEvents {
        LoggedEvents { chunks: Vec::new(), tail }
    }
}

impl LoggedEvents {
    pub(super) fn push(&mut self, piece: EventChunk, spool: &mut Spool) -> Result<(), CommandError> {
        let start = self.tail.first().unwrap_or(&piece).start;
        let end = piece.end;
        let bytes = end.position - start.position;
        self.tail.push(piece);
        if bytes >= CHUNK_BYTES as u64 && spool.dir().is_some() {
            let events: Vec<_> = self.tail.drain(..).map(|piece| piece.bytes.0).collect();
            let file = StoredFile { position: start.position, bytes, start: Some(start), end: Some(end) };
            self.chunks.push((file, spool.put(Value(events.concat().into()))?));
        }
        Ok(())
    }

    pub(super) fn to_copy(&self) -> JournalCopy {
        let chunks = self.chunks.clone();
        let mut copy = JournalCopy::new("the log".into(), move |Extent { file, skip, length }| {
            let (_, chunk) = &chunks[chunks.partition_point(|(stored, _)| stored.position < file)];
            let events = chunk.read().map_err(|e| io::Error::other(e.message))?;
            Ok(events.0[skip as usize..][..length.min(Extent::MAX_BYTES) as usize].to_vec())
        });
        copy.inventory.files = self.chunks.iter().map(|(file, _)| *file).collect();
        copy.tail.clone_from(&self.tail);
        copy
    }
}
