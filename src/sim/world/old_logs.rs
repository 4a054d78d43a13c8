//! The old logs that are on the disks when a run begins (P8).
//!
//! Each shard is at a random level below the one at which it serves. The old bank stopped in the
//! middle of its work: transactions are in doubt, servers know different slots as decided, and a
//! minority has voted for further ones. The logs have only the blocks of level 0, which every level
//! applies.

use crate::bank::command::{self, TxnRange};
use crate::base::config::rules::SERVING_LEVEL;
use crate::base::config::{Locks, Rules};
use crate::base::types::{AccountId, Ballot, NodeId, Record, ShardId, Slot, Transfer, Value};
use crate::base::vec_map::VecMap;
use crate::coordinator::Op;
use crate::paxos::disk_space::record_bytes;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::clients::SubmittedOp;
use crate::sim::world::disk::SimDisk;
use crate::wal::Wal;

/// The number of the old bank's only client. Those of the run begin at 1.
const OLD_CLIENT: u32 = 0;
/// The most transfers of that client. Their ids fit into the smallest window of a session.
const MAX_TRANSFERS: u64 = 8;

/// The log of one server.
struct OldLog {
    ballot: Ballot,
    /// Whether the server is in the majority that has elected the old leader.
    has_elected: bool,
    votes: Vec<Value>,
    decided: Slot,
    /// The space that is left for the log, if its disk is full.
    free_bytes: Option<u64>,
}

#[derive(Default)]
pub(super) struct OldLogs(VecMap<NodeId, OldLog>);

/// The old bank while it runs. The checker has the values that it has chosen.
struct OldBank<'a> {
    world: &'a mut World,
    rng: SplitMix64,
    /// For each shard, the values after those, for which only a minority has voted.
    tails: VecMap<ShardId, Vec<Value>>,
}

impl OldLogs {
    /// Runs the old bank, if the world has one, and tells the checker what it has chosen.
    pub(super) fn draw(world: &mut World) -> OldLogs {
        if !world.options.has_old_logs {
            return OldLogs::default();
        }
        let rng = SplitMix64::new(world.options.seed ^ 0x01d);
        let founders = world.options.topology.roster();
        let mut bank = OldBank { world, rng, tails: VecMap::new() };

        for shard in founders.shards() {
            bank.set_level(shard);
        }
        bank.choose(ShardId(1), encode(command::put_open));
        let session = bank.world.checker.last_session_of(ShardId(1));
        for seq in 1..=bank.rng.below(MAX_TRANSFERS + 1) {
            bank.transfer(TxnRange { session, first: seq, count: 1 });
        }

        OldLogs(founders.shards().flat_map(|shard| bank.stop(shard)).collect())
    }

    /// Writes the old log of `server` to its new directory. Returns whether it has one.
    pub(super) fn write(&self, server: NodeId, wal: &mut Wal<SimDisk>, disk: &SimDisk) -> bool {
        let Some(OldLog { ballot, has_elected, votes, decided, free_bytes }) = self.0.get(&server) else {
            return false;
        };
        let bytes = votes.iter().map(record_bytes).sum();
        wal.reserve(bytes, true).expect("a sound disk");

        // A vote includes the promise.
        if *has_elected && votes.is_empty() {
            wal.append(&Record::Promise(*ballot));
        }
        for (slot, value) in (1..).map(Slot).zip(votes) {
            wal.append(&Record::Accept { slot, ballot: *ballot, value: value.clone() });
        }
        if *decided > Slot::ZERO {
            wal.append(&Record::Decided(*decided));
        }
        wal.commit().expect("a sound disk");

        if let Some(free_bytes) = free_bytes {
            fill(wal, disk, *ballot, *free_bytes);
        }
        true
    }
}

