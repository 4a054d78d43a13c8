//! What keys do to transactions (see [`keys`](crate::protocol::bank::keys)).
//!
//! Every attempt with a key is a transaction of its own, with its own id. The first one that gets a
//! YES takes the key. Others get a NO until it ends, and after a commit for as long as the key is
//! remembered. An abort frees the key.

use super::digest::{clock_share, key_share};
use super::sessions::ActiveSession;
use super::{Bank, TxnRef};
use crate::config::rules::DECIDED_KEYS;
use crate::protocol::bank::Status;
use crate::protocol::bank::command::Keyed;
use crate::protocol::bank::keys::{Clock, KeyAnswer, KeyEntry, Keys, ShardTime, hash_key};
use crate::protocol::bank::session::Register;

impl Bank {
    /// The keys that this shard remembers.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Whether an attempt has to wait for an undecided transaction with its key, whatever it asks
    /// for. Its client may know the outcome of that transaction already (T3).
    pub(super) fn awaits_key(&self, attempt: &Keyed<'_>) -> bool {
        if self.rules.level < DECIDED_KEYS || self.holds.is_empty() {
            return false;
        }
        let key = hash_key(attempt.account, attempt.text);
        self.keys.get(key).is_some_and(|known| !known.is_done)
            || self.reservations.get(key).is_some_and(|reservation| reservation.is_posting)
    }

    /// Votes NO on a transaction, and remembers what its key says.
    pub(super) fn answer_by_key(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        answer: KeyAnswer,
    ) -> Status {
        self.record(session, txn, Register::Keyed(answer));
        Status::Keyed(answer)
    }

    /// The entry for an attempt that may take its key, or the answer to any other one.
    pub(super) fn judge_key(&self, attempt: &Keyed<'_>) -> Result<KeyEntry, KeyAnswer> {
        let Clock { now, .. } = self.keys.clock();
        let key = hash_key(attempt.account, attempt.text);
        if self.reservations.get(key).is_some() {
            return Err(KeyAnswer::Taken);
        }
        match self.keys.get(key) {
            Some(known) if known.contents != attempt.contents => Err(KeyAnswer::Taken),
            Some(known) if known.is_done => Err(KeyAnswer::Done),
            Some(_) => Err(KeyAnswer::Pending),
            // An earlier attempt may have committed, and its key may be forgotten.
            None if self.is_late(attempt) => Err(KeyAnswer::Late),
            None => Ok(KeyEntry { key, contents: attempt.contents, is_done: false, since: now }),
        }
    }

    /// Whether the client of an attempt gave up long ago.
    pub(super) fn is_late(&self, attempt: &Keyed<'_>) -> bool {
        attempt.until <= self.keys.clock().now
    }

    pub(super) fn set_key(&mut self, entry: KeyEntry) {
        self.add_share(key_share(&entry));
        if let Some(before) = self.keys.table.insert(entry) {
            self.remove_share(key_share(&before));
        }
    }

    /// Ends an attempt that has taken its key.
    pub(super) fn settle_key(&mut self, key: u128, commit: bool) {
        let before = self.keys.table.remove(key).expect("B3: an undecided attempt keeps its key");
        self.remove_share(key_share(&before));
        if commit {
            self.set_key(KeyEntry { is_done: true, since: self.keys.clock().now, ..before });
        }
    }

    pub(super) fn advance_clock(&mut self, now: ShardTime, forgotten: ShardTime) -> Status {
        let mut digest = self.digest.wrapping_sub(clock_share(&self.keys.clock()));
        self.keys.tick(now, forgotten, |entry| digest = digest.wrapping_sub(key_share(entry)));
        self.digest = digest.wrapping_add(clock_share(&self.keys.clock()));
        self.end_reservations(self.keys.clock().now);
        Status::Done
    }
}
