//! Timeouts of the protocol.

use std::cmp::Reverse;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::types::ShardId;

/// Timeouts of the protocol. They decide how fast failures are noticed, but never whether money is
/// safe, so servers and clients may have different ones.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timeouts {
    /// Interval between the heartbeats of an idle leader.
    pub heartbeat_interval_ms: u64,
    /// Time without a message from the leader after which a follower starts an election. Each
    /// server adds a random delay of up to the same length.
    pub election_timeout_ms: u64,
    /// Time that a cross-shard transaction may stay in doubt before its participants finish it
    /// (T4).
    pub in_doubt_timeout_ms: u64,
    /// Time that a read waits for an in-doubt lock or for a confirmed leader (T6).
    pub read_timeout_ms: u64,
    /// Time without an answer after which a client considers a server unreachable.
    pub unreachable_timeout_ms: u64,
    /// Time without use after which the shard that issued a session lets it expire (T7). 0 means
    /// never.
    pub session_idle_timeout_ms: u64,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            heartbeat_interval_ms: 50,
            election_timeout_ms: 300,
            in_doubt_timeout_ms: 1000,
            read_timeout_ms: 5000,
            unreachable_timeout_ms: 1500,
            session_idle_timeout_ms: 600_000,
        }
    }
}

impl Timeouts {
    /// The largest `session_idle_timeout_ms`, a thousand days.
    pub(crate) const MAX_SESSION_IDLE_MS: u64 = 86_400_000_000;

    /// A server or a cluster is *much* slower than another if it stalls this many times as long.
    pub(crate) const MUCH_SLOWER: u32 = 4;

    /// The slowest sync for which servers stretch their timeouts (P6).
    pub(crate) const MAX_SYNC: Duration = Duration::from_secs(2);

    /// Lengthens the timeouts that are too short for servers that may be silent for `stall` (P6).
    pub(crate) fn stretched(&self, stall: Duration) -> Timeouts {
        let stall_ms = stall.as_millis() as u64;
        Timeouts {
            // The candidate promises, and a peer ends its current turn and promises too.
            election_timeout_ms: self.election_timeout_ms.max(3 * stall_ms),
            // Another shard decides its vote, and this one decides the outcome.
            in_doubt_timeout_ms: self.in_doubt_timeout_ms.max(4 * stall_ms),
            // A read outlasts the recovery of a transaction in doubt.
            read_timeout_ms: self.read_timeout_ms.max(12 * stall_ms),
            unreachable_timeout_ms: self.unreachable_timeout_ms.max(4 * stall_ms),
            ..*self
        }
    }

