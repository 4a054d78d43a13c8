//! Exit codes, and errors that carry one.

use std::fmt::Display;
use std::io;
use std::path::Path;

use crate::terminal::print;
use crate::terminal::print::layout::Tone;

/// The exit code of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    Success = 0,
    /// The command failed.
    Failure = 1,
    /// A file, flag or directory cannot be used. Nothing was started or changed.
    Usage = 2,
    /// The outcome of a transfer is unknown.
    Unknown = 3,
    /// A server cannot start yet, or its address has changed, so a later start may succeed
    /// (`EX_TEMPFAIL` of sysexits.h).
    NotYet = 75,
    Interrupted = 130,
}

/// Why a command ended before its work was done.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct CommandError {
    pub exit: Exit,
    pub message: String,
}

impl CommandError {
    pub fn new(exit: Exit, message: impl Display) -> CommandError {
        CommandError { exit, message: message.to_string() }
    }

    /// An error with [`Exit::Usage`].
    pub fn usage(message: impl Display) -> CommandError {
        CommandError::new(Exit::Usage, message)
    }

    /// An error with [`Exit::Failure`].
    pub fn failure(message: impl Display) -> CommandError {
        CommandError::new(Exit::Failure, message)
    }

    /// Puts `subject: ` before the message.
    pub fn about(self, subject: impl Display) -> CommandError {
        CommandError { message: format!("{subject}: {}", self.message), ..self }
    }

    /// Like [`CommandError::report`], for messages that need no `error:` before them.
    pub fn report_plain(&self) -> Exit {
        print::note(self);
        self.exit
    }

    /// Prints the error on standard error, and returns the exit code.
    pub fn report(&self) -> Exit {
        if print::logs_in_json() {
            return self.report_plain();
        }
        print::note(format_args!("{} {}", Tone::Bad.paint("error:"), self.message));
        self.exit
    }
}

/// Converts any error into a [`CommandError`], with `subject: ` before its message.
pub trait ResultExt<T> {
    fn or_usage(self, subject: impl Display) -> Result<T, CommandError>;
    fn or_failure(self, subject: impl Display) -> Result<T, CommandError>;
}

impl<T, E: Display> ResultExt<T> for Result<T, E> {
    fn or_usage(self, subject: impl Display) -> Result<T, CommandError> {
        self.map_err(|e| CommandError::usage(e).about(subject))
    }

    fn or_failure(self, subject: impl Display) -> Result<T, CommandError> {
        self.map_err(|e| CommandError::failure(e).about(subject))
    }
}

/// Returns the subject of an error about a file, such as `a.csv: cannot be read`, where `verb` is
/// `read`.
pub(crate) fn cannot_be(verb: &str, path: &Path) -> String {
    format!("{}: cannot be {verb}", path.display())
}

/// Prints the result of a command. Returns `exit`, or [`Exit::Failure`] if the result cannot be
/// written.
pub fn deliver(result: impl Display, exit: Exit) -> Exit {
    after_output(print::line(result), exit)
}

/// Like [`deliver`], for a command that has tried to write its result itself.
pub(crate) fn after_output(written: io::Result<()>, exit: Exit) -> Exit {
    if print::delivered(written) { exit } else { Exit::Failure }
}
