//! Finds the header of a file, its separator, and the rows of data below it.

use std::fs::File;
use std::io::BufReader;

use super::balances::is_balance_name;
use super::date::is_date;
use super::layout::{Column, CsvLayout};
use super::mistake::ImportMistake;
use super::source::InputFile;
use crate::ledger::Account;
use crate::ledger::ListedAccount;
use crate::operate::csv::{Cell, CsvRow, RowError, RowReader, SEPARATORS};
use crate::set_file::text::plain;
use crate::terminal::print::layout::joined;

/// The number of rows at the top of the file that are searched for the header.
const HEADER_ROWS: usize = 100;
/// The number of bytes within which the header must begin, because the searched rows are kept in
/// memory.
const HEADER_BYTES: usize = 2 << 20;
/// The columns with which the header of every export begins. The oldest exports have no others.
const OLD_EXPORT: [&str; 11] =
    ["stamp", "time", "type", "account", "key", "from", "to", "amount", "date", "memo", "user"];
/// The further columns of an export. Rows appended to an export with a shorter header have them
/// too.
const ADDED_TO_EXPORT: [&str; 5] = ["leg", "ref", "request_key", "metadata", "fingerprint"];

/// A row, interpreted as the header of a CSV file.
pub(super) struct CsvHeader {
    pub separator: u8,
    /// This is 0 if the file has no header.
    pub line: usize,
    /// The names of all columns, in lower case.
    names: Vec<String>,
    /// The column names, spelled as in the file.
    spellings: Vec<String>,
    /// The index in the file of each [`Column`] that is read.
    column_indexes: [Option<usize>; Column::ALL.len()],
    /// The indexes of the extra columns from which keys are derived.
    pub key_indexes: Vec<usize>,
    /// For each value of `--skip-rows`: the indexes of the columns with its name, and its text in
    /// lower case.
    skipped_values: Vec<(Vec<usize>, String)>,
}

/// Returns the form in which column names are compared.
pub(super) fn normalized(name: &str) -> String {
    plain(name).trim().to_lowercase()
}

/// Whether `cell` equals `text`, which must be [`normalized`] already.
fn has_text(cell: &str, text: &str) -> bool {
    if cell.is_ascii() { cell.trim().eq_ignore_ascii_case(text) } else { normalized(cell) == text }
}

/// Returns the rows at the top of the file that may be the header, assuming this `separator`.
pub(super) fn top_rows(source: &InputFile, separator: u8) -> Result<Vec<CsvRow>, RowError> {
    let mut rows = RowReader::new(source.bytes()?, separator);
    let mut top = Vec::new();
    while top.len() < HEADER_ROWS
        && let Some(row) = next_top_row(&mut rows)?
    {
        top.push(row);
    }
    Ok(top)
}

impl CsvHeader {
    /// Finds the first row that names all required columns, with any separator.
    pub(super) fn find(source: &InputFile, layout: &CsvLayout) -> Result<CsvHeader, ImportMistake> {
        let mut candidates = Vec::new();
        for separator in SEPARATORS {
            candidates
                .extend(top_rows(source, separator)?.iter().map(|row| CsvHeader::of(row, separator, layout)));
        }
        let best = candidates.into_iter().min_by_key(|header| (header.missing(layout).len(), header.line));
        let Some(header) = best else {
            // If the first row exceeds the size limits, no row is found, so report that error
            // instead.
            RowReader::new(source.bytes()?, SEPARATORS[0]).read()?;
            return Err(ImportMistake::File(format!(
                "has no rows; begin it with a header that names {}",
                joined(layout.required())
            )));
        };
        if !header.missing(layout).is_empty() {
            check_widths(source)?;
        }
        header.check(layout)?;
        header.check_titles(source, layout)?;
        Ok(header)
    }

