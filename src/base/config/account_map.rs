//! The shard of each numbered account: the ranges of [`Placement`], and a table of the accounts
//! that a reshard has moved out of them (B6).
//!
//! The table is fixed for the life of a bank, because a reshard makes a new bank. All code finds
//! the shard of an account through an [`AccountMap`]. `.clippy.toml` forbids the methods that know
//! only the ranges.
#![allow(clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::{Placement, Scope, Topology};
use crate::base::hash::sha256;
use crate::base::types::{AccountId, ShardId, Transfer};

/// The words of the filter in front of the table. They take 128 KiB.
const FILTER_WORDS: usize = 1 << 14;

/// One account that changes its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move {
    pub account: AccountId,
    pub from: ShardId,
    pub to: ShardId,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, c{}, c{})", self.account, self.from.0, self.to.0)
    }
}

/// The place of a moved account.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub shard: ShardId,
    /// The number of lower accounts that have moved to this shard.
    pub rank: u16,
    /// The number of the account minus 1, which fits into 32 bits.
    index: u32,
}

impl Arrival {
    fn account(self) -> AccountId {
        AccountId(u64::from(self.index) + 1)
    }
}

/// The accounts that are not in the shard of their range. Clones share the table.
#[derive(Clone, Default)]
pub struct MovedAccounts(Option<Arc<Table>>);

/// Every transfer looks up its accounts several times on each server. A hash map would be simpler,
/// but has three times the size, and its cache misses cost a tenth of the rate.
struct Table {
    sorted: Vec<(AccountId, ShardId)>,
    /// A clear bit says that an account has not moved.
    filter: Box<[u64; FILTER_WORDS]>,
    /// The accounts in the order of their bits in the filter.
    places: Vec<Arrival>,
    /// For each word of the filter and for its end, the number of `places` before it.
    starts: Vec<u16>,
    checksum: u64,
}

/// Returns the word and the bit of an account in the filter.
#[inline(always)]
fn filter_bit(account: AccountId) -> (usize, u64) {
    ((account.0 / 64) as usize % FILTER_WORDS, 1 << (account.0 % 64))
}

impl MovedAccounts {
    /// The most accounts in a table. With them, `cluster.toml` stays below 1 MiB, which is the
    /// limit of a ConfigMap in Kubernetes.
    pub const MAX: usize = 50_000;

    pub(crate) fn new(homes: BTreeMap<AccountId, ShardId>) -> MovedAccounts {
        if homes.is_empty() {
            return MovedAccounts::default();
        }
        assert!(homes.len() <= MovedAccounts::MAX, "B6: the table has a limit");
        let mut places = Vec::new();
        let mut starts = vec![0; FILTER_WORDS + 1];
        let mut filter = Box::new([0; FILTER_WORDS]);
        let mut arrivals = BTreeMap::<ShardId, u16>::new();
        let mut bytes = Vec::new();
        for (&account, &shard) in &homes {
            let count = arrivals.entry(shard).or_default();
            places.push(Arrival { shard, rank: *count, index: account.0.wrapping_sub(1) as u32 });
            *count += 1;
            let (word, bit) = filter_bit(account);
            filter[word] |= bit;
            starts[word + 1] += 1;
            bytes.extend(account.0.to_le_bytes());
            bytes.extend(shard.0.to_le_bytes());
        }
        places.sort_unstable_by_key(|place| filter_bit(place.account()));
        for word in 0..FILTER_WORDS {
            starts[word + 1] += starts[word];
        }
        let checksum = (sha256::truncate(sha256::of(&[&bytes])) as u64).max(1);
        MovedAccounts(Some(Arc::new(Table {
            sorted: Vec::from_iter(homes),
            filter,
            places,
            starts,
            checksum,
        })))
    }

    #[inline(always)]
    pub(crate) fn get(&self, account: AccountId) -> Option<Arrival> {
        let table = self.0.as_ref()?;
        let (word, bit) = filter_bit(account);
        if table.filter[word] & bit == 0 { None } else { table.look_up(account) }
    }

    #[inline(always)]
    pub(crate) fn contains(&self, account: AccountId) -> bool {
        self.get(account).is_some()
    }

    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether one of the accounts has moved.
    #[inline(always)]
    pub(crate) fn contains_either(&self, one: AccountId, other: AccountId) -> bool {
        !self.is_empty() && (self.contains(one) || self.contains(other))
    }

    /// The accounts in ascending order, each with its shard.
    pub fn all(&self) -> &[(AccountId, ShardId)] {
        self.0.as_ref().map_or(&[], |table| &table.sorted)
    }

