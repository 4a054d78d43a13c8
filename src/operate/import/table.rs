//! Finds the header of a file, its separator, and the rows of data below it.

use std::fs::File;
use std::io::BufReader;

use super::Mistake;
use super::source::Source;
use crate::ledger::Account;
use crate::operate::csv::{Cell, Row, RowError, Rows, SEPARATORS};
use crate::print::layout::joined;
use crate::set_file::cell::excerpt;
use crate::set_file::text::plain;
use crate::types::named_enum;

/// The header is among so many rows at the top.
const HEADER_ROWS: usize = 100;

named_enum! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(super) enum Column {
        Key => "key",
        From => "from",
        To => "to",
        Amount => "amount",
        Account => "account",
        Date => "date",
        Memo => "memo",
        Limit => "limit",
    }
}

/// The things that a file lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contents {
    Transfers,
    Accounts,
}

impl Contents {
    fn required(self) -> &'static [Column] {
        match self {
            Contents::Transfers => &[Column::Key, Column::From, Column::To, Column::Amount],
            Contents::Accounts => &[Column::Account],
        }
    }

    fn columns(self) -> impl Iterator<Item = Column> {
        let optional: &[Column] = match self {
            Contents::Transfers => &[Column::Account, Column::Date, Column::Memo],
            Contents::Accounts => &[Column::Limit],
        };
        self.required().iter().chain(optional).copied()
    }

    /// A header with all columns that count.
    pub(super) fn header(self) -> String {
        self.columns().map(Column::name).collect::<Vec<_>>().join(",")
    }

    /// A number of requests in words.
    pub(super) fn counted(self, requests: u64) -> String {
        let noun = if self == Contents::Accounts { "account" } else { "transaction" };
        format!("{requests} {noun}{}", if requests == 1 { "" } else { "s" })
    }
}

/// A row that may be the header.
pub(super) struct Header {
    pub separator: u8,
    line: usize,
    /// The names of all columns, in small letters.
    names: Vec<String>,
    /// The places of the columns that count.
    places: Vec<(Column, usize)>,
}

fn name_of(cell: &Cell) -> String {
    plain(&cell.text).trim().to_lowercase()
}

impl Header {
    /// Finds the first row that names all required columns, with any separator.
    pub(super) fn find(source: &Source, contents: Contents) -> Result<Header, Mistake> {
        let mut best: Option<(usize, Header)> = None;
        for separator in SEPARATORS {
            let mut rows = Rows::new(source.bytes()?, separator);
            for _ in 0..HEADER_ROWS {
                let Some(row) = next_title(&mut rows)? else { break };
                let header = Header::of(&row, separator, contents);
                let missing = header.missing(contents).len();
                if best.as_ref().is_none_or(|(fewest, best)| (missing, header.line) < (*fewest, best.line)) {
                    best = Some((missing, header));
                }
            }
        }
        let Some((_, header)) = best else {
            return Err(Mistake::File(format!(
                "has no rows; begin it with the header {}",
                contents.header()
            )));
        };
        header.check(contents)?;
        header.check_titles(source, contents)?;
        Ok(header)
    }

    fn of(row: &Row, separator: u8, contents: Contents) -> Header {
        let names = row.cells.iter().map(name_of).collect();
        let header = Header { separator, line: row.line, names, places: Vec::new() };
        let places = contents.columns().filter_map(|column| Some((column, header.named(column).next()?)));
        Header { places: places.collect(), ..header }
    }

    fn named(&self, column: Column) -> impl Iterator<Item = usize> {
        (0..self.names.len()).filter(move |place| self.names[*place] == column.name())
    }

    fn missing(&self, contents: Contents) -> Vec<Column> {
        contents.required().iter().copied().filter(|column| self.named(*column).next().is_none()).collect()
    }

    fn check(&self, contents: Contents) -> Result<(), Mistake> {
        let missing = self.missing(contents);
        let has_transfers = self.missing(Contents::Transfers).is_empty();
        let what = if contents == Contents::Accounts && has_transfers {
            "this is the header of transfers; leave out --accounts".into()
        } else if let Some(column) = contents.columns().find(|column| self.named(*column).count() > 1) {
            format!("two columns are called {column}; rename or delete one")
        } else if missing.is_empty() {
            return Ok(());
        } else if missing.len() < contents.required().len() {
            format!(
                "the header lacks {}; the columns must have the names {}",
                joined(&missing),
                joined(contents.required())
            )
        } else {
            let hint = if contents == Contents::Transfers {
                ", or use --accounts for a list of accounts"
            } else {
                ""
            };
            format!(
                "no header was found; put a row that names the columns {} above the data{hint}",
                joined(contents.required())
            )
        };
        Err(Mistake::at(self.line, what))
    }

