//! Detects duplicate stamps (L3) and duplicate idempotency keys (L5), in bounded memory.

use std::collections::BTreeSet;

use foldhash::HashSet;

use crate::bank::named::{JournalEvent, hash_key, short_hash};
use crate::base::types::ShardId;
use crate::ledger::{EntryKind, Stamp};

/// The maximum number of unsettled stamps that are kept for one shard. They pile up while a
/// transaction in doubt keeps the settled time from advancing.
const MAX_STAMPS: usize = 1_000_000;
/// The number of keys that fit into a table of 140 MB.
const MAX_KEYS: usize = 7_000_000;

/// Checks the stamps of one shard. No later event may have a stamp up to the settled time, so only
/// the stamps after that time are kept.
#[derive(Default)]
pub(super) struct StampChecker {
    settled: u64,
    unsettled: BTreeSet<Stamp>,
}

impl StampChecker {
    /// Records the stamp of the next event that `shard` wrote. Returns a description if the stamp
    /// is late, is a duplicate, or has the wrong issuer.
    pub(super) fn check(&mut self, shard: ShardId, event: &JournalEvent<'_>) -> Option<String> {
        let has_valid_issuer =
            event.entry.is_none_or(|entry| entry.kind.pays()) || event.stamp.shard() == shard;
        let is_late = event.stamp.nanos() <= self.settled;
        self.settled = self.settled.max(event.shard_settled);
        // Most events are settled at once.
        let is_alone = self.unsettled.is_empty() && event.stamp.nanos() <= self.settled;
        let is_new = is_alone || self.unsettled.insert(event.stamp);
        while let Some(first) = self.unsettled.first()
            && (first.nanos() <= self.settled || self.unsettled.len() > MAX_STAMPS)
        {
            self.unsettled.pop_first();
        }
        let problem = if is_late {
            "this event is out of order: an earlier one says that no more events with such an old stamp \
             will follow"
        } else if !is_new {
            "an earlier event has the same stamp"
        } else if !has_valid_issuer {
            "the stamp was issued by another shard"
        } else {
            return None;
        };
        Some(problem.into())
    }
}

/// The ways in which a key can be used. Each may occur at most once per key.
#[derive(Clone, Copy)]
enum KeyUseKind {
    First,
    /// The end of the key's reservation, whether it is posted, voided or expires.
    End,
    /// The payment that posts the key's reservation.
    Post,
}

/// Checks the uses of idempotency keys for duplicates. If there are too many, it keeps a random
/// sample of the keys, so each audit checks different ones.
pub(super) struct KeyChecker {
    /// Changes the hashes of the keys, and so chooses the sample.
    salt: u128,
    seen: HashSet<u128>,
    capacity: usize,
    /// The number of trailing zero bits that a key's hash needs to be in the sample.
    zeros: u32,
}

impl Default for KeyChecker {
    fn default() -> KeyChecker {
        KeyChecker::with_capacity(MAX_KEYS)
    }
}

impl KeyChecker {
    pub(super) fn with_capacity(capacity: usize) -> KeyChecker {
        KeyChecker { salt: rand::random(), seen: HashSet::default(), capacity, zeros: 0 }
    }

    /// Returns the sampling ratio `n`: one in `n` keys is checked.
    pub(super) fn sampling_ratio(&self) -> u64 {
        1 << self.zeros
    }

    /// Records a use of the key with this hash. Returns whether the key is in the sample and has
    /// had this use before.
    fn record_use(&mut self, key: u128, used: KeyUseKind) -> bool {
        let hash = key ^ self.salt ^ (used as u128) << u64::BITS;
        hash.trailing_zeros() >= self.zeros && !self.seen.insert(hash)
    }

    /// Records the event's use of its key, if it has one. Returns a description if that use has
    /// occurred before, or if the key is indexed under the wrong hash.
    pub(super) fn check(&mut self, event: &JournalEvent<'_>) -> Option<String> {
        let (entry, indexed) = event.entry.zip(event.details.key)?;
        let key = hash_key(entry.account, entry.key);
        let is_repeated = match event.kind() {
            EntryKind::Post => {
                let has_paid = self.record_use(key, KeyUseKind::Post);
                let has_ended = self.record_use(key, KeyUseKind::End);
                // L9: a replayed `POST` may follow the end of its reservation.
                has_paid || has_ended && !entry.is_replayed
            }
            EntryKind::Void | EntryKind::Expire => self.record_use(key, KeyUseKind::End),
            _ => self.record_use(key, KeyUseKind::First) && !entry.blocks_key(),
        };
        while self.seen.len() > self.capacity {
            self.zeros += 1;
            self.seen.retain(|hash| hash.trailing_zeros() >= self.zeros);
        }
        let problem = match is_repeated {
            true => "has taken effect before",
            false if indexed != short_hash(key) => "does not match the hash under which it is indexed",
            false => return None,
        };
        let [account, key] = [entry.account, entry.key].map(String::from_utf8_lossy);
        Some(format!("the key {key:?} of {account} {problem}"))
    }
}
