//! Writes the logs of a bank below the serving level, with requests that a test chooses.

use std::collections::BTreeSet;
use std::time::SystemTime;

use shardpaxosbank::config::{Locks, Rules, Topology};
use shardpaxosbank::internal::bank::command::{self, TxnRange};
use shardpaxosbank::internal::bank::{Bank, BlockResult, SlotEffects, VoteNote};
use shardpaxosbank::internal::wal::{DirectoryIdentity, FileDisk, Wal};
use shardpaxosbank::ledger::{Account, Kind, NamedTransfer, Request, Stamp};
use shardpaxosbank::types::{Ballot, NodeId, Origin, Record, Session, ShardId, Slot, Value};

use super::processes::Processes;

/// A bank at level 5, in which each shard gets only its own transfers of a transaction.
pub struct OldBank {
    topology: Topology,
    banks: Vec<Bank>,
    logs: Vec<Vec<Value>>,
    next: TxnRange,
}

impl OldBank {
    pub const LEVEL: u32 = 5;

    pub fn new(all: &Processes) -> OldBank {
        let topology = all.topology();
        let banks = Vec::from_iter(topology.roster().shards().map(|shard| Bank::new(topology, shard)));
        let next = TxnRange { session: Session::new(ShardId(1), 1), first: 1, count: 1 };
        let mut old = OldBank { topology, logs: vec![Vec::new(); banks.len()], banks, next };

        for shard in topology.roster().shards() {
            old.set_level(shard, OldBank::LEVEL);
        }
        old.decide(ShardId(1), command::put_open);
        old
    }

    pub fn set_level(&mut self, shard: ShardId, level: u32) {
        let mut blocks = Vec::new();
        command::put_level(&mut blocks, Rules { level, locks: Locks::Shared }, "99.0.0");
        self.append(shard, blocks);
    }

    fn decide(&mut self, shard: ShardId, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970");
        let mut blocks = Vec::new();
        put(&mut blocks);
        command::set_wall_time(&mut blocks, now.as_nanos() as u64);
        self.append(shard, blocks).results.remove(0)
    }

    fn append(&mut self, shard: ShardId, blocks: Vec<u8>) -> SlotEffects {
        let value = Value::from_slice(&blocks);
        let bank = &mut self.banks[shard.index()];
        let mut effects = SlotEffects::default();
        bank.apply(bank.applied().next(), &value, &mut effects);
        self.logs[shard.index()].push(value);
        effects
    }

    /// Lets all shards of `request` vote YES, and returns them with its stamp.
    fn vote(&mut self, request: &Request) -> (TxnRange, Vec<ShardId>, Stamp) {
        let placement = self.topology.placement();
        let home = |account: &Account| account.home(&placement);
        let paying = request.transfers().iter().filter(|_| !matches!(request.kind(), Kind::Hold { .. }));
        let accounts = paying.flat_map(|one| [&one.from, &one.to]).chain([request.account()]);
        let shards = Vec::from_iter(BTreeSet::from_iter(accounts.filter_map(home)));

        let range = self.next;
        self.next.first += 1;
        let mut stamps = Vec::new();
        for shard in &shards {
            let is_own = |one: &NamedTransfer| [&one.from, &one.to].map(home).contains(&Some(*shard));
            let entry = |out: &mut Vec<u8>| command::put_entry(out, request, "", is_own);
            let vote = self.decide(*shard, |out| command::put_ledger(out, range, &shards, entry));
            stamps.push(vote.notes().flatten().find_map(VoteNote::stamp).expect("the shard consents"));
        }
        (range, shards, stamps.into_iter().max().expect("a participant"))
    }

    /// Leaves a transaction of several shards in doubt, after all of them have voted YES.
    pub fn leave_in_doubt(&mut self, request: &Request) -> Stamp {
        self.vote(request).2
    }

    pub fn execute(&mut self, request: &Request) -> Stamp {
        let (range, shards, stamp) = self.vote(request);
        if shards.len() > 1 {
            for shard in shards {
                self.decide(shard, |out| command::put_stamped_outcome(out, range, &[Some(stamp)]));
            }
        }
        stamp
    }

    /// Gives `servers` directories with everything that their shards have decided so far.
    pub fn stop(&self, all: &Processes, servers: impl IntoIterator<Item = usize>) {
        for number in servers {
            let server = NodeId(number as u16);
            let shard = self.topology.roster().shard_of(server);
            let identity = DirectoryIdentity {
                cluster_id: all.config.context.cluster_id,
                topology: self.topology,
                server,
                shard: self.topology.roster().shard_of(server),
                incarnation: number as u128,
                origin: Origin::Founder,
            };
            std::fs::create_dir_all(all.place(number)).expect("a directory");
            let disk = FileDisk::open(all.place(number)).expect("a directory");
            let mut wal = Wal::format(disk, identity, 1 << 20).expect("an empty directory");

            let leader = self.topology.roster().servers_of(shard).next().expect("a server");
            let log = &self.logs[shard.index()];
            for (slot, value) in (1..).map(Slot).zip(log) {
                wal.append(&Record::Accept { slot, ballot: Ballot::new(1, leader), value: value.clone() });
            }
            wal.append(&Record::Decided(Slot(log.len() as u64)));
            wal.commit().expect("a sound disk");
        }
    }
}
