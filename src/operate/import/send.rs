//! Executes the steps of a plan in their order, a chunk at a time, and counts the results.

use std::fmt;
use std::time::{Duration, Instant};

use crossbeam::channel::Receiver;

use super::plan::{Plan, Step};
use crate::client::{Error, Executed};
use crate::exit::{CommandError, Exit};
use crate::ledger::Cause;
use crate::print;
use crate::print::progress::bar;

/// The transfers in a chunk at full speed.
pub(super) const FULL_CHUNK: usize = 32_000;
/// Without `--keep-going`, the rate depends on the rows. Chunks then adapt to take [`CHUNK_TIME`].
const FIRST_CHUNK: usize = 4;
const MAX_ADAPTED_CHUNK: usize = 8000;
/// The progress bar moves, and an interrupt is noticed, only between chunks.
const CHUNK_TIME: Duration = Duration::from_millis(200);
/// An import is slow if it has run for this long, and is not half done.
const SLOW_AFTER: Duration = Duration::from_secs(2);
/// Up to so many requests, the import ends before a bar could be read.
const FEW_REQUESTS: u64 = 100;
const RUN_AGAIN: &str = "run the same command again, which does nothing twice";

/// The number of requests with each result.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Tally {
    pub new: u64,
    pub repeated: u64,
    pub refused: u64,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} new, {} already there", self.new, self.repeated)?;
        if self.refused > 0 { write!(f, ", {} refused", self.refused) } else { Ok(()) }
    }
}

/// Passes the steps to `execute`, until an interrupt or an error. With `keeps_going`, a refusal is
/// only listed.
pub(super) fn send(
    plan: &Plan,
    keeps_going: bool,
    interrupt: &Receiver<()>,
    mut execute: impl FnMut(&[Step]) -> Vec<Result<Executed, Error>>,
) -> Result<Tally, CommandError> {
    let total = plan.contents.counted(plan.total());
    let template = "importing {wide_bar} {human_pos}/{human_len}, {per_sec:0}, {eta} left";
    let bar = bar(plan.total() > FEW_REQUESTS, plan.total(), template);
    let stop = |line: usize, tally: Tally, behind: &str, (exit, cause, remedy): (Exit, String, &str)| {
        let state = format!("done before line {line}: {} of {total} ({tally})", tally.new + tally.repeated);
        CommandError::new(exit, format!("line {line}: {cause}\n{state}; {behind}\n{remedy}, {RUN_AGAIN}"))
    };
    let began = Instant::now();
    let mut steps = plan.steps().map_err(CommandError::failure)?;
    let mut tally = Tally { repeated: plan.known(), ..Tally::default() };
    let mut size = if keeps_going { FULL_CHUNK } else { FIRST_CHUNK };
    let mut may_advise = !keeps_going;
    while let chunk @ [first, ..] = steps.next_chunk(size).map_err(CommandError::failure)? {
        if !interrupt.is_empty() {
            let interrupted = (Exit::Interrupted, "interrupted".into(), "to continue");
            return Err(stop(first.line, tally, "nothing behind it was sent", interrupted));
        }
        let sent = Instant::now();
        let mut refusals = Vec::new();
        let counted = chunk.iter().zip(execute(chunk)).try_for_each(|(step, result)| {
            match result {
                Ok(executed) if executed.is_repeated => tally.repeated += 1,
                Ok(_) => tally.new += 1,
                Err(error) if keeps_going && is_refusal(&error) => {
                    tally.refused += 1;
                    refusals.push(format!("refused: line {}: {}", step.line, explain(&error).1));
                }
                Err(error) => {
                    let behind = match keeps_going || matches!(error, Error::UnknownKey { .. }) {
                        true => {
                            format!("the rows up to line {} may take effect", chunk[chunk.len() - 1].line)
                        }
                        false => "nothing behind it has taken effect".into(),
                    };
                    return Err(stop(step.line, tally, &behind, explain(&error)));
                }
            }
            Ok(())
        });
        if !refusals.is_empty() {
            bar.suspend(|| print::note(refusals.join("\n")));
        }
        counted?;
        let done = tally.new + tally.repeated + tally.refused;
        bar.set_position(done);
        if !keeps_going {
            size = adapted(size, sent.elapsed());
        }
        if began.elapsed() > SLOW_AFTER && done < plan.total() / 2 && std::mem::take(&mut may_advise) {
            bar.suspend(|| print::note(
                "note: this import waits between rows, so that it can stop at a refusal; --keep-going runs at full \
                 speed and lists the refused rows, and it is safe to interrupt the command and add that flag"
            ));
        }
    }
    if tally.refused > 0 {
        return Err(CommandError::failure(format!(
            "{total}: {tally}\nonce the causes are removed, {RUN_AGAIN}"
        )));
    }
    Ok(tally)
}

/// Whether `--keep-going` goes on after this error.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Declined { .. } | Error::Denied(_))
}

/// The size of the next chunk, after one of `size` has taken this long.
fn adapted(size: usize, took: Duration) -> usize {
    let factor = CHUNK_TIME.div_duration_f64(took).min(4.0);
    ((size as f64 * factor) as usize).clamp(FIRST_CHUNK, MAX_ADAPTED_CHUNK)
}

/// The exit code for an error, its cause, and the condition for another run.
pub(super) fn explain(error: &Error) -> (Exit, String, &'static str) {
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
            format!("{account} was never opened; nothing was done: check the spelling, or add --open-missing")
        }
        Error::Declined { cause: Cause::Exists, account } => {
            format!(
                "{account} was opened with another limit; nothing was done: delete the row, and use `bank client limit`"
            )
        }
        Error::Declined { cause: Cause::NotReserved, account } => format!(
            "{account} has no reservation under this key; nothing was done: import an export that includes its hold, \
             or, if that has expired here, make the payment under a new key and delete the line"
        ),
        other => other.to_string(),
    };
    (Exit::Failure, cause, "once the cause is removed")
}
