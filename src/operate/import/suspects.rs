//! Finds rows that are well-formed but probably not meant as written: totals, rows whose quotes
//! have swallowed other rows, and rows whose sign an unread column may decide. A clear case is a
//! mistake, and any other gets a warning.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use super::layout::Column;
use super::mistake::{ImportMistake, Occurrences};
use super::reading::RowParser;
use super::survey::reads_only_signs;
use super::table::CsvHeader;
use super::totals::Turnover;
use crate::base::vec_map::VecMap;
use crate::operate::csv::CsvRow;
use crate::runner::set_file::cell::excerpt;

/// The labels of a row of sums.
const TOTALS: [&str; 10] = [
    "total",
    "totals",
    "subtotal",
    "grand total",
    "sum",
    "summe",
    "balance",
    "closing balance",
    "ending balance",
    "saldo",
];
const SIGN_ADVICE: &str = "if these totals are wrong, read the amounts with --column debit=NAME, or replace \
                           the values with debit and credit; if they are right, add --column direction=";
const LINE_ENDS: [char; 2] = ['\n', '\r'];

#[derive(Default)]
pub(super) struct Suspects {
    turnover: Turnover,
    totals: Occurrences,
    multiline_cells: Occurrences,
    /// For each column that may decide the sign: the turnover by value and currency.
    by_value: VecMap<usize, BTreeMap<[SmolStr; 2], Turnover>>,
}

impl Suspects {
    /// Looks for a quoted cell that has swallowed other rows: it contains a line ending, and as
    /// many separators as a complete row.
    pub(super) fn check_quotes(&mut self, header: &CsvHeader, row: &CsvRow) -> Result<(), ImportMistake> {
        let separator = char::from(header.separator);
        let mut texts =
            row.cells.iter().filter(|cell| !cell.is_marked).map(|cell| cell.text.trim_matches(' '));
        let long = texts.find(|text| {
            text.contains(LINE_ENDS) && text.split(separator).count() >= header.width().min(row.cells.len())
        });
        let Some(text) = long else { return Ok(()) };
        if header.is_export() {
            return Ok(());
        }
        let is_border = |c| c == separator || LINE_ENDS.contains(&c);
        if text.starts_with(is_border) && text.ends_with(is_border) {
            let what = "a quote that stands alone makes the next rows part of its cell; write the text instead of a ditto mark";
            return Err(ImportMistake::at(row.line, what));
        }
        self.multiline_cells.add(|| {
            format!("a cell of line {} goes on in the next line; if that is a row, close the quote", row.line)
        });
        Ok(())
    }

    /// Looks for a total among one-sided rows. Unclear cases only get a warning, because a merchant
    /// may have such a name, too.
    pub(super) fn check_one_sided(&mut self, parser: &RowParser, row: &CsvRow) -> Result<(), ImportMistake> {
        let account = parser.own_account(row)?;
        let change = i128::from(parser.change(row, parser.unit(row, &account)?)?);
        let sum = self.turnover.inflow - self.turnover.outflow;
        let is_total =
            |text: &str| TOTALS.iter().any(|word| word.eq_ignore_ascii_case(text.trim_end_matches(':')));
        let is_label = |text: &str| is_total(text) || change == sum && text.split(' ').any(is_total);
        if row.cells.iter().any(|cell| is_label(&cell.text)) {
            if change == sum || !parser.header.has(Column::Date) {
                let what = "this row looks like a total; delete it, or change its text if it is a payment";
                return Err(ImportMistake::at(row.line, what));
            }
            self.totals.add(|| format!("line {} may be a total, but is booked as a payment", row.line));
        }
        self.turnover.add(change);
        for index in &parser.survey.possible_signs {
            let value = [row.cells.get(*index).map_or("", |cell| cell.text.trim()), account.currency()];
            self.by_value.entry(*index).or_default().entry(value.map(SmolStr::new)).or_default().add(change);
        }
        Ok(())
    }

    pub(super) fn note(&self, parser: &RowParser) -> Option<String> {
        let note = "every row pays into its account; --column debit=NAME reads a column of charges";
        (self.turnover.outflow == 0 && reads_only_signs(&parser.header, parser.layout)).then(|| note.into())
    }

    pub(super) fn warnings(mut self, parser: &RowParser) -> impl Iterator<Item = String> {
        self.by_value.retain(|_, sums| sums.values().all(|sum| sum.inflow == 0 || sum.outflow == 0));
        let of_signs = self.by_value.into_iter().map(|(index, sums)| {
            let name = excerpt(&parser.header.label(index));
            let mut warning =
                format!("the column {name} is not read, but may decide the sign; {SIGN_ADVICE}");
            for ([value, currency], sum) in sums {
                let sum = sum.describe(parser.layout.decimals_of(&currency));
                warning += &format!("\n  {}: {sum} {currency}", excerpt(&value));
            }
            warning
        });
        [self.totals, self.multiline_cells].into_iter().filter_map(Occurrences::note).chain(of_signs)
    }
}
