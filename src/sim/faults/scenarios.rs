//! Scenarios: targeted sequences of faults that random faults would hardly ever produce. Each
//! exposes a server that implements one rule wrongly. The other faults of a run continue meanwhile.
//! If they disrupt a scenario, it is abandoned.

use crate::bank::command;
use crate::base::types::{NodeId, ShardId, Slot, Time};
use crate::paxos::Replica;
use crate::sim::chaos::Simulation;
use crate::sim::coverage::Seen;
use crate::sim::faults::power::StopCause;
use crate::sim::world::disk::OverwriteFault;
use crate::sim::world::network::Endpoint;
use crate::sim::world::server::Harm;

/// The speed of a clock that practically stands still, in millionths of the true speed.
const FROZEN: u64 = 100;
/// A scenario advances the simulation event by event for at most this long before the rest of the
/// run continues.
const STEP_LIMIT_US: u64 = 10_000;

/// A scenario in progress. Each variant is one stage of a scenario.
pub(crate) enum Scenario {
    /// W3: the servers in `unaware` receive nothing while `others` and the victim decide slots. At
    /// `until`, the victim loses its disk and `others` are cut off. `unaware` and the new disk then
    /// form a majority in which no server knows what was decided.
    NewDisk { victim: NodeId, unaware: Vec<NodeId>, others: Vec<NodeId>, until: Time },
    /// The victim and `unaware`, which form a majority, are isolated from `others` until `until`.
    CutOffWithUnaware { victim: NodeId, unaware: Vec<NodeId>, others: Vec<NodeId>, until: Time },
    /// W3: the victim has sent a promise to a candidate, which has not received it yet, and has
    /// then lost its disk. The scenario waits until the new disk is admitted, at most until the
    /// given time.
    Admission(OldPromiseRoles, Time),
    /// `late` knows that the new disk was admitted. It is cut off until the other servers have
    /// decided a slot with the new disk, and the victim does not know of that decision yet. Then
    /// the old promise arrives and, together with the promise of `late`, completes a majority.
    Decide(OldPromiseRoles, Time),
    /// The candidate and `late` campaign in isolation until the given time.
    Campaign(OldPromiseRoles, Time),
    /// W2: in a cluster of three, `unaware` receives nothing while the leader and the victim decide
    /// slots. At `until`, the victim loses its votes.
    LosingVotes { leader: NodeId, victim: NodeId, unaware: NodeId, until: Time },
    /// `victim` and `unaware`, neither of which knows what was decided, are isolated until `until`.
    VotesLost { leader: NodeId, victim: NodeId, unaware: NodeId, until: Time },
    /// W3: the victim's disk was assumed to be lost, and was replaced. The new disk waits for the
    /// leader to propose its admission.
    Replaced { leader: NodeId, victim: NodeId, others: Vec<NodeId>, until: Time },
    /// The leader has proposed the admission. Until `until`, it receives acceptances only from the
    /// victim, which runs with its old disk again.
    Returned { leader: NodeId, others: Vec<NodeId>, until: Time },
}

/// The roles in the scenario of an old promise, which starts with [`Scenario::Admission`], in a
/// cluster of five.
#[derive(Clone, Copy)]
pub(crate) struct OldPromiseRoles {
    leader: NodeId,
    ally: NodeId,
    victim: NodeId,
    late: NodeId,
    candidate: NodeId,
}

