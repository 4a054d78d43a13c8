//! The rules for [idempotency keys](crate::bank::numbered::keys) and
//! [reservations](crate::bank::numbered::reservations) (B4).
//!
//! Every attempt with a key is a transaction of its own, with its own id. The first attempt that
//! gets a YES takes the key. Other attempts get a NO until it ends, and after a commit for as long
//! as the key is remembered. An abort frees the key. The *contents* of a key are the hash of the
//! transfers for which it was used.
//!
//! While a reservation is open, it replaces the key's entry. Once it is spent or released, an
//! ordinary entry is stored, so that a late duplicate of any request finds it.

use super::NumberedAccounts;
use crate::bank::command::{AttemptKey, Deadline, Intent, NumberedRefusal, ShardTime, hash_contents};
use crate::bank::levels::Feature;
use crate::bank::numbered::keys::KeyEntry;
use crate::bank::numbered::reservations::NumberedReservation;
use crate::bank::numbered::transaction::check_form;
use crate::bank::participant::{KeyAnswer, NoVote, TxnStatus};
use crate::base::types::{Reason, Transfer};
use crate::calls::outcome::NumberedCause;

/// The contents of a key whose reservation was released.
const RELEASED: u128 = 0;
/// The contents of a cancelled key.
const CANCELLED: u128 = 1;
/// The maximum number of reservations that one tick of the clock ends. The leader proposes the next
/// tick at once if more are overdue.
const MAX_ENDED: usize = 4096;

/// Returns the hash under which the contents of the reservation under `key` are remembered, which
/// state its TTL (L16).
fn ttl_key(key: u128) -> u128 {
    key ^ 1
}

/// The effect of a transaction on its key.
#[derive(Clone, Copy)]
pub(in crate::bank) enum KeyChange {
    /// Takes the key, and stores this in-doubt entry.
    Pay(KeyEntry),
    /// Makes the reservation. The last field has its contents if they state its TTL.
    Reserve(NumberedReservation, Option<u128>),
    /// Spends the reservation on the given transfer. The last field is the hash of all transfers if
    /// the transaction has further ones, in this or other shards.
    Post(NumberedReservation, Transfer, Option<u128>),
    Void(NumberedReservation),
    /// Stores this entry, which has a cancellation or a refusal.
    Cancel(KeyEntry),
}

impl KeyChange {
    pub(crate) fn key(self) -> u128 {
        match self {
            KeyChange::Pay(entry) | KeyChange::Cancel(entry) => entry.key,
            KeyChange::Reserve(reservation, _)
            | KeyChange::Post(reservation, ..)
            | KeyChange::Void(reservation) => reservation.key,
        }
    }
}

/// An attempt with a key, together with the shard's state for that key.
pub(in crate::bank) struct AttemptContext<'a> {
    keyed: AttemptKey<'a>,
    key: u128,
    entry: Option<KeyEntry>,
    reservation: Option<NumberedReservation>,
    /// For a `HOLD` under the key of an open reservation: the contents that state the TTL of that.
    held_contents: Option<u128>,
    now: ShardTime,
    level: u32,
}

