//! Metrics: latency histograms, and the counters that every server keeps about itself.
//!
//! Averages hide slow requests, so latencies are HDR histograms. They can be merged over servers
//! and sets without losing their tails. This module reads no clock: callers measure and pass a
//! [`Duration`].
//!
//! Deliberately absent: rates and units for people, which belong to [`crate::cli::output`],
//! and sharing between threads.

use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::Reason;

/// Latencies in microseconds, to three significant digits. Values outside of 1 µs … 1 h count as
/// the nearest bound.
#[derive(Clone, Default, PartialEq)]
pub struct Latencies {
    /// `None` until the first record. Most servers never lead, and an empty histogram would already
    /// take 16 kB.
    histogram: Option<Histogram<u64>>,
}

/// Percentiles in microseconds, all 0 if nothing was recorded.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
pub struct Summary {
    pub count: u64,
    pub p50: u64,
    pub p95: u64,
    pub p99: u64,
    pub max: u64,
}

/// Numbers of durations in a few fixed ranges, which monitoring systems can add up over servers and
/// time. Unlike [`Latencies`], it is small and cheap to copy, and its sum is exact.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Durations {
    /// One count per range, from the shortest. The last range has no upper bound.
    counts: [u64; Durations::BOUNDS_US.len() + 1],
    sum: Duration,
}

/// Numbers of events on one server, by kind.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Counts {
    /// Committed transactions of this shard that the server applied from its log. Every server of
    /// the cluster counts each of them once, whoever led. Repetitions do not count, nor do
    /// transactions that arrived in a snapshot or were applied before the start.
    pub committed: u64,
    /// Transactions that this shard refused, counted in the same way, in the order of
    /// [`Reason::ALL`].
    aborted: [u64; Reason::ALL.len()],
    /// Transactions that aborted here because another shard refused them.
    aborted_elsewhere: u64,
    pub elections_won: u64,
    pub leadership_losses: u64,
    /// Decided slots at which other servers of the cluster reported another state. A server that
    /// stops for this reason counts one more (P4).
    pub digest_mismatches: u64,
    /// Decided values that damage destroyed and that the server restored from another one (W2).
    pub values_rewritten: u64,
    /// Snapshots from other servers with which this server continued.
    pub snapshots_installed: u64,
}

/// Requests that a server carried out for the clients of its gateway.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Served {
    /// Times from reading a request to knowing its reply, for transfers within a shard, transfers
    /// across shards, and reads. A reply *unknown* counts with the time until then.
    pub within: Durations,
    pub across: Durations,
    pub reads: Durations,
    /// Requests that were refused because too many were in progress.
    pub refused: u64,
    /// Repetitions of transfers that others in progress prevented.
    pub repeated: u64,
    /// Present numbers of connections that have sent a request, and of requests in progress.
    pub connections: u64,
    pub under_way: u64,
}

/// One server's counters since its start.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct ServerMetrics {
    pub counts: Counts,
    /// Frames received from and sent to peers and clients.
    pub messages_in: u64,
    pub messages_out: u64,
    /// Bytes of those frames.
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Messages that were dropped because the peer's buffer was full or this server was
    /// disconnected.
    pub dropped_messages: u64,
    /// All syncs of the disk, including those that prepare and finish segments.
    pub syncs: u64,
    /// Times to make one turn's records durable.
    pub sync_latency: Latencies,
    /// The times of `sync_latency` in fixed ranges.
    pub sync_durations: Durations,
    /// Bytes appended to the write-ahead log.
    pub wal_bytes: u64,
    pub served: Served,
    /// Descriptions of the first few places where the disk was damaged.
    pub damage: Vec<String>,
    /// Number of all damaged places.
    pub damage_found: u64,
    /// Transactions in decided slots that this server had proposed.
    pub led_transactions: u64,
    /// Times from proposing a slot to its decision, once per slot.
    pub led_latency: Latencies,
    /// The times of `led_latency` in fixed ranges.
    pub led_durations: Durations,
    /// Time from the first proposal to the last decision. Only release 0.2.0 shows it.
    pub led_span: Duration,
    /// Time of the first proposal on the server's own clock.
    pub led_first: Option<Duration>,
}

impl Latencies {
    const MAX_US: u64 = 3_600_000_000;
    const SIGNIFICANT_DIGITS: u8 = 3;

    pub fn record(&mut self, latency: Duration) {
        self.record_many(latency, 1);
    }

    /// Records the same latency `count` times.
    pub(crate) fn record_many(&mut self, latency: Duration, count: u64) {
        if count > 0 {
            let us = latency.as_micros().clamp(1, u128::from(Self::MAX_US)) as u64;
            self.histogram_mut().record_n(us, count).expect("a histogram that grows holds any u64");
        }
    }

    /// Returns the latency in microseconds that a share of all records, from 0 to 1, does not
    /// exceed. Returns 0 without records.
    pub fn quantile(&self, share: f64) -> u64 {
        // A histogram returns the upper end of a bucket, which may exceed the longest recorded
        // latency.
        self.histogram.as_ref().map_or(0, |h| h.value_at_quantile(share).min(h.max()).min(Self::MAX_US))
    }

