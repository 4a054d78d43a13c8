//! Counts the reads and syncs of a disk, which take time, and checks what one turn of an event loop
//! has read (Q6).

use std::cell::Cell;

use crate::base::config::Limits;
use crate::base::types::NodeId;
use crate::sim::checks::bounds;

/// A read needs no seek if it begins at most this far after the previous one in its file.
const READ_AHEAD_BYTES: u64 = 128 * 1024;
const BYTES_PER_US: u64 = 200;

/// The reads since the meter was last reset.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Reads {
    pub calls: u64,
    seeks: u64,
    bytes: u64,
    largest: u64,
    /// The listings of the directory, and the reads of other files than the log and its snapshots.
    outside_log: u64,
    /// The syncs of files and of the directory.
    pub syncs: u64,
}

impl Reads {
    /// The time that the reads take on a disk with the given seek time. If that is zero, they take
    /// none.
    pub(crate) fn duration_us(&self, seek_us: u64) -> u64 {
        if seek_us == 0 { 0 } else { self.seeks * seek_us + self.bytes / BYTES_PER_US }
    }

    /// Checks that these reads fit into one turn: one message's worth of the server's own log. A
    /// read of entries takes at least one value, and ends with the first that does not fit.
    pub(crate) fn check_turn(&self, id: NodeId, limits: &Limits) {
        let Reads { calls, bytes, largest, outside_log, .. } = *self;
        assert!(outside_log == 0, "Q6: the event loop of {id} waits for {outside_log} reads outside its log");
        let slots = calls.div_ceil(2);
        let share = limits.catch_up_bytes as u64
            + bounds::TURN_EXTRA_VALUES * largest
            + slots * bounds::SLOT_OVERHEAD_BYTES;
        assert!(
            slots <= bounds::TURN_SLOTS && bytes <= share,
            "Q6: one turn of {id} makes {calls} reads of {bytes} bytes, and its share is {share} bytes"
        );
    }
}

#[derive(Default, Debug)]
pub(crate) struct ReadMeter(Cell<Reads>);

impl ReadMeter {
    /// Records a read. `skipped` is its distance from the end of the previous read of its file, if
    /// it comes after that.
    pub(crate) fn record(&self, bytes: u64, skipped: Option<u64>, is_of_log: bool) {
        let mut reads = self.0.get();
        reads.calls += 1;
        reads.seeks += u64::from(skipped.is_none_or(|skipped| skipped > READ_AHEAD_BYTES));
        reads.bytes += bytes;
        reads.largest = reads.largest.max(bytes);
        reads.outside_log += u64::from(!is_of_log);
        self.0.set(reads);
    }

    pub(crate) fn record_sync(&self) {
        self.0.update(|reads| Reads { syncs: reads.syncs + 1, ..reads });
    }

    pub(crate) fn reads(&self) -> Reads {
        self.0.get()
    }

    pub(crate) fn reset(&self) {
        self.0.take();
    }

    /// Runs `read` without recording its reads. They are the simulator's own.
    pub(crate) fn exempt<T>(&self, read: impl FnOnce() -> T) -> T {
        let before = self.0.get();
        let result = read();
        self.0.set(before);
        result
    }
}
