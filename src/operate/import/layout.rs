//! The columns of a CSV file, and the flags that say how to read them.

use std::fmt;
use std::str::FromStr;

use super::date::DateOrder;
use super::reading::account_in;
use crate::base::shell::shell_word;
use crate::base::types::named_enum;
use crate::ledger::{Account, Request};
use crate::terminal::print::layout::joined;

/// The maximum for `--decimals`. With more, not even one major unit would be a valid amount.
const MAX_DECIMALS: usize = 18;

named_enum! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(super) enum Column {
        Key => "key",
        From => "from",
        To => "to",
        Amount => "amount",
        Account => "account",
        Currency => "currency",
        Date => "date",
        Memo => "memo",
        Ref => "ref",
        RequestKey => "request_key",
        Metadata => "metadata",
        Fingerprint => "fingerprint",
        Leg => "leg",
        Debit => "debit",
        Credit => "credit",
        Direction => "direction",
        Fee => "fee",
        Balance => "balance",
        Limit => "limit",
        State => "state",
    }
}

impl Column {
    /// The main columns that hold money. The fee and the running balance of a statement are not
    /// among them.
    pub(super) const NUMBERS: [Column; 4] = [Column::Amount, Column::Debit, Column::Credit, Column::Limit];
}

/// A value of `--column`: the name that a column has in the file. An empty name makes the import
/// ignore the column.
#[derive(Clone, PartialEq, Eq)]
pub struct Renamed {
    pub(super) column: Column,
    pub(super) name: String,
}

impl FromStr for Renamed {
    type Err = String;

    fn from_str(text: &str) -> Result<Renamed, String> {
        let renamed = text.split_once('=').and_then(|(column, name)| {
            Some(Renamed { column: Column::from_name(column)?, name: name.trim().into() })
        });
        renamed.ok_or_else(|| {
            format!("write it as in from=Payer, and begin with one of {}", joined(Column::ALL))
        })
    }
}

/// A value of `--skip-rows` or `--book-rows`: the rows that have `value` in the column `name`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowFilter {
    pub(super) name: String,
    pub(super) value: String,
}

impl RowFilter {
    pub(super) fn flag(&self) -> String {
        format!("--skip-rows {self}")
    }
}

impl fmt::Display for RowFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", shell_word(&self.name), shell_word(&self.value))
    }
}

impl FromStr for RowFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<RowFilter, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.trim().is_empty() => {
                Ok(RowFilter { name: name.trim().into(), value: value.trim().into() })
            }
            _ => Err("write a column of the file and a value, as in Status=Pending".into()),
        }
    }
}

/// A value of `--decimals`: the decimal places of one currency or, if `currency` is `None`, of all
/// others.
#[derive(Clone, PartialEq, Eq)]
pub struct Decimals {
    currency: Option<String>,
    places: usize,
}

impl FromStr for Decimals {
    type Err = String;

    fn from_str(text: &str) -> Result<Decimals, String> {
        let (currency, places) = match text.split_once('=') {
            Some((currency, places)) => (Some(parse_currency(currency)?), places),
            None => (None, text),
        };
        match places.trim().parse() {
            Ok(places @ 0..=MAX_DECIMALS) => Ok(Decimals { currency, places }),
            _ => Err(format!("write a number from 0 to {MAX_DECIMALS}, as in 2 or JPY=0")),
        }
    }
}

/// Parses a currency in any letter case.
///
/// # Errors
///
/// No account can have this currency.
pub fn parse_currency(text: &str) -> Result<String, String> {
    let currency = text.trim().to_ascii_uppercase();
    let is_valid = !currency.contains('/') && Account::is_name(format!("world/{currency}").as_bytes());
    if is_valid { Ok(currency) } else { Err("write the code of a currency, such as EUR".into()) }
}

/// The flags that say how to read a CSV file. The default is the layout of the bank's own files.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct CsvLayout {
    /// Whether the rows are accounts instead of transfers.
    pub lists_accounts: bool,
    pub renamed: Vec<Renamed>,
    /// The decimal places of the currencies. Empty if amounts are in minor units.
    pub decimals: Vec<Decimals>,
    /// The decimal mark. Without one, the file's other amounts must reveal what `1.500` means.
    pub decimal_mark: Option<char>,
    /// The currency of account names that have none.
    pub currency: Option<String>,
    /// The other account of *one-sided* rows, which name only one account, as in a bank statement.
    pub counter_account: Option<String>,
    /// The account of all one-sided rows, if the file has no column for it.
    pub statement_of: Option<String>,
    /// Set if keys are derived from the rows: the names of the extra columns that go into them.
    pub key_columns: Option<Vec<String>>,
    /// Whether equal rows are each paid, even where they may be an accidental duplicate.
    pub allows_equal_rows: bool,
    /// Whether rows that move no money are skipped instead of being mistakes.
    pub skips_no_ops: bool,
    pub skipped_rows: Vec<RowFilter>,
    /// The rows that are payments, although they look like totals or have a doubtful state.
    pub booked_rows: Vec<RowFilter>,
    /// The columns that do not matter, although they seem to hold amounts or states.
    pub ignored_columns: Vec<String>,
    /// Whether a cell may go on over lines that look like rows.
    pub allows_line_breaks: bool,
    /// Whether the file has a header, if the user has said so.
    pub has_header: Option<bool>,
    /// The order of day and month in dates such as `03/04/2026`. Without one, the file's other
    /// dates must reveal it.
    pub date_order: Option<DateOrder>,
}

