//! One random run of the simulator. Clients submit operations while faults are injected. Then the
//! world is *healed*, which means that the faults are repaired, and it must become quiescent
//! (finish all work) within a bounded virtual time.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::types::{AccountId, NodeId, Reason, ShardId, Time, Transfer, TxnId, Value};
use crate::coordinator::{Detail, Op, Outcome, WriteOutcome};
use crate::sim::checks::bounds;
use crate::sim::checks::recovery::Disasters;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::faults::power::StopCause;
use crate::sim::faults::scenarios::Scenario;
use crate::sim::load::hold_lists::HoldList;
use crate::sim::load::keys::KeyedOp;
use crate::sim::load::ledger::LedgerLoad;
use crate::sim::load::pipelines::PipelineLoad;
use crate::sim::load::readers::Readers;
use crate::sim::load::resizing::Ambush;
use crate::sim::load::splits::Operator;
use crate::sim::plan::{FAST_US, FORGETFUL_MS, Plan};
use crate::sim::serializability::ledger::Transcript;
use crate::sim::world::network::{Endpoint, Weather};
use crate::sim::world::trace::TraceSink;
use crate::sim::world::{Options, World};
use crate::trace::Recorder;

/// A coordinator with this many unanswered operations gets no further random ones.
pub(crate) const MAX_OPEN_OPERATIONS: usize = 40;

/// Statistics of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeedSummary {
    pub seed: u64,
    /// A hash of the run's packets, faults and final states. Identical runs have the same hash.
    pub hash: u64,
    /// The number of transactions that took effect in all their shards.
    pub committed: u64,
    /// The number of submitted operations, such as transfers and reads.
    pub submitted: u64,
    /// The virtual time of the whole run.
    pub virtual_us: u64,
    /// The virtual time from healing to quiescence.
    pub quiescence_us: u64,
    /// Whether the search for a serial order of the clients' operations finished within its budget.
    /// If it finished, such an order exists.
    pub is_search_complete: bool,
    pub coverage: Coverage,
}

/// A server that receives the messages of its peers with a growing delay.
pub(crate) struct Clogged {
    pub server: NodeId,
    /// The delay that each step adds. It is small enough that the server does not give up its
    /// leadership.
    pub step_us: u64,
    /// The number of steps until the server's outgoing messages are dropped as well.
    pub steps: u64,
}

/// One run in progress: the world, the plan, and the state of the load and of the faults.
pub(crate) struct Simulation {
    pub world: World,
    pub plan: Plan,
    /// The transfers drawn for each client, as (client, from, to, amount). The checker identifies a
    /// transaction by its transfers, so a client repeats one only under a key or a client-chosen
    /// id.
    pub(crate) used_transfers: BTreeSet<(u32, u64, u64, i64)>,
    /// Links that keep failing and recovering.
    pub flapping: Vec<(Endpoint, Endpoint)>,
    pub clogged: Option<Clogged>,
    /// The targeted sequence of faults that is in progress.
    pub scenario: Option<Scenario>,
    /// The transactions with client-chosen ids, the latest last.
    pub with_client_ids: Vec<(TxnId, Op)>,
    /// The transactions with idempotency keys, the latest last.
    pub keyed: Vec<KeyedOp>,
    pub ledger: LedgerLoad,
    pub readers: Readers,
    pub hold_list: Option<HoldList>,
    pub disasters: Disasters,
    pub pipelines: PipelineLoad,
    pub operator: Operator,
    pub ambush: Option<Ambush>,
    /// Servers that stay down when everything else heals.
    kept_down: BTreeSet<NodeId>,
}

/// Executes and checks the run of a seed. The recorder receives every message.
pub(crate) fn run_recorded(seed: u64, trace: TraceSink, recorder: Option<&Recorder>) -> SeedSummary {
    judge(seed, Simulation::new(Plan::draw(seed), trace, recorder))
}

