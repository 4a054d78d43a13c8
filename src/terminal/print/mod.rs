//! Standard output and standard error of the whole program.
//!
//! `println!` and its relatives panic if a stream cannot be written, for example on a full disk or
//! after its reader has closed a pipe. The program therefore prints only through this module, which
//! `tests/core/tidy` enforces. The progress bars write to standard error directly,
//! and ignore errors.
//!
//! Much of the output quotes users: keys, names, files. A terminal executes some characters instead
//! of showing them, so this module escapes them, except in what callers write to [`buffered`]
//! themselves.
//!
//! A *remark* is an informational line on standard output, and a *note* is a line on standard
//! error. If a server logs in JSON, both become records of that log.

pub mod layout;
pub(crate) mod progress;
pub mod queue;
pub(crate) mod waiting;

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, BufWriter, ErrorKind, IsTerminal, StdoutLock, Write};
use std::sync::OnceLock;

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};
use log::Level;
use serde::Serialize;
use serde_json::json;

use crate::base::os::whole;
use crate::base::types::text::{is_hidden, push_escaped};

/// The escape sequence that clears a terminal. [`escape_hidden`] keeps it only at the start of a
/// text.
pub(crate) const CLEAR: &str = "\x1b[H\x1b[2J\x1b[3J";

/// Set if this process logs in JSON: the name of its server, if its arguments have one.
static JSON_SERVER: OnceLock<Option<String>> = OnceLock::new();

/// Turns all further remarks and notes into JSON records of this server.
pub(crate) fn log_in_json(server: Option<String>) {
    JSON_SERVER.get_or_init(|| server);
}

pub(crate) fn logs_in_json() -> bool {
    JSON_SERVER.get().is_some()
}

/// A message as one line of JSON, if this process logs in that format.
pub(crate) fn json_record(level: Level, module: Option<&str>, message: impl Display) -> Option<String> {
    let server = JSON_SERVER.get()?;
    let record = json!({
        "time": format!("{:.6}", jiff::Timestamp::now()),
        "level": level.as_str().to_lowercase(),
        "server": server,
        "message": message.to_string(),
        "thread": std::thread::current().name(),
        "module": module,
    });
    Some(escape_hidden(&record.to_string()))
}

/// Writes a line to standard output and flushes it.
///
/// # Errors
///
/// The line cannot be written. [`delivered`] decides what this means for the command.
pub(crate) fn line(text: impl Display) -> io::Result<()> {
    let text = format!("{text}\n");
    let mut out = io::stdout().lock();
    out.write_all(for_stream(&text, &out).as_bytes())?;
    out.flush()
}

/// Whether a user at a terminal would see a question, and could type an answer.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && notes_go_to_terminal()
}

/// Asks a question, and returns whether the next line of standard input says yes.
pub(crate) fn confirm(question: impl Display) -> bool {
    note(question);
    whole::read_answer().is_ok_and(|answer| matches!(answer.trim().to_lowercase().as_str(), "yes" | "y"))
}

/// Adapts the whole program's output to where it goes.
///
/// Paragraphs are wrapped only for a terminal, so that `grep` finds a phrase in a pipe or a file.
/// Colours are off if `TERM` is `dumb` and `CLICOLOR_FORCE` is not set. The libraries that choose
/// colours do this by themselves, unless the environment contains `CI`.
pub fn adapt_to_terminal() {
    layout::set_wrapping(out_is_terminal());
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    // Only `CLICOLOR_FORCE` gives colours to a stream that is no terminal.
    let is_forced = AutoStream::choice(&Vec::new()) != ColorChoice::Never;
    if is_dumb && !is_forced {
        ColorChoice::Never.write_global();
    }
}

/// Prepares `text` for a stream: escapes hidden characters, and strips colours unless the stream is
/// a terminal that shows them.
fn for_stream(text: &str, stream: &impl anstream::stream::RawStream) -> String {
    let text = escape_hidden(text);
    match text.contains('\x1b') && AutoStream::choice(stream) == ColorChoice::Never {
        true => strip_str(&text).to_string(),
        false => text,
    }
}

