//! Finds the columns that the import ignores, but that may change what a row means: columns with
//! amounts, with debit or credit indicators, or with the states of payments.

use super::amount::{currency_of_symbol, sign_of};
use super::balances::is_balance_name;
use super::date::is_date;
use super::layout::{Column, CsvLayout, SkippedRows};
use super::reading::RowParser;
use super::survey::sign_of_direction;
use super::table::CsvHeader;
use crate::base::shell::shell_word;
use crate::operate::csv::CsvRow;
use crate::set_file::cell::excerpt;
use crate::set_file::text::plain;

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
const FEW_VALUES: usize = 12;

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

pub(super) fn is_unsettled(text: &str) -> bool {
    UNSETTLED.iter().any(|state| state.eq_ignore_ascii_case(text))
}

/// An example cell, as (line, text).
type Example = (usize, String);

/// A summary of the non-empty cells of one column.
#[derive(Default)]
struct ColumnSummary {
    index: usize,
    /// The first cell with each value, until there are more than [`FEW_VALUES`].
    values: Vec<Example>,
    cells: usize,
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
        self.has_non_number |= self.cells == 0 && is_date(text) && has_decimals(text);
        self.cells += 1;
        if self.values.len() <= FEW_VALUES && self.values.iter().all(|(_, value)| value != text) {
            self.values.push(example());
        }
        self.has_non_direction = self.has_non_direction || sign_of_direction(text).is_none();
        self.has_non_number = self.has_non_number || !is_number(text);
        if !self.has_non_number {
            self.has_decimals = self.has_decimals || has_decimals(text);
            if self.non_zero.is_none() && sign_of(text) != 0 {
                self.non_zero = Some(example());
            }
        } else if is_unsettled(text)
            && !self.unsettled.iter().any(|(_, state)| state.eq_ignore_ascii_case(text))
        {
            self.unsettled.push(example());
        }
    }

    fn unsettled_rows(&self, header: &CsvHeader) -> impl Iterator<Item = SkippedRows> {
        let rows =
            |(_, state): &Example| SkippedRows { name: header.label(self.index), value: state.clone() };
        self.unsettled.iter().map(rows)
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
    rows: usize,
}

impl IgnoredColumns {
    pub(super) fn new(indexes: impl Iterator<Item = usize>) -> IgnoredColumns {
        let columns = indexes.map(|index| ColumnSummary { index, ..ColumnSummary::default() }).collect();
        IgnoredColumns { columns, rows: 0 }
    }

    pub(super) fn observe(&mut self, row: &CsvRow) {
        self.rows += 1;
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

    /// Returns the indexes of the columns with a few repeated values, other than amounts, dates and
    /// known directions. The empty cell counts as a value.
    pub(super) fn with_few_unknown_values(&self, header: &CsvHeader) -> Vec<usize> {
        let columns = self.columns.iter().filter(|summary| {
            let values = summary.values.len() + usize::from(summary.cells < self.rows);
            (2..self.rows.min(FEW_VALUES + 1)).contains(&values)
                && summary.has_non_direction
                && summary.amount(header.name(summary.index)).is_none()
                && !is_date(&summary.values[0].1)
        });
        columns.map(|summary| summary.index).collect()
    }

    /// Returns the rows whose state says that they have moved no money.
    pub(super) fn unsettled_rows(&self, header: &CsvHeader) -> Vec<SkippedRows> {
        self.columns.iter().flat_map(|summary| summary.unsettled_rows(header)).collect()
    }

    /// Returns a warning for each column that may matter.
    pub(super) fn warnings(&self, RowParser { header, layout, survey, .. }: &RowParser) -> Vec<String> {
        let reads_net = header.index_of(Column::Amount).is_some_and(|index| is_net_name(header.name(index)));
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
            // Running balances outrank states.
            let states_matter = survey.has_row_without_balance;
            if let Some(example) = summary.unsettled.first().filter(|_| states_matter) {
                let flags: Vec<_> = summary.unsettled_rows(header).map(|rows| rows.flag()).collect();
                warn("states", example, &format!("such rows are booked, unless you add {}", flags.join(" ")));
            } else if let Some(example) = summary.amount(name) {
                let is_explained = reads_net && (is_fee_name(name) || has_word(name, &GROSSES))
                    || is_fee_name(name) && is_dismissed(Column::Fee)
                    || is_balance_name(name) && is_dismissed(Column::Balance)
                    || Column::from_name(name).is_some_and(is_dismissed);
                if !is_explained {
                    warn("amounts", example, &remedy_for_amounts(name, &label, layout));
                }
            } else if !summary.has_non_direction && summary.cells > 0 && !is_dismissed(Column::Direction) {
                warn("marks of debits or credits", &summary.values[0], "check such rows with --dry-run");
            } else if let Some(example) = summary.values.get(1).filter(|_| states_matter)
                && has_word(name, &["status", "state"])
            {
                let flag = format!("--skip-rows {}=VALUE", shell_word(&label));
                warn("several states,", example, &format!("all rows are booked, and {flag} leaves some out"));
            }
        }
        warnings
    }
}

fn remedy_for_amounts(name: &str, label: &str, layout: &CsvLayout) -> String {
    let label = shell_word(label);
    if is_net_name(name) {
        format!("if these are the amounts to book, add --column amount={label}")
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
