//! One random run: clients work while faults strike; then everything heals and must come to rest
//! within a bounded virtual time.

use std::collections::BTreeSet;

use crate::base::config::Limits;
use crate::base::config::rules::Feature;
use crate::base::types::{AccountId, NodeId, Reason, ShardId, Time, Transfer, TxnId, Value};
use crate::runner::trace::Recorder;
use crate::sim::checks::recovery::Disasters;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::faults::scenarios::Plot;
use crate::sim::load::hold_lists::HoldList;
use crate::sim::load::keys::KeyedOp;
use crate::sim::load::ledger::LedgerLoad;
use crate::sim::load::pipelines::PipelineLoad;
use crate::sim::load::readers::Readers;
use crate::sim::load::splits::Operator;
use crate::sim::plan::{FAST_US, FORGETFUL_MS, Plan};
use crate::sim::serializability::ledger::Transcript;
use crate::sim::world::network::{Place, Weather};
use crate::sim::world::trace::Trace;
use crate::sim::world::{Options, World};
use crate::two_phase::{Detail, Op, Outcome};

/// Virtual time within which everything must come to rest after the world has healed.
pub(crate) const REST_LIMIT_US: u64 = 60_000_000;
/// The maximum number of open operations of one coordinator.
pub(crate) const OPEN_MAX: usize = 40;

/// Statistics of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    pub seed: u64,
    /// Equal for equal runs.
    pub hash: u64,
    pub committed: u64,
    /// Submitted transfers and reads.
    pub asked: u64,
    /// Virtual time of the whole run, and from healing to rest.
    pub virtual_us: u64,
    pub rest_us: u64,
    /// Whether the search for an order that explains the clients' transcript finished. If it did,
    /// there is such an order.
    pub judged: bool,
    pub coverage: Coverage,
}

/// A server that hears its peers with ever more delay.
pub(crate) struct Clogged {
    pub server: NodeId,
    /// The additional delay of each step, small enough that the server still believes it is the
    /// leader.
    pub step_us: u64,
    /// The steps that are left until the server's own messages no longer arrive.
    pub steps: u64,
}

pub(crate) struct Run {
    pub world: World,
    pub plan: Plan,
    /// All transfers of each client; a client never submits the same transfer twice.
    pub(crate) used: BTreeSet<(u32, u64, u64, i64)>,
    /// Links that keep failing and recovering.
    pub flapping: Vec<(Place, Place)>,
    pub clogged: Option<Clogged>,
    pub plot: Option<Plot>,
    /// Transfers to which clients gave ids, the latest last.
    pub named: Vec<(TxnId, Op)>,
    /// Transactions to which clients gave keys, the latest last.
    pub keyed: Vec<KeyedOp>,
    pub ledger: LedgerLoad,
    pub readers: Readers,
    pub hold_list: Option<HoldList>,
    pub disasters: Disasters,
    pub pipelines: PipelineLoad,
    pub operator: Operator,
    /// Servers that stay down when everything else heals.
    away: BTreeSet<NodeId>,
}

/// Plays and judges the run of a seed. The recorder sees every message.
pub(crate) fn run_recorded(seed: u64, trace: Trace, recorder: Option<&Recorder>) -> Summary {
    let (run, rest_us) = play(seed, trace, recorder);
    let judged = run.world.judge();
    run.summary(seed, rest_us, judged)
}

/// Runs a seed, and returns the decided values of each shard.
pub fn decided_logs(seed: u64) -> Vec<(ShardId, Vec<Value>)> {
    let (Run { world, .. }, _) = play(seed, Trace::Off, None);
    let shards = world.options.roster().shards();
    shards.map(|shard| (shard, world.checker.values(shard).to_vec())).collect()
}

/// Runs a seed, and returns everything that has happened to its named accounts.
pub fn ledger_transcript(seed: u64) -> Transcript {
    play(seed, Trace::Off, None).0.world.ledger_transcript()
}

/// Plays all phases of a run. Returns it together with the virtual time from healing to rest.
fn play(seed: u64, trace: Trace, recorder: Option<&Recorder>) -> (Run, u64) {
    let mut run = Run::new(Plan::draw(seed), trace, recorder);
    run.world.has_pipelines = run.pipelines.is_on();
    run.chaos();
    run.world.has_pipelines = false;
    run.heal();
    let rest_us = run.rest();
    run.finish_splits();
    run.world.reads_back = false;
    run.follow_up();
    run.check_service();
    run.write_without_founders();
    run.pay_slow_payee();
    run.finish_journals();
    run.forget();
    run.finish_ledger();
    run.world.check_pipelines();
    run.world.check_listings();
    run.world.check_statements();
    run.disasters.check(&mut run.world);
    (run, rest_us)
}

