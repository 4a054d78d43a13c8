//! Writes the list of committed transactions to the log (B3).
//!
//! Applying a slot yields the transactions that it committed. The transactions up to each *agreed
//! slot* (a slot at which the servers compare digests) form a batch, which is written to the log
//! once a majority has confirmed the state after that slot (P4). Without that condition, a server
//! that computed a wrong state would preserve its mistake.
//!
//! A batch is written together with other records, and never causes a sync of its own. A crash
//! before the sync loses nothing, because a restart applies these slots again. A restart cannot
//! apply slots that precede its snapshot, so a snapshot waits until the list up to its slot is
//! written.

use std::collections::VecDeque;

use crate::base::config::limits::{RECORD_BYTES, VALUE_BYTES};
use crate::base::types::{Record, Slot, Value};

/// A [`CommitBatch`] ends before the next agreed slot if it reaches this size.
const MAX_BATCH_BYTES: usize = 64 * 1024;
/// The maximum total size of the batches that wait to be written. A server that exceeds it, because
/// it applies slots without a confirmation from a majority, drops the oldest batches.
const MAX_UNWRITTEN_BYTES: u64 = 64 * 1024 * 1024;

/// The transactions that the slots `from..=to` committed, encoded by
/// [`crate::bank::numbered::commit_list`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CommitBatch {
    pub from: Slot,
    pub to: Slot,
    pub bytes: Vec<u8>,
}

impl CommitBatch {
    /// Splits this batch into log records, none of which is larger than the largest value.
    fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let parts = self.bytes.len().div_ceil(VALUE_BYTES).max(1);
        (0..parts).map(move |n| {
            let end = self.bytes.len().min((n + 1) * VALUE_BYTES);
            let bytes = Value::from_slice(&self.bytes[n * VALUE_BYTES..end]);
            Record::History { from: self.from, to: self.to, more: (parts - n - 1) as u16, bytes }
        })
    }

    /// The number of bytes that the records of this batch need in the log.
    fn cost(&self) -> u64 {
        self.bytes.len() as u64 + RECORD_BYTES * self.bytes.len().div_ceil(VALUE_BYTES).max(1) as u64
    }
}

/// The newest part of the list of committed transactions, which is not in the log yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CommitList {
    digest_slots: u64,
    /// The first slot of the open batch.
    from: Slot,
    /// The transactions of the open batch so far.
    bytes: Vec<u8>,
    /// The complete batches that are not written yet, oldest first.
    closed: VecDeque<CommitBatch>,
    /// The number of complete batches for which the log is certain to have space.
    batches_with_space: usize,
}

impl CommitList {
    /// Creates a list that begins after the slot `listed_to`. The transactions up to that slot are
    /// in the log, or never will be.
    pub(crate) fn new(listed_to: Slot, digest_slots: u64) -> CommitList {
        let bytes = Vec::new();
        let closed = VecDeque::new();
        CommitList { digest_slots, from: listed_to.next(), bytes, closed, batches_with_space: 0 }
    }

    /// Adds `bytes`, the encoded transactions of the next slot.
    pub(crate) fn applied(&mut self, slot: Slot, bytes: &[u8]) {
        if slot < self.from {
            return;
        }
        self.bytes.extend_from_slice(bytes);
        if slot.0.is_multiple_of(self.digest_slots) || self.bytes.len() >= MAX_BATCH_BYTES {
            self.close(slot);
        }
    }

    /// Ends the open batch with the slot `to`, which was applied last.
    pub(crate) fn close(&mut self, to: Slot) {
        if self.from <= to {
            let bytes = std::mem::take(&mut self.bytes);
            self.closed.push_back(CommitBatch { from: self.from, to, bytes });
            self.from = to.next();
            while self.space_demand() > MAX_UNWRITTEN_BYTES {
                self.closed.pop_front();
            }
        }
    }

    /// Continues after a snapshot of `slot` has been installed. The snapshot's digest does not
    /// confirm the state that this server computed before, so the batches after `confirmed` can
    /// never be confirmed, and are dropped.
    pub(crate) fn skip_to_snapshot(&mut self, confirmed: Slot, slot: Slot) {
        self.closed.retain(|batch| batch.to <= confirmed);
        self.bytes.clear();
        self.from = slot.next();
    }

