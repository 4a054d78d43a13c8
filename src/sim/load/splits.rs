//! An operator that splits shards while faults strike. A split moves half of a parent shard's named
//! accounts to a child, at an event called the *cut*. The operator chooses its steps like `bank
//! split`, but from the states of random servers, however stale. Its orders may arrive again much
//! later.

use crate::bank::command::SplitStep;
use crate::bank::named::SplitStatus;
use crate::bank::named::split_plan::{self, NextStep};
use crate::base::config::{BucketMap, Cut};
use crate::base::types::{NodeId, Reason, ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::ledger::{Account, Limit, Request};
use crate::shard::Input;
use crate::sim::chaos::Simulation;
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::faults::wall_clocks::WallFaults;
use crate::sim::plan::Plan;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::network::Endpoint;

/// Mixed into the seed. Another value changes which seeds split, and with that the runs that the
/// tests and the planted bugs name.
const SALT: u64 = 0x2_f688_4900_0000;
const MAX_CLUSTERS: u16 = 5;
/// The number of steps for which clients work during each split in the healed world, and after the
/// last split.
const STEPS_WITH_LOAD: u64 = 40;

/// One split of a run.
#[derive(Clone, Copy, Debug)]
pub struct PlannedSplit {
    parent: ShardId,
    child: ShardId,
    /// The split begins at this time, or when the previous split has ended.
    start: Time,
    /// The probability that the operator acts, per thousand steps.
    pace: u64,
}

#[derive(Default)]
pub(crate) struct Operator {
    /// The number of splits that the operator has seen finish.
    finished: usize,
    statuses: VecMap<ShardId, SplitStatus>,
    /// The distinct orders that the operator has given.
    orders: Vec<(ShardId, SplitStep)>,
    /// The number of cuts for which `harm_cut` has already drawn a fault.
    harmed_cuts: usize,
}

impl Plan {
    /// Plans splits, with their added clusters, in two of five runs with named accounts. The other
    /// plans stay unchanged.
    pub(crate) fn choose_splits(&mut self) {
        let rng = &mut SplitMix64::new(self.options.seed ^ SALT);
        if rng.below(5) >= 2 || self.swarm.ledger == 0 {
            return;
        }
        let founders = self.options.topology.clusters;
        self.options.added_clusters = (1 + rng.below(3) as u16).min(MAX_CLUSTERS - founders);
        let roster = self.options.roster();
        let mut start = Time(rng.below(self.chaos_us / 2));
        for child in roster.shards().skip(founders.into()) {
            let back = if rng.one_in(3) { 0 } else { rng.below(child.index() as u64) as u16 };
            let pace = [100, 300, 1000][rng.below(3) as usize];
            start.0 += rng.below(1_000_000);
            self.splits.push(PlannedSplit { parent: ShardId(child.0 - 1 - back), child, start, pace });
            self.chaos_us += 1_000_000;
            if rng.one_in(3) {
                self.options.provisional.extend(roster.servers_of(child));
            }
        }
        // Only witnesses compare digests when they start. A server needs that comparison to
        // continue a journal that was confirmed between two regular comparisons, as happens at a
        // cut.
        self.options.rollout = self.options.rollout.clone().with_witnesses();
        self.holders = self.holders.max(roster.clusters().into());
        self.wall_faults = WallFaults::draw(rng, &roster);
        // A split needs each cluster to be available at some time, so faults are repaired more
        // often.
        if !rng.one_in(4) {
            self.swarm.mend = self.swarm.mend.max(50);
        }
    }

    /// The owners of the buckets after all splits.
    pub(crate) fn final_map(&self) -> BucketMap {
        let mut map = self.options.topology.placement().founding_map();
        for (nanos, &PlannedSplit { parent, child, .. }) in (0..).zip(&self.splits) {
            map.learn(&[Cut { nanos, parent, child, buckets: map.buckets(parent).upper_half() }]);
        }
        map
    }
}

impl World {
    /// Asks the servers of a shard to propose a step of a split.
    pub fn order_split(&mut self, shard: ShardId, step: SplitStep) {
        self.note(|| format!("{shard} gets the order: {step}"));
        for id in self.options.roster().servers_of(shard) {
            if self.servers[&id].is_up() {
                self.push(id, Input::Split(step));
            }
        }
    }

    /// Returns the next step of a split, according to the decided logs instead of a server's state.
    fn true_next(&self, PlannedSplit { parent, child, .. }: PlannedSplit) -> NextStep {
        let statuses: Vec<_> = (1..=child.0).map(|shard| self.checker.split_status(ShardId(shard))).collect();
        split_plan::next(&statuses, parent, 0, true)
            .unwrap_or_else(|e| panic!("G1: {parent} cannot split: {e}"))
    }
}

impl Simulation {
    /// Returns the next split, if one is left.
    fn pending_split(&self) -> Option<PlannedSplit> {
        self.plan.splits.get(self.operator.finished).copied()
    }

    pub(crate) fn continue_splitting(&mut self) {
        if !self.operator.orders.is_empty() && self.chance(20) {
            let any = self.below(self.operator.orders.len() as u64) as usize;
            let (shard, step) = self.operator.orders[any];
            self.world.order_split(shard, step);
        }
        if let Some(split) = self.pending_split()
            && split.start <= self.world.now
            && self.chance(split.pace)
        {
            self.operate(split);
        }
    }

    /// Polls the shards, and orders the next step of `split` or records that it has finished.
    fn operate(&mut self, split: PlannedSplit) {
        for shard in 1..=split.child.0 {
            self.poll_status(ShardId(shard));
        }
        let statuses: Vec<SplitStatus> = self.operator.statuses.values().cloned().collect();
        if statuses.len() <= split.child.index() {
            return;
        }
        let true_next = self.world.true_next(split);
        let hears_parent = self.world.options.roster().servers_of(split.child).any(|id| {
            let server = &self.world.servers[&id];
            let now = server.clock.local(self.world.now);
            server.running.as_ref().is_some_and(|running| running.shard.hears_parent(now))
        });
        match split_plan::next(&statuses, split.parent, self.world.rng.next_u64(), hears_parent) {
            Ok(NextStep::Propose(shard, step)) => {
                if !self.operator.orders.contains(&(shard, step)) {
                    self.operator.orders.push((shard, step));
                }
                self.world.order_split(shard, step);
            }
            Ok(NextStep::Done) => {
                assert_eq!(true_next, NextStep::Done, "G4: the operator takes {split:?} for finished");
                self.operator.finished += 1;
            }
            // The decided states cause no error, so an error comes from a server that lags.
            Ok(NextStep::Copying { .. } | NextStep::AwaitingContact | NextStep::Finishing) | Err(_) => {}
        }
    }

    /// Reads the split status from a random server of `shard`. Without an answer, the operator
    /// keeps the previous status.
    fn poll_status(&mut self, shard: ShardId) {
        let roster = self.world.options.roster();
        let id = roster.servers_of(shard).nth(self.below(roster.cluster_size() as u64 + 1) as usize);
        if let Some(server) = id.map(|id| &self.world.servers[&id])
            && let Some(running) = &server.running
            && !server.misreading.is_present()
        {
            self.operator.statuses.insert(shard, running.shard.bank().split_status());
        }
    }

    /// Often crashes or stalls the parent or the child of a cut that was just decided.
    pub(crate) fn harm_cut(&mut self) {
        let Some(&Cut { parent, child, .. }) = self.world.checker.map().cuts().get(self.operator.harmed_cuts)
        else {
            return;
        };
        self.operator.harmed_cuts += 1;
        let side = if self.world.rng.one_in(2) { parent } else { child };
        let fault = self.below(6);
        let length_us = self.below(1_000_000);
        for id in self.world.options.roster().servers_of(side) {
            match fault {
                0 if self.world.servers[&id].leads() => self.world.crash(id),
                1 if self.world.servers[&id].is_up() => self.world.crash(id),
                2 => self.world.stall(id, length_us),
                _ => {}
            }
        }
    }

    /// Checks that the remaining splits end in the healed world, while clients work.
    pub(crate) fn finish_splits(&mut self) {
        if self.pending_split().is_none() {
            return;
        }
        while let Some(split) = self.pending_split()
            && self.finish_split(split)
        {}
        for _ in 0..STEPS_WITH_LOAD {
            self.work_calmly();
        }
        self.await_quiescence();
    }

    /// Drives `split` to its end. Returns false if faults have destroyed a part of a journal that
    /// the split needs.
    fn finish_split(&mut self, split: PlannedSplit) -> bool {
        let end = self.world.now + bounds::HEALING;
        let finished = self.operator.finished;
        let mut steps = 0;
        while self.operator.finished == finished {
            if self.world.now >= end {
                let is_complete =
                    [split.parent, split.child].into_iter().all(|side| self.world.has_every_part(side));
                assert!(
                    !is_complete,
                    "G1: long after healing, {split:?} is at {:?}",
                    self.world.true_next(split)
                );
                return false;
            }
            self.operate(split);
            if steps < STEPS_WITH_LOAD {
                self.work_calmly()
            } else {
                self.pass_time(50_000)
            }
            steps += 1;
        }
        true
    }

    /// Checks that a new client can write to a child while it reaches no founding shard, and to the
    /// founding shards once it reaches them again (G11).
    pub(crate) fn write_without_founders(&mut self) {
        let map = self.world.checker.map().clone();
        let Some(child) = map.cuts().first().map(|cut| cut.child) else { return };
        if self.operator.finished == 0 {
            return;
        }
        self.await_calm_network();
        let client = self.world.add_client();
        let founders: Vec<NodeId> = self.world.options.topology.roster().servers().collect();
        for server in &founders {
            self.world.network.cut(Endpoint::Client(client), Endpoint::Server(*server));
        }
        let is_written = self.open_account_in(client, &map, child);
        self.world.coverage.see_if(is_written, Seen::WrittenWithoutFounders);
        for server in &founders {
            self.world.network.uncut(Endpoint::Client(client), Endpoint::Server(*server));
        }
        self.await_calm_network();
        self.submit_and_wait(client, Op::Confirm { anew: true });
        self.open_account_in(client, &map, ShardId(1));
    }

    /// Opens a new account in `shard`, and returns whether that has succeeded. Panics
    /// unless a fault or a limit of the run has prevented it.
    fn open_account_in(&mut self, client: u32, map: &BucketMap, shard: ShardId) -> bool {
        let mut names = (0..).map(|n| format!("late{n}/EUR").parse::<Account>().expect("a valid name"));
        let account = names.find(|name| name.home_in(map) == Some(shard)).expect("the shard has buckets");
        let crashes = self.world.coverage.count(Seen::Crashed);
        let op = self.next_submission(Request::open(&account, Limit::ZERO));
        let tag = self.world.submit(client, op);
        let end = self.world.now + bounds::HEALING;
        while self.world.clients[&client].submissions[&tag].outcomes.is_empty() && self.world.now < end {
            self.pass_time(10_000);
        }
        let outcome = self.world.clients[&client].submissions[&tag].outcomes.first();
        let is_excused = matches!(
            outcome,
            Some(Outcome::Write(WriteOutcome::Aborted(Reason::NoSession | Reason::StorageFull)))
        ) || self.world.coverage.count(Seen::Crashed) > crashes
            || !self.world.has_every_part(shard);
        let has_succeeded =
            matches!(outcome, Some(Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))));
        assert!(has_succeeded || is_excused, "G11: {shard} is healthy, and a write gets {outcome:?}");
        has_succeeded
    }

    fn work_calmly(&mut self) {
        self.pass_time(10_000);
        self.work();
    }
}
