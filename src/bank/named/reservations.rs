//! The reservations of named accounts, which end by the wall clock (L4).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::keys::hash_key;
use crate::bank::command::{EntryTransfer, LedgerEntry, MAX_SINGLE_ENTRY_BYTES};
use crate::bank::tables::digest::{NAMED_RESERVATION, bytes_contribution, contribution_of, halves, stem};
use crate::bank::tables::hash_table::{HashTable, StoredEntry, TableEntry, bucket_of};
use crate::base::types::Value;
use crate::ledger::Kind;

/// The money that one `HOLD` request has reserved.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct NamedReservation {
    /// The hash of the idempotency key.
    pub(super) key: u128,
    /// The row position of the account that owns the key.
    pub(super) owner: u32,
    /// The row position of the account that pays. It differs from `owner` if the payer is `world`.
    pub(super) payer: u32,
    /// The wall time at which the reservation ends, in nanoseconds since 1970.
    pub(super) until: u64,
    /// Whether a transaction in doubt spends the reservation, so that only its outcome can end it
    /// (B4).
    pub(super) is_posting: bool,
    /// The encoded entry of the `HOLD`.
    pub(super) entry: Value,
}

impl NamedReservation {
    pub(super) fn entry(&self) -> LedgerEntry<'_> {
        LedgerEntry::decode(&self.entry.0).expect("P4: a reservation keeps a checked entry")
    }

    pub(super) fn transfer(&self) -> EntryTransfer<'_> {
        self.entry().transfers().next().expect("P4: a reservation is for one transfer")
    }

    /// Whether this reservation is valid in a shard that has `accounts` rows.
    pub(super) fn is_possible(&self, accounts: u32) -> bool {
        let is_hold = |entry: LedgerEntry<'_>| matches!(entry.kind, Kind::Hold { .. }) && entry.is_valid();
        self.owner.max(self.payer) < accounts && LedgerEntry::decode(&self.entry.0).is_some_and(is_hold)
    }
}

impl TableEntry for NamedReservation {
    fn key(&self) -> u128 {
        self.key
    }

    fn contribution(&self) -> u64 {
        let [key, rest] = halves(self.key);
        let fields = [rest, self.owner.into(), self.payer.into(), self.until, self.is_posting.into()];
        bytes_contribution(
            fields.into_iter().fold(stem(NAMED_RESERVATION, key), contribution_of),
            &self.entry.0,
        )
    }

    fn tail_bytes(&self) -> u64 {
        self.entry.len() as u64
    }
}

impl StoredEntry for NamedReservation {
    const MAX_TAIL_BYTES: u64 = MAX_SINGLE_ENTRY_BYTES as u64;

    fn sample() -> NamedReservation {
        NamedReservation { key: 0, owner: 0, payer: 0, until: 0, is_posting: false, entry: Value::noop() }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct NamedReservationTable {
    table: HashTable<NamedReservation>,
    /// The deadline and the key hash of each reservation that no transaction in doubt spends.
    deadlines: BTreeSet<(u64, u128)>,
}

impl NamedReservationTable {
    pub(super) fn table(&self) -> &HashTable<NamedReservation> {
        &self.table
    }

    pub(super) fn snapshot(&self) -> OpenHolds {
        OpenHolds(self.table.clone())
    }

    pub(super) fn get(&self, key: u128) -> Option<&NamedReservation> {
        self.table.get(key)
    }

    /// Returns the deadline and the key hash of the reservation that expires first. Reservations
    /// that a transaction in doubt spends are ignored.
    pub(super) fn first_deadline(&self) -> Option<(u64, u128)> {
        self.deadlines.first().copied()
    }

    pub(super) fn insert(&mut self, reservation: NamedReservation) {
        if !reservation.is_posting {
            self.deadlines.insert((reservation.until, reservation.key));
        }
        self.table.insert(reservation);
    }

    pub(super) fn remove(&mut self, key: u128) -> NamedReservation {
        let reservation = self.table.remove(key).expect("L2: reserved money leaves once");
        self.deadlines.remove(&(reservation.until, key));
        reservation
    }

    /// Postpones the deadline of every reservation by `nanos`.
    pub(super) fn prolong(&mut self, nanos: u64) {
        let keys: Vec<u128> = self.table.iter().map(|reservation| reservation.key).collect();
        for key in keys {
            let mut reservation = self.remove(key);
            reservation.until = reservation.until.saturating_add(nanos);
            self.insert(reservation);
        }
    }

    pub(super) fn set_posting(&mut self, key: u128, is_posting: bool) {
        let reservation = self.get(key).expect("L5: a lock keeps its reservation").clone();
        self.deadlines.remove(&(reservation.until, key));
        self.insert(NamedReservation { is_posting, ..reservation });
    }
}

/// A snapshot of the reservations, for a reader. It shares its memory with the live state.
#[derive(Clone, Default, Debug)]
pub(crate) struct OpenHolds(HashTable<NamedReservation>);

impl OpenHolds {
    /// Returns the hash of a reservation's key.
    pub(crate) fn hash(owner: &[u8], key: &[u8]) -> u128 {
        hash_key(owner, key)
    }

    /// Returns a sort key for `hash` that gives the order of [`OpenHolds::iter_from`]. All shards
    /// use the same order.
    pub(crate) fn rank(hash: u128) -> impl Ord {
        (bucket_of::<NamedReservation>(hash), hash)
    }

    /// Returns the wall time at which the reservation with the key hash `key` ends.
    pub(crate) fn deadline_of(&self, key: u128) -> Option<u64> {
        self.0.get(key).map(|reservation| reservation.until)
    }

    /// Returns the key hash and the `HOLD` of each reservation, from the hash `key` on, in an order
    /// that depends only on the hashes (J8). The filter `selects` gets the row positions of the
    /// owner and the payer.
    pub(crate) fn iter_from(
        &self,
        key: u128,
        selects: impl Fn(u32, u32) -> bool,
    ) -> impl Iterator<Item = (u128, LedgerEntry<'_>)> {
        self.0
            .iter_from(key)
            .filter(move |one| selects(one.owner, one.payer))
            .map(|one| (one.key, one.entry()))
    }
}