impl Run {
    pub(crate) fn new(plan: Plan, trace: Trace, recorder: Option<&Recorder>) -> Run {
        let seed = plan.options.seed;
        let mut world = World::new(Options { trace, ..plan.options.clone() });
        world.chatter = true;
        world.thread_lag_us = plan.thread_lag_us;
        world.buffer_bytes = plan.buffer_bytes;
        world.reads_back = plan.swarm.queries > 0;
        if let Some(recorder) = recorder {
            world.record(recorder);
        }
        for _ in 0..plan.coordinators {
            world.add_client();
        }
        let mut run = Run {
            world,
            plan,
            used: BTreeSet::new(),
            flapping: Vec::new(),
            clogged: None,
            plot: None,
            named: Vec::new(),
            keyed: Vec::new(),
            ledger: LedgerLoad::default(),
            readers: Readers::default(),
            hold_list: None,
            disasters: Disasters::new(seed),
            pipelines: PipelineLoad::new(seed),
            operator: Operator::default(),
            away: BTreeSet::new(),
        };
        run.set_wall_clocks();
        run
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.world.rng.below(bound)
    }

    pub(crate) fn chance(&mut self, per_thousand: u64) -> bool {
        self.world.rng.below(1000) < per_thousand
    }

    pub(crate) fn any_server(&mut self) -> NodeId {
        NodeId(self.world.rng.below(self.world.servers.len() as u64) as u16 + 1)
    }

    /// A server that believes it is the leader, or any server if there is none.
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

    pub(crate) fn any_place(&mut self) -> Place {
        let id = self.any_server();
        match self.any_client() {
            Some(client) if self.world.rng.one_in(4) => Place::Client(client),
            _ => Place::Server(id),
        }
    }

    /// Injects faults, repairs some, and submits operations every ten milliseconds.
    fn chaos(&mut self) {
        if self.plan.swarm.plot > 0 {
            self.plot_founding();
        }
        while self.world.now.0 < self.plan.chaos_us {
            self.world.run_until(Time(self.world.now.0 + 10_000));
            self.disturb();
            self.work();
        }
    }

    /// Takes one step with the faults and with the operator.
    pub(crate) fn disturb(&mut self) {
        self.harm();
        self.relieve();
        self.grow();
        self.flap();
        self.clog();
        self.go_on_plotting();
        self.go_on_splitting();
    }

