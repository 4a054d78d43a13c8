//! The status that a server publishes once per turn of its event loop, behind a mutex that no
//! thread holds across a system call.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::base::codec::VERSION;
use crate::base::config::Lineups;
use crate::base::types::{Ballot, NodeId, Slot, named_enum};
use crate::calls::failure::ErrorCounts;
use crate::shard::Shard;
use crate::support::metrics::{Latencies, ServerMetrics};
use crate::transport::admin::findings::Finding;
use crate::transport::admin::growth::GrowthStatus;

/// The state of a server at the end of its last turn.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Status {
    pub server: NodeId,
    /// The time for which the process had been running, by its own clock. Zero before the first
    /// turn.
    pub uptime: Duration,
    pub role: ServerRole,
    /// The known leader, possibly this server.
    pub leader: Option<NodeId>,
    /// The uptime until which the cluster is assumed to have a leader if no further message
    /// arrives; see [`Replica::led_until`](crate::paxos::Replica::led_until). Zero if it is not
    /// known to have one.
    pub led_until: Duration,
    /// Servers that a new bank waits for before it begins (W3).
    pub awaited: Vec<NodeId>,
    /// Whether an operator has disconnected this server.
    pub failed: bool,
    /// Whether damage has destroyed some of the server's votes. Its remaining votes are not all
    /// valid until it is repaired (W2).
    pub repairing: bool,
    /// Whether other servers report a different state. Clients see nothing of this server's state
    /// until a majority confirms it (P4).
    pub disputed: bool,
    pub ballot: Ballot,
    pub decided: Slot,
    pub applied: Slot,
    /// The number of slots that leaders have reported as decided and that this server has not
    /// applied.
    pub lag: u64,
    /// The digest of the shard's state at `applied`. It must be equal on all servers of the cluster
    /// that have applied the same slot (P4).
    pub digest: u64,
    /// The level of the rules by which the shard applies its log; see
    /// [`crate::base::config::rules`].
    pub level: u32,
    /// `Some` while the disk is considered full, with the bytes that are still free for the log.
    pub room: Option<u64>,
    /// The size of the log's segments on disk.
    pub log_bytes: u64,
    /// The number of transactions on which the shard has voted YES, and whose outcome it has not
    /// learned.
    pub in_doubt: u64,
    /// A lower bound on the time for which the oldest transaction has been in doubt. This field and
    /// the following ones with `serde(skip)` are not part of a status on the wire, whose layout is
    /// frozen.
    #[serde(skip)]
    pub in_doubt_for: Duration,
    /// The number of idempotency keys of transactions and reservations that the shard stores.
    /// `key_limit` is the maximum.
    #[serde(skip)]
    pub keys: u64,
    #[serde(skip)]
    pub key_limit: u64,
    #[serde(skip)]
    pub error_replies: ErrorCounts,
    /// The time at which the last backup over the network began, in seconds since 1970, or 0.
    #[serde(skip)]
    pub last_backup: u64,
    /// The time up to which a followed backup is complete, in seconds since 1970. It is 0 if no
    /// follower has reported, or [`Status::NOTHING_FOLLOWED`]. Sent separately from the status.
    #[serde(skip)]
    pub followed_backup: u64,
    #[serde(skip)]
    pub volumes: VolumeStatus,
    /// The number of accounts in the whole bank. `own_accounts` is the number in this shard. Other
    /// programs have to request them separately.
    #[serde(skip)]
    pub accounts: u64,
    #[serde(skip)]
    pub own_accounts: u64,
    /// The number of requests that wait for a slot. `queued_bytes` is the size of their blocks.
    pub queued: u64,
    pub queued_bytes: u64,
    /// The number of slots that this leader has proposed and that are not decided.
    pub in_flight: u64,
    /// Elections that this server won, oldest first.
    pub elections: Vec<Won>,
    pub metrics: ServerMetrics,
    /// Whether the server is shutting down, as soon as its clients and its cluster allow.
    pub leaving: bool,
    /// The reason why the server stopped permanently, if it did.
    pub stopped: Option<String>,
    /// Sent separately from the status, whose layout is frozen.
    #[serde(skip)]
    pub findings: Vec<Finding>,
    /// Sent separately from the status.
    #[serde(skip)]
    pub ledger: Option<LedgerStatus>,
    /// Sent separately from the status.
    #[serde(skip)]
    pub growth: Option<GrowthStatus>,
    /// Sent separately from the status.
    #[serde(skip)]
    pub pace: Option<Pace>,
    /// The newest wire version of the server, if the status came over the wire.
    #[serde(skip)]
    pub wire_version: Option<u32>,
    #[serde(skip)]
    pub lineup: LineupStatus,
}

