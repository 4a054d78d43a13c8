//! Derives from the header and the first row where a table has its set numbers, its transactions
//! and its lists, and puts each row into the standard order.

use std::borrow::Cow;
use std::iter::{once, once_with};

use super::cell::{excerpt, looks_like_number, set_number};
use super::cell_rows::{are_transactions, begins_row};
use super::columns::{
    self, Columns, LeadingColumns, MOST_COLUMNS, named_transaction, numbered_sets, usual_transaction,
};
use super::layout::ROWS_TO_LOOK_AT;
use super::names::{Role, mentions, role_of, says_something};
use super::rows::{RawRow, RawRows, is_comment};
use super::transfer_columns::TransferColumns;
use super::triples::{self, ColumnOrder};
use super::{MistakeAtLine, RowMistake, WarningKind, Warnings, invalid, parts};

/// The column to take if two may hold the set numbers, such as `No` and `Set`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SetColumn {
    Likely,
    Other,
}

/// A file at the moment when its first data row has been read.
pub(super) struct Table<'r, 'a> {
    /// All rows from the start of the file.
    pub all: &'r RawRows<'a>,
    pub header: Option<RawRow<'a>>,
    pub first: &'r RawRow<'a>,
    /// The rows after the first.
    pub later: &'r RawRows<'a>,
}

impl<'a> Table<'_, 'a> {
    fn names(&self) -> Vec<String> {
        self.header.as_ref().map_or(Vec::new(), |row| columns::names(&row.fields))
    }

    fn later_rows(&self) -> impl Iterator<Item = RawRow<'a>> {
        self.later.clone().map_while(Result::ok).filter(RawRow::is_filled)
    }

    fn at_header(&self, mistake: RowMistake) -> MistakeAtLine {
        (self.header.as_ref().unwrap_or(self.first).line, mistake)
    }

    /// Whether the column `at` has a value in every row, and either never repeats that of the row
    /// above, or counts from 0 like the index of pandas. Set numbers usually have gaps or repeat.
    fn has_ids(&self, at: usize) -> bool {
        let mut above = self.first.fields[at].clone();
        let may_repeat = above == "0";
        !above.is_empty()
            && self.later_rows().all(|row| {
                let before =
                    std::mem::replace(&mut above, row.fields.into_iter().nth(at).unwrap_or_default());
                !above.is_empty() && (may_repeat || above != before)
            })
    }

    /// Whether the column `at` counts up from 0 or 1, in steps of at most one.
    fn counts_up(&self, at: usize) -> bool {
        let later = self.later_rows().filter_map(|row| row.fields.into_iter().nth(at));
        let mut last = 0;
        once(self.first.fields[at].clone()).chain(later).filter(|field| !field.is_empty()).all(|field| {
            set_number(&field).is_ok_and(|(number, _)| {
                let before = std::mem::replace(&mut last, number);
                number == before || number == before + 1
            })
        })
    }

    /// Whether the column `at`, which is called `name` and is the first that remains before the
    /// transactions, must not be read as the set numbers. `has_sets` tells that another column has
    /// them.
    fn skips(&self, at: usize, name: &str, has_sets: bool, is_spread: bool) -> Result<bool, MistakeAtLine> {
        Ok(match role_of(name) {
            Some(Role::Id) if has_sets || self.has_ids(at) => true,
            Some(Role::Id) => {
                let what =
                    format!("the column {} has gaps or repeats, so it may not hold ids", excerpt(name));
                let accepted = "the name set for set numbers, key for idempotency keys, or a value of its own in each row";
                return Err(self.at_header(invalid(what, accepted)));
            }
            None if name.is_empty() => has_sets || self.has_ids(at),
            // Before three columns of a transfer, a first column is as likely to be anything else.
            None | Some(Role::Transaction) if is_spread => {
                let is_about_more = says_something(name) || mentions(name, Role::Remark);
                let may_have_sets = has_digit(&self.first.fields[at]) && self.counts_up(at);
                has_sets || is_about_more || !may_have_sets || self.has_ids(at)
            }
            _ => false,
        })
    }

    /// Returns the order of sender, receiver and amount in rows of three bare numbers. The header's
    /// three names for them become one.
    fn order_of_triples(&mut self, begins_with_triple: bool) -> Result<ColumnOrder, MistakeAtLine> {
        let names_one_cell =
            self.names().first().is_some_and(|name| role_of(name) == Some(Role::Transaction))
                && triples::find(&self.first.fields).is_none_or(|(_, width)| width == 1);

        let order = match self.header.as_mut().filter(|_| !names_one_cell) {
            Some(header) if begins_with_triple || triples::are_mentioned_by(header) => {
                ColumnOrder::from_header(header)?
            }
            _ => ColumnOrder::USUAL,
        };
        for row in self.all.clone().map_while(Result::ok).take_while(|row| row.line < self.first.line) {
            order.check(&row)?;
        }
        Ok(order)
    }
}

