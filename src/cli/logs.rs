//! The two formats of diagnostic logging: lines of text, and one JSON object per line.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::ffi::OsString;
use std::io::Write;

use env_logger::{Target, WriteStyle};
use log::LevelFilter;
use serde_json::Value;

use crate::terminal::exit::CommandError;
use crate::terminal::print;

/// The environment variable that chooses the format of a server's log.
const FORMAT_VARIABLE: &str = "BANK_LOG_FORMAT";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

impl LogFormat {
    /// Returns the format that the environment selects.
    pub(crate) fn requested() -> Result<LogFormat, CommandError> {
        let value = std::env::var_os(FORMAT_VARIABLE).unwrap_or_default();
        match value.to_ascii_lowercase().to_str() {
            Some("" | "text") => Ok(LogFormat::Text),
            Some("json") => Ok(LogFormat::Json),
            _ => Err(CommandError::usage(format!("{FORMAT_VARIABLE} is {value:?}; it must be text or json"))),
        }
    }
}

/// Switches to JSON logging if the command line `words` starts a server and the environment selects
/// that format. This runs before the command line is parsed, so that usage errors are JSON too.
///
/// # Errors
///
/// The environment variable is set to an unknown format.
pub fn choose_format(words: &[OsString]) -> Result<(), CommandError> {
    if words.get(1).is_some_and(|command| command == "node") && LogFormat::requested()? == LogFormat::Json {
        print::log_in_json(server_in(words));
        std::panic::set_hook(Box::new(|panic| {
            let backtrace = Backtrace::capture();
            match backtrace.status() {
                BacktraceStatus::Captured => print::note(format_args!("{panic}\n{backtrace}")),
                _ => print::note(panic),
            }
            print::queue::flush();
        }));
    }
    Ok(())
}

/// Returns the value of `--server` in its canonical spelling (`S3`), if it has the form of a server
/// name.
fn server_in(words: &[OsString]) -> Option<String> {
    let mut words = words.iter().filter_map(|word| word.to_str());
    let name = match words.find_map(|word| word.strip_prefix("--server"))? {
        "" => words.next()?,
        attached => attached.strip_prefix('=')?,
    };
    let number: u16 = name.strip_prefix(['S', 's', 'N', 'n'])?.parse().ok()?;
    Some(format!("S{number}"))
}

/// Starts logging to standard error, with the filter in `RUST_LOG` if that is set. A server logs
/// through a queue, so it never blocks on standard error.
pub fn begin(is_server: bool) {
    let default = if is_server { "info" } else { "error" };
    if is_server {
        print::queue::start();
    }
    let style = match std::env::var("RUST_LOG_STYLE").as_deref() {
        Ok("always") => WriteStyle::Always,
        Ok("never") => WriteStyle::Never,
        _ if print::notes_have_colours() => WriteStyle::Always,
        _ => WriteStyle::Never,
    };
    let wanted = std::env::var("RUST_LOG").unwrap_or_else(|_| default.into());
    // The logger would report an invalid filter in plain text, which would break a JSON log.
    let is_filter_invalid = print::logs_in_json() && !is_filter(&wanted);
    env_logger::Builder::new()
        .write_style(style)
        .target(Target::Pipe(Box::new(print::queue::Stderr)))
        .parse_filters(if is_filter_invalid { default } else { &wanted })
        .format(|out, record| {
            let level = record.level();
            let target = record.target();
            if let Some(line) = print::json_record(level, Some(target), record.args()) {
                return writeln!(out, "{line}");
            }
            // Each server's thread carries its name, and many servers may write to one log.
            let time = jiff::Timestamp::now();
            let thread = std::thread::current();
            let name = thread.name().unwrap_or("-");
            let style = out.default_level_style(level);
            let what = print::escape_hidden(&record.args().to_string());
            writeln!(out, "[{time:.6} {style}{level:<5}{style:#} {name} {target}] {what}")
        })
        .init();
    if is_filter_invalid {
        log::warn!(
            "RUST_LOG is {wanted:?}, which is no filter such as shardpaxosbank=debug; {default} applies"
        );
    }
}

/// Whether the logger accepts this value of `RUST_LOG`: `module=level,…/text`.
fn is_filter(filter: &str) -> bool {
    let (directives, text) = filter.split_once('/').unwrap_or((filter, ""));
    let mut levels = directives.split(',').filter_map(|directive| Some(directive.split_once('=')?.1.trim()));
    !text.contains('/') && levels.all(|level| level.is_empty() || level.parse::<LevelFilter>().is_ok())
}

/// Extracts the human-readable message from a server's log line in either format.
pub(crate) fn message_of(line: &str) -> String {
    let record = serde_json::from_str::<Value>(line).unwrap_or_default();
    record["message"].as_str().unwrap_or(line).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_is_found_in_every_spelling() {
        let server = |line: &str| server_in(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert_eq!(server("bank node --format --server S4").as_deref(), Some("S4"));
        assert_eq!(server("bank node --server=n12 --format").as_deref(), Some("S12"));
        assert_eq!(
            ["bank node", "bank node --server", "bank node --server Sx"].map(server),
            [None, None, None]
        );
    }

    #[test]
    fn filters_with_mistakes_are_recognised() {
        assert!(["", "info", "mio", "warn, shardpaxosbank=DEBUG,mio=/a=b"].into_iter().all(is_filter));
        assert!(!["a=loud", "a=info=debug", "info/a/b"].into_iter().any(is_filter));
    }
}
