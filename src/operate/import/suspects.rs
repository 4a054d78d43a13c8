//! Finds rows that are well-formed but probably not meant as written: totals, and rows whose quotes
//! have swallowed other rows. A clear case is a mistake, and any other gets a warning.

use super::layout::Column;
use super::mistake::{ImportMistake, Occurrences};
use super::reading::{RowParser, account_in};
use super::table::CsvHeader;
use crate::ledger::NamedTransfer;
use crate::operate::csv::CsvRow;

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
const LINE_ENDS: [char; 2] = ['\n', '\r'];

#[derive(Default)]
pub(super) struct Suspects {
    /// The credits minus the debits of all one-sided rows so far.
    sum: i128,
    totals: Occurrences,
    multiline_cells: Occurrences,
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
    pub(super) fn check_total(
        &mut self,
        parser: &RowParser,
        row: &CsvRow,
        transfer: &NamedTransfer,
    ) -> Result<(), ImportMistake> {
        let Some(other) = &parser.layout.counter_account else { return Ok(()) };
        let is_credit =
            account_in(other, Some(transfer.from.currency())).is_ok_and(|other| other == transfer.from);
        let change = i128::from(transfer.amount.0) * if is_credit { 1 } else { -1 };
        let is_total =
            |text: &str| TOTALS.iter().any(|word| word.eq_ignore_ascii_case(text.trim_end_matches(':')));
        let is_label = |text: &str| is_total(text) || change == self.sum && text.split(' ').any(is_total);
        if row.cells.iter().any(|cell| is_label(&cell.text)) {
            if change == self.sum || !parser.header.has(Column::Date) {
                let what = "this row looks like a total; delete it, or change its text if it is a payment";
                return Err(ImportMistake::at(row.line, what));
            }
            self.totals.add(|| format!("line {} may be a total, but is booked as a payment", row.line));
        }
        self.sum += change;
        Ok(())
    }

    pub(super) fn warnings(self) -> impl Iterator<Item = String> {
        [self.totals, self.multiline_cells].into_iter().filter_map(Occurrences::note)
    }
}
