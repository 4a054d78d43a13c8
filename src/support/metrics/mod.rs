//! Metrics: latency histograms, quantiles, and the counters that every server keeps about itself.
//!
//! This module reads no clock: callers measure and pass a [`Duration`].
//!
//! Formatting for people belongs to [`crate::cli::output`]. No type here is shared between threads.

mod duration_buckets;
mod latency_histogram;
mod quantiles;
mod server_counters;

use std::time::Duration;

pub use duration_buckets::Durations;
pub use latency_histogram::{Latencies, Summary};
pub use quantiles::{median, quantile};
pub use server_counters::{Counts, Served, ServerMetrics};

/// Returns a rate, or 0 for an empty time span.
pub(crate) fn per_second(count: u64, span: Duration) -> f64 {
    if span.is_zero() { 0.0 } else { count as f64 / span.as_secs_f64() }
}
