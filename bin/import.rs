//! The arguments of `bank import`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use shardpaxosbank::internal::operate::import::{
    CsvLayout, DateOrder, Decimals, ImportArgs, Renamed, RowFilter, parse_currency,
};
use shardpaxosbank::ledger::{Limit, Moment};

use crate::ConfigFlag;

const FILE_HELP: &str = "\
The header names the columns key, from, to and amount, and may name account,
currency, date, memo, ref and leg. Amounts are whole minor units, unless
--decimals is given. For a file with other columns, the error proposes flags.

  key,from,to,amount,date,memo
  pay-11,world/EUR,alice/EUR,250000,2026-11-02,Salary
  rent-11,alice/EUR,bob/EUR,90050,2026-11-03,Rent

Adjacent rows with one account and key are one transaction. The whole file is
checked first, and any doubt about money ends the run with exit code 2 and the
flags that settle it. The import then follows the file's order, stops at a
refusal, and is safe to run again. It keeps a copy of the file in $TMPDIR.

A statement may have the columns debit, credit, direction and balance. Its
running balances are checked, unless --column balance= is given. Fees are read
only with --column fee=NAME. Without a column named key, references are read
only with --column ref=NAME. Request keys and metadata are read from the output
of `bank export`, and from other files only with --column request_key=NAME and
--column metadata=NAME. Metadata is a JSON object.";

const LAYOUT: &str = "Layout of a CSV file";

