//! The named accounts of one shard, with their idempotency keys, their reservations and the shard's
//! time.
//!
//! Transactions of named accounts use the same sessions, registers, locks and recovery as all other
//! transactions. The participant decides whether a transaction is new, and `blocks.rs` then takes
//! these steps with the [`Ledger`]:
//!
//! 1. [`Ledger::plan`] (`plan.rs`) checks the key, and turns the transfers into *legs*, the net
//!    change of each account. It checks the legs against freezes, limits and the range of a
//!    balance.
//! 2. [`Ledger::commit`] (`commit.rs`) executes the plan if no other shard takes part. Otherwise
//!    [`Ledger::lock`] claims the money, the block records the lock (`prepared.rs`), and
//!    [`Ledger::settle`] applies the outcome.
//! 3. Everything that takes effect gets a *stamp* (a unique time and the shard's number), and
//!    becomes an event of the journal (`events.rs`).
//!
//! This module upholds these safety rules: **L1** limits, **L2** conserved currencies, **L3**
//! stamps, **L5**, **L15** and **L16** keys, and the part of **L6** that concerns one shard.
//!
//! Money enters and leaves the bank through the account `world` of each currency. `world` has a
//! part in each shard that has an account of that currency. The part is an account like the others,
//! and a transfer uses the part in the shard of its other account. A single account would make one
//! shard take part in every deposit of the bank.

mod accounts;
pub(super) mod blocks;
mod by_name;
mod claims;
mod commit;
mod comparison;
mod events;
mod index_records;
mod keys;
mod locked_keys;
mod look_ahead;
mod lost;
mod metadata;
mod plan;
mod prepared;
mod recent_keys;
mod replay;
mod request_keys;
mod reservations;
mod retries;
mod split;
pub mod split_plan;
#[cfg(test)]
mod tests;
mod votes;

use std::collections::BTreeMap;

pub(crate) use accounts::Lineage;
pub(super) use accounts::rows_contribution;
pub use accounts::{AccountRow, AccountRows};
pub(crate) use events::reference_hash;
pub use events::{Anchor, EventBuffer, EventDetails, EventLine, JournalEvent};
pub(crate) use index_records::{IndexRecord, LATE_NANOS, Topic};
pub(super) use keys::KeyUseRecord;
pub use keys::index_hash;
pub(crate) use keys::{hash_key, index_hashes, short_hash};
pub(super) use look_ahead::ResolvedEntry;
pub(crate) use lost::LostSideError;
pub(crate) use metadata::{MetadataRecord, MetadataTable, pair_hash};
pub(super) use plan::NamedLeg;
pub(super) use prepared::StoredLock;
pub use prepared::{LedgerLock, PreparedBlock};
pub use replay::CopyFault;
pub(crate) use request_keys::{usage_index_hash, usage_of_index_hash};
pub(super) use reservations::NamedReservation;
pub(crate) use reservations::OpenHolds;
pub(crate) use retries::Original;
pub(super) use split::SplitState;
pub use split::{CopyStatus, SplitStatus};

use crate::bank::tables::ImpossibleState;
use crate::bank::tables::hash_table::HashTable;
use crate::base::config::Placement;
use crate::base::types::ShardId;
use crate::ledger::{Account, AccountInfo, Labels, Stamp, bucket_of};
use accounts::AccountTable;
use claims::ClaimTable;
use recent_keys::{KeyUseLog, RecentKeys};
use reservations::NamedReservationTable;

/// The named accounts of one shard. See the module documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Ledger {
    shard: ShardId,
    split_state: SplitState,
    /// The time of the shard, in nanoseconds since 1970. It is at least that of every stamp that
    /// the shard has issued or committed, and [`Ledger::raise_time`] may put it further ahead (L3).
    time: u64,
    /// The end of the journal (J1). During a block, the hash [lags behind](Ledger::seal_events).
    head: Anchor,
    /// The journal position before which the uses of keys are only in the journal's index (J3).
    forgotten: u64,
    accounts: AccountTable,
    keys: RecentKeys,
    reservations: NamedReservationTable,
    metadata: MetadataTable,
    /// Derived from the locks and the reservations.
    claims: ClaimTable,
}