    /// Sorting a sheet may move its header down, and the rows above must not pass for a title.
    fn check_titles(&self, source: &Source, contents: Contents) -> Result<(), Mistake> {
        let names: &[Column] = match contents {
            Contents::Transfers => &[Column::From, Column::To],
            Contents::Accounts => &[Column::Account],
        };
        let mut rows = Rows::new(source.bytes()?, self.separator);
        while let Some(row) = next_title(&mut rows)?.filter(|row| row.line < self.line) {
            if names.iter().all(|column| self.cell(&row, *column).text.parse::<Account>().is_ok()) {
                let what = format!(
                    "this row stands above the header of line {}; move it down, or delete it",
                    self.line
                );
                return Err(Mistake::at(row.line, what));
            }
        }
        Ok(())
    }

    pub(super) fn place(&self, column: Column) -> Option<usize> {
        self.places.iter().find(|(known, _)| *known == column).map(|(_, place)| *place)
    }

    pub(super) fn width(&self) -> usize {
        self.names.len()
    }

    /// The cell of a row in a column. It is empty if the file or the row has no such column.
    pub(super) fn cell<'a>(&self, row: &'a Row, column: Column) -> &'a Cell {
        static EMPTY: Cell = Cell { text: String::new(), is_marked: false };
        self.place(column).and_then(|place| row.cells.get(place)).unwrap_or(&EMPTY)
    }

    /// The names of the columns that do not count, in quotes.
    pub(super) fn others(&self) -> Vec<String> {
        let is_other = |place: &usize| self.places.iter().all(|(_, known)| known != place);
        let names = (0..self.width()).filter(is_other).map(|place| &self.names[place]);
        names.filter(|name| !name.is_empty()).map(|name| excerpt(name)).collect()
    }

    /// Starts a pass over the rows of data.
    pub(super) fn body<'a>(&'a self, source: &'a Source) -> Result<Body<'a>, Mistake> {
        let mut rows = Rows::new(source.bytes()?, self.separator);
        while next_title(&mut rows)?.is_some_and(|row| row.line < self.line) {}
        Ok(Body { header: self, rows })
    }
}

/// The next well-formed row. A title may have quotes in any place.
fn next_title(rows: &mut Rows<BufReader<&File>>) -> Result<Option<Row>, RowError> {
    loop {
        match rows.read() {
            Err(RowError::BehindQuote(_) | RowError::OpenQuote(_)) => {}
            // With a wrong separator, a closing quote may open a cell that has no end.
            Err(RowError::TooLong(_)) => return Ok(None),
            read => return read,
        }
    }
}

/// A pass over the rows below the header.
pub(super) struct Body<'a> {
    header: &'a Header,
    rows: Rows<BufReader<&'a File>>,
}

impl Body<'_> {
    /// Returns the next row of data, or `None` at the end.
    pub(super) fn read(&mut self) -> Result<Option<Row>, Mistake> {
        let width = self.header.width();
        while let Some(row) = self.rows.read()? {
            if self.is_filler(&row) {
                continue;
            }
            let what = if row.cells.iter().skip(width).any(|cell| !cell.text.is_empty()) {
                "put each cell that contains the separator in quotes"
            } else if row.cells.len() < width && !row.is_ended {
                "the file may be cut off here, so copy it again, or complete the row"
            } else {
                return Ok(Some(row));
            };
            let cells = row.cells.len();
            return Err(Mistake::at(
                row.line,
                format!("the header has {width} cells, and this row {cells}; {what}"),
            ));
        }
        Ok(None)
    }

    /// Whether a row is empty, repeats the header as in joined files, or ends a block of code.
    fn is_filler(&self, row: &Row) -> bool {
        row.cells.iter().all(|cell| cell.text.trim().is_empty())
            || row.cells.iter().map(name_of).eq(self.header.names.iter().map(String::as_str))
            || matches!(&row.cells[..], [only] if only.text == "```")
    }
}