#[derive(Args)]
#[command(after_help = FILE_HELP, group = ArgGroup::new("reads_statements").multiple(true))]
pub struct Import {
    /// The CSV file, or the output of `bank export --json`.
    file: PathBuf,
    /// Open the accounts of a file with the column account, and optionally limit. With
    /// --column state=NAME, also freeze and close them as listed.
    #[arg(long)]
    accounts: bool,
    /// Check the file and print its rows as they are understood. This needs no bank, except with
    /// --undo.
    #[arg(long)]
    dry_run: bool,
    /// List refused rows instead of stopping at the first one. This is much faster.
    #[arg(long)]
    keep_going: bool,
    /// First open the accounts that do not exist yet, with this overdraft limit in minor units, or
    /// none.
    #[arg(long, value_name = "LIMIT", conflicts_with = "accounts")]
    open_missing: Option<Limit>,
    /// Take rows that may be booked in another form for further payments.
    #[arg(long, conflicts_with = "accounts")]
    allow_similar_rows: bool,
    /// Take such rows for booked, if entries have their accounts and amounts.
    #[arg(long, conflicts_with_all = ["accounts", "undo"])]
    skip_similar_rows: bool,
    /// Accept a JSON export that begins after the bank's backup, or ends before --until.
    #[arg(long, conflicts_with_all = ["accounts", "undo"])]
    allow_gap: bool,
    /// Reverse the payments that imports have made from the rows of the file. A statement needs
    /// --statement-of and --currency. With --dry-run, print the reversals.
    #[arg(long, group = "reads_statements", conflicts_with_all = ["accounts", "until"])]
    undo: bool,
    /// Let --undo override overdraft limits and freezes.
    #[arg(long, requires = "undo")]
    force: bool,
    /// Leave out the entries of a JSON export that follow this stamp or time. With '(' before it,
    /// leave out that stamp too.
    #[arg(long, value_name = "TIME", conflicts_with = "accounts")]
    until: Option<Moment>,
    #[command(flatten)]
    config: ConfigFlag,
    /// Read a column under another name, as in from=Payer. Payer#2 is the second column of that
    /// name, and #4 the fourth of the file. An empty name ignores the column.
    #[arg(long, value_name = "COLUMN=NAME", help_heading = LAYOUT)]
    column: Vec<Renamed>,
    /// Read major units: with 2, 10.50 is 1050 and 7 is 700. Write exceptions as in 2,JPY=0.
    #[arg(long, value_name = "N", value_delimiter = ',', help_heading = LAYOUT)]
    decimals: Vec<Decimals>,
    /// The mark before decimals, which decides what 1.500 means.
    #[arg(long, value_name = "MARK", value_parser = [".", ","], help_heading = LAYOUT)]
    decimal_mark: Option<String>,
    /// Add this currency to names without one.
    #[arg(long, value_name = "CODE", value_parser = parse_currency, help_heading = LAYOUT)]
    currency: Option<String>,
    /// Book rows that have only one account against this one, such as world.
    #[arg(long, value_name = "NAME", group = "reads_statements", conflicts_with = "accounts", help_heading = LAYOUT)]
    counter_account: Option<String>,
    /// The account of the rows that --counter-account applies to, if the file does not name it.
    #[arg(long, value_name = "NAME", requires = "reads_statements", conflicts_with = "accounts", help_heading = LAYOUT)]
    statement_of: Option<String>,
    /// Make each key from the row's accounts, amount, date and memo, and from these columns.
    #[arg(long, value_name = "NAMES", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    #[arg(conflicts_with = "accounts", help_heading = LAYOUT)]
    derive_keys: Option<Vec<String>>,
    /// Pay equal rows of one transaction as often as they are listed.
    #[arg(long, conflicts_with = "accounts", help_heading = LAYOUT)]
    allow_equal_rows: bool,
    /// Skip rows with the amount 0, or with the same account on both sides.
    #[arg(long, conflicts_with = "accounts", help_heading = LAYOUT)]
    skip_no_ops: bool,
    /// Leave out the rows with this value in a column of the file, as in Status=Pending. Case is
    /// ignored, and an empty value matches empty cells. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", help_heading = LAYOUT)]
    skip_rows: Vec<RowFilter>,
    /// Book the rows with this value, although it suggests that they are no payments, as in
    /// Status=Pending. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with = "accounts", help_heading = LAYOUT)]
    book_rows: Vec<RowFilter>,
    /// Ignore a column, although it seems to hold amounts or states. Can be repeated.
    #[arg(long, value_name = "NAME", help_heading = LAYOUT)]
    ignore_column: Vec<String>,
    /// Accept quoted cells that go on over lines which look like rows.
    #[arg(long, help_heading = LAYOUT)]
    allow_line_breaks: bool,
    /// Read the first row as data. Give the columns by position, as in --column amount=#3.
    #[arg(long, conflicts_with = "header", help_heading = LAYOUT)]
    no_header: bool,
    /// Read the first row as a header, although it looks like data.
    #[arg(long, help_heading = LAYOUT)]
    header: bool,
    /// Read 03/04/2026 as 3 April.
    #[arg(long, conflicts_with_all = ["month_first", "accounts"], help_heading = LAYOUT)]
    day_first: bool,
    /// Read 03/04/2026 as March 4.
    #[arg(long, conflicts_with = "accounts", help_heading = LAYOUT)]
    month_first: bool,
}

impl Import {
    pub fn args(self) -> ImportArgs {
        let day_first = self.day_first.then_some(DateOrder::DayFirst);
        let layout = CsvLayout {
            lists_accounts: self.accounts,
            renamed: self.column,
            decimals: self.decimals,
            decimal_mark: self.decimal_mark.and_then(|mark| mark.chars().next()),
            currency: self.currency,
            counter_account: self.counter_account,
            statement_of: self.statement_of,
            key_columns: self.derive_keys,
            allows_equal_rows: self.allow_equal_rows,
            skips_no_ops: self.skip_no_ops,
            skipped_rows: self.skip_rows,
            booked_rows: self.book_rows,
            ignored_columns: self.ignore_column,
            allows_line_breaks: self.allow_line_breaks,
            has_header: (self.header || self.no_header).then_some(self.header),
            date_order: day_first.or(self.month_first.then_some(DateOrder::MonthFirst)),
        };
        ImportArgs {
            config: self.config.path,
            file: self.file,
            layout,
            open_missing: self.open_missing,
            keeps_going: self.keep_going || self.undo,
            is_dry_run: self.dry_run,
            allows_similar_rows: self.allow_similar_rows,
            skips_similar_rows: self.skip_similar_rows,
            allows_gap: self.allow_gap,
            is_undo: self.undo,
            is_forced: self.force,
            until: self.until.map(Moment::end),
        }
    }
}