impl Simulation {
    /// Takes the next step of the current scenario if it is due. Without a current scenario,
    /// sometimes begins one.
    pub(crate) fn advance_scenario(&mut self) {
        let now = self.world.now;
        let Some(scenario) = self.scenario.take() else {
            if self.plan.swarm.scenario > 0 && self.chance(self.plan.swarm.scenario) {
                self.begin_scenario();
            }
            return;
        };
        self.scenario = match scenario {
            Scenario::NewDisk { victim, unaware, others, until } if until <= now => {
                self.replace_disk_among(victim, unaware, others)
            }
            Scenario::CutOffWithUnaware { victim, unaware, others, until } if until <= now => {
                self.restore_links(&others, &unaware);
                self.restore_links(&others, &[victim]);
                None
            }
            Scenario::Admission(roles, until) => self.await_admission(roles, until),
            Scenario::Decide(roles, until) => self.await_unheard_slot(roles, until),
            Scenario::Campaign(roles, until) if until <= now => {
                self.end_old_promise(roles);
                None
            }
            Scenario::LosingVotes { leader, victim, unaware, until } if until <= now => {
                self.lose_votes(leader, victim, unaware)
            }
            Scenario::VotesLost { leader, victim, unaware, until } if until <= now => {
                self.restore_links(&[leader], &[victim, unaware]);
                None
            }
            Scenario::Replaced { leader, victim, others, until } => {
                let step_end = Time(now.0 + STEP_LIMIT_US);
                if self.run_while(step_end, |run| !run.proposes_admission(leader, victim)) {
                    self.return_disk(leader, victim, others)
                } else {
                    (until > now).then_some(Scenario::Replaced { leader, victim, others, until })
                }
            }
            Scenario::Returned { leader, others, until } if until <= now => {
                self.restore_links(&others, &[leader]);
                None
            }
            waits => Some(waits),
        }
    }

    /// Replaces the victim's disk and isolates it with `unaware`.
    fn replace_disk_among(
        &mut self,
        victim: NodeId,
        unaware: Vec<NodeId>,
        others: Vec<NodeId>,
    ) -> Option<Scenario> {
        if !self.lose_disk(victim) {
            self.restore_links(&unaware, &others);
            self.restore_links(&unaware, &[victim]);
            return None;
        }
        self.cut_links(&others, &[victim]);
        self.restore_links(&unaware, &[victim]);
        let until = self.soon(200_000, 1_500_000);
        Some(Scenario::CutOffWithUnaware { victim, unaware, others, until })
    }

    /// Isolates `late` as soon as the victim's new disk is admitted.
    fn await_admission(&mut self, roles: OldPromiseRoles, until: Time) -> Option<Scenario> {
        if self.replica(roles.victim).is_some_and(|r| r.is_voter()) {
            self.cut_links(&[roles.late], &[roles.leader, roles.ally, roles.victim]);
            return Some(Scenario::Decide(roles, self.soon(500_000, 1_000_000)));
        }
        if until <= self.world.now {
            self.end_old_promise(roles);
            return None;
        }
        Some(Scenario::Admission(roles, until))
    }

    /// Delivers the old promise as soon as the leader has decided a slot that neither `late` nor
    /// the victim knows to be decided.
    fn await_unheard_slot(&mut self, roles: OldPromiseRoles, until: Time) -> Option<Scenario> {
        let OldPromiseRoles { leader, victim, late, candidate, .. } = roles;
        let now = self.world.now;
        let unheard = |run: &Simulation| {
            let decided = |id| run.replica(id).map(Replica::decided);
            let of = [leader, late, victim].map(decided);
            matches!(of, [Some(leader), Some(late), Some(victim)] if leader > late && leader > victim)
        };
        if self.run_while(Time(now.0 + STEP_LIMIT_US), |run| !unheard(run)) {
            self.cut_links(&[leader], &[victim]);
            self.world.skew(candidate, 1_000_000);
            self.world.release();
            return Some(Scenario::Campaign(roles, self.soon(200_000, 1_000_000)));
        }
        if until <= now {
            self.end_old_promise(roles);
            return None;
        }
        Some(Scenario::Decide(roles, until))
    }

    /// Abandons the current scenario. For the scenario of an old promise, also undoes its faults.
    pub(crate) fn abandon_scenario(&mut self) {
        if let Some(
            Scenario::Admission(roles, _) | Scenario::Decide(roles, _) | Scenario::Campaign(roles, _),
        ) = self.scenario.take()
        {
            self.end_old_promise(roles);
        }
    }

    fn end_old_promise(&mut self, roles: OldPromiseRoles) {
        let OldPromiseRoles { leader, ally, victim, late, candidate } = roles;
        self.world.release();
        self.world.skew(candidate, 1_000_000);
        self.restore_links(&[candidate], &[leader, ally, victim, late]);
        self.restore_links(&[late], &[leader, ally, victim]);
        self.restore_links(&[leader], &[victim]);
    }

