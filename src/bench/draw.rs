//! Generates the operations of a benchmark from a seed.
//!
//! **Skew.** The first account of a transfer is drawn by its rank `k` among `n` accounts, with a
//! probability proportional to `k^-s` (Zipf), where `s = skew / (1 - skew)`. A skew of 0 makes all
//! accounts equally likely, 0.5 gives the classical Zipf distribution, and 1 always selects the
//! first account. Ranks alternate between the shards: rank 1 is the first account of D1, rank 2
//! that of D2. The second account is any other account of the same shard or, for the share of
//! transfers across shards, any account of another shard. A coin flip decides which of the two
//! pays.

use std::hint::select_unpredictable;
use std::ops::RangeInclusive;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rand_distr::{Distribution, Zipf};

use crate::base::config::{AccountMap, Topology};
use crate::base::types::{AccountId, Transfer};
use crate::coordinator::{Detail, Op};

/// The largest amount; the smallest is 1.
const MAX_AMOUNT: u32 = 9;

/// The transactions of SmallBank (Alomari et al., "The Cost of Serializability on Platforms That
/// Use Snapshot Isolation", ICDE 2008) and their counterparts here. Customer `c` has the savings
/// account `2c - 1` and the checking account `2c`. The last account of each shard is its cash desk,
/// which pays deposits from its balance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SmallBank {
    /// Reads both balances of a customer.
    Balance,
    /// Moves money from the desk to a checking account.
    DepositChecking,
    /// Moves money from the desk to a savings account.
    TransactSavings,
    /// Moves money from a customer's savings and checking accounts to the checking account of
    /// another customer. The original moves both balances completely. Transfers of this bank have a
    /// fixed amount, so there are two of them, each of which succeeds or fails by itself.
    Amalgamate,
    /// Moves money from a checking account to the desk. The original charges a penalty for
    /// overdrafts, which this bank refuses.
    WriteCheck,
    /// Moves money from a checking account to that of another customer.
    SendPayment,
}

/// The share of [`SmallBank::Balance`] in the OLTP-Bench suite.
pub const SMALL_BANK_READS: f64 = 0.15;
/// The weights of the other transactions in that suite.
const SMALL_BANK_WRITES: [(SmallBank, u64); 5] = [
    (SmallBank::DepositChecking, 15),
    (SmallBank::TransactSavings, 15),
    (SmallBank::Amalgamate, 15),
    (SmallBank::WriteCheck, 25),
    (SmallBank::SendPayment, 15),
];

/// The kinds of operations and their shares.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Mix {
    /// Transfers, of which the share `cross` goes across shards, and linearizable reads, which have
    /// the share `reads` of all operations. Shares are between 0 and 1.
    Plain { cross: f64, reads: f64 },
    /// SmallBank. Of the transactions that have a second customer, the share `cross` has this
    /// customer in another shard. The share `reads` of the transactions reads balances.
    SmallBank { cross: f64, reads: f64 },
}

/// The kinds of operations whose latencies are measured separately.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum OpKind {
    #[default]
    Within,
    Across,
    Read,
}

/// A submitted operation that waits for its outcome. It is kept small, because a batch of them has
/// left the CPU cache by the time the outcomes arrive.
#[derive(Clone, Copy)]
pub(crate) struct Submitted {
    pub from: AccountId,
    pub to: AccountId,
    pub amount: u32,
    pub kind: OpKind,
}

impl Submitted {
    fn read(account: u64) -> Submitted {
        Submitted { from: AccountId(account), to: AccountId(account), amount: 0, kind: OpKind::Read }
    }

    #[inline]
    pub(crate) fn transfer(&self) -> Transfer {
        Transfer { from: self.from, to: self.to, amount: self.amount.into() }
    }

    pub(crate) fn op(&self) -> Op {
        if self.kind == OpKind::Read {
            Op::Read(self.from, Detail::Balance)
        } else {
            Op::Transfer(self.transfer())
        }
    }
}

