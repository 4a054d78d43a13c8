//! `bank export`: writes the journal, or all named accounts, to standard output.
//!
//! A background thread reads the pages from the bank (`read`). Meanwhile the main thread formats
//! (`format`) and writes them (`write`), so it also notices Ctrl-C while the reader waits for the
//! bank. At most 50 pages are in memory. An export of balances by value date also keeps
//! a sum for each account that has entries with a later date.

mod format;
mod read;
mod stretches;
mod write;

use std::path::PathBuf;
use std::str::FromStr;

use crossbeam::channel::bounded;

use crate::client::Bank;
use crate::client::config_reload::ReloadedConfig;
use crate::ledger::{Date, Entry, Invalid, Moment, Stamp};
use crate::node::health::poll::is_down;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, ResultExt};
pub use format::ExportFormat;
use read::ExportReader;

/// The arguments of `bank export`.
pub struct ExportArgs {
    pub config: PathBuf,
    pub subject: ExportSubject,
    pub format: ExportFormat,
}

/// The data that an export lists.
#[derive(Clone, Copy)]
pub enum ExportSubject {
    Journal(JournalRange),
    /// The accounts at one point in time. Their balances exclude entries with a value date after
    /// `date_to`.
    Accounts {
        at: Option<Stamp>,
        date_to: Option<Date>,
    },
}

/// A range of the journal. Both ends are inclusive.
#[derive(Clone, Copy)]
pub struct JournalRange {
    pub from: ExportStart,
    pub to: Stamp,
    /// Whether the export waits for future entries, like `tail -f`.
    pub is_followed: bool,
    /// The first value date that the export lists.
    pub date_from: Option<Date>,
    /// The last value date that the export lists.
    pub date_to: Option<Date>,
}

impl JournalRange {
    fn includes_date_of(&self, entry: &Entry) -> bool {
        self.date_from.is_none_or(|first| value_date(entry) >= Some(first))
            && self.date_to.is_none_or(|last| value_date(entry) <= Some(last))
    }
}

/// Returns the value date of an entry. An entry without one is assigned to the day of its stamp, so
/// that the exports of all years together contain every entry once.
fn value_date(entry: &Entry) -> Option<Date> {
    entry.date.or_else(|| entry.stamp.to_rfc3339().split_once('T')?.0.parse().ok())
}

/// The time at which an export begins.
#[derive(Clone, Copy)]
pub struct ExportStart {
    stamp: Stamp,
    /// Whether the time was given as exclusive, with `(`. The user then already has the entries up
    /// to that time.
    is_continued: bool,
}

impl ExportStart {
    /// The beginning of the journal.
    pub const FIRST: ExportStart = ExportStart { stamp: Stamp::ZERO, is_continued: false };
}

impl FromStr for ExportStart {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<ExportStart, Invalid> {
        Ok(ExportStart { stamp: text.parse::<Moment>()?.start(), is_continued: text.starts_with('(') })
    }
}

/// Writes the export.
///
/// # Errors
///
/// [`Exit::Usage`] if it cannot begin, [`Exit::Failure`] if it is incomplete, and
/// [`Exit::Interrupted`] after a signal.
pub fn export(args: &ExportArgs) -> Result<Exit, CommandError> {
    let ExportArgs { subject, format, .. } = *args;
    let range = if let ExportSubject::Journal(range) = subject { Some(range) } else { None };
    if range.is_some_and(|range| range.from.stamp > range.to) {
        return Err(CommandError::usage("--from is after --to; give the earlier time to --from"));
    }
    if range.and_then(|range| range.date_from.zip(range.date_to)).is_some_and(|(first, last)| first > last) {
        return Err(CommandError::usage(
            "--date-from is after --date-to; give the earlier day to --date-from",
        ));
    }
    let config = configuration::load(&args.config)?;
    if !range.is_some_and(|range| range.is_followed) && is_down(&config.context) {
        return Err(CommandError::usage(advise_start(&config.context, &args.config)));
    }
    // The servers may move while an export follows the journal.
    let file = args.config.is_file().then(|| ReloadedConfig::open(&args.config)).transpose();
    let file = file.map_err(CommandError::usage)?.and_then(|(_, file)| file);
    let bank = Bank::start(&config, file).map_err(CommandError::usage)?;
    let (send, events) = bounded(3 * stretches::STRETCH_PAGES);
    let read = move || ExportReader::new(bank, send).run(subject);
    std::thread::Builder::new().spawn(read).or_usage("no thread can read from the bank")?;
    write::write(&events, format, format.header(&subject))
}
