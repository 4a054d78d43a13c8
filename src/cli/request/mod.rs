//! The requests of the [grammar](crate::ledger::grammar), as people type them for `bank client` and
//! at a prompt.
//!
//! People may do three things that Redis clients may not. They may write an option as a flag, such
//! as `--key rent`, in any position. They may leave out the idempotency key of a new request for
//! named accounts, which is then generated and shown. And they may ask for JSON instead of a table.
//!
//! Deliberately absent: code specific to one request. The grammar defines the syntax and the help
//! of each.

mod manual;
mod reading;
mod words;

use std::sync::Arc;

pub use manual::{Keyword, MANUAL, ManualPage, NOTES, READING_NOTES, summary};
pub(crate) use words::split;

use crate::base::types::text::json_line;
use crate::calls::ReadOutcome;
use crate::calls::failure::Failure;
use crate::calls::results::{self, Success};
use crate::cli::answer;
use crate::client::ledger::with_random_key_if_missing;
use crate::coordinator::Op;
use crate::ledger::grammar::{self, Command};
use crate::ledger::read::Read;
use crate::ledger::{Invalid, Reading, Request};
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::stack;

/// A request that a user has typed. It is valid, except that its key may still have to be
/// generated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TypedRequest {
    command: Command,
    is_json: bool,
}

/// The state of a request after [`TypedRequest::begin`] has done its reads.
pub(super) enum BegunRequest {
    /// The request only reads, and this is its formatted answer.
    Answer(String),
    /// The operation that remains to be executed, and a line that shows its key if the key was
    /// generated. Callers print the line before they send anything, so that the user has the key
    /// even if the program dies.
    Operation(Op, Option<String>),
}

impl TypedRequest {
    /// Parses and checks a request. Returns `None` if the grammar has no such request.
    pub fn parse(words: &[String]) -> Option<Result<TypedRequest, Invalid>> {
        let (words, is_json) = words::flags_to_keywords(words);
        let parsed = grammar::parse(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())?;
        let checked = words::check_pairs(&words)
            .and(parsed)
            .map(|command| TypedRequest { command, is_json })
            .and_then(|typed| typed.check().map(|()| typed));
        Some(checked.map_err(|mistake| punctuation_error(&words, &mistake).unwrap_or(mistake)))
    }

    fn check(&self) -> Result<(), Invalid> {
        match self.with_key().0.check() {
            // `with_key` has generated a key wherever it may, so a key that is still missing must
            // name an earlier request.
            Err(Invalid::NoKey) => Err(Invalid::Syntax(
                "the KEY is missing; add that of the earlier request to which this one refers".into(),
            )),
            checked => checked,
        }
    }

    /// Returns the command with a generated key if it needs one, and that key. Each call generates
    /// another one.
    fn with_key(&self) -> (Command, Option<String>) {
        match &self.command {
            Command::Write(request) if request.lacks_key() => {
                let request = with_random_key_if_missing(Request::clone(request), rand::random);
                let key = request.key.as_deref().map(String::from);
                (Command::Write(Arc::new(request)), key)
            }
            command => (command.clone(), None),
        }
    }

    /// Answers a request that only reads the past. For any other request, returns the operation to
    /// execute, after the read on which it depends, if any. `execute` runs one query.
    pub(super) fn begin(
        &self,
        mut execute: impl FnMut(&Op) -> Result<Reading, CommandError>,
    ) -> Result<BegunRequest, CommandError> {
        let (command, key) = self.with_key();
        let Command::Read(read) = &self.command else {
            return Ok(BegunRequest::Operation(
                command.into(),
                key.map(|key| format!("made up the key {key}")),
            ));
        };
        match read.follow_up() {
            None => reading::run(Read::clone(read), self.is_json, execute).map(BegunRequest::Answer),
            Some(follow_up) => {
                let request =
                    results::next_write(follow_up, &execute(&command.into())?).map_err(answer::aborted)?;
                Ok(BegunRequest::Operation(Op::ledger(request), None))
            }
        }
    }

    /// Like [`answer::describe`], for an operation of this request.
    pub(super) fn describe(&self, op: &Op, result: Result<Success, Failure>) -> Result<String, CommandError> {
        match (&self.command, result) {
            (Command::Account(_), Ok(Success::Read(ReadOutcome::Account(info)))) if self.is_json => {
                Ok(json_line(&info.to_json()))
            }
            (Command::Account(_), Ok(Success::Read(ReadOutcome::Account(info)))) => {
                Ok(stack(info.fields().map(|(name, value)| format!("{name:11}{value}"))))
            }
            (_, result) => answer::describe(op, result),
        }
    }
}

/// Returns a better error for a request that is punctuated like a row of a set file. Names may
/// contain parentheses and commas, so the grammar reads them as parts of a name.
fn punctuation_error(words: &[&str], mistake: &Invalid) -> Option<Invalid> {
    let is_in_list = |name: &str| name.rsplit('/').next().is_some_and(|end| end.contains([',', ';', ')']));
    let is_punctuated = match mistake {
        Invalid::Currency(name) => is_in_list(name),
        Invalid::NoCurrency(word) | Invalid::Amount(word) => word.starts_with('(') || word.ends_with(')'),
        Invalid::Syntax(_) => words.get(1).is_some_and(|word| word.contains('/') && is_in_list(word)),
        _ => false,
    };
    if !is_punctuated {
        return None;
    }
    let example = ManualPage::of(words[0])?.example;
    Some(Invalid::Syntax(format!(
        "only spaces separate the words of this request; leave out parentheses and commas, as in `{example}`"
    )))
}
