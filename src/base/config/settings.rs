//! Settings of a bank that may change whenever its servers restart.

use std::time::Duration;

use serde::Deserialize;

use super::rules::Locks;
use super::{Timeouts, limits};

/// How much a server keeps: of its log on disk, and of idempotency keys.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Keep {
    /// MiB of decided values between two snapshots, 1 to 1,000,000.
    ///
    /// If a shard's balances take more than a quarter of this, the interval is four times their
    /// size instead. A restart replays up to one interval of log, and the disk keeps two. All
    /// servers of a bank should have the same value, so that they can send each other snapshots.
    pub snapshot_mib: u32,
    /// MiB of log that is kept for audits only, because no restart needs it, 0 to 1,000,000,000.
    pub audit_mib: u32,
    /// Maximum age of the audit log, 1 to 36,500 days. 0 sets no limit.
    pub audit_days: u32,
    /// The number of idempotency keys of numbered accounts that each shard remembers, 0 to
    /// 100,000,000.
    pub keys: u32,
    /// The time for which it remembers a key, 1 to 87,600 hours.
    pub key_hours: u32,
}

impl Default for Keep {
    fn default() -> Keep {
        Keep { snapshot_mib: 64, audit_mib: 1024, audit_days: 0, keys: 10_000_000, key_hours: 24 }
    }
}

impl Keep {
    pub fn validate(&self) -> Result<(), String> {
        for (name, number, range) in [
            ("snapshot_mib", self.snapshot_mib, 1..=1_000_000),
            ("audit_mib", self.audit_mib, 0..=1_000_000_000),
            ("audit_days", self.audit_days, 0..=36_500),
            ("keys", self.keys, 0..=limits::MAX_KEYS),
            ("key_hours", self.key_hours, 1..=87_600),
        ] {
            if !range.contains(&number) {
                return Err(format!("{name} {number}: must be {} to {}", range.start(), range.end()));
            }
        }
        Ok(())
    }

    pub fn snapshot_bytes(&self) -> u64 {
        u64::from(self.snapshot_mib) << 20
    }

    pub fn key_ms(&self) -> u64 {
        u64::from(self.key_hours) * 3_600_000
    }

    pub fn audit_bytes(&self) -> u64 {
        u64::from(self.audit_mib) << 20
    }

    pub fn audit_age(&self) -> Option<Duration> {
        (self.audit_days > 0).then(|| Duration::from_secs(u64::from(self.audit_days) * 86_400))
    }
}

/// Everything that can be configured besides the topology. Changes take effect when servers
/// restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Settings {
    pub timeouts: Timeouts,
    pub keep: Keep,
    /// Maximum number of connections of clients and operators at one server, 16 to 1,000,000.
    pub connections: u32,
    /// Whether Redis clients must give each `TRANSFER` between numbered accounts, and each `MULTI`
    /// of them, an id or a key, so that it takes effect once however often it is sent. `None`
    /// means yes, unless the server's shard is still below level 10.
    pub require_id: Option<bool>,
    /// Whether transactions in progress exclude others from their accounts.
    pub locks: Locks,
    /// Whether each server's thread stays on one core, see [`cores`](crate::runner::cores).
    pub pinned: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            timeouts: Timeouts::default(),
            keep: Keep::default(),
            connections: limits::CONNECTIONS,
            require_id: None,
            locks: Locks::default(),
            pinned: false,
        }
    }
}

impl From<Timeouts> for Settings {
    fn from(timeouts: Timeouts) -> Settings {
        Settings { timeouts, ..Settings::default() }
    }
}