/// Executes and checks a run that has just begun.
pub(crate) fn judge(seed: u64, mut run: Simulation) -> SeedSummary {
    let quiescence_us = run_phases(&mut run);
    let is_search_complete = run.world.check_transcripts();
    run.lose_files();
    run.summary(seed, quiescence_us, is_search_complete)
}

/// Runs a seed, and returns the decided values of each shard.
pub fn decided_logs(seed: u64) -> Vec<(ShardId, Vec<Value>)> {
    let world = simulate(seed);
    let shards = world.roster().shards();
    shards.map(|shard| (shard, world.checker.values(shard).to_vec())).collect()
}

/// Runs a seed, and returns everything that has happened to its named accounts.
pub fn ledger_transcript(seed: u64) -> Transcript {
    simulate(seed).ledger_transcript()
}

/// Runs a seed, and returns its world.
fn simulate(seed: u64) -> World {
    let mut run = Simulation::new(Plan::draw(seed), TraceSink::Off, None);
    run_phases(&mut run);
    run.world
}

/// Executes all phases of a run. Returns the virtual time from healing to quiescence, in
/// microseconds.
fn run_phases(run: &mut Simulation) -> u64 {
    run.world.has_pipelines = run.pipelines.is_on();
    run.run_with_faults();
    run.world.has_pipelines = false;
    run.heal();
    let quiescence_us = run.await_quiescence();
    run.finish_splits();
    run.finish_changes();
    run.world.reads_back = false;
    run.check_consecutive_transfers();
    run.check_service();
    run.write_without_founders();
    run.pay_slow_payee();
    run.finish_journals();
    run.check_sessions_expire();
    run.finish_ledger();
    run.world.check_pipelines();
    run.world.check_listings();
    run.world.check_statements();
    run.disasters.check(&mut run.world);
    quiescence_us
}

impl Simulation {
    pub(crate) fn new(plan: Plan, trace: TraceSink, recorder: Option<&Recorder>) -> Simulation {
        let seed = plan.options.seed;
        let mut world = World::new(Options { trace, ..plan.options.clone() });
        world.chatter = true;
        world.thread_lag_us = plan.thread_lag_us;
        world.seek_us = plan.seek_us;
        world.refuses_connections = plan.refuses_connections;
        world.network.bandwidth.usual = plan.bytes_per_second;
        world.buffer_bytes = plan.buffer_bytes;
        world.reads_back = plan.swarm.queries > 0;
        if let Some(recorder) = recorder {
            world.record(recorder);
        }
        for _ in 0..plan.coordinators {
            world.add_client();
        }
        let mut run = Simulation {
            world,
            plan,
            used_transfers: BTreeSet::new(),
            flapping: Vec::new(),
            clogged: None,
            scenario: None,
            with_client_ids: Vec::new(),
            keyed: Vec::new(),
            ledger: LedgerLoad::default(),
            readers: Readers::default(),
            hold_list: None,
            disasters: Disasters::new(seed),
            pipelines: PipelineLoad::new(seed),
            operator: Operator::default(),
            ambush: None,
            kept_down: BTreeSet::new(),
        };
        run.set_wall_clocks();
        run
    }

