//! The words and the exit code with which `bank client` and the prompts report an outcome.

use std::fmt::Display;

use crate::bank::command::Intent;
use crate::base::exit::{CommandError, Exit};
use crate::base::print::layout::{Tone, key_text};
use crate::base::types::Reason;
use crate::cli::output::tables;
use crate::client::keyed::{CANCELLED, KEYS_FULL, NOT_RESERVED, UNSUPPORTED};
use crate::ledger::{Account, Cause, Reading, Unread};
use crate::runner::set_file::Letters;
use crate::two_phase::{Op, Outcome};

pub(super) fn unknown(what: impl Display) -> CommandError {
    CommandError::new(Exit::Unknown, format!("unknown: {what}"))
}

pub(super) fn aborted(why: impl Display) -> CommandError {
    CommandError::failure(format!("aborted: {why}"))
}

/// The message of an error, in the colour of its outcome.
pub(super) fn painted(error: &CommandError) -> String {
    if error.exit == Exit::Unknown { Tone::Unsure } else { Tone::Bad }.paint(&error.message)
}

/// The text for an outcome that is a success, or the error for any other. `trouble` is what keeps a
/// shard from answering, if that is known.
pub(super) fn describe(op: &Op, outcome: Outcome, trouble: Option<Reason>) -> Result<String, CommandError> {
    match outcome {
        Outcome::Committed => Ok(match op.intent() {
            Some(Intent::Hold(_)) => "reserved".into(),
            Some(Intent::Void) => "released".into(),
            Some(Intent::Cancel) => "cancelled".into(),
            _ => "committed".into(),
        }),
        Outcome::Stamped(stamp) => Ok(stamp.to_string()),
        Outcome::Account(info) => Ok(info.balance.to_string()),
        Outcome::Balance(balance) => Ok(balance.to_string()),
        Outcome::FullBalance { balance, reserved } => Ok(format!("{balance}, and {reserved} reserved")),
        Outcome::Statement(statement) => Ok(tables::statement(&statement, Letters::default())),
        Outcome::Opened(session) => Ok(session.to_string()),
        Outcome::Found(found) => Ok(found.to_string()),
        Outcome::Declined(decline) if let Op::Ledger { request, .. } = op => {
            Err(declined(decline.cause, request.account_at(decline.mention)))
        }
        Outcome::Aborted(reason) => Err(refused(op, reason)),
        Outcome::Closed => Err(aborted("the session is closed; open another one")),
        Outcome::SessionFull => Err(aborted("the session has no ids as high as this one; open another one")),
        Outcome::NoAnswer => Err(unknown(
            "a shard has too few servers up to be asked; ask again, and do not send it under another id before",
        )),
        Outcome::Forgotten => Err(unknown(
            "the session was never opened, or the bank has forgotten it and what became of its transfers",
        )),
        Outcome::Unknown => {
            let why = trouble.map_or(String::new(), |why| format!(" while {}", why.obstacle()));
            Err(unknown(format!("it may or may not take effect{why}; {}", next_step(op))))
        }
        Outcome::NotReserved if op.intent().is_some_and(Intent::takes_key) => {
            Err(aborted(format!("{}\n{CANCELLED}", Cause::Cancelled)))
        }
        Outcome::NotReserved => Err(aborted(NOT_RESERVED)),
        Outcome::KeysFull => Err(CommandError::failure(format!("error: {KEYS_FULL}"))),
        Outcome::Unsupported => Err(CommandError::failure(format!("error: {UNSUPPORTED}"))),
        Outcome::Declined(_)
        | Outcome::Read(_)
        | Outcome::Confirmed(_)
        | Outcome::Settled
        | Outcome::Repeated(_)
        | Outcome::Skipped
        | Outcome::Sequence(_) => Err(misplaced()),
    }
}

/// The answer to a question about the past, or the error for any other outcome.
pub(super) fn reading(op: &Op, outcome: Outcome) -> Result<Reading, CommandError> {
    match outcome {
        Outcome::Read(result) => result.map_err(|why| match why {
            Unread::UnknownAccount(account) => declined(Cause::UnknownAccount, &account),
            why => CommandError::failure(format!("error: {why}")),
        }),
        Outcome::Unknown | Outcome::NoAnswer => Err(aborted(Reason::NoQuorum)),
        outcome => describe(op, outcome, None).and_then(|_| Err(misplaced())),
    }
}

pub(super) fn misplaced() -> CommandError {
    CommandError::failure("error: an answer to another question")
}

fn declined(cause: Cause, account: &Account) -> CommandError {
    aborted(format!("{cause}\n{}", cause.explain(account)))
}

fn refused(op: &Op, reason: Reason) -> CommandError {
    let why = match (reason, op.intent()) {
        (Reason::UnknownAccount, _) if let Op::Account(account) = op => {
            return declined(Cause::UnknownAccount, account);
        }
        (Reason::IdReused, Some(Intent::Cancel)) => {
            "a request with this key has taken effect, so it is too late"
        }
        (Reason::IdReused, Some(intent)) if intent != Intent::Pay => {
            "less is reserved under this key, for another account, or it was spent or given back, or its time is over"
        }
        _ => return aborted(reason),
    };
    aborted(format!("{reason}: {why}"))
}

/// Returns the advice for a transaction whose outcome is unknown.
pub(super) fn next_step(op: &Op) -> String {
    let with_key = |key: &[u8]| format!("send it again with the key {}", key_text(key));
    match op {
        Op::WithClientId { id, .. } | Op::Transaction { id: Some(id), .. } => {
            format!("send it again under the id {id}, or ask with txn {id}")
        }
        Op::Keyed { key, .. } => with_key(key),
        Op::Ledger { request, .. } => {
            let chosen = request.key.as_ref().filter(|_| request.labels.reverses().is_none());
            chosen.map_or("it is safe to send it again".into(), |key| with_key(key.as_bytes()))
        }
        _ => "look at the balances before you send it again".into(),
    }
}
