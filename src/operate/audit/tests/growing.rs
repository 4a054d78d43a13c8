//! A bank that is founded with one cluster and splits step by step, for audits and recoveries.

use std::collections::BTreeSet;

use crate::bank::command::{self, Parent, SplitStep, TxnRange};
use crate::bank::{Bank, BlockResult, SlotEffects, TxnStatus, VoteNote};
use crate::base::config::{BucketMap, Locks, Placement, Rules, Topology};
use crate::base::types::{Session, ShardId, Value};
use crate::ledger::{Account, Amount, Limit, Request, Stamp, bucket_of};

pub(crate) const FOUNDED: Topology =
    Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 10 };

/// An account in a quarter of the buckets. After [`Growing::with_two_shards`], D1 has the quarters
/// 0 and 1.
pub(crate) fn in_quarter(quarter: u16, holder: &str) -> Account {
    let mut all = (0..).map(|n| format!("{holder}{n}/EUR").parse::<Account>().expect("a name"));
    all.find(|account| bucket_of(account.as_bytes()) / (Placement::BUCKETS / 4) == quarter)
        .expect("names never end")
}

/// The accounts with which the bank begins, one in each quarter.
pub(crate) fn accounts() -> [Account; 4] {
    [0, 1, 2, 3].map(|quarter| in_quarter(quarter, "user"))
}

pub(crate) fn pay(key: &str, from: usize, to: usize, amount: u64) -> Request {
    Request::transfer(key, &accounts()[from], &accounts()[to], Amount(amount))
}

pub(crate) fn deposit(key: &str, to: usize, amount: u64) -> Request {
    Request::deposit(key, &accounts()[to], Amount(amount))
}

/// A transaction on which all participants have voted.
pub(crate) struct Voted {
    range: TxnRange,
    pub shards: Vec<ShardId>,
    pub stamp: Option<Stamp>,
    commits: bool,
}

/// Four clusters, and a coordinator that knows all cuts.
#[derive(Clone)]
pub(crate) struct Growing {
    pub banks: Vec<Bank>,
    pub journals: Vec<Vec<u8>>,
    pub logs: Vec<Vec<Value>>,
    pub wall: u64,
    /// Whether each participant gets all transfers, as from level 6 on.
    pub sends_whole_lists: bool,
    range: TxnRange,
}

impl Growing {
    /// D1 has all accounts, with 100 each.
    pub(crate) fn new() -> Growing {
        let mut bank = Growing::from_states(Vec::new(), Vec::new());
        for (number, account) in accounts().iter().enumerate() {
            bank.execute(&Request::open(account, Limit::NONE));
            bank.execute(&deposit("first", number, 100));
        }
        bank
    }

    pub(crate) fn with_two_shards() -> Growing {
        let mut bank = Growing::new();
        bank.split(1, 2);
        bank
    }

    /// Continues with these shards, and with new ones after them.
    pub(crate) fn from_states(banks: Vec<Bank>, mut journals: Vec<Vec<u8>>) -> Growing {
        journals.resize(4, Vec::new());
        let wall = banks.first().map_or(1_700_000_000_000_000_000, |bank| bank.ledger().time());
        let range = TxnRange { session: Session::new(ShardId(1), 1), first: 0, count: 1 };
        let mut bank =
            Growing { banks, journals, logs: vec![Vec::new(); 4], wall, sends_whole_lists: true, range };
        for shard in bank.banks.len() as u16 + 1..=4 {
            bank.banks.push(Bank::new(FOUNDED, ShardId(shard)));
            bank.apply(shard, |out| {
                command::put_level(
                    out,
                    Rules { level: crate::base::config::rules::HIGHEST_LEVEL, locks: Locks::Shared },
                    "",
                )
            });
        }
        let BlockResult::Opened(session) = bank.apply(1, command::put_open) else { panic!("no session") };
        bank.range.session = session;
        bank
    }

    pub(crate) fn apply(&mut self, shard: u16, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
        let index = ShardId(shard).index();
        let mut bytes = Vec::new();
        let mut effects = SlotEffects::default();
        put(&mut bytes);
        self.wall += 1000;
        command::set_wall_time(&mut bytes, self.wall);
        let bank = &mut self.banks[index];
        let value = Value(bytes.into());
        bank.apply(bank.applied().next(), &value, &mut effects);
        self.logs[index].push(value);
        self.journals[index].extend_from_slice(effects.events.bytes());
        effects.results.remove(0)
    }

