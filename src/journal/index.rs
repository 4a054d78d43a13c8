//! The index of a journal, by idempotency key, by account, by reference, by metadata and by time.
//!
//! Each sealed file of the journal gets a [`SortedRun`], and eight runs of one tier are merged into
//! one run of the next tier. The runs cover the journal from its beginning without a gap. They are
//! derived from the journal alone, so a missing or damaged run is rebuilt, together with all later
//! ones. Until then their range is not indexed, because a wrong "not found" for a key would execute
//! a payment twice (J3).

use std::hint::select_unpredictable;
use std::io;
use std::sync::Arc;

use super::files::{self, FileSpan, Files};
use super::pace::MergePace;
use super::piles::{RecordPiles, sort_pile};
use super::run::{self, DamagedRun, RunSummary, RunWriter, SortedRun};
use super::unindexed::UnindexedRecords;
use crate::bank::named::{Anchor, IndexRecord, JournalEvent};
use crate::base::config::{INDEXING_TIME, Stagger};
use crate::base::types::Time;
use crate::shard::Notice;
use crate::wal::{Disk, DiskFile};

/// The number of runs in a merge. The tournament in [`Merge::step`] is written for exactly eight.
const MERGED_RUNS: usize = 8;
/// The number of records in one step of a merge. The keeper writes events between steps.
const STEP_RECORDS: usize = 32 * 1024;

/// A run that a merge reads.
struct MergeInput<F> {
    run: Arc<SortedRun<F>>,
    next_page: usize,
    records: std::vec::IntoIter<IndexRecord>,
}

impl<F: DiskFile> MergeInput<F> {
    #[inline]
    fn next(&mut self) -> Result<IndexRecord, DamagedRun> {
        if self.records.len() == 0 {
            self.records = self.run.page(self.next_page)?.into_iter();
            self.next_page += 1;
        }
        Ok(self.records.next().unwrap_or(IndexRecord::END))
    }
}

struct Merge<F> {
    summary: RunSummary,
    inputs: [MergeInput<F>; MERGED_RUNS],
    /// The next record of each input, once the merge has begun.
    heads: Option<[IndexRecord; MERGED_RUNS]>,
    writer: RunWriter<F>,
}

impl<F: DiskFile> Merge<F> {
    /// Fills `records` with the next [`STEP_RECORDS`] records in order. Only the last step yields
    /// fewer.
    fn step(&mut self, records: &mut Vec<IndexRecord>) -> Result<(), DamagedRun> {
        let mut heads = self.heads.unwrap_or([IndexRecord::END; MERGED_RUNS]);
        if self.heads.is_none() {
            for (head, input) in heads.iter_mut().zip(&mut self.inputs) {
                *head = input.next()?;
            }
        }
        while records.len() < STEP_RECORDS {
            let lower =
                |one: usize, other: usize| select_unpredictable(heads[other] < heads[one], other, one);
            let least = lower(lower(lower(0, 1), lower(2, 3)), lower(lower(4, 5), lower(6, 7)));
            if heads[least] == IndexRecord::END {
                break;
            }
            // The inputs cover consecutive ranges, so no other input interrupts the records of a
            // topic.
            let topic_end = heads[least].last_of_topic();
            let mut head = heads[least];
            loop {
                records.push(head);
                head = self.inputs[least].next()?;
                if head >= topic_end || records.len() == STEP_RECORDS {
                    break;
                }
            }
            heads[least] = head;
        }
        self.heads = Some(heads);
        Ok(())
    }
}

