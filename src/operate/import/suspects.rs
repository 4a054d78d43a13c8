//! Finds rows that are well-formed but probably not meant as written: totals, rows whose quotes
//! have swallowed other rows, and amounts whose signs may be reversed. A clear case is a mistake,
//! and any other gets a warning.

use super::balances::shown;
use super::layout::Column;
use super::mistake::{ImportMistake, Occurrences};
use super::reading::RowParser;
use super::survey::reads_only_signs;
use super::table::CsvHeader;
use super::totals::Turnover;
use crate::base::shell::shell_word;
use crate::operate::csv::CsvRow;
use crate::set_file::cell::excerpt;
use crate::terminal::print::layout::joined;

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
    turnover: Turnover,
    totals: Occurrences,
    multiline_cells: Occurrences,
    /// How the first row that moves money is read.
    first_payment: Option<String>,
}

impl Suspects {
    /// Looks for a quoted cell that has swallowed other rows: it contains a line ending, and as
    /// many separators as a complete row.
    pub(super) fn check_quotes(&mut self, header: &CsvHeader, row: &CsvRow) -> Result<(), ImportMistake> {
        let separator = char::from(header.separator);
        let mut texts =
            row.cells.iter().filter(|cell| !cell.is_escaped).map(|cell| cell.text.trim_matches(' '));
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
        let unit = parser.unit(row, &account)?;
        let change = i128::from(parser.change(row, unit)?);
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
        if self.first_payment.is_none() && change != 0 {
            let amount = shown(change.abs(), unit.decimals);
            let direction = if change > 0 { "into" } else { "out of" };
            self.first_payment = Some(format!("line {} pays {amount} {direction} {account}", row.line));
        }
        Ok(())
    }

    /// Returns one line for a statement whose signs no running balance proves. Banks write charges
    /// with a minus sign and many card issuers without, and the amounts do not show which it is.
    pub(super) fn sign_warning(&self, parser: &RowParser) -> Option<String> {
        let RowParser { header, layout, survey, .. } = parser;
        let payment = self.first_payment.as_ref().filter(|_| reads_only_signs(header, layout))?;
        let mut remedies = Vec::new();
        if let Some(index) = header.index_of(Column::Amount) {
            let name = shell_word(header.label(index));
            remedies.push(match layout.name_of(Column::Amount) {
                Some(_) => {
                    format!("if they are reversed, use --column amount= --column debit={name} instead")
                }
                None => format!("if they are reversed, add --column debit={name}"),
            });
        }
        let columns = survey.ignored.with_few_unknown_values(header);
        if !columns.is_empty() && (self.turnover.inflow == 0 || self.turnover.outflow == 0) {
            let names = joined(columns.iter().map(|index| excerpt(&header.label(*index))));
            remedies.push(format!("if another column ({names}) decides them, write debit or credit in it"));
        }
        if remedies.is_empty() {
            return None;
        }
        Some(format!(
            "check the signs: {payment}; {}; --column direction= confirms them",
            remedies.join("; ")
        ))
    }

    pub(super) fn warnings(self) -> impl Iterator<Item = String> {
        [self.totals, self.multiline_cells].into_iter().filter_map(Occurrences::note)
    }
}
