//! Checks that a majority of the cluster's clocks has about reached the wall time in each slot, and
//! that no reservation begins much before their time (L4). Both are judged at the moment at which
//! the slot is proposed, by the manual's bounds, and without asking a server.
//!
//! A leader adds the elapsed time to each reading of a clock, and cannot know that the clock was
//! set meanwhile. The check therefore credits each clock with the greatest or least lead over the
//! true time that it has ever had. A reading that arrives late counts as a clock that was behind.
//!
//! Slow disks stretch only the bound for a leader whose timer gains (P6). The check derives that
//! stretch from the times that the world has charged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::command::{self, Command};
use crate::base::types::{Ballot, NodeId, ShardId, Time, Value};
use crate::base::vec_map::VecMap;
use crate::sim::checks::bounds;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::Seen;
use crate::sim::faults::wall_clocks::YEAR_NANOS;

/// The last reading of a server's wall clock, and the range of its lead over the true time, in
/// nanoseconds.
#[derive(Clone, Copy)]
struct ClockReadings {
    last: u64,
    least_lead: u64,
    greatest_lead: u64,
    /// Like `least_lead`, but also of the readings at their arrival at a peer.
    least_seen_lead: u64,
}

/// The readings of a cluster's clocks when its leader first proposed a wall time.
#[derive(Clone, Copy)]
struct Proposal {
    is_reached: bool,
    /// The time that a majority of the clocks had certainly passed.
    passed: u64,
}

/// The faults that a server's timer has shown, and the longest election timeout that its
/// configuration or its slowness justifies.
#[derive(Clone, Copy, Default)]
struct Timer {
    /// The timer's smallest lead over the true time, in microseconds.
    least_lead_us: i64,
    greatest_lead_us: i64,
    /// The most that the timer has gained on the true time between any two turns.
    greatest_gain: Duration,
    greatest_loss: Duration,
    /// Whether the timer has ever gained or lost.
    is_faulty: bool,
    configured_election: Duration,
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
    proposals: BTreeMap<(ShardId, u64), Proposal>,
    /// The wall time in the last slot of each shard that had one.
    logged: VecMap<ShardId, u64>,
}

impl WallTimes {
    pub(super) fn new(offset: Duration) -> WallTimes {
        WallTimes { offset, ..WallTimes::default() }
    }
}

fn wall_time_in(value: &Value) -> Option<u64> {
    command::blocks(&value.0).find_map(|block| match block {
        Ok(Command::Ledger(block)) => Some(block.wall),
        Ok(Command::WallTime(wall) | Command::Split { wall, .. }) => Some(wall),
        _ => None,
    })
}

impl Checker {
    /// Records the reading `wall` of a server's wall clock, taken in a turn at the true time `now`.
    pub(crate) fn wall_clock_shows(&mut self, server: NodeId, now: Time, wall: u64) {
        self.walls.now = now.0 * 1000;
        let lead = wall - self.walls.now;
        let first =
            ClockReadings { last: wall, least_lead: lead, greatest_lead: lead, least_seen_lead: lead };
        let shown = self.walls.shown.entry(server).or_insert(first);

        self.coverage.see_if(wall < shown.last, Seen::WallClockBack);
        shown.last = wall;
        shown.least_lead = shown.least_lead.min(lead);
        shown.greatest_lead = shown.greatest_lead.max(lead);
        shown.least_seen_lead = shown.least_seen_lead.min(lead);
    }

    /// Records that a peer gets the reading `wall` of a server's clock at the true time `now`.
    pub(crate) fn reading_arrives(&mut self, server: NodeId, now: Time, wall: u64) {
        if let Some(shown) = self.walls.shown.get_mut(&server) {
            shown.least_seen_lead = shown.least_seen_lead.min(wall.saturating_sub(now.0 * 1000));
        }
    }

    /// Records the time `local` on a server's timer at the true time `now`, and its configured
    /// election timeout.
    pub(crate) fn timer_shows(&mut self, server: NodeId, now: Time, local: Time, election: Duration) {
        let lead_us = local.0 as i64 - now.0 as i64;
        let first = Timer { least_lead_us: lead_us, greatest_lead_us: lead_us, ..Timer::default() };
        let timer = self.walls.timers.entry(server).or_insert(first);

        timer.is_faulty |= lead_us != timer.least_lead_us;
        timer.least_lead_us = timer.least_lead_us.min(lead_us);
        timer.greatest_lead_us = timer.greatest_lead_us.max(lead_us);
        let since = |extreme_us: i64| Duration::from_micros(lead_us.abs_diff(extreme_us));
        timer.greatest_gain = timer.greatest_gain.max(since(timer.least_lead_us));
        timer.greatest_loss = timer.greatest_loss.max(since(timer.greatest_lead_us));

        timer.configured_election = election;
        timer.longest_election = timer.longest_election.max(election);
    }