impl CsvLayout {
    pub(super) fn is_one_sided(&self) -> bool {
        self.counter_account.is_some()
    }

    /// The account whose statement has a row: that of a one-sided row, or else its key's owner.
    pub(super) fn account_of<'a>(&self, request: &'a Request) -> &'a Account {
        let is_counter = |name: &String| {
            account_in(name, Some(request.account.currency())).as_ref() == Ok(&request.account)
        };
        let receiver = &request.transfers[0].to;
        if self.counter_account.as_ref().is_some_and(is_counter) && !receiver.is_world() {
            receiver
        } else {
            &request.account
        }
    }

    /// Whether other flags could give a row another key, or give its key another owner.
    pub(super) fn may_change_keys(&self) -> bool {
        self.key_columns.is_some() || self.name_of(Column::Key).is_some() || self.is_one_sided()
    }

    /// Says how to derive the keys from the file's column of ids, instead of using these as keys.
    pub(super) fn flags_to_derive_from_ids(&self) -> String {
        match self.name_of(Column::Key).map(shell_word) {
            Some(name) => format!("with --column key= --derive-keys={name} in place of --column key={name}"),
            None => "with --column key= --derive-keys=key".into(),
        }
    }

    /// The columns that the file must have. A column of debits or credits may replace the amount.
    pub(super) fn required(&self) -> Vec<Column> {
        let is_required = |column: &Column| match column {
            Column::Key => self.key_columns.is_none(),
            Column::Account => self.lists_accounts || self.is_one_sided() && self.statement_of.is_none(),
            other => matches!(other, Column::From | Column::To | Column::Amount),
        };
        self.columns().filter(is_required).collect()
    }

    /// All columns that are read with these flags.
    pub(super) fn columns(&self) -> impl Iterator<Item = Column> {
        let is_two_sided = !self.lists_accounts && !self.is_one_sided();
        Column::ALL.into_iter().filter(move |column| match column {
            Column::Currency | Column::Metadata => true,
            Column::Key | Column::Amount | Column::Date | Column::Memo | Column::Ref => !self.lists_accounts,
            Column::From | Column::To => is_two_sided,
            Column::Account => !is_two_sided || self.key_columns.is_none(),
            Column::Leg | Column::RequestKey | Column::Fingerprint => {
                is_two_sided && self.key_columns.is_none()
            }
            Column::Debit | Column::Credit | Column::Direction | Column::Fee | Column::Balance => {
                self.is_one_sided()
            }
            Column::Limit | Column::State => self.lists_accounts,
        })
    }

    /// The name that `--column` gives to a column.
    pub(super) fn name_of(&self, column: Column) -> Option<&str> {
        self.renamed.iter().find(|renamed| renamed.column == column).map(|renamed| renamed.name.as_str())
    }

    pub(super) fn decimals_of(&self, currency: &str) -> Option<usize> {
        let given = |currency| self.decimals.iter().find(|decimals| decimals.currency.as_deref() == currency);
        given(Some(currency)).or_else(|| given(None)).map(|decimals| decimals.places)
    }

    /// Rejects flags that contradict each other, or would have no effect.
    pub(super) fn check(&self) -> Result<(), String> {
        for Renamed { column, name } in &self.renamed {
            if self.name_of(*column) != Some(name) {
                return Err(format!("--column gives {column} two names; leave one out"));
            }
            if !name.is_empty() && !self.columns().any(|used| used == *column) {
                return Err(format!(
                    "--column {column} has no effect, because these flags read only {}; one-sided rows need \
                     --counter-account, and a list of accounts needs --accounts",
                    joined(self.columns())
                ));
            }
        }
        let is_contradicted =
            |one: &Decimals| self.decimals.iter().any(|other| other.currency == one.currency && other != one);
        if self.decimals.iter().any(is_contradicted) {
            return Err(
                "--decimals has two numbers for the same currency; write exceptions as in 2,JPY=0".into()
            );
        }
        Ok(())
    }
}
