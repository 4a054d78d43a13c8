//! Executes the prompt's commands that are requests of the [grammar](crate::ledger::grammar), which
//! Redis clients also use.

use crate::base::types::Reason;
use crate::calls::results;
use crate::cli::answer;
use crate::cli::request::{BegunRequest, TypedRequest};
use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::runner::Runner;
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print;
use crate::terminal::print::layout::{Tone, fold, key_text, stack};

/// Executes a request, and describes the result.
pub(super) fn execute(runner: &mut Runner, typed: &TypedRequest) -> Result<String, CommandError> {
    let (mut op, generated_key_note) =
        match typed.begin(|op| answer::reading(op, results::of_any(op, runner.request(op)?, None))) {
            Ok(BegunRequest::Operation(op, generated_key_note)) => (op, generated_key_note),
            Ok(BegunRequest::Answer(text)) => return Ok(text),
            Err(error) if error.exit == Exit::Interrupted => return Err(error),
            Err(error) => return Ok(format_error(error)),
        };
    // The prompt is its own coordinator, so there is no gateway that would fill in the user.
    if let (Op::Ledger { user, .. }, Some(security)) = (&mut op, runner.servers.context().security()) {
        *user = security.user().unwrap_or_default().into();
    }
    if let Some(note) = generated_key_note {
        print::remark(note);
    }
    let outcome = runner.request(&op)?;
    let outages = match outcome.is_unknown() || outcome.reason() == Some(Reason::NoQuorum) {
        true => runner.servers.health().outages(),
        false => Vec::new(),
    };
    let result =
        format_result(&op, &outcome, typed.describe(&op, results::of_any(&op, outcome.clone(), None)));
    Ok(stack([result, fold(&stack(outages))]))
}

/// Describes the final outcomes that have arrived since the last call, for requests whose outcome
/// was unknown at first.
pub(super) fn late_outcomes(runner: &mut Runner) -> String {
    stack(runner.take_late_outcomes().into_iter().map(|(op, outcome)| {
        let what = match &op {
            Op::Ledger { request, .. } => request.decode().to_string(),
            _ if let Some(key) = op.numbered_key() => format!("the key {}", key_text(key)),
            _ => "an earlier request".into(),
        };
        let result =
            format_result(&op, &outcome, answer::describe(&op, results::of_any(&op, outcome.clone(), None)));
        format!("{}\n{result}", fold(&format!("Now known: {what}")))
    }))
}

/// Formats a result in the words of `bank client`, except that a stamp gets a sentence. `bank
/// client` prints it bare, because scripts read it.
fn format_result(op: &Op, outcome: &Outcome, described: Result<String, CommandError>) -> String {
    match described {
        Ok(stamp)
            if matches!(outcome, Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))) =>
        {
            format!("{} with the stamp {stamp}", Tone::Good.paint("committed"))
        }
        Ok(text) if op.is_transaction() => Tone::Good.paint(text),
        Ok(text) => text,
        Err(error) => format_error(error),
    }
}

fn format_error(error: CommandError) -> String {
    answer::painted(&CommandError { message: fold(&error.message), ..error })
}
