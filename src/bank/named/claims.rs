//! Sums up what locks and reservations may still do to each account.
//!
//! All of this follows from the locks and the reservations, so it is neither part of a digest nor
//! of an image.

use std::collections::HashSet;
use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};

use super::Leg;
use super::votes::{AccountVotes, AllVotes};
use crate::bank::tables::prefetch::prefetch_all;
use crate::base::hash::DenseMap;

/// The locks and reservations of one account.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Claim {
    pub reserved: i128,
    pub locks: u32,
    /// The money that the locks take if they commit, beyond what is reserved for them.
    pub debits: i128,
    /// The money that they add to the balance if they commit.
    pub credits: i128,
    /// The reserved money that they release if they commit.
    pub releases: i128,
}

/// The claim on an account, and the votes of its locks.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct Claimed {
    claim: Claim,
    votes: AccountVotes,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Claims {
    /// By position, for the accounts that have any.
    accounts: DenseMap<u32, Claimed>,

    votes: AllVotes,
    /// The hashes of the keys that locks have taken. An abort frees a key.
    pub keys: HashSet<u128>,
    /// While a recovery adds lost transactions: the earliest vote that any of them can have had.
    pub lost_vote: Option<u64>,
}

/// Banks with the same locks and reservations have the same claims.
impl Hash for Claims {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.lost_vote.hash(state);
    }
}

impl Claims {
    #[inline]
    pub(super) fn of(&self, position: u32) -> Claim {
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

    /// Brings the claim on an account into the cache.
    #[inline]
    pub(super) fn prefetch(&self, position: u32) {
        if let Some(account) = self.accounts.get(&position) {
            prefetch_all(account);
        }
    }

    /// Adds to the reserved money of an account, or takes from it.
    pub(super) fn reserve(&mut self, position: u32, amount: i128) {
        self.edit(position, |claimed| claimed.claim.reserved += amount);
    }

    pub(super) fn lock(&mut self, vote: u64, legs: &[Leg]) {
        self.votes.insert(vote);
        for leg in legs {
            self.edit(leg.position, |Claimed { claim, votes }| {
                votes.insert(vote);
                claim.count(leg, 1);
            });
        }
    }

    pub(super) fn unlock(&mut self, vote: u64, legs: &[Leg]) {
        self.votes.remove(vote);
        for leg in legs {
            self.edit(leg.position, |Claimed { claim, votes }| {
                votes.remove(vote);
                claim.count(leg, -1);
            });
        }
    }

    #[inline]
    fn edit(&mut self, position: u32, change: impl FnOnce(&mut Claimed)) {
        let mut entry = match self.accounts.entry(position) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(place) => place.insert_entry(Claimed::default()),
        };
        change(entry.get_mut());
        if entry.get().claim == Claim::default() {
            entry.remove();
        }
    }
}

impl Claim {
    #[inline]
    fn count(&mut self, leg: &Leg, sign: i32) {
        self.locks = self.locks.checked_add_signed(sign).expect("T5: a lock ends once");
        self.debits += i128::from(sign) * leg.unreserved_debit();
        self.credits += i128::from(sign) * leg.change.max(0);
        self.releases += i128::from(sign) * (i128::from(leg.reserved) + leg.change.min(0)).max(0);
    }
}
