//! The keeper does all work on a journal's files that may take long: writing, indexing, checking in
//! the background, and repairing. It does one bounded step of each at a time.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};

use super::census::Census;
use super::cold::mover::Mover;
use super::cold::worker::Outcome;
use super::durable::Durable;
use super::fetch::{Fetcher, Message};
use super::files::{self, Files, Span};
use super::index::Index;
use super::pace::{CHECK_INTERVAL, pause_after_check};
use super::view::{Doubt, View};
use crate::base::codec;
use crate::base::types::{ClientId, NodeId, Time, Value};
use crate::shard::{Notice, Piece, Progress, Shard};
use crate::two_phase::message::Response;
use crate::wal::{Disk, is_full};

/// The backoff after running out of disk space.
const PAUSE: Duration = Duration::from_millis(250);

/// A request to the keeper.
pub(super) enum Job {
    Write(Piece),
    /// Make the earlier writes durable, on this server and on a majority of the cluster.
    Sync,
    Message(NodeId, Value),
    Check(Doubt),
    /// A worker for the cold directory has finished the mover's job.
    Cold(Outcome),
    /// Send this answer, which a worker has read from a cold file, to a peer.
    Send(NodeId, Message),
    /// The server has stopped. Closing the channel would not signal this, because a hung worker
    /// keeps it open.
    Stop,
}

/// A message from the keeper or a reader to the event loop.
pub(super) enum News<F> {
    View(Arc<View<F>>),
    Message(NodeId, Value),
    Answer(ClientId, Response),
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

/// The only writer of a server's journal and index.
pub struct Keeper<D: Disk> {
    me: NodeId,
    files: Files<D>,
    index: Index<D>,
    fetcher: Fetcher,
    pub(super) mover: Option<Mover>,
    jobs: Receiver<Job>,
    news: Sender<News<D::File>>,
    /// The pieces (batches of events) that wait to be written. `None` stands for a sync between
    /// them.
    writes: VecDeque<Option<Piece>>,
    messages: Vec<(NodeId, Value)>,
    /// The positions of events that a reader could not read.
    doubts: BTreeSet<u64>,
    durable: Durable,
    /// The last view that was sent to the event loop.
    shown: Option<Arc<View<D::File>>>,
    census: Census,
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
        jobs: Receiver<Job>,
        news: Sender<News<D::File>>,
    ) -> io::Result<Keeper<D>> {
        // The server also asks itself: its damaged copy may have exactly the events that the others
        // are missing.
        let sources = shard.topology().roster().peers_of(shard.id()).chain([shard.id()]).collect();
        files::remove_unfinished(disk)?;
        Ok(Keeper {
            me: shard.id(),
            files: Files::open(disk.clone(), shard.limits().journal_file_bytes)?,
            index: Index::open(disk.clone())?,
            fetcher: Fetcher::new(sources, shard.timeouts(), shard.limits()),
            mover: None,
            jobs,
            news,
            writes: VecDeque::new(),
            messages: Vec::new(),
            doubts: BTreeSet::new(),
            durable: Durable::new(
                shard.topology().roster().peers_of(shard.id()),
                shard.timeouts().heartbeat(),
            ),
            shown: None,
            census: Census::default(),
            checked: u64::MAX,
            check_due: Time::default(),
            is_rechecking: false,
            backoffs: [None; 2],
            is_busy: true,
            has_failed: false,
            is_stopped: false,
        })
    }

