//! The results of writes and reads, in the form in which clients get them.
//!
//! A coordinator reports the end of every operation as an [`Outcome`], and a gateway passes it
//! on to programs that use the library. This module translates an outcome into either a success
//! or a [`Failure`] of its operation.

use crate::base::config::Limits;
use crate::base::types::{Reason, Session};
use crate::calls::failure::{Advice, Code, DeclinedRequest, Failure};
use crate::calls::{
    ControlOutcome, Intent, NumberedRequest, Op, Outcome, ReadOutcome, Unserved, WriteOutcome,
    client_id_window,
};
use crate::ledger::follow_up::FollowUp;
use crate::ledger::{Cause, Decline, Difference, Field, Kind, Mention, Reading, Request, Stamp};

/// The result of a write that has taken effect, in this attempt or in an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteResult {
    /// A transaction of numbered accounts.
    Committed,
    /// A transaction of named accounts, with its stamp (its time and number). `is_replay` is set if
    /// an earlier request with the same idempotency key produced the stamp.
    Stamped { stamp: Stamp, is_replay: bool },
}

/// The result of any operation, for callers that handle both writes and reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Success {
    Write(WriteResult),
    /// The answer to a read. A query that was refused is a [`Failure`] instead.
    Read(ReadOutcome),
    Opened(Session),
}

/// Interprets the outcome of any operation. `obstacle` is the reason why a shard cannot answer, if
/// it is known.
#[inline]
pub(crate) fn of_any(op: &Op, outcome: Outcome, obstacle: Option<Reason>) -> Result<Success, Failure> {
    match outcome {
        _ if op.is_transaction() => of_write(op, &outcome, obstacle).map(Success::Write),
        Outcome::Control(ControlOutcome::Opened(session)) => Ok(Success::Opened(session)),
        _ => of_read(op, outcome).map(Success::Read),
    }
}

/// Interprets the outcome of a transaction. An outcome of an unexpected kind proves nothing, so it
/// becomes [`Failure::Unknown`].
#[inline]
pub(crate) fn of_write(op: &Op, outcome: &Outcome, obstacle: Option<Reason>) -> Result<WriteResult, Failure> {
    match outcome.of_write() {
        WriteOutcome::Committed => Ok(WriteResult::Committed),
        WriteOutcome::Stamped(stamp) => Ok(WriteResult::Stamped { stamp, is_replay: false }),
        WriteOutcome::Repeated(stamp) => Ok(WriteResult::Stamped { stamp, is_replay: true }),
        // The reference is the last field that is compared, and this client has given none.
        WriteOutcome::Differs(Difference { field: Field::Reference, original }) if matches!(op, Op::Ledger { request, .. } if request.inherits_reference()) => {
            Ok(WriteResult::Stamped { stamp: original, is_replay: true })
        }
        outcome => Err(refusal(op, outcome).unwrap_or(Failure::Unknown {
            advice: advice(op),
            obstacle,
            detail: None,
        })),
    }
}

/// Returns the failure for an unsuccessful outcome of a transaction, or `None` if the outcome is
/// unknown.
fn refusal(op: &Op, outcome: WriteOutcome) -> Option<Failure> {
    Some(match outcome {
        WriteOutcome::Refused(_) => {
            Failure::Final(refusal(op, outcome.of_attempt(matches!(op, Op::Ledger { .. })))?.into())
        }
        WriteOutcome::Differs(difference) if let Op::Ledger { request, .. } = op => {
            Failure::Differs(difference, Some(request.account_at(Mention::OWNER)))
        }
        WriteOutcome::Differs(difference) => Failure::Differs(difference, None),
        WriteOutcome::Declined(Decline::ABOVE_HOLD) => Failure::AboveHold,
        WriteOutcome::Declined(decline) if let Op::Ledger { request, .. } = op => {
            let account = request.account_at(decline.mention);
            match decline.cause {
                _ if decline == Decline::POSTED_WITHOUT_KEY => {
                    Failure::PostedWithoutKey(request.account_at(Mention(0)))
                }
                Cause::KeyReused if request.decode().labels.reverses().is_some() => {
                    Failure::ReversalDiffers(account)
                }
                Cause::KeyReused if request.entry().kind.refers_to_key() => {
                    Failure::KeyConflict(request.entry().kind, account)
                }
                cause => Failure::Declined { cause, account, request: declined_request(&request.decode()) },
            }
        }
        // A shard refuses no other valid amount.
        WriteOutcome::Aborted(Reason::InvalidAmount)
            if let Op::Keyed { request: NumberedRequest::Post(transfers), .. } = op
                && transfers.iter().all(|transfer| transfer.amount > 0) =>
        {
            Failure::AboveHold
        }
        WriteOutcome::Aborted(Reason::IdReused) => match op.intent() {
            None | Some(Intent::Pay) => Failure::Aborted(Reason::IdReused),
            Some(Intent::Cancel) => Failure::CancelTooLate,
            Some(_) => Failure::KeyMismatch,
        },
        WriteOutcome::Aborted(reason) => Failure::Aborted(reason),
        WriteOutcome::NotReserved if op.intent().is_some_and(Intent::takes_key) => Failure::Cancelled,
        WriteOutcome::NotReserved => Failure::NotReserved,
        WriteOutcome::KeysFull => Failure::KeysFull,
        WriteOutcome::TimeInDoubt => Failure::TimeInDoubt,
        WriteOutcome::Unsupported => Failure::Unsupported,
        WriteOutcome::SessionFull => {
            Failure::SessionFull { last: client_id_window(Limits::default().session_window) }
        }
        WriteOutcome::Closed => Failure::SessionClosed,
        WriteOutcome::Forgotten => Failure::SessionForgotten,
        WriteOutcome::Skipped => Failure::Overloaded(op.id()),
        WriteOutcome::Committed
        | WriteOutcome::Stamped(_)
        | WriteOutcome::Repeated(_)
        | WriteOutcome::Declined(_)
        | WriteOutcome::Unknown => return None,
    })
}

