//! The errors in a row of a set file, or in a transaction that a user types.

use std::fmt::Display;

use super::cell::{excerpt, is_formula_error};

/// Text that cannot be understood. Its message is one line, which also names what is accepted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RowMistake {
    /// The text is not a valid spelling of an account, a server, a list or the like.
    #[error("malformed {kind} {}{}; accepted: {accepted}", excerpt(text), broken_formula(text))]
    Malformed { kind: String, text: String, accepted: String },
    /// The parts are well formed, but they are incomplete, too large, or contradict each other.
    #[error("{what}; accepted: {accepted}")]
    Invalid { what: String, accepted: String },
    #[error("a transfer is FROM,TO,AMOUNT, as in 100,501,8")]
    NoTransfer,
    #[error(
        "{} is a named account, which set files and lists of transfers do not take; accepted: numbered accounts. \
         Named ones work in requests of `bank client`, the prompt and Redis clients, such as `transfer alice/EUR bob/EUR 5`",
        excerpt(.0)
    )]
    NamedAccount(String),
    /// The name is well formed, but the bank has no such server.
    #[error("unknown server {}; accepted: {accepted}", excerpt(name))]
    UnknownServer { name: String, accepted: String },
}

/// A mistake with its line number.
pub type MistakeAtLine = (usize, RowMistake);

pub(super) fn malformed(kind: &str, text: &str, accepted: impl Display) -> RowMistake {
    RowMistake::Malformed { kind: kind.into(), text: text.into(), accepted: accepted.to_string() }
}

pub(super) fn invalid(what: impl Display, accepted: impl Display) -> RowMistake {
    RowMistake::Invalid { what: what.to_string(), accepted: accepted.to_string() }
}

fn broken_formula(text: &str) -> &'static str {
    if is_formula_error(text) { ", the error of a formula in a spreadsheet" } else { "" }
}
