//! Finds rows that are well-formed but probably not meant as written: totals, rows whose quotes
//! have swallowed other rows, and amounts whose signs may be reversed. Each is a doubt, unless
//! running balances or a flag settle it.

use std::collections::BTreeMap;

use super::balances::{Proof, shown};
use super::ignored::is_among;
use super::layout::{Column, RowFilter};
use super::mistake::ImportMistake;
use super::reading::RowParser;
use super::survey::reads_only_signs;
use super::table::{CsvHeader, normalized};
use super::totals::Turnover;
use crate::base::shell::shell_word;
use crate::operate::csv::CsvRow;
use crate::set_file::cell::excerpt;

/// The labels of a row of sums.
const TOTALS: &str =
    "total,totals,subtotal,grand total,sum,summe,balance,closing balance,ending balance,saldo";
/// The labels of a row that repeats the money of earlier statements.
const OPENINGS: &str = "opening balance,beginning balance,starting balance,previous balance,brought forward,\
                        balance brought forward,balance forward,balance carried forward,anfangssaldo";
const LINE_ENDS: [char; 2] = ['\n', '\r'];

#[derive(Default)]
pub(super) struct Suspects {
    turnover: Turnover,
    /// The lines of the rows that have each label of a total.
    totals: BTreeMap<RowFilter, Vec<usize>>,
    /// The line of the first cell that may have swallowed rows.
    multiline_cell: Option<usize>,
    /// The line of the first row that moves money, and how it is read.
    first_payment: Option<(usize, String)>,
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
        let Some(text) = long.filter(|_| !header.is_export()) else { return Ok(()) };
        let is_border = |c| c == separator || LINE_ENDS.contains(&c);
        if text.starts_with(is_border) && text.ends_with(is_border) {
            let what = "a quote that stands alone makes the next rows part of its cell; write the text instead of a ditto mark";
            return Err(ImportMistake::at(row.line, what));
        }
        self.multiline_cell.get_or_insert(row.line);
        Ok(())
    }

    /// Looks for a total among one-sided rows. A merchant may have such a name, too.
    pub(super) fn check_one_sided(&mut self, parser: &RowParser, row: &CsvRow) -> Result<(), ImportMistake> {
        let account = parser.own_account(row)?;
        let unit = parser.unit(row, &account)?;
        let change = i128::from(parser.change(row, unit)?);
        let sum = self.turnover.inflow - self.turnover.outflow;
        let is_total =
            |text: &str| [TOTALS, OPENINGS].iter().any(|list| is_among(text.trim_end_matches(':'), list));
        let is_label = |text: &str| is_total(text) || change == sum && text.split(' ').any(is_total);
        if let Some(index) = row.cells.iter().position(|cell| is_label(&cell.text)) {
            let rows = RowFilter { name: parser.header.label(index), value: row.cells[index].text.clone() };
            self.totals.entry(rows).or_default().push(row.line);
        }

        self.turnover.add(change);
        if self.first_payment.is_none() && change != 0 {
            let amount = shown(change.abs(), unit.decimals);
            let direction = if change > 0 { "into" } else { "out of" };
            self.first_payment = Some((row.line, format!("this row pays {amount} {direction} {account}")));
        }
        Ok(())
    }

    pub(super) fn doubts(&self, parser: &RowParser, proof: &Proof) -> Vec<ImportMistake> {
        let total = |(rows, lines): (&RowFilter, &Vec<_>)| {
            let proof = if is_among(&rows.value, OPENINGS) { &Proof::default() } else { proof };
            doubt_about_rows(rows, lines, "may be a total or an earlier balance", parser, proof)
        };
        let mut doubts = Vec::from_iter(self.totals.iter().filter_map(total));
        doubts.extend(self.doubt_about_signs(parser).filter(|_| !proof.has_signs));

        let what = "a cell goes on in the next line; if that is a row, close the quote, and otherwise add --allow-line-breaks";
        let line = self.multiline_cell.filter(|_| !parser.layout.allows_line_breaks);
        doubts.extend(line.map(|line| ImportMistake::at(line, what)));

        if let Some((line, index)) = proof.beyond.zip(parser.header.index_of(Column::Balance)) {
            let rows = RowFilter { name: parser.header.label(index), value: String::new() };
            doubts.extend(doubt_about_rows(&rows, &[line], "may be pending", parser, proof));
        }
        doubts
    }

    /// Banks write charges with a minus sign and many card issuers without, and the amounts do not
    /// show which it is. A column of debits shows that, unless another one may mark the credits.
    fn doubt_about_signs(&self, RowParser { header, layout, .. }: &RowParser) -> Option<ImportMistake> {
        let (line, payment) = self.first_payment.as_ref().filter(|_| reads_only_signs(header, layout))?;
        let reversal = match header.index_of(Column::Amount).map(|index| shell_word(header.label(index))) {
            Some(name) if layout.name_of(Column::Amount).is_some() => {
                format!("if they are reversed, use --column amount= --column debit={name} instead; ")
            }
            Some(name) => format!("if they are reversed, add --column debit={name}; "),
            None if self.turnover.inflow == 0 || self.turnover.outflow == 0 => String::new(),
            None => return None,
        };
        let what = format!(
            "nothing proves the signs: {payment}; if they are right, add --column direction= to confirm them; {reversal}\
             if another column decides them, write debit or credit in it, and name it as the direction"
        );
        Some(ImportMistake::at(*line, what))
    }
}

/// Returns the doubt whether the `rows` in `lines` are payments, unless something settles it.
pub(super) fn doubt_about_rows(
    rows: &RowFilter,
    lines: &[usize],
    fear: &str,
    RowParser { header, layout, .. }: &RowParser,
    proof: &Proof,
) -> Option<ImportMistake> {
    let identity = |rows: &RowFilter| (header.indexes_of(&rows.name), normalized(&rows.value));
    let is_booked = layout.booked_rows.iter().any(|booked| identity(booked) == identity(rows));
    let line = lines.iter().find(|line| !is_booked && !proof.covers(**line))?;
    let what = format!("the column {} has {}, so this row {fear}", excerpt(&rows.name), excerpt(&rows.value));
    let remedy = format!("add --skip-rows {rows} to leave such rows out, or --book-rows {rows} to book them");
    Some(ImportMistake::at(*line, format!("{what}; {remedy}")))
}
