//! Builds a ledger from the events of a journal. This is how the child of a split copies its parent
//! (G1). It is unrelated to the *replayed* requests of an import (L9).
//!
//! An event has already happened, so nothing is planned. Its lines give the changes, and the
//! balances that must result. Its bytes are appended to this shard's journal unchanged.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::accounts::OpeningLimit;
use super::keys::{KeyPurpose, LOST_HOLD, contents_of, ends_reservation, hash_keys, reservation_end_hash};
use super::{Anchor, CopyStatus, EventBuffer, JournalEvent, KeyUseRecord, Ledger, NamedReservation};
use crate::bank::command::{LedgerEntry, Parent};
use crate::bank::levels::Feature;
use crate::bank::participant::TxnStatus;
use crate::base::config::Cut;
use crate::base::prefetch::prefetch_all;
use crate::base::types::Value;
use crate::ledger::{Account, Kind};

/// The reason why a child cannot continue its copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum CopyFault {
    #[error("replaying the copied journal does not give the accounts of the cluster that splits")]
    Differs,
    #[error("its share of the accounts went to an earlier cluster of that name, whose disks are lost")]
    FoundedAgain,
}

/// The state of a child while it copies its parent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(super) struct CopyProgress {
    parent: Parent,
    /// The bytes received so far of the next event, which may be larger than a slot.
    unfinished: Value,
    fault: Option<CopyFault>,
}

impl CopyProgress {
    pub(super) fn new(parent: Parent) -> CopyProgress {
        CopyProgress { parent, unfinished: Value::noop(), fault: None }
    }

    pub(super) fn status(&self, head: Anchor) -> CopyStatus {
        CopyStatus {
            parent: self.parent,
            copied: head.position,
            next: head.position + self.unfinished.len() as u64,
            fault: self.fault,
        }
    }
}

impl Ledger {
    /// Applies bytes of the parent's journal that begin at `position`, if they continue the copy.
    /// Returns `Invalid` if they do not, or if an event is damaged or causes a fault.
    pub(in crate::bank) fn copy(
        &mut self,
        position: u64,
        bytes: &[u8],
        level: u32,
        events: &mut EventBuffer,
    ) -> TxnStatus {
        let continues =
            |copying: &&CopyProgress| copying.fault.is_none() && copying.status(self.head).next == position;
        let Some(copying) = self.split_state.copying.as_ref().filter(continues) else {
            return TxnStatus::Invalid;
        };
        let bytes = [&copying.unfinished.0, bytes].concat();
        let start = self.head.position;
        let fault = self.replay(&bytes, level, events).err();
        let Some(copying) = &mut self.split_state.copying else { return TxnStatus::Done };
        let rest = &bytes[(self.head.position - start) as usize..];
        // A damaged event is dropped, so that the leader fetches it again.
        let is_unfinished =
            JournalEvent::length(rest).map_or(rest.len() < size_of::<u32>(), |length| rest.len() < length);
        copying.unfinished = Value::from_slice(if is_unfinished { rest } else { &[] });
        copying.fault = fault;
        if is_unfinished && fault.is_none() { TxnStatus::Done } else { TxnStatus::Invalid }
    }

