//! A server's journal on disk: every event of its shard's named accounts, for ever.
//!
//! ```text
//!  event loop                          keeper                       reader
//!  Shard ─ Journal::tend ─ events ───► files/    writes, checks
//!            │  ▲                      fetch.rs  repairs from peers
//!            │  └───────── View ────── index.rs  builds, merges
//!            ├─ search.rs: old keys
//!            └─ questions, each with a View ──────────────────────► reader.rs, order.rs
//! ```
//!
//! The three parts talk through channels. A server gives the [`Keeper`] and the [`Reader`] a thread
//! each, and the simulator calls them between its turns.
//!
//! # Invariants
//!
//! * **J1** The state has the length and the running hash of the journal. A file counts only if its
//!   events lead to that hash.
//! * **J2** Events are written only after a majority has confirmed their slot, and are synced
//!   before a snapshot that follows them. A server that lacks some is not ready, and fetches them.
//! * **J3** A key leaves the state only through the log, and a request that misses it there takes
//!   effect only if its leader has searched an intact index up to that point.
//! * **J4** A read answers only for a time up to which its accounts are settled, from the journal
//!   of the very state that says so.
//! * **J9** A file leaves for the [`cold`] directory only when its copy is durable. None of the
//!   three parts waits for that directory, and its absence is no gap.
//! * **J10** The names and sizes of all files are compared before a server is ready, and every few
//!   seconds. Only their contents are checked slowly.
//!
//! Deliberately absent: clocks and threads, except to time the cold directory.

mod audit_view;
mod census;
pub mod cold;
mod copies;
mod durable;
mod excerpt;
mod fetch;
mod files;
mod index;
mod keeper;
mod order;
mod ownership;
mod pace;
mod reader;
mod recent;
mod run;
mod scans;
mod search;
mod stored;
#[cfg(test)]
mod tests;
mod view;

use std::io;
use std::sync::Arc;

use crossbeam::channel::{Receiver, Sender, bounded, unbounded};

use crate::ledger::Unread;
use crate::shard::drive::Ports;
use crate::shard::{Event, Excerpt, NamedMessage, Progress, Shard, Task};
use crate::two_phase::message::Response;
use crate::wal::Disk;

pub use audit_view::{AuditAnswer, AuditQuestion};
pub(crate) use audit_view::{Disclosure, Pages};
pub use copies::Extent;
pub(crate) use copies::{JournalCopy, Part, Stretch, trace, trace_back};
pub use files::{Files, Span, held};
pub use keeper::Keeper;
pub use reader::Reader;
pub use recent::RecentEvents;
pub(crate) use stored::Survey;
pub use stored::{Inventory, StoredFile};

use cold::Volume;
use cold::events::EventCache;
use keeper::{Job, News};
use view::{Doubt, View};

/// The number of questions that may wait for the reader. Further ones are answered *busy*.
const MAX_QUEUED_TASKS: usize = 256;

/// The same for the requests of a child, which sends one at a time.
const MAX_QUEUED_EXCERPTS: usize = 2;

/// The event loop's end of a journal.
pub struct Journal<D: Disk> {
    disk: D,
    view: Arc<View<D::File>>,
    jobs: Sender<Job>,
    news: Receiver<News<D::File>>,
    tasks: Sender<(Task, Arc<View<D::File>>)>,
    excerpts: Sender<(Excerpt, Arc<View<D::File>>)>,
    /// Whether a search for keys has to continue in the next turn.
    is_searching: bool,
    cold_events: Option<EventCache>,
    volume: Option<Arc<Volume>>,
}

impl<D: Disk> Drop for Journal<D> {
    fn drop(&mut self) {
        let _ = self.jobs.send(Job::Stop);
    }
}

/// Opens the journal of a server that was just restored from this disk.
///
/// # Errors
///
/// The directory cannot be read.
pub fn open<D: Disk + Clone>(disk: &D, shard: &Shard) -> io::Result<(Journal<D>, Keeper<D>, Reader<D>)> {
    let (jobs, taken) = unbounded();
    let (told, news) = unbounded();
    let (tasks, waiting) = bounded(MAX_QUEUED_TASKS);
    let (excerpts, wanted) = bounded(MAX_QUEUED_EXCERPTS);
    let reader = Reader::new(
        disk.clone(),
        shard.shard(),
        (waiting, wanted),
        told.clone(),
        jobs.clone(),
        shard.limits().journal_file_bytes,
    );
    let keeper = Keeper::open(disk, shard, taken, told)?;
    let view = Arc::new(keeper.view());
    Ok((
        Journal {
            disk: disk.clone(),
            view,
            jobs,
            news,
            tasks,
            excerpts,
            is_searching: false,
            cold_events: None,
            volume: None,
        },
        keeper,
        reader,
    ))
}

impl<D: Disk> Journal<D> {
    /// Connects the core with the keeper and the reader. Drivers call this after each turn.
    ///
    /// # Errors
    ///
    /// The disk failed, and the server must stop.
    pub fn tend(&mut self, shard: &mut Shard, ports: &mut impl Ports) -> io::Result<()> {
        for news in self.news.try_iter() {
            match news {
                News::View(view) => self.view = view,
                News::Message(to, bytes) => ports.peer(to, &NamedMessage::Journal(bytes).into()),
                News::Answer(client, response) => ports.client(client, response),
                News::Notice(notice) => ports.shard_event(Event::Journal(notice)),
                News::Failed(error) => return Err(error),
            }
        }
        let lacks_cold_files = self.volume.as_deref().is_some_and(Volume::withholds_files);
        let orders = shard.journal_orders(Progress { lacks_cold_files, ..self.view.progress });
        let mut doubts = Vec::new();
        if let Some(event) = &mut self.cold_events {
            EventCache::receive(event);
        }
        self.is_searching =
            !search::search_keys(&self.disk, &self.view, self.cold_events.as_mut(), shard, &mut doubts);
        let writes = orders.pieces.into_iter().map(Job::Write).chain(orders.syncs.then_some(Job::Sync));
        let messages = orders.messages.into_iter().map(|(from, bytes)| Job::Message(from, bytes));
        for job in writes.chain(messages).chain(doubts.into_iter().map(Job::Check)) {
            // A keeper that ends after a failure has said so.
            if self.jobs.send(job).is_err() && self.news.is_empty() {
                return Err(io::Error::other("the keeper of the journal has ended; see its message above"));
            }
        }
        for excerpt in orders.excerpts {
            // A child that gets no answer asks another server.
            let _ = self.excerpts.try_send((excerpt, self.view.clone()));
        }
        for task in orders.tasks {
            let client = task.client;
            let request = task.request;
            if self.tasks.try_send((task, self.view.clone())).is_err() {
                ports.client(
                    client,
                    Response::Books { request, told: Box::new(Err(Unread::Busy(shard.shard()))) },
                );
            }
        }
        Ok(())
    }

    /// Lets the keeper verify the file that has this position, and repair it if it is damaged.
    pub(crate) fn verify(&self, position: u64) {
        // A keeper that has ended stops the server in the next turn.
        let _ = self.jobs.send(Job::Check(Doubt::Event(position)));
    }

    /// Whether [`Journal::tend`] has something to do, even if the core has not.
    pub fn has_work(&self) -> bool {
        self.is_searching || !self.news.is_empty()
    }
}
