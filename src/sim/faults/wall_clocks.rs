//! The wall clocks of the servers, which determine the stamps of transactions and the deadlines of
//! reservations (L4). They differ, drift, and are set forward and back. One of them may be wrong by
//! years, and so may all clocks of one cluster.

use std::time::Duration;

use crate::base::config::Roster;
use crate::base::types::{NodeId, ShardId, Time};
use crate::shard::{Input, NamedMessage, PeerMessage};
use crate::sim::chaos::Simulation;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::clock::SimClock;

/// The time on a correct clock when a run begins: 2027-01-01, in microseconds since 1970.
pub(crate) const EPOCH_US: u64 = 1_798_761_600_000_000;
const MAX_JOINT_JUMP_US: u64 = 20_000_000;
const YEAR_US: u64 = 365 * 24 * 3600 * 1_000_000;
pub(crate) const YEAR_NANOS: u64 = YEAR_US * 1000;

/// The faults of the wall clocks in a run.
#[derive(Clone, Default, Debug)]
pub struct WallFaults {
    /// The maximum difference between the clocks at the start.
    spread_us: u64,
    /// The probability that a clock is set or changes its speed, per thousand steps.
    changes: u64,
    /// The server whose clock is sometimes wrong by years.
    stray: Option<NodeId>,
    /// The cluster whose clocks are all years ahead.
    ahead: Option<ShardId>,
}

impl WallFaults {
    /// Returns steady clocks that differ by at most `offset`.
    pub(crate) fn within(offset: Duration) -> WallFaults {
        WallFaults { spread_us: offset.as_micros() as u64, ..WallFaults::default() }
    }

    pub(crate) fn draw(rng: &mut SplitMix64, roster: &Roster) -> WallFaults {
        let servers: Vec<NodeId> = roster.servers().collect();
        let stray = servers[rng.below(servers.len() as u64) as usize];
        let other = servers[rng.below(servers.len() as u64) as usize];
        WallFaults {
            spread_us: [0, 1_000, 50_000, 3_000_000][rng.below(4) as usize],
            changes: if rng.one_in(2) { rng.below(60) } else { 0 },
            stray: rng.one_in(2).then_some(stray),
            ahead: rng.one_in(4).then_some(roster.shard_of(other)),
        }
    }
}

impl World {
    /// Sets the wall clock of a server `ahead_us` ahead of the true time. A server has no wall
    /// clock before this call, and named accounts need the wall clocks of a majority.
    pub fn set_wall_clock(&mut self, id: NodeId, ahead_us: i64) {
        self.server(id).wall_clock = Some(SimClock::new(Time(EPOCH_US.saturating_add_signed(ahead_us))));
    }

    /// The time on the wall clock of a server, in nanoseconds since 1970.
    pub(crate) fn wall_time(&self, id: NodeId) -> Option<u64> {
        self.servers[&id].wall_clock.map(|clock| clock.local(self.now).0 * 1000)
    }

    /// Tells the checker of the readings of peers' clocks among the inputs of a turn.
    pub(crate) fn see_clock_readings(&mut self, inputs: &[Input]) {
        for input in inputs {
            if let Input::Peer { from, message: PeerMessage::Named(NamedMessage::WallTime(wall)) } = input {
                self.checker.reading_arrives(*from, self.now, *wall);
            }
        }
    }

    /// Returns the reading of the wall clock as an input for a server's turn.
    pub(crate) fn read_wall_clock(&mut self, id: NodeId) -> Option<Input> {
        let wall = self.wall_time(id)?;
        self.checker.wall_clock_shows(id, self.now, wall);
        let server = &self.servers[&id];
        if let Some(running) = &server.running {
            let election = running.shard.configured_timeouts().election();
            self.checker.timer_shows(id, self.now, server.clock.local(self.now), election);
        }
        Some(Input::WallTime(wall))
    }
}

impl Simulation {
    pub(crate) fn set_wall_clocks(&mut self) {
        for id in self.world.roster().servers() {
            self.reset_wall_clock(id);
        }
    }

    /// Resets a clock to its usual error. The clock of the stray server often gets an additional
    /// error of years.
    pub(crate) fn reset_wall_clock(&mut self, id: NodeId) {
        let WallFaults { spread_us, stray, ahead, .. } = self.plan.wall_faults;
        let is_ahead = ahead == Some(self.world.machines().shard_of(id));
        let own_years = if stray == Some(id) { [-30, 0, 3, 60][self.below(4) as usize] } else { 0 };
        let years = own_years + if is_ahead { 20 } else { 0 };
        let ahead_us = years * YEAR_US as i64 + self.below(spread_us + 1) as i64;
        self.world.note(|| format!("the wall clock of {id} is {ahead_us} µs ahead"));
        self.world.set_wall_clock(id, ahead_us);
    }

    pub(crate) fn harm_wall_clocks(&mut self) {
        if let Some(id) = self.plan.wall_faults.stray
            && self.chance(5)
        {
            self.reset_wall_clock(id);
        }
        if !self.chance(self.plan.wall_faults.changes) {
            return;
        }
        let id = self.any_server();
        if self.world.rng.one_in(8) {
            return self.advance_both_clocks(id);
        }

        let now = self.world.now;
        let by_us = self.below(4_000_000) as i64 - 2_000_000;
        let rate = [900_000, 1_000_000, 1_000_000, 1_100_000][self.below(4) as usize];
        self.world
            .note(|| format!("the wall clock of {id} jumps by {by_us} µs, and runs at {rate} millionths"));
        if let Some(clock) = &mut self.world.server(id).wall_clock {
            clock.jump(now, by_us);
            clock.run_at(now, rate);
        }
    }

    /// Moves a server's wall clock and its timer ahead together, as a hypervisor may. To the
    /// server, that looks like a pause.
    fn advance_both_clocks(&mut self, id: NodeId) {
        let by_us = self.below(MAX_JOINT_JUMP_US) as i64;
        self.world.note(|| format!("the wall clock of {id} jumps with its timer"));
        self.world.jump(id, by_us);

        let now = self.world.now;
        if let Some(clock) = &mut self.world.server(id).wall_clock {
            clock.jump(now, by_us);
        }
    }
}
