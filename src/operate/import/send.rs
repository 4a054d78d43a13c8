//! Executes the steps of a plan in their order, a chunk at a time, and counts the results.

use std::fmt;
use std::time::{Duration, SystemTime};

use crossbeam::channel::Receiver;

use super::ImportArgs;
use super::plan::{FileKind, ImportPlan, ImportStep};
use crate::client::window::BatchWindow;
use crate::client::{Error, Executed};
use crate::ledger::{Cause, Difference, Kind};
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print;
use crate::terminal::print::progress::bar;

/// The number of transfers in a chunk at full speed.
pub(super) const FULL_CHUNK: usize = 32_000;
/// The size of the first chunk. Later sizes adapt to the bank's speed, because the progress bar
/// moves, and an interrupt is noticed, only between chunks.
const FIRST_CHUNK: usize = 4;
/// The size of the first chunk with `--keep-going`.
const FIRST_PIPELINED_CHUNK: usize = 500;
/// An import is considered slow if it has run for this long and is not half done.
const SLOW_AFTER: Duration = Duration::from_secs(2);
/// The number of requests up to which no progress bar is shown, because the import ends before it
/// could be read.
const FEW_REQUESTS: u64 = 100;
const LATE: &str = "its answer was lost, and it was then booked after a later row of its account; the order of \
                    the file might have refused it, so check it";

/// The number of requests with each result.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ImportTally {
    pub new: u64,
    pub repeated: u64,
    pub refused: u64,
    /// The number of new and repeated requests that were booked out of order.
    pub late: u64,
}

impl ImportTally {
    fn add(&mut self, executed: Executed) {
        self.repeated += u64::from(executed.is_repeated);
        self.new += u64::from(!executed.is_repeated);
        self.late += u64::from(executed.is_late);
    }
}

impl fmt::Display for ImportTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} new, {} already there", self.new, self.repeated)?;
        if self.refused > 0 {
            write!(f, ", {} refused", self.refused)?;
        }
        if self.late > 0 {
            write!(f, ", {} of the booked rows out of order", self.late)?;
        }
        Ok(())
    }
}

/// Passes the steps to `execute` in chunks, until all are done, or an interrupt or an error occurs.
/// With `--keep-going`, a refusal is listed and the import goes on. Refused rows, and rows that
/// were booked out of order, still make the result an error at the end. `now` reads the wall clock.
pub(super) fn send(
    now: impl Fn() -> SystemTime,
    plan: &ImportPlan,
    args: &ImportArgs,
    interrupt: &Receiver<()>,
    mut execute: impl FnMut(&[ImportStep]) -> Vec<Result<Executed, Error>>,
) -> Result<ImportTally, CommandError> {
    let keeps_going = args.keeps_going;
    let total = plan.format_total();
    let template = "importing {wide_bar} {human_pos}/{human_len}, {per_sec:0}, {eta} left";
    let bar = bar(plan.total() > FEW_REQUESTS, plan.total(), template);
    let run_again = retry_advice(plan, args);
    let stop = |line: usize,
                mut tally: ImportTally,
                later_rows: &str,
                explanation: (Exit, String, String)| {
        let (exit, cause, remedy) = explanation;
        tally.repeated -= plan.known().iter().filter(|known| **known > line).count() as u64;
        let state = format!("done before line {line}: {} of {total} ({tally})", tally.new + tally.repeated);
        CommandError::new(exit, format!("line {line}: {cause}\n{state}; {later_rows}\n{remedy}, {run_again}"))
    };
    let since = |earlier| now().duration_since(earlier).unwrap_or_default();
    let began = now();
    let mut steps = plan.steps().map_err(CommandError::failure)?;
    let mut tally = ImportTally { repeated: plan.known().len() as u64, ..ImportTally::default() };
    let mut window =
        BatchWindow::new(if keeps_going { FIRST_PIPELINED_CHUNK } else { FIRST_CHUNK }, FULL_CHUNK);
    let mut may_advise = !keeps_going;
    while let chunk @ [first, ..] = steps.next_chunk(window.size(), now()).map_err(CommandError::failure)? {
        if !interrupt.is_empty() {
            let interrupted = (Exit::Interrupted, "interrupted".into(), "to continue".into());
            return Err(stop(first.line, tally, "this run has sent nothing from that line on", interrupted));
        }
        let sent = now();
        let mut remarks = Vec::new();
        let mut failure = None;
        let mut unknown = 0;
        let mut last_answered = first.line;
        for (step, result) in chunk.iter().zip(execute(chunk)) {
            last_answered = step.line;
            match result {
                Ok(executed) => {
                    tally.add(executed);
                    if executed.is_late {
                        let Executed { stamp, .. } = executed;
                        remarks.push(format!("out of order: line {}, stamp {stamp}: {LATE}", step.line));
                    }
                }
                Err(error) if keeps_going && may_continue(plan, &error) => {
                    tally.refused += 1;
                    let (_, cause, _) = explain_step(step, &error, args);
                    remarks.push(format!("refused: line {}: {cause}", step.line));
                }
                Err(error) => {
                    unknown += usize::from(matches!(error, Error::UnknownKey { .. }));
                    failure.get_or_insert((step, tally, error));
                }
            }
        }
        if !remarks.is_empty() {
            bar.suspend(|| print::note(remarks.join("\n")));
        }
        if let Some((step, before, error)) = failure {
            let last = chunk[chunk.len() - 1].line;
            let later_rows = match error {
                _ if keeps_going && last_answered > step.line => {
                    format!("up to line {last_answered}: {tally}, {unknown} unknown")
                }
                Error::UnknownKey { .. } if !keeps_going => {
                    format!("the rows up to line {last} may take effect")
                }
                _ => "this run has booked no later row, but an earlier run may have".into(),
            };
            return Err(stop(step.line, before, &later_rows, explain_step(step, &error, args)));
        }
        let done = tally.new + tally.repeated + tally.refused;
        bar.set_position(done);
        window.adapt(window.size(), since(sent));
        if since(began) > SLOW_AFTER && done < plan.total() / 2 && may_advise {
            may_advise = false;
            bar.suspend(|| print::note(
                "note: this import waits between rows, so that it can stop at a refusal; --keep-going runs at full \
                 speed and lists the refused rows, and it is safe to interrupt the command and add that flag"
            ));
        }
    }
    if tally.refused > 0 {
        return Err(CommandError::failure(format!(
            "{total}: {tally}\nonce the causes are removed, {run_again}"
        )));
    }
    if tally.late > 0 {
        return Err(CommandError::failure(format!(
            "{total}: {tally}\n`{} reverse STAMP` takes back a payment that should have been refused",
            args.command("client")
        )));
    }
    Ok(tally)
}

