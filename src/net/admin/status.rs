//! The status that a server publishes once per turn, under a lock that no thread holds across a
//! system call.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::codec::WireFeature;
use crate::base::metrics::{Latencies, ServerMetrics};
use crate::base::types::{Ballot, NodeId, Slot, named_enum};
use crate::gateway::failure::ErrorCounts;
use crate::net::admin::findings::Finding;
use crate::net::admin::growth::GrowthStatus;
use crate::shard::Shard;

/// A server at the end of its last turn.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Status {
    pub server: NodeId,
    /// How long the process had been running, by its own clock. Zero before the first turn.
    pub uptime: Duration,
    pub role: Role,
    /// The known leader, possibly this server.
    pub leader: Option<NodeId>,
    /// The uptime until which the cluster counts as led if nothing more is heard; see
    /// [`Replica::led_until`](crate::paxos::Replica::led_until). Zero if the cluster is
    /// not known to be led.
    pub led_until: Duration,
    /// Servers that a new bank waits for before it begins (W3).
    pub awaited: Vec<NodeId>,
    /// An operator disconnected this server.
    pub failed: bool,
    /// Damage destroyed some of its votes, and the remaining votes do not all count until the
    /// server is repaired (W2).
    pub repairing: bool,
    /// Other servers report a different state. Clients see nothing of this one until a majority
    /// confirms it (P4).
    pub disputed: bool,
    pub ballot: Ballot,
    pub decided: Slot,
    pub applied: Slot,
    /// Slots that leaders have reported as decided and that this server has not applied.
    pub lag: u64,
    /// The digest of the bank at `applied`, equal on all servers of the cluster (P4).
    pub digest: u64,
    /// The level of the rules by which the shard applies its log; see
    /// [`crate::base::config::rules`].
    pub level: u32,
    /// Free bytes for the log, if the disk is full.
    pub room: Option<u64>,
    /// The size of the log's segments on disk.
    pub log_bytes: u64,
    /// Transactions with an undecided YES vote.
    pub in_doubt: u64,
    /// For how long the oldest of them has been undecided at least. Only the server itself shows
    /// the skipped fields, because other releases send no such numbers.
    #[serde(skip)]
    pub in_doubt_for: Duration,
    /// Keys of transactions and reservations that the shard remembers, and their limit.
    #[serde(skip)]
    pub keys: u64,
    #[serde(skip)]
    pub key_limit: u64,
    #[serde(skip)]
    pub error_replies: ErrorCounts,
    /// When the last backup over the network began, in seconds since 1970, or 0.
    #[serde(skip)]
    pub last_backup: u64,
    #[serde(skip)]
    pub volumes: VolumeStatus,
    /// Accounts in the whole bank, and in this shard. Others have to ask for them, too.
    #[serde(skip)]
    pub accounts: u64,
    #[serde(skip)]
    pub own_accounts: u64,
    /// Requests that wait for a slot, and the size of their blocks.
    pub queued: u64,
    pub queued_bytes: u64,
    /// Slots that this leader has proposed and that are not decided.
    pub in_flight: u64,
    /// Elections that this server won, oldest first.
    pub elections: Vec<Won>,
    pub metrics: ServerMetrics,
    /// The server is stopping, as soon as its clients and its cluster allow.
    pub leaving: bool,
    /// Why the server stopped for good, if it did.
    pub stopped: Option<String>,
    /// They travel beside the status, whose layout earlier releases have fixed.
    #[serde(skip)]
    pub findings: Vec<Finding>,
    /// It travels beside the status, too. Servers of release 0.2.0 have none.
    #[serde(skip)]
    pub ledger: Option<LedgerStatus>,
    /// It travels beside the status, too. Servers up to release 0.3.0 have none.
    #[serde(skip)]
    pub growth: Option<GrowthStatus>,
    /// The newest wire version of the server, if the status came over the wire.
    #[serde(skip)]
    pub wire_version: Option<u32>,
}

/// The named accounts of a server's shard, and the clocks that date their transactions.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LedgerStatus {
    /// Closed accounts count, and `world` does not.
    pub accounts: u64,
    /// The recent keys of these accounts. Older ones are only in the index.
    pub keys: u64,
    pub reservations: u64,
    pub clocks: ClockDifferences,
    pub journal: JournalStatus,
}

/// A server's copy of its shard's journal, in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JournalStatus {
    pub length: u64,
    /// The newest events, which are only in memory and in the log.
    pub unwritten: u64,
    /// The end that the index does not cover. It includes the file that is being written.
    pub unindexed: u64,
    /// The parts that are missing or damaged.
    pub lacking: u64,
}

