//! Lists the state of a bank as [`Part`]s and tables, and builds a bank from the parts of an image.
//!
//! The digest and the image both follow from these lists. A new table needs an entry in
//! [`Bank::tables`] and a line in [`Bank::restore`].

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Bank;
use crate::bank::apply::part::{Part, StateTable};
use crate::bank::numbered::balances::Balances;
use crate::bank::numbered::keys::{Clock, Keys};
use crate::bank::numbered::locked::LockedAccounts;
use crate::bank::numbered::reservations::Reservations;
use crate::bank::participant::locks::{GeneralRecord, Lock, LockTable, PlainRecord};
use crate::bank::participant::notes::Notes;
use crate::bank::participant::sessions::Sessions;
use crate::bank::tables::digest::Shares;
use crate::bank::{ImageError, Ledger, UserRecords};
use crate::base::config::limits::LOCK_BYTES;
use crate::base::config::rules::Feature;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Rules, Topology};
use crate::base::types::{ShardId, Slot, SnapshotInfo, TxnId};

impl Bank {
    /// A digest of the whole state and of all states before it. It is equal on all servers of a
    /// shard that applied the same slots. Once two servers differed in any state or outcome, their
    /// digests differ for ever, even if their balances become equal again. So servers that agree at
    /// a slot agree at all slots before it.
    pub fn digest(&self) -> u64 {
        let mut shares: Shares = self.tables().into_iter().map(StateTable::share).collect();
        self.first_parts().chain(self.last_parts()).for_each(|part| shares.add(part.share()));
        shares.sum().wrapping_add(self.balances.share())
    }

    pub(crate) fn balances(&self) -> &Balances {
        &self.balances
    }

    /// The tables in the order of an image.
    pub(in crate::bank) fn tables(&self) -> [&dyn StateTable; 10] {
        let ([expired, known], [accounts, keys, reservations]) =
            (self.sessions.tables(), self.ledger.tables());
        let (numbered, locks, users) = (self.reservations.table(), &self.locks, &self.users);
        [expired, numbered, known, accounts, keys, reservations, locks, &self.keys.table, &self.notes, users]
    }

    /// The few parts that precede the tables. A part that has its first value is left out, so that
    /// the states of old logs keep their digests.
    pub(in crate::bank) fn first_parts(&self) -> impl Iterator<Item = Part> + '_ {
        let clock = self.keys.clock();
        let numbers = [
            Some(Part::NextSession(self.sessions.next_number())),
            Some(Part::Trail(self.trail)),
            (self.rules != Rules::FIRST).then_some(Part::Rules(self.rules)),
            self.sessions.issues_more().then_some(Part::MoreSessions),
            (clock != Clock::default()).then_some(Part::Clock(clock)),
            self.ledger.head_part(),
            self.ledger.growth_part(),
        ];
        numbers.into_iter().flatten().chain(self.sessions.floor_parts()).chain(self.balances.total_part())
    }

    /// The few parts that follow the tables.
    pub(in crate::bank) fn last_parts(&self) -> impl Iterator<Item = Part> + '_ {
        self.members.iter().map(|(server, member)| Part::Member(*server, *member))
    }

    /// A bank without any part. [`Bank::restore`] and [`Bank::complete`] build the bank of an image
    /// from it.
    pub(in crate::bank) fn blank(topology: Topology, shard: ShardId) -> Bank {
        Bank {
            topology,
            shard,
            rules: Rules::FIRST,
            highest_level: HIGHEST_LEVEL,
            lock_bytes: LOCK_BYTES,
            balances: Balances::empty(topology, shard),
            locks: LockTable::default(),
            locked: LockedAccounts::default(),
            sessions: Sessions::new(shard, topology.clusters),
            keys: Keys::default(),
            reservations: Reservations::default(),
            ledger: Ledger::new(topology.placement(), shard),
            notes: Notes::default(),
            users: UserRecords::default(),
            members: BTreeMap::new(),
            trail: 0,
            applied: Slot::ZERO,
        }
    }

    /// Offers the next part of an image to everything that has state, and each reads its own parts.
    /// A part that comes twice, or that nobody reads, leaves a digest that [`Bank::complete`]
    /// refuses.
    ///
    /// # Errors
    ///
    /// No bank can have this part together with the earlier ones.
    pub(in crate::bank) fn restore(&mut self, part: Part) -> Result<(), ImageError> {
        self.balances.restore(&part)?;
        self.sessions.restore(&part)?;
        self.keys.restore(&part);
        self.reservations.restore(&part, &self.balances)?;
        self.ledger.restore(&part)?;
        self.notes.restore(&part)?;
        match part {
            Part::Trail(trail) => self.trail = trail,
            Part::Rules(rules) => self.rules = rules,
            Part::Member(server, member) => _ = self.members.insert(server, member),
            Part::Users(records) => _ = self.users.merge(&records),
            Part::Lock(id, record) => self.restore_lock(id, self.plain_lock(record))?,
            Part::GeneralLock(id, record) => self.restore_lock(id, self.general_lock(record))?,
            Part::LedgerLock(id, record) => {
                let lock = self.ledger.restore_lock(&record).then(|| Lock::of_ledger(record));
                self.restore_lock(id, lock)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// The lock that a record stands for. An image has no legs, so they are planned again.
    fn plain_lock(&self, record: PlainRecord) -> Option<Lock> {
        Some(Lock::plain(record, self.cross_shard_leg(&record.transfer).ok()?))
    }

    fn general_lock(&self, record: Arc<GeneralRecord>) -> Option<Lock> {
        let mut legs = Vec::new();
        match (record.key.and_then(|key| self.reservations.get(key)), &record.transfers[..]) {
            (Some(reservation), all @ [first, ..]) if reservation.covers(first) => {
                self.post_legs(reservation, all.iter().copied(), |_| true, &mut legs).ok()?;
            }
            (Some(_), _) => return None,
            (None, transfers) => self.net_legs(transfers.iter().copied(), |_| true, &mut legs).ok()?,
        }
        Some(Lock::general(record, &legs))
    }

    fn restore_lock(&mut self, id: TxnId, lock: Option<Lock>) -> Result<(), ImageError> {
        let is_first = self.locks.get(&id).is_none();
        let lock = lock.filter(|lock| is_first && self.sessions.is_undecided(id, lock.name()));
        let lock = lock.ok_or(ImageError::Lock(id))?;
        for leg in lock.legs() {
            if !self.rules.has(Feature::DebitsAtVote) && self.balances.get(leg.index).is_locked() {
                return Err(ImageError::Lock(id));
            }
            self.mark_locked(*leg);
        }
        self.locks.insert(id, lock);
        Ok(())
    }

    /// Ends the construction, and checks that it has led to the state of this snapshot (P4).
    pub(in crate::bank) fn complete(&mut self, cut: SnapshotInfo) -> Result<(), ImageError> {
        self.locks.flush();
        self.applied = cut.slot;
        if !self.balances.is_complete() {
            return Err(ImageError::Impossible("it has the wrong number of accounts"));
        }
        if self.digest() != cut.digest {
            return Err(ImageError::Impossible("a part of it is missing, out of place, or comes twice"));
        }
        Ok(())
    }
}
