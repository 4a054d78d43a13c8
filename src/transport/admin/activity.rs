//! A server's activity in the last minutes, for the console: samples of its counters, and the
//! transfers that are in doubt at this server.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::types::{Transfer, TxnId};
use crate::support::metrics::{Counts, Durations};
use crate::transport::admin::failures::Failures;
use crate::transport::admin::status::Status;

/// The time between two samples of the last minute.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);
const RECENT_SAMPLES: usize = 61;
/// The time between two older samples.
const OLD_SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// The time span that the console shows. Samples reach back a little further, because a rate needs
/// two of them.
pub(crate) const WINDOW: Duration = Duration::from_secs(300);
/// The maximum number of transfers in doubt that a server lists.
pub(crate) const LISTED_IN_DOUBT: usize = 200;

/// The counters of one server at one time.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// The time for which the server's process had been running.
    pub uptime: Duration,
    pub counts: Counts,
    /// The latencies of the transfers that the server's gateway has executed for its clients.
    pub transfers: Durations,
    /// The latencies from proposing a slot to applying its decision.
    pub decisions: Durations,
    /// Sent separately from the sample, whose layout is frozen.
    #[serde(skip)]
    pub tally: Tally,
}

/// The counters of one server that only the console shows.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Tally {
    /// This shard's contribution to the committed transactions, in halves. Over all shards, each
    /// transaction adds up to two.
    pub half_commits: u64,
    /// The failures of this server's gateway, and those that programs reported to it.
    pub failures: Failures,
    /// The latencies of syncing the records of one turn.
    pub syncs: Durations,
}

/// A server's answer to
/// [`AdminCommand::Activity`](crate::transport::admin::command::AdminCommand::Activity).
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Activity {
    /// Oldest first. The last sample has the current values.
    pub samples: Vec<Sample>,
    /// Some of the transfers about which the server's shard is in doubt: it has voted YES, and has
    /// not learned their outcome.
    pub in_doubt: Vec<(TxnId, Transfer)>,
    /// Some transactions of named accounts that are in doubt. They are sent separately from the
    /// other fields, and without the account names, which not every user may read.
    #[serde(skip)]
    pub named_in_doubt: Vec<TxnId>,
}

/// The last samples of one server.
#[derive(Default)]
pub(crate) struct Samples {
    ring: VecDeque<Sample>,
}

impl Sample {
    pub fn of(status: &Status, tally: Tally) -> Sample {
        let metrics = &status.metrics;
        let mut transfers = metrics.served.within;
        transfers.add(&metrics.served.across);
        let uptime = status.uptime;
        let decisions = metrics.led_durations;
        Sample { uptime, counts: metrics.counts, transfers, decisions, tally }
    }
}

impl Samples {
    /// Takes a sample if one is due at `uptime`, and thins out the older ones.
    pub(crate) fn observe(&mut self, uptime: Duration, sample: impl FnOnce() -> Sample) {
        let ring = &mut self.ring;
        if ring.back().is_some_and(|last| uptime < last.uptime + SAMPLE_EVERY) {
            return;
        }
        ring.push_back(sample());
        // The newest sample that is no longer recent.
        let old = ring.len().saturating_sub(RECENT_SAMPLES + 1);
        if old > 0 && ring[old].uptime < ring[old - 1].uptime + OLD_SAMPLE_EVERY {
            ring.remove(old);
        }
        while ring.get(2).is_some_and(|third| third.uptime + WINDOW <= uptime) {
            ring.pop_front();
        }
    }

    /// Returns the samples that were taken after `uptime`, or all samples for `None`.
    pub(crate) fn after(&self, uptime: Option<Duration>) -> Vec<Sample> {
        let is_new = |sample: &&Sample| uptime.is_none_or(|uptime| sample.uptime > uptime);
        self.ring.iter().filter(is_new).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::NodeId;

    #[test]
    fn samples_cover_the_last_minutes() {
        let mut samples = Samples::default();
        let mut status = Status::new(NodeId(1));
        for second in 0..1000 {
            status.uptime = Duration::from_secs(second);
            status.metrics.counts.committed = second;
            samples.observe(status.uptime, || Sample::of(&status, Tally::default()));
        }
        let seconds = |after: Option<u64>| -> Vec<u64> {
            let taken = samples.after(after.map(Duration::from_secs));
            taken.iter().map(|sample| sample.counts.committed).collect()
        };
        assert_eq!(seconds(None), (690..939).step_by(5).chain(939..1000).collect::<Vec<_>>());
        assert_eq!(seconds(Some(997)), [998, 999]);
        assert!(seconds(Some(999)).is_empty());
    }
}
