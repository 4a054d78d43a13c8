//! Sums up what locks and reservations may still do to each account.
//!
//! All of this follows from the locks and the reservations, so it is neither part of a digest nor
//! of an image.

use std::collections::{BTreeMap, BTreeSet};

use super::Leg;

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

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Claims {
    /// By position, for the accounts that have any.
    accounts: BTreeMap<u32, Claim>,
    /// The nanoseconds of the vote of each lock, and the same for each of its accounts.
    votes: BTreeSet<u64>,
    votes_by_account: BTreeSet<(u32, u64)>,
    /// While a recovery adds lost transactions: the earliest vote that any of them can have had.
    pub lost_vote: Option<u64>,
}

impl Claims {
    pub(super) fn of(&self, position: u32) -> Claim {
        self.accounts.get(&position).copied().unwrap_or_default()
    }

    pub(super) fn first_vote(&self) -> Option<u64> {
        self.votes.first().copied().into_iter().chain(self.lost_vote).min()
    }

    pub(super) fn first_vote_on(&self, position: u32) -> Option<u64> {
        let first = self.votes_by_account.range((position, 0)..=(position, u64::MAX)).next();
        first.map(|(_, vote)| *vote).into_iter().chain(self.lost_vote).min()
    }

    /// Adds to the reserved money of an account, or takes from it.
    pub(super) fn reserve(&mut self, position: u32, amount: i128) {
        self.edit(position, |claim| claim.reserved += amount);
    }

    pub(super) fn lock(&mut self, vote: u64, legs: &[Leg]) {
        self.votes.insert(vote);
        for leg in legs {
            self.votes_by_account.insert((leg.position, vote));
            self.count(leg, 1);
        }
    }

    pub(super) fn unlock(&mut self, vote: u64, legs: &[Leg]) {
        self.votes.remove(&vote);
        for leg in legs {
            self.votes_by_account.remove(&(leg.position, vote));
            self.count(leg, -1);
        }
    }

    fn count(&mut self, leg: &Leg, sign: i32) {
        self.edit(leg.position, |claim| {
            claim.locks = claim.locks.checked_add_signed(sign).expect("T5: a lock ends once");
            claim.debits += i128::from(sign) * leg.unreserved_debit();
            claim.credits += i128::from(sign) * leg.change.max(0);
            claim.releases += i128::from(sign) * (i128::from(leg.reserved) + leg.change.min(0)).max(0);
        });
    }

    fn edit(&mut self, position: u32, change: impl FnOnce(&mut Claim)) {
        let claim = self.accounts.entry(position).or_default();
        change(claim);
        if *claim == Claim::default() {
            self.accounts.remove(&position);
        }
    }
}