    /// W2: a leader votes for values that nobody else receives. When it has to overwrite these
    /// votes later, its disk loses the write.
    fn lose_overwrite(&mut self) {
        let leader = self.any_leader();
        self.world.silence(leader);
        self.world.arm(leader, Harm::Overwriting(OverwriteFault::WriteIsLost));
    }

    fn begin_scenario(&mut self) {
        let leader = self.any_leader();
        let roster = self.world.roster();
        let mut others = Vec::from_iter(roster.peers_of(leader).filter(|peer| roster.is_member(*peer)));
        let is_healthy =
            |id: &NodeId| self.world.servers[id].is_up() && !self.world.servers[id].is_unreliable();
        if others.len() < 2 || !is_healthy(&leader) || !others.iter().all(is_healthy) {
            return;
        }
        for i in 1..others.len() {
            let j = self.below(i as u64 + 1) as usize;
            others.swap(i, j);
        }
        match (self.below(8), &others[..]) {
            (0, _) => self.lose_overwrite(),
            // W1: the last segment backs the promises and votes that the server has sent, and the
            // sync point may not reflect them.
            (1, _) => self.world.lose_segment(others[0]),
            (2..4, &[ally, victim, late, candidate]) => {
                self.begin_old_promise(OldPromiseRoles { leader, ally, victim, late, candidate });
            }
            (7, &[victim, ..]) if self.world.servers[&leader].leads() && self.world.can_spare(victim) => {
                self.world.note(|| format!("scenario: the disk of {victim} will seem lost, and return"));
                self.world.exchange_disk(victim);
                let others = others.split_off(1);
                let until = self.soon(1_000_000, 3_000_000);
                self.scenario = Some(Scenario::Replaced { leader, victim, others, until });
            }
            (4.., &[victim, unaware]) if self.world.servers[&leader].leads() => {
                self.world.note(|| {
                    format!("scenario: {unaware} receives nothing, and {victim} will lose its votes")
                });
                self.cut_links(&[unaware], &[leader, victim]);
                let until = self.soon(50_000, 300_000);
                self.scenario = Some(Scenario::LosingVotes { leader, victim, unaware, until });
            }
            _ => self.isolate(leader, others),
        }
    }

    /// W3: cuts off a minority, and prepares the loss of a disk in the remaining majority.
    fn isolate(&mut self, leader: NodeId, mut others: Vec<NodeId>) {
        let unaware = others.split_off(others.len() / 2);
        let victim = others[0];
        others[0] = leader;
        self.world.note(|| format!("scenario: {unaware:?} receive nothing, and {victim} will lose its disk"));
        self.cut_links(&unaware, &others);
        self.cut_links(&unaware, &[victim]);
        let until = self.soon(50_000, 300_000);
        self.scenario = Some(Scenario::NewDisk { victim, unaware, others, until });
    }

    /// Waits until a cluster that needs a founding entry (the first entry of a new bank) has a
    /// leader, before the other servers know of that entry. Then continues with `isolate` or
    /// `found_twice`.
    pub(crate) fn begin_founding_scenario(&mut self) {
        let roster = self.world.roster();
        let new: Vec<ShardId> = roster.shards().filter(|shard| self.world.needs_founding(*shard)).collect();
        let leader = |run: &Simulation| {
            let servers = new.iter().flat_map(|shard| roster.servers_of(*shard));
            servers.into_iter().find(|id| run.world.servers[id].leads())
        };
        if new.is_empty()
            || roster.cluster_size() == 1
            || !self.run_while(Time(2_000_000), |run| leader(run).is_none())
        {
            return;
        }
        let Some(leader) = leader(self) else { return };
        let members: Vec<NodeId> = roster.cluster_of(leader).collect();
        let others = members.iter().copied().filter(|id| *id != leader).collect();
        if self.world.rng.one_in(2) { self.isolate(leader, others) } else { self.found_twice(leader, others) }
    }

