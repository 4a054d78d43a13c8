//! Checks that a majority of the cluster's clocks has about reached the wall time in each slot, and
//! that no reservation begins far before their time (L4).
//!
//! A leader adds the elapsed time to each reading of a clock, and cannot know that the clock was
//! set back meanwhile. The check therefore credits each clock with the greatest lead over the true
//! time that it has ever had. A leader whose timer gains also overestimates the elapsed time, by
//! that gain or the lifetime of a reading, whichever is less. Its own clock may be ahead of all
//! that by a tolerance.
//!
//! Slow disks prolong the lifetime and the tolerance (P6). The check derives them from the
//! configured timeout and from the times that the world has charged, by the figures of the manual,
//! and asks no server.

use std::time::Duration;

use crate::bank::command::{self, Command};
use crate::base::types::{NodeId, ShardId, Time, Value};
use crate::base::vec_map::VecMap;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::Seen;
use crate::sim::faults::wall_clocks::YEAR_NANOS;

/// The number of election timeouts for which a reading of a clock is valid.
const READING_LIFETIME: u32 = 5;
/// The same for the confirmation of a leader's own clock.
const CONFIRMATION_LIFETIME: u32 = 100;
/// The election timeouts by which a leader's own clock may be ahead, beside the configured offset.
const TOLERANCE: u32 = 2;
/// No delay of a message, and no clock that is roughly right, makes a wall time lag by this much.
const GROSS_LAG: Duration = Duration::from_secs(3600);
/// The length of a stretched election timeout, in syncs or in turns.
const ELECTION_SYNCS: u32 = 12;
const ELECTION_TURNS: u32 = 3;
/// No slowness stretches an election timeout beyond this.
const LONGEST_ELECTION: Duration = Duration::from_secs(24);

/// The last reading of a server's wall clock, and the range of its lead over the true time, in
/// nanoseconds.
#[derive(Clone, Copy)]
struct ClockReadings {
    last: u64,
    least_lead: u64,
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
    /// Whether the timer has ever gained or lost.
    is_faulty: bool,
    longest_election: Duration,
}

#[derive(Default)]
pub(super) struct WallTimes {
    /// The configured offset between clocks.
    offset: Duration,
    shown: VecMap<NodeId, ClockReadings>,
    /// The true time of the last reading, in nanoseconds.
    now: u64,
    timers: VecMap<NodeId, Timer>,
    /// The wall time in the last slot of each shard that had one.
    logged: VecMap<ShardId, u64>,
}

impl WallTimes {
    pub(super) fn new(offset: Duration) -> WallTimes {
        WallTimes { offset, ..WallTimes::default() }
    }
}

impl Checker {
    /// Records the reading `wall` of a server's wall clock, taken in a turn at the true time `now`.
    pub(crate) fn wall_clock_shows(&mut self, server: NodeId, now: Time, wall: u64) {
        self.walls.now = now.0 * 1000;
        let lead = wall - self.walls.now;
        let first = ClockReadings { last: wall, least_lead: lead, greatest_lead: lead };
        let shown = self.walls.shown.entry(server).or_insert(first);

        self.coverage.see_if(wall < shown.last, Seen::WallClockBack);
        shown.last = wall;
        shown.least_lead = shown.least_lead.min(lead);
        shown.greatest_lead = shown.greatest_lead.max(lead);
    }

    /// Records the time `local` on a server's timer at the true time `now`, and its configured
    /// election timeout.
    pub(crate) fn timer_shows(&mut self, server: NodeId, now: Time, local: Time, election: Duration) {
        let lead_us = local.0 as i64 - now.0 as i64;
        let timer =
            self.walls.timers.entry(server).or_insert(Timer { least_lead_us: lead_us, ..Timer::default() });
        timer.is_faulty |= lead_us != timer.least_lead_us;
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

    /// Whether no timer was faulty, and no two wall clocks have ever differed by more than the
    /// offset.
    pub(crate) fn has_good_clocks(&self) -> bool {
        let WallTimes { offset, shown, timers, .. } = &self.walls;
        let least = shown.values().map(|clock| clock.least_lead).min().unwrap_or_default();
        let greatest = shown.values().map(|clock| clock.greatest_lead).max().unwrap_or_default();
        Duration::from_nanos(greatest - least) <= *offset && timers.values().all(|timer| !timer.is_faulty)
    }

    /// Checks the wall time from which the TTL of a new reservation counts. If a majority of the
    /// clocks is far ahead of it, the reservation ends as soon as the leader hears of them.
    pub(super) fn check_start_of_reservation(&self, shard: ShardId, wall: u64) {
        let clocks = self.roster.servers_of(shard).filter_map(|server| self.walls.shown.get(&server));
        let ahead = clocks.filter(|clock| clock.least_lead > wall + GROSS_LAG.as_nanos() as u64).count();
        assert!(
            ahead < self.roster.majority(),
            "L4: {shard} begins a reservation at {wall}, which most of its clocks have long passed"
        );
    }

    /// Whether a majority of the clocks of the shard's cluster may have shown the time `wall`.
    pub(super) fn clocks_have_reached(&self, shard: ShardId, wall: u64) -> bool {
        let roster = self.roster;
        let WallTimes { shown, now, timers, .. } = &self.walls;
        let clocks = || roster.servers_of(shard).filter_map(|server| shown.get(&server));
        let timers = || roster.servers_of(shard).filter_map(|server| timers.get(&server));
        let election = timers().map(|timer| timer.longest_election).max().unwrap_or_default();
        let gain = timers().map(|timer| timer.greatest_gain).max().unwrap_or_default();
        let reached = |allowance: Duration| {
            clocks().filter(|clock| now + clock.greatest_lead + allowance.as_nanos() as u64 >= wall).count()
        };

        let of_readings = gain.min(election * READING_LIFETIME);
        let of_own_clock = gain.min(election * (READING_LIFETIME + CONFIRMATION_LIFETIME))
            + election * TOLERANCE
            + self.walls.offset;
        reached(of_readings) >= roster.majority()
            || reached(Duration::ZERO) > 0 && reached(of_own_clock) >= roster.majority()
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
