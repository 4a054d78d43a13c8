//! Runs many seeds on several threads, with a progress bar and a progress file from which an
//! interrupted range resumes, and merges their coverage. `bank sim`, `make soak` and
//! `tests/core/sim.rs` use it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::base::os::{durable, whole};
use crate::sim::{self, Coverage, SeedViolation, TraceSink};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::print::layout::joined;
use crate::terminal::print::progress;

mod command;
mod queue;

pub use command::{parse_range, run_seed, run_seeds};
use queue::SeedQueue;

/// A suite with at least this many runs must have met every situation.
pub const FULL_COVERAGE: u64 = 500;
/// One transcript, and one more for each this many runs, may be too hard for the search for a
/// serial order. All other rules are still checked in those runs.
const RUNS_PER_INCONCLUSIVE: u64 = 500;

/// A range of seeds, and the conditions for stopping.
#[derive(Clone, Debug)]
pub struct SoakPlan {
    /// The first seed.
    pub first: u64,
    /// The seed after the last one.
    pub end: u64,
    /// Skip the seeds in which no shard splits.
    pub only_splits: bool,
    /// The time limit, after which no further block of seeds begins. The first block always runs.
    pub limit: Option<Duration>,
    /// The number of runs at the same time; one for each CPU by default.
    pub jobs: Option<usize>,
    /// Continue after a violation.
    pub keep_going: bool,
    /// The file that records the progress, and from which an interrupted range resumes.
    pub progress: Option<PathBuf>,
    /// Show a progress bar.
    pub bar: bool,
}

/// The combined results of a range of seeds.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct SoakTotals {
    pub runs: u64,
    pub committed: u64,
    /// The number of submitted operations.
    pub asked: u64,
    pub virtual_us: u64,
    /// The longest time from healing to quiescence, and the seed of that run.
    pub longest_rest_us: u64,
    pub longest_rest_seed: u64,
    /// The seeds of the runs in which the search for a serial order ran out of its budget.
    #[serde(rename = "unjudged")]
    pub unchecked: Vec<u64>,
    /// The wall time of the runs, including earlier parts of a resumed range.
    pub wall: Duration,
    pub coverage: Coverage,
    pub violations: Vec<SeedViolation>,
    /// The seed with which to continue.
    pub next: u64,
}

/// The progress file. It contains the seeds that failed, with their messages.
#[derive(Serialize, Deserialize)]
struct ProgressFile<T> {
    /// The first seed of the range.
    first: u64,
    totals: T,
}

impl SoakTotals {
    fn add(&mut self, run: Result<sim::SeedSummary, SeedViolation>) {
        self.runs += 1;
        match run {
            Ok(summary) => {
                self.committed += summary.committed;
                self.asked += summary.submitted;
                self.virtual_us += summary.virtual_us;
                if !summary.is_search_complete {
                    self.unchecked.push(summary.seed);
                }
                self.coverage.merge(&summary.coverage);
                if summary.quiescence_us > self.longest_rest_us {
                    self.longest_rest_us = summary.quiescence_us;
                    self.longest_rest_seed = summary.seed;
                }
            }
            Err(violation) => self.violations.push(violation),
        }
    }

    /// Returns a paragraph with the number and speed of the runs, and the situations that were
    /// never met.
    pub fn text(&self) -> String {
        let seconds = self.wall.as_secs_f64().max(1e-6);
        let virtual_s = self.virtual_us as f64 / 1e6;
        let mut text = format!(
            "{} runs in {seconds:.1} s ({:.0}/s), {virtual_s:.0} s of virtual time ({:.0} x real time), {} requests, {} \
             committed, quiescent at most {:.1} s after healing (seed {})",
            self.runs,
            self.runs as f64 / seconds,
            virtual_s / seconds,
            self.asked,
            self.committed,
            self.longest_rest_us as f64 / 1e6,
            self.longest_rest_seed,
        );
        if !self.unchecked.is_empty() {
            let n = self.unchecked.len();
            let some = joined(self.unchecked.iter().take(10));
            let more = if n > 10 { ", …" } else { "" };
            let _ = write!(text, "\n{n} transcripts were too hard to check, of seeds {some}{more}");
        }
        for situation in self.coverage.missing() {
            let _ = write!(text, "\nnever met: {}", situation.text());
        }
        text
    }

