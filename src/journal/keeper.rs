//! The keeper does the work on a journal's files that may take long: writing, indexing, checking in
//! the background, and repairing. Each call does one bounded step of each kind of work.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};

use super::census::Census;
use super::cold::mover::Mover;
use super::cold::worker::ColdJobResult;
use super::durable::SyncProgress;
use super::fetch::{Fetcher, KeeperMessage};
use super::files::{self, FileSpan, Files, may_retry};
use super::index::JournalIndex;
use super::lookup::{EncodedEntry, LookupResult};
use super::pace::{CHECK_INTERVAL, delay_after_check};
use super::view::{JournalView, ReadFailure};
use super::warming::Warming;
use crate::base::codec;
use crate::base::config::Stagger;
use crate::base::types::{ClientId, NodeId, Time, Value};
use crate::coordinator::message::ShardResponse;
use crate::shard::{EventChunk, JournalProgress, ListedEvents, Notice, Shard};
use crate::wal::Disk;

/// The backoff after running out of disk space.
const BACKOFF: Duration = Duration::from_millis(250);

/// The keeper reports its progress after writing this much, so that the server can tell a busy disk
/// from one that hangs (J2).
const STEP_BYTES: usize = 8 * 1024 * 1024;

/// Consecutive pieces below this size are joined, so that they take one large write.
const SMALL_PIECE_BYTES: usize = 128 * 1024;
const JOINED_BYTES: usize = 1024 * 1024;

/// A request to the keeper.
pub(super) enum KeeperJob {
    /// Write these events, and keep their index records until their file is sealed.
    Write(Vec<EventChunk>, Vec<ListedEvents>),
    /// Make the earlier writes durable, on this server and on a majority of the cluster.
    Sync,
    Message(NodeId, Value),
    /// The server has these peers from now on, and its cluster these members.
    Servers(Vec<NodeId>, BTreeSet<NodeId>),
    /// A read has failed. Verify the file of the event, or discard the sorted run so that it is
    /// rebuilt.
    Check(ReadFailure),
    /// A query has arrived, so the newest files are worth loading.
    Warm,
    /// A worker for the cold directory has finished the mover's job.
    Cold(ColdJobResult),
    /// Send this answer, which a worker has read from a cold file, to a peer.
    Send(NodeId, KeeperMessage),
    /// The server has stopped. Closing the channel would not signal this, because a hung worker
    /// keeps it open.
    Stop,
}

/// A message from the keeper or a reader to the event loop.
pub(super) enum JournalOutput<F> {
    View(Arc<JournalView<F>>),
    Message(NodeId, Value),
    Answer(ClientId, ShardResponse),
    Lookup(EncodedEntry, LookupResult),
    Notice(Notice),
    /// The disk has failed, and the keeper has ended.
    Failed(io::Error),
}

/// The kinds of work that back off independently when the disk is full.
#[derive(Clone, Copy)]
enum WorkKind {
    Journal,
    Index,
}

/// The next thing to do to the active file.
enum QueuedWrite {
    Events(EventChunk),
    Sync,
}

/// The only writer of a server's journal and index.
pub struct Keeper<D: Disk> {
    me: NodeId,
    pub(super) stagger: Stagger,
    files: Files<D>,
    index: JournalIndex<D>,
    fetcher: Fetcher,
    pub(super) mover: Option<Mover>,
    jobs: Receiver<KeeperJob>,
    updates: Sender<JournalOutput<D::File>>,
    writes: VecDeque<QueuedWrite>,
    /// The peers whose last message could not be decoded. Only the first of a series is reported.
    garbled: BTreeSet<NodeId>,
    messages: Vec<(NodeId, Value)>,
    /// The positions of events that a reader could not read.
    read_failures: BTreeSet<u64>,
    durable: SyncProgress,
    /// The last view that was sent to the event loop.
    published: Option<Arc<JournalView<D::File>>>,
    census: Census,
    pub(super) warming: Warming,
    /// The start position of the file that the background check has checked last. The check goes
    /// from new files to old ones.
    checked: u64,
    check_due: Time,
    /// Whether the background check has been through all files since the server started.
    is_rechecking: bool,
    /// For each [`WorkKind`], the time until which it backs off because the disk is full.
    backoffs: [Option<Time>; 2],
    /// Whether the last call of [`Keeper::work`] has left work to do.
    is_busy: bool,
    has_failed: bool,
    is_stopped: bool,
}