impl AttemptContext<'_> {
    pub(crate) fn intent(&self) -> Intent<Deadline> {
        self.keyed.intent
    }

    /// From level 4 on, returns `Pending` while a transaction in doubt has the attempt's key,
    /// whatever the attempt requests. The client may know the outcome of that transaction already
    /// (T3).
    pub(crate) fn check_decided(&self) -> Result<(), KeyAnswer> {
        let is_in_doubt = self.entry.is_some_and(|known| !known.is_done)
            || self.reservation.is_some_and(|reservation| reservation.is_posting);
        if is_in_doubt && Feature::DecidedKeys.is_in(self.level) { Err(KeyAnswer::Pending) } else { Ok(()) }
    }

    /// The refusal that a cancellation records (L15).
    pub(crate) fn refusal(&self) -> Option<NumberedRefusal> {
        let may_record = self.intent() == Intent::Cancel && Feature::OneOutcome.is_in(self.level);
        NumberedRefusal::in_contents(self.keyed.contents).filter(|_| may_record)
    }

    fn earlier_refusal(&self) -> Option<NumberedRefusal> {
        self.entry.and_then(|known| NumberedRefusal::in_contents(known.contents))
    }

    /// Repeats the final refusal that the key records for this request, if any (L15).
    pub(crate) fn check_unrefused(&self) -> Result<(), Reason> {
        let is_own = |earlier: &NumberedRefusal| *earlier == NumberedRefusal::new(earlier.cause, &self.keyed);
        match self.earlier_refusal().filter(is_own).map(|earlier| earlier.cause) {
            Some(NumberedCause::Insufficient) => Err(Reason::InsufficientBalance),
            Some(NumberedCause::UnknownAccount) => Err(Reason::UnknownAccount),
            _ => Ok(()),
        }
    }

    /// Returns the contents of a `HOLD` of `transfer`, if they state its TTL.
    pub(crate) fn contents_with_ttl(&self, transfer: Transfer) -> Option<u128> {
        let contents = self.keyed.contents;
        (Feature::OneOutcome.is_in(self.level) && contents != hash_contents(&[transfer])).then_some(contents)
    }

    /// Checks that the key is unused, and returns the entry with which the attempt takes it.
    pub(crate) fn check_unused(&self) -> Result<KeyEntry, KeyAnswer> {
        if self.reservation.is_some() {
            return Err(KeyAnswer::Taken);
        }
        let cancels = self.intent() == Intent::Cancel && self.refusal().is_none();
        let contents = if cancels { CANCELLED } else { self.keyed.contents };
        match self.entry {
            Some(_) if cancels && self.earlier_refusal().is_some() => Err(KeyAnswer::Done),
            Some(known) if known.contents != contents && self.is_cancelled() => Err(KeyAnswer::Gone),
            Some(known) if known.contents != contents => Err(KeyAnswer::Taken),
            Some(known) if known.is_done => Err(KeyAnswer::Done),
            Some(_) => Err(KeyAnswer::Pending),
            // An earlier attempt may have committed, and its key may be forgotten.
            None if self.is_late() => Err(KeyAnswer::Late),
            None => Ok(KeyEntry { key: self.key, contents, is_done: false, since: self.now }),
        }
    }

    /// Checks a `HOLD`, and returns the reservation that it makes.
    pub(crate) fn check_hold(
        &self,
        transfer: Transfer,
        until: ShardTime,
    ) -> Result<NumberedReservation, KeyAnswer> {
        if let Some(known) = self.reservation {
            return Err(match self.held_contents.zip(self.contents_with_ttl(transfer)) {
                _ if known.transfer != transfer => KeyAnswer::Taken,
                Some((held, own)) if held != own => KeyAnswer::OtherTtl,
                _ => KeyAnswer::Done,
            });
        }
        match self.check_unused() {
            // A key that has been spent cannot make a reservation, not even of the same amount.
            Err(KeyAnswer::Done) => Err(KeyAnswer::Taken),
            Err(answer) => Err(answer),
            Ok(_) if until <= self.now => Err(KeyAnswer::Late),
            Ok(_) => Ok(NumberedReservation { key: self.key, transfer, until, is_posting: false }),
        }
    }

    /// Returns the hash of all transfers, if the transaction has others besides `transfer`.
    pub(crate) fn hash_if_several(&self, transfer: Transfer) -> Option<u128> {
        let all = self.keyed.contents;
        let has_others = Feature::PostLists.is_in(self.level) && all != hash_contents(&[transfer]);
        has_others.then_some(all)
    }

    /// Checks a `POST`, and returns the reservation that `transfer` spends.
    pub(crate) fn check_post(&self, transfer: &Transfer) -> Result<NumberedReservation, NoVote> {
        let reservation = self.find_reservation(self.keyed.contents)?;
        check_form(transfer)?;
        if !reservation.covers(transfer) {
            let is_above = reservation.covers(&Transfer { amount: reservation.transfer.amount, ..*transfer });
            if is_above && Feature::AboveHold.is_in(self.level) {
                return Err(Reason::InvalidAmount.into());
            }
            return Err(KeyAnswer::Taken.into());
        }
        Ok(self.check_may_end(reservation)?)
    }

    /// Checks a `VOID`, and returns the reservation that it releases.
    pub(crate) fn check_void(&self) -> Result<NumberedReservation, KeyAnswer> {
        self.check_may_end(self.find_reservation(RELEASED)?)
    }

    /// Returns the open reservation under the key, or the response if there is none. `contents` is
    /// the value that the attempt would store in the key's entry, by which a retry is recognised.
    fn find_reservation(&self, contents: u128) -> Result<NumberedReservation, KeyAnswer> {
        self.reservation.ok_or(match self.entry {
            Some(known) if !known.is_done => KeyAnswer::Pending,
            Some(known) if known.contents == contents => KeyAnswer::Done,
            Some(known) if known.contents == RELEASED || self.is_cancelled() => KeyAnswer::Gone,
            Some(_) if self.earlier_refusal().is_some() => KeyAnswer::Gone,
            Some(_) => KeyAnswer::Taken,
            // Another attempt may have used the reservation so long ago that the key is forgotten.
            None if self.is_late() && Feature::Growth.is_in(self.level) => KeyAnswer::Late,
            None => KeyAnswer::Gone,
        })
    }

    fn check_may_end(&self, reservation: NumberedReservation) -> Result<NumberedReservation, KeyAnswer> {
        if self.is_late() {
            // The attempt was meant for an earlier reservation, whose key is forgotten.
            return Err(KeyAnswer::Late);
        }
        if reservation.is_posting { Err(KeyAnswer::Pending) } else { Ok(reservation) }
    }

    fn is_cancelled(&self) -> bool {
        Feature::CancelledKeys.is_in(self.level)
            && self.entry.is_some_and(|known| known.contents == CANCELLED)
    }

    /// Whether the attempt's time limit has passed.
    fn is_late(&self) -> bool {
        self.keyed.until <= self.now
    }
}