    /// Applies the intact events at the start of `bytes`, up to and including a cut of which this
    /// shard is the parent or the child. The ledger must have no locks.
    ///
    /// Other servers of the shard may run a release that knows only `level`. It treats a newer kind
    /// of entry as a damaged event, and below level 7 ignores a prolongation, so this server does
    /// the same (P4).
    ///
    /// # Errors
    ///
    /// Fails if the events do not continue this ledger, which must then not be used any further.
    pub(in crate::bank) fn replay(
        &mut self,
        bytes: &[u8],
        level: u32,
        events: &mut EventBuffer,
    ) -> Result<(), CopyFault> {
        // A shard copies only from level 6 on.
        let is_supported =
            |event: &JournalEvent<'_>| event.entry.is_none_or(|entry| entry.is_known_at(level));
        let mut all = JournalEvent::all(bytes).take_while(is_supported).fuse().peekable();
        while all.peek().is_some() {
            let next: SmallVec<JournalEvent<'_>, { Ledger::LOOK_AHEAD }> =
                all.by_ref().take(Ledger::LOOK_AHEAD).collect();
            let mut keys = self.look_ahead_at_events(&next).into_iter();
            for event in &next {
                let start = self.head.position;
                if let Some(entry) = &event.entry {
                    let key = if event.details.key.is_some() { keys.next() } else { None };
                    self.replay_entry(event, entry, key)?;
                } else if let Some(cut) = event.cut() {
                    self.replay_cut(event, cut)?;
                } else if let Some(nanos) = event.details.prolonged
                    && Feature::ProlongedReservations.is_in(level)
                {
                    self.reservations.prolong(nanos);
                }
                self.time = self.time.max(event.shard_time);
                self.head = self.head.after(event.bytes);
                events.push_copy(start, event);
                match &self.split_state.copying {
                    Some(CopyProgress { parent, .. })
                        if (start + 1..=self.head.position).contains(&parent.position)
                            && parent.checksum != self.checksum() =>
                    {
                        return Err(CopyFault::Differs);
                    }
                    None if event.cut().is_some() => return Ok(()),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Prefetches the memory that `events` need. Returns the hashes of the keys that they use, in
    /// order, skipping events without a key.
    fn look_ahead_at_events(&self, events: &[JournalEvent<'_>]) -> [u128; Ledger::LOOK_AHEAD] {
        let positions = events
            .iter()
            .flat_map(JournalEvent::positions)
            .filter(|position| *position < self.accounts.len());
        for position in positions {
            prefetch_all(self.accounts.get(position));
        }
        let mut keys = [0; Ledger::LOOK_AHEAD];
        hash_keys(events.iter().filter_map(|event| event.details.key.and(event.entry.as_ref())), |n, key| {
            keys[n] = key;
            self.keys.prefetch(key);
        });
        keys
    }

    fn replay_cut(&mut self, event: &JournalEvent<'_>, cut: Cut) -> Result<(), CopyFault> {
        let record = event.cut_record().filter(|record| record.checksum == self.checksum_at_cut());
        let token = record.ok_or(CopyFault::Differs)?.token.get();
        let side = match self.copy_status().map(|copy| copy.parent) {
            Some(parent) if cut.child == self.shard && parent.token != token => {
                return Err(CopyFault::FoundedAgain);
            }
            Some(parent) if cut.child == self.shard || cut.buckets.contains(parent.first_bucket) => cut.child,
            _ => cut.parent,
        };
        if side == self.shard {
            self.split_state.copying = None;
        }
        self.divide(cut, side);
        Ok(())
    }

    /// Applies an event that has an entry. `key` is the hash of its key, if it uses one. This and
    /// each of its steps fail if the event is inconsistent with this ledger.
    fn replay_entry(
        &mut self,
        event: &JournalEvent<'_>,
        entry: &LedgerEntry<'_>,
        key: Option<u128>,
    ) -> Result<(), CopyFault> {
        self.replay_opening(event, entry)?;
        let other = self.replay_lines(event, entry)?;
        self.replay_terms(event, entry)?;

        if let Some(key) = key {
            self.replay_key(event, entry, key, other)?;
        }
        if key.is_some() || entry.key.is_empty() {
            self.record_request_key(entry, event.stamp);
        }
        Ok(())
    }

    /// Opens the account, if the entry is an `OPEN`.
    fn replay_opening(&mut self, event: &JournalEvent<'_>, entry: &LedgerEntry<'_>) -> Result<(), CopyFault> {
        let Kind::Open(limit) = entry.kind else { return Ok(()) };

        let account = Account::from_bytes(entry.account).map_err(|_| CopyFault::Differs)?;
        if account.is_world() || self.accounts.find(entry.account).is_some() {
            return Err(CopyFault::Differs);
        }

        self.open(entry.account, limit, event.stamp);
        Ok(())
    }

    /// Changes the balances. Returns the row position of the last account among the lines that does
    /// not own the entry.
    fn replay_lines(
        &mut self,
        event: &JournalEvent<'_>,
        entry: &LedgerEntry<'_>,
    ) -> Result<Option<u32>, CopyFault> {
        let mut other = None;
        for line in event.lines() {
            if line.position >= self.accounts.len() {
                return Err(CopyFault::Differs);
            }
            let row = self.accounts.get(line.position);
            if row.balance.checked_add(line.change) != Some(line.balance) {
                return Err(CopyFault::Differs);
            }

            if row.name.as_bytes() != entry.account {
                other = Some(line.position);
            }
            self.accounts.add_to_balance(line.position, line.change);
        }
        Ok(other)
    }

    /// Sets the limit, the state and the metadata of the account, if the event has them.
    fn replay_terms(&mut self, event: &JournalEvent<'_>, entry: &LedgerEntry<'_>) -> Result<(), CopyFault> {
        let Some((limit, state)) = event.details.terms else { return Ok(()) };
        let position = event.positions().next().ok_or(CopyFault::Differs)?;

        self.accounts.edit(position, |row| {
            match (entry.kind, event.details.is_stand_in) {
                (Kind::Open(_), true) => row.opening = OpeningLimit::LOST,
                (Kind::Limit(_), true) => row.opening = OpeningLimit::with(limit),
                (Kind::Limit(_), false) => row.set_limit(limit),
                _ => {}
            }
            row.limit = limit;
            row.state = state;
        });
        self.replay_metadata(position, event.stamp, entry);
        Ok(())
    }

    /// Records the use of a key, and makes or ends its reservation. `other` is the row position of
    /// an account of the event that does not own the key.
    fn replay_key(
        &mut self,
        event: &JournalEvent<'_>,
        entry: &LedgerEntry<'_>,
        key: u128,
        other: Option<u32>,
    ) -> Result<(), CopyFault> {
        let position = self.head.position;
        let ends = event.details.is_expiry || ends_reservation(entry.kind);
        if event.details.is_stand_in {
            self.keys.push(KeyUseRecord::new(key, LOST_HOLD, KeyPurpose::Reserved, event.stamp, position));
        } else if ends {
            if self.is_reserved(key) {
                self.release(key);
            } else if !entry.is_replayed_post() {
                return Err(CopyFault::Differs);
            }
        } else if let Some(until) = event.details.until {
            if self.is_reserved(key) {
                return Err(CopyFault::Differs);
            }
            let owner = self.accounts.find(entry.account).ok_or(CopyFault::Differs)?;
            let transfer = entry.transfers().next().ok_or(CopyFault::Differs)?;
            let payer = self.accounts.find(transfer.from).ok_or(CopyFault::Differs)?;
            let entry = NamedReservation::kept_of(entry);
            self.reserve(NamedReservation { key, owner, payer, until, is_posting: false, entry });
        }
        let (contents, purpose) = if event.details.is_expiry {
            (0, KeyPurpose::Released)
        } else {
            (contents_of(entry, other.or_else(|| self.other_row(entry))), KeyPurpose::of(entry))
        };
        self.keys.push(KeyUseRecord::new(
            if ends { reservation_end_hash(key) } else { key },
            contents,
            purpose,
            event.stamp,
            position,
        ));
        Ok(())
    }
}