    /// Lets the clients take one step.
    pub(crate) fn work(&mut self) {
        self.go_on_reading();
        self.go_on_listing_holds();
        self.go_on_pipelining();
        self.disasters.watch(&self.world, self.ledger.submissions);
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
                self.ask(client);
            }
        }
    }

    /// Asks one cluster after the other for more accounts, as an operator does until all have them.
    fn grow(&mut self) {
        let Some(last) = self.plan.later.iter().copied().max() else { return };
        if self.chance(20) && self.world.checker.lacks(last) {
            self.world.grow(last.0);
        }
    }

    fn flap(&mut self) {
        let down = self.chance(500);
        for (from, to) in &self.flapping {
            if down {
                self.world.network.cut_as(*from, *to, Seen::CutFlapping);
            } else {
                self.world.network.uncut(*from, *to);
            }
        }
    }

    /// Fills the queue on the way to a server, step by step. When the queue is long, the server's
    /// own messages stop arriving as well. The others then elect a leader while their answers to
    /// the old one are still on their way (P5).
    fn clog(&mut self) {
        let Some(Clogged { server, step_us, steps }) = &mut self.clogged else { return };
        self.world.lag_behind(*server, *step_us);
        *steps -= 1;
        if *steps == 0 {
            self.world.silence(*server);
            self.clogged = None;
        }
    }

    pub(crate) fn ask(&mut self, client: u32) {
        let open = self.world.clients[&client].asked.values().filter(|a| !a.is_answered()).count();
        if open >= OPEN_MAX {
            return;
        }
        if self.plan.swarm.ledger > 0 && self.chance(self.plan.swarm.ledger) {
            return self.ask_ledger(client);
        }
        if self.plan.swarm.named > 0 && self.chance(self.plan.swarm.named) {
            return self.ask_by_name(client);
        }
        if self.plan.swarm.keyed > 0 && self.chance(self.plan.swarm.keyed) {
            return self.ask_by_key(client);
        }
        if self.world.rng.one_in(50) {
            let server = self.any_server();
            self.world.hint(client, server);
            let op = match self.below(3) {
                0 => Op::Settle,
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

    /// An account that the bank has from the beginning, or gets later.
    pub(crate) fn any_account(&mut self) -> AccountId {
        let first = self.world.options.topology.accounts;
        match self.world.rng.below(first + self.plan.later.len() as u64) {
            number if number < first => AccountId(1 + number),
            number => self.plan.later[(number - first) as usize],
        }
    }

    /// A transfer that this client has not asked for before.
    pub(crate) fn new_transfer(&mut self, client: u32) -> Option<Transfer> {
        for _ in 0..20 {
            let from = self.any_account();
            let to = self.any_account();
            let amount = (self.plan.unit * (1 + self.world.rng.below(12))) as i64;
            if from != to && self.used.insert((client, from.0, to.0, amount)) {
                return Some(Transfer { from, to, amount });
            }
        }
        None
    }

    /// Several transfers that belong together. In some of them, an account passes on what it gets.
    fn new_transaction(&mut self, client: u32) -> Vec<Transfer> {
        let count = 2 + self.below(3);
        let mut transfers: Vec<Transfer> = Vec::new();
        for _ in 0..count {
            let last = transfers.last().copied().filter(|_| self.world.rng.one_in(3));
            let Some(transfer) = self.new_transfer(client) else { break };
            let onward = last.map(|last| Transfer { from: last.to, ..transfer });
            let fits = |t: &Transfer| t.from != t.to;
            let onward =
                onward.filter(fits).filter(|t| self.used.insert((client, t.from.0, t.to.0, t.amount)));
            transfers.push(onward.unwrap_or(transfer));
        }
        transfers
    }

    /// Repairs everything. In half of the runs, a minority of each cluster stays down, including
    /// the servers that are lost for good.
    pub(crate) fn heal(&mut self) {
        self.world.note(|| "healing".into());
        let roster = self.world.options.roster();
        for id in roster.servers() {
            self.world.give_up_rollback(id);
        }
        // A server with undiscovered damage restarts, which makes it discover the damage.
        for id in roster.servers() {
            if self.world.servers[&id].disk_fault.is_some() && self.world.servers[&id].running.is_some() {
                self.world.crash(id);
                self.world.start(id);
            }
        }
        let new = roster.servers().filter(|id| !self.world.is_founded(roster.shard_of(*id)));
        for id in new.collect::<Vec<_>>() {
            self.complete(id);
        }
        let away = self.choose_away();
        self.mend_network();
        self.steady_network(self.plan.steady_us);
        self.world.thread_lag_us = self.world.thread_lag_us.min(FAST_US);
        let now = self.world.now;
        for id in roster.servers() {
            self.world.skew(id, 1_000_000);
            self.world.slow_disk(id, 1);
            self.world.free_disk(id);
            if away.contains(&id) {
                if self.world.servers[&id].is_up() {
                    self.world.fail(id);
                }
                continue;
            }
            self.world.disarm(id);
            if self.world.servers[&id].leaves_by.is_some() {
                self.world.stop(id, false, false);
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
        self.away = away;
    }

    /// Chooses the servers that stay down: those that are lost, and sometimes others.
    fn choose_away(&mut self) -> BTreeSet<NodeId> {
        let roster = self.world.options.roster();
        // Of two servers in dispute, nobody can tell which one is wrong (P4).
        let is_missing = |id: &NodeId| {
            let server = &self.world.servers[id];
            server.is_gone() || server.misreading.is_present() || self.world.lacks_founding(*id)
        };
        let gone: BTreeSet<NodeId> = roster.servers().filter(is_missing).collect();
        // A server that waits for its admission does not count towards any majority, but must come
        // back.
        let waits = |id: &NodeId| {
            let server = &self.world.servers[id];
            server.disk_fault.is_none() && !server.lost
        };
        let mut away: BTreeSet<NodeId> = gone.iter().copied().filter(|id| !waits(id)).collect();
        if self.world.rng.one_in(2) {
            for shard in roster.shards() {
                if !self.world.is_founded(shard) {
                    continue;
                }
                let members: Vec<NodeId> = roster.servers_of(shard).collect();
                let spare = roster.spare();
                for _ in 0..spare {
                    let id = members[self.below(members.len() as u64) as usize];
                    let missing = |m: &&NodeId| away.contains(*m) || gone.contains(*m);
                    if members.iter().filter(missing).count() < spare {
                        away.insert(id);
                    }
                }
            }
        }
        away
    }

    /// Completes a bank that has not been founded yet, which takes every server. A lost server gets
    /// a new disk.
    fn complete(&mut self, id: NodeId) {
        self.world.disarm(id);
        // A damaged server on a full disk cannot start, because it has to write its log anew.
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

    /// Lets time pass in the healed world, and restarts a server that dies of a fault armed
    /// earlier.
    pub(crate) fn calm(&mut self, length_us: u64) {
        self.world.run_until(Time(self.world.now.0 + length_us));
        for id in self.world.options.roster().servers() {
            if self.world.servers[&id].running.is_none() && !self.away.contains(&id) {
                self.world.start(id);
            }
        }
    }

    /// Waits until no operation is open, and returns how long that took. Meanwhile, the last old
    /// frames are repeated.
    pub(crate) fn rest(&mut self) -> u64 {
        let failures =
            |world: &World| world.coverage.count(Seen::WriteFailed) + world.coverage.count(Seen::SyncFailed);
        let healed = self.world.now;
        let failed_before = failures(&self.world);
        loop {
            self.calm(200_000);
            if self.chance(10 * self.plan.swarm.redeliver.min(50)) {
                self.world.redeliver();
                continue;
            }
            // Pieces have a few bytes here, and each one takes a round trip. A failure that was
            // armed before the healing may stop their receiver, which then needs them all again.
            let transfers = 1 + failures(&self.world) - failed_before;
            let limit_us = REST_LIMIT_US + transfers * self.world.max_pieces * 2 * self.plan.steady_us;
            let Some(work) = self.world.unfinished_work() else {
                self.steady_network(FAST_US);
                return self.world.now.0 - healed.0;
            };
            let is_in_time = self.world.now.0 <= healed.0 + limit_us;
            assert!(is_in_time, "not at rest {} s after healing: {work}", limit_us / 1_000_000);
        }
    }

    /// Checks that a client's next transfer never meets the lock of its previous one (T3), in a
    /// network that preserves order.
    fn follow_up(&mut self) {
        let topology = self.world.options.topology;
        let Some(client) = self.world.clients.keys().next().copied() else { return };
        let owns = |a: &u64| self.world.checker.balance(AccountId(*a)) > 0;
        let Some(from) = (1..=topology.accounts).find(owns).map(AccountId) else { return };
        let other = |a: &u64| {
            topology.placement().first_home_of(AccountId(*a)) != topology.placement().first_home_of(from)
        };
        let Some(to) = (1..=topology.accounts).find(other).map(AccountId) else { return };
        self.await_calm_network();
        self.ask_and_wait(client, Op::Confirm { anew: true });
        for transfer in [Transfer { from, to, amount: 1 }, Transfer { from: to, to: from, amount: 1 }] {
            // A client never submits the same transfer twice, so this check has to be skipped.
            let key = (client, transfer.from.0, transfer.to.0, transfer.amount);
            if !self.used.insert(key) {
                return;
            }
            let crashes = self.world.coverage.count(Seen::Crashed);
            let outcomes = self.ask_and_wait(client, Op::Transfer(transfer));
            if self.world.coverage.count(Seen::Crashed) > crashes {
                // A fault that was armed earlier struck after all.
                return;
            }
            let is_tiny = self.world.options.limits.unwritten_bytes < Limits::default().unwritten_bytes;
            if is_tiny && outcomes == [Outcome::Aborted(Reason::StorageFull)] {
                // The events of a single slot may exceed such a limit until they are written (J2).
                return;
            }
            if outcomes == [Outcome::Aborted(Reason::NoSession)] {
                // All sessions that the bank can hold were in use for long enough.
                return;
            }
            assert_eq!(outcomes, [Outcome::Committed], "T3: {transfer} in a calm world");
        }
    }

    /// Slow packets of the past are still on their way. New connections wait behind them, however
    /// often a client retries, and the client may still believe that a cluster has no majority.
    pub(crate) fn await_calm_network(&mut self) {
        let arrived = self.world.network.last_arrival();
        while self.world.now < arrived {
            self.calm(500_000);
        }
        for _ in 0..8 {
            self.calm(500_000);
        }
    }

    pub(crate) fn ask_and_wait(&mut self, client: u32, op: Op) -> Vec<Outcome> {
        let mut end = Time(self.world.now.0 + 5_000_000);
        // A request with labels first waits for newer rules, while some shard lacks them.
        if matches!(&op, Op::Ledger { request, .. } if !request.labels.is_empty())
            && !Feature::Splits.is_in(self.world.checker.lowest_level())
        {
            end = end + self.world.options.timeouts.read();
        }
        let tag = self.world.submit(client, op);
        while !self.world.clients[&client].asked[&tag].is_answered() && self.world.now < end {
            self.calm(1_000);
        }
        self.world.clients[&client].asked[&tag].outcomes.clone()
    }

    /// Checks that the remaining servers still commit transfers, and that reads agree with them.
    fn check_service(&mut self) {
        let Some(client) = self.world.clients.keys().next().copied() else { return };
        self.world.submit(client, Op::Settle);
        let topology = self.world.options.topology;
        for shard in topology.roster().shards() {
            let account = AccountId(*topology.placement().first_accounts(shard).start());
            self.world.submit(client, Op::Read(account, Detail::Balance));
        }
        self.world.run_until(Time(self.world.now.0 + 2_000_000));
        let asked = self.world.clients[&client].asked.values();
        let bad: Vec<String> = asked
            .filter(|a| self.world.is_waiting(client, a))
            .map(|a| format!("{:?} {:?}", a.op, a.outcomes))
            .collect();
        assert!(bad.is_empty(), "unanswered in a healthy world: {bad:?}");
    }

    /// Checks that shards forget all sessions some time after their last use (T7).
    fn forget(&mut self) {
        if self.world.options.timeouts.session_idle_timeout_ms > FORGETFUL_MS {
            return;
        }
        // G11: the sessions of a child last until all shards accept them.
        let checker = &self.world.checker;
        if !Feature::AddedIssuers.is_in(checker.lowest_level())
            && checker.coverage.count(Seen::IssuedByChild) > 0
        {
            return;
        }
        let end = Time(self.world.now.0 + REST_LIMIT_US);
        while self.world.checker.sessions() > 0 {
            assert!(
                self.world.now < end,
                "T7: sessions are not forgotten, at rest for {} s: {}",
                REST_LIMIT_US / 1_000_000,
                self.world.checker.sessions()
            );
            self.calm(50_000);
        }
    }

    /// Checks that every reservation of a named account ends whose deadline all clocks of its
    /// cluster have reached (L4), and waits until no transaction of such accounts is in doubt.
    pub(crate) fn finish_ledger(&mut self) {
        let roster = self.world.options.roster();
        let reached = |shard| {
            let present = roster.servers_of(shard).filter(|id| !self.away.contains(id));
            (shard, present.filter_map(|id| self.world.wall_time(id)).min().unwrap_or_default())
        };
        let walls: Vec<(ShardId, u64)> = roster.shards().map(reached).collect();
        let end = Time(self.world.now.0 + REST_LIMIT_US);
        while let Some(work) =
            walls.iter().find_map(|(shard, wall)| self.world.checker.unfinished_in_ledger(*shard, *wall))
        {
            assert!(self.world.now < end, "at rest for {} s: {work}", REST_LIMIT_US / 1_000_000);
            self.calm(50_000);
        }
    }

    pub(crate) fn summary(self, seed: u64, rest_us: u64, judged: bool) -> Summary {
        let World { now, clients, departed, checker, network, mut coverage, mut hash, servers, .. } =
            self.world;
        coverage.merge(&checker.coverage);
        coverage.merge(&network.coverage);
        for server in servers.values() {
            hash.add(
                &server.running.as_ref().map(|r| (r.shard.bank().digest(), r.shard.replica().promised())),
            );
        }
        let asked = clients.values().map(|c| c.asked.len()).sum::<usize>() + departed.len();
        Summary {
            seed,
            hash: hash.value(),
            committed: checker.committed,
            asked: asked as u64,
            virtual_us: now.0,
            rest_us,
            judged,
            coverage,
        }
    }
}
