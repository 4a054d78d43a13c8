//! Finds the rows with transactions among titles, headers, comments and blank rows, and detects the
//! field separator.
//!
//! Any row before the first set may be a title, except a row that could be data: dropping that
//! would silently make every later balance wrong.

use std::borrow::Cow;

use super::cell::{excerpt, is_formula_error, looks_like_data, looks_like_number, set_number};
use super::cell_rows::{are_transactions, begins_row};
use super::columns::{self, LeadingColumns, named_transaction};
use super::names::{Part, says_something};
use super::rows::{RawRow, RawRows, is_comment};
use super::structure::{RowStructure, SetColumn, Table, find_transfer_columns};
use super::transfer_columns::is_spread;
use super::{MistakeAtLine, WarningKind, Warnings, invalid, spaced, triples};

const SEPARATORS: [char; 3] = [',', ';', '\t'];
/// The characters that may precede the text of a comment.
pub(super) const COMMENT_SIGNS: [char; 3] = ['#', '/', ' '];
/// The number of rows that are searched for the separator, and for transfers in separate columns. A
/// file that shows none by then has another problem anyway.
pub(super) const ROWS_TO_LOOK_AT: usize = 100;

/// Reads the rows of the sets in file order.
pub(super) struct DataRows<'a> {
    rows: RawRows<'a>,
    /// All rows from the start of the file.
    all_rows: RawRows<'a>,
    /// The header, if there is one. Rows above it are titles.
    header: Option<RawRow<'a>>,
    /// The structure of the rows, known once the first data row has been read.
    structure: Option<RowStructure>,
    set_column: SetColumn,
}

/// A row of a set.
pub(super) struct DataRow<'a> {
    pub line: usize,
    fields: Vec<Cow<'a, str>>,
    /// The text in the column of keys. Empty if there is none.
    pub key: Cow<'a, str>,
    /// The line and the set number of a set's first row, if that row is commented out between the
    /// previous row and this one.
    pub commented_out: Option<(usize, u64)>,
    /// The last block of comments since the previous row. Blank rows separate blocks.
    pub comment: String,
}

impl DataRow<'_> {
    /// Returns the text in `column` (from 0), or an empty string if the row is shorter.
    pub(crate) fn field(&self, column: usize) -> &str {
        self.fields.get(column).map_or("", |field| field)
    }

    /// Returns the non-empty fields from `column` on.
    pub(crate) fn fields_from(&self, column: usize) -> impl Iterator<Item = &str> {
        self.fields.iter().skip(column).map(|field| &**field).filter(|field| !field.is_empty())
    }
}

impl<'a> DataRows<'a> {
    pub(crate) fn new(text: &'a str) -> DataRows<'a> {
        let rows = RawRows::new(text, find_separator(text));
        let reader = |set_column| DataRows {
            all_rows: rows.clone(),
            rows: rows.clone(),
            header: None,
            structure: None,
            set_column,
        };

        let needs_other = reader(SetColumn::Likely).has_other_set_column()
            && !reader(SetColumn::Likely).forms_sets()
            && reader(SetColumn::Other).forms_sets();
        reader(if needs_other { SetColumn::Other } else { SetColumn::Likely })
    }

    fn has_other_set_column(mut self) -> bool {
        let has_row = matches!(self.next_row(&mut Warnings::default()), Ok(Some(_)));
        has_row && self.structure.is_some_and(|form| form.has_other_set_column)
    }

    /// Whether all set numbers are valid, and all sets or none begin with a list of live servers. A
    /// column that counts the rows fails this test if only some rows have a list.
    fn forms_sets(mut self) -> bool {
        let mut open_set = None;
        let mut has_lists = None;

        while let Ok(Some(row)) = self.next_row(&mut Warnings::default()) {
            if row.field(0).is_empty() {
                continue;
            }
            let Ok((number, _)) = set_number(row.field(0)) else { return false };

            let begins_set = open_set.replace(number) != Some(number);
            let has_list = !row.field(2).is_empty();
            if begins_set && *has_lists.get_or_insert(has_list) != has_list {
                return false;
            }
        }
        true
    }

    /// Returns the names in the line that is the header so far.
    fn names(&self) -> Vec<String> {
        self.header.as_ref().map_or(Vec::new(), |row| columns::names(&row.fields))
    }

    /// Whether only spaces separate the columns.
    pub(super) fn is_spaced(&self) -> bool {
        self.rows.is_spaced()
    }

    pub(crate) fn next_row(&mut self, warnings: &mut Warnings) -> Result<Option<DataRow<'a>>, MistakeAtLine> {
        let mut commented_out = None;
        let mut comment = Comment::default();
        while let Some(row) = self.rows.next() {
            let row = row?;
            let first = row.fields.first().map_or("", |field| field);
            if row.fields.iter().all(|field| field.is_empty()) || is_separator_hint(&row) {
                comment.is_closed = true;
                continue;
            }
            let others_filled = row.fields.iter().skip(1).any(|field| !field.is_empty());
            if (row.is_comment || is_comment(first)) && !(is_formula_error(first) && others_filled) {
                check_quotes_closed(&row)?;
                let fields = self.fields_of_comment(&row);
                commented_out = start_of_set(&fields).map(|number| (row.line, number)).or(commented_out);
                if !is_disabled(&fields) {
                    comment.add(&row);
                }
                continue;
            }
            let has_data = || {
                row.fields.iter().any(|field| looks_like_data(field))
                    || triples::find(&row.fields).is_some() && !self.has_set_numbers()
                    || self.has_transfer_in_columns(&row)
            };
            if self.structure.is_some() || looks_like_number(first) || begins_row(first) || has_data() {
                let line = row.line;
                let (fields, key) = self.structure_from(&row, warnings)?.arrange(row, warnings)?;
                return Ok(Some(DataRow { line, fields, key, commented_out, comment: comment.text }));
            }
            check_quotes_closed(&row)?;
            if let Some(title) = self.header.replace(row) {
                warnings.add(WarningKind::Title, title.line, || {
                    let text = title.fields.iter().find(|field| !field.is_empty()).map_or("", |field| field);
                    format!("{} is above the header and is skipped", excerpt(text))
                });
            }
        }
        Ok(None)
    }

