//! The figures of named accounts that drivers, monitoring and tests can read from a server.

use std::time::Duration;

use crate::base::types::{NodeId, Time};
use crate::shard::{Piece, Progress, Shard};

impl Shard {
    /// Estimates the present wall time of each server of the cluster from recent readings.
    pub fn wall_clocks(&self, now: Time) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.services.wall_clocks.times(now, &self.settings)
    }

    /// The latest time that a majority of the clocks has reached.
    pub(crate) fn agreed_wall_time(&self, now: Time) -> Option<u64> {
        self.services.wall_clocks.majority_time(now, &self.settings)
    }

    /// How far the two clocks of the cluster are apart that differ most.
    pub fn clock_difference(&self, now: Time) -> Duration {
        let times = || self.wall_clocks(now).map(|(_, wall)| wall);
        Duration::from_nanos(times().max().unwrap_or_default() - times().min().unwrap_or_default())
    }

    /// The newest events, in order. The files have all earlier ones, unless they lack some.
    pub fn unwritten_events(&self) -> impl Iterator<Item = &Piece> {
        self.services.journal.0.unwritten_events()
    }

    /// How far the journal is written and indexed.
    pub fn journal_progress(&self) -> Progress {
        self.services.journal.0.progress()
    }

    /// Whether this server has its whole journal, and finds every key that the state has forgotten.
    pub fn has_whole_journal(&self) -> bool {
        self.services.journal.0.is_whole(self.bank.ledger())
    }
}