    /// The accounts that have moved to `shard`, in the order of their ranks.
    pub(crate) fn arrivals(&self, shard: ShardId) -> impl Iterator<Item = AccountId> {
        self.all().iter().filter(move |(_, home)| *home == shard).map(|(account, _)| *account)
    }

    /// Identifies the table in digests and hellos. Only the empty table has 0.
    pub(crate) fn checksum(&self) -> u64 {
        self.0.as_ref().map_or(0, |table| table.checksum)
    }
}

impl Table {
    #[cold]
    fn look_up(&self, account: AccountId) -> Option<Arrival> {
        let (word, bit) = filter_bit(account);
        let of_word = &self.places[self.starts[word].into()..self.starts[word + 1].into()];
        // Each lower bit stands for one account, and for several only in a large bank.
        let lower = (self.filter[word] & (bit - 1)).count_ones() as usize;
        of_word[lower..].iter().copied().find(|place| place.account() == account)
    }
}

impl PartialEq for MovedAccounts {
    fn eq(&self, other: &MovedAccounts) -> bool {
        self.checksum() == other.checksum()
    }
}

impl Eq for MovedAccounts {}

impl Hash for MovedAccounts {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.checksum().hash(state);
    }
}

impl fmt::Debug for MovedAccounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all().fmt(f)
    }
}

/// Why accounts cannot move.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MoveError {
    #[error("there is no account {account}; the accounts are 1 to {last}")]
    UnknownAccount { account: AccountId, last: u64 },
    #[error("account {account} cannot go to C{}; numbered accounts live in C1 to C{last}", .to.0)]
    UnknownCluster { account: AccountId, to: ShardId, last: u16 },
    #[error(
        "account {account} is in C{}, not in C{}; a move names the present cluster first, and can be made only once",
        .home.0, .claimed.0
    )]
    Elsewhere { account: AccountId, home: ShardId, claimed: ShardId },
    #[error("account {0} is listed twice; keep one of the two")]
    Twice(AccountId),
    #[error(
        "{0} accounts would be outside their ranges, and the limit is {max}; move fewer, or move some back",
        max = MovedAccounts::MAX
    )]
    TooMany(usize),
}

impl MoveError {
    /// The account whose move is wrong, unless the error concerns all of them.
    pub(crate) fn account(self) -> Option<AccountId> {
        match self {
            MoveError::UnknownAccount { account, .. }
            | MoveError::UnknownCluster { account, .. }
            | MoveError::Elsewhere { account, .. }
            | MoveError::Twice(account) => Some(account),
            MoveError::TooMany(_) => None,
        }
    }
}

/// Maps numbered accounts to their shards.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct AccountMap {
    ranges: Placement,
    moved: MovedAccounts,
}

impl Topology {
    /// The map of a bank that has never been resharded.
    #[doc(hidden)]
    pub fn unmoved(&self) -> AccountMap {
        AccountMap::new(self, MovedAccounts::default())
    }
}

impl AccountMap {
    pub(crate) fn new(topology: &Topology, moved: MovedAccounts) -> AccountMap {
        AccountMap { ranges: topology.placement(), moved }
    }

    pub(crate) fn ranges(&self) -> &Placement {
        &self.ranges
    }

    #[inline(always)]
    pub fn moved(&self) -> &MovedAccounts {
        &self.moved
    }

    /// Returns the shard that holds an account, or will hold it once the bank has grown to include
    /// it. Returns `None` for a number that no bank can have.
    #[inline]
    pub fn home_of(&self, account: AccountId) -> Option<ShardId> {
        self.ranges.home_of(account).map(|by_range| self.corrected(account, by_range))
    }

    /// Like [`AccountMap::home_of`], for two accounts.
    #[inline]
    pub fn homes_of(&self, one: AccountId, other: AccountId) -> Option<(ShardId, ShardId)> {
        let (first, second) = self.ranges.homes_of(one, other)?;
        Some((self.corrected(one, first), self.corrected(other, second)))
    }

    /// Returns the shard of an account with which the bank was created, and `None` for any other.
    pub fn first_home_of(&self, account: AccountId) -> Option<ShardId> {
        self.ranges.first_home_of(account).map(|by_range| self.corrected(account, by_range))
    }

    /// Like [`AccountMap::first_home_of`], for two accounts.
    #[inline(always)]
    pub fn first_homes_of(&self, one: AccountId, other: AccountId) -> Option<(ShardId, ShardId)> {
        let (first, second) = self.ranges.first_homes_of(one, other)?;
        if self.moved.is_empty() {
            return Some((first, second));
        }
        Some((self.corrected(one, first), self.corrected(other, second)))
    }

    #[inline(always)]
    fn corrected(&self, account: AccountId, by_range: ShardId) -> ShardId {
        self.moved.get(account).map_or(by_range, |arrival| arrival.shard)
    }

