//! The keeper's side of the cold directory. It decides which file moves or is verified next, gives
//! a worker one job at a time, and never waits for the result.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::channel::Sender;

use super::Volume;
use super::worker::{ColdJob, ColdJobResult};
use crate::bank::named::Anchor;
use crate::base::config::Stagger;
use crate::base::types::{NodeId, Time};
use crate::journal::census::Census;
use crate::journal::fetch::RequestedChunk;
use crate::journal::files::{FileSpan, Files, may_retry};
use crate::shard::Notice;
use crate::wal::Disk;

/// The time between two probes of the volume, and between two searches for a file that is old
/// enough to move.
const INTERVAL: Duration = Duration::from_secs(1);
/// The backoff after a job has failed.
const RETRY_BACKOFF: Duration = Duration::from_secs(5);
/// A server fetches no further old files while this many wait for their move.
pub(in crate::journal) const MAX_FETCHED_FILES: usize = 16;

pub(in crate::journal) struct Mover {
    volume: Arc<Volume>,
    jobs: Sender<ColdJob>,
    reads: Sender<ColdJob>,
    /// Whether the worker has a job whose result has not been handled yet.
    is_waiting: bool,
    /// The result of the last job, until [`Mover::work`] handles it.
    pub outcome: Option<ColdJobResult>,
    /// Whether the last probe has succeeded.
    is_present: bool,
    probe_due: Time,
    copy_due: Time,
    load_due: Time,
    census: Census,
    /// The positions of the fetched files that are old, and have not moved yet.
    fetched: BTreeSet<u64>,
    /// A file moves this much later than it could, so that the servers of a cluster take turns.
    extra_age: Duration,
}

impl Mover {
    pub(super) fn new(
        volume: Arc<Volume>,
        jobs: Sender<ColdJob>,
        reads: Sender<ColdJob>,
        stagger: Stagger,
    ) -> Mover {
        let now = Time::default();
        Mover {
            volume,
            jobs,
            reads,
            is_waiting: false,
            outcome: None,
            is_present: false,
            probe_due: now,
            copy_due: now,
            load_due: now,
            census: Census::default(),
            fetched: BTreeSet::new(),
            extra_age: stagger.timeout(INTERVAL),
        }
    }

    pub(in crate::journal) fn next_deadline(&self) -> Option<Time> {
        let due = if self.is_present { self.probe_due.min(self.census.due()) } else { self.probe_due };
        (!self.is_waiting).then_some(due)
    }

    /// Whether there are cold files, and the census has not checked all their names and sizes since
    /// the volume appeared (J10).
    pub(in crate::journal) fn has_uncompared_files<D: Disk>(&self, files: &Files<D>) -> bool {
        !self.census.has_finished_a_round() && files.intact_cold_spans().next().is_some()
    }

    /// Passes a peer's request for a chunk of a cold file to a worker. Returns whether the worker
    /// will answer it.
    pub(in crate::journal) fn serve(&self, file: FileSpan, peer: NodeId, wanted: RequestedChunk) -> bool {
        !self.volume.reads_hang() && self.reads.try_send(ColdJob::Serve { file, peer, wanted }).is_ok()
    }

    /// Whether the gap that ends at `end` may be fetched. The data directory is too small for the
    /// whole journal, so old gaps wait until fetched files have moved (J9).
    pub(in crate::journal) fn may_fetch(&self, end: Anchor) -> bool {
        self.fetched.len() < MAX_FETCHED_FILES || self.fetched.last().is_some_and(|old| *old < end.position)
    }

    /// Handles the result of the last job, and issues the next job. `indexed` is the end of the
    /// index. Returns whether files may have been loaded, so that indexing can continue.
    pub(in crate::journal) fn work<D: Disk>(
        &mut self,
        now: Time,
        files: &mut Files<D>,
        indexed: u64,
    ) -> io::Result<bool> {
        let has_loaded =
            matches!(self.outcome, Some(ColdJobResult::Loaded(..) | ColdJobResult::Compared { .. }));
        if let Some(outcome) = self.outcome.take() {
            self.is_waiting = false;
            match self.handle_outcome(now, outcome, files) {
                Err(e) if may_retry(&e) => self.copy_due = now + RETRY_BACKOFF,
                done => done?,
            }
        }
        for notice in &files.notices {
            if let Notice::Fetched { start, .. } = notice
                && files.hot_span(*start).is_some_and(|span| self.is_old(files, span, Duration::ZERO))
            {
                self.fetched.insert(*start);
                self.copy_due = self.copy_due.min(now);
            }
        }
        self.fetched.retain(|position| files.hot_span(*position).is_some());
        if !self.is_waiting
            && let Some(job) = self.next_job(now, files, indexed)
        {
            self.is_waiting = true;
            self.jobs.try_send(job).map_err(|_| {
                io::Error::other("the thread for cold files has ended; see its message above")
            })?;
        }
        Ok(has_loaded)
    }

