//! An operator who changes the servers of clusters while faults strike (M1 to M4), and a further
//! bank for some seeds that has such an operator.
//!
//! The operator makes one change at a time, and cancels some. Faults aim at the moments around the
//! switch. Retired servers are switched off, or come back with their old disks and files. After the
//! healing, the change in progress must end, and so must one more.

use std::collections::BTreeSet;

use crate::bank::command;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Amendment, Stage};
use crate::base::types::{NodeId, ShardId, Slot, Time};
use crate::sim::chaos::{self, SeedSummary, Simulation};
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::faults::damage::pick;
use crate::sim::faults::power::StopCause;
use crate::sim::plan::Plan;
use crate::sim::workload::SplitMix64;
use crate::sim::world::lineups::announcement;
use crate::sim::world::trace::TraceSink;

/// One in this many seeds simulates the further bank.
const SEEDS_PER_RUN: u64 = 8;
/// A run ends its changes at this number of machines, because each one slows it down.
const MAX_MACHINES: usize = 14;

pub(in crate::sim) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 5
}

/// Simulates the bank. Panics with the number of a violated rule.
pub(in crate::sim) fn run(seed: u64, trace: &TraceSink) -> SeedSummary {
    let mut run = Simulation::new(draw_plan(&mut SplitMix64::new(seed ^ 0x11e0)), trace.clone(), None);
    run.world.note(|| format!("a bank whose servers change begins: {:?}", run.plan));
    chaos::judge(seed, run)
}

/// Draws a usual plan for a small bank. It has no splits, because a change is refused during one.
fn draw_plan(rng: &mut SplitMix64) -> Plan {
    let has_journal = rng.one_in(2);
    let mut plan = loop {
        let plan = Plan::draw(rng.next_u64());
        if plan.options.topology.clusters <= 2
            && plan.splits.is_empty()
            && plan.options.rollout.founding_level() == HIGHEST_LEVEL
            && (plan.swarm.ledger > 0) == has_journal
        {
            break plan;
        }
    };

    plan.swarm.resize = pick(rng, &[10, 30, 200]);
    // Real servers are always witnesses. Only these compare digests on demand, which an idle
    // cluster needs to write the end of its journal (M4).
    if has_journal {
        plan.options.rollout = plan.options.rollout.with_witnesses();
    }
    plan.chaos_us = plan.chaos_us.min(5_000_000);
    // A change needs all new servers at once, so faults are repaired more often.
    if !rng.one_in(4) {
        plan.swarm.mend = plan.swarm.mend.max(40);
    }
    plan
}

/// The moment at which a fault strikes the leader that proposes a switch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Moment {
    Proposed,
    OnlyLeaderKnows,
    OnePeerKnows,
}

/// A fault that waits for the switch to an epoch.
#[derive(Clone, Copy)]
pub(crate) struct Ambush {
    shard: ShardId,
    epoch: u32,
    moment: Moment,
}

impl Simulation {
    /// Lets the operator take one step.
    pub(crate) fn continue_resizing(&mut self) {
        if self.plan.swarm.resize == 0 {
            return;
        }
        self.tend_retired_servers();

        match self.world.changing_cluster() {
            None if self.world.servers.len() < MAX_MACHINES && self.chance(self.plan.swarm.resize) => {
                self.begin_change(false);
            }
            Some(shard) if self.chance(4) => self.cancel_change(shard),
            _ => {}
        }
    }

    /// Requests a random change that leaves a majority of reliable members. If the bank
    /// `is_healed`, a server that is down never returns, and is replaced.
    fn begin_change(&mut self, is_healed: bool) {
        let roster = self.world.roster();
        let shard = ShardId(1 + self.below(roster.clusters().into()) as u16);
        let mut members = Vec::from_iter(roster.members_of(shard));
        if !self.world.checker.allows_changes(shard)
            || members.iter().any(|id| self.world.lacks_founding(*id))
        {
            return;
        }

        // Each choice has the number of servers that join, and of those that leave.
        let has_dead = members.iter().any(|id| !self.world.servers[id].is_up());
        let choices: &[(usize, usize)] = match members.len() {
            3.. if is_healed && has_dead => &[(1, 1)],
            1 => &[(2, 0), (2, 0), (1, 1)],
            3 => &[(2, 0), (2, 0), (0, 2), (1, 1), (2, 2), (3, 3)],
            _ => &[(0, 2), (0, 2), (0, 4), (1, 1)],
        };
        let (joining, leaving) = pick(&mut self.world.rng, choices);
        let first = self.below(members.len() as u64) as usize;
        members.rotate_left(first);
        if is_healed || self.world.rng.one_in(2) {
            members.sort_by_key(|id| self.world.servers[id].is_up());
        }

        let (leaving, staying) = members.split_at(leaving);
        let is_missing = |id: &&NodeId| {
            let server = &self.world.servers[*id];
            server.is_unreliable() || server.misreading.is_present() || is_healed && !server.is_up()
        };
        if staying.iter().filter(is_missing).count() > (staying.len() + joining) / 2 {
            return;
        }

        let amendment = announcement(self.world.machines(), joining, BTreeSet::from_iter(leaving.to_vec()));
        self.world.request_step(shard, amendment);
        for id in self.world.machines().servers().filter(|id| *id > roster.last_server()) {
            self.reset_wall_clock(id);
        }

        let moment =
            pick(&mut self.world.rng, &[Moment::Proposed, Moment::OnlyLeaderKnows, Moment::OnePeerKnows]);
        let ambush = Ambush { shard, epoch: roster.lineup(shard).epoch + 1, moment };
        self.ambush = self.chance(700).then_some(ambush);
    }