impl Ledger {
    pub(super) fn new(placement: Placement, shard: ShardId) -> Ledger {
        let split_state = SplitState::new(placement.founding_map(), shard);
        Ledger {
            shard,
            split_state,
            time: 0,
            head: Anchor::default(),
            forgotten: 0,
            accounts: AccountTable::default(),
            keys: RecentKeys::default(),
            reservations: NamedReservationTable::default(),
            metadata: MetadataTable::default(),
            claims: ClaimTable::default(),
        }
    }

    /// The time of the shard, in nanoseconds since 1970. Every later stamp is after it.
    pub fn time(&self) -> u64 {
        self.time
    }

    /// The end of the shard's journal.
    pub fn head(&self) -> Anchor {
        self.head
    }

    /// The position in the journal before which the state remembers no use of a key.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Removes the keys of the events before the journal position `position` from the state. From
    /// then on, only the journal's index has them (J3).
    pub(super) fn forget_keys(&mut self, position: u64) {
        self.forgotten = self.forgotten.max(position.min(self.head.position));
        self.keys.forget(self.forgotten);
    }

    /// All accounts and parts of `world` by position, including the dead rows of accounts that a
    /// split has given to another shard (G8). A clone shares their memory.
    pub fn rows(&self) -> &AccountRows {
        self.accounts.rows()
    }

    /// The number of named accounts of this shard, including closed ones, but not `world`. It is 0
    /// in a child before its cut.
    pub fn opened_accounts(&self) -> u64 {
        if self.has_buckets() { self.accounts.opened() - self.split_state.dead_rows } else { 0 }
    }

    /// The number of recent keys in the state, including those that transactions in doubt hold. A
    /// key whose reservation has ended is counted twice.
    pub fn remembered_keys(&self) -> usize {
        self.keys.len() + self.claims.keys.len()
    }

    /// The number of open reservations.
    pub fn open_reservations(&self) -> usize {
        self.reservations.table().len()
    }

    /// Returns a snapshot of the open reservations.
    pub(crate) fn open_holds(&self) -> OpenHolds {
        self.reservations.snapshot()
    }

    /// Returns the first `count` open reservations, from the key hash `first` on, that the account
    /// at `payer` would pay. That account is not `world`.
    pub(crate) fn open_holds_of(&self, payer: u32, first: u128, count: usize) -> OpenHolds {
        self.reservations.of_payer(payer, first, count)
    }

