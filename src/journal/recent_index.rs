//! An in-memory index of the events after the last sorted run. It is built when a query needs it,
//! so a bank without readers pays nothing for it.

use std::sync::Arc;

use super::view::{EventSource, ReadFailure};
use crate::bank::named::IndexRecord;
use crate::wal::Disk;

/// The newer records join the older ones when they reach this number, or a sixteenth of those in a
/// small index. Otherwise every payment would make the next query move all records.
const MAX_NEWER_RECORDS: usize = 1024;

/// A clone is cheap, and does not change: a sum keeps one while the queries in its breaks extend
/// the index.
#[derive(Clone, Default)]
pub(super) struct RecentIndex {
    start: u64,
    end: u64,
    /// The latest start that a query has needed.
    needed: u64,
    older: Arc<Vec<IndexRecord>>,
    newer: Arc<Vec<IndexRecord>>,
}

impl RecentIndex {
    /// Two sorted lists. All events of the first one precede those of the second.
    pub(super) fn lists(&self) -> [&[IndexRecord]; 2] {
        [&self.older, &self.newer]
    }

    /// Extends the index to cover the events from `start` to `end`. It may cover others too.
    pub(super) fn cover<D: Disk>(
        &mut self,
        start: u64,
        end: u64,
        source: &mut EventSource<'_, D>,
    ) -> Result<(), ReadFailure> {
        self.begin_at(start);
        if self.end >= end {
            return Ok(());
        }

        let read = self.read_up_to(end, source);
        // This sort finds the sorted part, and merges the rest into it.
        Arc::make_mut(&mut self.newer).sort();
        if self.newer.len() >= MAX_NEWER_RECORDS.min(self.older.len() / 16) {
            let older = Arc::make_mut(&mut self.older);
            older.extend_from_slice(&std::mem::take(&mut self.newer));
            older.sort();
        }
        read
    }

    fn begin_at(&mut self, start: u64) {
        if !(self.start..=self.end).contains(&start) {
            *self = RecentIndex { start, end: start, needed: start, ..RecentIndex::default() };
        } else if start > self.needed {
            // Other readers may still have queries from before the newest run.
            self.start = std::mem::replace(&mut self.needed, start);
            for records in [&mut self.older, &mut self.newer] {
                Arc::make_mut(records).retain(|record| record.position() >= self.start);
            }
        }
    }

    fn read_up_to<D: Disk>(&mut self, end: u64, source: &mut EventSource<'_, D>) -> Result<(), ReadFailure> {
        let records = Arc::make_mut(&mut self.newer);
        while self.end < end {
            let event = source.event(self.end)?;
            event.list(self.end, records);
            self.end += event.bytes.len() as u64;
        }
        Ok(())
    }
}
