//! Money that clients have reserved under keys.
//!
//! A reservation is state of the payer's shard, like a balance, and no open transaction: it
//! outlives sessions and restarts, and nobody waits for it. The money leaves the available balance.
//! It goes to the receiver, or comes back when the client gives the reservation up or its time is
//! over.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bank::ImageError;
use crate::bank::apply::part::Part;
use crate::bank::numbered::balances::Balances;
use crate::bank::numbered::keys::ShardTime;
use crate::bank::tables::digest::{RESERVATION, halves, share_of, stem};
use crate::bank::tables::hash_table::{Entry, Stored, Table};
use crate::base::config::rules::Feature;
use crate::base::types::{AccountId, Transfer};

/// How long a reservation lasts, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Ttl(pub u64);

/// The time of its shard at which a reservation ends, and its money comes back.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Deadline(pub ShardTime);

/// The purpose of an attempt with a key. Clients ask with a [`Ttl`], and the log has a
/// [`Deadline`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Intent<End = Ttl> {
    /// Make the transfers.
    Pay,
    /// Reserve the money of the only transfer.
    Hold(End),
    /// Make the transfers, the first one with money that was reserved, and release the rest.
    Post,
    /// Release what was reserved.
    Void,
    /// Rule the key out.
    Cancel,
}

impl Intent<Deadline> {
    pub(in crate::bank) fn encode(self) -> [u64; 2] {
        match self {
            Intent::Pay => [0, 0],
            Intent::Hold(Deadline(until)) => [1, until],
            Intent::Post => [2, 0],
            Intent::Void => [3, 0],
            Intent::Cancel => [4, 0],
        }
    }

    pub(in crate::bank) fn decode(numbers: [u64; 2]) -> Option<Intent<Deadline>> {
        Some(match numbers {
            [0, 0] => Intent::Pay,
            [1, until] => Intent::Hold(Deadline(until)),
            [2, 0] => Intent::Post,
            [3, 0] => Intent::Void,
            [4, 0] => Intent::Cancel,
            _ => return None,
        })
    }
}

impl<End> Intent<End> {
    /// Whether the attempt begins something under its key. The others need a reservation.
    pub(crate) fn takes_key(self) -> bool {
        matches!(self, Intent::Pay | Intent::Hold(_) | Intent::Cancel)
    }

    /// Whether only the payer's shard takes part, wherever the receiver is.
    pub fn is_local(self) -> bool {
        matches!(self, Intent::Hold(_) | Intent::Void | Intent::Cancel)
    }

    /// The feature that a shard needs for an attempt with this number of transfers.
    pub(crate) fn feature(self, transfers: usize) -> Feature {
        match self {
            Intent::Cancel => Feature::CancelledKeys,
            Intent::Post if transfers > 1 => Feature::PostLists,
            _ => Feature::Transactions,
        }
    }
}

/// The money of one `HOLD` request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Reservation {
    /// A hash of the account and the key.
    pub key: u128,
    pub transfer: Transfer,
    /// The time of the shard at which the money comes back.
    pub until: ShardTime,
    /// A transaction in doubt spends it.
    pub is_posting: bool,
}

impl Entry for Reservation {
    fn key(&self) -> u128 {
        self.key
    }

    fn share(&self) -> u64 {
        let Reservation { key, transfer: Transfer { from, to, amount }, until, is_posting } = *self;
        let [key, rest] = halves(key);
        let fields = [rest, from.0, to.0, amount as u64, until, u64::from(is_posting)];
        fields.into_iter().fold(stem(RESERVATION, key), share_of)
    }
}

impl Stored for Reservation {
    fn sample() -> Reservation {
        let transfer = Transfer { from: AccountId(0), to: AccountId(0), amount: 0 };
        Reservation { key: 0, transfer, until: 0, is_posting: false }
    }

    fn part(entries: Vec<Reservation>) -> Part {
        Part::Reservations(entries)
    }
}

impl Reservation {
    pub(crate) fn amount(&self) -> u64 {
        self.transfer.amount.unsigned_abs()
    }

    /// Whether a transfer has the same accounts, and moves some or all of the reserved money.
    pub(crate) fn covers(&self, transfer: &Transfer) -> bool {
        let Transfer { from, to, amount } = self.transfer;
        (from, to) == (transfer.from, transfer.to) && (1..=amount).contains(&transfer.amount)
    }
}

/// All reservations of one shard.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Reservations {
    table: Table<Reservation>,
    /// Those that no transaction spends, by the end of their time.
    ends: BTreeSet<(ShardTime, u128)>,
    /// The money of each account that has any here.
    sums: BTreeMap<AccountId, u64>,
}

impl Reservations {
    pub(crate) fn table(&self) -> &Table<Reservation> {
        &self.table
    }

    pub(crate) fn get(&self, key: u128) -> Option<&Reservation> {
        self.table.get(key)
    }

    /// Adds a reservation, or replaces the one with its key.
    pub(crate) fn insert(&mut self, reservation: Reservation) {
        self.remove(reservation.key);
        if !reservation.is_posting {
            self.ends.insert((reservation.until, reservation.key));
        }
        *self.sums.entry(reservation.transfer.from).or_default() += reservation.amount();
        self.table.insert(reservation);
    }

    /// Reads a part of an image, if it has reservations.
    pub(in crate::bank) fn restore(&mut self, part: &Part, balances: &Balances) -> Result<(), ImageError> {
        let Part::Reservations(all) = part else { return Ok(()) };
        if all.iter().any(|one| balances.index(one.transfer.from).is_none()) {
            return Err(ImageError::Impossible("it reserves money of another shard"));
        }
        all.iter().for_each(|one| self.insert(*one));
        Ok(())
    }

    pub(crate) fn remove(&mut self, key: u128) -> Option<Reservation> {
        let reservation = self.table.remove(key)?;
        self.ends.remove(&(reservation.until, key));
        let from = reservation.transfer.from;
        let left = self.sums[&from] - reservation.amount();
        if left == 0 {
            self.sums.remove(&from)
        } else {
            self.sums.insert(from, left)
        };
        Some(reservation)
    }

    /// The first one whose time is over.
    pub(crate) fn ended(&self, now: ShardTime) -> Option<u128> {
        self.ends.first().filter(|(until, _)| *until <= now).map(|(_, key)| *key)
    }

    /// The reserved money of an account.
    pub(crate) fn of(&self, account: AccountId) -> u64 {
        self.sums.get(&account).copied().unwrap_or_default()
    }

    pub(crate) fn total(&self) -> u128 {
        self.sums.values().map(|sum| u128::from(*sum)).sum()
    }
}
