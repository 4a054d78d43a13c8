//! What pending transfers do (see [`pending`](crate::protocol::bank::pending)).
//!
//! A reservation takes the place of the key's entry. Once it is spent or given up, an ordinary
//! entry follows, so that a late copy of any request finds it.

use super::digest::reservation_share;
use super::sessions::ActiveSession;
use super::{Bank, Effects, TxnRef, check};
use crate::config::rules::GROWTH;
use crate::protocol::bank::Status;
use crate::protocol::bank::command::{Bundle, Keyed, Range};
use crate::protocol::bank::held::Holder;
use crate::protocol::bank::holds::BundleHold;
use crate::protocol::bank::keys::{KeyAnswer, KeyEntry, ShardTime, hash_contents, hash_key};
use crate::protocol::bank::pending::{Intent, Reservation, Reservations};
use crate::protocol::bank::session::Register;
use crate::types::{Reason, Transfer};

/// The contents of a key whose reservation was given up.
const RELEASED: u128 = 0;
/// The most reservations that end in one step. The leader goes on at once.
const MOST_ENDED: usize = 4096;

/// Why an attempt changes nothing.
enum Refusal {
    Key(KeyAnswer),
    Reason(Reason),
}

impl From<KeyAnswer> for Refusal {
    fn from(answer: KeyAnswer) -> Refusal {
        Refusal::Key(answer)
    }
}

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Refusal {
        Refusal::Reason(reason)
    }
}

impl Bank {
    pub fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// Carries out an attempt that reserves money, spends it, or gives it back.
    pub(super) fn pending(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        bundle: &Bundle<'_>,
        attempt: &Keyed<'_>,
        transfer: Transfer,
        effects: &mut Effects,
    ) -> Status {
        let key = hash_key(attempt.account, attempt.text);
        let result = match attempt.intent {
            Intent::Pay => unreachable!("`Bank::bundle` carries these out"),
            Intent::Hold { ms } => self.reserve(session, attempt, transfer, ms),
            Intent::Void => self.give_up(attempt, key),
            Intent::Post => match self.post(bundle, attempt, key, transfer) {
                Ok(()) => return self.vote_to_post(session, txn, bundle, key, transfer, effects),
                Err(refusal) => Err(refusal),
            },
        };
        let answer = match result {
            Ok(()) => KeyAnswer::Done,
            Err(Refusal::Key(answer)) => answer,
            Err(Refusal::Reason(reason)) => return self.abort(session, txn, reason, effects),
        };
        self.answer_by_key(session, txn, answer)
    }

    fn reserve(
        &mut self,
        session: &ActiveSession,
        attempt: &Keyed<'_>,
        transfer: Transfer,
        until: ShardTime,
    ) -> Result<(), Refusal> {
        let key = hash_key(attempt.account, attempt.text);
        if let Some(known) = self.reservations.get(key) {
            let is_same = known.transfer == transfer;
            return Err(Refusal::Key(if is_same { KeyAnswer::Done } else { KeyAnswer::Taken }));
        }
        // The money under a spent key cannot be reserved again, not even the same amount.
        self.judge_key(attempt).map_err(|answer| match answer {
            KeyAnswer::Done => KeyAnswer::Taken,
            other => other,
        })?;
        if until <= self.keys.clock().now {
            return Err(Refusal::Key(KeyAnswer::Late));
        }
        check(&transfer)?;
        let index = self.index(transfer.from).ok_or(Reason::UnknownAccount)?;
        let account = self.accounts.get(index);
        if self.is_locked(account) {
            return Err(Refusal::Reason(Reason::LockContention));
        }
        let amount = transfer.amount.unsigned_abs();
        let Some(left) = account.available().checked_sub(amount) else {
            return Err(Refusal::Reason(self.shortage(session, index, amount)));
        };
        self.set_balance(index, left);
        self.set_reservation(Reservation { key, transfer, until, is_posting: false });
        Ok(())
    }

    fn give_up(&mut self, attempt: &Keyed<'_>, key: u128) -> Result<(), Refusal> {
        match self.reservations.get(key) {
            Some(_) if self.is_late(attempt) => Err(Refusal::Key(KeyAnswer::Late)),
            Some(reservation) if reservation.is_posting => Err(Refusal::Key(KeyAnswer::Pending)),
            Some(_) => {
                self.release(key);
                Ok(())
            }
            None => Err(Refusal::Key(self.answer_without(attempt, key, RELEASED))),
        }
    }

