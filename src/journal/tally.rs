//! Counts what a thread reads from the index and the events of a journal, for benchmarks and tests.

use std::cell::Cell;

/// A number of calls that have read a file, and their bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ReadTally {
    pub calls: u64,
    pub bytes: u64,
}

thread_local! {
    static OF_THREAD: Cell<ReadTally> = const { Cell::new(ReadTally { calls: 0, bytes: 0 }) };
}

pub(super) fn count_read(length: usize) {
    let ReadTally { calls, bytes } = OF_THREAD.get();
    OF_THREAD.set(ReadTally { calls: calls + 1, bytes: bytes + length as u64 });
}

impl ReadTally {
    /// Runs `work`, and adds its reads.
    pub(crate) fn add_reads_of<T>(&mut self, work: impl FnOnce() -> T) -> T {
        OF_THREAD.set(*self);
        let result = work();
        *self = OF_THREAD.get();
        result
    }
}