    /// Returns the number of records of at most `us` microseconds.
    pub(crate) fn count_up_to(&self, us: u64) -> u64 {
        self.histogram.as_ref().map_or(0, |h| h.count_between(0, us))
    }

    /// Adds the records of `other`.
    pub fn merge(&mut self, other: &Latencies) {
        if let Some(theirs) = &other.histogram {
            self.histogram_mut().add(theirs).expect("a histogram that grows holds any other");
        }
    }

    pub fn summary(&self) -> Summary {
        let Some(histogram) = &self.histogram else { return Summary::default() };
        Summary {
            count: histogram.len(),
            p50: self.quantile(0.50),
            p95: self.quantile(0.95),
            p99: self.quantile(0.99),
            max: histogram.max().min(Self::MAX_US),
        }
    }

    fn histogram_mut(&mut self) -> &mut Histogram<u64> {
        self.histogram.get_or_insert_with(|| {
            Histogram::new(Self::SIGNIFICANT_DIGITS).expect("three digits are accepted")
        })
    }
}

// Serialized as pairs of a value and its number of records.
impl Serialize for Latencies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let recorded = self.histogram.iter().flat_map(|h| h.iter_recorded());
        let pairs = recorded.map(|v| (v.value_iterated_to(), v.count_at_value()));
        pairs.collect::<Vec<(u64, u64)>>().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Latencies {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Latencies, D::Error> {
        let mut latencies = Latencies::default();
        for (value, count) in Vec::<(u64, u64)>::deserialize(deserializer)? {
            latencies.record_many(Duration::from_micros(value), count);
        }
        Ok(latencies)
    }
}

impl fmt::Debug for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.summary().fmt(f)
    }
}

impl Durations {
    /// Upper bounds of all ranges but the last, in microseconds.
    pub(crate) const BOUNDS_US: [u64; 16] = [
        100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 5_000_000, 10_000_000,
    ];

    pub fn record(&mut self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let range = Self::BOUNDS_US.iter().filter(|bound| **bound * 1000 < nanos).count();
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
        self.counts.iter_mut().zip(other.counts).for_each(|(mine, theirs)| *mine += theirs);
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

impl Counts {
    /// Counts an aborted transaction. The reason is `None` if another shard refused it.
    pub(crate) fn abort(&mut self, why: Option<Reason>) {
        match why {
            Some(reason) => self.aborted[reason as usize - 1] += 1,
            None => self.aborted_elsewhere += 1,
        }
    }

    /// Returns the number of aborted transactions for each reason.
    pub(crate) fn aborted(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let mine = Reason::ALL.iter().map(|reason| reason.name()).zip(self.aborted);
        mine.chain([("other-shard", self.aborted_elsewhere)])
    }
}

impl ServerMetrics {
    const MAX_DAMAGE_REPORTS: usize = 16;

    /// Records damage that was found on the disk (W2).
    pub fn record_damage(&mut self, what: &str) {
        self.damage_found += 1;
        if self.damage.len() < Self::MAX_DAMAGE_REPORTS {
            self.damage.push(what.to_string());
        }
    }

    /// Records how long it took to make one turn's records durable.
    pub fn record_sync(&mut self, took: Duration) {
        self.sync_latency.record(took);
        self.sync_durations.record(took);
    }

    /// Records the decision of a slot that this server proposed. `decided` is a time of the
    /// server's own clock.
    pub fn record_led(&mut self, transactions: u64, decided: Duration, latency: Duration) {
        let first = *self.led_first.get_or_insert(decided.saturating_sub(latency));
        self.led_transactions += transactions;
        self.led_latency.record(latency);
        self.led_durations.record(latency);
        self.led_span = self.led_span.max(decided.saturating_sub(first));
    }
}

/// Returns a rate, or 0 for an empty time span.
pub(crate) fn per_second(count: u64, span: Duration) -> f64 {
    if span.is_zero() { 0.0 } else { count as f64 / span.as_secs_f64() }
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

    #[test]
    fn counts_add_up_by_reason() {
        let mut all = Counts::default();
        Reason::ALL.into_iter().for_each(|reason| all.abort(Some(reason)));
        all.abort(Some(Reason::InsufficientBalance));
        all.abort(None);
        let aborted: Vec<(&str, u64)> = all.aborted().collect();
        assert_eq!(aborted.len(), Reason::ALL.len() + 1);
        assert_eq!(
            aborted[6..],
            [("insufficient-balance", 2), ("id-reused", 1), ("no-session", 1), ("other-shard", 1)]
        );
        assert!(aborted[..6].iter().all(|(_, count)| *count == 1));
    }

    #[test]
    fn damage_counts_beyond_what_is_named() {
        let mut metrics = ServerMetrics::default();
        (0..20).for_each(|n| metrics.record_damage(&n.to_string()));
        assert_eq!((metrics.damage_found, metrics.damage.len()), (20, 16));
    }
}