    pub(crate) fn is_stretched_by(&self, stall: Duration) -> bool {
        self.stretched(stall) != *self
    }

    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_interval_ms)
    }

    pub fn election(&self) -> Duration {
        Duration::from_millis(self.election_timeout_ms)
    }

    pub fn in_doubt(&self) -> Duration {
        Duration::from_millis(self.in_doubt_timeout_ms)
    }

    pub fn read(&self) -> Duration {
        Duration::from_millis(self.read_timeout_ms)
    }

    pub fn unreachable(&self) -> Duration {
        Duration::from_millis(self.unreachable_timeout_ms)
    }

    /// The time within which a gateway answers every request that it has admitted (Q2): 30 seconds
    /// by default.
    pub(crate) fn answer(&self) -> Duration {
        3 * self.read() + 10 * self.unreachable()
    }

    /// The time without a completed request after which a gateway counts as stalled (Q2).
    pub(crate) fn gateway_stall(&self) -> Duration {
        self.answer() / 2
    }

    /// The wait after which another cluster counts as late (Q14). It ends well before a stall,
    /// however long the election timeout is.
    pub(crate) fn lateness(&self) -> Duration {
        self.election().min(self.gateway_stall() / 4)
    }

    /// `None` if sessions never expire.
    pub fn session_idle(&self) -> Option<Duration> {
        (self.session_idle_timeout_ms > 0).then(|| Duration::from_millis(self.session_idle_timeout_ms))
    }

    /// Returns the first timeout that differs from `other`: its name, its value in `self`, and its
    /// value in `other`.
    pub fn difference(&self, other: &Timeouts) -> Option<(&'static str, u64, u64)> {
        [
            ("heartbeat_interval_ms", self.heartbeat_interval_ms, other.heartbeat_interval_ms),
            ("election_timeout_ms", self.election_timeout_ms, other.election_timeout_ms),
            ("in_doubt_timeout_ms", self.in_doubt_timeout_ms, other.in_doubt_timeout_ms),
            ("read_timeout_ms", self.read_timeout_ms, other.read_timeout_ms),
            ("unreachable_timeout_ms", self.unreachable_timeout_ms, other.unreachable_timeout_ms),
            ("session_idle_timeout_ms", self.session_idle_timeout_ms, other.session_idle_timeout_ms),
        ]
        .into_iter()
        .find(|(_, ours, theirs)| ours != theirs)
    }

    pub fn validate(&self) -> Result<(), String> {
        if self.heartbeat_interval_ms == 0 || self.election_timeout_ms < 3 * self.heartbeat_interval_ms {
            return Err(format!(
                "election_timeout_ms {}: must be at least three heartbeat intervals ({} ms each, at least 1)",
                self.election_timeout_ms, self.heartbeat_interval_ms
            ));
        }
        let idle = self.session_idle_timeout_ms;
        if idle != 0 && !(1000..=Timeouts::MAX_SESSION_IDLE_MS).contains(&idle) {
            return Err(format!(
                "session_idle_timeout_ms {idle}: must be 1000 to 86400000000, or 0 (sessions never expire)"
            ));
        }
        for (name, ms) in [
            ("in_doubt_timeout_ms", self.in_doubt_timeout_ms),
            ("read_timeout_ms", self.read_timeout_ms),
            ("unreachable_timeout_ms", self.unreachable_timeout_ms),
        ] {
            if ms == 0 || ms > 3_600_000 {
                return Err(format!("{name} {ms}: must be 1 to 3600000"));
            }
        }
        Ok(())
    }
}

/// The timeouts for waiting on each cluster of a bank. A slow cluster stretches only its own (P6).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ClusterTimeouts {
    usual: Timeouts,
    /// The clusters that need longer timeouts than the usual ones, the slowest first.
    slow: Vec<(ShardId, Timeouts)>,
}

impl ClusterTimeouts {
    /// Returns the same timeouts for all clusters.
    pub(crate) fn new(usual: Timeouts) -> ClusterTimeouts {
        ClusterTimeouts { usual, slow: Vec::new() }
    }

    /// Stretches all timeouts for the stall `least`, and those of some clusters for their `stalls`.
    pub(crate) fn stretched(
        configured: &Timeouts,
        least: Duration,
        stalls: impl Iterator<Item = (ShardId, Duration)>,
    ) -> ClusterTimeouts {
        let usual = configured.stretched(least);
        let mut stalls = Vec::from_iter(stalls.filter(|(_, stall)| usual.is_stretched_by(*stall)));
        stalls.sort_by_key(|(_, stall)| Reverse(*stall));

        let slow = stalls.into_iter().map(|(shard, stall)| (shard, usual.stretched(stall))).collect();
        ClusterTimeouts { usual, slow }
    }

    /// The timeouts for a wait that depends on no slow cluster.
    pub(crate) fn usual(&self) -> &Timeouts {
        &self.usual
    }

    pub(crate) fn of(&self, shard: ShardId) -> &Timeouts {
        self.of_slowest(|other| other == shard)
    }

    pub(crate) fn of_all(&self, shards: &[ShardId]) -> &Timeouts {
        self.of_slowest(|shard| shards.contains(&shard))
    }

    /// Whether `shard` needs much longer timeouts than the usual ones.
    pub(crate) fn is_much_slower(&self, shard: ShardId) -> bool {
        self.of(shard).election() > self.usual.election() * Timeouts::MUCH_SLOWER
    }

    /// The timeouts for a wait that may depend on any cluster.
    pub(crate) fn longest(&self) -> &Timeouts {
        self.of_slowest(|_| true)
    }

    /// The timeouts of the slowest cluster that `is_awaited`. Only slow clusters are tested.
    pub(crate) fn of_slowest(&self, is_awaited: impl Fn(ShardId) -> bool) -> &Timeouts {
        self.slow.iter().find(|(shard, _)| is_awaited(*shard)).map_or(&self.usual, |(_, timeouts)| timeouts)
    }
}