    /// The earliest wall time at which a reservation expires. Reservations that a transaction in
    /// doubt spends are ignored. `None` also in a child before its cut, which does not end
    /// reservations.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        if !self.has_buckets() {
            return None;
        }
        self.reservations.first_deadline().map(|(until, _)| until)
    }

    /// Returns the position of an account's row, if the account belongs to this shard. The position
    /// never changes.
    pub(crate) fn position(&self, account: &Account) -> Option<u32> {
        self.row_of(account).filter(|_| self.is_live(account.as_bytes()))
    }

    /// Returns the balance of an account that this shard owns, unless it is locked (O6).
    pub(super) fn unlocked_balance(&self, name: &str) -> Option<i64> {
        let name = name.as_bytes();
        let position = self.accounts.find(name).filter(|_| self.has_buckets() && self.is_live(name))?;
        if self.locks_on(position) > 0 {
            return None;
        }
        self.accounts.get(position).balance.try_into().ok()
    }

    /// Returns the position of an account's row, even if the row is dead (G8).
    pub(crate) fn row_of(&self, account: &Account) -> Option<u32> {
        self.accounts.find(account.as_bytes())
    }

    /// Returns an account of this shard, or this shard's part of `world`. Transactions in doubt
    /// have not changed it yet.
    pub fn account(&self, account: &Account) -> Option<AccountInfo> {
        self.position(account).map(|position| self.info(position))
    }

    /// Returns all accounts and parts of `world`, in the order of their opening.
    pub fn accounts(&self) -> impl Iterator<Item = (&Account, AccountInfo)> {
        let live = self.rows().iter_from(0).zip(0..).filter(|(row, _)| self.is_live(row.name.as_bytes()));
        live.map(|(row, position)| (&row.name, self.info(position)))
    }

    /// Returns the sum of the balances of each currency, including `world`. Over all shards, each
    /// sum is zero, apart from outcomes that only some shards have applied (L2). This visits every
    /// account.
    pub fn sums(&self) -> BTreeMap<&str, i128> {
        let mut sums = BTreeMap::new();
        for (name, info) in self.accounts() {
            *sums.entry(name.currency()).or_default() += info.balance;
        }
        sums
    }

    pub(crate) fn info(&self, position: u32) -> AccountInfo {
        let AccountRow { ref name, balance, limit, state, opened, .. } = *self.accounts.get(position);
        let opener = || self.map().home_at(opened, || bucket_of(name.as_bytes()));
        let opened = if name.is_world() { Stamp::ZERO } else { Stamp::new(opened, opener()) };
        let labels = Labels::of_metadata(self.metadata.of(position));
        AccountInfo { balance, reserved: self.claims.of(position).reserved, limit, state, opened, labels }
    }

    /// The number of transactions in doubt that lock an account.
    pub(super) fn locks_on(&self, position: u32) -> u32 {
        self.claims.of(position).locks
    }

    /// Returns the time up to which an account is *settled*: the shard's time has reached it, and
    /// no lock on the account has a vote at or before it. No transaction of the account can get a
    /// stamp up to that time any more.
    pub(crate) fn settled(&self, position: u32) -> u64 {
        self.claims.first_vote_on(position).map_or(self.time, |vote| vote - 1)
    }

    /// Returns the time up to which all accounts of the shard are settled.
    pub fn all_settled(&self) -> u64 {
        self.claims.first_vote().map_or(self.time, |vote| vote - 1)
    }

    /// Returns the stamp that the next vote or event would get at the wall time `wall` (L3).
    fn stamp_at(&self, wall: u64) -> Stamp {
        Stamp::new(wall.max(self.time + 1), self.shard)
    }

    /// Issues the stamp that [`Ledger::stamp_at`] returns, and advances the shard's time to it.
    fn next_stamp(&mut self, wall: u64) -> Stamp {
        let stamp = self.stamp_at(wall);
        self.time = stamp.nanos();
        stamp
    }

    /// Raises the shard's time, so that every later stamp is after `time`. This does nothing in a
    /// child before its cut, which takes its time from the copied journal (G1).
    pub(super) fn raise_time(&mut self, time: u64) {
        if self.has_buckets() {
            self.time = self.time.max(time);
        }
    }

    /// Returns the tables in the order in which an image stores them. All of them come before the
    /// locks.
    pub(super) fn tables(&self) -> (&AccountRows, &KeyUseLog, &HashTable<NamedReservation>) {
        (self.accounts.rows(), self.keys.table(), self.reservations.table())
    }

    /// Sets the time, the end of the journal and the position of the forgotten keys from an image.
    /// The other `restore_*` methods read the image's other parts.
    pub(super) fn restore_head(&mut self, time: u64, head: Anchor, forgotten: u64) {
        self.time = time;
        self.head = head;
        self.forgotten = forgotten;
    }

    pub(super) fn restore_split_state(&mut self, split_state: SplitState) {
        self.split_state = split_state;
    }

    pub(super) fn restore_accounts(
        &mut self,
        first: u32,
        rows: &[AccountRow],
    ) -> Result<(), ImpossibleState> {
        self.accounts.restore(first, rows)
    }

    pub(super) fn restore_keys(&mut self, uses: &[KeyUseRecord]) -> Result<(), ImpossibleState> {
        self.keys.restore(uses)
    }

    pub(super) fn restore_metadata(&mut self, all: Vec<MetadataRecord>) -> Result<(), ImpossibleState> {
        self.metadata.restore(all, self.accounts.len())
    }

    pub(super) fn restore_reservations(&mut self, all: Vec<NamedReservation>) -> Result<(), ImpossibleState> {
        for reservation in all {
            if !reservation.is_possible(self.accounts.len()) {
                return Err(ImpossibleState("a reservation does not fit its accounts"));
            }
            self.reserve(reservation);
        }
        Ok(())
    }
}