    fn cancel_change(&mut self, shard: ShardId) {
        if self.world.roster().lineup(shard).stage() == Stage::Announced && !self.world.has_request() {
            self.world.request_step(shard, Amendment::Cancel);
        }
    }

    /// Switches retired servers off, and starts some of them again.
    fn tend_retired_servers(&mut self) {
        let roster = self.world.roster();
        for id in self.world.machines().servers().filter(|id| roster.is_retired(*id)) {
            let server = &self.world.servers[&id];
            let can_start = !server.lost && server.disk_fault.is_none() && server.rollback.is_none();
            match server.running.is_some() {
                true if self.chance(10) => self.world.crash(id),
                false if can_start && self.chance(10) => _ = self.world.start(id),
                _ => {}
            }
        }
    }

    // ---- faults around the switch --------------------------------------------------------------

    /// Advances event by event up to `end`, and strikes if the moment of the ambush comes.
    pub(crate) fn await_switch(&mut self, end: Time) {
        while let Some(ambush) = self.ambush
            && self.world.events.next_time().is_some_and(|at| at <= end)
        {
            let servers = self.world.checker.roster().servers_of(ambush.shard);
            let proposer = { servers }.find(|id| self.proposes_switch(*id, ambush.epoch));
            if let Some(leader) = proposer {
                self.ambush = None;
                return self.strike(ambush, leader);
            }
            self.world.step();
        }
    }

    /// Whether a server leads, and has proposed the switch to `epoch`. A cluster of one decides in
    /// the same turn, so it is enough there that it has just done so.
    fn proposes_switch(&self, id: NodeId, epoch: u32) -> bool {
        let Some(running) = &self.world.servers[&id].running else { return false };
        let replica = running.shard.replica();
        if replica.lineup().epoch >= epoch {
            return true;
        }

        let open = (replica.decided().0 + 1..).map_while(|slot| replica.entry(Slot(slot)));
        let mut lineups = open.flat_map(|(_, value)| command::lineups(value));
        replica.is_leader() && lineups.any(|lineup| lineup.epoch == epoch)
    }

    fn strike(&mut self, Ambush { shard, epoch, moment }: Ambush, leader: NodeId) {
        let servers = Vec::from_iter(self.world.roster().servers_of(shard));
        let knowing = |run: &Simulation| {
            let running = servers.iter().filter_map(|id| run.world.servers[id].running.as_ref());
            running.filter(|running| running.shard.replica().lineup().epoch >= epoch).count()
        };
        let (wanted, situation) = match moment {
            Moment::Proposed => (0, Seen::DiedProposingSwitch),
            Moment::OnlyLeaderKnows => (1, Seen::DiedKnowingSwitchAlone),
            Moment::OnePeerKnows => (2, Seen::DiedAfterPeerKnewSwitch),
        };
        let end = Time(self.world.now.0 + 200_000);
        if !self.run_while(end, |run| knowing(run) < wanted) || !self.world.servers[&leader].is_up() {
            return;
        }

        self.world.note(|| format!("scenario: {leader} dies around the switch"));
        self.world.coverage.see_if(knowing(self) == wanted, situation);
        // Its last messages may be lost with it.
        if !self.world.rng.one_in(4) {
            self.world.silence(leader);
        }
        match self.below(5) {
            0 | 1 if self.world.can_spare(leader) && !self.world.servers[&leader].is_unreliable() => {
                self.world.coverage.see(Seen::DiskFailedAtSwitch);
                if self.world.rng.one_in(2) {
                    self.lose_disk(leader);
                } else {
                    self.world.lose_segment(leader);
                }
            }
            2 => {
                for id in servers {
                    if self.world.servers[&id].running.is_some() {
                        self.world.crash(id);
                    }
                }
            }
            _ => self.world.crash(leader),
        }
    }

    // ---- after the healing ---------------------------------------------------------------------

    /// Ends the faults of the servers that are not listed, and makes those that join able to start.
    pub(crate) fn heal_changes(&mut self) {
        let roster = self.world.roster();
        for id in self.world.machines().servers() {
            let server = &self.world.servers[&id];
            if roster.lineup(self.world.machines().shard_of(id)).joining.contains(&id) {
                self.make_startable(id);
            } else if roster.is_retired(id) && server.running.is_some() && server.misreading.is_present() {
                self.world.stop(id, StopCause::ProcessDies);
            }
        }
    }

    /// Checks that the change in progress ends, and that a further one does.
    pub(crate) fn finish_changes(&mut self) {
        if self.plan.swarm.resize == 0 {
            return;
        }

        self.await_change();
        if self.world.changing_cluster().is_none() {
            self.begin_change(true);
            self.await_change();
        }
        self.await_quiescence();
    }

    /// Waits until no cluster changes. If faults have destroyed a part of the journal, no copy can
    /// be whole: the change is then cancelled, or the old members are never released (M4).
    fn await_change(&mut self) {
        let files = self.world.servers.keys().map(|id| self.world.journal_file_count(*id)).max();
        let limit = bounds::HEALING + bounds::VERIFICATION_PER_FILE * files.unwrap_or_default() as u32;
        let end = self.world.now + limit;

        while let Some(shard) = self.world.changing_cluster() {
            let lineup = self.world.roster().lineup(shard);
            if !self.world.has_every_part(shard) {
                if lineup.stage() == Stage::Switched {
                    return;
                }
                self.cancel_change(shard);
            }
            assert!(self.world.now < end, "M4: {shard} keeps the lineup {lineup} long after healing");
            self.pass_time(100_000);
        }
    }
}
