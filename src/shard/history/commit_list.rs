//! Writes the list of committed transactions to the log (B3).
//!
//! Applying a slot yields the transactions that it committed. Those up to each agreed slot become
//! one record of the log, once a majority has confirmed the state there (P4). Otherwise a server
//! that computed a wrong state would preserve its mistake. The record is written together with
//! others and never synced for its own sake. A crash before that loses nothing, because a restart
//! applies these slots again. A snapshot would end that possibility, so it waits until the list
//! before it is written.

use std::collections::VecDeque;

use crate::base::config::limits::{RECORD_BYTES, VALUE_BYTES};
use crate::base::types::{Record, Slot, Value};

/// A run of slots ends before its agreed slot if it reaches this many bytes.
const MAX_RUN_BYTES: usize = 64 * 1024;
/// The most bytes that may wait. A server that applies slots for so long without hearing from a
/// majority drops the oldest runs from its list.
const MAX_UNWRITTEN_BYTES: u64 = 64 * 1024 * 1024;

/// The transactions that a run of slots committed, encoded by
/// [`crate::bank::numbered::commit_list`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Run {
    pub from: Slot,
    pub to: Slot,
    pub bytes: Vec<u8>,
}

impl Run {
    /// The records that hold this run, none larger than the largest value.
    fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let parts = self.bytes.len().div_ceil(VALUE_BYTES).max(1);
        (0..parts).map(move |n| {
            let end = self.bytes.len().min((n + 1) * VALUE_BYTES);
            let bytes = Value::from_slice(&self.bytes[n * VALUE_BYTES..end]);
            Record::History { from: self.from, to: self.to, more: (parts - n - 1) as u16, bytes }
        })
    }

    fn cost(&self) -> u64 {
        self.bytes.len() as u64 + RECORD_BYTES * self.bytes.len().div_ceil(VALUE_BYTES).max(1) as u64
    }
}

/// The end of the list of committed transactions, which is not in the log yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CommitList {
    digest_slots: u64,
    /// The first slot of the open run, and its transactions so far.
    from: Slot,
    bytes: Vec<u8>,
    /// Complete runs that are not written yet.
    closed: VecDeque<Run>,
    /// The number of complete runs for which the log certainly has space.
    secured: usize,
}

impl CommitList {
    /// Starts after the slot `noted`. Everything up to there is in the log, or will never be.
    pub(crate) fn new(noted: Slot, digest_slots: u64) -> CommitList {
        let bytes = Vec::new();
        let closed = VecDeque::new();
        CommitList { digest_slots, from: noted.next(), bytes, closed, secured: 0 }
    }

    /// Adds the transactions of the next slot.
    pub(crate) fn applied(&mut self, slot: Slot, bytes: &[u8]) {
        if slot < self.from {
            return;
        }
        self.bytes.extend_from_slice(bytes);
        if slot.0.is_multiple_of(self.digest_slots) || self.bytes.len() >= MAX_RUN_BYTES {
            self.close(slot);
        }
    }

    fn close(&mut self, to: Slot) {
        if self.from <= to {
            let bytes = std::mem::take(&mut self.bytes);
            self.closed.push_back(Run { from: self.from, to, bytes });
            self.from = to.next();
            while self.demand() > MAX_UNWRITTEN_BYTES {
                self.closed.pop_front();
            }
        }
    }

    /// Continues after a snapshot of `slot`. Its digest does not confirm the state that this server
    /// computed before, so runs that are not confirmed yet never will be, and are dropped.
    pub(crate) fn jump(&mut self, confirmed: Slot, slot: Slot) {
        self.closed.retain(|run| run.to <= confirmed);
        self.bytes.clear();
        self.from = slot.next();
    }

    /// The bytes of the records that wait.
    pub(crate) fn demand(&self) -> u64 {
        self.closed.iter().map(Run::cost).sum()
    }

