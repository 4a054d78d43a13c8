//! `bank import`: opens the accounts or makes the transfers that a CSV file lists.
//!
//! `source` makes a decoded copy of the file, which is then read three times, a row at a time:
//!
//! 1. `reading` learns how the columns spell amounts (`amount`) and dates (`date`).
//! 2. `check` builds every request, and compares their keys.
//! 3. `send` builds them again, and executes them.
//!
//! `table` finds the header and the rows below it.

mod amount;
mod check;
mod date;
mod reading;
mod send;
mod source;
mod table;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;

use crate::client::Bank;
use crate::exit::{CommandError, Exit, ResultExt, after_output};
use crate::health::poll::is_down;
use crate::ledger::{Kind, Request};
use crate::operate::configuration::{self, advise_start};
use crate::operate::csv::{self, RowError};
use crate::print;
use crate::print::layout::Tone;
use crate::signals::interrupt_or_exit;
pub use date::DateOrder;
use reading::Reading;
use source::Source;
pub use table::Contents;

/// The arguments of `bank import`.
pub struct ImportArgs {
    pub config: PathBuf,
    pub file: PathBuf,
    pub contents: Contents,
    /// The order in dates such as `03/04/2026`. Without one, the column has to show it.
    pub date_order: Option<DateOrder>,
    /// Print the requests instead of sending them.
    pub is_dry_run: bool,
}

/// Why a file cannot be imported. Each message has the cause and a remedy.
#[derive(Debug, thiserror::Error)]
enum Mistake {
    #[error("{0}")]
    File(String),
    #[error("line {0}: {1}")]
    Line(usize, String),
    #[error(transparent)]
    Row(#[from] RowError),
    #[error("cannot be read into a temporary copy: {0}; check the file, and the room in $TMPDIR or /tmp")]
    Io(#[from] io::Error),
}

impl Mistake {
    fn at(line: usize, what: impl Display) -> Mistake {
        Mistake::Line(line, what.to_string())
    }
}

/// Checks the whole file, and then imports it.
///
/// # Errors
///
/// [`Exit::Usage`] if nothing was sent, [`Exit::Failure`] after a refusal, and [`Exit::Unknown`] if
/// the last request that was sent may or may not take effect.
pub fn import(args: &ImportArgs) -> Result<Exit, CommandError> {
    let name = args.file.display();
    let config = (!args.is_dry_run).then(|| configuration::load(&args.config)).transpose()?;
    let source = Source::open(&args.file).or_usage(&name)?;
    let reading = Reading::new(source, args.contents, args.date_order).or_usage(&name)?;
    let checked = check::check(&reading).or_usage(&name)?;
    for note in reading.notes().into_iter().chain(checked.note()) {
        print::note(format_args!("note: {name}: {note}"));
    }
    let Some(config) = config else { return show(&reading).or_failure(&name) };
    if is_down(&config.context) {
        return Err(CommandError::usage(advise_start(&config.context, &args.config)));
    }
    let bank = Bank::connect_to(&config).map_err(CommandError::usage)?;
    let execute = |request| bank.execute(request);
    send::send(&reading, checked.requests, &interrupt_or_exit()?, execute).map_err(|e| e.about(&name))?;
    let done = args.contents.counted(checked.requests);
    print::remark(Tone::Good.paint(format!("the bank has the {done} of {name}")));
    Ok(Exit::Success)
}

/// Prints the file as it is understood, with plain spellings.
fn show(reading: &Reading) -> Result<Exit, Mistake> {
    let mut out = print::buffered();
    let mut written = writeln!(out, "{}", reading.contents().header());
    let mut entries = reading.entries()?;
    while written.is_ok()
        && let Some(entry) = entries.read()?
    {
        // A colour in a memo must not reach the terminal either.
        let rows = print::escape_hidden(&rows_of(&entry.request)).replace('\x1b', r"\u001b");
        written = out.write_all(rows.as_bytes());
    }
    Ok(after_output(written.and_then(|()| out.flush()), Exit::Success))
}

/// The rows for a request, with the columns of [`Contents::header`].
fn rows_of(request: &Request) -> String {
    let account = csv::cell(request.account().as_str());
    if let Kind::Open(limit) = request.kind() {
        return format!("{account},{limit}\n");
    }
    let (key, memo) = (csv::cell(request.key.as_deref().unwrap_or_default()), csv::cell(&request.memo));
    let date = request.date.map(|date| date.to_string()).unwrap_or_default();
    let rows = request.transfers().iter().map(|transfer| {
        let [from, to] = [&transfer.from, &transfer.to].map(|account| csv::cell(account.as_str()));
        format!("{key},{from},{to},{},{account},{date},{memo}\n", transfer.amount)
    });
    rows.collect()
}
