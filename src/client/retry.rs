//! The retry rule: decides what an answer proves, given the earlier attempts of the same operation
//! (T8).
//!
//! An attempt with an unknown outcome may take effect at any later time. After such an attempt, the
//! refusal of a retry proves nothing. A caller that took it for *nothing was done* would pay again
//! under another idempotency key. From then on, only a success or a permanent refusal is
//! conclusive.
//!
//! [`AttemptHistory`] is a pure state machine. Single calls, batches, ordered calls, imports and
//! `bank client` all pass their results through it. These callers decide when and where to send.
//! They may stop early, and then report an unknown outcome if
//! [`AttemptHistory::has_unknown_attempt`] is true.

use crate::base::types::Reason;
use crate::calls::Op;
use crate::calls::failure::Failure;
use crate::calls::results::advice;
use crate::ledger::Cause;

const REFUSED_AFTER_LOSS: &str = "the answer to an attempt was lost, and the next one was refused";

/// The kind of caller, which determines the failures that are retried. It has no influence on what
/// an answer proves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallerKind {
    /// A call of the library with independent operations, which waits for shards that are down.
    Independent,
    /// An ordered call of the library. It also waits for locks. It does not retry a refused
    /// request, because the retry would run out of order (O5).
    Ordered,
    /// `bank client`, which tries one other server if the first cannot reach a shard.
    Command,
}

/// A summary of the attempts that one operation has had so far.
#[derive(Clone, Default, Debug)]
pub(crate) struct AttemptHistory {
    /// Whether an attempt with an unknown outcome may still take effect.
    has_unknown_attempt: bool,
    /// The latest failure that led to a retry.
    last: Option<Box<Failure>>,
}

impl AttemptHistory {
    /// Records the result of an attempt. Returns the final result, or `None` if the operation has
    /// to be retried.
    #[inline]
    pub(crate) fn record<T>(
        &mut self,
        caller: CallerKind,
        op: &Op,
        result: Result<T, Failure>,
    ) -> Option<Result<T, Failure>> {
        match result {
            Ok(success) => Some(Ok(success)),
            Err(failure) => self.record_failure(caller, op, failure).map(Err),
        }
    }

    fn record_failure(&mut self, caller: CallerKind, op: &Op, failure: Failure) -> Option<Failure> {
        let is_unknown = matches!(failure, Failure::Unknown { .. });
        let is_conclusive = !is_unknown && (!self.has_unknown_attempt || is_permanent(op, &failure));
        let retries = self.should_retry(caller, op, &failure, is_conclusive);
        self.has_unknown_attempt |= is_unknown;
        if retries {
            // A shard's reason for refusing a read is more informative than a later
            // `ReadUnanswered`, so keep it.
            if failure != Failure::ReadUnanswered || self.last.is_none() {
                self.last = Some(failure.into());
            }
            return None;
        }
        Some(match failure {
            _ if is_conclusive || is_unknown => failure,
            Failure::Denied(why) => self.unknown(op, Some(why)),
            _ => self.unknown(op, Some(REFUSED_AFTER_LOSS.into())),
        })
    }

    /// Whether `caller` retries `op` after `failure`. `is_conclusive` means that the failure
    /// settles the outcome of all attempts so far.
    fn should_retry(&self, caller: CallerKind, op: &Op, failure: &Failure, is_conclusive: bool) -> bool {
        // Without an id or a key, a retry would be a second transfer.
        if !is_conclusive && !op.is_identified() {
            return false;
        }
        // A denial is final. So is a conclusive failure under an id, because the bank stores the
        // abort under that id.
        if matches!(failure, Failure::Denied(_)) || is_conclusive && op.id().is_some() {
            return false;
        }
        match (caller, failure) {
            (CallerKind::Command, _) => self.last.is_none() && failure.suggests_unreachable_shard(),
            (CallerKind::Ordered, Failure::Declined { .. }) => false,
            _ if !is_conclusive => true,
            (_, Failure::Aborted(reason)) if !op.is_transaction() => *reason != Reason::UnknownAccount,
            (_, Failure::Aborted(Reason::LockContention)) => caller == CallerKind::Ordered,
            (_, Failure::Aborted(_)) => matches!(op, Op::Ledger { .. }),
            (_, Failure::QueryRefused(why)) => why.is_temporary(),
            (_, failure) => {
                matches!(
                    failure,
                    Failure::LookupUnanswered | Failure::ReadUnanswered | Failure::Overloaded(_)
                )
            }
        }
    }