impl<D: Disk + Clone> Keeper<D> {
    pub(super) fn open(
        disk: &D,
        shard: &Shard,
        jobs: Receiver<KeeperJob>,
        updates: Sender<JournalOutput<D::File>>,
    ) -> io::Result<Keeper<D>> {
        // The server also asks itself: its damaged copy may have exactly the events that the others
        // are missing.
        let sources = shard.roster().peers_of(shard.id()).chain([shard.id()]).collect();
        files::remove_unfinished(disk)?;
        let stagger = Stagger::of(shard.roster(), shard.id());
        Ok(Keeper {
            me: shard.id(),
            stagger,
            files: Files::open(disk.clone(), shard.limits().journal_file_bytes)?,
            index: JournalIndex::open(disk.clone(), shard.limits().journal_file_bytes, stagger)?,
            fetcher: Fetcher::new(sources, shard.timeouts(), shard.limits()),
            mover: None,
            jobs,
            updates,
            writes: VecDeque::new(),
            garbled: BTreeSet::new(),
            messages: Vec::new(),
            read_failures: BTreeSet::new(),
            durable: SyncProgress::new(shard.roster().peers_of(shard.id()), shard.timeouts().heartbeat()),
            published: None,
            census: Census::default(),
            warming: Warming::new(shard.limits().cached_journal_bytes),
            checked: u64::MAX,
            check_due: Time::default(),
            is_rechecking: false,
            backoffs: [None; 2],
            is_busy: true,
            has_failed: false,
            is_stopped: false,
        })
    }

    pub(super) fn view(&self) -> JournalView<D::File> {
        let runs = self.index.trusted(&self.files);
        let progress = JournalProgress {
            written: self.files.head().map_or(0, |head| head.position),
            is_blocked: self.backoffs[WorkKind::Journal as usize].is_some(),
            synced: self.durable.position(),
            indexed: runs.last().map_or(0, |run| run.summary.end.position),
            missing_bytes: self.files.gaps().iter().map(|(start, end)| end.position - start).sum(),
            is_uncompared: self.has_uncompared_files(),
            lacks_cold_files: false,
        };
        // The files cannot be verified until the first piece brings a hash from the state.
        let sealed = if self.files.head().is_some() { self.files.sealed().clone() } else { Arc::default() };
        JournalView { sealed, active: self.files.active(), runs, progress, cold: None }
    }

    /// Whether the first [census](super::census) since the start has yet to check some files, here
    /// or in the cold directory.
    fn has_uncompared_files(&self) -> bool {
        !self.census.has_finished_a_round() && !self.files.sealed().is_empty()
            || self.mover.as_ref().is_some_and(|mover| mover.has_uncompared_files(&self.files))
    }

    pub(super) fn has_moved_files(&self) -> bool {
        self.files.moved_bytes() > 0
    }

    /// Returns the time at which [`Keeper::work`] has something to do, unless a job arrives
    /// earlier.
    pub fn next_deadline(&self, now: Time) -> Option<Time> {
        if self.has_failed {
            return None;
        } else if self.is_busy || !self.jobs.is_empty() || !self.messages.is_empty() {
            return Some(now);
        }
        let has_gaps = self.published.as_ref().is_some_and(|view| view.progress.missing_bytes > 0);
        let fetch = has_gaps.then(|| self.fetcher.due());
        let has_files = self.files.spans().next().is_some() || self.index.has_retired();
        let backoff_end = self.backoffs[WorkKind::Journal as usize].unwrap_or_default();
        let check = has_files.then(|| self.check_due.min(self.census.due()).max(backoff_end));
        let is_index_waiting = self.backoffs[WorkKind::Index as usize].is_some();
        let merge = if is_index_waiting { None } else { self.index.next_step() };
        let cold = self.mover.as_ref().and_then(Mover::next_deadline);
        let deadlines =
            [fetch, check, merge, cold, self.durable.next_deadline(), self.warming.next_deadline()];
        deadlines.iter().chain(&self.backoffs).filter_map(|due| *due).min()
    }