    pub(super) fn of(row: &CsvRow, separator: u8, layout: &CsvLayout) -> CsvHeader {
        let is_data = layout.has_header == Some(false);
        let texts = || row.cells.iter().map(|cell| if is_data { "" } else { cell.text.trim() });
        let mut header = CsvHeader {
            separator,
            line: if is_data { 0 } else { row.line },
            names: texts().map(normalized).collect(),
            spellings: texts().map(String::from).collect(),
            column_indexes: Default::default(),
            key_indexes: Vec::new(),
            skipped_values: Vec::new(),
        };
        let renamed: Vec<usize> =
            layout.renamed.iter().flat_map(|renamed| header.indexes_of(&renamed.name)).collect();
        for column in layout.columns() {
            header.column_indexes[column as usize] = match layout.name_of(column) {
                Some(name) => header.indexes_of(name).pop(),
                None if let Some(index) =
                    header.appended_columns().iter().position(|name| *name == column.name()) =>
                {
                    Some(header.width() + index)
                }
                // Other programs may mean something else by this name.
                None if matches!(column, Column::RequestKey | Column::Fingerprint) && !header.is_export() => {
                    None
                }
                None if column == Column::Metadata && !header.is_export() && !header.is_exported_list() => {
                    None
                }
                // In a file from another program, a column with this name often holds the keys.
                None if column == Column::Ref && header.indexes_of(Column::Key.name()).is_empty() => None,
                // Only the user knows whether the amounts include the fees, and whether payments
                // are still to be imported into frozen accounts.
                None if matches!(column, Column::Fee | Column::State) => None,
                None if column == Column::Balance => {
                    header.index_of_balances().filter(|index| !renamed.contains(index))
                }
                None => header.indexes_of(column.name()).pop().filter(|index| !renamed.contains(index)),
            };
        }
        header.key_indexes =
            layout.key_columns.iter().flatten().flat_map(|name| header.indexes_of(name)).collect();
        for skipped in &layout.skipped_rows {
            let indexes = header.indexes_of(&skipped.name);
            header.skipped_values.push((indexes, normalized(&skipped.value)));
        }
        header
    }

    /// Returns the index of the column of running balances, if exactly one column has such a name.
    fn index_of_balances(&self) -> Option<usize> {
        let mut indexes = self.indexes_of(Column::Balance.name());
        if indexes.is_empty() {
            indexes.extend((0..self.width()).filter(|index| is_balance_name(&self.names[*index])));
        }
        if let [only] = indexes[..] { Some(only) } else { None }
    }

    /// Returns the indexes of the columns called `name`. `name#2` means the second column with that
    /// name, and `#2` the second column of the file.
    pub(super) fn indexes_of(&self, name: &str) -> Vec<usize> {
        let name = normalized(name);
        let indexes: Vec<usize> =
            (0..self.width()).filter(|index| !name.is_empty() && self.names[*index] == name).collect();
        let numbered = || {
            let (name, number) = name.rsplit_once('#')?;
            let index = number.parse::<usize>().ok()?.checked_sub(1)?;
            if name.is_empty() {
                return Some(index).filter(|index| *index < self.width());
            }
            self.indexes_of(name).get(index).copied()
        };
        if indexes.is_empty() { numbered().into_iter().collect() } else { indexes }
    }