    /// Returns the failure to report for an operation that has timed out. `rejection` is the
    /// reason, if a server rejected the program during the call.
    pub(crate) fn give_up(&self, caller: CallerKind, op: &Op, rejection: Option<String>) -> Failure {
        let last = self.last.as_deref();
        if !op.is_transaction() {
            return rejection.map(Failure::Rejected).or(last.cloned()).unwrap_or(Failure::ReadUnanswered);
        }
        // Only an ordered call records every attempt. Other callers may still have an attempt in
        // flight.
        let is_contended = last == Some(&Failure::Aborted(Reason::LockContention));
        if caller == CallerKind::Ordered && is_contended && !self.has_unknown_attempt {
            return Failure::Aborted(Reason::LockContention);
        }
        self.unknown(op, rejection)
    }

    /// Whether an attempt with an unknown outcome may still take effect.
    pub(crate) fn has_unknown_attempt(&self) -> bool {
        self.has_unknown_attempt
    }

    /// Returns the failure that reports an unknown outcome. `detail` says why the caller stops.
    pub(crate) fn unknown(&self, op: &Op, detail: Option<String>) -> Failure {
        let obstacle = match self.last.as_deref() {
            Some(Failure::Unknown { obstacle, .. }) => *obstacle,
            _ => None,
        };
        Failure::Unknown { advice: advice(op), obstacle, detail }
    }
}

