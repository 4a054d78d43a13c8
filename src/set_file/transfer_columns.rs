//! Tables whose header gives the sender, the receiver and the amount a column each, among other
//! columns: `set,sender,receiver,amount`.
//!
//! The three columns merge into one, and the table is then read like any other with a header.

use std::borrow::Cow;

use super::cell::excerpt;
use super::cell_rows::{are_transactions, begins_row};
use super::columns::named_transaction;
use super::names::{Part, says_something};
use super::numbers::check_ungrouped;
use super::text::plain;
use super::triples::{self, is_number, may_be_part, with_decimal_point};
use super::{RowMistake, invalid, parts};

/// The column indexes of the sender, the receiver and the amount.
#[derive(Clone, Copy)]
pub(super) struct TransferColumns([usize; 3]);

impl TransferColumns {
    /// Finds the columns by their `names`. One of the `rows` below must fill them, because the line
    /// with the names may also be a title. A header of only three names is left to [`triples`].
    ///
    /// # Errors
    ///
    /// The rows have transfers in separate columns, but the names leave doubt about which.
    pub(super) fn find<'a>(
        names: &[String],
        rows: impl Iterator<Item = Vec<Cow<'a, str>>>,
    ) -> Result<Option<TransferColumns>, RowMistake> {
        if names.len() <= Part::ALL.len() {
            return Ok(None);
        }
        let rows = Vec::from_iter(rows);
        let Some(first) = rows.first().filter(|first| named_transaction(names, first).is_none()) else {
            return Ok(None);
        };

        let spread = Vec::from_iter(rows.iter().filter(|row| is_spread(row)));
        let is_foreign = !names.iter().any(|name| says_something(name));
        if is_foreign && spread.first().is_none_or(|row| triples::find(row).is_some()) {
            return Ok(None);
        }

        let has_numbers =
            |at: usize| spread.iter().any(|row| row.get(at).is_some_and(|cell| may_be_part(cell)));
        let columns = match parts::find(names, &has_numbers) {
            // In another language, any column may be the one with ids or set numbers.
            Ok(_) if is_foreign => return Ok(None),
            Ok(columns) => TransferColumns(columns),
            Err(_) if spread.is_empty() => return Ok(None),
            Err(doubt) => return Err(doubt),
        };
        Ok((!columns.are_remarks(first) && rows.iter().any(|row| columns.are_filled(row))).then_some(columns))
    }

    /// Whether `row` has its transaction in one of the usual columns, so that these only comment on
    /// it.
    fn are_remarks(self, row: &[Cow<'_, str>]) -> bool {
        row.iter().enumerate().take(2).any(|(at, cell)| !self.0.contains(&at) && begins_row(cell))
    }

    /// Whether `row` spreads a transfer over these columns. It may lack a part, which is an error.
    fn are_filled(self, row: &[Cow<'_, str>]) -> bool {
        let cells = self.cells(row);
        cells.iter().filter(|cell| !cell.is_empty()).count() > 1
            && cells.iter().any(|cell| is_number(&plain(cell)))
            && !cells.iter().any(|cell| begins_row(cell))
    }

    /// Whether `row` has a transaction or a part of one in these columns, even a malformed one.
    pub(super) fn have_data(self, row: &[Cow<'_, str>]) -> bool {
        self.cells(row).iter().any(|cell| begins_row(cell) || is_number(&plain(cell)))
    }

    fn cells<'a>(self, row: &'a [Cow<'_, str>]) -> [&'a str; 3] {
        self.0.map(|at| row.get(at).map_or("", |cell| cell))
    }

    /// Replaces the three names by that of a column of transactions, and returns its index.
    pub(super) fn merge_names(self, names: &mut Vec<String>) -> usize {
        self.replace(names, "transaction".into());
        self.ascending()[0]
    }

    /// Replaces the three cells of a row by one with its transaction. A row that is no transfer,
    /// such as `F(S3)`, has that text in one of the cells.
    pub(super) fn merge(self, row: &mut Vec<Cow<'_, str>>) -> Result<(), RowMistake> {
        self.spread_triple(row);
        let cells = self.cells(row);
        let filled = Vec::from_iter(cells.into_iter().filter(|cell| !cell.is_empty()));

        let transaction = match filled[..] {
            [] => String::new(),
            [cell] if begins_row(cell) || are_transactions(cell) => cell.into(),
            _ if self.are_merged(row) => return Ok(()),
            _ => transfer(cells)?,
        };
        self.replace(row, transaction.into());
        Ok(())
    }

    /// Splits a cell such as `41 42 6` that stands in place of three adjacent ones.
    fn spread_triple(self, row: &mut Vec<Cow<'_, str>>) {
        let Some(first) = self.first_of_adjacent() else { return };
        if let Some((parts, 1)) = row.get(first..=first).and_then(triples::find) {
            row.splice(first..=first, parts.map(Cow::Owned));
        }
    }

    /// Whether `row` has a transaction in place of three adjacent cells, as in `2,F(S3),[S1, S2]`.
    fn are_merged(self, row: &[Cow<'_, str>]) -> bool {
        let rest = self.first_of_adjacent().and_then(|first| row.get(first..));
        let Some(rest @ [cell, ..]) = rest else { return false };

        // A spreadsheet writes a read as a negative number, but a transfer may begin with one too.
        begins_row(cell) || are_transactions(cell) && !rest.iter().skip(1).take(2).any(|next| is_number(next))
    }

    fn first_of_adjacent(self) -> Option<usize> {
        let [first, _, last] = self.ascending();
        (last == first + 2).then_some(first)
    }

    fn ascending(self) -> [usize; 3] {
        let mut columns = self.0;
        columns.sort_unstable();
        columns
    }

    /// Puts `merged` into the leftmost of the three columns, and removes the other two.
    fn replace<T: Default>(self, row: &mut Vec<T>, merged: T) {
        let [first, second, last] = self.ascending();
        row.resize_with(row.len().max(last + 1), T::default);
        row.remove(last);
        row.remove(second);
        row[first] = merged;
    }
}

/// Whether `row` has enough numbers for a transfer, and no transaction in one cell.
pub(super) fn is_spread(row: &[Cow<'_, str>]) -> bool {
    // A spreadsheet writes a read as a negative number.
    let has_transaction =
        row.iter().any(|cell| begins_row(cell)) || row.iter().take(2).any(|cell| are_transactions(cell));
    !has_transaction && row.iter().filter(|cell| may_be_part(cell)).count() >= Part::ALL.len()
}

/// Writes the cells of the sender, the receiver and the amount as `(from, to, amount)`.
fn transfer(cells: [&str; 3]) -> Result<String, RowMistake> {
    let accepted = "a sender, a receiver and an amount, or in only one of these columns a row such as \
        F(S3) or the read (42)";
    if let Some(cell) = cells.iter().find(|cell| begins_row(cell)) {
        return Err(invalid(format!("{} shares its row with parts of a transfer", excerpt(cell)), accepted));
    }
    if let Some(missing) = cells.iter().position(|cell| cell.is_empty()) {
        return Err(invalid(format!("the transfer has no {}", Part::ALL[missing].word()), accepted));
    }

    let [from, to, amount] = cells.map(|cell| with_decimal_point(&plain(cell)));
    for part in [&from, &to, &amount] {
        check_ungrouped(part)?;
    }
    Ok(format!("({from}, {to}, {amount})"))
}