    /// The answer to an attempt that needs a reservation and finds none.
    fn answer_without(&self, attempt: &Keyed<'_>, key: u128, contents: u128) -> KeyAnswer {
        match self.keys.get(key) {
            Some(known) if !known.is_done => KeyAnswer::Pending,
            Some(known) if known.contents == contents => KeyAnswer::Done,
            Some(known) if known.contents == RELEASED => KeyAnswer::Gone,
            Some(_) => KeyAnswer::Taken,
            // Another attempt may have used the reservation so long ago that the key is forgotten.
            None if self.is_late(attempt) && self.rules.level >= GROWTH => KeyAnswer::Late,
            None => KeyAnswer::Gone,
        }
    }

    /// Whether this transfer may spend the reservation now.
    fn post(
        &self,
        bundle: &Bundle<'_>,
        attempt: &Keyed<'_>,
        key: u128,
        transfer: Transfer,
    ) -> Result<(), Refusal> {
        let Some(known) = self.reservations.get(key) else {
            return Err(Refusal::Key(self.answer_without(attempt, key, attempt.contents)));
        };
        check(&transfer)?;
        let is_for = (known.transfer.from, known.transfer.to) == (transfer.from, transfer.to);
        if !is_for || transfer.amount > known.transfer.amount {
            return Err(Refusal::Key(KeyAnswer::Taken));
        }
        if self.is_late(attempt) {
            // It was meant for an earlier reservation, whose key is forgotten.
            return Err(Refusal::Key(KeyAnswer::Late));
        }
        if known.is_posting {
            return Err(Refusal::Key(KeyAnswer::Pending));
        }
        if !self.takes_part(transfer.to, |shard| bundle.includes(shard)) {
            return Err(Refusal::Reason(Reason::UnknownAccount));
        }
        let own = [transfer.from, transfer.to].into_iter().filter_map(|account| self.index(account));
        let locked = own.map(|index| self.accounts.get(index)).any(|account| self.is_locked(account));
        if locked { Err(Refusal::Reason(Reason::LockContention)) } else { Ok(()) }
    }

    /// Spends a reservation, or votes YES if the receiver is in another shard.
    fn vote_to_post(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        bundle: &Bundle<'_>,
        key: u128,
        transfer: Transfer,
        effects: &mut Effects,
    ) -> Status {
        let participants = bundle.participants().collect();
        let hold = BundleHold { transfers: vec![transfer], participants, name: None, key: Some(key) };
        if bundle.is_local() {
            for (index, change) in self.hold_changes(&hold) {
                self.set_balance(index, self.accounts.get(index).available() + change.amount);
            }
            self.settle_post(key, &hold, true);
            self.record(session, txn, Register::Committed);
            effects.block_commits.add_local(txn.index);
            return Status::Committed;
        }
        for (index, change) in self.hold_changes(&hold) {
            self.hold_change(index, change, Holder::Bundle);
        }
        let reservation = *self.reservations.get(key).expect("`Bank::post` has seen it");
        self.set_reservation(Reservation { is_posting: true, ..reservation });
        self.record(session, txn, Register::Yes);
        self.add_bundle_hold(txn.id, hold);
        Range::extend(&mut effects.prepared, txn.id);
        Status::Yes
    }

    /// Ends the transaction that spends a reservation.
    pub(super) fn settle_post(&mut self, key: u128, hold: &BundleHold, commit: bool) {
        let now = self.keys.clock().now;
        if commit {
            self.remove_reservation(key);
            let contents = hash_contents(&hold.transfers);
            return self.set_key(KeyEntry { key, contents, is_done: true, since: now });
        }
        let reservation = *self.reservations.get(key).expect("T5: a hold keeps its reservation");
        self.set_reservation(Reservation { is_posting: false, ..reservation });
        if reservation.until <= now {
            self.release(key);
        }
    }

    /// Gives the money of a reservation back.
    fn release(&mut self, key: u128) {
        let reservation = self.remove_reservation(key);
        let index = self.index(reservation.transfer.from).expect("T5: a reservation is of this shard");
        self.set_balance(index, self.accounts.get(index).available() + reservation.amount());
        let since = self.keys.clock().now;
        self.set_key(KeyEntry { key, contents: RELEASED, is_done: true, since });
    }

    /// Gives money back whose time is over.
    pub(super) fn end_reservations(&mut self, now: ShardTime) {
        for _ in 0..MOST_ENDED {
            let Some(key) = self.reservations.ended(now) else { return };
            self.release(key);
        }
    }

    fn set_reservation(&mut self, reservation: Reservation) {
        self.add_share(reservation_share(&reservation));
        if let Some(before) = self.reservations.insert(reservation) {
            self.remove_share(reservation_share(&before));
        }
    }

    fn remove_reservation(&mut self, key: u128) -> Reservation {
        let reservation = self.reservations.remove(key).expect("B2: reserved money leaves once");
        self.remove_share(reservation_share(&reservation));
        reservation
    }
}