/// Whether `failure` is permanent, so that it also settles the outcome of all earlier attempts of
/// `op`.
fn is_permanent(op: &Op, failure: &Failure) -> bool {
    match failure {
        Failure::Final(_) | Failure::Differs(..) => true,
        // The bank stores the outcome under the id, and a used key stays used.
        Failure::Aborted(reason) => op.id().is_some() || *reason == Reason::IdReused,
        Failure::SessionFull { .. } | Failure::SessionClosed | Failure::SessionForgotten => true,
        Failure::Cancelled | Failure::CancelTooLate | Failure::KeyMismatch | Failure::AboveHold => true,
        Failure::ReversalDiffers(_) | Failure::KeyConflict(..) | Failure::PostedWithoutKey(_) => true,
        Failure::Declined { cause: Cause::Cancelled | Cause::KeyReused | Cause::Exists, .. } => true,
        // Only the account that owns the key is conclusive. A closed account in another shard
        // proves nothing: an earlier attempt may have paid into it after this attempt checked the
        // key.
        Failure::Declined { cause: Cause::Closed, account, .. } => {
            matches!(op, Op::Ledger { request, .. } if request.entry().account == account.as_bytes())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::types::{AccountId, Transfer};
    use crate::calls::results;
    use crate::calls::{Detail, NumberedRequest, Outcome, Unserved, WriteOutcome};
    use crate::ledger::{Account, Amount, Decline, Mention, Request};

    const CALLERS: [CallerKind; 3] = [CallerKind::Independent, CallerKind::Ordered, CallerKind::Command];
    const TRANSFER: Transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 3 };

    fn payment() -> Op {
        let [from, to] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        Op::ledger(Request::transfer("k", &from, &to, Amount(1)))
    }

    fn keyed() -> Op {
        Op::keyed(b"k", NumberedRequest::Transfer(TRANSFER))
    }

    fn post() -> Op {
        Op::keyed(b"k", NumberedRequest::Post([TRANSFER].into()))
    }

    fn declined(cause: Cause, mention: Mention) -> Outcome {
        Outcome::Write(WriteOutcome::Declined(Decline { cause, mention }))
    }

    /// The number of attempts that a caller makes if they have these outcomes, and its failure.
    fn run(caller: CallerKind, op: &Op, outcomes: &[Outcome]) -> (usize, Option<Failure>) {
        let mut attempts = AttemptHistory::default();
        for (made, outcome) in (1..).zip(outcomes) {
            if let Some(result) = attempts.record(caller, op, results::of_any(op, outcome.clone(), None)) {
                return (made, result.err());
            }
        }
        (outcomes.len(), Some(attempts.give_up(caller, op, None)))
    }

    fn is_definite(caller: CallerKind, op: &Op, outcomes: &[Outcome]) -> bool {
        run(caller, op, outcomes).1.is_some_and(|failure| failure.is_definite())
    }

    #[test]
    fn after_an_unknown_attempt_only_a_lasting_refusal_is_definite() {
        let with_id = Op::WithClientId { id: "D1-2:7".parse().expect("an id"), transfer: TRANSFER };
        let insufficient = Outcome::Write(WriteOutcome::Aborted(Reason::InsufficientBalance));
        let cases = [
            (payment(), declined(Cause::Cancelled, Mention::OWNER), true),
            (payment(), declined(Cause::Closed, Mention::sender(0)), true),
            (payment(), declined(Cause::Closed, Mention::receiver(0)), false),
            (payment(), declined(Cause::Insufficient, Mention::sender(0)), false),
            (payment(), Outcome::Write(WriteOutcome::Aborted(Reason::LockContention)), false),
            (payment(), Outcome::Write(WriteOutcome::Unsupported), false),
            (keyed(), Outcome::Write(WriteOutcome::NotReserved), true),
            (keyed(), Outcome::Write(WriteOutcome::Aborted(Reason::IdReused)), true),
            (post(), Outcome::Write(WriteOutcome::Aborted(Reason::IdReused)), true),
            (post(), Outcome::Write(WriteOutcome::Aborted(Reason::InvalidAmount)), true),
            (
                Op::keyed(b"k", NumberedRequest::Cancel(TRANSFER.from)),
                Outcome::Write(WriteOutcome::Aborted(Reason::IdReused)),
                true,
            ),
            (payment(), Outcome::Write(WriteOutcome::Declined(Decline::ABOVE_HOLD)), true),
            (payment(), Outcome::Write(WriteOutcome::Declined(Decline::POSTED_WITHOUT_KEY)), true),
            (keyed(), insufficient.clone(), false),
            (keyed(), Outcome::Write(WriteOutcome::KeysFull), false),
            (with_id.clone(), insufficient, true),
            (with_id, Outcome::Write(WriteOutcome::Unsupported), false),
        ];
        for (op, refusal, is_permanent) in cases {
            for caller in CALLERS {
                assert!(is_definite(caller, &op, std::slice::from_ref(&refusal)), "{caller:?}: {refusal:?}");
                let outcomes = [Outcome::Write(WriteOutcome::Unknown), refusal.clone()];
                assert_eq!(is_definite(caller, &op, &outcomes), is_permanent, "T8: {caller:?}: {refusal:?}");
            }
        }
    }

    #[test]
    fn a_denial_after_an_unknown_attempt_ends_the_call_as_unknown() {
        for caller in CALLERS {
            let op = keyed();
            let mut attempts = AttemptHistory::default();
            assert_eq!(
                attempts.record(
                    caller,
                    &op,
                    results::of_write(&op, &Outcome::Write(WriteOutcome::Unknown), None)
                ),
                None
            );
            let result = attempts.record::<()>(caller, &op, Err(Failure::Denied("no right".into())));
            assert_matches!(result, Some(Err(Failure::Unknown { detail: Some(_), .. })));
        }
    }

    #[test]
    fn a_transfer_without_key_or_id_is_not_repeated_after_an_unknown_attempt() {
        for caller in CALLERS {
            let (made, failure) = run(
                caller,
                &Op::Transfer(TRANSFER),
                &[Outcome::Write(WriteOutcome::Unknown), Outcome::Write(WriteOutcome::Committed)],
            );
            assert!(made == 1 && failure.is_some_and(|failure| !failure.is_definite()), "{caller:?}");
        }
    }

    #[test]
    fn the_library_waits_for_a_shard_and_the_command_tries_one_more_server() {
        for op in [payment(), Op::Read(AccountId(1), Detail::Balance)] {
            let down = vec![op.failed(Unserved::Refused(Reason::NoQuorum)); 5];
            assert_eq!(CALLERS.map(|caller| run(caller, &op, &down).0), [5, 5, 2]);
        }
    }
}