impl NumberedAccounts {
    /// Looks up the state for an attempt's key. `key` is the hash of that key.
    pub(in crate::bank) fn attempt<'a>(&self, keyed: AttemptKey<'a>, key: u128) -> AttemptContext<'a> {
        let entry = self.keys.get(key).copied();
        let reservation = self.reservations.get(key).copied();
        let is_held = reservation.is_some() && matches!(keyed.intent, Intent::Hold(_));
        let held_contents = is_held.then(|| self.keys.get(ttl_key(key))).flatten().map(|held| held.contents);
        AttemptContext {
            keyed,
            key,
            entry,
            reservation,
            held_contents,
            now: self.keys.clock().now,
            level: self.rules.level,
        }
    }

    /// Applies the change of a key permanently, which may make or end a reservation. Only a `VOID`
    /// changes a balance here.
    pub(in crate::bank) fn commit_key(&mut self, change: KeyChange) {
        match change {
            KeyChange::Pay(entry) | KeyChange::Cancel(entry) => self.finish_key(entry.key, entry.contents),
            KeyChange::Reserve(reservation, contents) => {
                self.reservations.insert(reservation);
                if let Some(contents) = contents {
                    self.finish_key(ttl_key(reservation.key), contents);
                }
            }
            KeyChange::Post(reservation, transfer, contents) => {
                self.remove_reservation(reservation.key);
                self.finish_key(reservation.key, contents.unwrap_or_else(|| hash_contents(&[transfer])));
            }
            KeyChange::Void(reservation) => self.release(reservation.key),
        }
    }

    /// Locks a key against other attempts until [`NumberedAccounts::settle_key`].
    pub(in crate::bank) fn lock_key(&mut self, change: KeyChange) {
        match change {
            KeyChange::Pay(entry) => _ = self.keys.table.insert(entry),
            KeyChange::Post(reservation, _, contents) => {
                self.reservations.insert(NumberedReservation { is_posting: true, ..reservation });
                // The lock has only this shard's transfers, so an in-doubt entry keeps the hash of
                // all of them.
                let key = reservation.key;
                let since = self.keys.clock().now;
                if let Some(contents) = contents {
                    self.keys.table.insert(KeyEntry { key, contents, is_done: false, since });
                }
            }
            KeyChange::Reserve(..) | KeyChange::Void(_) | KeyChange::Cancel(_) => {
                unreachable!("these concern one shard only")
            }
        }
    }

    /// Applies the outcome of the transaction that has locked `key` to the key and its reservation,
    /// if any. `transfer` is the transaction's first transfer.
    pub(in crate::bank) fn settle_key(&mut self, key: u128, transfer: Transfer, commit: bool) {
        let in_doubt = self.keys.get(key).copied().filter(|entry| !entry.is_done);
        if !commit && in_doubt.is_some() {
            self.keys.table.remove(key);
        }
        match (self.reservations.get(key).copied(), commit) {
            (None, true) => {
                self.commit_key(KeyChange::Pay(in_doubt.expect("B3: an in-doubt attempt keeps its key")));
            }
            (None, false) => {}
            (Some(reservation), true) => {
                self.commit_key(KeyChange::Post(reservation, transfer, in_doubt.map(|entry| entry.contents)));
            }
            (Some(reservation), false) if reservation.until <= self.keys.clock().now => self.release(key),
            (Some(reservation), false) => {
                self.reservations.insert(NumberedReservation { is_posting: false, ..reservation });
            }
        }
    }

    /// Records that `key` was used for `contents`. The key's lifetime begins now.
    fn finish_key(&mut self, key: u128, contents: u128) {
        self.keys.table.insert(KeyEntry { key, contents, is_done: true, since: self.keys.clock().now });
    }

    /// Removes the reservation under `key`, and the record of its TTL.
    fn remove_reservation(&mut self, key: u128) -> Option<NumberedReservation> {
        if self.keys.table.get(ttl_key(key)).is_some() {
            self.keys.table.remove(ttl_key(key));
        }
        self.reservations.remove(key)
    }

    /// Ends a reservation, and returns its money to the payer's available balance.
    fn release(&mut self, key: u128) {
        let NumberedReservation { transfer, .. } =
            self.remove_reservation(key).expect("B2: reserved money leaves once");
        let index = self.balances.index(transfer.from).expect("T5: a reservation is of this shard");
        self.balances.change(index, transfer.amount);
        self.finish_key(key, RELEASED);
    }

    /// Advances the expiry clock, and releases up to [`MAX_ENDED`] overdue reservations.
    pub(in crate::bank) fn advance_clock(&mut self, now: ShardTime, forgotten: ShardTime) -> TxnStatus {
        self.keys.tick(now, forgotten);
        for _ in 0..MAX_ENDED {
            let Some(key) = self.reservations.first_overdue(self.keys.clock().now) else { break };
            self.release(key);
        }
        TxnStatus::Done
    }
}
