//! Hands out the seeds of a range, and adds up their results in the order of the seeds.
//!
//! One run can take as long as fifty others. No thread waits for a slow run. Only the results of
//! later seeds wait, so that the progress file never includes a seed that a resumed range would run
//! again.

use std::time::Instant;

use super::{SoakPlan, SoakTotals, save};
use crate::base::vec_map::VecMap;
use crate::sim::{SeedSummary, SeedViolation};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};

/// The number of seeds between two checks of the time limit, and between two writes of the progress
/// file.
const BLOCK: u64 = 50;

/// The result of a seed, or `None` if it was skipped.
type SeedResult = Option<Result<SeedSummary, SeedViolation>>;

pub(super) struct SeedQueue<'a> {
    plan: &'a SoakPlan,
    totals: SoakTotals,
    /// The seed with which this process began. In a resumed range, it follows the seeds that ran
    /// earlier.
    first: u64,
    started: Instant,
    /// The instant up to which `totals.wall` includes the elapsed time.
    counted: Instant,
    next: u64,
    /// The results that wait for an earlier seed.
    waiting: VecMap<u64, SeedResult>,
    /// Whether a violation has ended the range.
    is_stopped: bool,
    saved: Result<(), CommandError>,
}

impl<'a> SeedQueue<'a> {
    pub(super) fn new(plan: &'a SoakPlan, totals: SoakTotals) -> SeedQueue<'a> {
        let first = totals.next;
        let now = Instant::now();
        SeedQueue {
            plan,
            totals,
            first,
            started: now,
            counted: now,
            next: first,
            waiting: VecMap::new(),
            is_stopped: false,
            saved: Ok(()),
        }
    }

    /// Returns the next seed to run, or `None` at the end of the range or of its time, after a
    /// violation that stops it, or if the progress file could not be written.
    pub(super) fn take(&mut self) -> Option<u64> {
        let seed = self.next;
        let is_late = self.plan.limit.is_some_and(|limit| self.started.elapsed() >= limit);
        let ends_here = self.follows_block(seed) && (is_late || self.failed_seed().is_some());
        if seed >= self.plan.end || ends_here || self.is_stopped || self.saved.is_err() {
            return None;
        }
        self.next += 1;
        Some(seed)
    }

    pub(super) fn finish(&mut self, seed: u64, run: SeedResult) {
        self.is_stopped |= matches!(run, Some(Err(_))) && !self.plan.keep_going;
        let now = Instant::now();
        self.totals.wall += now - std::mem::replace(&mut self.counted, now);
        self.waiting.insert(seed, run);
        while let Some(run) = self.waiting.remove(&self.totals.next) {
            if let Some(run) = run {
                self.totals.add(run);
            }
            self.totals.next += 1;
            if let Some(file) = &self.plan.progress
                && self.follows_block(self.totals.next)
                && self.failed_seed().is_none()
                && self.saved.is_ok()
            {
                self.saved = save(file, self.plan, &self.totals).or_usage(cannot_be("written", file));
            }
        }
    }

    pub(super) fn first_unfinished(&self) -> u64 {
        self.totals.next
    }

    /// Returns the totals. Call it after all seeds that were taken have finished.
    pub(super) fn into_totals(self) -> Result<SoakTotals, CommandError> {
        let next = self.failed_seed().unwrap_or(self.totals.next);
        self.saved.map(|()| SoakTotals { next, ..self.totals })
    }

    /// Whether a block of seeds ends just before `seed`.
    fn follows_block(&self, seed: u64) -> bool {
        seed == self.plan.end || seed > self.first && (seed - self.first).is_multiple_of(BLOCK)
    }

    /// The seed whose violation ends the range. It may have run before the range was resumed.
    fn failed_seed(&self) -> Option<u64> {
        if self.plan.keep_going {
            return None;
        }
        self.totals.violations.first().map(|violation| violation.seed)
    }
}

#[cfg(test)]
mod tests {
    use std::iter;
    use std::path::Path;

    use super::super::resume;
    use super::*;

    fn plan(file: &Path, keep_going: bool) -> SoakPlan {
        let progress = Some(file.to_owned());
        SoakPlan {
            first: 0,
            end: 3 * BLOCK,
            only_splits: false,
            limit: None,
            jobs: None,
            keep_going,
            progress,
            bar: false,
        }
    }

    fn violation(seed: u64) -> SeedResult {
        Some(Err(SeedViolation { seed, message: String::new(), place: String::new() }))
    }

    #[test]
    fn a_slow_seed_holds_up_only_the_progress_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("progress.json");
        let plan = plan(&file, true);
        let mut queue = SeedQueue::new(&plan, SoakTotals::default());
        assert!(iter::from_fn(|| queue.take()).eq(0..plan.end));
        let slow = BLOCK + 1;
        for seed in (0..plan.end).rev().filter(|seed| *seed != slow) {
            queue.finish(seed, violation(seed));
        }
        let saved = resume(&file, &plan).expect("the first block");
        assert_eq!((saved.next, saved.runs), (BLOCK, BLOCK));
        queue.finish(slow, violation(slow));
        let saved = resume(&file, &plan).expect("all blocks");
        assert!(saved.violations.iter().map(|violation| violation.seed).eq(0..plan.end));
    }

    #[test]
    fn a_range_that_stops_at_a_violation_resumes_before_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("progress.json");
        let plan = plan(&file, false);
        let mut queue = SeedQueue::new(&plan, SoakTotals::default());
        let taken = 0..2 * BLOCK + 1;
        let failed = BLOCK + 1;
        for seed in taken.clone() {
            assert_eq!(queue.take(), Some(seed));
        }
        queue.finish(failed, violation(failed));
        assert_eq!(queue.take(), None);
        for seed in taken.filter(|seed| *seed != failed) {
            queue.finish(seed, None);
        }
        assert_eq!(queue.into_totals().expect("totals").next, failed);
        assert_eq!(resume(&file, &plan).expect("the first block").next, BLOCK);
    }
}
