//! Keeps the number of idempotency keys that a shard remembers within its limit.
//!
//! The limit is a setting of each server, so `apply` does not know it. Coordinators find out that a
//! shard is full only when they query its time. The leader therefore rewrites each attempt for
//! which there is no capacity, so that the attempt cannot add a new key. Such an attempt still
//! receives the result of earlier attempts with its key, and the other blocks of its request take
//! effect as usual.

use crate::bank::Bank;
use crate::bank::command::{self, AttemptKey, Command, LOOKUP_ONLY};
use crate::base::types::Value;

/// The number of keys that count towards the limit, including the keys of reservations.
pub(crate) fn keys_in_use(bank: &Bank) -> usize {
    bank.keys().table.len() + bank.reservations().table().len()
}

/// Lets at most `capacity` attempts in `blocks` add new keys, and returns the number of attempts
/// that may do so. `wanted` is the number of attempts that request a new key.
pub(crate) fn admit_keys(blocks: &mut Value, wanted: usize, capacity: usize) -> usize {
    if wanted <= capacity {
        return wanted;
    }
    let mut limited = Vec::with_capacity(blocks.len());
    let mut seen = 0;
    for (block, bytes) in command::blocks(&blocks.0).flatten().zip(command::encoded_blocks(&blocks.0)) {
        let attempt = block.attempt().filter(AttemptKey::may_take_key);
        if attempt.is_some() {
            seen += 1;
        }
        match (block, attempt) {
            (Command::Transaction { id, transaction, fingerprint }, Some(attempt)) if seen > capacity => {
                let participants: Vec<_> = transaction.participants().collect();
                let transfers: Vec<_> = transaction.transfers().collect();
                let key = Some(AttemptKey { until: LOOKUP_ONLY, ..attempt });
                command::put_transaction(&mut limited, id, &participants, &transfers, fingerprint, key);
            }
            _ => limited.extend_from_slice(bytes),
        }
    }
    *blocks = Value(limited.into());
    capacity
}
