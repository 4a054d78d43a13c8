//! The *claims* on each account: the sums of the changes that its locks and reservations may still
//! make.
//!
//! Claims are derived from the locks and the reservations, so they are part of neither the digest
//! nor an image. A *vote* here is the time of a lock's vote, in nanoseconds.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use super::NamedLeg;
use super::locked_keys::LockedKeys;
use super::votes::{AccountVotes, AllVotes};
use crate::base::prefetch::prefetch_all;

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
#[repr(align(64))]
struct ClaimAndVotes {
    claim: AccountClaim,
    votes: AccountVotes,
}

/// The index of a row that has no claim. It is beyond all claims.
const UNCLAIMED: u32 = u32::MAX;

#[derive(Clone, Default, Debug)]
pub(super) struct ClaimTable {
    /// For each row position, the index of its claim in `claims`. Few accounts have locks or
    /// reservations at one time, so the others take only these four bytes.
    indices: Vec<u32>,
    claims: Vec<ClaimAndVotes>,
    /// The indices of the claims that are empty, and free for any account.
    free: Vec<u32>,
    votes: AllVotes,
    /// The hashes of the idempotency keys that transactions in doubt hold until their outcome. A
    /// `POST` of an open reservation marks that reservation instead.
    pub keys: LockedKeys,
    /// The hashes of their request keys, each with the number of transactions that have it.
    pub request_keys: BTreeMap<u128, u32>,
    /// Set while a recovery adds lost transactions: the earliest vote time that any of them can
    /// have had.
    pub lost_vote: Option<u64>,
}

/// Ignores the indices, which depend on the snapshot from which a server started.
impl PartialEq for ClaimTable {
    fn eq(&self, other: &ClaimTable) -> bool {
        let rows = self.indices.len().max(other.indices.len()) as u32;
        (0..rows).all(|position| self.get(position) == other.get(position))
            && self.votes == other.votes
            && self.keys == other.keys
            && self.request_keys == other.request_keys
            && self.lost_vote == other.lost_vote
    }
}

impl Eq for ClaimTable {}

/// Hashes only `lost_vote`, because the other fields are derived from the locks and reservations.
impl Hash for ClaimTable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.lost_vote.hash(state);
    }
}

impl ClaimTable {
    #[inline]
    fn get(&self, position: u32) -> Option<&ClaimAndVotes> {
        self.claims.get(*self.indices.get(position as usize)? as usize)
    }

    #[inline]
    pub(super) fn of(&self, position: u32) -> &AccountClaim {
        self.get(position).map_or(&AccountClaim::NONE, |claimed| &claimed.claim)
    }

    #[inline]
    pub(super) fn first_vote(&self) -> Option<u64> {
        self.or_lost_vote(self.votes.first())
    }

    #[inline]
    pub(super) fn first_vote_on(&self, position: u32) -> Option<u64> {
        self.or_lost_vote(self.get(position).and_then(|claimed| claimed.votes.first()))
    }

    /// Returns the earlier one of `vote` and the lost vote.
    #[inline]
    fn or_lost_vote(&self, vote: Option<u64>) -> Option<u64> {
        let Some(lost) = self.lost_vote else { return vote };
        Some(vote.map_or(lost, |vote| vote.min(lost)))
    }

    /// Prefetches the claim on an account.
    #[inline]
    pub(super) fn prefetch(&self, position: u32) {
        if let Some(account) = self.get(position) {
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
        let position = position as usize;
        if self.indices.len() <= position {
            self.indices.resize(position + 1, UNCLAIMED);
        }
        let index = &mut self.indices[position];
        if *index == UNCLAIMED {
            *index = self.free.pop().unwrap_or_else(|| {
                self.claims.push(ClaimAndVotes::default());
                self.claims.len() as u32 - 1
            });
        }
        let claimed = &mut self.claims[*index as usize];
        change(claimed);
        if claimed.claim.locks == 0 && claimed.claim.reserved == 0 {
            self.free.push(std::mem::replace(index, UNCLAIMED));
        }
    }
}

impl AccountClaim {
    const NONE: AccountClaim = AccountClaim { reserved: 0, locks: 0, debits: 0, credits: 0, releases: 0 };

    /// Adds the leg of a lock to the sums if `sign` is 1, and removes it if `sign` is -1.
    #[inline]
    fn apply_leg(&mut self, leg: &NamedLeg, sign: i32) {
        self.locks = self.locks.checked_add_signed(sign).expect("T5: a lock ends once");
        self.debits += i128::from(sign) * leg.unreserved_debit();
        self.credits += i128::from(sign) * leg.change.max(0);
        if leg.reserved > 0 {
            self.releases += i128::from(sign) * (i128::from(leg.reserved) + leg.change.min(0)).max(0);
        }
    }
}
