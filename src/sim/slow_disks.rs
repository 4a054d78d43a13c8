//! A further bank for some seeds, whose disks are slow from its start (P6).
//!
//! The servers have the default timeouts. After the usual faults, each cluster must elect a leader,
//! and keep it under load and through a pause of the load. Then a leader fails, and the same must
//! hold again. The client knows that the majorities live, as the runner of a set file does, so none
//! of its requests may fail for lack of time.
//!
//! Most runs stay slow to their end. In the others, the disks recover, and so must the timeouts.
//! Then only a leader's disk becomes slow, and a quicker server must take over.

use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::types::{Ballot, Reason, ShardId, Time};
use crate::coordinator::{Detail, Input, Op, Outcome};
use crate::sim::chaos::{SeedSummary, Simulation};
use crate::sim::checks::bounds;
use crate::sim::plan::Plan;
use crate::sim::workload::SplitMix64;
use crate::sim::world::trace::TraceSink;

/// One in this many seeds simulates the further bank.
const SEEDS_PER_RUN: u64 = 16;
/// A pause of the load, which is long enough for a server to forget its long turns.
const PAUSE_US: u64 = 25_000_000;
const REQUESTS: usize = 6;

pub(super) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 9
}

/// Simulates the bank. Panics with the number of a violated rule.
pub(super) fn run(seed: u64, trace: &TraceSink) -> SeedSummary {
    let mut run = Simulation::new(draw_plan(&mut SplitMix64::new(seed ^ 0x510e)), trace.clone(), None);
    run.world.note(|| format!("a bank with slow disks begins: {:?}", run.plan));
    run.run_with_faults();
    run.heal();
    let healed = run.world.now;
    run.await_calm_network();
    run.await_step("the work is finished", |run| run.world.unfinished_work().is_none());
    let quiescence_us = run.world.now.0 - healed.0;

    let client = run.world.add_client();
    let shards = run.world.options.roster().shards().collect();
    run.world.pass_to_client(client, Input::LiveShards(shards));
    run.check_requests(client);
    run.check_leaders_stay(client, PAUSE_US);
    if run.fail_spare_leader() {
        run.check_requests(client);
        run.check_leaders_stay(client, 0);
    }
    if run.world.rng.one_in(4) {
        run.check_timeouts_shrink();
        run.check_slow_leader_leaves(client);
    }
    let is_search_complete = run.world.check_transcripts();
    run.summary(seed, quiescence_us, is_search_complete)
}

fn draw_plan(rng: &mut SplitMix64) -> Plan {
    let mut plan = Plan::with_default_settings(rng, |_| true);
    let slowest_us = bounds::SLOWEST_SYNC.as_micros() as u64 >> rng.below(6);
    plan.options.sync_us = (slowest_us / (1 + rng.below(3)), slowest_us);
    plan
}

impl Simulation {
    fn await_step(&mut self, what: &str, is_done: impl Fn(&Simulation) -> bool) {
        let (_, sync_us) = self.world.options.sync_us;
        let limit = bounds::SLOW_WORK + Duration::from_micros(sync_us) * bounds::SLOW_WORK_SYNCS;
        let end = self.world.now + limit;
        while !is_done(self) {
            assert!(self.world.now < end, "P6: with syncs of {sync_us} µs, {limit:?} pass before {what}");
            self.pass_time(sync_us);
        }
    }

    /// Waits for a leader in each shard, and then for the outcomes of some transfers and reads.
    fn check_requests(&mut self, client: u32) {
        self.check_request(client, Op::Confirm { anew: true });
        for _ in 0..REQUESTS {
            let Some(transfer) = self.new_transfer(client) else { break };
            self.check_request(client, Op::Transfer(transfer));
            self.check_request(client, Op::Read(transfer.to, Detail::Balance));
        }
    }

    fn check_request(&mut self, client: u32, op: Op) {
        let tag = self.world.submit(client, op);
        self.await_step("a request is answered", |run| {
            run.world.clients[&client].submissions[&tag].is_answered()
        });
        let submission = &self.world.clients[&client].submissions[&tag];
        let is_timeout = |outcome: &Outcome| {
            outcome.is_unknown()
                || matches!(outcome.reason(), Some(Reason::NoQuorum | Reason::LockContention))
        };
        assert!(
            !submission.outcomes.iter().any(is_timeout),
            "P6: {:?} ends as {:?} in a bank that is only slow",
            submission.op,
            submission.outcomes
        );
    }

    fn check_leaders_stay(&mut self, client: u32, pause_us: u64) {
        let before = self.highest_ballots();
        self.pass_time(pause_us);
        self.check_requests(client);
        assert_eq!(
            self.highest_ballots(),
            before,
            "P6: a leader has changed, and all disks are equally slow"
        );
    }

    fn highest_ballots(&self) -> Vec<Option<Ballot>> {
        let roster = self.world.options.roster();
        let promised = |id| Some(self.world.servers[&id].running_if_up()?.shard.replica().promised());
        roster.shards().map(|shard| roster.servers_of(shard).filter_map(promised).max()).collect()
    }

    /// Unplugs the leader of the first shard, if a majority remains. Returns whether it did.
    fn fail_spare_leader(&mut self) -> bool {
        let roster = self.world.options.roster();
        let votes =
            |id: &_| self.world.servers[id].running_if_up().is_some_and(|r| r.shard.replica().is_voter());
        let voters: Vec<_> = roster.servers_of(ShardId(1)).filter(votes).collect();
        let leader = voters.iter().find(|id| self.world.servers[id].leads());
        let Some(leader) = leader.filter(|_| voters.len() > roster.majority()) else { return false };
        self.world.fail(*leader);
        true
    }

    fn check_slow_leader_leaves(&mut self, client: u32) {
        let roster = self.world.options.roster();
        let latest_leader = |run: &Simulation| run.highest_ballots()[0].and_then(|ballot| ballot.leader());
        let Some(leader) = latest_leader(self).filter(|_| roster.cluster_size() > 1) else { return };
        // Its syncs take about half an election timeout, so no follower suspects it.
        self.world.options.sync_us = (400, 500);
        self.world.slow_disk(leader, 350);
        for _ in 0..bounds::SLOW_LEADER_TRANSFERS {
            // A leader that waits for its disk may not know yet that it has a successor.
            if latest_leader(self).is_some_and(|id| id != leader && self.world.servers[&id].leads()) {
                return;
            }
            let Some(transfer) = self.new_transfer(client) else { return };
            self.check_request(client, Op::Transfer(transfer));
        }
        panic!("P6: {leader} keeps leading, although only its disk is slow");
    }

    fn check_timeouts_shrink(&mut self) {
        self.world.options.sync_us = (50, 500);
        // The turns that have begun are still slow.
        let turns_end =
            self.world.servers.values().filter(|server| server.is_up()).map(|server| server.busy_until);
        let end = turns_end.fold(self.world.now, Time::max) + bounds::TIMEOUTS_RETURN;
        self.pass_time(end.0 - self.world.now.0);

        for running in self.world.servers.values().filter_map(|server| server.running_if_up()) {
            let id = running.shard.id();
            assert_eq!(
                *running.shard.cluster_timeouts().longest(),
                Timeouts::default(),
                "P6: the timeouts of {id} stay long"
            );
        }
    }
}