/// The lineups that a server knows, and its progress in the current change.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LineupStatus {
    /// The latest decided lineups that the server has heard of, in any cluster.
    pub known: Lineups,
    /// Whether it has the state and the whole journal (M4).
    pub has_whole_copy: bool,
    /// The received and the total bytes of the snapshot that is arriving, if any.
    pub snapshot: Option<(u64, u64)>,
}

named_enum! {
    /// The place of a server in its cluster. Only members count towards majorities (M1).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum Seat {
        Member => "member",
        Joining => "joining",
        Leaving => "leaving",
    }
}

impl Status {
    pub(crate) fn seat(&self) -> Seat {
        let mut lineups = self.lineup.known.iter().map(|(_, lineup)| lineup);
        match lineups.find(|lineup| lineup.has_had(self.server)) {
            Some(lineup) if lineup.joining.contains(&self.server) => Seat::Joining,
            Some(lineup) if !lineup.members.contains(&self.server) => Seat::Leaving,
            _ => Seat::Member,
        }
    }

    /// How much of its shard this server has copied. The state and the journal count half each.
    pub(crate) fn copied_percent(&self) -> u64 {
        if self.lineup.has_whole_copy {
            return 100;
        }

        let half = |part: u64, whole: u64| (50 * part).checked_div(whole);
        let journal = self.ledger.map(|ledger| ledger.journal).unwrap_or_default();
        let percent = match self.lineup.snapshot {
            Some((received, total)) => half(received, total).unwrap_or(0),
            None if self.applied == Slot::ZERO => 0,
            None => {
                let of_journal = half(journal.length.saturating_sub(journal.lacking), journal.length);
                half(self.applied.0, self.applied.0 + self.lag).unwrap_or(0) + of_journal.unwrap_or(50)
            }
        };
        percent.min(99)
    }

    /// A measure of this server's copy that changes while it receives anything.
    pub(crate) fn copied_bytes(&self) -> u64 {
        let journal = self.ledger.map(|ledger| ledger.journal).unwrap_or_default();
        self.lineup.snapshot.map_or(0, |(received, _)| received)
            + journal.length.saturating_sub(journal.lacking)
            + self.log_bytes
    }
}

impl LineupStatus {
    pub(crate) fn of(shard: &Shard) -> LineupStatus {
        let known = shard.roster().lineups().clone();
        if known.is_empty() {
            return LineupStatus::default();
        }
        LineupStatus { known, has_whole_copy: shard.has_whole_copy(), snapshot: shard.snapshot_progress() }
    }
}

/// How quick a server, its cluster and its links are (P6).
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pace {
    pub last_sync: Duration,
    /// The election timeout with which the server waits for its own cluster.
    pub election_timeout: Duration,
    /// The slow server, possibly this one, for which timeouts are longer than configured.
    pub stretched_by: Option<NodeId>,
    /// The round trip to each peer that has recently answered.
    pub round_trips: Vec<(NodeId, Duration)>,
    /// The time for which each peer may be silent while it runs, by its own report.
    pub stalls: Vec<(NodeId, Duration)>,
}

/// The named accounts of a server's shard, and the clocks that date their transactions.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LedgerStatus {
    /// The number of accounts, including closed ones and excluding `world`.
    pub accounts: u64,
    /// The number of recent idempotency keys of these accounts. Older ones are only in the index.
    pub keys: u64,
    pub reservations: u64,
    pub clocks: ClockDifferences,
    pub journal: JournalStatus,
}

/// The sizes of a server's copy of its shard's journal, in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JournalStatus {
    pub length: u64,
    /// The newest events, which are only in memory and in the log.
    pub unwritten: u64,
    /// The newest part, which the index does not cover yet. It includes the file that is being
    /// written.
    pub unindexed: u64,
    /// The parts that are missing or damaged.
    pub lacking: u64,
}

impl JournalStatus {
    pub(crate) fn of(shard: &Shard) -> JournalStatus {
        let length = shard.bank().ledger().head().position;
        let progress = shard.journal_progress();
        // Until the files are compared with the state, `progress.written` is meaningless.
        let in_memory = shard.unwritten_events().next().map_or(length, |piece| piece.start.position);
        let unwritten = length.saturating_sub(progress.written.max(in_memory));
        let unindexed = length.saturating_sub(progress.indexed);
        JournalStatus { length, unwritten, unindexed, lacking: progress.missing_bytes }
    }
}

/// A server's volumes. Each `fill_rate` is the decrease of free space in bytes per second.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct VolumeStatus {
    pub fill_rate: u64,
    pub cold: Option<ColdStatus>,
}