    /// Returns the column names that the layout needs and this header lacks.
    pub(super) fn missing<'a>(&self, layout: &'a CsvLayout) -> Vec<&'a str> {
        let is_present = |column| self.has(column) || column == Column::Amount && self.has_debit_or_credit();
        let is_renamed = |column| layout.name_of(column).is_some_and(|name| !name.is_empty());
        let required =
            layout.required().into_iter().filter(|column| !is_present(*column) && !is_renamed(*column));
        let given =
            layout.renamed.iter().map(|renamed| &renamed.name).chain(layout.key_columns.iter().flatten());
        let given = given.chain(layout.skipped_rows.iter().map(|skipped| &skipped.name));
        let given =
            given.map(String::as_str).filter(|name| !name.is_empty() && self.indexes_of(name).is_empty());
        required.map(|column| -> &str { column.name() }).chain(given).collect()
    }

    fn check(&self, layout: &CsvLayout) -> Result<(), ImportMistake> {
        let missing = self.missing(layout);
        let has_all = |names: &[&str]| names.iter().all(|name| !self.indexes_of(name).is_empty());
        let used = Column::ALL.into_iter().filter(|column| self.has(*column));
        let mut used = used.map(|column| (column, layout.name_of(column).unwrap_or(column.name())));
        let what = if layout.lists_accounts && has_all(&["key", "from", "to", "amount"]) {
            "this is the header of transfers; leave out --accounts".into()
        } else if let Some((column, name)) = used.find(|(_, name)| self.indexes_of(name).len() > 1) {
            format!(
                "two columns are called {name}; delete one, or choose one as in --column '{column}={name}#2'"
            )
        } else if !missing.is_empty()
            && layout.renamed.is_empty()
            && !layout.required().iter().any(|column| self.has(*column))
        {
            let hint = if layout.lists_accounts { "" } else { ", or use --accounts for a list of accounts" };
            format!(
                "no row names the columns {}; put such a header above the data, give the file's own names, or positions such as #3, with --column{hint}",
                joined(&missing)
            )
        } else if !missing.is_empty() {
            format!(
                "the header lacks {}; rename the file's columns, or give their names as in --column amount=Total",
                joined(&missing)
            )
        } else if layout.has_header.is_none()
            && layout.renamed.iter().any(|renamed| self.has_value_at(&renamed.name))
        {
            "this row may be data instead of a header; add --no-header to import it, or --header to leave it out".into()
        } else if layout.key_columns.is_some() && self.has(Column::Key) {
            "the file has keys, and rows that were imported under them would pay again; leave out \
             --derive-keys, or add --column key= if no row was imported under them"
                .into()
        } else if layout.statement_of.is_some() && self.has(Column::Account) {
            "the file names the account of each row; leave out --statement-of, or add --column account="
                .into()
        } else if self.has(Column::Amount) && self.has_debit_or_credit() {
            "the file has amounts as well as debits or credits; ignore one kind, as in --column amount="
                .into()
        } else {
            return Ok(());
        };
        Err(ImportMistake::at(self.line.max(1), what))
    }

    /// Whether a column is given by its position, and its name may be a number or an account.
    fn has_value_at(&self, given: &str) -> bool {
        let is_value = |text: &str| text.contains(char::is_numeric) || text.parse::<Account>().is_ok();
        given.starts_with('#') && self.indexes_of(given).iter().any(|index| is_value(&self.spellings[*index]))
    }

    /// Checks that no data row is above the header, where it would be skipped as a title. Sorting a
    /// sheet may move its header down.
    fn check_titles(&self, source: &InputFile, layout: &CsvLayout) -> Result<(), ImportMistake> {
        let rows = top_rows(source, self.separator)?;
        let Some(row) = rows.iter().find(|row| row.line < self.line && self.looks_like_data(row, layout))
        else {
            return Ok(());
        };
        let what = format!("this row is above the header of line {}; move it down, or delete it", self.line);
        Err(ImportMistake::at(row.line, what))
    }

    fn looks_like_data(&self, row: &CsvRow, layout: &CsvLayout) -> bool {
        let text = |column| self.cell(row, column).text.as_str();
        let is_account = |column| text(column).parse::<Account>().is_ok();
        let is_number =
            |column| text(column).contains(char::is_numeric) && !text(column).contains(char::is_lowercase);
        let is_filled = |column| column == Column::Amount || !text(column).is_empty();
        let has_date = !self.has(Column::Date) || is_date(text(Column::Date));
        is_account(Column::From) && is_account(Column::To)
            || layout.lists_accounts && is_account(Column::Account)
            || Column::NUMBERS.into_iter().any(is_number)
                && layout.required().into_iter().all(is_filled)
                && has_date
    }

    pub(super) fn index_of(&self, column: Column) -> Option<usize> {
        self.column_indexes[column as usize]
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.index_of(column).is_some()
    }

    pub(super) fn has_debit_or_credit(&self) -> bool {
        self.has(Column::Debit) || self.has(Column::Credit)
    }

    /// Whether the header begins with the columns that `bank export` writes.
    pub(super) fn is_export(&self) -> bool {
        self.names.get(..OLD_EXPORT.len()).is_some_and(|names| names == OLD_EXPORT)
    }

    /// Whether the header begins with the columns that `bank export --accounts` writes.
    pub(super) fn is_exported_list(&self) -> bool {
        self.names.get(..ListedAccount::FIELDS.len()).is_some_and(|names| names == ListedAccount::FIELDS)
    }

    /// For the header of an older export: the further columns that appended rows may have.
    fn appended_columns(&self) -> &'static [&'static str] {
        if !self.is_export() {
            return &[];
        }
        let added = &self.names[OLD_EXPORT.len()..];
        match ADDED_TO_EXPORT.split_at_checked(added.len()) {
            Some((present, absent)) if added == present => absent,
            _ => &[],
        }
    }

    pub(super) fn width(&self) -> usize {
        self.names.len()
    }

    /// The width without trailing nameless columns, which a stray separator creates.
    pub(super) fn named_width(&self) -> usize {
        self.names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1)
    }

    /// The name of the column at `index`, in lower case.
    pub(super) fn name(&self, index: usize) -> &str {
        self.names.get(index).map_or("", String::as_str)
    }

    /// Returns the name by which flags can refer to the column at `index`.
    pub(super) fn label(&self, index: usize) -> String {
        let twins = self.indexes_of(self.name(index));
        match twins.iter().position(|twin| *twin == index) {
            None => format!("#{}", index + 1),
            Some(_) if twins.len() == 1 => self.spellings[index].clone(),
            Some(rank) => format!("{}#{}", self.spellings[index], rank + 1),
        }
    }

    /// Returns the indexes of the `--skip-rows` values that match `row`.
    pub(super) fn skips<'a>(&'a self, row: &'a CsvRow) -> impl Iterator<Item = usize> {
        let text = |index: &usize| row.cells.get(*index).map_or("", |cell| cell.text.as_str());
        (0..self.skipped_values.len()).filter(move |number| {
            let (indexes, value) = &self.skipped_values[*number];
            indexes.iter().any(|index| has_text(text(index), value))
        })
    }

    pub(super) fn is_skipped(&self, row: &CsvRow) -> bool {
        self.skips(row).next().is_some()
    }

    /// Returns the indexes of the columns, with or without a name, that are not read as any
    /// [`Column`].
    pub(super) fn ignored(&self) -> impl Iterator<Item = usize> {
        (0..self.width()).filter(|index| !self.column_indexes.contains(&Some(*index)))
    }

    /// Returns the cell of `row` in `column`. It is empty if the file or the row has no such
    /// column.
    pub(super) fn cell<'a>(&self, row: &'a CsvRow, column: Column) -> &'a Cell {
        static EMPTY: Cell = Cell { text: String::new(), is_escaped: false };
        self.index_of(column).and_then(|index| row.cells.get(index)).unwrap_or(&EMPTY)
    }

    /// Returns the extra cells of `row` from which its key is derived.
    pub(super) fn key_cells<'a>(&'a self, row: &'a CsvRow) -> impl Iterator<Item = &'a str> {
        self.key_indexes.iter().map(|index| row.cells.get(*index).map_or("", |cell| cell.text.as_str()))
    }

    /// Returns the names of the columns that are not used at all.
    pub(super) fn unused_columns(&self) -> impl Iterator<Item = &str> {
        let skips = |index: &usize| self.skipped_values.iter().any(|(indexes, _)| indexes.contains(index));
        let unused = self.ignored().filter(move |index| !self.key_indexes.contains(index) && !skips(index));
        unused.map(|index| self.name(index)).filter(|name| !name.is_empty())
    }

    /// Starts a pass over the rows of data.
    pub(super) fn body<'a>(&'a self, source: &'a InputFile) -> Result<DataRowReader<'a>, ImportMistake> {
        let mut rows = RowReader::new(source.bytes()?, self.separator);
        while self.line > 0 && next_top_row(&mut rows)?.is_some_and(|row| row.line < self.line) {}
        Ok(DataRowReader { header: self, rows, header_line: self.line, full_width: self.named_width() })
    }
}

