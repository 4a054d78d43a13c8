//! Small histograms with fixed buckets, for Prometheus and the console.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A histogram with a few fixed ranges, which monitoring systems can add up over servers and time.
/// Unlike [`Latencies`], it is small and cheap to copy, and its sum is exact.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Durations {
    /// One count per range, from the shortest. The last range has no upper bound.
    counts: [u64; Durations::BOUNDS_US.len() + 1],
    sum: Duration,
}

impl Durations {
    /// Upper bounds of all ranges but the last, in microseconds.
    pub(crate) const BOUNDS_US: [u64; 16] = [
        100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 5_000_000, 10_000_000,
    ];

    pub fn record(&mut self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let range = Self::BOUNDS_US.partition_point(|bound| bound * 1000 < nanos);
        self.counts[range] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The number of durations in each range, including the last one.
    pub fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Adds the records of `other`.
    pub fn add(&mut self, other: &Durations) {
        for (mine, theirs) in self.counts.iter_mut().zip(other.counts) {
            *mine += theirs;
        }
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// Returns the sum of all durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// Returns each range's upper bound and its number of durations. Durations beyond the last
    /// bound are missing here.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        Self::BOUNDS_US.iter().map(|bound| Duration::from_micros(*bound)).zip(self.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_lies_in_the_first_range_that_holds_it() {
        let mut durations = Durations::default();
        let us = Duration::from_micros;
        for one in
            [us(0), us(100), Duration::from_nanos(100_001), us(250), us(251), us(10_000_000), us(10_000_001)]
        {
            durations.record(one);
        }
        let some: Vec<(Duration, u64)> = durations.ranges().filter(|(_, count)| *count > 0).collect();
        assert_eq!(some, [(us(100), 2), (us(250), 2), (us(500), 1), (us(10_000_000), 1)]);
        assert_eq!(durations.count(), 7, "one is longer than all bounds");
        assert_eq!(durations.sum(), Duration::from_nanos(20_000_702_001));
        assert!(Durations::BOUNDS_US.is_sorted());
    }
}
