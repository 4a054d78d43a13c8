//! The time series of a server's counters over the last minutes, and the rates and latencies that
//! are derived from it.
//!
//! A chart is divided into *steps* of equal length, which are common to all servers. Servers take
//! their samples at different times, so counters are interpolated at the edges of the steps.

use std::time::Duration;

use crate::support::metrics::Durations;
use crate::transport::admin::activity::{Sample, WINDOW};
use crate::transport::admin::failures::Failures;

/// The maximum number of steps in a chart.
const STEPS: f64 = 60.0;
/// The possible lengths of a step. A chart uses the shortest one with which it covers all samples.
const STEP_LENGTHS: [Seconds; 3] = [1.0, 2.0, LONGEST_STEP];
const LONGEST_STEP: Seconds = WINDOW.as_secs() as f64 / STEPS;
/// The number of ranges in a histogram of durations, including the one without an upper bound.
const RANGES: usize = Durations::BOUNDS_US.len() + 1;

/// A time in seconds since the gatherer started, or a duration. Times before that start are
/// negative.
pub(super) type Seconds = f64;

/// Returns the length of a step, and the edges of the steps that fit between the times `first` and
/// `last`.
pub(super) fn steps(first: Seconds, last: Seconds) -> (Seconds, Vec<Seconds>) {
    let step = STEP_LENGTHS.into_iter().find(|step| last - first <= step * STEPS).unwrap_or(LONGEST_STEP);
    let end = (last / step).floor() * step;
    let count = ((end - first) / step).clamp(1.0, STEPS) as u32;
    (step, (0..=count).rev().map(|back| end - f64::from(back) * step).collect())
}

/// The samples of one server, oldest first.
#[derive(Default)]
pub(super) struct TimeSeries {
    points: Vec<Point>,
}

#[derive(Clone, Copy)]
struct Point {
    at: Seconds,
    /// Identifies the process: it increases with each restart of the server, which resets the
    /// counters.
    process: u32,
    sample: Sample,
}

/// The change of the counters in one step, or since the start of a process.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) struct CounterChange {
    /// This shard's contribution to the number of committed transactions in the whole bank.
    pub committed: f64,
    /// The histogram of the durations of the transfers that the server's gateway executed.
    pub transfers: [f64; RANGES],
    /// The histogram of the durations of a leader's decisions.
    pub decisions: [f64; RANGES],
}

/// The transactions that ended between the first and the last sample.
#[derive(Default, PartialEq, Debug)]
pub(super) struct OutcomeTotals {
    /// This shard's contribution to the committed transactions. Over all shards, each transaction
    /// contributes 2.
    pub half_commits: u64,
    pub failures: Failures,
}

/// Returns the totals between two samples, or `None` if the server restarted between them. A server
/// that runs as a thread keeps the uptime of its process, so only its counters reveal a restart.
fn totals_between(earlier: &Sample, later: &Sample) -> Option<OutcomeTotals> {
    later.uptime.checked_sub(earlier.uptime)?;
    later.counts.committed.checked_sub(earlier.counts.committed)?;
    let before = earlier.tally;
    let after = later.tally;
    after.syncs.count().checked_sub(before.syncs.count())?;
    Some(OutcomeTotals {
        half_commits: after.half_commits.checked_sub(before.half_commits)?,
        failures: after.failures.since(&before.failures)?,
    })
}

impl TimeSeries {
    /// Adds the samples that arrived at `now`. The last sample is taken to be from that time.
    pub(crate) fn add(&mut self, now: Seconds, samples: &[Sample]) {
        let Some(latest) = samples.last() else { return };
        for sample in samples {
            let at = now - latest.uptime.saturating_sub(sample.uptime).as_secs_f64();
            let (at, process) = self.points.last().map_or((at, 0), |last| {
                (at.max(last.at), last.process + u32::from(totals_between(&last.sample, sample).is_none()))
            });
            self.points.push(Point { at, process, sample: *sample });
        }
        self.forget(now);
    }

    /// Drops the samples that are too old for the first step of a chart.
    pub(crate) fn forget(&mut self, now: Seconds) {
        let old = self.points.partition_point(|point| point.at < now - (STEPS + 1.0) * LONGEST_STEP);
        self.points.drain(..old.saturating_sub(1));
    }

    /// The time of the first sample.
    pub(crate) fn start_time(&self) -> Option<Seconds> {
        Some(self.points.first()?.at)
    }

    /// Whether all samples come from one process, and start at about the time `start` or earlier.
    pub(crate) fn is_unbroken_since(&self, start: Seconds) -> bool {
        let ends = self.points.first().zip(self.points.last());
        ends.is_some_and(|(first, last)| first.process == last.process && first.at <= start + LONGEST_STEP)
    }

