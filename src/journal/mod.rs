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
//!            ├─ search.rs: keys that may be old ──────────────────► lookup.rs
//!            └─ queries, each with a view ────────────────────────► reader.rs, order.rs
//! ```
//!
//! The three parts communicate through channels. A server runs the [`Keeper`] and each of its
//! [`JournalReaders`] on a thread, and the simulator calls them between its turns.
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
//! * **J11** An index of accounts or reservations finds what a scan finds, in the same order.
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
mod lookup;
mod metadata;
mod name_order;
mod order;
mod ownership;
mod pace;
mod page_summary;
mod piles;
mod range;
mod reader;
mod readers;
mod recent;
mod recent_index;
mod run;
mod scans;
mod search;
mod stored;
mod tally;
#[cfg(test)]
mod tests;
mod unindexed;
mod view;
mod warming;

use std::io;
use std::sync::Arc;

use crossbeam::channel::{Receiver, Sender, unbounded};

use crate::base::types::{ClientId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardResponse;
use crate::ledger::Unread;
use crate::shard::JournalReadTask;
use crate::shard::drive::Ports;
use crate::shard::{Event, JournalProgress, NamedMessage, Shard};
use crate::wal::Disk;

pub use audit_view::{AuditAnswer, AuditRequest};
pub(crate) use audit_view::{AuditPages, AuditedState};
pub use copies::Extent;
pub(crate) use copies::{JournalCopy, JournalPart, PartReader, trace, trace_back};
pub use files::{FileSpan, Files, contiguous_end};
pub(crate) use files::{file_name, open_header, positions};
pub use keeper::Keeper;
pub(crate) use range::JournalRange;
pub use reader::JournalReader;
pub use readers::JournalReaders;
pub use recent::RecentEvents;
pub(crate) use recent::RecentEventsQuery;
pub(crate) use stored::JournalSurvey;
pub use stored::{Inventory, StoredFile};
pub use tally::ReadTally;

use cold::Volume;
use keeper::{JournalOutput, KeeperJob};
use reader::QueuedTask;
use readers::QueryQueues;
use search::KeySearcher;
use view::{JournalView, ReadFailure};

/// The number of queries that may wait for the reader. Further ones are answered *busy*.
const MAX_QUEUED_TASKS: usize = 4096;

/// The number of requests for journal bytes that may wait for the reader. They come from the child
/// shard of a split, which sends a window of them (Q7).
const MAX_QUEUED_EXCERPTS: usize = crate::base::config::limits::MAX_EXCERPTS;

/// The event loop's handle to a journal.
pub struct Journal<D: Disk> {
    disk: D,
    view: Arc<JournalView<D::File>>,
    jobs: Sender<KeeperJob>,
    updates: Receiver<JournalOutput<D::File>>,
    queues: QueryQueues<D::File>,
    /// The number of sealed files when the keeper was last told of a query.
    warmed_files: usize,
    /// The queries that the readers have not answered, by client and request. A reader skips a
    /// query whose entry is gone.
    awaited: VecMap<(ClientId, u64), Arc<()>>,
    keys: KeySearcher<D::File>,
    volume: Option<Arc<Volume>>,
}

impl<D: Disk> Drop for Journal<D> {
    fn drop(&mut self) {
        let _ = self.jobs.send(KeeperJob::Stop);
    }
}

/// Opens the journal of a server whose state was just loaded from `disk`.
///
/// # Errors
///
/// The directory cannot be read.
pub fn open<D: Disk + Clone>(
    disk: &D,
    shard: &Shard,
) -> io::Result<(Journal<D>, Keeper<D>, JournalReaders<D>)> {
    let (jobs, queued_jobs) = unbounded();
    let (update_sender, updates) = unbounded();
    let (readers, queues) = JournalReaders::new(disk, shard, &update_sender, &jobs);
    let keeper = Keeper::open(disk, shard, queued_jobs, update_sender)?;
    let view = Arc::new(keeper.view());
    let keys = KeySearcher::new(queues.keys.lookups.clone());
    let journal = Journal {
        disk: disk.clone(),
        view,
        jobs,
        updates,
        queues,
        warmed_files: 0,
        awaited: VecMap::new(),
        keys,
        volume: None,
    };
    Ok((journal, keeper, readers))
}

impl<D: Disk> Journal<D> {
    /// Passes work from the core to the keeper and the reader, delivers their results, and
    /// continues the searches for keys. Drivers call this after each turn.
    ///
    /// # Errors
    ///
    /// The disk failed or the keeper has ended, and the server must stop.
    pub fn poll(&mut self, now: Time, shard: &mut Shard, ports: &mut impl Ports) -> io::Result<()> {
        for update in self.updates.try_iter() {
            match update {
                JournalOutput::View(view) => self.view = view,
                JournalOutput::Message(to, bytes) => ports.peer(to, &NamedMessage::Journal(bytes).into()),
                JournalOutput::Answer(client, response) => {
                    self.awaited.remove(&(client, response.number()));
                    ports.client(client, response)
                }
                JournalOutput::Lookup(entry, result) => self.keys.receive(entry, result),
                JournalOutput::Notice(notice) => ports.shard_event(Event::Journal(notice)),
                JournalOutput::Failed(error) => return Err(error),
            }
        }
        let lacks_cold_files = self.volume.as_deref().is_some_and(Volume::has_unreadable_files);
        let orders = shard.take_journal_work(JournalProgress { lacks_cold_files, ..self.view.progress });
        self.keys.search(now, &self.view, shard);
        let events = (!orders.chunks.is_empty()).then_some(KeeperJob::Write(orders.chunks, orders.listed));
        let writes = events.into_iter().chain(orders.syncs.then_some(KeeperJob::Sync));
        let messages = orders.messages.into_iter().map(|(from, bytes)| KeeperJob::Message(from, bytes));
        let servers = orders.servers.map(|(peers, members)| KeeperJob::Servers(peers, members));
        for job in servers.into_iter().chain(writes).chain(messages) {
            // A keeper that ended after a failure has queued its error, which the next call
            // returns.
            if self.jobs.send(job).is_err() && self.updates.is_empty() {
                return Err(io::Error::other(
                    "the thread that maintains the journal has ended; see its message above",
                ));
            }
        }
        for excerpt in orders.excerpts {
            // A child that gets no answer asks another server.
            let _ = self.queues.keys.excerpts.try_send((excerpt, self.view.clone()));
        }
        for task in orders.tasks {
            let client = task.client;
            let request = task.request;
            if !self.enqueue(task) {
                ports.client(
                    client,
                    ShardResponse::Books { request, told: Box::new(Err(Unread::Busy(shard.shard()))) },
                );
            }
        }
        self.awaited.retain(|(client, _), _| !orders.gone.contains(client));
        Ok(())
    }

    /// Passes a query to its reader, unless it is a copy of one that waits there (Q10). Returns
    /// `false` if the queue is full.
    fn enqueue(&mut self, task: JournalReadTask) -> bool {
        let request = (task.client, task.request);
        if self.awaited.contains_key(&request) {
            return true;
        }
        let files = self.view.sealed.len();
        if std::mem::replace(&mut self.warmed_files, files) != files {
            let _ = self.jobs.send(KeeperJob::Warm);
        }

        let cost = task.query.cost();
        let interest = Arc::new(());
        let queued = QueuedTask { task, cost, view: self.view.clone(), interest: Arc::downgrade(&interest) };
        let is_queued = self.queues.for_cost(cost).offer(queued);
        if is_queued {
            self.awaited.insert(request, interest);
        }
        is_queued
    }

    /// Makes the keeper verify the file that contains `position`, and repair it if it is damaged.
    pub(crate) fn verify(&self, position: u64) {
        // If the keeper has ended, the server stops in the next turn.
        let _ = self.jobs.send(KeeperJob::Check(ReadFailure::Event(position)));
    }

    /// Whether [`Journal::poll`] has work to do, even if the core has none.
    pub fn has_work(&self) -> bool {
        !self.updates.is_empty()
    }
}