/// The directory for the old files of a server's journal.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ColdStatus {
    pub journal_bytes: u64,
    /// The available and the total bytes, while the volume is present.
    pub space: Option<(u64, u64)>,
    pub fill_rate: u64,
}

/// The differences between wall clocks (L4). A field is `None` if the server knows no other clock
/// to compare.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockDifferences {
    /// Between the two clocks of the server's cluster that differ most.
    pub within_cluster: Option<Duration>,
    /// Between the median clock of the server's cluster and that of the other cluster which differs
    /// most.
    pub between_clusters: Option<Duration>,
}

/// An election that the server won.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Won {
    pub ballot: Ballot,
    /// The time of the win, in microseconds since the start of the server's process.
    pub at_us: u64,
    /// The number of undecided slots that phase 1 found, and that the new leader proposed again.
    pub reproposed: u64,
}

impl Status {
    /// The time of a followed backup that cannot be restored, or whose age is unknown. It is old
    /// enough for every alert.
    pub const NOTHING_FOLLOWED: u64 = 1;

    /// The server's release, as far as its newest wire version shows it.
    pub(crate) fn release(&self) -> &'static str {
        match self.wire_version {
            None | Some(VERSION) => env!("CARGO_PKG_VERSION"),
            Some(..VERSION) => "0.9.0",
            Some(_) => concat!("later than ", env!("CARGO_PKG_VERSION")),
        }
    }

    /// Whether the server speaks only wire version 19, the oldest that the handshake admits.
    pub(crate) fn runs_the_last_release(&self) -> bool {
        self.wire_version.is_some_and(|newest| newest < VERSION)
    }

    /// The time since the moment up to which a followed backup is complete, by this machine's
    /// clock, if the server knows of one.
    pub(crate) fn followed_backup_age(&self) -> Option<Duration> {
        let complete = UNIX_EPOCH.checked_add(Duration::from_secs(self.followed_backup))?;
        (self.followed_backup > 0).then(|| complete.elapsed().unwrap_or_default())
    }

    pub fn new(server: NodeId) -> Status {
        Status { server, ..Status::default() }
    }

    /// Returns a copy without the large parts, so that frequent readers hold the lock only briefly.
    /// It has no elections, and only [`Durations`](crate::support::metrics::Durations) instead of
    /// full latencies.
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
            lineup: self.lineup.clone(),
            growth: self.growth.clone(),
            pace: self.pace.clone(),
            ..*self
        }
    }
}

/// Returns the message that a new bank waits for the `silent` servers.
pub(crate) fn awaited_servers_message(silent: &[NodeId]) -> String {
    let names: Vec<String> = silent.iter().map(NodeId::to_string).collect();
    let are = if names.len() == 1 { "is" } else { "are" };
    format!("a new bank needs all of its servers; {} {are} silent", names.join(", "))
}

/// Returns the message that damaged slots stop the cluster. `slots` are inclusive ranges, and
/// `decided` says whether they are known to be decided.
pub(crate) fn lost_slots_message(slots: &[(Slot, Slot)], decided: bool) -> String {
    let range =
        |(from, to): &(Slot, Slot)| if from == to { from.to_string() } else { format!("{from} to {to}") };
    let slot_list = match &slots.iter().map(range).collect::<Vec<_>>()[..] {
        [one] if slots[0].0 == slots[0].1 => format!("slot {one}"),
        all => format!("slots {}", all.join(", ")),
    };
    match decided {
        true => format!(
            "{slot_list}: decided, and no server that answers has the values intact: the cluster stops here until one does; \
             start all of its servers, from copies of their directories if need be"
        ),
        false => format!(
            "{slot_list}: too few servers know what was voted, because damage has destroyed votes: the \
             cluster stops here until more of them answer"
        ),
    }
}

named_enum! {
    /// The role of a server in its cluster, as the server itself sees it.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
    pub enum ServerRole {
        /// No leader is known, but a majority answers.
        #[default]
        Searching => "searching",
        Follower => "follower",
        Leader => "leader",
        /// No majority has answered for an election timeout.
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
        let range = |from, to| (Slot(from), Slot(to));
        assert!(lost_slots_message(&[range(5, 5)], true).starts_with("slot 5: decided"));
        assert!(
            lost_slots_message(&[range(5, 5), range(7, 9)], true).starts_with("slots 5, 7 to 9: decided")
        );
        assert!(lost_slots_message(&[range(7, 9)], true).starts_with("slots 7 to 9: decided"));
        assert!(lost_slots_message(&[range(4, 4)], false).starts_with("slot 4: too few servers"));
    }
}