    /// The uptime of the last sample. The next poll requests the samples after it.
    pub(crate) fn last_uptime(&self) -> Option<Duration> {
        Some(self.points.last()?.sample.uptime)
    }

    /// Returns the change between two times, or `None` if the samples of one process do not cover
    /// that interval.
    pub(crate) fn between(&self, from: Seconds, to: Seconds) -> Option<CounterChange> {
        let (before, first) = self.at(from)?;
        let (after, last) = self.at(to)?;
        let ranges = |first: [f64; RANGES], last: [f64; RANGES]| std::array::from_fn(|i| last[i] - first[i]);
        (before == after).then(|| CounterChange {
            committed: last.committed - first.committed,
            transfers: ranges(first.transfers, last.transfers),
            decisions: ranges(first.decisions, last.decisions),
        })
    }

    /// Returns the process that ran at `time`, and its counters interpolated at that time.
    fn at(&self, time: Seconds) -> Option<(u32, CounterChange)> {
        let before = self.points[..self.points.partition_point(|point| point.at <= time)].last()?;
        let after = self.points.get(self.points.partition_point(|point| point.at < time))?;
        if before.process != after.process {
            return None;
        }
        let span = after.at - before.at;
        let fraction = if span > 0.0 { (time - before.at) / span } else { 0.0 };
        let mix = |before: u64, after: u64| before as f64 + fraction * (after as f64 - before as f64);
        let ranges = |before: &Durations, after: &Durations| {
            std::array::from_fn(|i| mix(before.counts()[i], after.counts()[i]))
        };
        let first = &before.sample;
        let last = &after.sample;
        let change = CounterChange {
            committed: mix(first.tally.half_commits, last.tally.half_commits) / 2.0,
            transfers: ranges(&first.transfers, &last.transfers),
            decisions: ranges(&first.decisions, &last.decisions),
        };
        Some((before.process, change))
    }

    /// Returns the totals over all processes that appear in the samples.
    pub(crate) fn totals(&self) -> OutcomeTotals {
        let mut totals = OutcomeTotals::default();
        for process_points in self.points.chunk_by(|one, next| one.process == next.process) {
            let grown =
                totals_between(&process_points[0].sample, &process_points[process_points.len() - 1].sample)
                    .unwrap_or_default();
            totals.half_commits += grown.half_commits;
            totals.failures.add(&grown.failures);
        }
        totals
    }

    /// Returns the last sample, and the samples of the same process that are at least `age` older,
    /// newest first.
    fn looking_back(&self, age: Seconds) -> Option<(&Point, impl Iterator<Item = &Point>)> {
        let last = self.points.last()?;
        let same = self.points.iter().rev().take_while(|point| point.process == last.process);
        Some((last, same.filter(move |point| last.at - point.at >= age)))
    }

    /// Returns the committed transactions per second that this server has applied in the last
    /// `seconds`.
    pub(crate) fn rate(&self, seconds: Seconds) -> Option<f64> {
        let (last, mut earlier) = self.looking_back(seconds)?;
        let first = earlier.next()?;
        Some((last.sample.counts.committed - first.sample.counts.committed) as f64 / (last.at - first.at))
    }

    /// Returns the mean of the durations that `of` selects over the last `seconds`, in
    /// milliseconds. If there were none, looks further back until it finds some.
    pub(crate) fn mean(&self, seconds: Seconds, of: impl Fn(&Sample) -> Durations) -> Option<f64> {
        let (last, earlier) = self.looking_back(seconds)?;
        let last = of(&last.sample);
        let first = earlier.map(|point| of(&point.sample)).find(|first| first.count() < last.count())?;
        let sum = last.sum().saturating_sub(first.sum());
        Some(sum.as_secs_f64() * 1e3 / (last.count() - first.count()) as f64)
    }
}

impl CounterChange {
    pub(crate) fn add(&mut self, other: &CounterChange) {
        self.committed += other.committed;
        for (mine, theirs) in self.transfers.iter_mut().zip(other.transfers) {
            *mine += theirs;
        }
        for (mine, theirs) in self.decisions.iter_mut().zip(other.decisions) {
            *mine += theirs;
        }
    }
}

/// Returns the latency in milliseconds that the given `fraction` of all durations does not exceed,
/// interpolated within its range. Returns `None` if the counts add up to less than 0.5, which is
/// only a residue of interpolation.
pub(super) fn quantile(counts: &[f64; RANGES], fraction: f64) -> Option<f64> {
    let total: f64 = counts.iter().sum();
    if total < 0.5 {
        return None;
    }
    let mut left = fraction * total;
    let mut lower = 0.0;
    for (bound, count) in Durations::BOUNDS_US.iter().zip(counts) {
        let upper = *bound as f64 / 1e3;
        if left <= *count && *count > 0.0 {
            return Some(lower + (upper - lower) * left / count);
        }
        left -= count;
        lower = upper;
    }
    Some(lower)
}