    /// Whether the suite passes: no rule was violated, the search finished for nearly every
    /// transcript, and a full suite has met every situation.
    pub fn is_good(&self) -> bool {
        let is_mostly_decided = self.unchecked.len() as u64 <= 1 + self.runs / RUNS_PER_INCONCLUSIVE;
        let met = self.runs < FULL_COVERAGE || self.coverage.missing().is_empty();
        self.violations.is_empty() && is_mostly_decided && met
    }
}

/// Runs a range of seeds.
///
/// # Errors
///
/// The progress file cannot be read or written, or belongs to another range or another simulator.
pub fn soak(plan: &SoakPlan) -> Result<SoakTotals, CommandError> {
    let totals = match &plan.progress {
        Some(file) if file.exists() => resume(file, plan)?,
        _ => SoakTotals { next: plan.first, ..SoakTotals::default() },
    };
    let jobs = plan.jobs.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
    let template = "{wide_bar} {pos}/{len} seeds, {per_sec:0}, {eta} left";
    let bar = progress::bar(plan.bar, plan.end.saturating_sub(plan.first), template);
    bar.set_position(totals.next - plan.first);
    let queue = Mutex::new(SeedQueue::new(plan, totals));
    let next = || queue.lock().take();
    let work = || {
        while let Some(seed) = next() {
            let is_wanted = !plan.only_splits || !sim::Plan::draw(seed).splits.is_empty();
            let run = is_wanted.then(|| sim::attempt(seed, TraceSink::Off));
            let mut queue = queue.lock();
            queue.finish(seed, run);
            // The bar stops at a seed that never ends.
            bar.set_position(queue.first_unfinished() - plan.first);
        }
    };
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(work);
        }
    });
    bar.finish_and_clear();
    queue.into_inner().into_totals()
}

fn save(file: &Path, plan: &SoakPlan, totals: &SoakTotals) -> io::Result<()> {
    let progress = ProgressFile { first: plan.first, totals };
    let text = serde_json::to_vec_pretty(&progress)?;
    durable::replace(file, &file.with_extension("new"), 0o666, |mut draft| {
        io::Write::write_all(&mut draft, &text)
    })
}

fn resume(file: &Path, plan: &SoakPlan) -> Result<SoakTotals, CommandError> {
    let bytes = whole::read(file, whole::SOAK_PROGRESS).or_usage(cannot_be("read", file))?;
    let why = match serde_json::from_slice::<ProgressFile<SoakTotals>>(&bytes) {
        Ok(ProgressFile { first, totals }) if first == plan.first && totals.next <= plan.end => {
            return Ok(totals);
        }
        Ok(ProgressFile { first, totals }) => {
            format!("notes seeds {first}..{} and does not fit {}..{}", totals.next, plan.first, plan.end)
        }
        Err(e) => format!("not a progress file of this simulator ({e})"),
    };
    Err(CommandError::usage(format!("{}: {why}; remove it to start anew", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_whose_transcripts_are_too_hard_to_check_prove_little() {
        let totals = |unchecked: &[u64]| SoakTotals {
            runs: 499,
            unchecked: unchecked.to_vec(),
            ..SoakTotals::default()
        };
        assert!(totals(&[]).is_good() && totals(&[7]).is_good());
        let two = totals(&[7, 9]);
        assert!(!two.is_good());
        assert!(
            two.text().contains("\n2 transcripts were too hard to check, of seeds 7, 9\n"),
            "{}",
            two.text()
        );
    }
}
