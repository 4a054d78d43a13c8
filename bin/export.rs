//! The arguments of `bank export`.

use clap::Args;
use shardpaxosbank::internal::operate::export::{
    ExportArgs, ExportFormat, ExportStart, ExportSubject, JournalRange,
};
use shardpaxosbank::ledger::{Date, Moment, Stamp};

use crate::ConfigFlag;

const TIME_HELP: &str = "\
A time is a day in UTC such as 2026-11-30, a time such as 2026-11-30T14:05:00Z,
Unix milliseconds, or a stamp. A range includes both of its ends, unless a time
begins with '('. For example:

  bank export --from 2026-11-01 --to 2026-11-30 > november.csv
  bank export --date-from 2019-01-01 --date-to 2019-12-31 > 2019.csv
  bank export --accounts --at 2026-11-30 > balances.csv
  bank export --accounts --date-to 2026-11-30 > by-value-date.csv
  bank export --json --follow --from '(1798236286123-145600000002'

The exit code is 1 if the export fails partway, for example on a full disk, and
130 after Ctrl-C or kill. A second signal stops it even if output is blocked.";

#[derive(Args)]
#[command(after_help = TIME_HELP)]
pub struct Export {
    /// Begin at this time instead of the first entry.
    #[arg(long, value_name = "TIME")]
    from: Option<ExportStart>,
    /// End at this time instead of the present.
    #[arg(long, value_name = "TIME")]
    to: Option<Moment>,
    /// Leave out entries whose value date is before this day.
    #[arg(long, value_name = "DAY", conflicts_with_all = ["accounts", "at"])]
    date_from: Option<Date>,
    /// Leave out entries whose value date is after this day, also from the balances of --accounts.
    #[arg(long, value_name = "DAY")]
    date_to: Option<Date>,
    /// Wait for new entries, and write them as they come.
    #[arg(long)]
    follow: bool,
    /// Write a line of JSON for every entry, instead of a row of CSV for every transfer.
    #[arg(long)]
    json: bool,
    /// List all named accounts, with their balances, limits and states.
    #[arg(long, conflicts_with_all = ["from", "to", "follow"])]
    accounts: bool,
    /// List the accounts as they were at this time.
    #[arg(long, value_name = "TIME", requires = "accounts", conflicts_with_all = ["from", "to", "follow"])]
    at: Option<Moment>,
    #[command(flatten)]
    config: ConfigFlag,
}

impl Export {
    pub fn args(self) -> ExportArgs {
        let from = self.from.unwrap_or(ExportStart::FIRST);
        let to = self.to.map_or(Stamp::MAX, Moment::end);
        let subject = match self.accounts {
            true => ExportSubject::Accounts {
                at: self.at.map(Moment::end).filter(|at| *at != Stamp::MAX),
                date_to: self.date_to,
            },
            false => ExportSubject::Journal(JournalRange {
                from,
                to,
                is_followed: self.follow,
                date_from: self.date_from,
                date_to: self.date_to,
            }),
        };
        let format = if self.json { ExportFormat::Json } else { ExportFormat::Csv };
        ExportArgs { config: self.config.path, subject, format }
    }
}