    /// Notes that the log has space for all waiting runs, or that [`CommitList::write`] will
    /// receive the space that is left.
    pub(crate) fn secure(&mut self) {
        self.secured = self.closed.len();
    }

    /// Hands out the runs that are confirmed and certain to fit: on a full disk, at most `space`
    /// bytes.
    pub(crate) fn write(&mut self, confirmed: Slot, mut space: u64, records: &mut Vec<Record>) {
        let fits = |run: &&Run| {
            let left = space.checked_sub(run.cost());
            space = left.unwrap_or(0);
            left.is_some()
        };
        let confirmed = self.closed.iter().take(self.secured).take_while(|run| run.to <= confirmed);
        let ready = confirmed.take_while(fits).count();
        self.secured -= ready;
        for run in self.closed.drain(..ready) {
            records.extend(run.records());
        }
    }

    /// The last slot whose transactions were handed out.
    pub(crate) fn written(&self) -> Slot {
        let next = self.closed.front().map_or(self.from, |run| run.from);
        Slot(next.0 - 1)
    }

    /// The runs that were not handed out yet, up to the last applied slot.
    pub(crate) fn unwritten(&self, applied: Slot) -> impl Iterator<Item = Run> + '_ {
        let open = Run { from: self.from, to: applied, bytes: self.bytes.clone() };
        self.closed.iter().cloned().chain([open]).filter(|run| run.from <= run.to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(list: &mut CommitList, confirmed: u64) -> Vec<(u64, u64)> {
        let mut records = Vec::new();
        list.secure();
        list.write(Slot(confirmed), u64::MAX, &mut records);
        let run = |record| match record {
            Record::History { from, to, more: 0, .. } => (from.0, to.0),
            other => panic!("{other:?}"),
        };
        records.into_iter().map(run).collect()
    }

    fn apply(list: &mut CommitList, slots: std::ops::RangeInclusive<u64>) {
        for slot in slots {
            list.applied(Slot(slot), &[slot as u8]);
        }
    }

    /// After a jump, a later confirmation refers to another state than the one that was computed
    /// here.
    #[test]
    fn what_was_not_confirmed_before_a_snapshot_never_is() {
        let mut list = CommitList::new(Slot(2), 4);
        apply(&mut list, 3..=14);
        assert_eq!(written(&mut list, 4), [(3, 4)]);
        list.jump(Slot(8), Slot(40));
        apply(&mut list, 41..=45);
        assert_eq!(written(&mut list, 44), [(5, 8), (41, 44)]);
        assert_eq!(list.written(), Slot(44));
        let left: Vec<_> = list.unwritten(Slot(45)).map(|run| (run.from.0, run.to.0, run.bytes)).collect();
        assert_eq!(left, [(45, 45, vec![45])]);
    }

    /// A full disk receives the runs that fit, in order.
    #[test]
    fn no_more_is_written_than_there_is_room_for() {
        let mut list = CommitList::new(Slot::ZERO, 4);
        apply(&mut list, 1..=12);
        list.secure();
        let cost = list.demand() / 3;
        for (space, written) in [(cost - 1, 0), (cost, 4), (2 * cost - 1, 8), (2 * cost, 12)] {
            let mut records = Vec::new();
            list.write(Slot(12), space, &mut records);
            assert_eq!(list.written(), Slot(written), "{space}");
        }
    }

    #[test]
    fn what_waits_is_bounded_and_the_oldest_goes() {
        let mut list = CommitList::new(Slot::ZERO, 64);
        let long = vec![7; 1024 * 1024];
        for slot in 1..=100 {
            list.applied(Slot(slot), &long);
        }
        assert!(list.demand() <= MAX_UNWRITTEN_BYTES);
        assert!(list.unwritten(Slot(100)).next().is_some_and(|run| run.from.0 > 30));
        assert_eq!(list.unwritten(Slot(100)).last().map(|run| run.to), Some(Slot(100)));
    }
}
