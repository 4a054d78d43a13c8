//! Executes the requests of a checked file, one after the other.
//!
//! No two are ever under way together. The bank may refuse any request, for example because another
//! client has just frozen its account, and one that was sent behind it could not be taken back.

use std::time::{Duration, Instant};

use crossbeam::channel::Receiver;

use super::reading::Reading;
use crate::client::{Error, TIMEOUT};
use crate::exit::{CommandError, Exit};
use crate::ledger::{Cause, Request, Stamp};
use crate::print::progress::bar;

/// The pause before a request is repeated that met undecided transactions.
const PAUSE: Duration = Duration::from_millis(5);
/// Up to so many requests, the import ends before a bar could be read.
const FEW_REQUESTS: u64 = 100;

/// Passes the `total` requests to `execute`, and stops at the first that does not take effect, or
/// at an interrupt.
pub(super) fn send(
    reading: &Reading,
    total: u64,
    interrupt: &Receiver<()>,
    mut execute: impl FnMut(Request) -> Result<Stamp, Error>,
) -> Result<(), CommandError> {
    let template = "importing {wide_bar} {human_pos}/{human_len}, {per_sec:0}, {eta} left";
    let bar = bar(total > FEW_REQUESTS, total, template);
    let (mut entries, mut done) = (reading.entries().map_err(CommandError::failure)?, 0);
    while let Some(entry) = entries.read().map_err(CommandError::failure)? {
        let stop = match interrupt.is_empty() {
            true => persist(|| execute(entry.request.clone())).err().map(|error| explain(&error)),
            false => Some((Exit::Interrupted, "interrupted".into(), "to continue")),
        };
        if let Some((exit, cause, remedy)) = stop {
            let line = entry.line;
            let total = reading.contents().counted(total);
            let state = format!("done before line {line}: {done} of {total}; nothing behind it was sent");
            let again = "run the same command again, which does nothing twice";
            return Err(CommandError::new(exit, format!("line {line}: {cause}\n{state}\n{remedy}, {again}")));
        }
        done += 1;
        bar.inc(1);
    }
    Ok(())
}

/// Repeats an attempt while the transactions of other clients are in its way, which passes.
fn persist(mut attempt: impl FnMut() -> Result<Stamp, Error>) -> Result<Stamp, Error> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(Error::Aborted { .. }) if Instant::now() < deadline => std::thread::park_timeout(PAUSE),
            result => return result,
        }
    }
}

/// The exit code for an error, its cause, and the condition for another run.
fn explain(error: &Error) -> (Exit, String, &'static str) {
    let cause = match error {
        Error::UnknownKey { refusal, .. } => {
            let why = refusal.as_deref().unwrap_or("the bank did not answer in time");
            let cause = format!("unknown: it may or may not take effect ({why})");
            return (
                Exit::Unknown,
                cause,
                "`bank status` names a cluster that is down; once the bank answers",
            );
        }
        Error::Declined { cause: Cause::KeyReused, account } => {
            format!(
                "{account} has used this key for another request; nothing was done: give a new transaction its own key"
            )
        }
        Error::Declined { cause: Cause::UnknownAccount, account } => {
            format!(
                "{account} was never opened; nothing was done: check the spelling, or open it with `bank import --accounts`"
            )
        }
        Error::Declined { cause: Cause::Exists, account } => {
            format!(
                "{account} was opened with another limit; nothing was done: delete the row, and use `bank client limit`"
            )
        }
        other => other.to_string(),
    };
    (Exit::Failure, cause, "once the cause is removed")
}
