//! The keeper does all work on a journal's files that may take long: writing, indexing, checking in
//! the background, and repairing. It does one bounded piece of each at a time.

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

/// The pause after a lack of space.
const PAUSE: Duration = Duration::from_millis(250);

/// A request to the keeper.
pub(super) enum Job {
    Write(Piece),
    /// Make the earlier pieces durable, here and in a majority of the cluster.
    Sync,
    Message(NodeId, Value),
    Check(Doubt),
    /// A worker has finished the mover's order.
    Cold(Outcome),
    /// A worker has read the answer to a peer.
    Send(NodeId, Message),
    /// The server has ended. A worker that hangs would keep the channel open.
    Stop,
}

/// A message to the event loop.
pub(super) enum News<F> {
    View(Arc<View<F>>),
    Message(NodeId, Value),
    Answer(ClientId, Response),
    Notice(Notice),
    /// The disk has failed, and the keeper has ended.
    Failed(io::Error),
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
    /// The pieces that wait, and `None` for each sync between them.
    writes: VecDeque<Option<Piece>>,
    messages: Vec<(NodeId, Value)>,
    /// The positions of events that a reader could not read.
    doubts: BTreeSet<u64>,
    durable: Durable,
    /// The last view that the event loop has got.
    shown: Option<Arc<View<D::File>>>,
    census: Census,
    /// The background check goes from new files to old ones. The last one began at this position.
    checked: u64,
    check_due: Time,
    /// Whether it has been through all files since the server started.
    is_rechecking: bool,
    /// The times until which the journal and the index wait for space.
    pauses: [Option<Time>; 2],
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
        // Its own damaged copy may have the very events that the others lack.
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
            pauses: [None; 2],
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
        // Nothing vouches for the files before the first piece.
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

    /// When [`Keeper::work`] has something to do, unless a job arrives before.
    pub fn next_deadline(&self, now: Time) -> Option<Time> {
        if self.has_failed {
            return None;
        } else if self.is_busy || !self.jobs.is_empty() || !self.messages.is_empty() {
            return Some(now);
        }
        let lacks = self.shown.as_ref().is_some_and(|view| view.progress.lacking > 0);
        let fetch = (lacks).then_some(self.fetcher.due);
        let has_files = self.files.spans().next().is_some() || self.index.has_retired();
        let check =
            has_files.then(|| self.check_due.min(self.census.due()).max(self.pauses[0].unwrap_or_default()));
        let merge = self.index.next_step().filter(|_| self.pauses[1].is_none());
        let cold = self.mover.as_ref().and_then(Mover::next_deadline);
        [fetch, check, merge, cold, self.durable.next_deadline()]
            .into_iter()
            .chain(self.pauses)
            .flatten()
            .min()
    }

    /// Waits for a job, at most for so long. Returns `false` once the server has ended.
    pub fn wait(&mut self, patience: Duration) -> bool {
        !self.is_stopped
            && self.jobs.recv_timeout(patience).map(|job| self.take(job))
                != Err(RecvTimeoutError::Disconnected)
    }

    /// Whether the event loop has to look at its end of the journal.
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

    /// Takes all jobs, and does the next piece of work.
    pub fn work(&mut self, now: Time) {
        while let Ok(job) = self.jobs.try_recv() {
            self.take(job);
        }
        if self.has_failed {
            return;
        }
        self.is_busy = false;
        let done = self.attempt(now, 0, |keeper| {
            keeper.compare_sizes(now)?;
            keeper.write()?;
            keeper.check(now)
        });
        let done = done.and_then(|()| self.talk(now));
        let done =
            done.and_then(|()| self.attempt(now, 1, |keeper| keeper.index.work(now, &mut keeper.files)));
        let done = done.and_then(|()| self.tend_cold_files(now));
        self.fetch(now);
        self.durable.ask(now, &mut self.fetcher.outbox);
        self.report(done);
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
        if let Some(mover) = self.mover.as_ref().filter(|_| !lacking.is_empty()) {
            lacking.retain(|(_, end)| mover.may_fetch(*end));
            if lacking.is_empty() {
                self.fetcher.due = now + PAUSE;
            }
        }
        self.fetcher.ask(now, &lacking);
    }

    /// Runs one kind of work unless it is paused. It returns whether more is left, and a lack of
    /// space pauses it.
    fn attempt(
        &mut self,
        now: Time,
        kind: usize,
        work: impl FnOnce(&mut Self) -> io::Result<bool>,
    ) -> io::Result<()> {
        if self.pauses[kind].is_some_and(|end| end > now) {
            return Ok(());
        }
        match work(self) {
            Ok(is_busy) => {
                self.is_busy = self.is_busy || is_busy;
                self.pauses[kind] = None;
            }
            Err(e) if !is_full(&e) => return Err(e),
            Err(e) if self.pauses[kind].replace(now + PAUSE).is_none() => {
                self.files.notices.push(Notice::Blocked(e.to_string()))
            }
            Err(_) => {}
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

    /// Syncs the files unless they are durable up to `end`. Returns how far they are durable.
    fn sync(&mut self, end: u64) -> io::Result<u64> {
        let written = self.files.head().map_or(0, |head| head.position);
        if self.durable.own < end.min(written) {
            self.files.sync()?;
            self.durable.own = written;
        }
        Ok(self.durable.own)
    }

    /// Verifies those of the next files that are missing or too short (J10).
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

    /// Verifies a file that a reader doubts, or the next one in turn. Returns whether doubts
    /// remain.
    fn check(&mut self, now: Time) -> io::Result<bool> {
        let mut spans = self.files.spans().rev();
        let span = match self.doubts.pop_first() {
            Some(position) => {
                spans.find(|span| span.start.position <= position).filter(|span| !span.is_damaged)
            }
            None if self.check_due <= now => {
                let older = spans.find(|span| span.start.position < self.checked);
                self.is_rechecking |= older.is_none();
                let next = older.or(self.files.spans().next_back());
                let pause = |span: Span| pause_after_check(span.bytes(), self.files.sealed().len());
                self.check_due = now + next.filter(|_| self.is_rechecking).map_or(CHECK_INTERVAL, pause);
                next.inspect(|span| self.checked = span.start.position)
                    .filter(|span| !self.files.has_cold_backlog(*span))
            }
            None => None,
        };
        drop(spans);
        if let Some(span) = span {
            self.doubts.retain(|position| !(span.start.position..span.end.position).contains(position));
            self.files.check(span)?;
        }
        Ok(!self.doubts.is_empty())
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

    /// Tells the event loop what has changed. A server that is ending listens no more.
    fn report(&mut self, done: io::Result<()>) {
        let mut news = Vec::new();
        // A disk that has failed vouches for nothing.
        for (to, message) in self.fetcher.outbox.drain(..).filter(|_| done.is_ok()) {
            let mut bytes = Vec::new();
            codec::encode(&message, &mut bytes);
            match to == self.me {
                true => self.messages.push((to, Value(bytes.into()))),
                false => news.push(News::Message(to, Value(bytes.into()))),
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
        for news in news {
            let _ = self.news.send(news);
        }
    }
}
