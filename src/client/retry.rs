//! The retry rule: what an answer proves, given the earlier attempts of its operation (T8).
//!
//! An attempt with an unknown outcome may take effect at any later time. After it, a refusal of
//! the next attempt proves nothing, and a caller that took it for *nothing was done* would pay
//! again under another key. Only a success counts then, or a refusal that lasts for ever.
//!
//! [`Attempts`] is a pure state machine. Single calls, batches, ordered calls, imports and
//! `bank client` all pass their results through it. They decide when and where to send, and
//! may stop early: with an unknown outcome, if [`Attempts::is_unsure`] says so.

use crate::base::types::Reason;
use crate::gateway::failure::Failure;
use crate::gateway::results::advice;
use crate::ledger::Cause;
use crate::two_phase::Op;

const REFUSED_AFTER_LOSS: &str = "the answer to an attempt was lost, and the next one was refused";

/// The kinds of callers. They differ in the failures after which they try again, and never in what
/// an answer proves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caller {
    /// A call of the library with independent operations, which waits for shards that are down.
    Independent,
    /// An ordered call. It also waits for locks, and cannot repeat a refused request in its turn
    /// (O5).
    Ordered,
    /// `bank client`, which tries one other server if the first cannot reach a shard.
    Command,
}

/// The evidence that the attempts of one operation have given so far.
#[derive(Clone, Default, Debug)]
pub(crate) struct Attempts {
    /// Whether an attempt with an unknown outcome may still take effect.
    is_unsure: bool,
    /// The last failure after which the operation was to be sent again.
    last: Option<Box<Failure>>,
}

impl Attempts {
    /// Takes the result of an attempt. Returns the final result, or `None` if the operation has to
    /// be sent again.
    #[inline]
    pub(crate) fn record<T>(
        &mut self,
        caller: Caller,
        op: &Op,
        result: Result<T, Failure>,
    ) -> Option<Result<T, Failure>> {
        match result {
            Ok(success) => Some(Ok(success)),
            Err(failure) => self.record_failure(caller, op, failure).map(Err),
        }
    }

