//! The assignment of accounts to shards.
//!
//! The *first* accounts, with which a bank is created, are divided into one range per shard. The
//! *later* ones, which `bank grow` adds, are dealt to the shards round-robin, a block at a time.
//! The name of a *named* account decides its bucket, and each shard has one range of buckets.
#![allow(clippy::disallowed_methods)]

use std::ops::RangeInclusive;

use super::Topology;
use crate::base::config::BucketMap;
use crate::base::types::{AccountId, ShardId, Transfer, named_enum};

/// Maps numbered accounts to the shards of their ranges. It does not know the accounts that a
/// reshard has moved, which `[moved]` in `cluster.toml` lists.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Placement {
    shards: u64,
    /// The number of first accounts.
    first: u64,
    /// The number of first accounts in each shard, rounded down.
    share: u64,
    /// The number of shards, counted from D1, that have `share + 1` first accounts.
    larger: u64,
}

impl Placement {
    /// The number of consecutive later accounts that go to one shard.
    pub const BLOCK: u64 = 1024;

    /// The number of buckets for named accounts.
    pub const BUCKETS: u16 = 1 << 14;

    #[inline]
    pub(super) fn new(shards: u16, first: u64) -> Placement {
        let shards = u64::from(shards);
        let (share, larger) = if shards == 1 { (first, 0) } else { (first / shards, first % shards) };
        Placement { shards, first, share, larger }
    }

    pub(crate) fn shards(&self) -> u16 {
        self.shards as u16
    }

    /// Returns the shard that holds an account, or will hold it once the bank has grown to include
    /// it. Returns `None` for a number that no bank can have.
    pub fn home_of(&self, account: AccountId) -> Option<ShardId> {
        self.first_home_of(account).or_else(|| self.later_place(account).map(|(shard, _)| shard))
    }

    /// Returns the owners of the buckets before any split.
    #[inline]
    pub fn founding_map(&self) -> BucketMap {
        BucketMap::new(self.shards as u16)
    }

    /// Like [`Placement::home_of`], for two accounts.
    #[inline]
    pub fn homes_of(&self, one: AccountId, other: AccountId) -> Option<(ShardId, ShardId)> {
        self.first_homes_of(one, other).or_else(|| self.home_of(one).zip(self.home_of(other)))
    }

    /// Returns the shard of a first account, and `None` for any other.
    #[inline]
    pub fn first_home_of(&self, account: AccountId) -> Option<ShardId> {
        let index = account.0.checked_sub(1).filter(|i| *i < self.first)?;
        if self.shards == 1 {
            return Some(ShardId(1));
        }
        let shard = match index.checked_sub(self.larger * (self.share + 1)) {
            None => index / (self.share + 1),
            Some(after_larger) => self.larger + after_larger / self.share,
        };
        Some(ShardId(shard as u16 + 1))
    }

    /// Like [`Placement::first_home_of`], for two accounts.
    #[inline(always)]
    pub fn first_homes_of(&self, one: AccountId, other: AccountId) -> Option<(ShardId, ShardId)> {
        let shard = self.first_home_of(one)?;
        // Usually both shards are the same. The comparison saves divisions, which dominate the cost
        // here.
        let same = self.first_accounts(shard).contains(&other.0);
        Some((shard, if same { shard } else { self.first_home_of(other)? }))
    }

    /// Returns the first accounts of a shard. An added shard has no numbered accounts.
    #[inline]
    pub fn first_accounts(&self, shard: ShardId) -> RangeInclusive<u64> {
        let before = u64::from(shard.0 - 1);
        if before >= self.shards {
            return self.first + 1..=self.first;
        }
        let start = before * self.share + before.min(self.larger) + 1;
        start..=start + self.share + u64::from(before < self.larger) - 1
    }