/// The sorted runs of one server, and their only writer. As with [`Files`], a call may be retried
/// after a full disk, and any other error is fatal.
pub(super) struct JournalIndex<D: Disk> {
    disk: D,
    runs: Vec<Arc<SortedRun<D::File>>>,
    /// The merges in progress. The newest one advances first, so that small runs do not pile up
    /// while a large merge runs.
    merges: Vec<Merge<D::File>>,
    pace: MergePace,
    /// Merges that ran out of space, each with the position that the index must reach before a
    /// retry.
    postponed: Vec<(RunSummary, u64)>,
    /// Runs whose files are removed once no reader uses them.
    retired: Vec<Arc<SortedRun<D::File>>>,
    /// The name of the first run whose file was missing at the last check.
    first_removed: Option<String>,
    pub unindexed: UnindexedRecords,
    /// Delays the run of a file that has just been sealed, and with it the merges that follow.
    stagger: Stagger,
    /// A buffer for the sorted records that are written next.
    records: Vec<IndexRecord>,
    pub notices: Vec<Notice>,
}

impl<D: Disk> JournalIndex<D> {
    /// Loads the longest intact runs that follow each other, and removes all others.
    pub(super) fn open(disk: D, file_bytes: u64, stagger: Stagger) -> io::Result<JournalIndex<D>> {
        let mut index = JournalIndex {
            disk,
            runs: Vec::new(),
            merges: Vec::new(),
            pace: MergePace::default(),
            postponed: Vec::new(),
            retired: Vec::new(),
            first_removed: None,
            unindexed: UnindexedRecords::new(file_bytes),
            stagger,
            records: Vec::new(),
            notices: Vec::new(),
        };
        let mut names = index.disk.list()?;
        names.retain(|name| name.starts_with(run::PREFIX));
        loop {
            let start = format!("{}{:016x}-", run::PREFIX, index.end().position);
            let Some(longest) =
                names.iter().rposition(|name| name.starts_with(&start) && !name.contains('.'))
            else {
                break;
            };
            let name = names.remove(longest);
            match files::open(&index.disk, &name)?.and_then(SortedRun::load) {
                Some(run) if run.summary.start == index.end() && run.summary.file_name() == name => {
                    index.runs.push(Arc::new(run))
                }
                _ => {
                    index.notices.push(damaged(&name));
                    files::remove(&index.disk, &name)?;
                }
            }
        }
        for name in &names {
            files::remove(&index.disk, name)?;
        }
        Ok(index)
    }

    fn end(&self) -> Anchor {
        self.runs.last().map_or(Anchor::default(), |run| run.summary.end)
    }

    /// Returns the runs if the journal that they were built from leads to the hash in the state,
    /// and none otherwise.
    pub(super) fn trusted(&self, files: &Files<D>) -> Vec<Arc<SortedRun<D::File>>> {
        if files.has_chain_from(self.end()) { self.runs.clone() } else { Vec::new() }
    }

    /// Discards the damaged run and all later ones.
    pub(super) fn discard_from(&mut self, bad: DamagedRun) {
        let is_bad = |run: &Arc<SortedRun<D::File>>| {
            (run.summary.start.position, run.summary.end.position) == (bad.start, bad.end)
        };
        if let Some(first) = self.runs.iter().position(is_bad) {
            self.notices.push(damaged(&self.runs[first].summary.file_name()));
            self.retired.extend(self.runs.drain(first..));
        }
    }

    /// Discards a run whose file was emptied or overwritten, and reports one whose file was removed
    /// (J10). The latter is still open, so the server goes on finding old keys until its next
    /// start.
    pub(super) fn check_files(&mut self) {
        if let Some(run) = self.runs.iter().find(|run| !run.has_summary()) {
            let RunSummary { start, end, .. } = run.summary;
            self.discard_from(DamagedRun { start: start.position, end: end.position });
        }
        let mut names = self.runs.iter().map(|run| run.summary.file_name());
        let removed = names.find(|name| matches!(files::open(&self.disk, name), Ok(None)));
        if let Some(name) = removed.as_ref().filter(|_| removed != self.first_removed) {
            let text = format!("{name}: missing; the next start builds the index again from there");
            self.notices.push(Notice::IndexDamaged(text));
        }
        self.first_removed = removed;
    }