/// Fails if one of the rows at the top has too many cells, because it may be the header.
fn check_widths(source: &InputFile) -> Result<(), RowError> {
    for separator in SEPARATORS {
        let mut rows = RowReader::new(source.bytes()?, separator);
        for _ in 0..HEADER_ROWS {
            match rows.read() {
                Err(error @ RowError::TooWide(_)) => return Err(error),
                Ok(None) | Err(RowError::TooLong(_)) => break,
                _ if rows.bytes_read() >= HEADER_BYTES => break,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Returns the next well-formed row at the top of the file. Malformed rows are skipped, because a
/// title may have quotes anywhere.
fn next_top_row(rows: &mut RowReader<BufReader<&File>>) -> Result<Option<CsvRow>, RowError> {
    while rows.bytes_read() < HEADER_BYTES {
        match rows.read() {
            Err(RowError::TextAfterQuote(_) | RowError::OpenQuote(_) | RowError::TooWide(_)) => {}
            // With a wrong separator, a closing quote may open a cell that never ends.
            Err(RowError::TooLong(_)) => break,
            read => return read,
        }
    }
    Ok(None)
}

/// A pass over the rows below the header.
pub(super) struct DataRowReader<'a> {
    header: &'a CsvHeader,
    rows: RowReader<BufReader<&'a File>>,
    /// The line of the most recent header. Concatenated files have several.
    pub header_line: usize,
    /// The number of cells in a complete row. It includes trailing nameless columns once a row has
    /// had them.
    full_width: usize,
}

impl DataRowReader<'_> {
    /// Reads the next row of data into `row`, passing over repeated headers and empty rows. Returns
    /// `false` at the end. The pass can continue after an [`ImportMistake::Line`].
    pub(super) fn read(&mut self, row: &mut CsvRow) -> Result<bool, ImportMistake> {
        let width = self.header.width();
        let max_width = width + self.header.appended_columns().len();
        while self.rows.read_into(row)? {
            if is_filler(row) {
                continue;
            }
            if self.is_header(row) {
                self.header_line = row.line;
                continue;
            }
            let what = if row.cells.iter().skip(max_width).any(|cell| !cell.text.is_empty()) {
                "put each cell that contains the separator in quotes"
            } else if row.cells.len() < self.full_width && !row.has_line_break {
                "the file may be cut off here, so copy it again, or complete the row"
            } else {
                self.full_width = self.full_width.max(row.cells.len().min(width));
                if self.header.is_export() {
                    for cell in &mut row.cells {
                        cell.unescape_word();
                    }
                }
                return Ok(true);
            };
            let what = format!("the header has {width} cells, and this row {}; {what}", row.cells.len());
            return Err(ImportMistake::at(row.line, what));
        }
        Ok(false)
    }

    fn is_header(&self, row: &CsvRow) -> bool {
        let is_name = |(cell, name): (&Cell, &String)| has_text(&cell.text, name);
        row.cells.iter().zip(&self.header.names).all(is_name)
            && (row.cells.len() == self.header.width() || self.header.is_export())
    }
}

/// Whether a row is empty, or is the closing fence of a Markdown code block.
fn is_filler(row: &CsvRow) -> bool {
    row.cells.iter().all(|cell| cell.text.trim().is_empty())
        || matches!(&row.cells[..], [only] if only.text == "```")
}
