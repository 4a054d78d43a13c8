//! Counts the locks on each account, and adds up their debits and credits.
//!
//! [`LockTable`](crate::bank::LockTable) finds a lock by its transaction, not by its account.
//! Nearly all locked accounts have only one lock, and the account itself has a bit that says that
//! it is locked. Among millions of accounts, each access to a table would be another cache miss, so
//! only accounts with several locks have a count.
//!
//! The sums are needed only when a locked account is read, or when a debit exceeds the available
//! balance. They are computed then, and kept up to date only for a while, so that other work does
//! not pay for them.
//!
//! All of this is derived from the locks, so it is part of neither the digest nor an image.

use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};
use std::sync::OnceLock;

use crate::bank::numbered::lock::NumberedLeg;
use crate::base::hash::DenseMap;

type ByAccount<T> = DenseMap<usize, T>;

/// The sums over all transactions in doubt on one account.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct LockSums {
    locks: u32,
    /// The money that they take from the account if they commit.
    pub debits: u64,
    /// The money that they add if they commit. The payers' balances may not have been checked yet,
    /// so this sum may exceed all money in the bank.
    pub credits: u128,
}

/// The sums of each account that has any locks.
#[derive(Clone, Debug)]
struct SumTable {
    accounts: ByAccount<LockSums>,
    /// The number of further changes after which this table is dropped.
    changes_left: usize,
}

impl SumTable {
    fn add(&mut self, leg: NumberedLeg) {
        let sums = self.accounts.entry(leg.index).or_default();
        sums.locks += 1;
        if leg.is_debit() {
            sums.debits += leg.amount();
        } else {
            sums.credits += u128::from(leg.amount());
        }
    }

    fn remove(&mut self, leg: NumberedLeg) {
        let Entry::Occupied(mut entry) = self.accounts.entry(leg.index) else {
            unreachable!("T5: a lock ends once");
        };
        let sums = entry.get_mut();
        sums.locks -= 1;
        if sums.locks == 0 {
            entry.remove();
        } else if leg.is_debit() {
            sums.debits -= leg.amount();
        } else {
            sums.credits -= u128::from(leg.amount());
        }
    }
}

/// The sums are kept up to date for this many changes per leg that they were computed from, plus
/// [`MIN_KEPT`] changes. Recomputing them then costs only a fraction of what these changes cost.
const KEPT_PER_LEG: usize = 8;
const MIN_KEPT: usize = 4096;

/// The locked accounts of a shard, by index.
#[derive(Clone, Default, Debug)]
pub(crate) struct LockedAccounts {
    /// For each account with several locks, the number of locks beyond the first one.
    extra_locks: ByAccount<u32>,
    /// Empty unless sums were requested recently.
    sums: OnceLock<SumTable>,
}

/// Always equal, because this table is derived from the locks, which are compared themselves.
impl PartialEq for LockedAccounts {
    fn eq(&self, _: &LockedAccounts) -> bool {
        true
    }
}

impl Eq for LockedAccounts {}

impl Hash for LockedAccounts {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl LockedAccounts {
    /// Adds a leg of a lock. `was_locked` says whether the leg's account has another lock already.
    #[inline]
    pub(crate) fn add(&mut self, leg: NumberedLeg, was_locked: bool) {
        if was_locked {
            *self.extra_locks.entry(leg.index).or_default() += 1;
        }
        if let Some(sums) = self.sums_to_change() {
            sums.add(leg);
        }
    }

    /// Removes a leg of a lock, and returns whether it was the last one on its account.
    #[inline]
    pub(crate) fn remove(&mut self, leg: NumberedLeg) -> bool {
        if let Some(sums) = self.sums_to_change() {
            sums.remove(leg);
        }
        if self.extra_locks.is_empty() {
            return true;
        }
        let Some(more) = self.extra_locks.get_mut(&leg.index) else { return true };
        *more -= 1;
        if *more == 0 {
            self.extra_locks.remove(&leg.index);
        }
        false
    }

    #[inline]
    fn sums_to_change(&mut self) -> Option<&mut SumTable> {
        if self.sums.get_mut()?.changes_left == 0 {
            self.sums.take();
        }
        let sums = self.sums.get_mut()?;
        sums.changes_left -= 1;
        Some(sums)
    }

    /// Returns the number of locks on the account at `index`, which must be locked.
    pub(crate) fn count(&self, index: usize) -> u32 {
        1 + self.extra_locks.get(&index).copied().unwrap_or_default()
    }

    /// Returns the sums of all locks on the account at `index`. `all` yields the legs of all locks,
    /// and is consumed only if the sums have to be recomputed.
    pub(crate) fn sums(&self, index: usize, all: impl Iterator<Item = NumberedLeg>) -> LockSums {
        let compute = || {
            let mut sums = SumTable { accounts: ByAccount::default(), changes_left: MIN_KEPT };
            for leg in all {
                sums.add(leg);
                sums.changes_left += KEPT_PER_LEG;
            }
            sums
        };
        self.sums.get_or_init(compute).accounts.get(&index).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leg(index: usize, change: i64) -> NumberedLeg {
        NumberedLeg { index, change }
    }

    /// A list of legs that must not be read.
    fn unread() -> impl Iterator<Item = NumberedLeg> {
        std::iter::from_fn(|| panic!("this looks at all locks"))
    }

    #[test]
    fn an_account_is_locked_until_its_last_transaction_ends() {
        let most = leg(7, i64::MAX);
        let legs = [leg(7, -5), most, most, most, leg(8, 1)];
        for asks in [false, true] {
            let mut locked = LockedAccounts::default();
            locked.add(legs[0], false);
            if asks {
                assert_eq!(locked.sums(7, legs[..1].iter().copied()).debits, 5);
            }
            for leg in &legs[1..] {
                locked.add(*leg, leg.index == 7);
            }
            let credits = i64::MAX as u128;
            assert_eq!(
                locked.sums(7, legs.into_iter()),
                LockSums { locks: 4, debits: 5, credits: 3 * credits }
            );
            assert!(legs[..3].iter().all(|leg| !locked.remove(*leg)));
            assert_eq!(locked.sums(7, unread()), LockSums { locks: 1, debits: 0, credits });
            assert!(legs[3..].iter().all(|leg| locked.remove(*leg)));
            let is_empty = locked.sums.get().is_some_and(|sums| sums.accounts.is_empty());
            assert!(is_empty && locked.extra_locks.is_empty(), "no account stays without a lock");
        }
    }

    #[test]
    fn one_query_does_not_slow_down_locks_forever() {
        let mut locked = LockedAccounts::default();
        locked.add(leg(7, -5), false);
        locked.sums(7, [leg(7, -5)].into_iter());
        for _ in 0..MIN_KEPT {
            locked.add(leg(8, -1), false);
            locked.remove(leg(8, -1));
        }
        assert!(locked.sums.get().is_none());
        assert_eq!(locked.sums(7, [leg(7, -5)].into_iter()).debits, 5);
    }
}