    /// The number of bytes that the complete, unwritten batches need in the log.
    pub(crate) fn space_demand(&self) -> u64 {
        self.closed.iter().map(CommitBatch::cost).sum()
    }

    /// Notes that the log has space for all waiting batches, or that [`CommitList::write`] will be
    /// passed the space that is left.
    pub(crate) fn note_space_reserved(&mut self) {
        self.batches_with_space = self.closed.len();
    }

    /// Moves the batches that are confirmed and certain to fit to `records`. On a full disk, they
    /// take at most `space` bytes.
    pub(crate) fn write(&mut self, confirmed: Slot, mut space: u64, records: &mut Vec<Record>) {
        let confirmed =
            self.closed.iter().take(self.batches_with_space).take_while(|batch| batch.to <= confirmed);
        let mut ready = 0;
        for batch in confirmed {
            let Some(left) = space.checked_sub(batch.cost()) else { break };
            space = left;
            ready += 1;
        }
        self.batches_with_space -= ready;
        for batch in self.closed.drain(..ready) {
            records.extend(batch.records());
        }
    }

    /// The slot up to which no transactions wait to be written: [`CommitList::write`] has turned
    /// them into records, or they were dropped.
    pub(crate) fn written(&self) -> Slot {
        let next = self.closed.front().map_or(self.from, |batch| batch.from);
        Slot(next.0 - 1)
    }

    /// Returns the batches that are not written yet, including the open one, which ends at
    /// `applied`.
    pub(crate) fn unwritten(&self, applied: Slot) -> impl Iterator<Item = CommitBatch> + '_ {
        let open = CommitBatch { from: self.from, to: applied, bytes: self.bytes.clone() };
        self.closed.iter().cloned().chain([open]).filter(|batch| batch.from <= batch.to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(list: &mut CommitList, confirmed: u64) -> Vec<(u64, u64)> {
        let mut records = Vec::new();
        list.note_space_reserved();
        list.write(Slot(confirmed), u64::MAX, &mut records);
        let batch = |record| match record {
            Record::History { from, to, more: 0, .. } => (from.0, to.0),
            other => panic!("{other:?}"),
        };
        records.into_iter().map(batch).collect()
    }

    fn apply(list: &mut CommitList, slots: std::ops::RangeInclusive<u64>) {
        for slot in slots {
            list.applied(Slot(slot), &[slot as u8]);
        }
    }

    /// After a snapshot was installed, a later confirmation refers to a different state than the
    /// one that this server computed.
    #[test]
    fn installing_a_snapshot_drops_unconfirmed_batches() {
        let mut list = CommitList::new(Slot(2), 4);
        apply(&mut list, 3..=14);
        assert_eq!(written(&mut list, 4), [(3, 4)]);
        list.skip_to_snapshot(Slot(8), Slot(40));
        apply(&mut list, 41..=45);
        assert_eq!(written(&mut list, 44), [(5, 8), (41, 44)]);
        assert_eq!(list.written(), Slot(44));
        let left: Vec<_> =
            list.unwritten(Slot(45)).map(|batch| (batch.from.0, batch.to.0, batch.bytes)).collect();
        assert_eq!(left, [(45, 45, vec![45])]);
    }

    /// A full disk receives the batches that fit, in order.
    #[test]
    fn no_more_is_written_than_there_is_room_for() {
        let mut list = CommitList::new(Slot::ZERO, 4);
        apply(&mut list, 1..=12);
        list.note_space_reserved();
        let cost = list.space_demand() / 3;
        for (space, written) in [(cost - 1, 0), (cost, 4), (2 * cost - 1, 8), (2 * cost, 12)] {
            let mut records = Vec::new();
            list.write(Slot(12), space, &mut records);
            assert_eq!(list.written(), Slot(written), "{space}");
        }
    }

    #[test]
    fn waiting_batches_are_bounded_and_the_oldest_is_dropped() {
        let mut list = CommitList::new(Slot::ZERO, 64);
        let long = vec![7; 1024 * 1024];
        for slot in 1..=100 {
            list.applied(Slot(slot), &long);
        }
        assert!(list.space_demand() <= MAX_UNWRITTEN_BYTES);
        assert!(list.unwritten(Slot(100)).next().is_some_and(|batch| batch.from.0 > 30));
        assert_eq!(list.unwritten(Slot(100)).last().map(|batch| batch.to), Some(Slot(100)));
    }
}
