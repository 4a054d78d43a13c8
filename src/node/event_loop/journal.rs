//! The threads of a server's journal: the *keeper* maintains its files, and two *readers* read them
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
use crate::journal::{self, Journal, JournalReader, Keeper};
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
#[derive(Default)]
pub(super) struct JournalThreads {
    threads: Vec<JoinHandle<()>>,
    /// A channel that disconnects when the threads of the cold directory have ended.
    cold_ended: Option<Receiver<()>>,
}

/// The workers of a journal, before they have threads.
pub(super) struct JournalWorkers<D: SharedDisk> {
    pub keeper: Keeper<D>,
    pub readers: [JournalReader<D>; 2],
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
) -> io::Result<JournalThreads> {
    let JournalWorkers { mut keeper, readers, cold } = workers;
    let cold_ended = cold.map(|workers| start_cold(workers, waker.clone())).transpose()?;
    let thread = |job| std::thread::Builder::new().name(format!("{server} {job}"));
    // Waking fails only if the event loop has ended.
    let wake_with = |waker: Arc<Waker>| move || _ = waker.wake();
    let keeper_wakes = wake_with(waker.clone());
    let keeper_loop = move || {
        while keeper
            .wait(keeper.next_deadline(clock.now()).map_or(IDLE_TIMEOUT, |due| until(clock.now(), due)))
        {
            keeper.work(clock.now());
            if keeper.has_updates() {
                keeper_wakes();
            }
        }
    };
    let mut threads = vec![thread("journal").spawn(keeper_loop)?];
    for (name, mut reader) in READER_NAMES.into_iter().zip(readers) {
        let wake = wake_with(waker.clone());
        threads.push(thread(name).spawn(move || while reader.work_and_wake(&wake) {})?);
    }
    Ok(JournalThreads { threads, cold_ended })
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
impl Drop for JournalThreads {
    fn drop(&mut self) {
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