/// An endless source of operations.
pub(crate) struct OpGenerator {
    mix: Mix,
    /// The range of each shard. Accounts are drawn from these, whether they have moved or not.
    shards: Vec<RangeInclusive<u64>>,
    map: AccountMap,
    ranks: Ranks,
    rng: SmallRng,
    /// The operations of the last SmallBank transaction that did not fit into its batch.
    rest: Vec<Submitted>,
}

/// The distribution of the first account's rank.
enum Ranks {
    /// All shards are equally likely, and all accounts of a shard.
    Uniform,
    Zipf(Zipf<f64>),
    First,
}

impl OpGenerator {
    /// Creates a source. `skew` is between 0 and 1.
    pub(crate) fn new(topology: &Topology, map: AccountMap, mix: Mix, skew: f64, seed: u64) -> OpGenerator {
        let ranks = match Zipf::new(topology.accounts as f64, skew / (1.0 - skew)) {
            Ok(zipf) if skew > 0.0 => Ranks::Zipf(zipf),
            Ok(_) => Ranks::Uniform,
            Err(_) => Ranks::First,
        };
        let shards =
            topology.roster().shards().map(|shard| topology.placement().first_accounts(shard)).collect();
        OpGenerator { mix, shards, map, ranks, rng: SmallRng::seed_from_u64(seed), rest: Vec::new() }
    }

    /// Fills `out` with exactly `count` operations. A load at a fixed rate relies on the exact
    /// number.
    pub(crate) fn fill(&mut self, out: &mut Vec<Submitted>, count: usize) {
        out.append(&mut self.rest);
        while out.len() < count {
            self.draw(out);
        }
        self.rest.extend(out.drain(count..));
    }

    #[inline(always)]
    fn draw(&mut self, out: &mut Vec<Submitted>) {
        match self.mix {
            Mix::Plain { cross, reads } => {
                let (shard, first) = self.first();
                if reads > 0.0 && self.rng.random_bool(reads) {
                    return out.push(Submitted::read(first));
                }
                let second = self.second(shard, first, cross);
                let (from, to) =
                    select_unpredictable(self.rng.next_u32() & 1 == 0, (first, second), (second, first));
                out.push(self.transfer(shard, from, to));
            }
            Mix::SmallBank { cross, reads } => self.draw_small_bank(cross, reads, out),
        }
    }

    /// Returns a transfer with a random amount. `shard` is the index of the shard of one of the two
    /// accounts.
    #[inline(always)]
    fn transfer(&mut self, shard: usize, from: u64, to: u64) -> Submitted {
        let amount = 1 + self.below(MAX_AMOUNT.into()) as u32;
        let own = &self.shards[shard];
        let mut is_within = own.contains(&from) & own.contains(&to);
        let [from, to] = [from, to].map(AccountId);
        if self.map.moved().contains_either(from, to) {
            is_within = self.map.home_of(from) == self.map.home_of(to);
        }
        Submitted { from, to, amount, kind: if is_within { OpKind::Within } else { OpKind::Across } }
    }

    /// Draws an account by its rank, and returns it with the index of its shard.
    #[inline(always)]
    fn first(&mut self) -> (usize, u64) {
        let shards = self.shards.len() as u64;
        // Shards may differ in size, so a rank may lie beyond the last account. It is drawn again
        // then.
        loop {
            let rank = match &self.ranks {
                Ranks::Uniform => {
                    let shard = if shards == 1 { 0 } else { self.below(shards) as usize };
                    return (shard, self.account_of(shard));
                }
                Ranks::Zipf(zipf) => zipf.sample(&mut self.rng) as u64 - 1,
                Ranks::First => 0,
            };
            let shard = (rank % shards) as usize;
            let account = self.shards[shard].start() + rank / shards;
            if account <= *self.shards[shard].end() {
                return (shard, account);
            }
        }
    }