    /// Returns the structure of the rows, which the first data `row` determines.
    fn structure_from(
        &mut self,
        row: &RawRow<'a>,
        warnings: &mut Warnings,
    ) -> Result<&RowStructure, MistakeAtLine> {
        if self.structure.is_none() {
            let table =
                Table { all: &self.all_rows, header: self.header.take(), first: row, later: &self.rows };
            self.structure = Some(RowStructure::new(table, self.set_column, warnings)?);
        }
        Ok(self.structure.as_ref().expect("it was just set"))
    }

    /// Whether `row` has a transfer in separate columns of the line that is the header so far.
    fn has_transfer_in_columns(&self, row: &RawRow<'_>) -> bool {
        let names = self.names();
        if !names.iter().any(|name| says_something(name)) {
            return false;
        }
        match find_transfer_columns(&names, row, &self.rows) {
            Ok(found) => found.is_some_and(|columns| columns.have_data(&row.fields)),
            Err(_) => is_spread(&row.fields),
        }
    }

    /// Whether a row with a set number follows. If so, three numbers above it are a title.
    fn has_set_numbers(&self) -> bool {
        let mut rows = self.rows.clone().map_while(Result::ok).take(ROWS_TO_LOOK_AT);
        rows.any(|row| matches!(&row.fields[..], [number, cell, ..] if looks_like_number(number) && begins_row(cell)))
    }

