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
    /// The encoded entry of the `HOLD`, without its section.
    pub(super) entry: Value,
}

impl NamedReservation {
    /// Returns the bytes that a reservation keeps of its `HOLD`. Nothing inherits the section.
    pub(super) fn kept_of(hold: &LedgerEntry<'_>) -> Value {
        if hold.has_section() {
            Value::from_slice(&hold.with_section(&[]))
        } else {
            Value::from_slice(hold.bytes)
        }
    }

    pub(super) fn entry(&self) -> LedgerEntry<'_> {
        LedgerEntry::decode(&self.entry.0).expect("P4: a reservation keeps a checked entry")
    }

    pub(super) fn transfer(&self) -> EntryTransfer<'_> {
        self.entry().transfers().next().expect("P4: a reservation is for one transfer")
    }

    /// Whether this reservation is valid in a shard that has `accounts` rows.
    pub(super) fn is_possible(&self, accounts: u32) -> bool {
        let is_hold = |entry: LedgerEntry<'_>| {
            matches!(entry.kind, Kind::Hold { .. }) && entry.is_valid() && !entry.has_section()
        };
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
    /// The reservations that `world` does not pay (J11).
    by_payer: BTreeSet<PayerEntry>,
}

/// Sorts the reservations of each payer as the table does (J8).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct PayerEntry {
    payer: u32,
    bucket: u32,
    /// The halves of the key's hash. The alignment of a `u128` would make the entry a third larger.
    high: u64,
    low: u64,
}

impl PayerEntry {
    fn new(payer: u32, key: u128) -> PayerEntry {
        let bucket = bucket_of::<NamedReservation>(key) as u32;
        PayerEntry { payer, bucket, high: (key >> u64::BITS) as u64, low: key as u64 }
    }

    fn of(reservation: &NamedReservation) -> Option<PayerEntry> {
        let NamedReservation { payer, owner, key, .. } = *reservation;
        (payer == owner).then(|| PayerEntry::new(payer, key))
    }

    fn key(self) -> u128 {
        u128::from(self.high) << u64::BITS | u128::from(self.low)
    }
}

impl NamedReservationTable {
    pub(super) fn table(&self) -> &HashTable<NamedReservation> {
        &self.table
    }

    pub(super) fn snapshot(&self) -> OpenHolds {
        OpenHolds::All(self.table.clone())
    }

    pub(super) fn of_payer(&self, payer: u32, first: u128, count: usize) -> OpenHolds {
        let entries = self.by_payer.range(PayerEntry::new(payer, first)..);
        let own = entries.take_while(|entry| entry.payer == payer).take(count);
        let reservation =
            |entry: &PayerEntry| self.get(entry.key()).expect("J11: the index is current").clone();
        OpenHolds::Page(own.map(reservation).collect())
    }

    pub(super) fn get(&self, key: u128) -> Option<&NamedReservation> {
        self.table.get(key)
    }

    /// Returns the deadline and the key hash of the reservation that expires first. Reservations
    /// that a transaction in doubt spends are ignored.
    pub(super) fn first_deadline(&self) -> Option<(u64, u128)> {
        self.deadlines.first().copied()
    }

    /// Like [`NamedReservationTable::first_deadline`], for all deadlines in their order.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = u64> {
        self.deadlines.iter().map(|(until, _)| *until)
    }

    pub(super) fn insert(&mut self, reservation: NamedReservation) {
        if !reservation.is_posting {
            self.deadlines.insert((reservation.until, reservation.key));
        }
        self.by_payer.extend(PayerEntry::of(&reservation));
        self.table.insert(reservation);
    }

    pub(super) fn remove(&mut self, key: u128) -> NamedReservation {
        let reservation = self.table.remove(key).expect("L2: reserved money leaves once");
        self.deadlines.remove(&(reservation.until, key));
        if let Some(entry) = PayerEntry::of(&reservation) {
            self.by_payer.remove(&entry);
        }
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

/// The reservations from which a reader builds a list.
#[derive(Clone, Debug)]
pub(crate) enum OpenHolds {
    /// A snapshot, which shares its memory with the live state.
    All(HashTable<NamedReservation>),
    /// The next reservations of the list, in its order.
    Page(Vec<NamedReservation>),
}

impl Default for OpenHolds {
    fn default() -> OpenHolds {
        OpenHolds::Page(Vec::new())
    }
}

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

    /// Returns the key hash, the `HOLD` and the deadline of each reservation, from the hash `key`
    /// on, in an order that depends only on the hashes (J8). In a snapshot, the filter `selects`
    /// gets the row positions of the owner and the payer.
    pub(crate) fn iter_from<'a>(
        &'a self,
        key: u128,
        selects: impl Fn(u32, u32) -> bool + 'a,
    ) -> impl Iterator<Item = (u128, LedgerEntry<'a>, u64)> {
        let selected: Box<dyn Iterator<Item = &NamedReservation>> = match self {
            OpenHolds::All(table) => {
                Box::new(table.iter_from(key).filter(move |one| selects(one.owner, one.payer)))
            }
            OpenHolds::Page(page) => Box::new(page.iter()),
        };
        selected.map(|one| (one.key, one.entry(), one.until))
    }
}
