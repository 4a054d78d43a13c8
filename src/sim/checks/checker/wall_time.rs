//! Checks that a majority of the cluster's clocks has reached the wall time in each slot (L4).
//!
//! A leader adds the elapsed time to each reading of a clock, and cannot know that the clock was
//! set back meanwhile. The check therefore credits each clock with the greatest lead over the true
//! time that it has ever had. A leader whose timer gains also overestimates the elapsed time, by
//! that gain or the lifetime of a reading, whichever is less.
//!
//! Slow disks prolong that lifetime (P6). The check derives it from the configured timeout and from
//! the times that the world has charged, by the figures of the manual, and asks no server.

use std::time::Duration;

use crate::bank::command::{self, Command};
use crate::base::types::{NodeId, ShardId, Time, Value};
use crate::base::vec_map::VecMap;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::Seen;
use crate::sim::faults::wall_clocks::YEAR_NANOS;

/// The number of election timeouts for which a reading of a clock is valid.
const READING_LIFETIME: u32 = 5;
/// The length of a stretched election timeout, in syncs or in turns.
const ELECTION_SYNCS: u32 = 12;
const ELECTION_TURNS: u32 = 3;
/// No slowness stretches an election timeout beyond this.
const LONGEST_ELECTION: Duration = Duration::from_secs(24);

/// The last reading of a server's wall clock and its greatest lead, in nanoseconds.
#[derive(Clone, Copy, Default)]
struct ClockReadings {
    last: u64,
    greatest_lead: u64,
}

/// The faults that a server's timer has shown, and the longest election timeout that its
/// configuration or its slowness justifies.
#[derive(Clone, Copy, Default)]
struct Timer {
    /// The timer's smallest lead over the true time, in microseconds.
    least_lead_us: i64,
    /// The most that the timer has gained on the true time between any two turns.
    greatest_gain: Duration,
    longest_election: Duration,
}

impl Timer {
    /// The nanoseconds by which the server may overestimate the age of a reading, if its cluster
    /// justifies the timeout `election`.
    fn allowance(&self, election: Duration) -> u64 {
        self.greatest_gain.min(election * READING_LIFETIME).as_nanos() as u64
    }
}

#[derive(Default)]
pub(super) struct WallTimes {
    shown: VecMap<NodeId, ClockReadings>,
    /// The true time of the last reading, in nanoseconds.
    now: u64,
    timers: VecMap<NodeId, Timer>,
    /// The wall time in the last slot of each shard that had one.
    logged: VecMap<ShardId, u64>,
}

impl Checker {
    /// Records the reading `wall` of a server's wall clock, taken in a turn at the true time `now`.
    pub(crate) fn wall_clock_shows(&mut self, server: NodeId, now: Time, wall: u64) {
        self.walls.now = now.0 * 1000;
        let shown = self.walls.shown.entry(server).or_default();
        self.coverage.see_if(wall < shown.last, Seen::WallClockBack);
        *shown = ClockReadings { last: wall, greatest_lead: shown.greatest_lead.max(wall - self.walls.now) };
    }

    /// Records the time `local` on a server's timer at the true time `now`, and its configured
    /// election timeout.
    pub(crate) fn timer_shows(&mut self, server: NodeId, now: Time, local: Time, election: Duration) {
        let lead_us = local.0 as i64 - now.0 as i64;
        let timer =
            self.walls.timers.entry(server).or_insert(Timer { least_lead_us: lead_us, ..Timer::default() });
        timer.least_lead_us = timer.least_lead_us.min(lead_us);
        let gain = Duration::from_micros(lead_us.abs_diff(timer.least_lead_us));
        timer.greatest_gain = timer.greatest_gain.max(gain);
        timer.longest_election = timer.longest_election.max(election);
    }

    /// Records the length of a server's turn, and that of a sync on its disk.
    pub(crate) fn turn_took(&mut self, server: NodeId, turn: Duration, sync: Duration) {
        let election = (turn * ELECTION_TURNS).max(sync * ELECTION_SYNCS).min(LONGEST_ELECTION);
        if let Some(timer) = self.walls.timers.get_mut(&server) {
            timer.longest_election = timer.longest_election.max(election);
        }
    }

    /// Whether a majority of the clocks of the shard's cluster may have shown the time `wall`.
    pub(super) fn clocks_have_reached(&self, shard: ShardId, wall: u64) -> bool {
        let roster = self.roster;
        let WallTimes { shown, now, timers, .. } = &self.walls;
        let clocks = roster.servers_of(shard).filter_map(|server| shown.get(&server));
        let timers = || roster.servers_of(shard).filter_map(|server| timers.get(&server));
        let election = timers().map(|timer| timer.longest_election).max().unwrap_or_default();
        let allowance = timers().map(|timer| timer.allowance(election)).max().unwrap_or_default();
        clocks.filter(|clock| now + clock.greatest_lead + allowance >= wall).count() >= roster.majority()
    }

    /// Checks the wall time in a decided slot, and returns it. Returns `None` if the slot has none.
    pub(super) fn check_wall_time(&mut self, shard: ShardId, value: &Value) -> Option<u64> {
        let wall = command::blocks(&value.0).find_map(|block| match block {
            Ok(Command::Ledger(block)) => Some(block.wall),
            Ok(Command::WallTime(wall) | Command::Split { wall, .. }) => Some(wall),
            _ => None,
        })?;
        let is_reached = self.clocks_have_reached(shard, wall);
        assert!(
            is_reached,
            "L4: {shard} logs the wall time {wall}, which most of its clocks have not reached"
        );
        let WallTimes { shown, logged, .. } = &mut self.walls;
        let mut clocks = self.roster.servers_of(shard).filter_map(|server| shown.get(&server));
        self.coverage.see_if(clocks.any(|clock| clock.last > wall + YEAR_NANOS), Seen::WallClockOutvoted);
        self.coverage.see_if(logged.insert(shard, wall).is_some_and(|last| wall < last), Seen::WallTimeFell);
        Some(wall)
    }
}
