//! The text and the exit code with which `bank client` and the prompts report a result.

use std::fmt::Display;

use crate::bank::command::Intent;
use crate::base::types::Reason;
use crate::calls::ReadOutcome;
use crate::calls::failure::{Advice, Failure};
use crate::calls::results::{self, Success, WriteResult};
use crate::cli::output::tables;
use crate::coordinator::Op;
use crate::ledger::{Cause, Reading, Unread, Vocabulary};
use crate::set_file::Letters;
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print::layout::{Tone, key_text};

pub(super) fn unknown(what: impl Display) -> CommandError {
    CommandError::new(Exit::Unknown, format!("unknown: {what}"))
}

pub(super) fn aborted(why: impl Display) -> CommandError {
    CommandError::failure(format!("aborted: {why}"))
}

/// Returns the message of an error, coloured by whether its outcome is unknown or a definite
/// failure.
pub(super) fn painted(error: &CommandError) -> String {
    if error.exit == Exit::Unknown { Tone::Unsure } else { Tone::Bad }.paint(&error.message)
}

/// Formats the result of a successful operation, or converts its failure into an error.
pub(super) fn describe(op: &Op, result: Result<Success, Failure>) -> Result<String, CommandError> {
    Ok(match result.map_err(|failure| error(op, failure))? {
        Success::Write(WriteResult::Committed) => match op.intent() {
            Some(Intent::Hold(_)) => "reserved".into(),
            Some(Intent::Void) => "released".into(),
            Some(Intent::Cancel) => "cancelled".into(),
            _ => "committed".into(),
        },
        Success::Write(WriteResult::Stamped { stamp, .. }) => stamp.to_string(),
        Success::Read(ReadOutcome::NamedBalance(balance)) => balance.to_string(),
        Success::Read(ReadOutcome::Account(info)) => info.balance.to_string(),
        Success::Read(ReadOutcome::Balance(balance)) => balance.to_string(),
        Success::Read(ReadOutcome::FullBalance { balance, reserved }) => {
            format!("{balance}, and {reserved} reserved")
        }
        Success::Read(ReadOutcome::History(statement)) => tables::statement(&statement, Letters::default()),
        Success::Read(ReadOutcome::Found(found)) => found.to_string(),
        Success::Read(ReadOutcome::Query(_)) => return Err(mismatched_result()),
        Success::Opened(session) => session.to_string(),
    })
}

/// Extracts the answer to a query about the past, or converts its failure into an error.
pub(super) fn reading(op: &Op, result: Result<Success, Failure>) -> Result<Reading, CommandError> {
    match result.map_err(|failure| error(op, failure))? {
        Success::Read(answer) => answer.into_reading().map_err(|_| mismatched_result()),
        _ => Err(mismatched_result()),
    }
}

/// Returns the error for a result whose kind does not match the request.
pub(super) fn mismatched_result() -> CommandError {
    CommandError::failure(format!("error: {}", results::mismatched_answer()))
}

/// Converts a failure into an error. Scripts read the name of an abort reason, so any explanation
/// follows on a separate line.
fn error(op: &Op, failure: Failure) -> CommandError {
    match failure {
        Failure::Unknown { obstacle, .. } => {
            let why = obstacle.map_or(String::new(), |why| format!(" while {}", why.obstacle()));
            unknown(format!("it may or may not take effect{why}; {}", next_step(op)))
        }
        _ if !failure.is_definite() => unknown(failure),
        Failure::Aborted(reason) => aborted(reason),
        Failure::ReadUnanswered => aborted(Reason::NoQuorum),
        Failure::QueryRefused(Unread::UnknownAccount(account)) => {
            error(op, Failure::declined(Cause::UnknownAccount, account))
        }
        Failure::Denied(why) => CommandError::failure(format!("not allowed: {why}")),
        Failure::NotReserved | Failure::SessionClosed | Failure::SessionFull { .. } => aborted(failure),
        Failure::Final(ref refusal) if **refusal == Failure::NotReserved => aborted(failure),
        // The caller adds the details, and then the advice.
        Failure::Final(ref refusal) if let Failure::Aborted(reason) = **refusal => aborted(reason),
        Failure::KeysFull | Failure::TimeInDoubt | Failure::Unsupported => {
            CommandError::failure(format!("error: {failure}"))
        }
        Failure::CancelTooLate | Failure::KeyMismatch => aborted(format!("{}: {failure}", Reason::IdReused)),
        _ if let Some(reason) = failure.refusal_name() => aborted(format!("{reason}\n{failure}")),
        _ => CommandError::failure(format!("error: {failure}")),
    }
}

/// Returns the advice for a transaction whose outcome is unknown. The advice includes the
/// idempotency key, because this program may have generated it.
pub(super) fn next_step(op: &Op) -> String {
    let with_key = |key: &[u8]| format!("send it again with the key {}", key_text(key));
    match (results::advice(op), op) {
        (Advice::SameId(id), _) => format!("send it again under the id {id}, or ask with txn {id}"),
        (Advice::SameKey, _) if let Some(key) = op.numbered_key() => with_key(key),
        (Advice::SameKey, Op::Ledger { request, .. }) if let Some(key) = request.decode().own_key() => {
            with_key(key.as_bytes())
        }
        (Advice::SameReversal | Advice::CheckAccount, _) => "it is safe to send it again".into(),
        (advice, _) => advice.message(&Vocabulary::COMMANDS),
    }
}
