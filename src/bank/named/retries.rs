//! Tells a retry from a request that has the same key, accounts and amounts, but another memo,
//! reference, date, metadata or TTL (L16).
//!
//! The state has none of these fields. The leader therefore reads the original in its journal, and
//! writes the result of the comparison into the block. A shard that lacks this result, because the
//! original was applied after the leader's search, lets the coordinator try again.

use super::keys::{ends_reservation, hash_key, reservation_end_hash};
use super::plan::PlanRefusal;
use super::{JournalEvent, Ledger};
use crate::bank::command::{KeyFinding, LedgerEntry};
use crate::bank::levels::Feature;
use crate::base::config::Rules;
use crate::ledger::{Difference, Field, Kind, Stamp};

/// The place in the journal of the request that another one seems to retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Original {
    /// The position of its event.
    At(u64),
    /// The stamp of an opening.
    Opening(Stamp),
}

impl LedgerEntry<'_> {
    /// Whether the request is a retry only if its fields agree with the original's. An import does
    /// not know the TTL that a client gave, so a replay is exempt (L9).
    #[inline]
    pub(crate) fn needs_comparison(&self, rules: Rules) -> bool {
        let gives_field = !self.memo.is_empty()
            || !self.reference.is_empty()
            || self.date.is_some()
            || self.has_section() && self.kind != Kind::Metadata && !self.metadata().is_empty()
            || matches!(self.kind, Kind::Hold { .. });
        gives_field && !self.is_replayed && rules.has(Feature::OneOutcome)
    }
}

/// Returns the first field that `request` gives, and that has another value in `original`.
pub(super) fn differing_field(request: &LedgerEntry<'_>, original: &JournalEvent<'_>) -> Option<Field> {
    let first = original.entry.filter(|first| is_comparable(request, first, original))?;
    let differs = |given: &[u8], stored: &[u8]| !given.is_empty() && given != stored;
    Field::ALL.into_iter().find(|field| match field {
        // A copy has stored the time that was left of a reservation.
        Field::Ttl => {
            matches!(first.kind, Kind::Hold { .. }) && !first.is_replayed && request.kind != first.kind
        }
        Field::Date => request.date.is_some() && request.date != first.date,
        Field::Memo => differs(request.memo, first.memo),
        Field::Metadata => differs(request.metadata().0, first.metadata().0),
        Field::Reference => differs(request.reference, first.reference),
    })
}

/// Whether `first`, the entry of `event`, is an earlier attempt of `request`. Otherwise the request
/// only finds its work done, or a recovery has lost the fields of the original.
fn is_comparable(request: &LedgerEntry<'_>, first: &LedgerEntry<'_>, event: &JournalEvent<'_>) -> bool {
    let has_same_key = request.request_key == first.request_key;
    match request.kind {
        kind if kind.name() != first.kind.name() => false,
        Kind::Open(_) => !event.details.is_stand_in,
        // A refusal would tell this client that its payment has taken effect.
        Kind::Cancel => has_same_key && !request.request_key.is_empty(),
        // An import replays an expiry as a `VOID`.
        Kind::Void => has_same_key && !(first.is_replayed && first.request_key.is_empty()),
        _ => true,
    }
}

impl Ledger {
    /// Returns the place of the request that `entry` may retry, if the state remembers one.
    pub(crate) fn recent_original(&self, entry: &LedgerEntry<'_>) -> Option<Original> {
        if let Kind::Open(_) = entry.kind {
            let position = self.accounts.find(entry.account)?;
            return Some(Original::Opening(self.info(position).opened));
        }

        let key = hash_key(entry.account, entry.key);
        let used =
            self.keys.get(if ends_reservation(entry.kind) { reservation_end_hash(key) } else { key })?;
        Some(Original::At(used.event))
    }
}

/// Returns the answer to a request that has the key and the contents of the one at `original`.
#[cold]
pub(super) fn answer_retry(
    entry: &LedgerEntry<'_>,
    original: Stamp,
    finding: &KeyFinding,
    rules: Rules,
) -> PlanRefusal {
    match finding.differing_field() {
        _ if !entry.needs_comparison(rules) => PlanRefusal::Duplicate(original),
        _ if !finding.is_compared() => PlanRefusal::Pending,
        Some(field) => PlanRefusal::Differs(Difference { field, original }),
        None => PlanRefusal::Duplicate(original),
    }
}
