//! Decides what a transaction would do to this shard, and whether it may. Nothing here changes the
//! state.
//!
//! The checks of a transfer are those of [`validate`](crate::bank::apply::validate), in the same
//! order. Of several reasons against a transaction, the first one in order of precedence counts.

use std::ops::RangeInclusive;

use super::keys::{Attempt, KeyChange};
use crate::bank::apply::{Bank, check_form};
use crate::bank::command::Transaction;
use crate::bank::numbered::accounts::Account;
use crate::bank::numbered::keys::KeyAnswer;
use crate::bank::numbered::locked::Sums;
use crate::bank::numbered::reservations::{Deadline, Intent, Reservation};
use crate::bank::participant::locks::Leg;
use crate::base::config::rules::Feature;
use crate::base::types::{AccountId, Reason, ShardId, Transfer};

/// Why a transaction changes nothing.
pub(in crate::bank::apply) enum Refusal {
    Key(KeyAnswer),
    Reason(Reason),
}

impl From<KeyAnswer> for Refusal {
    fn from(answer: KeyAnswer) -> Refusal {
        Refusal::Key(answer)
    }
}

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Refusal {
        Refusal::Reason(reason)
    }
}

/// The other shard of a block of plain transfers across shards.
pub(in crate::bank::apply) struct Partner {
    pub participants: [ShardId; 2],
    /// The accounts with which it began. The range is empty if this shard does not take part.
    first_accounts: RangeInclusive<u64>,
}

impl Bank {
    /// Pushes the legs of a transaction, and returns what it does to its key.
    pub(in crate::bank::apply) fn plan(
        &self,
        transaction: &Transaction<'_>,
        attempt: Option<Attempt<'_>>,
        legs: &mut Vec<Leg>,
    ) -> Result<Option<KeyChange>, Refusal> {
        let takes_part = |account| self.takes_part(account, |shard| transaction.includes(shard));
        let Some(attempt) = attempt else {
            self.net_legs(transaction.transfers(), takes_part, legs)?;
            return Ok(None);
        };
        attempt.check_decided()?;
        let transfer = transaction.transfers().next().expect("a transaction has a transfer");
        let change = match attempt.intent() {
            Intent::Pay => {
                let entry = attempt.pay()?;
                self.net_legs(transaction.transfers(), takes_part, legs)?;
                KeyChange::Pay(entry)
            }
            Intent::Hold(Deadline(until)) => {
                let reservation = attempt.reserve(transfer, until)?;
                check_form(&transfer)?;
                legs.push(self.leg(transfer.from, -transfer.amount).ok_or(Reason::UnknownAccount)?);
                KeyChange::Reserve(reservation)
            }
            Intent::Post => {
                let reservation = attempt.post(&transfer)?;
                self.post_legs(&reservation, transaction.transfers(), takes_part, legs)?;
                KeyChange::Post(reservation, transfer, attempt.contents_beyond(transfer))
            }
            // The money comes back as it does at the end of its time, which no lock prevents.
            Intent::Void => KeyChange::Void(attempt.void()?),
            Intent::Cancel => {
                let entry = attempt.pay()?;
                self.leg(transfer.from, 0).ok_or(Reason::UnknownAccount)?;
                KeyChange::Cancel(entry.key)
            }
        };
        Ok(Some(change))
    }

    /// Returns the leg of a plain transfer across shards. Its other account has to belong to the
    /// partner.
    #[inline]
    pub(in crate::bank::apply) fn plan_prepare(
        &self,
        transfer: &Transfer,
        partner: &Partner,
    ) -> Result<Leg, Reason> {
        let leg = self.cross_shard_leg(transfer)?;
        let other = if leg.is_debit() { transfer.to } else { transfer.from };
        let is_known = partner.first_accounts.contains(&other.0)
            || self.is_later_account_of(other, partner.participants);
        if is_known { Ok(leg) } else { Err(Reason::UnknownAccount) }
    }

    /// Checks that the accounts allow these legs now (B1, T5).
    #[inline(always)]
    pub(in crate::bank::apply) fn check(&self, legs: &[Leg]) -> Result<(), Reason> {
        if legs.iter().any(|leg| self.excludes_others(self.balances.get(leg.index))) {
            return Err(Reason::LockContention);
        }
        let lacks = |leg: &&Leg| leg.is_debit() && self.balances.get(leg.index).available() < leg.amount();
        legs.iter().filter(lacks).map(|leg| self.shortage(leg.index, leg.amount())).min().map_or(Ok(()), Err)
    }

    /// Whether an undecided transaction keeps all others away from an account (T5).
    #[inline]
    pub(in crate::bank::apply) fn excludes_others(&self, account: Account) -> bool {
        account.is_locked() && self.rules.excludes()
    }

