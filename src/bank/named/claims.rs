//! The *claims* on each account: the sums of the changes that its locks and reservations may still
//! make.
//!
//! Claims are derived from the locks and the reservations, so they are part of neither the digest
//! nor an image. A *vote* here is the time of a lock's vote, in nanoseconds.

use std::collections::HashSet;
use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};

use super::NamedLeg;
use super::votes::{AccountVotes, AllVotes};
use crate::bank::tables::prefetch::prefetch_all;
use crate::base::hash::DenseMap;

/// The sums over the locks and reservations of one account.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct AccountClaim {
    pub reserved: i128,
    pub locks: u32,
    /// The money that the locks take if they commit, beyond what is reserved for them.
    pub debits: i128,
    /// The money that the locks add to the balance if they commit.
    pub credits: i128,
    /// The reserved money that the locks release without spending it if they commit.
    pub releases: i128,
}

/// The claim on an account, and the vote times of its locks.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct ClaimAndVotes {
    claim: AccountClaim,
    votes: AccountVotes,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct ClaimTable {
    /// By row position. Only accounts with locks or reservations have an entry.
    accounts: DenseMap<u32, ClaimAndVotes>,

    votes: AllVotes,
    /// The hashes of the idempotency keys that transactions in doubt hold until their outcome. A
    /// `POST` of an open reservation marks that reservation instead.
    pub keys: HashSet<u128>,
    /// Set while a recovery adds lost transactions: the earliest vote time that any of them can
    /// have had.
    pub lost_vote: Option<u64>,
}

/// Hashes only `lost_vote`, because the other fields are derived from the locks and reservations.
impl Hash for ClaimTable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.lost_vote.hash(state);
    }
}

impl ClaimTable {
    #[inline]
    pub(super) fn of(&self, position: u32) -> AccountClaim {
        self.accounts.get(&position).map(|claimed| claimed.claim).unwrap_or_default()
    }

    #[inline]
    pub(super) fn first_vote(&self) -> Option<u64> {
        self.votes.first().into_iter().chain(self.lost_vote).min()
    }

    #[inline]
    pub(super) fn first_vote_on(&self, position: u32) -> Option<u64> {
        let first = self.accounts.get(&position).and_then(|claimed| claimed.votes.first());
        first.into_iter().chain(self.lost_vote).min()
    }

    /// Prefetches the claim on an account.
    #[inline]
    pub(super) fn prefetch(&self, position: u32) {
        if let Some(account) = self.accounts.get(&position) {
            prefetch_all(account);
        }
    }

    /// Adds `amount` to the reserved money of an account. A negative amount releases money.
    pub(super) fn reserve(&mut self, position: u32, amount: i128) {
        self.edit(position, |claimed| claimed.claim.reserved += amount);
    }

    pub(super) fn lock(&mut self, vote: u64, legs: &[NamedLeg]) {
        self.votes.insert(vote);
        for leg in legs {
            self.edit(leg.position, |ClaimAndVotes { claim, votes }| {
                votes.insert(vote);
                claim.apply_leg(leg, 1);
            });
        }
    }

    pub(super) fn unlock(&mut self, vote: u64, legs: &[NamedLeg]) {
        self.votes.remove(vote);
        for leg in legs {
            self.edit(leg.position, |ClaimAndVotes { claim, votes }| {
                votes.remove(vote);
                claim.apply_leg(leg, -1);
            });
        }
    }

    #[inline]
    fn edit(&mut self, position: u32, change: impl FnOnce(&mut ClaimAndVotes)) {
        let mut entry = match self.accounts.entry(position) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(vacant) => vacant.insert_entry(ClaimAndVotes::default()),
        };
        change(entry.get_mut());
        if entry.get().claim == AccountClaim::default() {
            entry.remove();
        }
    }
}

impl AccountClaim {
    /// Adds the leg of a lock to the sums if `sign` is 1, and removes it if `sign` is -1.
    #[inline]
    fn apply_leg(&mut self, leg: &NamedLeg, sign: i32) {
        self.locks = self.locks.checked_add_signed(sign).expect("T5: a lock ends once");
        self.debits += i128::from(sign) * leg.unreserved_debit();
        self.credits += i128::from(sign) * leg.change.max(0);
        self.releases += i128::from(sign) * (i128::from(leg.reserved) + leg.change.min(0)).max(0);
    }
}