    fn record_failure(&mut self, caller: Caller, op: &Op, failure: Failure) -> Option<Failure> {
        let is_unknown = matches!(failure, Failure::Unknown { .. });
        let is_conclusive = !is_unknown && (!self.is_unsure || lasts(op, &failure));
        let retries = self.retries(caller, op, &failure, is_conclusive);
        self.is_unsure |= is_unknown;
        if retries {
            // A shard's reason for refusing a question says more than a later silence.
            if failure != Failure::Unreached || self.last.is_none() {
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

    /// Whether this caller sends the operation again. The failure `is_conclusive` if it tells the
    /// outcome of all attempts so far.
    fn retries(&self, caller: Caller, op: &Op, failure: &Failure, is_conclusive: bool) -> bool {
        // Another copy would be another transfer.
        if !is_conclusive && !op.is_identified() {
            return false;
        }
        // An id keeps its abort.
        if matches!(failure, Failure::Denied(_)) || is_conclusive && op.id().is_some() {
            return false;
        }
        match (caller, failure) {
            (Caller::Command, _) => self.last.is_none() && failure.is_unreached(),
            (Caller::Ordered, Failure::Declined { .. } | Failure::ReversedOtherwise(_)) => false,
            _ if !is_conclusive => true,
            (_, Failure::Aborted(reason)) if !op.is_transaction() => *reason != Reason::UnknownAccount,
            (_, Failure::Aborted(Reason::LockContention)) => caller == Caller::Ordered,
            (_, Failure::Aborted(_)) => matches!(op, Op::Ledger { .. }),
            (_, Failure::Unread(why)) => why.is_temporary(),
            (_, failure) => {
                matches!(failure, Failure::NoAnswer | Failure::Unreached | Failure::Overloaded(_))
            }
        }
    }

    /// The failure of an operation whose time is over. `rejection` is the reason if a server has
    /// rejected the program meanwhile.
    pub(crate) fn give_up(&self, caller: Caller, op: &Op, rejection: Option<String>) -> Failure {
        let last = self.last.as_deref();
        if !op.is_transaction() {
            return rejection.map(Failure::Rejected).or(last.cloned()).unwrap_or(Failure::Unreached);
        }
        // Only an ordered call records every attempt. Other callers may have one under way.
        let is_contended = last == Some(&Failure::Aborted(Reason::LockContention));
        if caller == Caller::Ordered && is_contended && !self.is_unsure {
            return Failure::Aborted(Reason::LockContention);
        }
        self.unknown(op, rejection)
    }

    /// Whether an attempt with an unknown outcome may still take effect.
    pub(crate) fn is_unsure(&self) -> bool {
        self.is_unsure
    }

    /// The failure that leaves the outcome open. `detail` says why the caller stops.
    pub(crate) fn unknown(&self, op: &Op, detail: Option<String>) -> Failure {
        let obstacle = match self.last.as_deref() {
            Some(Failure::Unknown { obstacle, .. }) => *obstacle,
            _ => None,
        };
        Failure::Unknown { advice: advice(op), obstacle, detail }
    }
}

/// Whether this failure also tells how all earlier attempts of the operation have ended.
fn lasts(op: &Op, failure: &Failure) -> bool {
    match failure {
        // The bank stores the outcome under the id.
        Failure::Aborted(_) => op.id().is_some(),
        Failure::SessionFull { .. } | Failure::SessionClosed | Failure::SessionForgotten => true,
        Failure::Cancelled | Failure::ReversedOtherwise(_) => true,
        Failure::Declined { cause: Cause::Cancelled | Cause::KeyReused | Cause::Exists, .. } => true,
        // A closed account in another shard proves nothing: an earlier attempt may have paid it
        // after this one had looked at the key.
        Failure::Declined { cause: Cause::Closed, account } => {
            matches!(op, Op::Ledger { request, .. } if request.account() == account)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::Intent;
    use crate::base::types::{AccountId, Transfer};
    use crate::gateway::results;
    use crate::ledger::{Account, Amount, Decline, Mention, Request};
    use crate::two_phase::{Detail, Outcome};

    const CALLERS: [Caller; 3] = [Caller::Independent, Caller::Ordered, Caller::Command];
    const TRANSFER: Transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 3 };

    fn payment() -> Op {
        let [from, to] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        Op::ledger(Request::transfer("k", &from, &to, Amount(1)))
    }

    fn keyed() -> Op {
        Op::Keyed { owner: None, key: b"k"[..].into(), transfers: [TRANSFER].into(), intent: Intent::Pay }
    }

    fn declined(cause: Cause, mention: Mention) -> Outcome {
        Outcome::Declined(Decline { cause, mention })
    }

    /// The number of attempts that a caller makes if they have these outcomes, and its failure.
    fn run(caller: Caller, op: &Op, outcomes: &[Outcome]) -> (usize, Option<Failure>) {
        let mut attempts = Attempts::default();
        for (made, outcome) in (1..).zip(outcomes) {
            if let Some(result) = attempts.record(caller, op, results::of_any(op, outcome.clone(), None)) {
                return (made, result.err());
            }
        }
        (outcomes.len(), Some(attempts.give_up(caller, op, None)))
    }

    fn is_definite(caller: Caller, op: &Op, outcomes: &[Outcome]) -> bool {
        run(caller, op, outcomes).1.is_some_and(|failure| failure.is_definite())
    }

    #[test]
    fn after_an_unknown_attempt_only_a_lasting_refusal_is_definite() {
        let with_id = Op::WithClientId { id: "D1-2:7".parse().expect("an id"), transfer: TRANSFER };
        let insufficient = Outcome::Aborted(Reason::InsufficientBalance);
        let cases = [
            (payment(), declined(Cause::Cancelled, Mention::OWNER), true),
            (payment(), declined(Cause::Closed, Mention::sender(0)), true),
            (payment(), declined(Cause::Closed, Mention::receiver(0)), false),
            (payment(), declined(Cause::Insufficient, Mention::sender(0)), false),
            (payment(), Outcome::Aborted(Reason::LockContention), false),
            (payment(), Outcome::Unsupported, false),
            (keyed(), Outcome::NotReserved, true),
            (keyed(), insufficient.clone(), false),
            (keyed(), Outcome::KeysFull, false),
            (with_id.clone(), insufficient, true),
            (with_id, Outcome::Unsupported, false),
        ];
        for (op, refusal, lasts) in cases {
            for caller in CALLERS {
                assert!(is_definite(caller, &op, std::slice::from_ref(&refusal)), "{caller:?}: {refusal:?}");
                let outcomes = [Outcome::Unknown, refusal.clone()];
                assert_eq!(is_definite(caller, &op, &outcomes), lasts, "T8: {caller:?}: {refusal:?}");
            }
        }
    }

    #[test]
    fn a_denial_after_an_unknown_attempt_ends_the_call_as_unknown() {
        for caller in CALLERS {
            let op = keyed();
            let mut attempts = Attempts::default();
            assert_eq!(attempts.record(caller, &op, results::of_write(&op, &Outcome::Unknown, None)), None);
            let result = attempts.record::<()>(caller, &op, Err(Failure::Denied("no right".into())));
            assert!(matches!(result, Some(Err(Failure::Unknown { detail: Some(_), .. }))), "{result:?}");
        }
    }

    #[test]
    fn a_transfer_without_key_or_id_is_not_repeated_after_an_unknown_attempt() {
        for caller in CALLERS {
            let (made, failure) =
                run(caller, &Op::Transfer(TRANSFER), &[Outcome::Unknown, Outcome::Committed]);
            assert!(made == 1 && failure.is_some_and(|failure| !failure.is_definite()), "{caller:?}");
        }
    }

    #[test]
    fn the_library_waits_for_a_shard_and_the_command_tries_one_more_server() {
        let down = vec![Outcome::Aborted(Reason::NoQuorum); 5];
        for op in [payment(), Op::Read(AccountId(1), Detail::Balance)] {
            assert_eq!(CALLERS.map(|caller| run(caller, &op, &down).0), [5, 5, 2]);
        }
    }
}
