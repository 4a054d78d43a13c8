//! The money of numbered accounts that clients have reserved under idempotency keys.
//!
//! A reservation is state of the payer's shard, like a balance, and not a transaction in doubt: it
//! outlives sessions and restarts, and nothing waits for it. The money leaves the available
//! balance. It goes to the receiver, or returns to the payer when the client voids the reservation
//! or its deadline passes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bank::command::ShardTime;
use crate::bank::numbered::balances::NumberedBalances;
use crate::bank::tables::ImpossibleState;
use crate::bank::tables::digest::{RESERVATION, contribution_of, halves, stem};
use crate::bank::tables::hash_table::{HashTable, StoredEntry, TableEntry};
use crate::base::types::{AccountId, Transfer};

/// The money that one `HOLD` request has reserved.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct NumberedReservation {
    /// A hash of the account and the key.
    pub key: u128,
    pub transfer: Transfer,
    /// The shard time at which the reservation expires.
    pub until: ShardTime,
    /// Whether a transaction in doubt spends the reservation.
    pub is_posting: bool,
}

impl TableEntry for NumberedReservation {
    fn key(&self) -> u128 {
        self.key
    }

    fn contribution(&self) -> u64 {
        let NumberedReservation { key, transfer: Transfer { from, to, amount }, until, is_posting } = *self;
        let [key, rest] = halves(key);
        let fields = [rest, from.0, to.0, amount as u64, until, u64::from(is_posting)];
        fields.into_iter().fold(stem(RESERVATION, key), contribution_of)
    }
}

impl StoredEntry for NumberedReservation {
    fn sample() -> NumberedReservation {
        let transfer = Transfer { from: AccountId(0), to: AccountId(0), amount: 0 };
        NumberedReservation { key: 0, transfer, until: 0, is_posting: false }
    }
}

impl NumberedReservation {
    pub(crate) fn amount(&self) -> u64 {
        self.transfer.amount.unsigned_abs()
    }

    /// Whether `transfer` has the same accounts as the reservation, and moves some or all of the
    /// reserved money.
    pub(crate) fn covers(&self, transfer: &Transfer) -> bool {
        let Transfer { from, to, amount } = self.transfer;
        (from, to) == (transfer.from, transfer.to) && (1..=amount).contains(&transfer.amount)
    }
}

/// All reservations of one shard.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReservationTable {
    table: HashTable<NumberedReservation>,
    /// The deadline and the key hash of each reservation that no transaction in doubt spends.
    deadlines: BTreeSet<(ShardTime, u128)>,
    /// The reserved money of each account that has a reservation.
    sums: BTreeMap<AccountId, u64>,
}

impl ReservationTable {
    pub(crate) fn table(&self) -> &HashTable<NumberedReservation> {
        &self.table
    }

    pub(crate) fn get(&self, key: u128) -> Option<&NumberedReservation> {
        self.table.get(key)
    }

    /// Adds a reservation, or replaces the one with the same key.
    pub(crate) fn insert(&mut self, reservation: NumberedReservation) {
        self.remove(reservation.key);
        if !reservation.is_posting {
            self.deadlines.insert((reservation.until, reservation.key));
        }
        *self.sums.entry(reservation.transfer.from).or_default() += reservation.amount();
        self.table.insert(reservation);
    }

    /// Adds reservations from an image.
    pub(in crate::bank) fn restore(
        &mut self,
        all: &[NumberedReservation],
        balances: &NumberedBalances,
    ) -> Result<(), ImpossibleState> {
        if all.iter().any(|one| balances.index(one.transfer.from).is_none()) {
            return Err(ImpossibleState("it reserves money of another shard"));
        }
        for one in all {
            self.insert(*one);
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, key: u128) -> Option<NumberedReservation> {
        let reservation = self.table.remove(key)?;
        self.deadlines.remove(&(reservation.until, key));
        let from = reservation.transfer.from;
        let left = self.sums[&from] - reservation.amount();
        if left == 0 {
            self.sums.remove(&from);
        } else {
            self.sums.insert(from, left);
        }
        Some(reservation)
    }

    /// Returns the key hash of the reservation with the earliest deadline, if it is overdue at
    /// `now`. Reservations that a transaction in doubt spends are ignored.
    pub(crate) fn first_overdue(&self, now: ShardTime) -> Option<u128> {
        self.deadlines.first().filter(|(until, _)| *until <= now).map(|(_, key)| *key)
    }

    /// The reserved money of an account.
    pub(crate) fn of(&self, account: AccountId) -> u64 {
        self.sums.get(&account).copied().unwrap_or_default()
    }

    pub(crate) fn total(&self) -> u128 {
        self.sums.values().map(|sum| u128::from(*sum)).sum()
    }
}