    /// Draws a random number in `0..bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.world.rng.below(bound)
    }

    /// Returns true with a probability of `per_thousand` in a thousand.
    pub(crate) fn chance(&mut self, per_thousand: u64) -> bool {
        self.world.rng.below(1000) < per_thousand
    }

    pub(crate) fn any_server(&mut self) -> NodeId {
        let roster = self.world.roster();
        let index = self.below(roster.server_count() as u64) as usize;
        roster.servers().nth(index).expect("the index is below their number")
    }

    /// Returns a random server that considers itself a leader, or any server if there is none.
    pub(crate) fn any_leader(&mut self) -> NodeId {
        let all: Vec<NodeId> = self.world.servers.values().filter(|s| s.leads()).map(|s| s.id).collect();
        match all.len() {
            0 => self.any_server(),
            n => all[self.below(n as u64) as usize],
        }
    }

    pub(crate) fn any_client(&mut self) -> Option<u32> {
        let all: Vec<u32> = self.world.clients.keys().copied().collect();
        (!all.is_empty()).then(|| all[self.world.rng.below(all.len() as u64) as usize])
    }

    pub(crate) fn any_endpoint(&mut self) -> Endpoint {
        let id = self.any_server();
        match self.any_client() {
            Some(client) if self.world.rng.one_in(4) => Endpoint::Client(client),
            _ => Endpoint::Server(id),
        }
    }

    /// Runs the phase with faults: every ten milliseconds, injects faults, repairs some, and
    /// submits operations.
    pub(crate) fn run_with_faults(&mut self) {
        if self.plan.swarm.scenario > 0 {
            self.begin_founding_scenario();
        }
        while self.world.now.0 < self.plan.chaos_us {
            let end = Time(self.world.now.0 + 10_000);
            self.await_switch(end);
            self.world.run_until(end);
            self.disturb();
            self.work();
        }
    }

    /// Takes one step: injects and repairs faults, and lets the operator act.
    pub(crate) fn disturb(&mut self) {
        self.inject_faults();
        self.repair_faults();
        self.grow();
        self.flap();
        self.clog();
        self.advance_scenario();
        self.continue_splitting();
        self.continue_resizing();
    }

    /// Lets the clients take one step.
    pub(crate) fn work(&mut self) {
        self.continue_reading();
        self.continue_listing_holds();
        self.continue_pipelining();
        self.disasters.take_sample(&self.world);
        if self.plan.swarm.give_up > 0
            && self.chance(self.plan.swarm.give_up)
            && let Some(client) = self.any_client()
        {
            self.world.give_up(client);
        }
        for _ in 0..1 + self.below(3) {
            if self.chance(self.plan.swarm.submit)
                && let Some(client) = self.any_client()
            {
                self.submit_random(client);
            }
        }
    }

    /// Sometimes tells a random cluster to add numbered accounts, until all clusters have the
    /// planned ones. An operator retries in the same way.
    fn grow(&mut self) {
        let Some(last) = self.plan.later.iter().copied().max() else { return };
        if self.chance(20) && self.world.checker.is_growth_pending(last) {
            self.world.grow(last.0);
        }
    }

    fn flap(&mut self) {
        let down = self.chance(500);
        for (from, to) in &self.flapping {
            if down {
                self.world.network.cut_as(*from, *to, Seen::LinkFlapping);
            } else {
                self.world.network.uncut(*from, *to);
            }
        }
    }

    /// Adds one step of delay to the messages for the clogged server, as if a queue filled up.
    /// After the last step, its outgoing messages are dropped as well. Its peers then elect a new
    /// leader while their answers to the old leader are still in flight (P5).
    fn clog(&mut self) {
        let Some(Clogged { server, step_us, steps }) = &mut self.clogged else { return };
        self.world.lag_behind(*server, *step_us);
        *steps -= 1;
        if *steps == 0 {
            self.world.silence(*server);
            self.clogged = None;
        }
    }

    /// Lets `client` submit a random operation, unless it has too many unanswered ones.
    pub(crate) fn submit_random(&mut self, client: u32) {
        let open = self.world.clients[&client].submissions.values().filter(|a| !a.is_answered()).count();
        if open >= MAX_OPEN_OPERATIONS {
            return;
        }
        if self.plan.swarm.ledger > 0 && self.chance(self.plan.swarm.ledger) {
            return self.submit_to_ledger(client);
        }
        if self.plan.swarm.client_ids > 0 && self.chance(self.plan.swarm.client_ids) {
            return self.submit_with_client_id(client);
        }
        if self.plan.swarm.keyed > 0 && self.chance(self.plan.swarm.keyed) {
            return self.submit_with_key(client);
        }
        if self.world.rng.one_in(50) {
            let server = self.any_server();
            self.world.hint(client, server);
            let op = match self.below(3) {
                0 => Op::AwaitIdle,
                n => Op::Confirm { anew: n == 1 },
            };
            self.world.submit(client, op);
            return;
        }
        if self.chance(self.plan.reads) {
            let account = self.any_account();
            let in_full = self.plan.swarm.keyed > 0 && self.world.rng.one_in(4);
            self.world.submit(
                client,
                if in_full {
                    Op::Read(account, Detail::WithReserved)
                } else {
                    Op::Read(account, Detail::Balance)
                },
            );
            return;
        }
        if self.chance(self.plan.swarm.transactions) {
            let transfers = self.new_transaction(client);
            if transfers.len() > 1 {
                self.world.submit(client, Op::Transaction { id: None, transfers: transfers.into() });
            }
            return;
        }
        if let Some(transfer) = self.new_transfer(client) {
            self.world.submit(client, Op::Transfer(transfer));
        }
    }

    /// Returns a random numbered account that the bank has from the beginning, or gets later.
    pub(crate) fn any_account(&mut self) -> AccountId {
        let first = self.world.options.topology.accounts;
        match self.world.rng.below(first + self.plan.later.len() as u64) {
            number if number < first => AccountId(1 + number),
            number => self.plan.later[(number - first) as usize],
        }
    }

    /// Returns a random transfer that `client` has not submitted before, or `None` if 20 draws find
    /// none.
    pub(crate) fn new_transfer(&mut self, client: u32) -> Option<Transfer> {
        for _ in 0..20 {
            let from = self.any_account();
            let to = self.any_account();
            let amount = (self.plan.unit * (1 + self.world.rng.below(12))) as i64;
            if from != to && self.used_transfers.insert((client, from.0, to.0, amount)) {
                return Some(Transfer { from, to, amount });
            }
        }
        None
    }

    /// Returns the transfers of a random transaction. In some transactions, the payee of one
    /// transfer is the payer of the next.
    fn new_transaction(&mut self, client: u32) -> Vec<Transfer> {
        let count = 2 + self.below(3);
        let mut transfers: Vec<Transfer> = Vec::new();
        for _ in 0..count {
            let previous_payee = match transfers.last() {
                Some(last) if self.world.rng.one_in(3) => Some(last.to),
                _ => None,
            };
            let Some(mut transfer) = self.new_transfer(client) else { break };
            if let Some(payer) = previous_payee
                && payer != transfer.to
                && self.used_transfers.insert((client, payer.0, transfer.to.0, transfer.amount))
            {
                transfer.from = payer;
            }
            transfers.push(transfer);
        }
        transfers
    }

    /// Repairs the faults, except wrong wall clocks and some faults that are armed but have not
    /// struck yet. Servers whose disks are lost stay down. In half of the runs, further servers
    /// stay down with them, up to a minority of each cluster.
    pub(crate) fn heal(&mut self) {
        self.world.note(|| "healing".into());
        let roster = self.world.roster();
        for id in roster.servers() {
            self.world.wipe_undetected_rollback(id);
        }
        // A restart makes a server discover the damage on its disk.
        for id in roster.servers() {
            if self.world.servers[&id].disk_fault.is_some() && self.world.servers[&id].running.is_some() {
                self.world.crash(id);
                self.world.start(id);
            }
        }
        let new = roster.servers().filter(|id| self.world.needs_all_founders(*id));
        for id in new.collect::<Vec<_>>() {
            self.make_startable(id);
        }
        self.heal_changes();
        let kept_down = self.choose_kept_down();
        self.mend_network();
        self.end_hearsay();
        self.steady_network(self.plan.steady_us);
        self.world.thread_lag_us = self.world.thread_lag_us.min(FAST_US);
        let now = self.world.now;
        for id in roster.servers() {
            self.world.skew(id, 1_000_000);
            self.world.slow_disk(id, 1);
            self.world.free_disk(id);
            if kept_down.contains(&id) {
                if self.world.servers[&id].is_up() {
                    self.world.fail(id);
                }
                continue;
            }
            self.world.disarm(id);
            if self.world.servers[&id].leaves_by.is_some() {
                self.world.stop(id, StopCause::ProcessDies);
            }
            // If no digest comparison is due, a server with a wrong state may never notice it.
            if self.world.servers[&id].misreading.is_present() && !self.world.must_stop(id) {
                self.world.crash(id);
            }
            if self.world.servers[&id].running.is_some() {
                self.world.recover(id);
            } else {
                self.world.start(id);
            }
        }
        let clients: Vec<u32> = self.world.clients.keys().copied().collect();
        for client in clients {
            self.world.clients.entry(client).and_modify(|c| c.clock.run_at(now, 1_000_000));
            self.world.pause_client(client, false);
        }
        self.kept_down = kept_down;
    }

    /// Like [`Simulation::heal`], but no server stays down. No disk may be lost.
    pub(crate) fn heal_all(&mut self) {
        self.heal();
        for id in std::mem::take(&mut self.kept_down) {
            self.world.disarm(id);
            if self.world.servers[&id].running.is_some() {
                self.world.recover(id);
            }
        }
        self.pass_time(0);
    }

    /// Chooses the servers that stay down: those that are lost, and sometimes others.
    fn choose_kept_down(&mut self) -> BTreeSet<NodeId> {
        let roster = self.world.roster();
        // A server with a wrong state counts as missing. If it were one of only two servers left,
        // neither could determine whose state is wrong (P4).
        let is_missing = |id: &NodeId| {
            let server = &self.world.servers[id];
            server.is_unreliable() || server.misreading.is_present() || self.world.lacks_founding(*id)
        };
        let gone: BTreeSet<NodeId> = roster.servers().filter(is_missing).collect();
        // A server that waits for its admission is part of no majority, but must not stay down.
        let waits = |id: &NodeId| {
            let server = &self.world.servers[id];
            server.disk_fault.is_none() && !server.lost
        };
        let mut kept_down: BTreeSet<NodeId> = gone.iter().copied().filter(|id| !waits(id)).collect();
        if self.world.rng.one_in(2) {
            for shard in roster.shards() {
                if !self.world.is_founded(shard) {
                    continue;
                }
                let members: Vec<NodeId> = roster.servers_of(shard).collect();
                let electorates = self.world.electorates(shard);
                for _ in 0..roster.spare_of(shard) {
                    let id = members[self.below(members.len() as u64) as usize];
                    let missing = |m: &&NodeId| kept_down.contains(*m) || gone.contains(*m);
                    let has_spare =
                        |all: &BTreeSet<NodeId>| all.iter().filter(missing).count() < all.len() / 2;
                    // A change needs every server that joins.
                    if electorates.iter().all(has_spare) && !roster.lineup(shard).joining.contains(&id) {
                        kept_down.insert(id);
                    }
                }
            }
        }
        kept_down
    }

    /// Makes a server able to start, because a founding (W3) or a change (M4) needs it. A lost
    /// server gets a new disk.
    pub(crate) fn make_startable(&mut self, id: NodeId) {
        self.world.disarm(id);
        // A damaged server on a full disk cannot start, because it has to rewrite its log.
        self.world.free_disk(id);
        while self.world.servers[&id].disk_fault.is_some() && !self.world.servers[&id].lost {
            self.world.start(id);
        }
        if self.world.servers[&id].lost {
            self.world.replace_disk(id);
        }
    }

    fn steady_network(&mut self, max_us: u64) {
        self.world.network.weather =
            Weather { min_delay_us: max_us / 6, max_delay_us: max_us, ..Weather::CALM };
    }

    /// Runs the healed world for `length_us`, then starts every stopped server that is not kept
    /// down. A fault that was armed before the healing may have stopped it.
    pub(crate) fn pass_time(&mut self, length_us: u64) {
        self.world.run_until(Time(self.world.now.0 + length_us));
        for id in self.world.roster().servers() {
            if self.world.servers[&id].running.is_none() && !self.kept_down.contains(&id) {
                self.world.start(id);
            }
        }
        self.world.help_stranded();
    }

    /// Runs the world until it has no unfinished work, and returns how many microseconds that took.
    /// Meanwhile, the remaining old frames are delivered again.
    pub(crate) fn await_quiescence(&mut self) -> u64 {
        let failures =
            |world: &World| world.coverage.count(Seen::WriteFailed) + world.coverage.count(Seen::SyncFailed);
        let healed = self.world.now;
        let failed_before = failures(&self.world);
        loop {
            self.pass_time(200_000);
            if self.chance(10 * self.plan.swarm.redeliver.min(50)) {
                self.world.redeliver();
                continue;
            }
            // The pieces of a snapshot have only a few bytes here, and each takes a round trip. A
            // disk failure that was armed before the healing may stop the receiver, which then
            // needs all pieces again.
            let snapshot_transfers = 1 + failures(&self.world) - failed_before;
            let pieces_us = snapshot_transfers * self.world.max_pieces * 2 * self.plan.steady_us;
            let limit = bounds::HEALING + Duration::from_micros(pieces_us);
            let Some(work) = self.world.unfinished_work() else {
                self.steady_network(FAST_US);
                return self.world.now.0 - healed.0;
            };
            let is_in_time = self.world.now <= healed + limit;
            assert!(is_in_time, "not quiescent {} s after healing: {work}", limit.as_secs());
        }
    }

    /// Checks that a client's next transfer never meets the lock of its previous one (T3), in a
    /// network that preserves order.
    pub(crate) fn check_consecutive_transfers(&mut self) {
        let topology = self.world.options.topology;
        let Some(client) = self.world.clients.keys().next().copied() else { return };
        let has_money = |a: &u64| self.world.checker.balance(AccountId(*a)) > 0;
        let Some(from) = (1..=topology.accounts).find(has_money).map(AccountId) else { return };
        let map = &self.world.checker.account_map;
        let other = |a: &u64| map.home_of(AccountId(*a)) != map.home_of(from);
        let Some(to) = (1..=topology.accounts).find(other).map(AccountId) else { return };
        self.await_calm_network();
        self.submit_and_wait(client, Op::Confirm { anew: true });
        for transfer in [Transfer { from, to, amount: 1 }, Transfer { from: to, to: from, amount: 1 }] {
            // A client never submits the same transfer twice, so this check has to be skipped.
            let key = (client, transfer.from.0, transfer.to.0, transfer.amount);
            if !self.used_transfers.insert(key) {
                return;
            }
            let crashes = self.world.coverage.count(Seen::Crashed);
            let outcomes = self.submit_and_wait(client, Op::Transfer(transfer));
            if self.world.coverage.count(Seen::Crashed) > crashes {
                // A fault that was armed earlier struck after all.
                return;
            }
            if outcomes == [Outcome::Write(WriteOutcome::Aborted(Reason::NoSession))] {
                // All sessions that the bank can hold were in use for long enough.
                return;
            }
            assert_eq!(outcomes, [Outcome::Write(WriteOutcome::Committed)], "T3: {transfer} in a calm world");
        }
    }

    /// Waits until the packets that were delayed before the healing have arrived, and then for
    /// [`bounds::RECONNECTION`]. New connections queue after those packets however often a client
    /// retries, and the client may still assume that a cluster has no majority.
    pub(crate) fn await_calm_network(&mut self) {
        let arrived = self.world.network.last_arrival();
        while self.world.now < arrived {
            self.pass_time(500_000);
        }

        let end = self.world.now + bounds::RECONNECTION;
        while self.world.now < end {
            self.pass_time(500_000);
        }
    }

    /// Submits `op` and waits for its final answer or a timeout. Returns the outcomes received
    /// until then.
    pub(crate) fn submit_and_wait(&mut self, client: u32, op: Op) -> Vec<Outcome> {
        let end = self.world.now + bounds::HEALED_REQUEST;
        let tag = self.world.submit(client, op);
        while !self.world.clients[&client].submissions[&tag].is_answered() && self.world.now < end {
            self.pass_time(1_000);
        }
        self.world.clients[&client].submissions[&tag].outcomes.clone()
    }

    /// Checks that the remaining servers answer an `AwaitIdle`, a read in each founding shard, and
    /// all earlier operations of one client.
    fn check_service(&mut self) {
        let Some(client) = self.world.clients.keys().next().copied() else { return };
        self.world.submit(client, Op::AwaitIdle);
        let topology = self.world.options.topology;
        for shard in topology.roster().shards() {
            let account = AccountId(*topology.placement().first_accounts(shard).start());
            self.world.submit(client, Op::Read(account, Detail::Balance));
        }
        self.world.run_until(self.world.now + bounds::HEALED_READ);
        let submitted = self.world.clients[&client].submissions.values();
        let bad: Vec<String> = submitted
            .filter(|a| self.world.is_waiting(client, a))
            .map(|a| format!("{:?} {:?}", a.op, a.outcomes))
            .collect();
        assert!(bad.is_empty(), "unanswered in a healthy world: {bad:?}");
    }

    /// Checks that shards forget all sessions some time after their last use (T7), in the runs with
    /// a short idle timeout.
    fn check_sessions_expire(&mut self) {
        if self.world.options.timeouts.session_idle_timeout_ms > FORGETFUL_MS {
            return;
        }
        let end = self.world.now + bounds::HEALING;
        while self.world.checker.sessions() > 0 {
            assert!(
                self.world.now < end,
                "T7: sessions are not forgotten, quiescent for {} s: {}",
                bounds::HEALING.as_secs(),
                self.world.checker.sessions()
            );
            self.pass_time(50_000);
        }
    }

    /// Checks that each reservation of a named account ends once all clocks of its cluster have
    /// reached its deadline (L4). Also waits until no transaction of named accounts is in doubt.
    pub(crate) fn finish_ledger(&mut self) {
        let roster = self.world.roster();
        let reached = |shard| {
            let present = roster.servers_of(shard).filter(|id| !self.kept_down.contains(id));
            (shard, present.filter_map(|id| self.world.wall_time(id)).min().unwrap_or_default())
        };
        let walls: Vec<(ShardId, u64)> = roster.shards().map(reached).collect();
        let end = self.world.now + bounds::HEALING;
        while let Some(work) =
            walls.iter().find_map(|(shard, wall)| self.world.checker.unfinished_in_ledger(*shard, *wall))
        {
            assert!(self.world.now < end, "quiescent for {} s: {work}", bounds::HEALING.as_secs());
            self.pass_time(50_000);
        }
    }

    pub(crate) fn summary(self, seed: u64, quiescence_us: u64, is_search_complete: bool) -> SeedSummary {
        let World { now, clients, departed, checker, network, mut coverage, mut hash, servers, .. } =
            self.world;
        coverage.merge(&checker.coverage);
        coverage.merge(&network.coverage);
        for server in servers.values() {
            hash.add(
                &server.running.as_ref().map(|r| (r.shard.bank().digest(), r.shard.replica().promised())),
            );
        }
        let submitted = clients.values().map(|c| c.submissions.len()).sum::<usize>() + departed.len();
        SeedSummary {
            seed,
            hash: hash.value(),
            committed: checker.committed,
            submitted: submitted as u64,
            virtual_us: now.0,
            quiescence_us,
            is_search_complete,
            coverage,
        }
    }
}
