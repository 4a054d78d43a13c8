//! Read-only access to the state that only named accounts need, for drivers, monitoring and tests.

use std::time::Duration;

use super::short_holds;
use crate::base::types::{NodeId, Time};
use crate::shard::{EventChunk, JournalProgress, Shard};

impl Shard {
    /// Estimates the current wall time of each server of the cluster from recent readings, in
    /// nanoseconds since 1970.
    pub fn wall_clocks(&self, now: Time) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.services.wall_clocks.times(now, &self.settings)
    }

    /// The latest time that a majority of the clocks has reached.
    pub(crate) fn agreed_wall_time(&self, now: Time) -> Option<u64> {
        self.services.wall_clocks.majority_time(now, &self.settings)
    }

    /// Whether the clocks that are missing could move [`Shard::agreed_wall_time`] far ahead.
    pub(crate) fn is_time_in_doubt(&self, now: Time) -> bool {
        let clocks = &self.services.wall_clocks;
        self.agreed_wall_time(now)
            .is_some_and(|wall| !clocks.possible_leap(wall, now, &self.settings).is_zero())
    }

    /// The shortest reservation that this leader begins. It is zero unless the leader is in doubt
    /// about the time (L4).
    pub(crate) fn shortest_hold(&self) -> Duration {
        short_holds::shortest_ttl(self.services.wall_clocks.doubt())
    }

    /// The largest difference between two wall clocks of the cluster.
    pub fn clock_difference(&self, now: Time) -> Duration {
        let times = || self.wall_clocks(now).map(|(_, wall)| wall);
        Duration::from_nanos(times().max().unwrap_or_default() - times().min().unwrap_or_default())
    }

    /// The newest events of the journal, in order. All earlier events are in the files, unless the
    /// files have gaps.
    pub fn unwritten_events(&self) -> impl Iterator<Item = &EventChunk> {
        self.services.journal.0.unwritten_events()
    }

    /// Whether this server leads the child of a split, and the parent has answered it within an
    /// election timeout (G3).
    pub(crate) fn hears_parent(&self, now: Time) -> bool {
        let is_recent = |answer: Time| now.since(answer) < self.settings.timeouts.election();
        self.replica.is_leader() && self.services.copier.0.last_answer().is_some_and(is_recent)
    }

    /// The positions up to which the journal is written and indexed.
    pub fn journal_progress(&self) -> JournalProgress {
        self.services.journal.0.progress()
    }

    /// Whether this server has its complete journal, and its index has every idempotency key that
    /// the bank's state has forgotten.
    pub fn has_complete_journal(&self) -> bool {
        self.services.journal.0.is_complete(self.bank.ledger())
    }
}