    /// Waits up to `timeout` for a job. Returns `false` once the server has stopped.
    pub fn wait(&mut self, timeout: Duration) -> bool {
        if self.is_stopped {
            return false;
        }
        match self.jobs.recv_timeout(timeout) {
            Ok(job) => self.accept(job),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        true
    }

    /// Whether updates wait for the event loop, which then has to call [`super::Journal::poll`].
    pub fn has_updates(&self) -> bool {
        !self.updates.is_empty()
    }

    fn accept(&mut self, job: KeeperJob) {
        match job {
            KeeperJob::Write(pieces, listed) => {
                self.writes.extend(join_small(pieces).map(QueuedWrite::Events));
                for events in listed {
                    self.index.unindexed.push(events);
                }
            }
            KeeperJob::Sync => self.writes.push_back(QueuedWrite::Sync),
            KeeperJob::Message(from, bytes) => self.messages.push((from, bytes)),
            KeeperJob::Servers(peers, members) => {
                self.fetcher.set_sources(peers.into_iter().chain([self.me]));
                self.durable.set_members(self.me, &members);
            }
            KeeperJob::Check(ReadFailure::Event(position)) => _ = self.read_failures.insert(position),
            KeeperJob::Check(ReadFailure::Run(bad)) => self.index.discard_from(bad),
            KeeperJob::Check(ReadFailure::TooLong) => {}
            KeeperJob::Warm => self.warming.note_query(),
            KeeperJob::Cold(outcome) => {
                if let Some(mover) = &mut self.mover {
                    mover.outcome = Some(outcome);
                }
            }
            KeeperJob::Send(to, message) => self.fetcher.outbox.push((to, message)),
            KeeperJob::Stop => self.is_stopped = true,
        }
    }

    /// Takes all queued jobs, and does the next step of each kind of work.
    pub fn work(&mut self, now: Time) {
        while let Ok(job) = self.jobs.try_recv() {
            self.accept(job);
        }
        if self.has_failed {
            return;
        }
        self.is_busy = false;
        let done = self.work_on_disk(now);
        self.durable.request_syncs(now, &mut self.fetcher.outbox);
        self.report(done);
    }

    /// Does the steps of [`Keeper::work`] that can fail, up to the first failure.
    fn work_on_disk(&mut self, now: Time) -> io::Result<()> {
        self.attempt(now, WorkKind::Journal, |keeper| {
            keeper.advance_census(now)?;
            keeper.write()?;
            Ok(keeper.check(now)? || !keeper.writes.is_empty())
        })?;
        self.handle_messages(now)?;
        // The mover must see the notice of a fetched file before it is reported (J9).
        self.fetch(now)?;
        self.attempt(now, WorkKind::Index, |keeper| keeper.index.work(now, &mut keeper.files))?;
        if let Some(span) = self.warming.next_file(now, self.files.sealed()) {
            self.files.load_into_cache(span);
        }
        self.work_on_cold_files(now)
    }

    fn work_on_cold_files(&mut self, now: Time) -> io::Result<()> {
        let Some(mover) = &mut self.mover else { return Ok(()) };
        for (file, peer, wanted) in self.fetcher.for_cold_files.drain(..) {
            if !mover.serve(file, peer, wanted) {
                self.fetcher.outbox.push((peer, wanted.answer(Vec::new())));
            }
        }
        let indexed = self.published.as_ref().map_or(0, |view| view.progress.indexed);
        self.is_busy |= mover.work(now, &mut self.files, indexed)?;
        Ok(())
    }

    /// Continues to fill the gaps. If there is no space for a file, it is fetched again later.
    fn fetch(&mut self, now: Time) -> io::Result<()> {
        let mut gaps = self.files.gaps();
        if let Some(mover) = &self.mover
            && !gaps.is_empty()
        {
            gaps.retain(|(_, end)| mover.may_fetch(*end));
            if gaps.is_empty() {
                self.fetcher.not_before = now + BACKOFF;
                return Ok(());
            }
        }
        match self.fetcher.fetch(now, &gaps, &mut self.files) {
            Ok(has_stored) => self.is_busy |= has_stored,
            Err(e) if may_retry(&e) => self.fetcher.not_before = now + CHECK_INTERVAL,
            Err(e) => return Err(e),
        }
        Ok(())
    }

    /// Runs `work` unless its `kind` is backing off. `work` returns whether more is left to do. If
    /// it runs out of disk space or misses a file, its kind backs off.
    fn attempt(
        &mut self,
        now: Time,
        kind: WorkKind,
        work: impl FnOnce(&mut Self) -> io::Result<bool>,
    ) -> io::Result<()> {
        if self.backoffs[kind as usize].is_some_and(|end| end > now) {
            return Ok(());
        }
        match work(self) {
            Ok(is_busy) => {
                self.is_busy = self.is_busy || is_busy;
                self.backoffs[kind as usize] = None;
            }
            Err(e) if !may_retry(&e) => return Err(e),
            Err(e) => {
                if self.backoffs[kind as usize].is_none() {
                    self.files.notices.push(Notice::Blocked(e.to_string()));
                }
                self.backoffs[kind as usize] = Some(now + BACKOFF);
            }
        }
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        let mut written = 0;
        while written < STEP_BYTES
            && let Some(next) = self.writes.front()
        {
            match next {
                QueuedWrite::Events(piece) => {
                    self.files.write(piece)?;
                    written += piece.bytes.len();
                }
                QueuedWrite::Sync => self.durable.wanted = self.sync(u64::MAX)?,
            }
            self.writes.pop_front();
        }
        Ok(())
    }

    /// Syncs all written events, unless the files are durable up to `end` already. Returns the
    /// position up to which they are durable on this server.
    fn sync(&mut self, end: u64) -> io::Result<u64> {
        let written = self.files.head().map_or(0, |head| head.position);
        if self.durable.locally_synced < end.min(written) {
            self.files.sync()?;
            self.durable.locally_synced = written;
        }
        Ok(self.durable.locally_synced)
    }

    /// Looks at the next batch of files, and verifies each file that seems lost (J10). Each round
    /// begins with the index.
    fn advance_census(&mut self, now: Time) -> io::Result<()> {
        if self.census.due() > now {
            return Ok(());
        }
        if self.census.is_between_rounds() {
            self.index.check_files();
        }
        let batch = self.census.next_batch(self.files.spans());
        self.census.advance(now, &batch);
        for span in batch {
            if !span.is_damaged && self.files.seems_lost(span) {
                self.files.check(span)?;
            }
        }
        Ok(())
    }

    /// Verifies a file at which a reader has failed, or else the next file of the background check.
    /// Returns whether more read failures wait.
    fn check(&mut self, now: Time) -> io::Result<bool> {
        let has_reader = !self.read_failures.is_empty();
        let span = match self.read_failures.pop_first() {
            Some(position) => {
                let span = self.files.spans().rfind(|span| span.start.position <= position);
                span.filter(|span| !span.is_damaged)
            }
            None if self.check_due <= now => self.advance_background_check(now),
            None => None,
        };
        if let Some(span) = span {
            self.read_failures
                .retain(|position| !(span.start.position..span.end.position).contains(position));
            self.files.check(span)?;
            if !has_reader && !self.warming.has_loaded(span) {
                self.files.evict(span);
            }
        }
        Ok(!self.read_failures.is_empty())
    }

    /// Returns the next file of the background check, unless it is skipped, and schedules the
    /// following check.
    fn advance_background_check(&mut self, now: Time) -> Option<FileSpan> {
        let older = self.files.spans().rfind(|span| span.start.position < self.checked);
        self.is_rechecking |= older.is_none();
        let next = older.or(self.files.spans().next_back());
        let delay = match next {
            Some(span) if self.is_rechecking => delay_after_check(span.bytes(), self.files.sealed().len()),
            _ => CHECK_INTERVAL,
        };
        self.check_due = now + delay;
        let span = next?;
        self.checked = span.start.position;
        (!self.files.has_cold_backlog(span)).then_some(span)
    }

    /// Handles the messages of peers. A request for a file that cannot be opened now is dropped.
    fn handle_messages(&mut self, now: Time) -> io::Result<()> {
        for (from, bytes) in std::mem::take(&mut self.messages) {
            let message = codec::decode(&bytes.0);
            if message.is_ok() {
                self.garbled.remove(&from);
            }
            match message {
                Ok(KeeperMessage::Sync(end)) => {
                    let synced = self.sync(end)?;
                    self.fetcher.outbox.push((from, KeeperMessage::Synced(synced)));
                }
                Ok(KeeperMessage::Synced(position)) => self.durable.record_report(from, position),
                Ok(message) => match self.fetcher.handle_message(now, from, message, &self.files) {
                    Err(e) if may_retry(&e) => {}
                    done => done?,
                },
                Err(error) => {
                    if self.garbled.insert(from) {
                        self.files.notices.push(Notice::Undecodable { from, why: error.to_string() });
                    }
                }
            }
        }
        Ok(())
    }

    /// Sends the messages for peers, the notices, and a changed view or the error in `done` to the
    /// event loop. Errors in sending are ignored, because they mean that the server is stopping.
    fn report(&mut self, done: io::Result<()>) {
        let mut updates = Vec::new();
        // After a disk failure no message is sent, because its contents cannot be trusted.
        if done.is_err() {
            self.fetcher.outbox.clear();
        }
        for (to, message) in self.fetcher.outbox.drain(..) {
            let mut bytes = Vec::new();
            codec::encode(&message, &mut bytes);
            if to == self.me {
                self.messages.push((to, Value(bytes.into())));
            } else {
                updates.push(JournalOutput::Message(to, Value(bytes.into())));
            }
        }
        updates.extend(
            self.files.notices.drain(..).chain(self.index.notices.drain(..)).map(JournalOutput::Notice),
        );
        let view = self.view();
        if let Err(error) = done {
            self.has_failed = true;
            updates.push(JournalOutput::Failed(error));
        } else if self.published.as_ref().is_none_or(|shown| !shown.is_same(&view)) {
            updates.push(JournalOutput::View(self.published.insert(Arc::new(view)).clone()));
        }
        for update in updates {
            let _ = self.updates.send(update);
        }
    }
}

/// Joins small pieces that follow each other without a gap, up to about [`JOINED_BYTES`]. Each
/// piece is freed once it is copied.
fn join_small(pieces: Vec<EventChunk>) -> impl Iterator<Item = EventChunk> {
    let is_small = |piece: &EventChunk| piece.bytes.len() < SMALL_PIECE_BYTES;
    let mut pieces = pieces.into_iter().peekable();
    std::iter::from_fn(move || {
        let first = pieces.next()?;
        let EventChunk { start, mut end, .. } = first;
        let may_join = is_small(&first);
        let mut size = first.bytes.len();
        let mut parts = vec![first.bytes];
        while may_join
            && size < JOINED_BYTES
            && let Some(next) = pieces.next_if(|next| next.start == end && is_small(next))
        {
            end = next.end;
            size += next.bytes.len();
            parts.push(next.bytes);
        }
        Some(EventChunk { start, end, bytes: Value::concat(&parts) })
    })
}