    /// Returns the fields that a comment would have as a row, with the leading columns in front.
    fn fields_of_comment(&self, comment: &RawRow<'a>) -> Vec<Cow<'a, str>> {
        // The sign would hide the quote or the bracket with which the first field begins.
        let row = self.rows.of(comment.text.trim_start_matches(COMMENT_SIGNS)).next();
        let mut fields = row.and_then(Result::ok).map_or(Vec::new(), |row| row.fields);
        let is_row = self.structure.as_ref().is_none_or(|form| form.lead(&mut fields).is_ok());
        if is_row { fields } else { Vec::new() }
    }
}

/// Whether a comment is really a row that the author has commented out.
fn is_disabled(comment: &[Cow<'_, str>]) -> bool {
    let [number, command, ..] = comment else { return false };
    let number = number.trim_start_matches(COMMENT_SIGNS);
    are_transactions(command) && (number.is_empty() || looks_like_number(number))
}

/// Returns the set number in `comment`, if the comment is a disabled row that has one.
fn start_of_set(comment: &[Cow<'_, str>]) -> Option<u64> {
    let [number, command, ..] = comment else { return None };
    let (number, _) = set_number(number.trim_start_matches(COMMENT_SIGNS)).ok()?;
    are_transactions(command).then_some(number)
}

/// A block of adjacent comment lines, which is shown with the set below it.
#[derive(Default)]
struct Comment {
    text: String,
    /// Whether a blank row has followed, so that the next comment line starts a new block.
    is_closed: bool,
}

impl Comment {
    /// Adds a line. The fence of a Markdown code block is skipped.
    fn add(&mut self, row: &RawRow<'_>) {
        let line = match row.fields.first() {
            Some(first) if !row.is_comment => first,
            // A spreadsheet appends a separator for each column.
            _ => row.text.trim().trim_end_matches(SEPARATORS),
        };
        if !is_comment(line) {
            return;
        }
        if std::mem::take(&mut self.is_closed) {
            self.text.clear();
        }
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        self.text += line.trim_start_matches(['#', '/']).trim();
    }
}

/// Refuses a header or comment with a quoted field that spans lines and contains digits. Its quote
/// was probably left open, and has swallowed the rows after it.
fn check_quotes_closed(row: &RawRow<'_>) -> Result<(), MistakeAtLine> {
    let holds_rows =
        |field: &&Cow<'_, str>| field.contains('\n') && field.contains(|c: char| c.is_ascii_digit());
    let Some(field) = row.fields.iter().find(holds_rows) else { return Ok(()) };
    let what = format!("a quote in a header or comment is not closed on its line: {}", excerpt(field));
    Err((row.line, invalid(what, "a header or comment of one line")))
}

/// Whether the row is a first line such as `sep=;`, which tells Excel the separator.
fn is_separator_hint(row: &RawRow<'_>) -> bool {
    row.line == 1 && row.fields[0].get(..4).is_some_and(|start| start.eq_ignore_ascii_case("sep="))
}

/// Whether `separator` puts a transaction below a header that has it in unusual columns.
fn has_reordered_header(text: &str, separator: char) -> bool {
    let mut rows = RawRows::new(text, separator);
    let mut names: Vec<String> = Vec::new();
    for _ in 0..ROWS_TO_LOOK_AT {
        let Some(row) = rows.by_ref().map_while(Result::ok).find(RawRow::is_filled) else { break };
        // A header that leaves doubt has shown its separator, too.
        let is_known = names.len() > Part::ALL.len() && names.iter().any(|name| says_something(name));
        if is_known && !matches!(find_transfer_columns(&names, &row, &rows), Ok(None)) {
            return true;
        }
        if let Some(transaction) = named_transaction(&names, &row.fields) {
            return !LeadingColumns::new(&names, &row.fields, transaction, false).are_in_front();
        }
        names = columns::names(&row.fields);
    }
    false
}

/// Detects the field separator. In order of preference, it is the separator that puts a transaction
/// into the column that the header names, or else into the second column; spaces, if they separate
/// a set number from a transaction; the separator that puts a set number into the first column; the
/// one that puts a list after a transaction; or a comma. If several separators fit one rule, the
/// one that does so on the earliest line wins.
fn find_separator(text: &str) -> char {
    if let Some(separator) = SEPARATORS.into_iter().find(|separator| has_reordered_header(text, *separator)) {
        return separator;
    }

    let first = |separators: &[char], fits: &dyn Fn(&RawRow<'_>) -> bool| {
        let found = separators.iter().filter_map(|separator| {
            let rows = RawRows::new(text, *separator).map_while(Result::ok).filter(|row| !row.is_comment);
            let row = rows.take(ROWS_TO_LOOK_AT).find(|row| row.fields.len() > 1 && fits(row))?;
            Some((row.line, *separator))
        });
        found.min()
    };
    let has_transaction = |row: &RawRow<'_>| {
        !row.fields[0].contains('(') && !begins_row(&row.fields[0]) && are_transactions(&row.fields[1])
    };
    let has_number = |row: &RawRow<'_>| looks_like_number(&row.fields[0]);
    let has_list = |row: &RawRow<'_>| are_transactions(&row.fields[0]) && row.fields[1].starts_with('[');
    // A malformed transaction is accepted too, so that the error names it, unless its line has
    // tabs.
    let is_spaced = |row: &RawRow<'_>| {
        has_number(row) && begins_row(&row.fields[1]) && (has_transaction(row) || !row.text.contains('\t'))
    };
    first(&SEPARATORS, &has_transaction)
        .or_else(|| first(&[spaced::SEPARATOR], &is_spaced))
        .or_else(|| first(&SEPARATORS, &has_number))
        .or_else(|| first(&SEPARATORS, &has_list))
        .map_or(',', |(_, separator)| separator)
}
