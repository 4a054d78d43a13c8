//! The two threads of a server's journal: one keeps its files, and one reads them for clients.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use mio::Waker;

use crate::clock::{Clock, until};
use crate::journal::{self, Journal};
use crate::shard::Shard;
use crate::wal::SharedDisk;

/// A keeper without a deadline waits for a job in steps of this length.
const IDLE: Duration = Duration::from_secs(3600);

/// The threads end once their [`Journal`] is dropped, so this has to be dropped after it.
pub(super) struct JournalThreads(Vec<JoinHandle<()>>);

/// Opens the journal of a server, and starts its threads.
pub(super) fn start<D: SharedDisk>(
    disk: &D,
    shard: &Shard,
    clock: Clock,
    waker: &Arc<Waker>,
) -> io::Result<(Journal<D>, JournalThreads)> {
    let (journal, mut keeper, mut reader) = journal::open(disk, shard)?;
    let thread = |job| std::thread::Builder::new().name(format!("{} {job}", shard.id()));
    // A wake fails only if the event loop has ended.
    let wakers = [waker.clone(), waker.clone()].map(|waker| move || _ = waker.wake());
    let [keeper_wakes, reader_wakes] = wakers;
    let keeps = move || {
        while keeper.wait(keeper.next_deadline(clock.now()).map_or(IDLE, |due| until(clock.now(), due))) {
            keeper.work(clock.now());
            if keeper.has_news() {
                keeper_wakes();
            }
        }
    };
    let reads = move || {
        while reader.work_and_wake(&reader_wakes) {}
    };
    Ok((journal, JournalThreads(vec![thread("journal").spawn(keeps)?, thread("books").spawn(reads)?])))
}

/// The threads use the directory, which may be opened again at once.
impl Drop for JournalThreads {
    fn drop(&mut self) {
        if self.0.drain(..).filter_map(|thread| thread.join().err()).count() > 0 {
            log::error!("a thread of the journal has panicked; see its message above");
        }
    }
}
