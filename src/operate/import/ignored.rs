//! Finds the columns that the import ignores, but that may change what a row means: columns with
//! amounts, with debit or credit indicators, or with the states of payments.

use super::amount::{currency_of_symbol, sign_of};
use super::balances::is_balance_name;
use super::date::is_date;
use super::layout::{Column, CsvLayout};
use super::survey::sign_of_direction;
use super::table::{CsvHeader, shell_word};
use crate::operate::csv::CsvRow;
use crate::runner::set_file::cell::excerpt;
use crate::runner::set_file::text::plain;

/// The states of a payment that has moved no money, or not yet.
const UNSETTLED: [&str; 20] = [
    "pending",
    "processing",
    "scheduled",
    "authorized",
    "authorised",
    "reverted",
    "failed",
    "declined",
    "denied",
    "rejected",
    "cancelled",
    "canceled",
    "void",
    "voided",
    "expired",
    "vorgemerkt",
    "umsatz vorgemerkt",
    "ausstehend",
    "abgelehnt",
    "storniert",
];
const NETS: [&str; 3] = ["net", "netto", "netamount"];
const FEES: [&str; 6] = ["fee", "fees", "commission", "gebühr", "gebühren", "frais"];
const GROSSES: [&str; 5] = ["gross", "brutto", "grossamount", "amount", "betrag"];
const OTHER_MONEY: [&str; 5] = ["tax", "vat", "debit", "credit", "interest"];

fn has_word(name: &str, words: &[&str]) -> bool {
    name.split(|c: char| !c.is_alphanumeric()).any(|word| words.contains(&word))
}

/// Whether the lower-case `name` is that of a column of amounts after fees.
pub(super) fn is_net_name(name: &str) -> bool {
    has_word(name, &NETS)
}

pub(super) fn is_fee_name(name: &str) -> bool {
    has_word(name, &FEES)
}

/// An example cell, as (line, text).
type Example = (usize, String);

/// A summary of the non-empty cells of one column.
#[derive(Default)]
struct ColumnSummary {
    index: usize,
    first: Option<Example>,
    /// The first cell that differs from `first`.
    second: Option<Example>,
    has_non_number: bool,
    /// Whether some cell is not a word for a debit or a credit.
    has_non_direction: bool,
    has_decimals: bool,
    non_zero: Option<Example>,
    /// The first cell with each of the [`UNSETTLED`] states.
    unsettled: Vec<Example>,
}

impl ColumnSummary {
    fn observe(&mut self, line: usize, text: &str) {
        let example = || (line, text.to_string());
        match &self.first {
            None => {
                self.first = Some(example());
                self.has_non_number = is_date(text) && has_decimals(text);
            }
            Some((_, first)) if self.second.is_none() && first != text => self.second = Some(example()),
            Some(_) => {}
        }
        self.has_non_direction = self.has_non_direction || sign_of_direction(text).is_none();
        self.has_non_number = self.has_non_number || !is_number(text);
        if !self.has_non_number {
            self.has_decimals = self.has_decimals || has_decimals(text);
            if self.non_zero.is_none() && sign_of(text) != 0 {
                self.non_zero = Some(example());
            }
        } else if UNSETTLED.iter().any(|state| state.eq_ignore_ascii_case(text))
            && !self.unsettled.iter().any(|(_, state)| state.eq_ignore_ascii_case(text))
        {
            self.unsettled.push(example());
        }
    }

    /// Returns an example amount, if the column holds amounts. Integers are taken for ids, unless
    /// the column's `name` suggests money.
    fn amount(&self, name: &str) -> Option<&Example> {
        let is_money = [&NETS[..], &FEES, &GROSSES, &OTHER_MONEY].iter().any(|words| has_word(name, words))
            || is_balance_name(name);
        self.non_zero.as_ref().filter(|_| !self.has_non_number && (self.has_decimals || is_money))
    }
}

/// Whether a cell is a number, optionally with a sign and a currency, or a dash that stands for no
/// amount.
fn is_number(text: &str) -> bool {
    let text = plain(text);
    let bare = text.trim_matches(|c: char| c.is_ascii_uppercase());
    let has_code_or_none = matches!(text.len() - bare.len(), 0 | 3);
    let is_part = |c: char| {
        c.is_ascii_digit()
            || ".,' +-()".contains(c)
            || currency_of_symbol(c.encode_utf8(&mut [0; 4])).is_some()
    };
    has_code_or_none && !bare.is_empty() && bare.chars().all(is_part)
}

