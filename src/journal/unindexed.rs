//! The index records of the newest events, which the core has computed and no run has yet.
//!
//! They spare the keeper from reading a file that it has just written. A file whose records are
//! incomplete, as after a restart, is read and verified instead.

use super::files::FileSpan;
use crate::bank::named::IndexRecord;
use crate::shard::ListedEvents;

/// The records are dropped if the index falls this many files behind.
const MAX_FILES: u64 = 8;

pub(super) struct UnindexedRecords {
    listed: ListedEvents,
    max_event_bytes: u64,
}

impl UnindexedRecords {
    pub(super) fn new(file_bytes: u64) -> UnindexedRecords {
        UnindexedRecords {
            listed: ListedEvents::default(),
            max_event_bytes: file_bytes.saturating_mul(MAX_FILES),
        }
    }

    /// Adds the records of further events. After a gap, the earlier records are dropped.
    pub(super) fn push(&mut self, next: ListedEvents) {
        let listed = &mut self.listed;
        if next.start == listed.end && listed.end - listed.start < self.max_event_bytes {
            listed.records.extend_from_slice(&next.records);
            listed.end = next.end;
        } else {
            *listed = next;
        }
    }

    /// Returns the records of a file, if none of them is missing (J3).
    pub(super) fn of(&self, span: FileSpan) -> Option<&[IndexRecord]> {
        let is_complete = self.listed.start <= span.start.position && span.end.position <= self.listed.end;
        is_complete.then(|| {
            &self.listed.records[self.count_before(span.start.position)..self.count_before(span.end.position)]
        })
    }

    /// Drops the records of the events before `position`.
    pub(super) fn remove_before(&mut self, position: u64) {
        self.listed.records.drain(..self.count_before(position));
        self.listed.start = position.clamp(self.listed.start, self.listed.end);
    }

    fn count_before(&self, position: u64) -> usize {
        self.listed.records.partition_point(|record| record.position() < position)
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
        assert_eq!(unindexed.of(file(10, 20)), Some(&listed(10, 20).records[..]));
        assert_eq!([unindexed.of(file(0, 10)), unindexed.of(file(20, 30))], [None; 2]);
        unindexed.remove_before(20);
        assert_eq!(unindexed.of(file(10, 20)), None);
        unindexed.push(listed(26, 40));
        assert_eq!(unindexed.of(file(20, 30)), None, "one event is missing");
        assert_eq!(unindexed.of(file(30, 40)), Some(&listed(30, 40).records[..]));
    }

    #[test]
    fn a_stuck_index_takes_bounded_memory() {
        let mut unindexed = UnindexedRecords::new(10);
        for position in 0..1000 {
            unindexed.push(listed(position, position + 1));
            assert!(unindexed.listed.records.len() as u64 <= 10 * MAX_FILES);
        }
    }
}