/// A column before the transactions that is not read, such as one of ids.
struct SkippedColumn {
    name: String,
    /// Whether it numbers the rows, so that a row with a word there is none of them.
    has_numbers: bool,
}

impl SkippedColumn {
    fn new(name: &str, first: &str) -> SkippedColumn {
        let has_numbers = looks_like_number(first) || role_of(name) == Some(Role::Id) && has_digit(first);
        SkippedColumn { name: name.into(), has_numbers }
    }

    /// Refuses a `field` such as `Total`, whose row would otherwise pass for a transfer.
    fn check(&self, field: &str) -> Result<(), RowMistake> {
        if !self.has_numbers || has_digit(field) {
            return Ok(());
        }
        let what = format!("the row has {} where the first row has a number", excerpt(field));
        Err(invalid(what, "a number there; a row of totals begins with #"))
    }
}

fn has_digit(field: &str) -> bool {
    field.contains(char::is_numeric)
}

/// The steps that put a row into the standard order, in the order of the fields.
pub(super) struct RowStructure {
    /// The columns to merge into one transaction.
    transfer: Option<TransferColumns>,
    /// The first columns, if these are dropped.
    skipped: Vec<SkippedColumn>,
    /// The columns to move to the front, unless they are there.
    leading: Option<LeadingColumns>,
    /// Whether the rows have no set numbers. The file is then one set.
    is_bare: bool,
    /// The order of sender, receiver and amount in rows that consist of three bare numbers.
    order: ColumnOrder,
    columns: Columns,
    /// Whether a second column may hold the set numbers.
    pub has_other_set_column: bool,
}