fn has_decimals(text: &str) -> bool {
    let number = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    number.rsplit_once(['.', ',']).is_some_and(|(_, decimals)| matches!(decimals.len(), 1 | 2))
}

/// The summaries of the columns that the import ignores.
#[derive(Default)]
pub(super) struct IgnoredColumns {
    columns: Vec<ColumnSummary>,
}

impl IgnoredColumns {
    pub(super) fn new(indexes: impl Iterator<Item = usize>) -> IgnoredColumns {
        IgnoredColumns {
            columns: indexes.map(|index| ColumnSummary { index, ..ColumnSummary::default() }).collect(),
        }
    }

    pub(super) fn observe(&mut self, row: &CsvRow) {
        for summary in &mut self.columns {
            let text = row.cells.get(summary.index).map_or("", |cell| cell.text.trim());
            if !text.is_empty() {
                summary.observe(row.line, text);
            }
        }
    }

    /// Returns the indexes of the columns that hold amounts.
    pub(super) fn amounts(&self, header: &CsvHeader) -> Vec<usize> {
        let has_amounts = |summary: &&ColumnSummary| summary.amount(header.name(summary.index)).is_some();
        self.columns.iter().filter(has_amounts).map(|summary| summary.index).collect()
    }

    /// Returns the flags that skip the rows whose state says that they have moved no money, each
    /// with the index of its column.
    pub(super) fn skip_flags(&self, header: &CsvHeader) -> Vec<(usize, String)> {
        let mut flags = Vec::new();
        for summary in &self.columns {
            flags.extend(skip_flags(summary, header).into_iter().map(|flag| (summary.index, flag)));
        }
        flags
    }

    /// Returns a warning for each column that may matter. `amount` is the index of the column from
    /// which amounts are read.
    pub(super) fn warnings(
        &self,
        header: &CsvHeader,
        layout: &CsvLayout,
        amount: Option<usize>,
    ) -> Vec<String> {
        let reads_net = amount.is_some_and(|index| is_net_name(header.name(index)));
        let is_dismissed = |column| layout.name_of(column) == Some("");
        let mut warnings = Vec::new();
        for summary in &self.columns {
            let name = header.name(summary.index);
            let label = header.label(summary.index);
            let mut warn = |what: &str, (line, text): &Example, remedy: &str| {
                let column = excerpt(&label);
                let text = excerpt(text);
                warnings.push(format!(
                    "the column {column} is not read, but has {what} such as {text} in line {line}; {remedy}"
                ));
            };
            if let Some(example) = summary.unsettled.first() {
                let flags = skip_flags(summary, header).join(" ");
                warn("states", example, &format!("such rows are booked, unless you add {flags}"));
            } else if let Some(example) = summary.amount(name) {
                let is_explained = reads_net && (is_fee_name(name) || has_word(name, &GROSSES))
                    || is_fee_name(name) && is_dismissed(Column::Fee)
                    || is_balance_name(name) && is_dismissed(Column::Balance);
                if !is_explained {
                    warn("amounts", example, &remedy_for_amounts(name, &label, layout));
                }
            } else if let Some(example) = &summary.first
                && !summary.has_non_direction
            {
                if !is_dismissed(Column::Direction) {
                    warn(
                        "marks of debits or credits",
                        example,
                        "check the direction of such rows with --dry-run",
                    );
                }
            } else if let Some(example) = &summary.second
                && has_word(name, &["status", "state"])
            {
                let flag = format!("--skip-rows {}=VALUE", shell_word(&label));
                warn("several states,", example, &format!("all rows are booked, and {flag} leaves some out"));
            }
        }
        warnings
    }
}

fn skip_flags(summary: &ColumnSummary, header: &CsvHeader) -> Vec<String> {
    let flag = |(_, state): &Example| {
        format!("--skip-rows {}={}", shell_word(&header.label(summary.index)), shell_word(state))
    };
    summary.unsettled.iter().map(flag).collect()
}

fn remedy_for_amounts(name: &str, label: &str, layout: &CsvLayout) -> String {
    let label = shell_word(label);
    if is_net_name(name) {
        format!("if these are what has moved, add --column amount={label}")
    } else if layout.is_one_sided() && is_fee_name(name) {
        format!("add --column fee={label} to charge them, or --column fee= if the amounts include them")
    } else if layout.is_one_sided() {
        format!(
            "none of them is booked; if they are running balances, --column balance={label} checks the rows"
        )
    } else {
        "none of them is booked".into()
    }
}