    /// Does the next step of work, and returns whether there was any.
    pub(super) fn work(&mut self, now: Time, files: &mut Files<D>) -> io::Result<bool> {
        // Only a journal without gaps proves that a run was built from a different journal.
        let has_no_gap = files.has_chain_from(Anchor::default());
        let is_foreign = has_no_gap && !files.has_chain_from(self.end());
        if is_foreign {
            self.retired.extend(self.runs.pop());
            self.remove_unused_files()?;
            return Ok(true);
        }
        self.remove_unused_files()?;
        let has_added = self.add_run(now, files)?;
        let has_merged = self.merge(now)?;
        // Under heavy load, one step between two writes of events is too little.
        while self.pace.is_behind() && self.merge(now)? {}
        Ok(has_added || has_merged)
    }

    /// Removes the files of merges that have lost an input, and of retired runs that no reader
    /// uses.
    fn remove_unused_files(&mut self) -> io::Result<()> {
        let end = self.end().position;
        for merge in self.merges.extract_if(.., |merge| merge.summary.end.position > end) {
            files::remove(&self.disk, &files::unfinished(&merge.summary.file_name()))?;
        }
        for old in self.retired.extract_if(.., |run| Arc::strong_count(run) == 1) {
            // A rebuilt run may have the same file name, and its file must stay.
            let name = old.summary.file_name();
            if self.runs.iter().all(|run| run.summary.file_name() != name) {
                files::remove(&self.disk, &name)?;
            }
        }
        Ok(())
    }

    /// Whether the files of retired runs wait to be removed.
    pub(super) fn has_retired(&self) -> bool {
        !self.retired.is_empty()
    }

    /// Builds the run of the next sealed file. Returns whether there was a file to work on.
    fn add_run(&mut self, now: Time, files: &mut Files<D>) -> io::Result<bool> {
        let start = self.end();
        let sealed = files.sealed();
        let next = sealed.get(sealed.partition_point(|span| span.start.position < start.position));
        let next = next.copied().filter(|span| span.start == start && !span.is_damaged);
        let Some(span) = next.filter(|span| files.prepare_for_index(*span)) else {
            self.stagger.reset();
            return Ok(false);
        };
        let overdue_bytes = files.head().map_or(0, |head| head.position.saturating_sub(span.end.position));
        if self.unindexed.has_all_of(span)
            && !self.stagger.may_begin(now, overdue_bytes, span.bytes(), INDEXING_TIME)
        {
            return Ok(false);
        }
        let mut read_back = RecordPiles::default();
        let piles = match self.unindexed.of(span) {
            Some(piles) => piles,
            None => {
                let Some(bytes) = files.check(span)? else { return Ok(true) };
                read_back.push(&list_file(span, &bytes));
                read_back.within(start.position..span.end.position)
            }
        };
        let records = piles.iter().map(|pile| pile.len() as u64).sum();
        let keys = piles.iter().filter(|pile| pile[0].key().is_some()).map(|pile| pile.len() as u64).sum();
        let summary = RunSummary { start, end: span.end, tier: 0, records, keys };
        let built = RunWriter::create(&self.disk, summary).and_then(|mut writer| {
            for pile in piles {
                sort_pile(pile, &mut self.records);
                writer.append(&self.records)?;
            }
            writer.finish(&self.disk)
        });
        let run = built.or_else(|e| self.abandon(summary, e))?;
        self.runs.push(Arc::new(run));
        self.stagger.reset();
        self.unindexed.remove_before(span.end.position);
        match self.merges.iter().map(|merge| merge.summary.tier).max() {
            Some(tier) => self.pace.record_indexed(summary.records, tier),
            None => self.pace = MergePace::default(),
        }
        Ok(true)
    }

    /// Frees the space of a run that could not be written, and returns `error`. A failed merge
    /// waits until the index has grown by the size of one of its inputs. Otherwise it would take
    /// the last free space from the log again and again.
    fn abandon<T>(&mut self, summary: RunSummary, error: io::Error) -> io::Result<T> {
        let input_bytes = (summary.end.position - summary.start.position) / MERGED_RUNS as u64;
        if summary.tier > 0 {
            self.postponed.push((summary, self.end().position + input_bytes));
        }
        files::remove(&self.disk, &files::unfinished(&summary.file_name())).and(Err(error))
    }

