//! Refuses the reservations that a leap of the wall time could cut short (L4).
//!
//! If the clocks that a leader hears of disagree, and the others are missing, its wall time may be
//! too early. A reservation that began at that time would end early when a missing server returns.
//! That is harmless if the doubt is a small share of the reservation's time.
//!
//! The log has no refusal of its own for the other reservations. The leader marks them as if the
//! search for their keys had failed, so every server votes NO unless the request is a retry. Its
//! response then tells the coordinator not to try again.

use std::time::Duration;

use crate::bank::command::{self, Command, KeyFinding};
use crate::bank::{BlockResult, KeyAnswer, TxnStatus};
use crate::base::types::Value;
use crate::ledger::Kind;
use crate::shard::proposing::requests::{KeySearch, QueuedRequest};

/// A reservation must be this many times as long as the doubt.
const TTL_PER_DOUBT: u32 = 10;

/// The shortest reservation that a leader begins while its wall time may be `doubt` too early.
pub(super) fn shortest_ttl(doubt: Duration) -> Duration {
    doubt * TTL_PER_DOUBT
}

/// Marks each `HOLD` in `queued` whose TTL is below `shortest`, unless its key was found.
pub(super) fn mark(queued: &mut QueuedRequest, shortest: Duration) {
    let blocks = command::blocks(&queued.blocks.0).filter_map(|block| match block {
        Ok(Command::Ledger(block)) => Some(block),
        _ => None,
    });
    for (index, entry) in blocks.flat_map(|block| block.entries()).enumerate() {
        if !matches!(entry.kind, Kind::Hold { seconds } if Duration::from_secs(seconds) < shortest) {
            continue;
        }

        let KeySearch { indexed_to, findings, .. } = queued.search.get_or_insert_default();
        indexed_to.get_or_insert(0);
        match findings.binary_search_by_key(&index, |(other, _)| *other) {
            Ok(place) if findings[place].1 != KeyFinding::nothing() => {}
            Ok(place) => findings[place].1 = KeyFinding::time_in_doubt(),
            Err(place) => findings.insert(place, (index, KeyFinding::time_in_doubt())),
        }
    }
}

/// Replaces the NO for each marked `HOLD` in the `results` of a slot with [`KeyAnswer::Late`].
pub(super) fn explain(value: &Value, results: &mut [BlockResult]) {
    let pending = TxnStatus::Keyed(KeyAnswer::Pending);
    if !results.iter().any(|result| result.has(pending)) {
        return;
    }

    for (block, result) in command::blocks(&value.0).flatten().zip(results) {
        if let Command::Ledger(block) = block {
            let is_marked = |i: usize| block.findings.get(i) == Some(&KeyFinding::time_in_doubt());
            result.replace_noted(pending, TxnStatus::Keyed(KeyAnswer::Late), is_marked);
        }
    }
}