    /// The reason why an account cannot pay an amount that exceeds its available balance. It tells
    /// a lack of money that undecided transactions may end from one that they cannot.
    #[cold]
    pub(in crate::bank::apply) fn shortage(&self, index: usize, amount: u64) -> Reason {
        let Sums { debits, credits, .. } = self.undecided(index);
        let most = u128::from(self.balances.get(index).available()) + u128::from(debits) + credits;
        if u128::from(amount) <= most { Reason::LockContention } else { Reason::InsufficientBalance }
    }

    /// The effect of all undecided transactions on an account.
    pub(in crate::bank::apply) fn undecided(&self, index: usize) -> Sums {
        if !self.balances.get(index).is_locked() {
            return Sums::default();
        }
        self.locked.sums(index, self.locks.legs())
    }

    /// Fills `legs` with the net change of each account of this shard, in order of accounts.
    pub(in crate::bank::apply) fn net_legs(
        &self,
        transfers: impl Iterator<Item = Transfer>,
        takes_part: impl Fn(AccountId) -> bool,
        legs: &mut Vec<Leg>,
    ) -> Result<(), Reason> {
        let add = |transfer: Transfer| {
            check_form(&transfer)?;
            let Transfer { from, to, amount } = transfer;
            let before = legs.len();
            legs.extend(self.leg(from, -amount));
            legs.extend(self.leg(to, amount));
            let is_known = legs.len() > before && takes_part(from) && takes_part(to);
            if is_known { Ok(()) } else { Err(Reason::UnknownAccount) }
        };
        if let Some(reason) = transfers.map(add).filter_map(Result::err).min() {
            return Err(reason);
        }
        add_up(legs)
    }

    /// Like [`Bank::net_legs`], for transfers that spend a reservation. Its money has left the
    /// payer's account before, so it comes back first.
    pub(in crate::bank::apply) fn post_legs(
        &self,
        reservation: &Reservation,
        transfers: impl Iterator<Item = Transfer>,
        takes_part: impl Fn(AccountId) -> bool,
        legs: &mut Vec<Leg>,
    ) -> Result<(), Reason> {
        legs.extend(self.leg(reservation.transfer.from, reservation.transfer.amount));
        self.net_legs(transfers, takes_part, legs)
    }

    /// The leg of a transfer with one account in this shard.
    #[inline]
    pub(in crate::bank::apply) fn cross_shard_leg(&self, transfer: &Transfer) -> Result<Leg, Reason> {
        check_form(transfer)?;
        let Transfer { from, to, amount } = *transfer;
        self.leg(from, -amount).or_else(|| self.leg(to, amount)).ok_or(Reason::UnknownAccount)
    }

    /// The leg for an account, if the account is in this shard.
    #[inline]
    fn leg(&self, account: AccountId, change: i64) -> Option<Leg> {
        Some(Leg { index: self.balances.index(account)?, change })
    }

    /// Whether the other one of two participants has an account with which the bank did not
    /// begin, if it exists.
    #[cold]
    fn is_later_account_of(&self, account: AccountId, participants: [ShardId; 2]) -> bool {
        let home =
            self.topology.placement().later_place(account).filter(|_| self.rules.has(Feature::AppliesGrowth));
        let other = participants.into_iter().find(|shard| *shard != self.shard);
        participants.contains(&self.shard) && home.is_some_and(|(home, _)| Some(home) == other)
    }

    /// Whether an account is in one of these participants, as far as this shard can tell: it knows
    /// which of its own accounts exist, and the others know theirs.
    fn takes_part(&self, account: AccountId, includes: impl Fn(ShardId) -> bool) -> bool {
        let home = match !self.rules.has(Feature::AppliesGrowth) {
            true => self.topology.placement().first_home_of(account),
            false => self.topology.placement().home_of(account),
        };
        home.is_some_and(|home| {
            includes(home) && (home != self.shard || self.balances.index(account).is_some())
        })
    }

    pub(in crate::bank::apply) fn partner(&self, participants: [ShardId; 2]) -> Partner {
        let first_accounts = match participants {
            [a, b] if a == self.shard && b.0 <= self.topology.clusters => {
                self.topology.placement().first_accounts(b)
            }
            [a, b] if b == self.shard => self.topology.placement().first_accounts(a),
            _ => RangeInclusive::new(1, 0),
        };
        Partner { participants, first_accounts }
    }
}

/// Replaces all legs of each account by their sum, in place.
fn add_up(legs: &mut Vec<Leg>) -> Result<(), Reason> {
    legs.sort_unstable_by_key(|leg| leg.index);
    let (mut read, mut written) = (0, 0);
    while let Some(same) = legs[read..].chunk_by(|one, next| one.index == next.index).next() {
        let sum: i128 = same.iter().map(|leg| i128::from(leg.change)).sum();
        // Another shard will refuse a credit of more than all money. Here it would not fit.
        if sum.abs() > i64::MAX.into() {
            return Err(Reason::InsufficientBalance);
        }
        read += same.len();
        legs[written] = Leg { index: same[0].index, change: sum as i64 };
        written += 1;
    }
    legs.truncate(written);
    Ok(())
}
