//! Executes plans, either at once or through a lock that an outcome settles later. Also ends
//! reservations.

use super::accounts::AccountRow;
use super::events::{EventBuffer, EventDetails, EventHeader, EventLine, Release, reference_hash};
use super::keys::{
    KeyPurpose, KeyUseRecord, LOST_HOLD, contents_of, ends_reservation, reservation_end_hash, short_hash,
};
use super::plan::{LedgerPlan, OwnKey};
use super::{Ledger, LedgerLock, NamedLeg, NamedReservation, ResolvedEntry};
use crate::bank::command::LedgerEntry;
use crate::bank::levels::Feature;
use crate::base::config::Rules;
use crate::base::types::ShardId;
use crate::ledger::{Account, Kind, Limit, Stamp, State};

/// The maximum number of overdue reservations that one slot ends, not counting those whose keys the
/// slot's entries use.
pub(super) const MAX_ENDED: usize = 4096;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

impl Ledger {
    /// Executes a transaction in which only this shard takes part, and returns its stamp.
    #[inline(always)]
    pub(in crate::bank) fn commit(
        &mut self,
        wall: u64,
        entry: &LedgerEntry<'_>,
        &mut LedgerPlan { key, ref mut legs }: &mut LedgerPlan,
        events: &mut EventBuffer,
    ) -> Stamp {
        if entry.blocks_key()
            && let Some(key) = key.filter(|key| self.is_reserved(key.hash))
        {
            self.expire(wall, key.hash, events);
        }
        let stamp = self.next_stamp(wall);
        let mut until = None;
        match (entry.kind, key, legs.first().map(|leg| leg.position)) {
            (Kind::Open(limit), _, Some(position)) => {
                return self.retry_lost_opening(stamp, entry, position, limit, events);
            }
            (Kind::Open(limit), ..) => {
                let position = self.open(entry.account, limit, stamp);
                self.metadata.edit(position, stamp, entry.metadata());
                legs.push(NamedLeg::on(position));
            }
            (Kind::Metadata, _, Some(position)) => {
                self.commit_edit(stamp, entry, key, position, events);
                return stamp;
            }
            (Kind::Hold { seconds }, Some(OwnKey { hash, owner, .. }), Some(payer)) => {
                // The deadline follows the wall time, because another shard with a wrong clock may
                // have raised this shard's time (L4).
                let deadline = wall + seconds * NANOS_PER_SECOND;
                until = Some(deadline);
                let entry = NamedReservation::kept_of(entry);
                self.reserve(NamedReservation {
                    key: hash,
                    owner,
                    payer,
                    until: deadline,
                    is_posting: false,
                    entry,
                });
                legs.remove(0);
            }
            (Kind::Limit(limit), _, Some(position)) => {
                self.accounts.edit(position, |row| row.set_limit(limit))
            }
            (Kind::Freeze(direction), _, Some(position)) => {
                self.accounts.edit(position, |row| row.state = row.state.frozen(direction));
            }
            (Kind::Unfreeze, _, Some(position)) => {
                self.accounts.edit(position, |row| row.state = State::Open)
            }
            (Kind::Close, _, Some(position)) => self.accounts.edit(position, |row| row.state = State::Closed),
            _ => {}
        }
        let sets_terms = !entry.kind.needs_key();
        let terms = match legs.first() {
            Some(leg) if sets_terms => {
                let row = self.accounts.get(leg.position);
                Some((row.limit, row.state))
            }
            _ => None,
        };
        let details = EventDetails { until, terms, ..EventDetails::default() };
        self.take_effect(stamp, details, entry, key, legs, events);
        stamp
    }

    /// Opens an account, and returns its position. Also opens this shard's part of `world` if the
    /// account is the first of its currency.
    pub(super) fn open(&mut self, name: &[u8], limit: Limit, stamp: Stamp) -> u32 {
        let account = Account::from_bytes(name).expect("P4: the leader has checked the entry");
        let world = account.world();
        if self.accounts.find(world.as_bytes()).is_none() {
            self.accounts.push(AccountRow::new(world, Limit::NONE, 0));
        }
        self.accounts.push(AccountRow::new(account, limit, stamp.nanos()))
    }

