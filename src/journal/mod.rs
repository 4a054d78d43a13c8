//! A server's journal on disk: every event of its shard's named accounts, kept permanently.
//!
//! A *position* is a byte offset in the journal, and an *anchor* is a position with the running
//! hash of the events before it. The *state* is the shard's replicated state. A *key* is an
//! idempotency key. An account is *settled* up to a time if no transaction on it can get a stamp up
//! to that time any more.
//!
//! ```text
//!  event loop                          keeper                       reader
//!  Shard ─ Journal::poll ─ events ───► files/    writes, checks
//!            │  ▲                      fetch.rs  repairs from peers
//!            │  └───────── view ────── index.rs  builds, merges
//!            ├─ search.rs: old keys
//!            └─ queries, each with a view ────────────────────────► reader.rs, order.rs
//! ```
//!
//! The three parts communicate through channels. A server runs the [`Keeper`] and the
//! [`JournalReader`] on a thread each, and the simulator calls them between its turns.
//!
//! # Invariants
//!
//! * **J1** The state has the length and the running hash of the journal. A file is valid only if
//!   its events lead to that hash.
//! * **J2** Events are written only after a majority has confirmed their slot, and are synced
//!   before a snapshot that follows them. A server with missing events is not ready, and fetches
//!   them.
//! * **J3** Only a log entry removes a key from the state. A request whose key is not in the state
//!   takes effect only if the leader has searched an intact index that covers all removed keys.
//! * **J4** A read answers only for a time up to which its accounts are settled. That time and the
//!   end of the journal come from the same state.
//! * **J9** A file moves to the [`cold`] directory only when its copy there is durable. None of the
//!   three parts waits for that directory, and its absence is not a gap in the journal.
//! * **J10** The names and sizes of all files are checked before a server is ready, and then every
//!   few seconds. Only their contents are checked slowly.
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

/// The number of queries that may wait for the reader. Further ones are answered *busy*.
const MAX_QUEUED_TASKS: usize = 256;

/// The number of requests for journal bytes that may wait for the reader. They come from the child
/// shard of a split, which sends one at a time.
const MAX_QUEUED_EXCERPTS: usize = 2;

/// The event loop's handle to a journal.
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

/// Opens the journal of a server whose state was just loaded from `disk`.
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
        waiting,
        wanted,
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
    /// Passes work from the core to the keeper and the reader, delivers their results, and
    /// continues the searches for keys. Drivers call this after each turn.
    ///
    /// # Errors
    ///
    /// The disk failed, and the server must stop.
    pub fn tend(&mut self, shard: &mut Shard, ports: &mut impl Ports) -> io::Result<()> {
        for update in self.news.try_iter() {
            match update {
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
        if let Some(cache) = &mut self.cold_events {
            cache.receive();
        }
        self.is_searching =
            !search::search_keys(&self.disk, &self.view, self.cold_events.as_mut(), shard, &mut doubts);
        let writes = orders.pieces.into_iter().map(Job::Write).chain(orders.syncs.then_some(Job::Sync));
        let messages = orders.messages.into_iter().map(|(from, bytes)| Job::Message(from, bytes));
        for job in writes.chain(messages).chain(doubts.into_iter().map(Job::Check)) {
            // A keeper that ended after a failure has queued its error, which the next call
            // returns.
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

    /// Makes the keeper verify the file that contains `position`, and repair it if it is damaged.
    pub(crate) fn verify(&self, position: u64) {
        // If the keeper has ended, the server stops in the next turn.
        let _ = self.jobs.send(Job::Check(Doubt::Event(position)));
    }

    /// Whether [`Journal::poll`] has work to do, even if the core has none.
    pub fn has_work(&self) -> bool {
        self.is_searching || !self.news.is_empty()
    }
}