    /// Draws a number below `limit`. The bias is less than one in a billion for any bank.
    #[inline(always)]
    fn below(&mut self, limit: u64) -> u64 {
        ((u128::from(self.rng.next_u64()) * u128::from(limit)) >> u64::BITS) as u64
    }

    #[inline(always)]
    fn account_of(&mut self, shard: usize) -> u64 {
        let start = *self.shards[shard].start();
        let end = *self.shards[shard].end();
        start + self.below(end + 1 - start)
    }

    /// Draws an account other than `first`, which is in `shard`. It is in another shard with the
    /// probability `cross`, if the bank has several shards.
    #[inline(always)]
    fn second(&mut self, shard: usize, first: u64, cross: f64) -> u64 {
        let alone = self.shards[shard].start() == self.shards[shard].end();
        if self.shards.len() > 1 && (alone || cross > 0.0 && self.rng.random_bool(cross)) {
            let other = self.below(self.shards.len() as u64 - 1) as usize;
            return self.account_of(other + usize::from(other >= shard));
        }
        // Draws from all accounts of the shard except `first`.
        let start = *self.shards[shard].start();
        let end = *self.shards[shard].end();
        let drawn = start + self.below(end - start);
        drawn + u64::from(drawn >= first)
    }

    fn draw_small_bank(&mut self, cross: f64, reads: f64, out: &mut Vec<Submitted>) {
        let (shard, first) = self.first();
        let kind = match self.rng.random_bool(reads) {
            true => SmallBank::Balance,
            false => {
                let drawn = SMALL_BANK_WRITES.choose_weighted(&mut self.rng, |(_, weight)| *weight);
                drawn.expect("the weights are positive").0
            }
        };
        let (savings, checking) = self.customer(shard, first);
        let desk = *self.shards[shard].end();
        match kind {
            SmallBank::Balance => {
                out.extend([savings, checking].map(Submitted::read));
            }
            SmallBank::DepositChecking => out.push(self.transfer(shard, desk, checking)),
            SmallBank::TransactSavings => out.push(self.transfer(shard, desk, savings)),
            SmallBank::WriteCheck => out.push(self.transfer(shard, checking, desk)),
            SmallBank::Amalgamate | SmallBank::SendPayment => {
                let other = loop {
                    let other = self.second(shard, first, cross);
                    let other_shard = self.shards.iter().position(|accounts| accounts.contains(&other));
                    let (_, other) = self.customer(other_shard.unwrap_or(shard), other);
                    if other != checking {
                        break other;
                    }
                };
                if kind == SmallBank::Amalgamate {
                    out.push(self.transfer(shard, savings, other));
                }
                out.push(self.transfer(shard, checking, other));
            }
        }
    }

    /// Returns the savings and the checking account of the customer who owns an account. The cash
    /// desk, and an account without a partner, are mapped to the first customer.
    fn customer(&self, shard: usize, account: u64) -> (u64, u64) {
        let start = *self.shards[shard].start();
        let end = *self.shards[shard].end();
        let savings = start + (account - start) / 2 * 2;
        if savings + 1 < end { (savings, savings + 1) } else { (start, start + 1) }
    }
}

