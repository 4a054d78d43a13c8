//! Translates the commit machine's decision on a transaction into the outcome for its client.
//!
//! An abort ends only one attempt. The votes show its cause, and whether an earlier attempt with
//! the same idempotency key has taken effect, or may have (T8).

use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::calls::outcome::WriteOutcome;
use crate::base::types::Reason;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::transaction::TxnBlock;
use crate::two_phase::Decision;

/// The cause of an abort.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AbortCause {
    Reason(Reason),
    /// The state of the transaction's idempotency key, or an account that has moved to another
    /// shard.
    Keyed(KeyAnswer),
    /// The cause is in the notes that came with the votes.
    Declined,
}

impl TxnGroup {
    /// Returns the answer for the client of transaction `i`.
    #[inline]
    pub(super) fn outcome(&self, i: usize, decision: Decision) -> WriteOutcome {
        let contents = &self.payload.contents;
        match decision {
            Decision::Commit => contents.success(self.votes_on(i).commit_time()),
            Decision::Abort => self.outcome_of_abort(i),
            Decision::NeverProposed => contents.identity(i).outcome_if_unsent(self.reason_to_give_up()),
            Decision::Forgotten if self.has_client_id() => WriteOutcome::Forgotten,
            Decision::Forgotten | Decision::InDoubt => WriteOutcome::Unknown,
        }
    }

    fn outcome_of_abort(&self, i: usize) -> WriteOutcome {
        let contents = &self.payload.contents;
        let votes = self.votes_on(i);
        let cause = self.abort_cause(i);
        match cause {
            AbortCause::Keyed(KeyAnswer::Done) => match contents.success(votes.original_time()) {
                WriteOutcome::Stamped(stamp) => WriteOutcome::Repeated(stamp),
                other => other,
            },
            AbortCause::Reason(_) if self.has_client_id() && self.never_executed(i) => WriteOutcome::Closed,
            // An earlier attempt may have taken effect under the idempotency key.
            AbortCause::Reason(_) | AbortCause::Declined if !self.has_checked_key(i, cause) => {
                WriteOutcome::Unknown
            }
            AbortCause::Reason(reason) => WriteOutcome::Aborted(reason),
            _ if let Some(outcome) = contents.refusal(i, cause, votes) => outcome,
            AbortCause::Declined => WriteOutcome::Aborted(Reason::NoQuorum),
            AbortCause::Keyed(KeyAnswer::Gone) => WriteOutcome::NotReserved,
            AbortCause::Keyed(KeyAnswer::Taken) => WriteOutcome::Aborted(Reason::IdReused),
            AbortCause::Keyed(KeyAnswer::Pending | KeyAnswer::Late) => WriteOutcome::Unknown,
            // The account has moved to another shard, and the retries have timed out (G6).
            AbortCause::Keyed(KeyAnswer::Moved) => contents.identity(i).outcome_if_unsent(Reason::NoQuorum),
        }
    }

    /// Whether transaction `i` has certainly failed, and `reason` is the cause.
    pub(super) fn has_failed_for(&self, i: usize, decision: Decision, reason: Reason) -> bool {
        match decision {
            Decision::Abort => self.abort_cause(i) == AbortCause::Reason(reason),
            Decision::NeverProposed => self.reason_to_give_up() == reason,
            Decision::Commit | Decision::InDoubt | Decision::Forgotten => false,
        }
    }

    /// Returns the cause of highest precedence among the votes that have arrived.
    fn abort_cause(&self, i: usize) -> AbortCause {
        let votes = self.votes_on(i);
        if let Some(answer) = votes.key_answer() {
            return AbortCause::Keyed(answer);
        }
        let reason_of = |vote| match vote {
            // A NO from a failed guard reaches the client only if a stalled shard prevents the
            // retry.
            _ if self.may_be_put_off(vote) => Some(Reason::NoQuorum),
            TxnStatus::Aborted(reason) => Some(reason),
            TxnStatus::Contended => Some(Reason::LockContention),
            _ => self.is_of_other_shape(vote).then_some(Reason::IdReused),
        };
        let reasons = || votes.iter().filter_map(reason_of);
        if reasons().any(|reason| reason == Reason::IdReused) {
            return AbortCause::Reason(Reason::IdReused);
        }
        if votes.iter().any(|vote| vote == TxnStatus::Declined) {
            return AbortCause::Declined;
        }
        AbortCause::Reason(match reasons().min() {
            // This is the NO of a fence.
            Some(Reason::NoQuorum) => self.reason_to_give_up(),
            Some(reason) => reason,
            None if votes.iter().any(|vote| vote == TxnStatus::Closed) => self.reason_to_give_up(),
            // Only another coordinator has seen the NO.
            None => Reason::NoQuorum,
        })
    }

    fn reason_to_give_up(&self) -> Reason {
        if self.payload.is_storage_full { Reason::StorageFull } else { Reason::NoQuorum }
    }

    /// Whether the shard that owns the idempotency key has checked it for transaction `i`. True if
    /// there is no key. A fence does not check keys.
    fn has_checked_key(&self, i: usize, cause: AbortCause) -> bool {
        let Some(home) = self.payload.contents.identity(i).key_home() else { return true };
        match self.votes()[self.position_of(home)].as_ref().map(|votes| votes[i]) {
            None | Some(TxnStatus::Closed | TxnStatus::Finished | TxnStatus::Expired) => false,
            Some(TxnStatus::Aborted(Reason::NoQuorum)) => false,
            Some(vote) if self.may_be_put_off(vote) => false,
            // A collision with another client's id says nothing about the key either.
            Some(_) => cause != AbortCause::Reason(Reason::IdReused),
        }
    }

    /// Whether transaction `i` is a NO only because its session was closed before any vote on it.
    pub(super) fn never_executed(&self, i: usize) -> bool {
        let votes = self.votes_on(i);
        let is_other_cause = |vote: TxnStatus| {
            vote != TxnStatus::Closed && vote.is_no()
                || matches!(vote, TxnStatus::Finished | TxnStatus::Expired)
        };
        votes.iter().any(|vote| vote == TxnStatus::Closed) && !votes.iter().any(is_other_cause)
    }

    /// Whether transaction `i` failed only because other transactions in progress have locked money
    /// that it needs.
    pub(super) fn is_contended(&self, i: usize) -> bool {
        let votes = self.votes_on(i);
        let has_no_other_cause = |vote| {
            matches!(vote, TxnStatus::Contended | TxnStatus::Closed | TxnStatus::Yes | TxnStatus::Committed)
        };
        votes.iter().any(|vote| vote == TxnStatus::Contended) && votes.iter().all(has_no_other_cause)
    }
}
