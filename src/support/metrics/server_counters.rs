//! The counters that every server keeps about itself.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::types::Reason;
use crate::support::metrics::{Durations, Latencies};

/// Numbers of events on one server, by kind.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Counts {
    /// Committed transactions of this shard that the server applied from its log. Every server of
    /// the cluster counts each of them once, whichever server led. Retries are not counted, nor are
    /// transactions that arrived in a snapshot or were applied before the start.
    pub committed: u64,
    /// Transactions that this shard refused, counted in the same way, in the order of
    /// [`Reason::ALL`].
    aborted: [u64; Reason::ALL.len()],
    /// Transactions that aborted here because another shard refused them.
    aborted_elsewhere: u64,
    pub elections_won: u64,
    pub leadership_losses: u64,
    /// Decided slots at which other servers of the cluster reported a different digest. A server
    /// that stops for this reason adds one more (P4).
    pub digest_mismatches: u64,
    /// Decided values that damage destroyed and that the server restored from another one (W2).
    pub values_rewritten: u64,
    /// Snapshots that this server received from another server and installed.
    pub snapshots_installed: u64,
}

/// Requests that a server carried out for the clients of its gateway.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Served {
    /// The latencies of transfers within a shard, from reading a request to knowing its reply. A
    /// request whose outcome is unknown is recorded when that reply is sent.
    pub within: Durations,
    /// The latencies of transfers across shards, measured like `within`.
    pub across: Durations,
    /// The latencies of reads, measured like `within`.
    pub reads: Durations,
    /// Requests that were refused because too many were in progress.
    pub refused: u64,
    /// Retries of transfers after a conflict with other transfers in progress.
    pub repeated: u64,
    /// The current number of connections that have sent a request.
    pub connections: u64,
    /// The current number of requests in progress.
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
    /// Times to make one turn's records durable, from the server's first transaction on.
    pub sync_latency: Latencies,
    /// The times of all such syncs in fixed ranges.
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
    /// Times from proposing a slot to its decision, once per slot from the server's first
    /// transaction on.
    pub led_latency: Latencies,
    /// The times of all such slots in fixed ranges.
    pub led_durations: Durations,
    /// Time from the first proposal to the last decision. It is part of a frozen layout.
    pub led_span: Duration,
    /// Time of the first proposal on the server's own clock.
    pub led_first: Option<Duration>,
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

    /// Adds the commits, proposals, syncs and traffic of `other`, with their latencies.
    pub(crate) fn add_work(&mut self, other: &ServerMetrics) {
        self.counts.committed += other.counts.committed;
        self.messages_in += other.messages_in;
        self.messages_out += other.messages_out;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.dropped_messages += other.dropped_messages;
        self.syncs += other.syncs;
        self.sync_latency.merge(&other.sync_latency);
        self.wal_bytes += other.wal_bytes;
        self.led_transactions += other.led_transactions;
        self.led_latency.merge(&other.led_latency);
    }

    /// Records how long it took to make one turn's records durable.
    pub fn record_sync(&mut self, took: Duration) {
        self.sync_latency.record(took);
        self.sync_durations.record(took);
    }

    /// Records the decision of a slot that this server proposed. `decided` is the time of the
    /// decision on the server's own clock.
    pub fn record_led(&mut self, transactions: u64, decided: Duration, latency: Duration) {
        let first = *self.led_first.get_or_insert(decided.saturating_sub(latency));
        self.led_transactions += transactions;
        self.led_latency.record(latency);
        self.led_durations.record(latency);
        self.led_span = self.led_span.max(decided.saturating_sub(first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_add_up_by_reason() {
        let mut all = Counts::default();
        for reason in Reason::ALL {
            all.abort(Some(reason));
        }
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
        for n in 0..20 {
            metrics.record_damage(&n.to_string());
        }
        assert_eq!((metrics.damage_found, metrics.damage.len()), (20, 16));
    }
}
