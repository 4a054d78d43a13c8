//! Turns the rows of a file into requests, after a first pass has seen every column as a whole.

use std::fmt::Display;

use super::Mistake;
use super::amount::Amounts;
use super::date::{DateOrder, Dates};
use super::source::{SAVE_AS_UTF8, Source};
use super::table::{Body, Column, Contents, Header};
use crate::ledger::{Account, Amount, Invalid, Limit, Request};
use crate::operate::csv::{EXACT_DIGITS, Row, is_digits, is_spreadsheet_value};
use crate::print::layout::joined;
use crate::print::progress::counter;
use crate::set_file::cell::excerpt;
use crate::types::Transfer;

/// A request, and the line on which its first row begins.
pub(super) struct Entry {
    pub line: usize,
    pub request: Request,
}

/// The facts that only all rows together show.
#[derive(Default)]
struct Survey {
    amounts: Amounts,
    dates: Dates,
    /// Whether some row has more or fewer cells than the header.
    is_ragged: bool,
    /// Whether some key has more digits than a spreadsheet would have kept.
    has_exact_long_key: bool,
}

/// A file whose columns and spellings are known.
pub(super) struct Reading {
    source: Source,
    contents: Contents,
    header: Header,
    survey: Survey,
}

impl Reading {
    pub(super) fn new(
        source: Source,
        contents: Contents,
        order: Option<DateOrder>,
    ) -> Result<Reading, Mistake> {
        let header = Header::find(&source, contents)?;
        let mut survey = Survey { dates: Dates::new(order), ..Survey::default() };
        let (mut body, bar) = (header.body(&source)?, counter("reading line"));
        while let Some(row) = body.read()? {
            let text = |column| header.cell(&row, column).text.as_str();
            survey.amounts.observe(text(if contents == Contents::Accounts {
                Column::Limit
            } else {
                Column::Amount
            }));
            survey.dates.observe(text(Column::Date), row.line);
            survey.is_ragged |= row.cells.len() != header.width();
            survey.has_exact_long_key |= inexact_digits(text(Column::Key)).contains(|c| c != '0');
            bar.set_position(row.line as u64);
        }
        Ok(Reading { source, contents, header, survey })
    }

    pub(super) fn contents(&self) -> Contents {
        self.contents
    }

    /// Notes for the user on how the file is read.
    pub(super) fn notes(&self) -> Vec<String> {
        let others = Some(self.header.others()).filter(|others| !others.is_empty());
        let others = others.map(|others| format!("these columns are passed over: {}", joined(&others)));
        let guess = |line| format!("line {line} is not UTF-8, so the file is read as Windows-1252");
        others.into_iter().chain(self.source.guessed_at.map(guess)).collect()
    }