    /// Returns the shard of a later account, and its index among the later accounts of that shard.
    pub fn later_place(&self, account: AccountId) -> Option<(ShardId, u64)> {
        let number = account.0.checked_sub(self.first + 1).filter(|_| account.0 <= Topology::MAX_ACCOUNTS)?;
        let block = number / Self::BLOCK;
        let offset = number % Self::BLOCK;
        Some((ShardId((block % self.shards) as u16 + 1), block / self.shards * Self::BLOCK + offset))
    }

    /// Returns the number of later accounts that a shard has once the bank has `total` accounts.
    pub fn later_accounts(&self, shard: ShardId, total: u64) -> u64 {
        if u64::from(shard.0) > self.shards {
            return 0;
        }
        let later = total.saturating_sub(self.first);
        let round = self.shards * Self::BLOCK;
        let before = u64::from(shard.0 - 1) * Self::BLOCK;
        later / round * Self::BLOCK + (later % round).saturating_sub(before).min(Self::BLOCK)
    }
}

named_enum! {
    /// Whether a transfer involves one shard or two.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    pub enum Scope {
        IntraShard => "intra-shard",
        CrossShard => "cross-shard",
    }
}

impl Scope {
    /// Returns the scope by the ranges alone, or `None` if no bank can have one of the accounts.
    pub fn of(transfer: &Transfer, topology: &Topology) -> Option<Scope> {
        topology.unmoved().scope_of(transfer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_every_account_once_and_first_shards_take_the_rest() {
        for (clusters, accounts) in [(3, 3000), (3, 3001), (3, 3002), (4, 7), (1, 5), (5, 5)] {
            let t = Topology { clusters, accounts, ..Topology::default() }.placement();
            let mut next = 1;
            for shard in (1..=clusters).map(ShardId) {
                let range = t.first_accounts(shard);
                assert_eq!(*range.start(), next);
                for a in range.clone() {
                    assert_eq!(t.first_home_of(AccountId(a)), Some(shard));
                }
                next = range.end() + 1;
            }
            assert_eq!(next, accounts + 1);
            assert_eq!(t.first_home_of(AccountId(0)), None);
            assert_eq!(t.first_home_of(AccountId(next)), None);
            let accounts = || (0..next + 1).map(AccountId).step_by(accounts as usize / 5);
            for (first, second) in accounts().flat_map(|first| accounts().map(move |second| (first, second)))
            {
                assert_eq!(
                    t.first_homes_of(first, second),
                    t.first_home_of(first).zip(t.first_home_of(second))
                );
            }
        }
        let t = Topology { accounts: 3001, ..Topology::default() }.placement();
        assert_eq!(t.first_accounts(ShardId(1)), 1..=1001);
        assert_eq!(t.first_accounts(ShardId(2)), 1002..=2001);
    }

    #[test]
    fn later_accounts_go_to_the_shards_in_turn() {
        for (clusters, accounts) in [(1, 5), (3, 3001), (4, 7)] {
            let t = Topology { clusters, accounts, ..Topology::default() }.placement();
            let mut counts = vec![0; usize::from(clusters)];
            for total in accounts..accounts + 10_000 {
                let known: Vec<u64> =
                    (1..=clusters).map(ShardId).map(|shard| t.later_accounts(shard, total)).collect();
                assert_eq!(known, counts, "{total}");
                let account = AccountId(total + 1);
                let (shard, offset) = t.later_place(account).expect("a possible account");
                assert_eq!(
                    (t.home_of(account), t.first_home_of(account), offset),
                    (Some(shard), None, counts[shard.index()])
                );
                counts[shard.index()] += 1;
            }
            let first = AccountId(accounts);
            assert_eq!((t.later_place(first), t.home_of(first)), (None, t.first_home_of(first)));
            assert_eq!(t.homes_of(first, AccountId(accounts + 1)), t.home_of(first).zip(Some(ShardId(1))));
            let impossible = [0, Topology::MAX_ACCOUNTS + 1, u64::MAX].map(|a| t.home_of(AccountId(a)));
            assert_eq!(
                (impossible, t.home_of(AccountId(Topology::MAX_ACCOUNTS)).is_some()),
                ([None; 3], true)
            );
        }
    }
}