/// The minimum number of accounts in each shard for a mix.
pub(crate) fn min_accounts(mix: Mix) -> u64 {
    match mix {
        Mix::Plain { .. } => 2,
        Mix::SmallBank { .. } => 5,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const TOPOLOGY: Topology =
        Topology { clusters: 3, servers_per_cluster: 3, accounts: 100, initial_balance: 10 };

    fn drawn(mix: Mix, skew: f64, count: usize) -> Vec<Op> {
        let mut source = OpGenerator::new(&TOPOLOGY, TOPOLOGY.unmoved(), mix, skew, 7);
        let mut ops = Vec::new();
        source.fill(&mut ops, count);
        for asked in ops.iter().filter(|asked| asked.kind != OpKind::Read) {
            let (from, to) = TOPOLOGY.unmoved().homes_of(asked.from, asked.to).expect("two accounts");
            assert_eq!(asked.kind == OpKind::Within, from == to);
        }
        ops.iter().map(Submitted::op).collect()
    }

    fn transfers(ops: &[Op]) -> Vec<Transfer> {
        ops.iter().filter_map(|op| if let Op::Transfer(t) = op { Some(*t) } else { None }).collect()
    }

    /// Every generated transfer is valid, except that its sender may lack the money, and the shares
    /// are as requested.
    #[test]
    fn shares_are_kept_and_no_transfer_is_senseless() {
        let shard = |account| TOPOLOGY.unmoved().first_home_of(account).expect("an account of the bank");
        let near = |count: usize, of: usize, share: f64| (count as f64 / of as f64 - share).abs() < 0.02;
        for (cross, reads) in [(0.0, 0.0), (0.3, 0.2), (1.0, 0.0)] {
            let ops = drawn(Mix::Plain { cross, reads }, 0.4, 20_000);
            let transfers = transfers(&ops);
            assert!(transfers.iter().all(|t| t.from != t.to && (1..=MAX_AMOUNT.into()).contains(&t.amount)));
            let across = transfers.iter().filter(|t| shard(t.from) != shard(t.to)).count();
            assert!(near(across, transfers.len(), cross), "{across} of {}", transfers.len());
            assert!(near(ops.len() - transfers.len(), ops.len(), reads));
        }
        for reads in [0.0, SMALL_BANK_READS, 0.6, 1.0] {
            let ops = drawn(Mix::SmallBank { cross: 0.0, reads }, 0.0, 20_000);
            let writes = transfers(&ops).len();
            // A read takes two operations, and 15 of 85 writes take two transfers.
            let transactions = (ops.len() - writes) / 2 + writes * 85 / 100;
            assert!(near((ops.len() - writes) / 2, transactions, reads), "{reads}");
        }
        for t in transfers(&drawn(Mix::SmallBank { cross: 0.5, reads: SMALL_BANK_READS }, 0.0, 20_000)) {
            assert!(
                t.from != t.to
                    && TOPOLOGY.unmoved().first_home_of(t.from).is_some()
                    && TOPOLOGY.unmoved().first_home_of(t.to).is_some()
            );
        }
    }

    #[test]
    fn skew_goes_from_all_alike_to_one_for_all() {
        let busiest = |skew| {
            let mut counts = BTreeMap::new();
            for t in transfers(&drawn(Mix::Plain { cross: 0.0, reads: 0.0 }, skew, 20_000)) {
                for account in [t.from, t.to] {
                    *counts.entry(account).or_insert(0_usize) += 1;
                }
            }
            let (account, count) = counts.into_iter().max_by_key(|(_, count)| *count).expect("some account");
            (account.0, count as f64 / 20_000.0)
        };
        // Uniform: each of a hundred accounts is in two of a hundred transfers.
        assert!(busiest(0.0).1 < 0.03);
        let (account, share) = busiest(0.5);
        // The account is the first one in 1 / H(100) = 19 % of the transfers, and the second one in
        // 1 of 33 of those within its shard.
        assert!(account == 1 && (0.18..0.24).contains(&share), "{share}");
        assert_eq!(busiest(1.0), (1, 1.0));
    }

    #[test]
    fn small_batches_have_their_size_and_lose_nothing() {
        let mix = Mix::SmallBank { cross: 0.5, reads: SMALL_BANK_READS };
        let mut source = OpGenerator::new(&TOPOLOGY, TOPOLOGY.unmoved(), mix, 0.0, 7);
        for expected in drawn(mix, 0.0, 100) {
            let mut batch = Vec::new();
            source.fill(&mut batch, 1);
            assert_eq!(batch.iter().map(Submitted::op).collect::<Vec<_>>(), [expected]);
        }
    }
}