    fn handle_outcome<D: Disk>(
        &mut self,
        now: Time,
        outcome: ColdJobResult,
        files: &mut Files<D>,
    ) -> io::Result<()> {
        match outcome {
            ColdJobResult::Probed { is_present } => {
                // The volume may come back without its files, or with other contents.
                if !is_present {
                    self.census = Census::default();
                } else if !self.is_present {
                    files.check_cold_neighbours(u64::MAX);
                    self.load_due = now;
                }
                self.is_present = is_present;
                self.probe_due = now + INTERVAL;
                files.reserve_space_for_stubs();
            }
            ColdJobResult::Copied(span) => files.leave_stub(span)?,
            ColdJobResult::Suspect(span) => {
                self.copy_due = now + RETRY_BACKOFF;
                if files.hot_span(span.start.position) == Some(span) {
                    files.check(span)?;
                }
            }
            ColdJobResult::CopyFailed => self.copy_due = now + RETRY_BACKOFF,
            ColdJobResult::Loaded(span, bytes) => files.record_load(span, bytes),
            ColdJobResult::LoadFailed(span) => {
                self.load_due = now + RETRY_BACKOFF;
                files.record_load_failure(span.start.position);
            }
            ColdJobResult::Compared { batch, loads } => {
                for load in loads {
                    match load {
                        // Each round of the census meets this file again, so a backoff would never
                        // end.
                        ColdJobResult::LoadFailed(span) => files.record_load_failure(span.start.position),
                        load => self.handle_outcome(now, load, files)?,
                    }
                }
                self.census.advance(now, &batch);
            }
        }
        Ok(())
    }

    fn next_job<D: Disk>(&mut self, now: Time, files: &mut Files<D>, indexed: u64) -> Option<ColdJob> {
        if self.probe_due <= now {
            let moved_bytes = files.moved_bytes();
            self.volume.set_moved_bytes(moved_bytes);
            return Some(ColdJob::Probe { has_moved_files: moved_bytes > 0 });
        }
        if !self.is_present {
            return None;
        }
        if self.census.due() <= now {
            let batch = self.census.next_batch(files.intact_cold_spans());
            let with_file = |span: FileSpan| Some((files.cold_file(span.start.position)?, span));
            return Some(ColdJob::Compare(batch.into_iter().filter_map(with_file).collect()));
        }
        // Until the first events arrive from the state, the files cannot be verified.
        files.head()?;
        let may_load = self.load_due <= now;
        if self.copy_due <= now && !(may_load && files.index_waits()) {
            match self.next_to_move(files, indexed) {
                Some(span) => return Some(ColdJob::Copy(span)),
                None => self.copy_due = now + INTERVAL,
            }
        }
        if !may_load {
            return None;
        }
        let (file, span) = files.next_to_load()?;
        Some(ColdJob::Load { file, span })
    }

    /// Selects the next file to move. A file stays until it is indexed, so that the search for new
    /// keys does not depend on the volume (J9). Fetched files cannot wait for that, because they
    /// arrive backwards, and the index is built forwards.
    fn next_to_move<D: Disk>(&self, files: &Files<D>, indexed: u64) -> Option<FileSpan> {
        let is_due =
            |span: &FileSpan| span.end.position <= indexed && self.is_old(files, *span, self.extra_age);
        let oldest = files.oldest_hot_span().filter(is_due);
        let fetched = self.fetched.last().and_then(|position| files.hot_span(*position));
        fetched.into_iter().chain(oldest).find(|span| files.has_chain_from(span.end))
    }

    /// Whether a file has been old enough to move for `extra_age`. A file whose time cannot be read
    /// is treated as old, and the attempt to move it finds its damage.
    fn is_old<D: Disk>(&self, files: &Files<D>, span: FileSpan, extra_age: Duration) -> bool {
        self.volume.is_old(files.time_at_end(span).unwrap_or(0), extra_age)
    }
}