    /// W3: a server proposes the founding entry, no peer receives it, and the server's disk is
    /// assumed to be lost. A second founding entry is decided with the new disk, without some of
    /// the servers. Then the old disk returns among those servers.
    fn found_twice(&mut self, victim: NodeId, mut others: Vec<NodeId>) {
        let topology = self.world.options.topology;
        let shard = topology.roster().shard_of(victim);
        self.world
            .note(|| format!("scenario: the disk of {victim} will seem lost, and {shard} founded twice"));
        self.cut_links(&[victim], &others);
        self.world.exchange_disk(victim);
        self.restore_links(&[victim], &others);
        let leader =
            |run: &Simulation| topology.roster().servers_of(shard).find(|id| run.world.servers[id].leads());
        let end = Time(self.world.now.0 + 3_000_000);
        if !self.run_while(end, |run| leader(run).is_none()) {
            return;
        }
        others.sort_by_key(|id| Some(*id) != leader(self));
        let unaware = others.split_off(topology.roster().majority() - 1);
        self.cut_links(&unaware, &others);
        self.cut_links(&unaware, &[victim]);
        let founded = self.run_while(end, |run| !run.world.is_founded(shard));
        if founded && self.world.servers[&victim].disk_fault.is_none() {
            self.world.exchange_disk(victim);
            self.cut_links(&others, &[victim]);
            self.restore_links(&unaware, &[victim]);
        }
        let until = self.soon(500_000, 1_500_000);
        self.scenario = Some(Scenario::CutOffWithUnaware { victim, unaware, others, until });
    }

    /// Briefly cuts the leader off from every server but its ally. The candidate requests promises
    /// in a higher ballot, which the leader does not see. Only the victim promises, and its message
    /// is delayed.
    fn begin_old_promise(&mut self, roles: OldPromiseRoles) {
        let OldPromiseRoles { leader, ally, victim, late, candidate } = roles;
        self.world.note(|| format!("scenario: {victim} will give {candidate} a promise and lose its disk"));
        self.cut_links(&[candidate], &[leader, ally]);
        self.cut_links(&[leader], &[victim, late]);
        self.cut_links(&[victim], &[late]);
        let election_us = self.world.options.timeouts.election().as_micros() as u64;
        for id in [victim, late, candidate] {
            self.world.jump(id, 3 * election_us as i64);
        }
        let end = Time(self.world.now.0 + election_us / 2);
        if self.run_while(end, |run| !run.has_promised(candidate, candidate)) {
            self.world.pause_link(Endpoint::Server(candidate), Endpoint::Server(late));
            self.world.pause_link(Endpoint::Server(victim), Endpoint::Server(candidate));
            self.world.skew(candidate, FROZEN);
            // The promise must have left the server before its disk is lost.
            let leaves = |run: &Simulation| {
                run.has_promised(victim, candidate) && run.world.now >= run.world.servers[&victim].busy_until
            };
            if self.run_while(end, |run| !leaves(run)) && self.lose_disk(victim) {
                self.restore_links(&[leader], &[victim, late]);
                self.restore_links(&[victim], &[late]);
                self.scenario = Some(Scenario::Admission(roles, self.soon(1_000_000, 3_000_000)));
                return;
            }
        }
        self.end_old_promise(roles);
    }

    /// The victim loses its latest writes. `unaware` campaigns, receives the votes from the old
    /// leader, and dies before it writes its own. The victim receives the new ballot, but not the
    /// values proposed in it.
    fn lose_votes(&mut self, leader: NodeId, victim: NodeId, unaware: NodeId) -> Option<Scenario> {
        self.restore_links(&[unaware], &[leader, victim]);
        self.world.lose_segment(victim);
        if self.world.servers[&victim].running.is_some() {
            return None;
        }
        self.cut_links(&[leader], &[victim]);
        self.world.start(victim);
        let election_us = self.world.options.timeouts.election().as_micros() as u64;
        self.world.jump(unaware, 3 * election_us as i64);
        let end = Time(self.world.now.0 + 2 * election_us);
        let running = |run: &Simulation| run.world.servers[&unaware].running.is_some();
        if self.run_while(end, |run| !run.has_promised(unaware, unaware)) {
            self.world.pause_link(Endpoint::Server(unaware), Endpoint::Server(victim));
            self.world.arm(unaware, Harm::Fuse(0));
            if self.run_while(end, running) {
                self.world.note(|| format!("scenario: {unaware} and {victim} are isolated"));
                self.world.release_heartbeats();
                self.cut_links(&[leader], &[unaware]);
                self.world.start(unaware);
                let until = self.soon(300_000, 1_500_000);
                return Some(Scenario::VotesLost { leader, victim, unaware, until });
            }
            self.world.disarm(unaware);
        }
        self.world.release();
        self.restore_links(&[leader], &[victim]);
        None
    }