impl RowStructure {
    pub(super) fn new(
        mut table: Table<'_, '_>,
        set_column: SetColumn,
        warnings: &mut Warnings,
    ) -> Result<RowStructure, MistakeAtLine> {
        if table.later.is_spaced() {
            return RowStructure::of_spaced(&table, warnings);
        }
        let line = table.first.line;
        let mut names = table.names();
        let mut fields = table.first.fields.clone();
        if names.len() > MOST_COLUMNS {
            return Err(table
                .at_header(invalid("the header has too many columns", format!("at most {MOST_COLUMNS}"))));
        }

        let transfer = find_transfer_columns(&names, table.first, table.later);
        let transfer = transfer.map_err(|doubt| table.at_header(doubt))?;
        let transaction = match transfer {
            Some(transfer) => {
                transfer.merge(&mut fields).map_err(|mistake| (line, mistake))?;
                Some(transfer.merge_names(&mut names))
            }
            None => named_transaction(&names, &fields).or_else(|| usual_transaction(&names, &fields)),
        };
        if let Some(name) = names.get(transaction.unwrap_or(0)) {
            check_explanation(name).map_err(|doubt| table.at_header(doubt))?;
        }

        let has_sets = numbered_sets(&names, &fields).is_some();
        let mut skipped = Vec::new();
        for name in &names[..transaction.unwrap_or(0)] {
            if !table.skips(skipped.len(), name, has_sets, transfer.is_some())? {
                break;
            }
            skipped.push(SkippedColumn::new(name, &fields[skipped.len()]));
        }
        names.drain(..skipped.len());
        fields.drain(..skipped.len());
        let transaction = transaction.map(|at| at - skipped.len());

        let mut leading = transaction.map(|at| LeadingColumns::new(&names, &fields, at, transfer.is_some()));
        let has_other_set_column = leading.is_some_and(|found| found.other_set.is_some());
        if let Some(found) = leading.as_mut().filter(|_| set_column == SetColumn::Other) {
            let [unfit, used] = [found.set, found.other_set].map(|at| excerpt(&names[at.unwrap_or(0)]));
            warnings.add(WarningKind::OtherSetColumn, line, || {
                format!(
                    "the set numbers are read from the column {used}, because with those of {unfit}, a set \
                     would lack its number or its live servers"
                )
            });
            found.set = found.other_set;
        }

        if transfer.is_some()
            && leading.is_some_and(|found| found.set == Some(0))
            && role_of(&names[0]).is_none()
        {
            warnings.add(WarningKind::OtherSetColumn, line, || {
                format!("the set numbers are read from the column {}", excerpt(&names[0]))
            });
        }
        let begins_with_text = match skipped.first() {
            Some(column) => !column.has_numbers,
            None => leading.is_some_and(|found| found.set != Some(0) && found.transaction > 0),
        };

        let is_triple = leading.is_none() && triples::find(&fields).is_some();
        let is_bare = leading.map_or(is_triple || begins_row(&fields[0]), |found| found.set.is_none());

        // Triples may also follow a failure or a read in the first row.
        let mut order = ColumnOrder::USUAL;
        let may_have_triples = is_bare && leading.is_none();
        if is_triple || may_have_triples && table.later_rows().any(|row| triples::find(&row.fields).is_some())
        {
            order = table.order_of_triples(is_triple)?;
            names = table.names();
        }
        if is_bare {
            warn_of_one_set(warnings, line, is_triple.then_some(order));
        }

        let leading = leading.filter(|found| !found.are_in_front());
        if let Some(leading) = leading {
            leading.move_to_front(&mut names);
        }
        let columns = Columns::new(is_bare.then(String::new).into_iter().chain(names));
        let columns = columns.map_err(|doubt| table.at_header(doubt))?;
        let form = RowStructure { transfer, skipped, leading, is_bare, order, columns, has_other_set_column };
        if begins_with_text {
            form.check_comments(&table)?;
        }
        Ok(form)
    }