    /// Records the length of a server's turn, and that of a sync on its disk.
    pub(crate) fn turn_took(&mut self, server: NodeId, turn: Duration, sync: Duration) {
        let election =
            (turn * bounds::ELECTION_TURNS).max(sync * bounds::ELECTION_SYNCS).min(bounds::LONGEST_ELECTION);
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

    /// Returns the highest value of `figure` among the timers of a shard's cluster.
    fn worst_timer(&self, shard: ShardId, figure: fn(&Timer) -> Duration) -> Duration {
        let timers = self.walls.timers.iter().filter(|(server, _)| self.roster.shard_of(**server) == shard);
        timers.map(|(_, timer)| figure(timer)).max().unwrap_or_default()
    }

    /// Compares the wall time in a value that the leader of `shard` stores in `ballot` with
    /// the clocks of that ballot's members, unless that time has been proposed before.
    pub(crate) fn leader_stores(&mut self, shard: ShardId, ballot: Ballot, value: &Value) {
        let Some(wall) = wall_time_in(value) else { return };
        if self.walls.proposals.contains_key(&(shard, wall)) {
            return;
        }

        // The only new member may decide its switch and lead again within one turn.
        let epoch = self.epochs(shard).get(ballot.epoch() as usize);
        let members =
            epoch.map_or_else(|| self.roster.lineup(shard).future_members(), |epoch| epoch.members.clone());

        let clocks = members.iter().filter_map(|server| self.walls.shown.get(server));
        let mut times = Vec::from_iter(clocks.map(|clock| self.walls.now + clock.least_seen_lead));
        times.sort_unstable_by(|one, other| other.cmp(one));
        let passed = times.get(members.len() / 2).copied().unwrap_or_default();

        let proposal = Proposal { is_reached: self.clocks_have_reached(shard, &members, wall), passed };
        self.walls.proposals.insert((shard, wall), proposal);
    }

    /// Checks the wall time at which a reservation begins. If a majority of the clocks is ahead of
    /// it, the reservation ends that much before `until` once the leader hears of them.
    pub(super) fn check_start_of_reservation(&self, shard: ShardId, wall: u64, until: u64) {
        let Some(proposal) = self.walls.proposals.get(&(shard, wall)) else { return };
        let early = Duration::from_nanos(proposal.passed.saturating_sub(wall));
        let ttl = Duration::from_nanos(until.saturating_sub(wall));

        let tolerance = self.worst_timer(shard, |timer| timer.configured_election) + self.walls.offset;
        let bound = tolerance.max(ttl * bounds::EARLY_END_PERCENT / 100)
            + self.worst_timer(shard, |timer| timer.greatest_loss);
        assert!(
            early <= bound,
            "L4: {shard} begins a reservation of {ttl:?} at {wall}, which is {early:?} too early"
        );
    }

    /// Whether a majority of the clocks of these `members` of a shard may have shown the time
    /// `wall`.
    pub(super) fn clocks_have_reached(&self, shard: ShardId, members: &BTreeSet<NodeId>, wall: u64) -> bool {
        let by_clock =
            self.worst_timer(shard, |timer| timer.configured_election) * bounds::CLOCK_LEAD_TIMEOUTS;
        let by_timer = self.worst_timer(shard, |timer| timer.longest_election) * bounds::TIMER_LEAD_TIMEOUTS;
        let gain = self.worst_timer(shard, |timer| timer.greatest_gain);
        let bound = (by_clock + gain).min(by_timer) + self.walls.offset;

        let earliest = wall.saturating_sub(bound.as_nanos() as u64);
        let clocks = members.iter().filter_map(|server| self.walls.shown.get(server));
        clocks.filter(|clock| self.walls.now + clock.greatest_lead >= earliest).count() > members.len() / 2
    }

    /// Checks the wall time in a decided slot, and returns it. Returns `None` if the slot has none.
    pub(super) fn check_wall_time(&mut self, shard: ShardId, value: &Value) -> Option<u64> {
        let wall = wall_time_in(value)?;
        // A leader may send a value, and die before it stores it.
        let is_reached = match self.walls.proposals.get(&(shard, wall)) {
            Some(proposal) => proposal.is_reached,
            None => self.clocks_have_reached(shard, self.members(shard), wall),
        };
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
