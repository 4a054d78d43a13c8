//! The *request key*: the key that a client chooses for a request whose first key is not its choice
//! (L10). The first key of a `POST` or `VOID` is that of its reservation, the key of a reversal is
//! derived, a `CANCEL` has the key that it cancels, and an `OPEN` has none.
//!
//! The first key makes sure that the request takes effect once. The request key adds two records:
//!
//! * Its *usage* says that some request has taken effect under it, so that it cannot be cancelled,
//!   and no other request can use it (L16). Below level 10, several requests could share it.
//! * For a payment, the *claimant* says under which request key the first key was used, so that a
//!   second payment does not pass for a retry.

use super::Ledger;
use super::keys::{KeyPurpose, KeyUseRecord, ends_reservation, hash_key, reservation_end_hash, short_hash};
use super::plan::PlanRefusal;
use crate::bank::command::{KeyFinding, LedgerEntry};
use crate::bank::levels::Feature;
use crate::base::config::Rules;
use crate::ledger::{Cause, Decline, Kind, Stamp};

/// Returns the hash of the usage of the key with the hash `key`. It differs in the half that the
/// journal's index uses, so a search for a key never has to pass its usages.
pub(super) fn usage_hash(key: u128) -> u128 {
    key ^ 1 << u64::BITS
}

/// Returns the hash under which the journal's index lists the events with this request key.
pub(crate) fn usage_index_hash(account: &[u8], request_key: &[u8]) -> u64 {
    short_hash(usage_hash(hash_key(account, request_key)))
}

/// Like [`usage_index_hash`], from the [`index_hash`](super::index_hash) of the same key.
#[inline]
pub(crate) fn usage_of_index_hash(hash: u64) -> u64 {
    short_hash(usage_hash(u128::from(hash) << u64::BITS))
}

/// Returns the hash of the claimant of a payment whose first key has the hash `key`.
fn claimant_hash(kind: Kind, key: u128) -> u128 {
    (if ends_reservation(kind) { reservation_end_hash(key) } else { key }) ^ 2
}

/// How the request key of a payment compares with that of an earlier, equal payment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Claimant {
    /// The keys are equal, or the later request has none or is no payment.
    Same,
    Other,
    /// Only the later request has a request key.
    Missing,
}

impl Claimant {
    pub(super) fn of(request: &LedgerEntry<'_>, earlier: &LedgerEntry<'_>) -> Claimant {
        match (request.request_key, earlier.request_key) {
            _ if !request.kind.pays() => Claimant::Same,
            ([], _) => Claimant::Same,
            (_, []) => Claimant::Missing,
            (own, other) if own == other => Claimant::Same,
            _ => Claimant::Other,
        }
    }
}

/// The earlier uses of a request key, as either key of another request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestKeyState {
    Unused,
    Cancelled,
    /// This very request was finally refused (L15).
    Refused(Decline),
    Taken,
    /// A transaction in doubt has the key.
    InDoubt,
    /// The leader's search may have missed a use (J3).
    Uncertain,
}

impl LedgerEntry<'_> {
    /// Whether no other request may have had this request's key as its request key (L16). The end
    /// of a reservation takes no new key, and a copy must accept the keys that its original shared.
    #[inline]
    pub(crate) fn needs_unused_key(&self, rules: Rules) -> bool {
        self.cancels_key()
            || rules.has(Feature::OneOutcome) && !self.is_replayed && !ends_reservation(self.kind)
    }

    /// Whether the request asks to cancel its key, and is not a recovery's block.
    pub(crate) fn cancels_key(&self) -> bool {
        self.kind == Kind::Cancel && !self.blocks_key()
    }

    fn request_key_hash(&self) -> Option<u128> {
        (!self.request_key.is_empty()).then(|| hash_key(self.account, self.request_key))
    }
}

impl Ledger {
    /// Returns the state of the request key of `entry`, whose owner is in this shard. `is_certain`
    /// says whether `finding` covers all uses that the state has forgotten.
    pub(super) fn request_key_state(
        &self,
        entry: &LedgerEntry<'_>,
        finding: &KeyFinding,
        is_certain: bool,
    ) -> RequestKeyState {
        let key = hash_key(entry.account, entry.request_key);
        match self.keys.get(key) {
            Some(recent) if recent.is_cancellation() => RequestKeyState::Cancelled,
            Some(recent) => recent.refusal_of(entry).map_or(RequestKeyState::Taken, RequestKeyState::Refused),
            None if !is_certain => RequestKeyState::Uncertain,
            None if finding.has_cancelled_request_key() => RequestKeyState::Cancelled,
            None if let Some(decline) = finding.refusal() => RequestKeyState::Refused(decline),
            None if finding.has_taken_request_key() || self.keys.get(usage_hash(key)).is_some() => {
                RequestKeyState::Taken
            }
            None if self.claims.keys.contains(&key) || self.claims.request_keys.contains_key(&key) => {
                RequestKeyState::InDoubt
            }
            None => RequestKeyState::Unused,
        }
    }

    /// Checks that no recent request has, or may yet have, taken effect with `key` as its request
    /// key. An older one is in the leader's finding.
    #[inline]
    pub(super) fn check_unused(&self, key: u128) -> Result<(), PlanRefusal> {
        if self.keys.get(usage_hash(key)).is_some() {
            Err(Cause::KeyReused.into())
        } else if self.claims.request_keys.contains_key(&key) {
            Err(PlanRefusal::Pending)
        } else {
            Ok(())
        }
    }

    /// Compares `entry` with the recent use of its first key, whose hash is `key`.
    pub(super) fn recent_claimant(&self, entry: &LedgerEntry<'_>, key: u128) -> Claimant {
        let Some(own) = entry.request_key_hash().filter(|_| entry.kind.pays()) else { return Claimant::Same };
        match self.keys.get(claimant_hash(entry.kind, key)) {
            Some(first) if first.has_contents(own) => Claimant::Same,
            Some(_) => Claimant::Other,
            None => Claimant::Missing,
        }
    }

    /// Records the request key, if any, of the next event. Its owner must be in this shard.
    #[inline]
    pub(super) fn record_request_key(&mut self, entry: &LedgerEntry<'_>, stamp: Stamp) {
        let Some(own) = entry.request_key_hash() else { return };
        let event = self.head.position;
        self.keys.push(KeyUseRecord::new(usage_hash(own), 0, KeyPurpose::Other, stamp, event));
        if entry.kind.pays() {
            let hash = claimant_hash(entry.kind, hash_key(entry.account, entry.key));
            self.keys.push(KeyUseRecord::new(hash, own, KeyPurpose::Other, stamp, event));
        }
    }

    /// Keeps the request key, if any, of a transaction in doubt from being cancelled.
    #[inline]
    pub(super) fn lock_request_key(&mut self, entry: &LedgerEntry<'_>) {
        if let Some(own) = entry.request_key_hash() {
            *self.claims.request_keys.entry(own).or_default() += 1;
        }
    }

    #[inline]
    pub(super) fn unlock_request_key(&mut self, entry: &LedgerEntry<'_>) {
        let Some(own) = entry.request_key_hash() else { return };
        let locks = self.claims.request_keys.get_mut(&own).expect("T5: a lock ends once");
        *locks -= 1;
        if *locks == 0 {
            self.claims.request_keys.remove(&own);
        }
    }
}