    /// Refuses a line such as `#1001,41,42,6` in a table whose first column has free text. It may
    /// be a comment, or a row with the key `#1001`.
    fn check_comments(&self, table: &Table<'_, '_>) -> Result<(), MistakeAtLine> {
        let header = table.header.as_ref().map_or(0, |header| header.line);
        for mut row in table.all.clone().map_while(Result::ok).filter(|row| row.line > header) {
            let first = row.fields[0].clone();
            let may_be_text =
                is_comment(&first) && first.trim_start_matches(['#', '/']).starts_with(char::is_alphanumeric);
            let has_transaction =
                |fields: &[Cow<'_, str>]| fields.iter().take(2).any(|field| are_transactions(field));

            if may_be_text && self.lead(&mut row.fields).is_ok() && has_transaction(&row.fields) {
                let what = format!("{} may begin a comment or a row", excerpt(&first));
                return Err((
                    row.line,
                    invalid(what, "a space after the sign of a comment, or a row without that sign"),
                ));
            }
        }
        Ok(())
    }

    /// Returns the structure of a table that has only spaces between its columns.
    fn of_spaced(table: &Table<'_, '_>, warnings: &mut Warnings) -> Result<RowStructure, MistakeAtLine> {
        let line = table.first.line;
        warnings.add(WarningKind::Spaces, line, || {
            "spaces separate the columns: each line is one row, and without a number belongs to the set above".into()
        });

        let header = table.header.as_ref().map_or("", |header| header.text);
        check_explanation(header).map_err(|doubt| table.at_header(doubt))?;
        let mut skipped = Vec::new();
        if let Some(name) = header.split_whitespace().next().filter(|_| mentions(header, Role::Transaction))
            && table.skips(0, name, false, false)?
        {
            skipped.push(SkippedColumn::new(name, &table.first.fields[0]));
            warn_of_one_set(warnings, line, None);
        }

        Ok(RowStructure {
            transfer: None,
            is_bare: !skipped.is_empty(),
            skipped,
            leading: None,
            order: ColumnOrder::USUAL,
            columns: Columns::from_words(header).map_err(|doubt| table.at_header(doubt))?,
            has_other_set_column: false,
        })
    }

    /// Brings the set number, if rows have one, and the transaction to the front of a row.
    pub(super) fn lead(&self, fields: &mut Vec<Cow<'_, str>>) -> Result<(), RowMistake> {
        if let Some(transfer) = self.transfer {
            transfer.merge(fields)?;
        }
        fields.drain(..self.skipped.len().min(fields.len()));
        if let Some(leading) = self.leading {
            leading.move_to_front(fields);
        }
        Ok(())
    }

    /// Returns the fields of a row in the standard order, and the text in its column of keys.
    pub(super) fn arrange<'a>(
        &self,
        RawRow { line, mut fields, .. }: RawRow<'a>,
        warnings: &mut Warnings,
    ) -> Result<(Vec<Cow<'a, str>>, Cow<'a, str>), MistakeAtLine> {
        let at_line = |mistake| (line, mistake);
        for (at, (column, field)) in self.skipped.iter().zip(&fields).enumerate() {
            if !field.is_empty() {
                column.check(field).map_err(at_line)?;
                warnings.add(WarningKind::FirstColumn(at), line, || columns::skipped(&column.name));
            }
        }

        self.lead(&mut fields).map_err(at_line)?;
        if self.is_bare {
            self.order.join(&mut fields).map_err(at_line)?;
            fields.insert(0, Cow::Borrowed("1"));
        }

        let key = self.columns.take_key(&mut fields).map_err(at_line)?;
        Ok((self.columns.arrange(fields, line, warnings).map_err(at_line)?, key))
    }
}

/// Finds the columns that `names` gives to the parts of a transfer in `first` and the `later` rows.
pub(super) fn find_transfer_columns(
    names: &[String],
    first: &RawRow<'_>,
    later: &RawRows<'_>,
) -> Result<Option<TransferColumns>, RowMistake> {
    let later = later.clone().map_while(Result::ok).filter(RawRow::is_filled).take(ROWS_TO_LOOK_AT);
    let rows = once_with(|| first.fields.clone()).chain(later.map(|row| row.fields));
    TransferColumns::find(names, rows)
}

/// Refuses a name such as `Transaction (to, from, amount)`, because parentheses always have the
/// sender first.
fn check_explanation(name: &str) -> Result<(), RowMistake> {
    let inside = name.split(['(', ')']).nth(1).unwrap_or("");
    match Vec::from_iter(inside.split([',', ';']).map(str::trim))[..] {
        [sender, receiver, amount] if parts::check_usual_order([sender, receiver, amount]).is_err() => {
            let what = format!("the column {} has an unusual order", excerpt(name.trim()));
            Err(invalid(what, "(from, to, amount), or a column each for sender, receiver and amount"))
        }
        _ => Ok(()),
    }
}

fn warn_of_one_set(warnings: &mut Warnings, line: usize, triples: Option<ColumnOrder>) {
    warnings.add(WarningKind::NoNumbers, line, || {
        let columns = triples.map_or(String::new(), |order| format!("; three numbers are read as {order}"));
        format!(
            "the rows have no set numbers: they are set 1, and without a list all servers are live{columns}"
        )
    });
}
