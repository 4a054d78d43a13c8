//! Numbered accounts: their balances, idempotency keys and reservations, and the rules by which
//! transactions change them.
//!
//! A transaction is turned into *legs*, the net change of each of its accounts in this shard. A
//! *plain transfer* is a transaction of one transfer without a key. `transfers.rs` implements the
//! [participant's interface](crate::bank::participant::Block) for plain transfers, and `plan.rs`
//! for all other transactions.

pub(super) mod accounts;
pub(super) mod balances;
pub mod commit_list;
mod key_rules;
pub mod keys;
pub(super) mod lock;
pub(super) mod moving;
pub(super) mod plan;
pub(super) mod prefetch;
pub mod reservations;
pub(crate) mod transaction;
pub(super) mod transfers;

use crate::bank::levels::Feature;
use crate::bank::participant::LocksOfKind;
use crate::base::config::{Rules, Topology};
use crate::base::types::{AccountId, ShardId};
use balances::NumberedBalances;
use keys::NumberedKeys;
use lock::{LockSums, LockedAccounts, NumberedLeg, NumberedLock};
use reservations::ReservationTable;

/// The numbered accounts of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::bank) struct NumberedAccounts {
    topology: Topology,
    shard: ShardId,
    /// A copy of the rules of the shard.
    pub rules: Rules,
    /// The available balances. An account is locked exactly while a lock has a leg on it.
    pub balances: NumberedBalances,
    locked: LockedAccounts,
    /// The idempotency keys of the transactions that accounts of this shard pay.
    pub keys: NumberedKeys,
    /// The money that `HOLD` requests have taken out of the available balances.
    pub reservations: ReservationTable,
}

impl NumberedAccounts {
    /// Creates the state of a shard that has no accounts yet.
    pub(in crate::bank) fn new(topology: Topology, shard: ShardId) -> NumberedAccounts {
        NumberedAccounts {
            topology,
            shard,
            rules: Rules::FIRST,
            balances: NumberedBalances::empty(topology, shard),
            locked: LockedAccounts::default(),
            keys: NumberedKeys::default(),
            reservations: ReservationTable::default(),
        }
    }

    /// Changes the rules. If the new rules introduce [`Feature::DebitsAtVote`], the debits that are
    /// already prepared are subtracted from the available balances.
    pub(in crate::bank) fn set_rules(&mut self, rules: Rules, locks: &impl LocksOfKind<NumberedLock>) {
        if rules.has(Feature::DebitsAtVote) && !self.rules.has(Feature::DebitsAtVote) {
            for leg in legs(locks).filter(|leg| leg.is_debit()) {
                self.balances.change(leg.index, leg.change);
            }
        }
        self.rules = rules;
    }

    /// See [`Bank::balance`](crate::bank::Bank::balance).
    pub(in crate::bank) fn balance(
        &self,
        id: AccountId,
        locks: &impl LocksOfKind<NumberedLock>,
    ) -> Option<u64> {
        let index = self.balances.index(id)?;
        let debits =
            if self.rules.has(Feature::DebitsAtVote) { self.lock_sums(index, locks).debits } else { 0 };
        Some(self.balances.get(index).available() + debits)
    }

    /// The number of transactions in doubt that lock an account.
    pub(in crate::bank) fn locks_on(&self, account: AccountId) -> u32 {
        let locked = self.balances.index(account).filter(|index| self.balances.get(*index).is_locked());
        locked.map_or(0, |index| self.locked.count(index))
    }

    /// Returns the sum of all balances and reservations.
    pub(in crate::bank) fn total(&self, locks: &impl LocksOfKind<NumberedLock>) -> u128 {
        let accounts = self.balances.accounts().iter();
        let available: u128 = accounts.map(|account| u128::from(account.available())).sum();
        let debits = legs(locks).filter(|leg| self.is_applied_at_vote(*leg));
        available + debits.map(|leg| u128::from(leg.amount())).sum::<u128>() + self.reservations.total()
    }

    /// Returns the sums of all transactions in doubt on the account at `index`.
    fn lock_sums(&self, index: usize, locks: &impl LocksOfKind<NumberedLock>) -> LockSums {
        if !self.balances.get(index).is_locked() {
            return LockSums::default();
        }
        self.locked.sums(index, legs(locks))
    }
}

fn legs(locks: &impl LocksOfKind<NumberedLock>) -> impl Iterator<Item = NumberedLeg> {
    locks.all().flat_map(NumberedLock::legs).copied()
}
