//! The threads of a server's journal: the *keeper* maintains its files, and the *readers* read them
//! for payments and for reports. A cold directory (for old files) adds four threads that may block
//! on it.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{Receiver, bounded};
use mio::Waker;

use crate::base::clock::{Clock, until};
use crate::base::types::NodeId;
use crate::journal::cold::{self, ColdWorkers, Volume};
use crate::journal::{self, Journal, JournalReader, JournalReaders, Keeper};
use crate::shard::Shard;
use crate::wal::SharedDisk;

/// The timeout with which the keeper waits for a job if it has no deadline.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// The time for which a stopping server waits for the threads of the cold directory, which may
/// hang.
const COLD_STOP_TIMEOUT: Duration = Duration::from_secs(2);

const READER_NAMES: [&str; 2] = ["keys", "books"];

/// The handles of the journal's threads. The threads end once their [`Journal`] is dropped, so this
/// value has to be dropped after the journal.
pub(super) struct JournalThreads<D: SharedDisk> {
    threads: Vec<JoinHandle<()>>,
    /// The pool of readers, until its first query. Most servers of a large run never get one.
    idle_pool: Vec<(JournalReader<D>, Arc<Waker>)>,
    /// A channel that disconnects when the threads of the cold directory have ended.
    cold_ended: Option<Receiver<()>>,
}

/// The workers of a journal, before they have threads.
pub(super) struct JournalWorkers<D: SharedDisk> {
    pub keeper: Keeper<D>,
    pub readers: JournalReaders<D>,
    cold: Option<ColdWorkers<D>>,
}

pub(super) fn open<D: SharedDisk>(
    disk: &D,
    shard: &Shard,
    volume: Option<&Arc<Volume>>,
) -> io::Result<(Journal<D>, JournalWorkers<D>)> {
    let (mut journal, mut keeper, mut readers) = journal::open(disk, shard)?;
    let cold = cold::attach(volume, &mut journal, &mut keeper, &mut readers)?;
    Ok((journal, JournalWorkers { keeper, readers, cold }))
}

pub(super) fn spawn<D: SharedDisk>(
    workers: JournalWorkers<D>,
    server: NodeId,
    clock: Clock,
    waker: &Arc<Waker>,
) -> io::Result<JournalThreads<D>> {
    let JournalWorkers { mut keeper, readers, cold } = workers;
    let cold_ended = cold.map(|workers| start_cold(workers, waker.clone())).transpose()?;

    let keeper_waker = waker.clone();
    let keeper_loop = move || {
        while keeper
            .wait(keeper.next_deadline(clock.now()).map_or(IDLE_TIMEOUT, |due| until(clock.now(), due)))
        {
            keeper.work(clock.now());
            if keeper.has_updates() {
                // Waking fails only if the event loop has ended.
                let _ = keeper_waker.wake();
            }
        }
    };

    let JournalReaders { keys, pages, books } = readers;
    let mut threads = vec![thread(server, "journal").spawn(keeper_loop)?];
    for (name, reader) in READER_NAMES.into_iter().zip([keys, books]) {
        threads.push(start_reader(thread(server, name), reader, waker.clone())?);
    }
    let idle_pool = pages.into_iter().map(|reader| (reader, waker.clone())).collect();
    Ok(JournalThreads { threads, idle_pool, cold_ended })
}

fn thread(server: NodeId, job: &str) -> std::thread::Builder {
    std::thread::Builder::new().name(format!("{server} {job}"))
}

fn start_reader<D: SharedDisk>(
    thread: std::thread::Builder,
    mut reader: JournalReader<D>,
    waker: Arc<Waker>,
) -> io::Result<JoinHandle<()>> {
    thread.spawn(move || while reader.work_and_wake(&|| _ = waker.wake()) {})
}

impl<D: SharedDisk> JournalThreads<D> {
    pub(super) fn none() -> JournalThreads<D> {
        JournalThreads { threads: Vec::new(), idle_pool: Vec::new(), cold_ended: None }
    }

    /// Starts the pool of readers once a query waits for it. If threads are scarce, it stays
    /// smaller, and if there is none at all, its queries are refused as busy.
    pub(super) fn start_pool_if_needed(&mut self, server: NodeId) {
        if !self.idle_pool.first().is_some_and(|(reader, _)| reader.has_work()) {
            return;
        }
        for (reader, waker) in std::mem::take(&mut self.idle_pool) {
            match start_reader(thread(server, "pages"), reader, waker) {
                Ok(thread) => self.threads.push(thread),
                Err(error) => log::warn!("{server} cannot start a reader of its journal: {error}"),
            }
        }
    }
}

fn start_cold<D: SharedDisk>(workers: ColdWorkers<D>, waker: Arc<Waker>) -> io::Result<Receiver<()>> {
    let ColdWorkers { files, reads, readers } = workers;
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
    for (name, mut reader) in READER_NAMES.into_iter().zip(readers) {
        let waker = waker.clone();
        spawn(&format!("cold {name}"), Box::new(move || reader.work_and_wake(&|| _ = waker.wake())))?;
    }
    Ok(ended)
}

/// Waits for the threads, because they use the directory, which may be opened again at once.
impl<D: SharedDisk> Drop for JournalThreads<D> {
    fn drop(&mut self) {
        // These can pass queries to other readers, which therefore end only after them.
        self.idle_pool.clear();

        let mut has_panicked = false;
        for thread in self.threads.drain(..) {
            has_panicked |= thread.join().is_err();
        }
        if has_panicked {
            log::error!("a thread of the journal has panicked; see its message above");
        }
        if let Some(ended) = &self.cold_ended {
            let _ = ended.recv_timeout(COLD_STOP_TIMEOUT);
        }
    }
}