    fn begin_merge(&mut self) -> io::Result<()> {
        let end = self.end().position;
        self.postponed.retain(|(summary, until)| (summary.end.position..*until).contains(&end));
        let taken = || {
            self.merges
                .iter()
                .map(|merge| merge.summary)
                .chain(self.postponed.iter().map(|(summary, _)| *summary))
        };
        let is_free = |run: &Arc<SortedRun<D::File>>| {
            taken().all(|other| {
                !(other.start.position..other.end.position).contains(&run.summary.start.position)
            })
        };
        let are_alike = |runs: &&[Arc<SortedRun<D::File>>]| {
            runs.iter().all(|run| run.summary.tier == runs[0].summary.tier && is_free(run))
        };
        let Some(runs) = self.runs.windows(MERGED_RUNS).find(are_alike) else { return Ok(()) };
        let first = runs[0].summary;
        let sum = |count: fn(&RunSummary) -> u64| runs.iter().map(|run| count(&run.summary)).sum();
        let records = sum(|summary| summary.records);
        let keys = sum(|summary| summary.keys);
        let summary = RunSummary {
            end: runs[MERGED_RUNS - 1].summary.end,
            tier: first.tier + 1,
            records,
            keys,
            ..first
        };
        let inputs = std::array::from_fn(|n| MergeInput {
            run: runs[n].clone(),
            next_page: 0,
            records: Vec::new().into_iter(),
        });
        self.merges.push(Merge {
            summary,
            inputs,
            heads: None,
            writer: RunWriter::create(&self.disk, summary)?,
        });
        Ok(())
    }

    /// The time at which a delayed run or the next step of a merge is due.
    pub(super) fn next_step(&self) -> Option<Time> {
        let merge = self.merges.last().map(|_| self.pace.next_step());
        merge.into_iter().chain(self.stagger.deadline()).min()
    }

    /// Begins a merge if one is possible, and does one step of the newest merge if it is due.
    /// Returns whether it did a step.
    fn merge(&mut self, now: Time) -> io::Result<bool> {
        self.begin_merge()?;
        let is_due = self.pace.next_step() <= now;
        let Some(mut merge) = self.merges.pop_if(|_| is_due) else { return Ok(false) };
        let summary = merge.summary;
        self.records.clear();
        if let Err(bad) = merge.step(&mut self.records) {
            self.discard_from(bad);
            self.merges.push(merge);
            self.remove_unused_files()?;
            return Ok(true);
        }
        if let Err(e) = merge.writer.append(&self.records) {
            return self.abandon(summary, e);
        }
        if self.records.len() == STEP_RECORDS {
            self.pace.record_merged(now, STEP_RECORDS as u64);
            self.merges.push(merge);
            return Ok(true);
        }
        let run = merge.writer.finish(&self.disk).or_else(|e| self.abandon(summary, e))?;
        let first = self.runs.partition_point(|run| run.summary.start.position < summary.start.position);
        self.retired.extend(self.runs.splice(first..first + MERGED_RUNS, [Arc::new(run)]));
        Ok(true)
    }
}

/// Returns the index records of the verified events of a file.
fn list_file(span: FileSpan, bytes: &[u8]) -> Vec<IndexRecord> {
    let mut records = Vec::new();
    let mut position = span.start.position;
    for event in JournalEvent::all(bytes) {
        event.list(position, &mut records);
        position += event.bytes.len() as u64;
    }
    assert_eq!(position, span.end.position, "J1: the events that the state vouches for can be decoded");
    records
}

fn damaged(name: &str) -> Notice {
    Notice::IndexDamaged(format!("{name}: damaged; the index is built again from there"))
}