impl JournalStatus {
    pub(crate) fn of(shard: &Shard) -> JournalStatus {
        let length = shard.bank().ledger().head().position;
        let progress = shard.journal_progress();
        // Until the files are compared with the state, their progress says nothing.
        let in_memory = shard.unwritten_events().next().map_or(length, |piece| piece.start.position);
        let unwritten = length.saturating_sub(progress.written.max(in_memory));
        let unindexed = length.saturating_sub(progress.indexed);
        JournalStatus { length, unwritten, unindexed, lacking: progress.lacking }
    }
}

/// A server's volumes. The rates are the bytes by which their free space falls in a second.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct VolumeStatus {
    pub fill_rate: u64,
    pub cold: Option<ColdStatus>,
}

/// The directory for the old files of a server's journal.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ColdStatus {
    pub journal_bytes: u64,
    /// The available and the total bytes, while the volume is there.
    pub space: Option<(u64, u64)>,
    pub fill_rate: u64,
}

/// How far wall clocks are apart (L4). `None` means that the server knows no such other clock.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockDifferences {
    /// Between the two clocks of the server's cluster that differ most.
    pub within_cluster: Option<Duration>,
    /// Between the median clock of its cluster and the one of another cluster that differs most.
    pub between_clusters: Option<Duration>,
}

/// An election that the server won.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Won {
    pub ballot: Ballot,
    /// Microseconds since the start of the server's process.
    pub at_us: u64,
    /// Open slots that phase 1 found, which the new leader proposed again.
    pub reproposed: u64,
}

impl Status {
    /// Whether the server has a feature. It closes the connection at a command that it lacks.
    pub(crate) fn speaks(&self, feature: WireFeature) -> bool {
        self.wire_version.is_none_or(|newest| feature.is_in(newest))
    }

    /// Whether the server speaks only the oldest version, that of release 0.2.0.
    pub(crate) fn is_of_older_release(&self) -> bool {
        !self.speaks(WireFeature::Findings)
    }

    pub fn new(server: NodeId) -> Status {
        Status { server, ..Status::default() }
    }

    /// A copy without the long parts, so that frequent readers hold the lock only briefly. It lacks
    /// the elections, and has only [`Durations`](crate::base::metrics::Durations) instead of full
    /// latencies.
    pub(crate) fn brief(&self) -> Status {
        let metrics = ServerMetrics {
            sync_latency: Latencies::default(),
            led_latency: Latencies::default(),
            damage: self.metrics.damage.clone(),
            ..self.metrics
        };
        let awaited = self.awaited.clone();
        let stopped = self.stopped.clone();
        Status {
            elections: Vec::new(),
            metrics,
            awaited,
            stopped,
            findings: self.findings.clone(),
            growth: self.growth.clone(),
            ..*self
        }
    }
}

/// Explains what a new bank waits for.
pub(crate) fn awaits(silent: &[NodeId]) -> String {
    let names: Vec<String> = silent.iter().map(NodeId::to_string).collect();
    let are = if names.len() == 1 { "is" } else { "are" };
    format!("a new bank begins when all servers of its cluster answer; {} {are} silent", names.join(", "))
}

/// Explains which damaged slots stop the cluster.
pub(crate) fn lost(slots: &[(Slot, Slot)], decided: bool) -> String {
    let run =
        |(from, to): &(Slot, Slot)| if from == to { from.to_string() } else { format!("{from} to {to}") };
    let named = match &slots.iter().map(run).collect::<Vec<_>>()[..] {
        [one] if slots[0].0 == slots[0].1 => format!("slot {one}"),
        all => format!("slots {}", all.join(", ")),
    };
    match decided {
        true => format!(
            "{named}: decided, and no server that answers has the values whole: the cluster stops here until one does; \
             start all of its servers, from copies of their directories if need be"
        ),
        false => format!(
            "{named}: too few servers know what was voted: the cluster stops here until more of them answer"
        ),
    }
}

named_enum! {
    /// The role of a server in its cluster, by its own account.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
    pub enum Role {
        /// No leader is known, but a majority answers.
        #[default]
        Searching => "searching",
        Follower => "follower",
        Leader => "leader",
        /// No majority answered for an election time-out.
        NoQuorum => "no quorum",
        /// The server has a new disk, and does not vote until the others readmit it.
        Learner => "learner",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_lost_is_named() {
        let run = |from, to| (Slot(from), Slot(to));
        assert!(lost(&[run(5, 5)], true).starts_with("slot 5: decided"));
        assert!(lost(&[run(5, 5), run(7, 9)], true).starts_with("slots 5, 7 to 9: decided"));
        assert!(lost(&[run(7, 9)], true).starts_with("slots 7 to 9: decided"));
        assert!(lost(&[run(4, 4)], false).starts_with("slot 4: too few servers"));
    }
}