fn declined_request(request: &Request) -> DeclinedRequest {
    if request.labels.reverses().is_some() {
        let has_key = !request.labels.request_key().is_empty();
        DeclinedRequest::Reversal { key_owner: request.account().clone(), has_key }
    } else if request.kind == Kind::Cancel {
        DeclinedRequest::Cancel
    } else if request.kind == Kind::Post {
        DeclinedRequest::Post { key_owner: request.account().clone() }
    } else if request.key.is_some() {
        DeclinedRequest::Keyed { key_owner: request.account().clone() }
    } else {
        DeclinedRequest::Other
    }
}

/// Returns the safe way to continue after a transaction whose outcome is unknown.
pub(crate) fn advice(op: &Op) -> Advice {
    match op {
        _ if let Some(id) = op.id() => Advice::SameId(id),
        Op::Ledger { request, .. } if request.decode().labels.reverses().is_some() => Advice::SameReversal,
        _ if op.has_key() => Advice::SameKey,
        Op::Ledger { .. } => Advice::CheckAccount,
        _ => Advice::CheckBalances,
    }
}

/// Interprets the outcome of a read.
pub(crate) fn of_read(op: &Op, outcome: Outcome) -> Result<ReadOutcome, Failure> {
    match outcome {
        Outcome::Read(ReadOutcome::Query(ref answer)) if let Err(unread) = &**answer => {
            Err(Failure::QueryRefused(unread.clone()))
        }
        Outcome::Read(answer) => Ok(answer),
        Outcome::Unserved(Unserved::Unsupported) => Err(Failure::Unsupported),
        Outcome::Unserved(Unserved::Skipped) => Err(Failure::Overloaded(None)),
        Outcome::Unserved(Unserved::Refused(Reason::UnknownAccount))
            if let Op::Account(account) | Op::NamedBalance(account) = op =>
        {
            Err(Failure::declined(Cause::UnknownAccount, account.clone()))
        }
        _ if matches!(op, Op::Query(_)) => Err(Failure::ReadUnanswered),
        Outcome::Unserved(Unserved::Refused(reason)) => Err(Failure::Aborted(reason)),
        Outcome::Unserved(Unserved::NoAnswer) if matches!(op, Op::Lookup(_)) => {
            Err(Failure::LookupUnanswered)
        }
        Outcome::Unserved(Unserved::NoAnswer) => Err(Failure::ReadUnanswered),
        _ => Err(mismatched_answer()),
    }
}

/// Builds the write that follows a read (a reversal or a post) from the answer to that read.
pub(crate) fn next_write(follow_up: &FollowUp, reading: &Reading) -> Result<Request, Failure> {
    match follow_up {
        FollowUp::Reversal(reversal) => Ok(reversal.request(reading)?),
        FollowUp::Post(posting) => {
            let request = posting.request(reading);
            request.check()?;
            Ok(request)
        }
    }
}

impl ReadOutcome {
    /// Returns the answer to an [`Op::Query`], or a failure if this is another kind of result.
    pub(crate) fn into_reading(self) -> Result<Reading, Failure> {
        match self {
            ReadOutcome::Query(answer) => answer.map_err(Failure::QueryRefused),
            _ => Err(mismatched_answer()),
        }
    }
}

/// Returns the failure for a result whose kind does not match its operation.
pub(crate) fn mismatched_answer() -> Failure {
    Failure::new(Code::Err, "an answer to another request")
}
