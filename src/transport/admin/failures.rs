//! Counts the transactions that did not commit, as their clients saw them.
//!
//! The logs cannot provide these counts. A transaction without a quorum reaches no log, and one
//! that a coordinator retries appears there several times. Each coordinator therefore counts its
//! own answers. A gateway keeps the counts in its server, and `bank run` sends them to a server.

use serde::{Deserialize, Serialize};

use crate::base::types::Reason;
use crate::calls::results;
use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::ledger::Cause;

/// The reasons for which a transaction aborts, besides those of [`Reason`].
const OTHER_REASONS: [&str; 11] = [
    "not-reserved",
    "keys-full",
    "older-rules",
    "session-closed",
    "session-full",
    "cancelled",
    "exists",
    "closed",
    "frozen",
    "not-empty",
    "overflow",
];

/// The number of counters on the wire. A further reason needs a new version of the wire format.
const REASONS: usize = 20;
const _: () = assert!(REASONS == Reason::ALL.len() + OTHER_REASONS.len());

/// Numbers of transactions that aborted, or whose first answer was *unknown*.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failures {
    /// In the order of [`Reason::ALL`] and [`OTHER_REASONS`].
    aborted: [u64; REASONS],
    pub unknown: u64,
}

impl Failures {
    /// Counts `outcome`, the first answer to `op`, if `op` is a transaction and did not commit.
    #[inline]
    pub fn count(&mut self, op: &Op, outcome: &Outcome) {
        // These outcomes are `BUSY`, and have no counter of their own.
        let is_busy = matches!(outcome, Outcome::Write(WriteOutcome::Skipped | WriteOutcome::TimeInDoubt));
        if is_busy || !op.is_transaction() {
            return;
        }
        let Err(failure) = results::of_write(op, outcome, None) else { return };
        let counter = match failure.refusal_name() {
            Some(reason) => &mut self.aborted[index_of(reason)],
            None => &mut self.unknown,
        };
        *counter = counter.saturating_add(1);
    }

    /// Adds the counts of `other`, which may come from another program.
    pub fn add(&mut self, other: &Failures) {
        let mine = self.aborted.iter_mut().chain([&mut self.unknown]);
        let theirs = other.aborted.into_iter().chain([other.unknown]);
        for (mine, theirs) in mine.zip(theirs) {
            *mine = mine.saturating_add(theirs);
        }
    }

    /// Returns the counts that were added after `earlier`, or `None` if a counter has decreased.
    pub(crate) fn since(mut self, earlier: &Failures) -> Option<Failures> {
        for (now, then) in self.aborted.iter_mut().zip(earlier.aborted) {
            *now = now.checked_sub(then)?;
        }
        self.unknown = self.unknown.checked_sub(earlier.unknown)?;
        Some(self)
    }

    /// Returns each reason that occurred, with its number of transactions.
    pub(crate) fn aborted(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        reasons().zip(self.aborted).filter(|(_, count)| *count > 0)
    }
}

/// The names of all counters, in their order.
fn reasons() -> impl Iterator<Item = &'static str> {
    Reason::ALL.into_iter().map(Reason::name).chain(OTHER_REASONS)
}

fn index_of(reason: &str) -> usize {
    // The wire has no counter for this reason, so it shares that of the other full account.
    let reason = if reason == Cause::MetadataFull.name() { Cause::Overflow.name() } else { reason };
    reasons().position(|name| name == reason).expect("every reason has a counter")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::{AccountId, Transfer};
    use crate::coordinator::Detail;

    #[test]
    fn only_transactions_that_do_not_commit_count() {
        let transfer = Op::Transfer(Transfer { from: AccountId(1), to: AccountId(2), amount: 3 });
        let no_quorum = Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum));
        let mut failures = Failures::default();
        failures.count(&Op::Read(AccountId(1), Detail::Balance), &no_quorum);
        failures.count(&transfer, &Outcome::Write(WriteOutcome::Committed));
        assert_eq!(failures, Failures::default());

        for outcome in [
            no_quorum,
            Outcome::Write(WriteOutcome::KeysFull),
            Outcome::Write(WriteOutcome::KeysFull),
            Outcome::Write(WriteOutcome::Unknown),
        ] {
            failures.count(&transfer, &outcome);
        }
        assert_eq!(failures.aborted().collect::<Vec<_>>(), [("no-quorum", 1), ("keys-full", 2)]);
        assert_eq!(failures.unknown, 1);

        let mut later = failures;
        later.add(&failures);
        assert_eq!((later.since(&failures), failures.since(&later)), (Some(failures), None));
    }

    #[test]
    fn every_refusal_of_a_named_account_has_a_counter() {
        use crate::ledger::{Decline, Request};
        let op = Op::ledger(Request::void("k", &"a/EUR".parse().expect("a name")));
        let special = [Decline::ABOVE_HOLD, Decline::POSTED_WITHOUT_KEY];
        for decline in Cause::ALL.map(Decline::from).into_iter().chain(special) {
            let mut failures = Failures::default();
            failures.count(&op, &Outcome::Write(WriteOutcome::Declined(decline)));
            assert_eq!(failures.aborted().count(), 1, "{decline:?}");
        }
    }

    #[test]
    fn a_repetition_and_a_skipped_request_are_no_failures() {
        let op = Op::ledger(crate::ledger::Request::close(&"a/EUR".parse().expect("a name")));
        let mut failures = Failures::default();
        failures.count(&op, &Outcome::Write(WriteOutcome::Repeated(crate::ledger::Stamp::ZERO)));
        failures.count(&op, &Outcome::Write(WriteOutcome::Skipped));
        failures.count(&op, &Outcome::Write(WriteOutcome::TimeInDoubt));
        assert_eq!(failures, Failures::default());
    }
}