    /// Returns `None` if no bank can have one of the accounts.
    pub fn scope_of(&self, transfer: &Transfer) -> Option<Scope> {
        let (from, to) = self.homes_of(transfer.from, transfer.to)?;
        Some(if from == to { Scope::IntraShard } else { Scope::CrossShard })
    }

    /// Returns the moves that lead from the ranges to this map.
    pub(crate) fn moves(&self) -> impl Iterator<Item = Move> {
        let with_origin = |&(account, to)| Some(Move { account, from: self.ranges.home_of(account)?, to });
        self.moved.all().iter().filter_map(with_origin)
    }

    /// Returns how many accounts have moved into `shard`, and how many have left its range.
    pub(crate) fn arrived_and_left(&self, shard: ShardId) -> (usize, usize) {
        (self.moved.arrivals(shard).count(), self.moves().filter(|one| one.from == shard).count())
    }

    /// Returns the map after `moves`, in a bank with the accounts 1 to `last`. An account that
    /// returns to its range leaves the table.
    pub(crate) fn after(&self, moves: &[Move], last: u64) -> Result<AccountMap, MoveError> {
        let mut homes = BTreeMap::new();
        for &Move { account, from, to } in moves {
            let home = self.home_of(account).filter(|_| account.0 <= last);
            let home = home.ok_or(MoveError::UnknownAccount { account, last })?;
            if !(1..=self.ranges.shards()).contains(&to.0) {
                return Err(MoveError::UnknownCluster { account, to, last: self.ranges.shards() });
            }
            if homes.insert(account, to).is_some() {
                return Err(MoveError::Twice(account));
            }
            if home != from {
                return Err(MoveError::Elsewhere { account, home, claimed: from });
            }
        }
        for &(account, home) in self.moved.all() {
            homes.entry(account).or_insert(home);
        }
        homes.retain(|account, home| self.ranges.home_of(*account) != Some(*home));
        if homes.len() > MovedAccounts::MAX {
            return Err(MoveError::TooMany(homes.len()));
        }
        Ok(AccountMap { ranges: self.ranges, moved: MovedAccounts::new(homes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(account: u64, from: u16, to: u16) -> Move {
        Move { account: AccountId(account), from: ShardId(from), to: ShardId(to) }
    }

    #[test]
    fn the_table_outranks_the_ranges_until_an_account_returns() {
        let ranges = Topology::default().unmoved();
        let map = ranges.after(&[one(7, 1, 3), one(3001, 1, 2)], 3001).expect("valid moves");
        // The last account has the same bit of the filter as the first.
        let accounts = [7, 8, 3001, 7 + (1 << 20)].map(AccountId);
        assert_eq!(accounts.map(|account| map.home_of(account)), [3, 1, 2, 2].map(|n| Some(ShardId(n))));
        assert_eq!(map.first_homes_of(accounts[1], accounts[0]), Some((ShardId(1), ShardId(3))));
        assert_eq!(map.arrived_and_left(ShardId(1)), (0, 2));
        let partly = map.after(&[one(7, 3, 1)], 3001).expect("a valid move");
        assert_eq!(Vec::from_iter(partly.moves()), [one(3001, 1, 2)]);
        assert_eq!(partly.after(&[one(3001, 2, 1)], 3001), Ok(ranges));
    }

    #[test]
    fn accounts_that_share_bits_of_the_filter_are_told_apart() {
        let numbers =
            [0, 1 << 20, (1 << 32) - (1 << 20)].map(|base| [1, 2, 63, 64, 65, 1 << 20].map(|n| base + n));
        let homes = BTreeMap::from_iter(numbers.concat().into_iter().map(AccountId).zip((1..).map(ShardId)));
        let moved = MovedAccounts::new(homes.clone());
        for account in
            homes.keys().flat_map(|a| [a.0 - 1, a.0, a.0 + (1 << 21), a.0 + (1 << 32)]).map(AccountId)
        {
            assert_eq!(
                moved.get(account).map(|place| place.shard),
                homes.get(&account).copied(),
                "{account}"
            );
        }
    }

    #[test]
    fn the_table_has_a_limit() {
        let ranges = Topology { accounts: 300_000, ..Topology::default() }.unmoved();
        let moves = Vec::from_iter((1..=MovedAccounts::MAX as u64).map(|account| one(account, 1, 2)));
        let full = ranges.after(&moves, 300_000).expect("the limit itself");
        assert_eq!(full.after(&[one(99_999, 1, 2)], 300_000), Err(MoveError::TooMany(50_001)));
        assert!(full.after(&[one(99_999, 1, 2), one(1, 2, 1)], 300_000).is_ok());
    }
}
