//! The arguments of `bank import`.

use std::path::PathBuf;

use clap::Args;
use shardpaxosbank::internal::operate::import::{Contents, DateOrder, ImportArgs};

use crate::Config;

const FILE_HELP: &str = "\
The header names the columns key, from, to and amount, and may name account,
date and memo. Other columns are passed over. Amounts are whole minor units:

  key,from,to,amount,date,memo
  pay-11,world/EUR,alice/EUR,250000,2026-11-02,Salary
  rent-11,alice/EUR,bob/EUR,90050,2026-11-03,Rent

Adjacent rows with one account and key are one transaction. The whole file is
checked first. The import then follows its order, stops at a refusal, and is
safe to repeat.";

#[derive(Args)]
#[command(after_help = FILE_HELP)]
pub struct Import {
    /// The CSV file.
    file: PathBuf,
    /// Open the accounts of a file with the column account, and optionally limit.
    #[arg(long)]
    accounts: bool,
    /// Check the file and print its rows as they are understood. This needs no bank.
    #[arg(long)]
    dry_run: bool,
    /// Read 03/04/2026 as 3 April.
    #[arg(long, conflicts_with_all = ["month_first", "accounts"])]
    day_first: bool,
    /// Read 03/04/2026 as March 4.
    #[arg(long, conflicts_with = "accounts")]
    month_first: bool,
    #[command(flatten)]
    config: Config,
}

impl Import {
    pub fn args(self) -> ImportArgs {
        let day_first = self.day_first.then_some(DateOrder::DayFirst);
        ImportArgs {
            config: self.config.path,
            file: self.file,
            contents: if self.accounts { Contents::Accounts } else { Contents::Transfers },
            date_order: day_first.or(self.month_first.then_some(DateOrder::MonthFirst)),
            is_dry_run: self.dry_run,
        }
    }
}