    /// Changes the balances, records the use of the idempotency key, and appends the event to the
    /// journal. A `POST` or `VOID` also ends its reservation.
    #[inline(always)]
    pub(super) fn take_effect(
        &mut self,
        stamp: Stamp,
        mut details: EventDetails,
        entry: &LedgerEntry<'_>,
        key: Option<OwnKey>,
        legs: &[NamedLeg],
        events: &mut EventBuffer,
    ) {
        for leg in legs.iter().filter(|leg| leg.change != 0) {
            self.accounts.add_to_balance(leg.position, leg.change);
        }
        if let Some(OwnKey { mut hash, mut contents, .. }) = key {
            if contents == LOST_HOLD {
                details.is_stand_in = true;
                self.keys.push(KeyUseRecord::new(
                    hash,
                    LOST_HOLD,
                    KeyPurpose::Reserved,
                    stamp,
                    self.head.position,
                ));
                contents = contents_of(entry, None);
            }
            if ends_reservation(entry.kind) {
                let is_unreserved =
                    details.is_stand_in || entry.is_replayed_post() && !self.is_reserved(hash);
                if !is_unreserved {
                    let reservation = self.release(hash);
                    let amount = reservation.transfer().amount.into();
                    events.releases.push(Release { stamp, payer: reservation.payer, amount });
                    let hold = reservation.entry();
                    details.held_reference =
                        if entry.reference.is_empty() { reference_hash(hold.reference) } else { None };
                    details.has_held_memo =
                        !hold.reference.is_empty() && entry.memo.is_empty() && !hold.memo.is_empty();
                }
                hash = reservation_end_hash(hash);
            }
            let purpose = KeyPurpose::of(entry);
            self.keys.push(KeyUseRecord::new(hash, contents, purpose, stamp, self.head.position));
        }
        if !entry.request_key.is_empty() && (key.is_some() || entry.key.is_empty()) {
            self.record_request_key(entry, stamp);
        }
        details.key = key.map(|key| short_hash(key.hash));
        self.emit(stamp, details, entry.bytes, legs, events);
    }

    /// Claims the money and the key of a plan, and returns the stamp of the YES vote.
    pub(super) fn lock(&mut self, wall: u64, entry: &LedgerEntry<'_>, plan: &LedgerPlan) -> Stamp {
        let vote = self.stamp_at(wall);
        self.raise_time(vote.nanos());
        self.claims.lock(vote.nanos(), &plan.legs);
        let Some(OwnKey { hash, .. }) = plan.key else { return vote };
        self.lock_request_key(entry);
        match entry.kind {
            Kind::Post if self.is_reserved(hash) => self.reservations.set_posting(hash, true),
            _ => _ = self.claims.keys.insert(hash),
        }
        vote
    }

    /// Adds the claims of a lock from an image. Returns `false` if no log can produce this lock.
    pub(in crate::bank) fn restore_lock(&mut self, lock: LedgerLock<'_>) -> bool {
        let Some(entry) = LedgerEntry::decode(lock.entry).filter(LedgerEntry::is_valid) else {
            return false;
        };
        let take_key = |key: &OwnKey| match entry.kind {
            Kind::Post => match self.reservations.get(key.hash) {
                Some(reservation) => reservation.is_posting,
                None => entry.is_replayed && self.claims.keys.insert(key.hash),
            },
            _ => self.keys.get(key.hash).is_none() && self.claims.keys.insert(key.hash),
        };
        let is_possible = (1..=self.time).contains(&lock.vote.nanos())
            && lock.legs.iter().all(|leg| leg.position < self.accounts.len())
            && lock.key.is_none_or(take_key);
        if is_possible {
            self.claims.lock(lock.vote.nanos(), lock.legs);
        }
        if is_possible && lock.key.is_some() {
            self.lock_request_key(&entry);
        }
        is_possible
    }

    /// Releases a lock. The transaction commits if there is a `stamp`, and aborts otherwise.
    pub(in crate::bank) fn settle(
        &mut self,
        lock: LedgerLock<'_>,
        stamp: Option<Stamp>,
        events: &mut EventBuffer,
    ) {
        self.claims.unlock(lock.vote.nanos(), lock.legs);
        let entry = lock.entry();
        if let Some(key) = lock.key {
            self.claims.keys.remove(&key.hash);
            self.unlock_request_key(&entry);
        }
        match (stamp, lock.key) {
            (Some(stamp), key) => {
                // Otherwise, a transaction that spends this money could get an earlier stamp than
                // its arrival (L3).
                self.raise_time(stamp.nanos());
                self.take_effect(stamp, EventDetails::default(), &entry, key.copied(), lock.legs, events);
            }
            (None, Some(key)) if entry.kind == Kind::Post && self.is_reserved(key.hash) => {
                self.reservations.set_posting(key.hash, false)
            }
            (None, _) => {}
        }
    }

    pub(super) fn is_reserved(&self, key: u128) -> bool {
        self.reservations.get(key).is_some()
    }

    pub(super) fn reserve(&mut self, reservation: NamedReservation) {
        self.claims.reserve(reservation.payer, reservation.transfer().amount.into());
        self.reservations.insert(reservation);
    }

