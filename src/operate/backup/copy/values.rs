//! The values of a log, stored in chunks that may be spooled to disk, so that memory use does not
//! grow with each slot.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::base::types::{Slot, Value};
use crate::operate::backup::spool::{Spool, Spooled};
use crate::terminal::exit::CommandError;

/// The values of a few consecutive slots.
#[derive(Clone, Debug)]
pub(super) struct ValueChunk {
    chunk: Spooled<Vec<Value>>,
    range: Range<usize>,
}

impl From<Vec<Value>> for ValueChunk {
    fn from(values: Vec<Value>) -> ValueChunk {
        ValueChunk { range: 0..values.len(), chunk: Spooled::Memory(values.into()) }
    }
}

impl ValueChunk {
    pub(super) fn read(&self) -> Result<Vec<Value>, CommandError> {
        Ok(self.chunk.read()?[self.range.clone()].to_vec())
    }
}

/// The values of any number of consecutive slots.
#[derive(Default, Debug)]
pub(super) struct Values {
    chunks: Vec<ValueChunk>,
    len: usize,
}

impl Values {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, chunk: ValueChunk) {
        self.len += chunk.range.len();
        self.chunks.push(chunk);
    }

    pub(super) fn truncate(&mut self, len: usize) {
        for mut chunk in std::mem::take(self).chunks {
            chunk.range.end = chunk.range.start + chunk.range.len().min(len - self.len);
            self.push(chunk);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Result<Value, CommandError>> + '_ {
        self.chunks.iter().flat_map(|chunk| match chunk.read() {
            Ok(values) => values.into_iter().map(Ok).collect(),
            Err(e) => vec![Err(e)],
        })
    }
}

/// Decided values, which may have gaps. Each chunk is keyed by its first slot, and has the name of
/// the disk from which it came.
#[derive(Default)]
pub(super) struct DecidedValues(BTreeMap<Slot, (String, ValueChunk)>);

impl DecidedValues {
    /// Adds `values` for the slots from `first` on, which must not have values yet.
    pub(super) fn insert(
        &mut self,
        first: Slot,
        disk: &str,
        values: Vec<Value>,
        spool: &mut Spool,
    ) -> Result<(), CommandError> {
        if !values.is_empty() {
            self.0.insert(
                first,
                (disk.into(), ValueChunk { range: 0..values.len(), chunk: spool.put(values)? }),
            );
        }
        Ok(())
    }

    /// Returns the value of `slot` and the rest of its chunk, with the name of their disk.
    pub(super) fn chunk_from(&self, slot: Slot) -> Option<(&str, ValueChunk)> {
        let (first, (disk, chunk)) = self.0.range(..=slot).next_back()?;
        let range = (slot.0 - first.0) as usize..chunk.range.end;
        (!range.is_empty()).then(|| (disk.as_str(), ValueChunk { chunk: chunk.chunk.clone(), range }))
    }

    /// Returns the slot range of each chunk that begins at or after `slot`.
    pub(super) fn later_chunks(&self, slot: Slot) -> impl Iterator<Item = Range<Slot>> + '_ {
        self.0.range(slot..).map(|(first, (_, chunk))| *first..Slot(first.0 + chunk.range.len() as u64))
    }
}