impl OldBank<'_> {
    fn choose(&mut self, shard: ShardId, value: Value) {
        self.world.checker.inherit(shard, &value);
    }

    fn set_level(&mut self, shard: ShardId) {
        // Only the raise from the first level changes the locks of transactions in doubt.
        let level = if self.rng.one_in(2) { 0 } else { self.rng.below(SERVING_LEVEL.into()) as u32 };
        let locks = if self.rng.one_in(2) { Locks::Exclusive } else { Locks::Shared };
        if level > Rules::FIRST.level {
            self.choose(shard, encode(|out| command::put_level(out, Rules { level, locks }, "0.1.0")));
        }
    }

    /// Sends a block to `shard`, and returns whether it is chosen.
    fn submit(&mut self, shard: ShardId, value: Value) -> bool {
        let is_chosen = !self.tails.contains_key(&shard) && !self.rng.one_in(6);
        if is_chosen {
            self.choose(shard, value);
        } else {
            self.tails.entry(shard).or_default().push(value);
        }
        is_chosen
    }

    /// Takes a random transfer through some of its steps.
    fn transfer(&mut self, range: TxnRange) {
        let topology = self.world.options.topology;
        let from = self.rng.below(topology.accounts);
        let to = (from + 1 + self.rng.below(topology.accounts - 1)) % topology.accounts;
        let amount = 1 + self.rng.below(topology.initial_balance) as i64;
        let transfer = Transfer { from: AccountId(1 + from), to: AccountId(1 + to), amount };

        let invoked = self.world.checker.next_logical_time();
        let submitted = SubmittedOp::at_gateway(Op::Transfer(transfer), None, Vec::new(), invoked..invoked);
        self.world.departed.push((OLD_CLIENT, submitted));

        let home = |account| self.world.checker.account_map.home_of(account).expect("a first account");
        let mut shards = [transfer.from, transfer.to].map(home);
        shards.sort_unstable();
        if shards[0] == shards[1] {
            self.submit(shards[0], encode(|out| command::put_transfers(out, range, &[transfer])));
            return;
        }

        let prepare = encode(|out| command::put_prepare(out, range, shards, &[transfer]));
        let has_voted = shards.map(|shard| !self.rng.one_in(6) && self.submit(shard, prepare.clone()));
        if has_voted != [true; 2] {
            return;
        }

        let commits =
            shards.iter().all(|shard| self.world.checker.is_in_doubt(*shard, range.id(range.first)));
        let outcome = encode(|out| command::put_outcome(out, range, &command::bits([commits])));
        for shard in shards {
            if self.rng.one_in(2) {
                self.submit(shard, outcome.clone());
            }
        }
    }

    /// Returns the logs with which the servers of `shard` stop. A majority has every chosen value.
    fn stop(&mut self, shard: ShardId) -> Vec<(NodeId, OldLog)> {
        let roster = self.world.options.topology.roster();
        let mut servers = Vec::from_iter(roster.servers_of(shard));
        let leader = self.rng.below(servers.len() as u64) as usize;
        servers.rotate_left(leader);
        let ballot = Ballot::new(1, servers[0]);

        let chosen = self.world.checker.values(shard).len() as u64;
        let mut values = self.world.checker.values(shard).to_vec();
        values.extend(self.tails.remove(&shard).unwrap_or_default());
        self.world.checker.allow_old_slots(shard, Slot(values.len() as u64));

        let mut logs = Vec::new();
        for (index, server) in servers.into_iter().enumerate() {
            let voted = match index {
                _ if index < roster.spare() => values.len() as u64,
                _ if index < roster.majority() => chosen,
                _ => self.rng.below(chosen + 1),
            };
            let decided = Slot(self.rng.below(voted.min(chosen) + 1));
            let votes = values[..voted as usize].to_vec();
            let reserve = self.world.options.limits.reserve_bytes;
            let free_bytes = self.world.options.has_full_logs.then_some(reserve);
            let has_elected = index < roster.majority();
            logs.push((server, OldLog { ballot, has_elected, votes, decided, free_bytes }));
        }
        logs
    }
}

fn encode(put: impl FnOnce(&mut Vec<u8>)) -> Value {
    let mut bytes = Vec::new();
    put(&mut bytes);
    Value(bytes.into())
}

/// Fills the disk, and repeats a promise until the log has at most `free_bytes` left.
fn fill(wal: &mut Wal<SimDisk>, disk: &SimDisk, ballot: Ballot, free_bytes: u64) {
    disk.inner.set_capacity(Some(disk.inner.used()));
    while wal.reserve(u64::MAX, true).expect("a sound disk").is_some_and(|free| free > free_bytes) {
        wal.append(&Record::Promise(ballot));
        wal.commit().expect("a sound disk");
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::config::{Limits, Topology};
    use crate::base::types::Time;
    use crate::coordinator::{Detail, Outcome, ReadOutcome};
    use crate::sim::MemoryBuilder;
    use crate::sim::coverage::Seen;
    use crate::sim::world::server::Harm;

    const TOPOLOGY: Topology =
        Topology { clusters: 2, servers_per_cluster: 3, accounts: 4, initial_balance: 10 };

    fn old_world(seed: u64, has_full_logs: bool) -> World {
        let limits = Limits { reserve_bytes: 8_192, ..Limits::default() };
        MemoryBuilder::new(TOPOLOGY).limits(limits).seed(seed).old_logs(has_full_logs).simulate()
    }

    fn pass_seconds(world: &mut World, seconds: u64) {
        world.run_until(Time(world.now.0 + seconds * 1_000_000));
    }

    /// Checks that the old transactions have ended, and that every account can be read.
    fn assert_serves(world: &mut World) {
        pass_seconds(world, 5);
        let client = world.add_client();
        let tags =
            [1, 2, 3, 4].map(|account| world.submit(client, Op::Read(AccountId(account), Detail::Balance)));
        pass_seconds(world, 1);

        let seed = world.options.seed;
        for tag in tags {
            let outcomes = &world.clients[&client].submissions[&tag].outcomes;
            assert_matches!(outcomes[..], [Outcome::Read(ReadOutcome::Balance(_))], "P8: seed {seed}");
        }
        assert_eq!(world.unfinished_work(), None, "P8: seed {seed}");
        assert!(world.check_transcripts());
    }

    #[test]
    fn a_majority_has_elected_the_old_leader_even_if_it_has_chosen_nothing() {
        for seed in 0..32 {
            let world = old_world(seed, false);
            let has_promised = |server: &NodeId| {
                let running = world.servers[server].running.as_ref().expect("it has started");
                running.shard.replica().promised().leader().is_some()
            };
            for shard in TOPOLOGY.roster().shards() {
                assert!(TOPOLOGY.roster().servers_of(shard).filter(has_promised).count() >= 2, "seed {seed}");
            }
        }
    }

    #[test]
    fn full_disks_take_the_raise_in_their_reserve() {
        for seed in 0..8 {
            let mut world = old_world(seed, true);
            assert_serves(&mut world);
            assert!(world.coverage.count(Seen::RaisedOnFullDisk) >= 2, "seed {seed}");
        }
    }

    #[test]
    fn the_raise_survives_a_power_failure_at_each_of_its_steps() {
        for operations in 0..12 {
            let mut world = old_world(operations, false);
            for server in TOPOLOGY.roster().servers() {
                world.arm(server, Harm::Fuse(operations));
            }
            pass_seconds(&mut world, 1);

            for server in TOPOLOGY.roster().servers() {
                world.disarm(server);
                if world.servers[&server].running.is_none() {
                    world.start(server);
                }
            }
            assert_serves(&mut world);
        }
    }
}