    /// Returns the victim's old disk while its new one is about to be admitted. Meanwhile, the
    /// answers of all other servers do not reach the leader.
    fn return_disk(&mut self, leader: NodeId, victim: NodeId, others: Vec<NodeId>) -> Option<Scenario> {
        let server = &self.world.servers[&victim];
        if server.lost || server.disk_fault.is_some() {
            return None;
        }
        for other in &others {
            self.world.network.cut(Endpoint::Server(*other), Endpoint::Server(leader));
        }
        self.world.exchange_disk(victim);
        self.world.coverage.see(Seen::OldDiskBack);
        for _ in 0..5 {
            if let Some(client) = self.any_client() {
                self.submit_random(client);
            }
        }
        Some(Scenario::Returned { leader, others, until: self.soon(50_000, 500_000) })
    }

    /// Whether `leader` has proposed to admit a new disk of `server`, and does not know yet that
    /// the proposal is decided.
    fn proposes_admission(&self, leader: NodeId, server: NodeId) -> bool {
        let Some(replica) = self.replica(leader).filter(|replica| replica.is_leader()) else { return false };
        let open = (replica.decided().0 + 1..).map_while(|slot| replica.entry(Slot(slot)));
        open.flat_map(|(_, value)| command::rejoined(value)).any(|(admitted, _)| admitted == server)
    }

    /// The replica of a running server.
    fn replica(&self, id: NodeId) -> Option<&Replica> {
        self.world.servers[&id].running.as_ref().map(|r| r.shard.replica())
    }

    /// Whether server `id` is running and gave its latest promise to `candidate`.
    fn has_promised(&self, id: NodeId, candidate: NodeId) -> bool {
        self.replica(id).is_some_and(|r| r.promised().leader() == Some(candidate))
    }

    /// Advances event by event while `holds` is true. Returns true as soon as it is false, and
    /// false if the time `end` comes first or no event is left.
    pub(crate) fn run_while(&mut self, end: Time, holds: impl Fn(&Simulation) -> bool) -> bool {
        while holds(self) {
            if self.world.now >= end || !self.world.step() {
                return false;
            }
        }
        true
    }

    /// Kills a server and replaces its disk at once. Does nothing and returns false if the server
    /// is stopped, or its cluster cannot spare it.
    pub(crate) fn lose_disk(&mut self, id: NodeId) -> bool {
        if self.world.servers[&id].running.is_none() || !self.world.can_spare(id) {
            return false;
        }
        self.world.stop(id, StopCause::ProcessDies);
        self.world.wipe(id);
        self.world.start(id);
        self.world.replace_disk(id);
        true
    }

    /// Returns a random time between `at_least_us` and `below_us` from now.
    fn soon(&mut self, at_least_us: u64, below_us: u64) -> Time {
        Time(self.world.now.0 + at_least_us + self.below(below_us - at_least_us))
    }

    /// Cuts the links between two groups of servers.
    pub(crate) fn cut_links(&mut self, some: &[NodeId], others: &[NodeId]) {
        for (a, b) in pairs(some, others) {
            self.world.network.cut(a, b);
        }
    }

    /// Restores the links between two groups of servers.
    fn restore_links(&mut self, some: &[NodeId], others: &[NodeId]) {
        for (a, b) in pairs(some, others) {
            self.world.network.uncut(a, b);
        }
    }
}

fn pairs(some: &[NodeId], others: &[NodeId]) -> Vec<(Endpoint, Endpoint)> {
    let there = some.iter().flat_map(|a| others.iter().map(|b| (Endpoint::Server(*a), Endpoint::Server(*b))));
    there.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}