    /// Removes the reservation with the key hash `key`, and makes its money available. This appends
    /// no event.
    pub(super) fn release(&mut self, key: u128) -> NamedReservation {
        let reservation = self.reservations.remove(key);
        self.claims.reserve(reservation.payer, -i128::from(reservation.transfer().amount));
        reservation
    }

    /// Ends the reservations that are overdue at the wall time `wall` (L4), until the slot has
    /// ended [`MAX_ENDED`].
    pub(in crate::bank) fn end_overdue(&mut self, wall: u64, rules: Rules, events: &mut EventBuffer) {
        // G1: a child ends no reservations before its cut. It copies their ends from its parent.
        if !self.has_buckets() {
            return;
        }

        let ended = if rules.has(Feature::ExpiriesPerSlot) { events.overdue_ended } else { 0 };
        for _ in ended..MAX_ENDED {
            let Some((_, key)) = self.reservations.first_deadline().filter(|(until, _)| *until <= wall)
            else {
                break;
            };
            self.expire(wall, key, events);
            events.overdue_ended += 1;
        }
    }

    /// Returns the number of reservations that [`Ledger::end_overdue`] would end in a new slot.
    pub(crate) fn count_overdue(&self, wall: u64) -> usize {
        self.reservations.deadlines().take(MAX_ENDED).take_while(|until| *until <= wall).count()
    }

    /// Ends the reservation under a request's key if it is overdue. [`Ledger::end_overdue`] may
    /// have left it for a later slot.
    pub(in crate::bank) fn end_if_overdue(
        &mut self,
        wall: u64,
        resolved: &ResolvedEntry<'_>,
        events: &mut EventBuffer,
    ) {
        if self.reservations.first_deadline().is_some_and(|(until, _)| until <= wall)
            && let Some(key) = resolved.key
            && self.reservations.get(key).is_some_and(|held| held.until <= wall && !held.is_posting)
        {
            self.expire(wall, key, events);
        }
    }

    /// Ends the reservation with the key hash `key`, whatever its deadline, and appends an expiry
    /// event.
    pub(super) fn expire(&mut self, wall: u64, key: u128, events: &mut EventBuffer) {
        // Each expiry gets its own stamp, and none is backdated to its deadline (L3).
        let reservation = self.release(key);
        let stamp = self.next_stamp(wall);
        let NamedReservation { owner, entry, .. } = reservation;
        self.keys.push(KeyUseRecord::new(
            reservation_end_hash(key),
            0,
            KeyPurpose::Released,
            stamp,
            self.head.position,
        ));
        let details = EventDetails { is_expiry: true, key: Some(short_hash(key)), ..EventDetails::default() };
        self.emit(stamp, details, &entry.0, &[NamedLeg::on(owner)], events);
    }

    /// Begins a restored bank at `time`, which all its shards share. The shards of the copy were
    /// settled up to the time `backup` (J5). The reservations last `prolonged` nanoseconds longer
    /// (R5).
    pub(in crate::bank) fn begin_restored(
        &mut self,
        time: u64,
        backup: u64,
        prolonged: Option<u64>,
        events: &mut EventBuffer,
    ) {
        if !self.has_buckets() {
            return;
        }
        self.raise_time(time);
        if let Some(nanos) = prolonged {
            self.reservations.prolong(nanos);
        }
        let details = EventDetails { backup: Some(backup), prolonged, ..EventDetails::default() };
        self.emit(Stamp::new(time, ShardId(0)), details, &[], &[], events);
    }

    /// Appends an event with one line for each leg, and advances the end of the journal.
    pub(super) fn emit(
        &mut self,
        stamp: Stamp,
        details: EventDetails,
        entry: &[u8],
        legs: &[NamedLeg],
        events: &mut EventBuffer,
    ) {
        let line = |&NamedLeg { mention, position, change, .. }: &NamedLeg| {
            let balance = self.accounts.get(position).balance;
            let settled = self.settled(position);
            EventLine { mention, position, change, balance, settled }
        };
        let facts = EventHeader { stamp, shard_time: self.time, shard_settled: self.all_settled(), details };
        self.head.position = events.push(self.head.position, facts, entry, legs, line);
        if !events.is_sealing_deferred {
            self.seal_events(events);
        }
    }

    /// Completes the new events, and brings the hash of the journal up to date (J1).
    pub(in crate::bank) fn seal_events(&mut self, events: &mut EventBuffer) {
        events.is_sealing_deferred = false;
        if events.has_unsealed() {
            self.head.hash = events.seal(self.head.hash);
        }
    }
}
