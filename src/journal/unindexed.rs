//! The index records of the newest events, which the core has computed and no run has yet.
//!
//! They spare the keeper from reading a file that it has just written. A file whose records are
//! incomplete, as after a restart, is read and verified instead.

use super::files::FileSpan;
use super::piles::RecordPiles;
use crate::bank::named::IndexRecord;
use crate::shard::ListedEvents;

/// The records are dropped if the index falls this many files behind.
const MAX_FILES: u64 = 8;

pub(super) struct UnindexedRecords {
    /// The piles have the records of all events from the position `start` to `end`.
    start: u64,
    end: u64,
    piles: RecordPiles,
    max_event_bytes: u64,
}

impl UnindexedRecords {
    pub(super) fn new(file_bytes: u64) -> UnindexedRecords {
        UnindexedRecords {
            start: 0,
            end: 0,
            piles: RecordPiles::default(),
            max_event_bytes: file_bytes.saturating_mul(MAX_FILES),
        }
    }

    /// Adds the records of further events. After a gap, the earlier records are dropped.
    pub(super) fn push(&mut self, next: ListedEvents) {
        if next.start != self.end || self.end - self.start >= self.max_event_bytes {
            self.start = next.start;
            self.piles = RecordPiles::default();
        }
        self.piles.push(&next.records);
        self.end = next.end;
    }

    /// Returns the piles of a file, if none of its records is missing (J3).
    pub(super) fn of(&self, span: FileSpan) -> Option<Vec<&[IndexRecord]>> {
        self.has_all_of(span).then(|| self.piles.within(span.start.position..span.end.position))
    }

    pub(super) fn has_all_of(&self, span: FileSpan) -> bool {
        self.start <= span.start.position && span.end.position <= self.end
    }

    /// Drops the records of the events before `position`.
    pub(super) fn remove_before(&mut self, position: u64) {
        self.piles.remove_before(position);
        self.start = position.clamp(self.start, self.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::named::{Anchor, Topic};

    fn listed(start: u64, end: u64) -> ListedEvents {
        ListedEvents {
            start,
            end,
            records: (start..end).map(|position| IndexRecord::new(Topic::Late, position)).collect(),
        }
    }

    fn file(start: u64, end: u64) -> FileSpan {
        let [start, end] = [start, end].map(|position| Anchor { position, ..Anchor::default() });
        FileSpan { start, end, is_damaged: false }
    }

    #[test]
    fn a_file_gets_all_of_its_records_or_none() {
        let mut unindexed = UnindexedRecords::new(10);
        unindexed.push(listed(3, 12));
        unindexed.push(listed(12, 25));
        assert_eq!(unindexed.of(file(10, 20)), Some(vec![&listed(10, 20).records[..]]));
        assert_eq!([unindexed.of(file(0, 10)), unindexed.of(file(20, 30))], [None, None]);
        unindexed.remove_before(20);
        assert_eq!(unindexed.of(file(10, 20)), None);
        unindexed.push(listed(26, 40));
        assert_eq!(unindexed.of(file(20, 30)), None, "one event is missing");
        assert_eq!(unindexed.of(file(30, 40)), Some(vec![&listed(30, 40).records[..]]));
    }

    #[test]
    fn a_stuck_index_takes_bounded_memory() {
        let mut unindexed = UnindexedRecords::new(10);
        for position in 0..1000 {
            unindexed.push(listed(position, position + 1));
            assert!(unindexed.piles.within(0..1000).concat().len() as u64 <= 10 * MAX_FILES);
        }
    }
}
