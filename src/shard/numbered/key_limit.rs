//! Keeps the number of keys that a shard remembers within its limit.
//!
//! The limit is a setting of each server, so `apply` does not know it. Coordinators hear that a
//! shard is full only when they ask for its time. The leader therefore takes the right to a new key
//! from each attempt that finds no room. Such an attempt still learns what became of earlier ones
//! with its key, and the other blocks of its request take effect as usual.

use crate::bank::Bank;
use crate::bank::command::{self, Command, Keyed, ONLY_KNOWN};
use crate::base::types::Value;

/// The number of keys that count towards the limit, those of reservations included.
pub(crate) fn keys_in_use(bank: &Bank) -> usize {
    bank.keys().table.len() + bank.reservations().table().len()
}

/// Lets at most `room` attempts in these blocks take new keys, and returns their number.
/// `wanted`
/// is the number of attempts that ask for one.
pub(crate) fn admit_keys(blocks: &mut Value, wanted: usize, room: usize) -> usize {
    if wanted <= room {
        return wanted;
    }
    let mut limited = Vec::with_capacity(blocks.len());
    let mut seen = 0;
    for (block, bytes) in command::blocks(&blocks.0).flatten().zip(command::encoded_blocks(&blocks.0)) {
        let attempt = block.attempt().filter(Keyed::may_take_key);
        seen += usize::from(attempt.is_some());
        match (block, attempt) {
            (Command::Transaction { id, transaction, name }, Some(attempt)) if seen > room => {
                let participants: Vec<_> = transaction.participants().collect();
                let transfers: Vec<_> = transaction.transfers().collect();
                let key = Some(Keyed { until: ONLY_KNOWN, ..attempt });
                command::put_transaction(&mut limited, id, &participants, &transfers, name, key);
            }
            _ => limited.extend_from_slice(bytes),
        }
    }
    *blocks = Value(limited.into());
    room
}