    /// Starts a pass over the requests.
    pub(super) fn entries(&self) -> Result<Entries<'_>, Mistake> {
        let mut body = self.header.body(&self.source)?;
        Ok(Entries { reading: self, next: body.read()?, body })
    }

    fn text<'a>(&self, row: &'a Row, column: Column) -> &'a str {
        &self.header.cell(row, column).text
    }

    /// A mistake in a cell. `what` continues a sentence about it.
    fn wrong(&self, row: &Row, column: Column, what: impl Display) -> Mistake {
        Mistake::at(row.line, format!("the {column} {} {what}", excerpt(self.text(row, column))))
    }

    fn required<'a>(&self, row: &'a Row, column: Column) -> Result<&'a str, Mistake> {
        match self.text(row, column) {
            "" => Err(Mistake::at(
                row.line,
                format!(
                    "the column {column} is empty; fill it in, or delete the row if it is a total or a remark"
                ),
            )),
            text => Ok(text),
        }
    }

    fn account(&self, row: &Row, column: Column) -> Result<Account, Mistake> {
        let name = self.required(row, column)?;
        name.parse().map_err(|invalid| {
            let what = match invalid {
                Invalid::NoCurrency(_) => {
                    format!("{} has no currency; write a named account, as in alice/EUR", excerpt(name))
                }
                invalid => invalid.to_string(),
            };
            Mistake::at(row.line, format!("in the column {column}, {what}"))
        })
    }

    /// A key that differs from the one in an earlier import would move its money again.
    fn key<'a>(&self, row: &'a Row) -> Result<&'a str, Mistake> {
        let key = self.required(row, Column::Key)?;
        let is_cut = !inexact_digits(key).is_empty() && !self.survey.has_exact_long_key;
        if (is_cut || is_spreadsheet_value(key)) && !self.header.cell(row, Column::Key).is_marked {
            let what = "looks as if a spreadsheet has changed it; load the original with this column as text, \
                        or put an apostrophe before a key that is meant like this";
            return Err(self.wrong(row, Column::Key, what));
        }
        if self.source.guessed_at.is_some() && !key.is_ascii() {
            return Err(self.wrong(row, Column::Key, format!("is in an unknown encoding; {SAVE_AS_UTF8}")));
        }
        Ok(key)
    }

    fn amount(&self, row: &Row, column: Column) -> Result<Amount, Mistake> {
        let text = self.required(row, column)?;
        let next = self.header.place(column).and_then(|place| row.cells.get(place + 1));
        // Where rows differ in length, their length does not show that a comma has split a number.
        if let Some(next) = next.filter(|next| is_digits(&next.text) && next.text.len() <= 3)
            && self.survey.is_ragged
            && self.header.separator == b','
        {
            let what = format!(
                "may be the start of {text},{}; write it in plain digits, and give all rows as many cells as the header",
                next.text
            );
            return Err(self.wrong(row, column, what));
        }
        self.survey.amounts.parse(text).map_err(|what| self.wrong(row, column, what))
    }

    /// Returns `None` for `world`, which every bank has.
    fn opening(&self, row: &Row) -> Result<Option<Request>, Mistake> {
        let account = self.account(row, Column::Account)?;
        let limit = match self.text(row, Column::Limit).trim() {
            "" => Limit::ZERO,
            text if text.eq_ignore_ascii_case("none") => Limit::NONE,
            _ => Limit::of(self.amount(row, Column::Limit)?),
        };
        Ok((!account.is_world()).then(|| Request::open(&account, limit)))
    }

    /// The transfer of one row, as if it were alone.
    fn transfer(&self, row: &Row) -> Result<Request, Mistake> {
        let (key, from, to) =
            (self.key(row)?, self.account(row, Column::From)?, self.account(row, Column::To)?);
        let mut request = Request::transfer(key, &from, &to, self.amount(row, Column::Amount)?);
        if let Some(text) = Some(self.text(row, Column::Date)).filter(|text| !text.trim().is_empty()) {
            request = request
                .date(self.survey.dates.parse(text).map_err(|what| self.wrong(row, Column::Date, what))?);
        }
        request = request.memo(self.text(row, Column::Memo));
        request.check().map_err(|invalid| Mistake::at(row.line, invalid))?;
        Ok(request)
    }

    /// Adds a further row to its transaction, which has only one date and one memo.
    fn extend(&self, entry: &mut Entry, row: &Row) -> Result<(), Mistake> {
        let (request, part) = (&mut entry.request, self.transfer(row)?);
        let differs = |column| {
            let what = format!(
                "differs from an earlier row of the transaction of line {}; give its rows one {column}",
                entry.line
            );
            Err(self.wrong(row, column, what))
        };
        if request.date.zip(part.date).is_some_and(|(first, other)| first != other) {
            return differs(Column::Date);
        }
        if request.memo.is_empty() {
            request.memo = part.memo;
        } else if !part.memo.is_empty() && part.memo != request.memo {
            return differs(Column::Memo);
        }
        request.date = request.date.or(part.date);
        request.transfers.extend(part.transfers);
        if request.transfers.len() > Transfer::MAX_PER_TRANSACTION {
            let what = format!(
                "the transaction has more than {} rows; split it, with a key for each part",
                Transfer::MAX_PER_TRANSACTION
            );
            return Err(Mistake::at(entry.line, what));
        }
        Ok(())
    }
}

/// The digits of a number that a spreadsheet replaces with zeros.
fn inexact_digits(key: &str) -> &str {
    key.get(EXACT_DIGITS..).filter(|_| is_digits(key)).unwrap_or_default()
}

/// A pass over the requests of a file.
pub(super) struct Entries<'a> {
    reading: &'a Reading,
    body: Body<'a>,
    next: Option<Row>,
}

impl Entries<'_> {
    /// Returns the next request, which is valid, or `None` at the end.
    pub(super) fn read(&mut self) -> Result<Option<Entry>, Mistake> {
        while let Some(row) = self.next_row_if(|_| true)? {
            if self.reading.contents == Contents::Transfers {
                return self.transaction(&row).map(Some);
            }
            if let Some(request) = self.reading.opening(&row)? {
                return Ok(Some(Entry { line: row.line, request }));
            }
        }
        Ok(None)
    }

    fn next_row_if(&mut self, is_wanted: impl Fn(&Row) -> bool) -> Result<Option<Row>, Mistake> {
        if !self.next.as_ref().is_some_and(is_wanted) {
            return Ok(None);
        }
        Ok(std::mem::replace(&mut self.next, self.body.read()?))
    }

    /// Rows belong together only if they name their account. Otherwise, a row that was pasted twice
    /// would pay twice.
    fn transaction(&mut self, first: &Row) -> Result<Entry, Mistake> {
        let reading = self.reading;
        let mut entry = Entry { line: first.line, request: reading.transfer(first)? };
        if reading.text(first, Column::Account).is_empty() {
            return Ok(entry);
        }
        entry.request.account = reading.account(first, Column::Account)?;
        let agrees = |row: &Row, column| reading.text(row, column) == reading.text(first, column);
        while let Some(row) =
            self.next_row_if(|row| agrees(row, Column::Account) && agrees(row, Column::Key))?
        {
            reading.extend(&mut entry, &row)?;
        }
        entry.request.check().map_err(|invalid| Mistake::at(first.line, invalid))?;
        Ok(entry)
    }
}
