//! HDR histograms of latencies.
//!
//! An average alone hides slow requests. Histograms can be merged over servers and sets without
//! losing their tails.

use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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

    /// Returns the quantile `share`, from 0 to 1, in microseconds. Returns 0 without records.
    pub fn quantile(&self, share: f64) -> u64 {
        // A histogram returns the upper end of a bucket, which may exceed the longest recorded
        // latency.
        self.histogram.as_ref().map_or(0, |h| h.value_at_quantile(share).min(h.max()).min(Self::MAX_US))
    }

    /// Returns the average in microseconds, to three significant digits. Returns 0 without records.
    pub fn mean(&self) -> u64 {
        self.histogram.as_ref().map_or(0, |h| (h.mean().round() as u64).min(Self::MAX_US))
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

/// Serialized as pairs of a value and its number of records.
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