/// Says how to run the import again, and how to keep a refused row from being booked then.
fn retry_advice(plan: &ImportPlan, &ImportArgs { keeps_going, is_undo, .. }: &ImportArgs) -> String {
    if is_undo {
        return "run the same command again, which reverses no row twice; --force overrides limits and freezes".into();
    }
    let mut advice = String::from("run the same command again, which books no row twice");
    if keeps_going {
        advice += "; it tries every row that the bank lacks against the balances of that time";
    }
    // Deleting one of several equal rows would give its fingerprint to the next.
    if plan.derives_keys {
        advice += "\nif a row must stay refused, first cancel it, and then import with --keep-going";
    } else if keeps_going {
        advice += ", so first delete those that must stay refused, with all rows of their transactions";
    }
    advice
}

/// Like [`explain`], with the remedies for a row. If its key depends on the flags, the row is
/// cancelled instead of edited.
fn explain_step(step: &ImportStep, error: &Error, args: &ImportArgs) -> (Exit, String, String) {
    let (exit, usual, condition) = explain(error, args);
    let Error::Declined { cause, account, is_final, difference } = error else {
        return (exit, usual, condition);
    };
    let cancel = format!("cancel the row with `{}`", args.cancel_command(&step.request));
    let may_cancel = args.layout.may_change_keys() && !args.is_undo;
    let or_cancel = if may_cancel { format!(", or {cancel}") } else { String::new() };

    let why = match (cause, difference) {
        (Cause::Insufficient, _) if args.is_undo => {
            format!("{account} has spent the money, so the payment stays booked")
        }
        (_, Some(Difference { field, .. })) if matches!(step.request.kind, Kind::Open(_)) => format!(
            "{account} was opened with another {field} field; nothing was done: leave that field of the row empty; \
             `{} metadata` edits an open account",
            args.command("client")
        ),
        _ if *is_final && !matches!(cause, Cause::KeyReused | Cause::Cancelled) => format!(
            "{} has refused a request under this row's key for ever ({cause}, on {account}); nothing was done: \
             give the row a new key to try it again, or remove it",
            step.request.account
        ),
        (Cause::Insufficient, _) => {
            cause.explain_with(account, &format!("fund it, or raise its LIMIT{or_cancel}"))
        }
        (Cause::Frozen, _) => cause.explain_with(account, &format!("UNFREEZE it{or_cancel}")),
        (Cause::Closed | Cause::Overflow, _) if may_cancel => {
            cause.explain_with(account, &format!("{cancel}, and book the payment in another way"))
        }
        (Cause::Closed | Cause::Overflow, _) if !args.is_undo => {
            cause.explain_with(account, "correct the row, and keep its key")
        }
        (Cause::Cancelled, _) if may_cancel => {
            cause.explain_with(account, "the row stays refused, and --keep-going continues past it")
        }
        _ => usual,
    };
    (exit, why, condition)
}

/// Whether `--keep-going` continues after this error. The import of a journal stops at a missing
/// right, because running it again would overwrite a newer limit with an old one.
pub(super) fn may_continue(plan: &ImportPlan, error: &Error) -> bool {
    match error {
        Error::Denied(_) => plan.contents != FileKind::Journal,
        _ => matches!(error, Error::Declined { .. }),
    }
}

/// Returns (exit code, cause, condition for running the import again) for an error.
/// [`Error::UnknownKey`] means that the outcome of a request with a key is unknown.
pub(super) fn explain(error: &Error, args: &ImportArgs) -> (Exit, String, String) {
    let cause = match error {
        Error::UnknownKey { refusal, .. } => {
            let why = refusal.as_deref().unwrap_or("the bank did not answer in time");
            let cause = format!("unknown: it may or may not take effect ({why})");
            return (
                Exit::Unknown,
                cause,
                format!("once `{}` shows no cluster that is down", args.command("status")),
            );
        }
        Error::Declined { cause: Cause::KeyReused, account, .. } => {
            format!(
                "{account} has used this key for another request; nothing was done: look the key up, because that \
                 request may have booked this row already"
            )
        }
        Error::Declined { cause: Cause::UnknownAccount, account, .. } => {
            format!("{account} was never opened; nothing was done: check the spelling, or add --open-missing")
        }
        Error::Declined { cause: Cause::Exists, account, .. } => {
            format!(
                "{account} was opened with another limit; nothing was done: delete the row, and use `{} limit`",
                args.command("client")
            )
        }
        Error::Declined { cause: Cause::NotReserved, account, .. } => format!(
            "{account} has no reservation under this key; nothing was done: import an export that includes \
             its hold; if that hold has ended in this bank, the import needs a user with --treasury, and \
             servers of this release"
        ),
        other => other.to_string(),
    };
    (Exit::Failure, cause, "once the cause is removed".into())
}
