//! A second, cheaper directory for the old files of a journal (J9).
//!
//! A file that has moved there leaves a *stub* under its name, which has only its header. A server
//! therefore knows all files of its journal without the cold volume, and an absent volume is not a
//! gap.
//!
//! ```text
//!  keeper ── mover.rs ── moves, checks ──────────► worker.rs ───────┐
//!     └───── mover.rs ── peers' requests ────────► worker.rs ───────┼─► volume.rs ─► directory.rs
//!  reader ── queries and keys that meet a stub ──► a second reader ─┘
//! ```
//!
//! Only the two workers and the second reader wait for the volume. Audits, backups and the tools
//! that run without a server find it through [`location`].

mod directory;
pub(super) mod location;
pub(super) mod mover;
mod volume;
pub(super) mod worker;

use std::io;
use std::sync::Arc;

use crossbeam::channel::bounded;

use super::lookup::KeyLookup;
use super::reader::{QueuedTask, ReaderQueues, reader_queues};
use super::view::{JournalView, ReadFailure};
use super::{Journal, JournalReader, JournalReaders, Keeper};
use crate::shard::ExcerptRequest;
use crate::wal::Disk;

pub(super) use directory::ReadCheck;
pub(crate) use location::{is_unavailable, reported_error};
pub use volume::ColdOptions;
pub(crate) use volume::{Volume, VolumeProblem};

use mover::Mover;
use worker::ColdWorker;

/// The number of small reads that may wait for the volume. Further ones are retried later.
const MAX_QUEUED_READS: usize = 4096;

/// The components of a journal that wait for the volume. Each needs a thread of its own.
pub(crate) struct ColdWorkers<D: Disk> {
    /// Moves and verifies whole files.
    pub files: ColdWorker<D>,
    /// Reads the chunks that peers request.
    pub reads: ColdWorker<D>,
    /// One for payments, and one for all reports.
    pub readers: [JournalReader<D>; 2],
}

/// Connects a journal that was just opened to its cold directory, if it has one.
///
/// # Errors
///
/// Files have moved, but the location of the cold directory is unknown.
pub(crate) fn attach<D: Disk + Clone>(
    volume: Option<&Arc<Volume>>,
    journal: &mut Journal<D>,
    keeper: &mut Keeper<D>,
    readers: &mut JournalReaders<D>,
) -> io::Result<Option<ColdWorkers<D>>> {
    let Some(volume) = volume else {
        return if keeper.has_moved_files() { Err(location::missing_path_error()) } else { Ok(None) };
    };
    let (files, queued_files) = bounded(1);
    let (reads, queued_reads) = bounded(MAX_QUEUED_READS);
    journal.volume = Some(volume.clone());
    keeper.mover = Some(Mover::new(volume.clone(), files, reads, keeper.stagger));

    let [(to_keys, of_keys), (to_books, of_books)] = [(); 2].map(|()| reader_queues());
    let forwarder = |queues| Some(ColdForwarder { volume: volume.clone(), queues });
    readers.keys.forwarder = forwarder(to_keys);
    for reader in readers.pages.iter_mut().chain([&mut readers.books]) {
        reader.forwarder = forwarder(to_books.clone());
    }

    let readers = [of_keys, of_books].map(|inbox| readers.books.sibling(inbox));
    let worker = |jobs| ColdWorker::new(journal.disk.clone(), volume.clone(), jobs, journal.jobs.clone());
    Ok(Some(ColdWorkers { files: worker(queued_files), reads: worker(queued_reads), readers }))
}

/// Passes the queries that need a cold file to a further reader, so that they delay no others.
pub(super) struct ColdForwarder<F> {
    volume: Arc<Volume>,
    queues: ReaderQueues<F>,
}

impl<F> ColdForwarder<F> {
    /// Forwards a query that has failed with `failure`, and returns whether the queue had space.
    /// Returns `None` without forwarding if the failure is not in a cold file, or reads of the
    /// volume hang.
    pub(super) fn forward_task(
        &self,
        disk: &impl Disk,
        failure: ReadFailure,
        queued: &QueuedTask<F>,
    ) -> Option<bool> {
        let view = self.view(disk, &queued.view, failure)?;
        Some(self.queues.offer(queued.in_view(view)))
    }

    /// Like [`ColdForwarder::forward_task`], for the request of a child shard.
    pub(super) fn forward_excerpt(
        &self,
        disk: &impl Disk,
        view: &JournalView<F>,
        failure: ReadFailure,
        excerpt: &ExcerptRequest,
    ) -> Option<bool> {
        Some(self.queues.excerpts.try_send((excerpt.clone(), self.view(disk, view, failure)?)).is_ok())
    }

    /// Like [`ColdForwarder::forward_task`], for the keys of an entry. Returns whether it was
    /// forwarded.
    pub(super) fn forward_lookup(
        &self,
        disk: &impl Disk,
        failure: ReadFailure,
        lookup: &KeyLookup<F>,
    ) -> bool {
        let KeyLookup { entry, terms, view, tail, head } = lookup;
        self.view(disk, view, failure).is_some_and(|view| {
            let lookup =
                KeyLookup { entry: entry.clone(), terms: *terms, view, tail: tail.clone(), head: *head };
            self.queues.lookups.send(lookup).is_ok()
        })
    }

    /// Returns a view that can read cold files, if `failure` is in one and the volume does not
    /// hang.
    fn view(
        &self,
        disk: &impl Disk,
        view: &JournalView<F>,
        failure: ReadFailure,
    ) -> Option<Arc<JournalView<F>>> {
        let ReadFailure::Event(position) = failure else { return None };
        if view.cold_file(disk, position).is_none() || self.volume.reads_hang() {
            return None;
        }
        let cold = Some(self.volume.clone());
        Some(Arc::new(JournalView { sealed: view.sealed.clone(), runs: view.runs.clone(), cold, ..*view }))
    }
}
