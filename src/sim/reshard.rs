//! A further bank for some seeds, which is resharded between its phases (B6 to B8).
//!
//! Each phase ends abruptly, with whatever is in doubt. The decided states then go through the
//! functions of `bank restore --moves`, and the servers start from new disks. The checker and the
//! clients' memory continue, so retries cross the reshard, and one serial order must explain all
//! phases.

use crate::bank::named::Anchor;
use crate::bank::{Bank, Prolonging, begin_resharded};
use crate::base::config::{Locks, Move};
use crate::base::types::{AccountId, NodeId, Origin, ShardId, Value};
use crate::journal::Files;
use crate::operate::backup::restore::{milestones, store_state};
use crate::shard::EventChunk;
use crate::shard::witness::Memory;
use crate::sim::chaos::{SeedSummary, Simulation};
use crate::sim::checks::acceptances::first_disk;
use crate::sim::faults::power::StopCause;
use crate::sim::plan::{Plan, Swarm};
use crate::sim::workload::SplitMix64;
use crate::sim::world::network::SimNetwork;
use crate::sim::world::rollout::Rollout;
use crate::sim::world::server::SimServer;
use crate::sim::world::trace::TraceSink;
use crate::sim::world::{Options, World};
use crate::wal::{DirectoryIdentity, Wal};

/// One in this many seeds simulates the further bank.
const SEEDS_PER_RUN: u64 = 8;
/// The second reshard meets moved accounts, and copies of keys.
const RESHARDS: u64 = 2;
/// The clock of the machine that reshards, in seconds since 1970.
const SECONDS: u64 = 1_798_770_000;

pub(super) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 6
}

/// Simulates the bank. Panics with the number of a violated rule.
pub(super) fn run(seed: u64, trace: &TraceSink) -> SeedSummary {
    let mut run = Simulation::new(draw_plan(&mut SplitMix64::new(seed ^ 0x4e5a)), trace.clone(), None);
    run.world.note(|| format!("a bank that is resharded begins: {:?}", run.plan));
    let phase_us = run.plan.chaos_us;
    for _ in 0..RESHARDS {
        run.run_with_faults();
        run.reshard();
        run.plan.chaos_us += phase_us;
    }
    run.run_with_faults();
    run.heal();
    let quiescence_us = run.await_quiescence();
    run.check_consecutive_transfers();
    run.world.check_listings();
    let is_search_complete = run.world.check_transcripts();
    run.summary(seed, quiescence_us, is_search_complete)
}

/// Draws a usual plan for several shards of numbered accounts, with keys and client-chosen ids.
fn draw_plan(rng: &mut SplitMix64) -> Plan {
    let mut plan = loop {
        let plan = Plan::draw(rng.next_u64());
        if plan.options.topology.clusters > 1 && plan.swarm.ledger == 0 && plan.splits.is_empty() {
            break plan;
        }
    };
    plan.swarm = Swarm { keyed: 500, client_ids: 200, scenario: 0, mend: plan.swarm.mend + 20, ..plan.swarm };
    let locks = if rng.one_in(3) { Locks::Exclusive } else { Locks::Shared };
    plan.options.rollout = Rollout::with_locks(locks).with_witnesses();
    plan.options.provisional.clear();
    // Keys and ids make the state large, and each piece of a snapshot takes a round trip.
    plan.options.limits.piece_bytes = plan.options.limits.piece_bytes.max(256);
    // Each reshard leaves requests unanswered, which make a long history too hard to search.
    plan.chaos_us /= 4;
    plan.swarm.submit = plan.swarm.submit.min(500);
    plan
}

impl Simulation {
    fn reshard(&mut self) {
        let moves = self.draw_moves();
        self.world.note(|| format!("a reshard: {moves:?}"));
        self.mend_network();
        self.world.stop_everything();
        let mut banks = self.world.checker.decided_banks();
        for bank in &mut banks {
            bank.forget_replaced_disks();
        }
        let resharded =
            begin_resharded(&mut banks, SECONDS, &moves, Prolonging::Never).expect("B6: the moves are valid");
        self.keeping_key_ages(|world| world.checker.follow_reshard(&moves, &banks, &resharded));
        let roster = self.world.options.roster();
        for id in roster.servers() {
            self.world.restore_disk(id, &banks[roster.shard_of(id).index()], milestones(&banks));
        }
        for id in roster.servers() {
            self.world.start(id);
        }
        for _ in 0..self.plan.coordinators {
            self.world.add_client();
        }
    }

    /// Sends each account that clients use to a random shard.
    fn draw_moves(&mut self) -> Vec<Move> {
        let topology = self.world.options.topology;
        let mut moves = Vec::new();
        for account in (1..=topology.accounts).map(AccountId).chain(self.plan.later.clone()) {
            let from = self.world.checker.account_map.home_of(account).expect("a possible account");
            let to = ShardId(1 + self.below(topology.clusters.into()) as u16);
            if from != to && self.world.checker.exists(account) {
                moves.push(Move { account, from, to });
            }
        }
        moves
    }
}

impl World {
    /// Stops all servers and coordinators. Their messages are dropped, as a bank with another id
    /// would refuse them.
    fn stop_everything(&mut self) {
        for id in Vec::from_iter(self.clients.keys().copied()) {
            self.kill_client(id);
        }
        for id in self.options.roster().servers() {
            self.stop(id, StopCause::ProcessDies);
        }
        self.events = Default::default();
        let old = std::mem::replace(&mut self.network, SimNetwork::new(self.options.weather));
        self.network.bandwidth.usual = old.bandwidth.usual;
        self.network.coverage = old.coverage;
    }

    /// Gives a server a new disk with the state `bank` and its journal.
    fn restore_disk(&mut self, id: NodeId, bank: &Bank, milestones: Memory) {
        let Options { topology, segment_bytes, limits, .. } = self.options;
        let end = bank.ledger().head();
        let server = SimServer {
            wall_clock: self.servers[&id].wall_clock,
            was_sent_snapshot: true,
            journal_written: end.position,
            ..SimServer::new(id, self.servers[&id].clock)
        };
        let incarnation = first_disk(id).0;
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology,
            server: id,
            shard: topology.roster().shard_of(id),
            incarnation,
            origin: Origin::Founder,
        };
        let wal = Wal::format(server.disk.clone(), identity, segment_bytes).expect("an empty disk");
        let memory = milestones.with_founding(bank.digest());
        assert!(store_state(wal, bank.image(limits.piece_bytes), &memory).expect("a sound disk"));
        let bytes = Value::from_slice(self.checker.journal(topology.roster().shard_of(id)));
        let mut files =
            Files::open(server.disk.inner.clone(), limits.journal_file_bytes).expect("a sound disk");
        files.write(&EventChunk { start: Anchor::default(), end, bytes }).expect("a sound disk");
        files.seal().expect("a sound disk");
        self.servers.insert(id, server);
    }
}