    fn map(&self) -> BucketMap {
        let mut map = FOUNDED.placement().founding_map();
        for bank in &self.banks {
            map.learn(bank.ledger().map().cuts());
        }
        map
    }

    pub(crate) fn vote(&mut self, request: &Request) -> Voted {
        self.range.first += 1;
        let map = self.map();
        let range = self.range;
        let is_whole = self.sends_whole_lists;
        let paid =
            request.transfers().iter().flat_map(|one| [&one.from, &one.to]).filter(|_| request.kind().pays());
        let homes: BTreeSet<_> =
            paid.chain([request.account()]).filter_map(|account| account.home_in(&map)).collect();
        let shards = Vec::from_iter(homes);
        let mut votes = Vec::new();
        for &shard in &shards {
            let is_here = |account: &Account| is_whole || account.home_in(&map) == Some(shard);
            votes.push(self.apply(shard.0, |out| {
                command::put_ledger(out, range, &shards, |out| {
                    command::put_entry(out, request, "", |one| is_here(&one.from) || is_here(&one.to))
                });
                command::set_range_code(out, map.range_code(shard));
            }));
        }
        let stamp = votes.iter().flat_map(BlockResult::notes).flatten().filter_map(VoteNote::stamp).max();
        Voted { range, shards, stamp, commits: votes.iter().all(|vote| vote.has(TxnStatus::Yes)) }
    }

    /// Delivers the outcome to one participant.
    pub(crate) fn tell(&mut self, shard: u16, voted: &Voted) {
        self.apply(shard, |out| {
            command::put_stamped_outcome(out, voted.range, &[voted.stamp.filter(|_| voted.commits)])
        });
    }

    pub(crate) fn finish(&mut self, voted: &Voted) {
        for shard in voted.shards.iter().filter(|_| voted.shards.len() > 1) {
            self.tell(shard.0, voted);
        }
    }

    pub(crate) fn execute(&mut self, request: &Request) {
        let voted = self.vote(request);
        self.finish(&voted);
    }

    pub(crate) fn step(&mut self, shard: u16, step: SplitStep) -> bool {
        self.apply(shard, |out| command::put_split(out, step)).has(TxnStatus::Done)
    }

    /// Lets a child begin its copy, and catch up.
    pub(crate) fn follow(&mut self, parent: u16, child: u16) {
        let shard = ShardId(parent);
        let status = self.banks[shard.index()].split_status();
        let first_bucket = status.map.buckets(shard).first;
        let parent = Parent {
            shard,
            first_bucket,
            token: 7,
            position: status.position,
            checksum: status.checksum,
            restoration: status.restoration,
        };
        assert!(self.step(child, SplitStep::Follow(parent)));
        self.copy(child);
    }

    /// Lets a child catch up, unless it has its cut.
    pub(crate) fn copy(&mut self, child: u16) {
        let Some(copy) = self.banks[ShardId(child).index()].ledger().copy_status() else { return };
        let bytes = self.journals[copy.parent.shard.index()][copy.next as usize..].to_vec();
        assert!(
            bytes.is_empty()
                || self.apply(child, |out| command::put_copy(out, copy.next, &bytes)).has(TxnStatus::Done)
        );
    }

    pub(crate) fn count(&mut self, child: u16) {
        for shard in 1..=child {
            assert!(self.step(shard, SplitStep::Count(child)));
        }
    }

    /// Lets the parent cut. The child does not receive the cut.
    pub(crate) fn cut(&mut self, parent: u16, child: u16) {
        self.count(child);
        assert!(self.step(parent, SplitStep::Cut { child: ShardId(child), token: 7 }));
    }

    pub(crate) fn split(&mut self, parent: u16, child: u16) {
        self.follow(parent, child);
        self.cut(parent, child);
        self.copy(child);
    }

    /// This bank, with some shards replaced by those of another bank.
    pub(crate) fn with(&self, shards: &[u16], other: &Growing) -> Growing {
        let mut mixed = self.clone();
        for index in shards.iter().map(|shard| ShardId(*shard).index()) {
            mixed.banks[index] = other.banks[index].clone();
            mixed.journals[index].clone_from(&other.journals[index]);
            mixed.logs[index].clone_from(&other.logs[index]);
        }
        mixed
    }

    /// The balances of [`accounts`], each of which must have exactly one owner.
    pub(crate) fn balances(&self) -> [i128; 4] {
        accounts().map(|account| {
            let found: Vec<_> =
                self.banks.iter().filter_map(|bank| bank.ledger().account(&account)).collect();
            assert_eq!(found.len(), 1, "G10: the owners of {account}");
            found[0].balance
        })
    }
}
