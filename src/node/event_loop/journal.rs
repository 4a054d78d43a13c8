//! The threads of a server's journal: one keeps its files, and one reads them for clients. A cold
//! directory adds three that may wait for it.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Receiver, bounded};
use mio::Waker;

use crate::base::clock::{Clock, until};
use crate::journal::cold::{self, Volume, Workers};
use crate::journal::{self, Journal};
use crate::shard::Shard;
use crate::wal::SharedDisk;

/// A keeper without a deadline waits for a job in steps of this length.
const IDLE: Duration = Duration::from_secs(3600);
/// A server that stops waits so long for a cold directory, which may hang.
const COLD_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The threads end once their [`Journal`] is dropped, so this has to be dropped after it.
pub(super) struct JournalThreads {
    threads: Vec<JoinHandle<()>>,
    /// Closes when the threads of the cold directory have ended.
    cold_ended: Option<Receiver<()>>,
}

/// Opens the journal of a server, and starts its threads.
pub(super) fn start<D: SharedDisk>(
    disk: &D,
    shard: &Shard,
    volume: Option<&Arc<Volume>>,
    clock: Clock,
    waker: &Arc<Waker>,
) -> io::Result<(Journal<D>, JournalThreads)> {
    let (mut journal, mut keeper, mut reader) = journal::open(disk, shard)?;
    let workers = cold::attach(volume, &mut journal, &mut keeper, &mut reader)?;
    let cold_ended = workers.map(|workers| start_cold(workers, waker.clone())).transpose()?;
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
    let threads = vec![thread("journal").spawn(keeps)?, thread("books").spawn(reads)?];
    Ok((journal, JournalThreads { threads, cold_ended }))
}

fn start_cold<D: SharedDisk>(workers: Workers<D>, waker: Arc<Waker>) -> io::Result<Receiver<()>> {
    let Workers { files, reads, mut reader } = workers;
    let (running, ended) = bounded(0);
    let spawn = |name: &str, mut work: Box<dyn FnMut() -> bool + Send>| {
        let running = running.clone();
        std::thread::Builder::new().name(name.into()).spawn(move || {
            while work() {}
            drop((work, running));
        })
    };
    spawn("cold files", Box::new(move || files.work()))?;
    spawn("cold reads", Box::new(move || reads.work()))?;
    spawn("cold books", Box::new(move || reader.work_and_wake(&|| _ = waker.wake())))?;
    Ok(ended)
}

/// The threads use the directory, which may be opened again at once.
impl Drop for JournalThreads {
    fn drop(&mut self) {
        if self.threads.drain(..).filter_map(|thread| thread.join().err()).count() > 0 {
            log::error!("a thread of the journal has panicked; see its message above");
        }
        if let Some(ended) = &self.cold_ended {
            let _ = ended.recv_timeout(COLD_STOP_TIMEOUT);
        }
    }
}