    pub(super) fn view(&self) -> View<D::File> {
        let runs = self.index.trusted(&self.files);
        let progress = Progress {
            written: self.files.head().map_or(0, |head| head.position),
            synced: self.durable.position(),
            indexed: runs.last().map_or(0, |run| run.summary.end.position),
            lacking: self.files.lacking().iter().map(|(start, end)| end.position - start).sum(),
            is_uncompared: self.has_uncompared_files(),
            lacks_cold_files: false,
        };
        // The files cannot be verified until the first piece brings a hash from the state.
        let sealed = if self.files.head().is_some() { self.files.sealed().clone() } else { Arc::default() };
        View { sealed, active: self.files.active(), runs, progress, cold: None }
    }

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
        let lacks = self.shown.as_ref().is_some_and(|view| view.progress.lacking > 0);
        let fetch = lacks.then_some(self.fetcher.due);
        let has_files = self.files.spans().next().is_some() || self.index.has_retired();
        let backoff_end = self.backoffs[WorkKind::Journal as usize].unwrap_or_default();
        let check = has_files.then(|| self.check_due.min(self.census.due()).max(backoff_end));
        let is_index_waiting = self.backoffs[WorkKind::Index as usize].is_some();
        let merge = if is_index_waiting { None } else { self.index.next_step() };
        let cold = self.mover.as_ref().and_then(Mover::next_deadline);
        [fetch, check, merge, cold, self.durable.next_deadline()]
            .into_iter()
            .chain(self.backoffs)
            .flatten()
            .min()
    }

    /// Waits up to `timeout` for a job. Returns `false` once the server has stopped.
    pub fn wait(&mut self, patience: Duration) -> bool {
        if self.is_stopped {
            return false;
        }
        match self.jobs.recv_timeout(patience) {
            Ok(job) => self.take(job),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        true
    }

    /// Whether updates wait for the event loop, which then has to call [`super::Journal::poll`].
    pub fn has_news(&self) -> bool {
        !self.news.is_empty()
    }

    fn take(&mut self, job: Job) {
        match job {
            Job::Write(piece) => self.writes.push_back(Some(piece)),
            Job::Sync => self.writes.push_back(None),
            Job::Message(from, bytes) => self.messages.push((from, bytes)),
            Job::Check(Doubt::Event(position)) => _ = self.doubts.insert(position),
            Job::Check(Doubt::Run(bad)) => self.index.distrust(bad),
            Job::Cold(outcome) => {
                if let Some(mover) = &mut self.mover {
                    mover.outcome = Some(outcome);
                }
            }
            Job::Send(to, message) => self.fetcher.outbox.push((to, message)),
            Job::Stop => self.is_stopped = true,
        }
    }

    /// Takes all queued jobs, and does the next step of each kind of work.
    pub fn work(&mut self, now: Time) {
        while let Ok(job) = self.jobs.try_recv() {
            self.take(job);
        }
        if self.has_failed {
            return;
        }
        self.is_busy = false;
        let done = self.work_on_disk(now);
        self.fetch(now);
        self.durable.ask(now, &mut self.fetcher.outbox);
        self.report(done);
    }

    /// Does the steps of [`Keeper::work`] that can fail, up to the first failure.
    fn work_on_disk(&mut self, now: Time) -> io::Result<()> {
        self.attempt(now, WorkKind::Journal, |keeper| {
            keeper.compare_sizes(now)?;
            keeper.write()?;
            keeper.check(now)
        })?;
        self.talk(now)?;
        self.attempt(now, WorkKind::Index, |keeper| keeper.index.work(now, &mut keeper.files))?;
        self.tend_cold_files(now)
    }

    fn tend_cold_files(&mut self, now: Time) -> io::Result<()> {
        let Some(mover) = &mut self.mover else { return Ok(()) };
        for (file, peer, wanted) in self.fetcher.for_cold_files.drain(..) {
            if !mover.serve(file, peer, wanted) {
                self.fetcher.outbox.push((peer, wanted.answer(Vec::new())));
            }
        }
        let indexed = self.shown.as_ref().map_or(0, |view| view.progress.indexed);
        self.is_busy |= mover.work(now, &mut self.files, indexed)?;
        Ok(())
    }

    fn fetch(&mut self, now: Time) {
        let mut lacking = self.files.lacking();
        if let Some(mover) = &self.mover
            && !lacking.is_empty()
        {
            lacking.retain(|(_, end)| mover.may_fetch(*end));
            if lacking.is_empty() {
                self.fetcher.due = now + PAUSE;
            }
        }
        self.fetcher.ask(now, &lacking);
    }

    /// Runs `work` unless its `kind` is backing off. `work` returns whether more is left to do. If
    /// it runs out of disk space, its kind backs off.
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
            Err(e) if !is_full(&e) => return Err(e),
            Err(e) => {
                if self.backoffs[kind as usize].is_none() {
                    self.files.notices.push(Notice::Blocked(e.to_string()));
                }
                self.backoffs[kind as usize] = Some(now + PAUSE);
            }
        }
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        while let Some(next) = self.writes.front() {
            match next {
                Some(piece) => self.files.write(piece)?,
                None => self.durable.wanted = self.sync(u64::MAX)?,
            }
            self.writes.pop_front();
        }
        Ok(())
    }

    /// Syncs the files unless they are durable up to `end`. Returns the position up to which they
    /// are durable.
    fn sync(&mut self, end: u64) -> io::Result<u64> {
        let written = self.files.head().map_or(0, |head| head.position);
        if self.durable.own < end.min(written) {
            self.files.sync()?;
            self.durable.own = written;
        }
        Ok(self.durable.own)
    }

    /// Checks the sizes of the next batch of files, and verifies each file that is missing or too
    /// short (J10).
    fn compare_sizes(&mut self, now: Time) -> io::Result<()> {
        if self.census.due() > now {
            return Ok(());
        }
        let batch = self.census.next_batch(self.files.spans());
        self.census.advance(now, &batch);
        for span in batch {
            if !span.is_damaged && self.files.is_missing_or_short(span) {
                self.files.check(span)?;
            }
        }
        Ok(())
    }

    /// Verifies a file at which a reader has failed, or else the next file of the background check.
    /// Returns whether more read failures wait.
    fn check(&mut self, now: Time) -> io::Result<bool> {
        let span = match self.doubts.pop_first() {
            Some(position) => {
                let span = self.files.spans().rfind(|span| span.start.position <= position);
                span.filter(|span| !span.is_damaged)
            }
            None if self.check_due <= now => self.advance_background_check(now),
            None => None,
        };
        if let Some(span) = span {
            self.doubts.retain(|position| !(span.start.position..span.end.position).contains(position));
            self.files.check(span)?;
        }
        Ok(!self.doubts.is_empty())
    }

    /// Returns the next file of the background check, unless it is skipped, and schedules the
    /// following check.
    fn advance_background_check(&mut self, now: Time) -> Option<Span> {
        let older = self.files.spans().rfind(|span| span.start.position < self.checked);
        self.is_rechecking |= older.is_none();
        let next = older.or(self.files.spans().next_back());
        let delay = match next {
            Some(span) if self.is_rechecking => pause_after_check(span.bytes(), self.files.sealed().len()),
            _ => CHECK_INTERVAL,
        };
        self.check_due = now + delay;
        let span = next?;
        self.checked = span.start.position;
        (!self.files.has_cold_backlog(span)).then_some(span)
    }

    /// Handles the messages of peers. If there is no space for a file, it is fetched again later.
    fn talk(&mut self, now: Time) -> io::Result<()> {
        for (from, bytes) in std::mem::take(&mut self.messages) {
            match codec::decode(&bytes.0) {
                Ok(Message::Sync(end)) => {
                    let synced = self.sync(end)?;
                    self.fetcher.outbox.push((from, Message::Synced(synced)));
                }
                Ok(Message::Synced(position)) => self.durable.hear(from, position),
                Ok(message) => match self.fetcher.hear(now, from, message, &mut self.files) {
                    Err(e) if is_full(&e) => self.fetcher.due = now + CHECK_INTERVAL,
                    done => done?,
                },
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Sends all changes to the event loop. Errors in sending are ignored, because they mean that
    /// the server is stopping.
    fn report(&mut self, done: io::Result<()>) {
        let mut news = Vec::new();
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
                news.push(News::Message(to, Value(bytes.into())));
            }
        }
        news.extend(self.files.notices.drain(..).chain(self.index.notices.drain(..)).map(News::Notice));
        let view = self.view();
        if let Err(error) = done {
            self.has_failed = true;
            news.push(News::Failed(error));
        } else if self.shown.as_ref().is_none_or(|shown| !shown.is_same(&view)) {
            news.push(News::View(self.shown.insert(Arc::new(view)).clone()));
        }
        for update in news {
            let _ = self.news.send(update);
        }
    }
}