/// Replaces control and invisible characters by escapes such as `\u202e`, which JSON reads as the
/// same character. Line feeds, tabs, colours and a leading [`CLEAR`] stay.
pub(crate) fn escape_hidden(text: &str) -> String {
    let is_colour = |rest: &str| {
        let parameters = rest.strip_prefix("\x1b[");
        parameters
            .is_some_and(|p| p.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').starts_with('m'))
    };
    let (clear, text) = text.strip_prefix(CLEAR).map_or(("", text), |rest| (CLEAR, rest));
    let mut escaped = String::with_capacity(text.len()) + clear;
    for (at, c) in text.char_indices() {
        if !is_hidden(c) || matches!(c, '\n' | '\t') || is_colour(&text[at..]) {
            escaped.push(c);
        } else {
            push_escaped(&mut escaped, c);
        }
    }
    escaped
}

/// Writes a value as one line of JSON, in which all hidden characters are escaped.
///
/// # Errors
///
/// The line cannot be written.
pub(crate) fn json_line(out: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    writeln!(out, "{}", escape_hidden(&serde_json::to_string(value)?))
}

/// Whether standard output shows colours.
pub(crate) fn has_colours() -> bool {
    AutoStream::choice(&io::stdout()) != ColorChoice::Never
}

/// Whether standard error shows colours.
pub(crate) fn notes_have_colours() -> bool {
    AutoStream::choice(&io::stderr()) != ColorChoice::Never
}

/// Writes an informational line to standard output. A failure to write it does not fail the command
/// or stop a server.
pub fn remark(text: impl Display) {
    delivered(line(json_record(Level::Info, None, &text).unwrap_or_else(|| text.to_string())));
}

/// Returns standard output for many lines, without any escaping. The caller flushes it to learn
/// whether they were written.
pub(crate) fn buffered() -> BufWriter<StdoutLock<'static>> {
    BufWriter::new(io::stdout().lock())
}

thread_local! {
    static IS_MUTED: Cell<bool> = const { Cell::new(false) };
}

/// Drops the notes and progress bars of this thread from now on.
pub(crate) fn mute_thread() {
    IS_MUTED.set(true);
}

/// Writes a line to standard error. A failure is ignored, because there is nowhere left to report
/// it.
pub fn note(text: impl Display) {
    if IS_MUTED.get() {
        return;
    }
    let text = text.to_string();
    let record = json_record(Level::Error, None, text.trim_prefix("error: "));
    // A single write keeps the lines of several processes apart.
    let text = record.unwrap_or(text) + "\n";
    let _ = queue::Stderr.write_all(for_stream(&text, &io::stderr()).as_bytes());
}

/// Whether a command's output was written successfully. A closed pipe is no failure, because a
/// reader such as `head` closes it once it has enough. Any other error is reported on standard
/// error.
pub(crate) fn delivered(written: io::Result<()>) -> bool {
    match written {
        Err(e) if e.kind() != ErrorKind::BrokenPipe => {
            note(format_args!("error: standard output cannot be written: {e}"));
            false
        }
        _ => true,
    }
}

/// Whether standard output is a terminal.
pub(crate) fn out_is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Whether the notes of this thread go to a terminal.
pub(crate) fn notes_go_to_terminal() -> bool {
    !IS_MUTED.get() && io::stderr().is_terminal()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_are_escaped_and_colours_stay() {
        let coloured = "\x1b[1;31mcafé\x1b[0m\tनमस्ते\n";
        assert_eq!(escape_hidden(coloured), coloured);
        assert_eq!(
            escape_hidden("a\u{202e}b\r\x1b]0;title\x07\x1b[2J"),
            r"a\u202eb\u000d\u001b]0;title\u0007\u001b[2J"
        );
        assert_eq!(escape_hidden(&format!("{CLEAR}\u{9b}")), format!("{CLEAR}\\u009b"));
    }

    #[test]
    fn json_keeps_its_meaning() {
        let text = "\\\u{202e}\u{7f}\u{9b}\x1b[31m\u{e0041}\n";
        let mut line = Vec::new();
        json_line(&mut line, &text).expect("memory");
        assert!(line.trim_ascii_end().iter().all(u8::is_ascii_graphic), "{line:?}");
        assert_eq!(serde_json::from_slice::<String>(&line).expect("JSON"), text);
    }
}
