//! Writes CSV cells that are safe to open in a spreadsheet, and reads them back unchanged.
//!
//! [`cell`] puts an *escape*, an apostrophe, before a text that a spreadsheet would execute or
//! convert, and [`RowReader`] removes it. A spreadsheet that expects a separator other
//! than the comma ignores the quotes of a cell, so a formula after a semicolon, tab or line break
//! gets an escape, too.
//!
//! `csv-core` finds the cells and removes their quotes. The reader also looks at each cell as it is
//! written, for two reasons that rule out the `csv` crate:
//!
//! * Only a quoted cell keeps its surrounding white space. Exports rely on that, and so do the keys
//!   that imports have stored.
//! * The library accepts any quotes. One that is never closed would swallow the payments below it.

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

use csv_core::ReadFieldResult;
use memchr::{memchr_iter, memchr2};

use crate::ledger::Labels;
use crate::operate::conversions::may_be_converted;
use crate::set_file::cell::is_formula_error;

const ESCAPE: char = '\'';
/// The characters that start a formula. East Asian spreadsheets also accept the full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// The characters after which a spreadsheet may begin a new cell, even within quotes.
const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];
/// The supported cell separators.
pub(crate) const SEPARATORS: [u8; 4] = *b",;\t|";
/// The number of digits that spreadsheets keep of a number. They replace further digits with zeros.
pub(crate) const EXACT_DIGITS: usize = 15;
/// The maximum size of a row. It bounds the memory that is used if a closing quote is missing.
const MAX_ROW_BYTES: usize = 1 << 20;
/// The maximum number of cells in a row. Spreadsheets may append thousands of empty cells, which
/// are dropped.
const MAX_CELLS: usize = 1024;

/// Escapes a user's text, such as a name, a key or a memo, as a cell. It is not meant for amounts
/// and times: they need no escaping, and a negative number would become text.
pub(crate) fn cell(text: &str) -> Cow<'_, str> {
    let is_converted = !text.starts_with(char::is_alphabetic) && may_be_converted(text);
    escaped_cell(text, is_converted)
}

/// Like [`cell`], but also escapes words that a spreadsheet converts, such as `true` and `MARCH1`.
/// [`Cell::unescape_word`] reverts that.
pub(crate) fn export_cell(text: &str) -> Cow<'_, str> {
    escaped_cell(text, may_be_converted(text))
}

/// Returns the cell with some metadata as a JSON object, which is empty if there is none.
pub(crate) fn metadata_cell(labels: &Labels) -> String {
    labels.metadata_text().map(|text| cell(&text).into_owned()).unwrap_or_default()
}

fn escaped_cell(text: &str, is_converted: bool) -> Cow<'_, str> {
    // Most names and keys have no character that any of the rules below looks for.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'/' | b':' | b'_');
    if !is_converted && text.bytes().all(is_plain) && !text.starts_with('-') {
        return text.into();
    }

    let needs_escape = is_converted || is_spreadsheet_value(text) || text.starts_with(is_blank);
    let mut escaped = String::with_capacity(text.len());
    for (index, part) in text.split_inclusive(BREAKS).enumerate() {
        if is_formula_or_escaped(part) || index == 0 && needs_escape {
            escaped.push(ESCAPE);
        }
        escaped += part;
    }
    let is_special = |byte: u8| SEPARATORS.contains(&byte) || b"\"\r\n".contains(&byte);
    if text.bytes().any(is_special) || text.ends_with(is_blank) {
        return format!("\"{}\"", escaped.replace('"', "\"\"")).into();
    }
    escaped.into()
}

/// Whether `text` looks like a value that a spreadsheet has reformatted or computed: `1.2E+15`,
/// `17.0`, `1,234` or `#REF!`.
pub(crate) fn is_spreadsheet_value(text: &str) -> bool {
    if !text.bytes().any(|byte| matches!(byte, b'.' | b',' | b'+' | b'#')) {
        return false;
    }
    let groups: Vec<&str> = text.split(['.', ',']).collect();
    let is_rounded = ["E+", "e+"]
        .iter()
        .filter_map(|e| text.split_once(e))
        .any(|(mantissa, exponent)| is_digits(exponent) && mantissa.splitn(2, ['.', ',']).all(is_digits));
    let is_formatted = match groups[..] {
        [whole, "0" | "00"] => is_digits(whole),
        _ => groups.len() > 1 && are_thousands(&groups),
    };
    is_rounded || is_formatted || is_formula_error(text)
}

/// Whether `groups` are the digit groups of a number that was split at its thousands separators.
pub(crate) fn are_thousands(groups: &[&str]) -> bool {
    let Some((first, others)) = groups.split_first() else { return false };
    let is_first = is_digits(first) && first.len() <= 3 && !first.starts_with('0');
    is_first && others.iter().all(|group| group.len() == 3 && is_digits(group))
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether `c` is white space or a byte-order mark. Concatenated files have byte-order marks at the
/// start of rows.
pub(crate) fn is_blank(c: char) -> bool {
    c.is_whitespace() || c == '\u{feff}'
}

fn is_formula_or_escaped(part: &str) -> bool {
    let start = part.trim_start_matches(|c: char| is_blank(c) || c.is_control() || c == '"');
    start.starts_with(FORMULA_STARTS) || start.starts_with(ESCAPE)
}

/// A cell that was read.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Cell {
    /// The text without quotes and escapes.
    pub text: String,
    /// Whether the cell began with an escape, in which case no spreadsheet has treated it as a
    /// number.
    pub is_escaped: bool,
}

impl Cell {
    /// Replaces the content, like [`Cell::from_written`] but without allocating for most cells.
    fn set(&mut self, written: &str) {
        if written.contains(ESCAPE) {
            *self = Cell::from_written(written);
        } else {
            written.clone_into(&mut self.text);
            self.is_escaped = false;
        }
    }

    /// Creates a cell from its text in the file, and removes the escapes. An apostrophe before a
    /// letter is not an escape, so `'s-Hertogenbosch` needs no escaping in a hand-written file.
    fn from_written(written: &str) -> Cell {
        let is_escaped =
            written.strip_prefix(ESCAPE).is_some_and(|rest| rest.starts_with(|c: char| !c.is_alphabetic()));
        let mut parts = written.split_inclusive(BREAKS);
        let first = parts.next().unwrap_or_default();
        let mut text = if is_escaped { &first[ESCAPE.len_utf8()..] } else { first }.to_string();
        for part in parts {
            match part.strip_prefix(ESCAPE) {
                Some(rest) if is_formula_or_escaped(rest) => text += rest,
                _ => text += part,
            }
        }
        Cell { text, is_escaped }
    }

    /// Removes the escape that [`export_cell`] puts before a word. In other files, that apostrophe
    /// is a part of the text, and of the keys that are derived from it.
    pub(crate) fn unescape_word(&mut self) {
        if !self.is_escaped && self.text.strip_prefix(ESCAPE).is_some_and(may_be_converted) {
            self.text.remove(0);
            self.is_escaped = true;
        }
    }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct CsvRow {
    /// The line on which the row begins, counted from 1.
    pub line: usize,
    pub cells: Vec<Cell>,
    /// Whether a line break follows.
    pub has_line_break: bool,
}

/// The reason why a row cannot be read. The numbers are line numbers.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RowError {
    #[error("line {0}: a quote is never closed; close it, and write a quote within quotes twice")]
    OpenQuote(usize),
    #[error(
        "line {0}: a cell continues after its closing quote; put it all in quotes, and write a quote within quotes twice"
    )]
    TextAfterQuote(usize),
    #[error("line {0}: the row does not end within {MAX_ROW_BYTES} bytes; shorten it, or close its quotes")]
    TooLong(usize),
    #[error(
        "line {0}: the row has more than {MAX_CELLS} cells; remove the columns that the import does not need"
    )]
    TooWide(usize),
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// Reads the rows of a UTF-8 text with any kind of line endings. White space around a cell is
/// dropped, unless it is inside the cell's quotes.
pub(crate) struct RowReader<R> {
    input: R,
    separator: u8,
    parser: csv_core::Reader,
    /// The current cell as it is in the file.
    written: Vec<u8>,
    /// The parser's output, which begins with the current cell.
    unquoted: Vec<u8>,
    /// The line number of the next byte.
    line: usize,
    /// The line on which the current row begins.
    row_line: usize,
    /// The number of bytes before the current row.
    row_start: usize,
    bytes_read: usize,
}

impl<R: BufRead> RowReader<R> {
    pub(crate) fn new(input: R, separator: u8) -> RowReader<R> {
        RowReader {
            input,
            separator,
            parser: csv_core::ReaderBuilder::new().delimiter(separator).build(),
            written: Vec::new(),
            unquoted: vec![0; 256],
            line: 1,
            row_line: 1,
            row_start: 0,
            bytes_read: 0,
        }
    }

    pub(crate) fn bytes_read(&self) -> usize {
        self.bytes_read
    }

    /// Returns the next row, or `None` at the end.
    ///
    /// # Errors
    ///
    /// The row is malformed. The next call continues after the error.
    pub(crate) fn read(&mut self) -> Result<Option<CsvRow>, RowError> {
        let mut row = CsvRow::default();
        Ok(self.read_into(&mut row)?.then_some(row))
    }

    /// Like [`RowReader::read`], but reuses the memory of `row`. Returns `false` at the end.
    pub(crate) fn read_into(&mut self, row: &mut CsvRow) -> Result<bool, RowError> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(false);
        }
        self.row_line = self.line;
        self.row_start = self.bytes_read;
        self.restart_parser();

        let mut count = 0;
        let mut is_too_wide = false;
        let end = loop {
            if count == row.cells.len() {
                row.cells.push(Cell::default());
            }
            let end = self.read_cell(&mut row.cells[count])?;
            if count < MAX_CELLS {
                count += 1;
            } else {
                is_too_wide |= !row.cells[count].text.is_empty();
            }
            if end != Some(self.separator) {
                break end;
            }
        };

        row.cells.truncate(count);
        row.line = self.row_line;
        row.has_line_break = end.is_some();
        if is_too_wide { Err(RowError::TooWide(self.row_line)) } else { Ok(true) }
    }

    /// Resets the parser to its state after a separator, in which it skips no empty lines.
    fn restart_parser(&mut self) {
        self.parser.reset();
        self.parser.read_field(&[self.separator], &mut [0]);
    }

    /// Reads a cell, and returns the byte that ends it, or `None` at the end of the input.
    fn read_cell(&mut self, cell: &mut Cell) -> Result<Option<u8>, RowError> {
        let (mut length, mut end) = self.parse_cell(&[])?;
        let written = as_text(&self.written)?;
        let trimmed = written.trim_start_matches(is_blank);
        if !trimmed.starts_with('"') {
            cell.set(trimmed.trim_end_matches(is_blank));
            return self.finish_line(end);
        }

        // The parser takes a quote after white space for text, so parse again from the quote.
        if trimmed.len() < written.len() {
            let start = Vec::from_iter(trimmed.bytes().chain(end));
            self.bytes_read -= start.len();
            self.restart_parser();
            (length, end) = self.parse_cell(&start)?;
        }
        self.finish_line(end)?;

        let written = as_text(&self.written)?;
        let unquoted = as_text(&self.unquoted[..length])?;
        if memchr2(b'\r', b'\n', &self.written).is_some() {
            self.line += written.matches(['\r', '\n']).count() - written.matches("\r\n").count();
        }

        // A well-formed cell has two quotes around its text, and two for each quote within it.
        let quotes = |text: &str| memchr_iter(b'"', text.as_bytes()).count();
        let padding = &written[written.trim_end_matches(is_blank).len()..];
        if quotes(written) == 2 + 2 * quotes(unquoted) && written.trim_suffix(padding).ends_with('"') {
            cell.set(unquoted.trim_suffix(padding));
            Ok(end)
        } else if written[1..] == unquoted.replace('"', "\"\"") {
            Err(RowError::OpenQuote(self.row_line))
        } else {
            Err(RowError::TextAfterQuote(self.row_line))
        }
    }

    /// Parses a cell that begins with `start` and continues in the input. Returns its length in
    /// `unquoted`, and the byte that ends it.
    fn parse_cell(&mut self, start: &[u8]) -> Result<(usize, Option<u8>), RowError> {
        let mut input = start.chain(&mut self.input);
        let mut length = 0;
        self.written.clear();
        loop {
            let bytes = input.fill_buf()?;
            let (result, read, wrote) = self.parser.read_field(bytes, &mut self.unquoted[length..]);
            self.written.extend_from_slice(&bytes[..read]);
            input.consume(read);
            self.bytes_read += read;
            length += wrote;

            if self.bytes_read - self.row_start > MAX_ROW_BYTES {
                return Err(RowError::TooLong(self.row_line));
            }
            match result {
                ReadFieldResult::InputEmpty => {}
                ReadFieldResult::OutputFull => self.unquoted.resize(2 * length, 0),
                ReadFieldResult::Field { .. } if read > 0 => return Ok((length, self.written.pop())),
                ReadFieldResult::Field { .. } | ReadFieldResult::End => return Ok((length, None)),
            }
        }
    }

    /// Counts the line if the byte `end` of a cell ends one, and consumes the LF of a CRLF. The
    /// parser would count only LFs. Returns `end`.
    fn finish_line(&mut self, end: Option<u8>) -> Result<Option<u8>, RowError> {
        if end == Some(b'\r') && self.input.fill_buf()?.starts_with(b"\n") {
            self.input.consume(1);
            self.bytes_read += 1;
        }
        self.line += usize::from(matches!(end, Some(b'\r' | b'\n')));
        Ok(end)
    }
}

fn as_text(bytes: &[u8]) -> io::Result<&str> {
    str::from_utf8(bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn read(file: &str) -> Result<Vec<CsvRow>, RowError> {
        let mut rows = RowReader::new(file.as_bytes(), b',');
        std::iter::from_fn(|| rows.read().transpose()).collect()
    }

    #[test]
    fn a_row_keeps_a_limited_number_of_cells() {
        let padded = format!("a,b{}\nc\n", ",".repeat(5 * MAX_CELLS));
        let mut rows = RowReader::new(padded.as_bytes(), b',');
        let mut row = CsvRow::default();
        for (cells, first) in [(MAX_CELLS, "a"), (1, "c")] {
            assert!(rows.read_into(&mut row).expect("a row"));
            assert_eq!((row.cells.len(), row.cells[0].text.as_str()), (cells, first));
        }
        assert_matches!(read(&format!("\n{}x\n", ",".repeat(MAX_CELLS))), Err(RowError::TooWide(2)));
    }

    fn texts(row: &CsvRow) -> Vec<String> {
        row.cells.iter().map(|cell| cell.text.clone()).collect()
    }

    fn awkward_text() -> impl Strategy<Value = String> {
        let awkward = select("=+-@＝'''\"\",;|\t\r\n  \u{a0}\u{feff}\0aE01.#!".chars().collect::<Vec<_>>());
        prop::collection::vec(prop_oneof![9 => awkward, 1 => any::<char>()], 0..8).prop_map(String::from_iter)
    }

    proptest! {
        #[test]
        fn texts_come_back_unchanged(
            table in prop::collection::vec(prop::collection::vec(awkward_text(), 1..5), 1..5),
            end in select(vec!["\n", "\r\n", "\r"]),
        ) {
            let line = |row: &Vec<String>| row.iter().map(|text| cell(text)).collect::<Vec<_>>().join(",") + end;
            let rows = read(&table.iter().map(line).collect::<String>()).expect("well formed");
            prop_assert_eq!(rows.iter().map(texts).collect::<Vec<_>>(), table);
        }

        #[test]
        fn the_size_of_the_buffer_changes_nothing(file in "([a,,'=; é\u{feff}\"\r\n]|,\"a,\"|\r\n){0,40}", capacity in 1..60usize) {
            let mut whole = RowReader::new(file.as_bytes(), b',');
            let mut buffered = RowReader::new(io::BufReader::with_capacity(capacity, file.as_bytes()), b',');
            let mut row = CsvRow::default();
            for _ in 0..=file.len() {
                let read = buffered.read_into(&mut row).map(|has_row| has_row.then_some(&row));
                prop_assert_eq!(format!("{read:?}"), format!("{:?}", whole.read()));
            }
        }

        #[test]
        fn no_separator_lays_a_formula_bare(text in awkward_text()) {
            let written = cell(&text);
            for part in written.split([';', '\t', '\r', '\n']) {
                let start = part.trim_start_matches([' ', '"', '\0']);
                prop_assert!(!start.starts_with(['=', '+', '-', '@', '＝']), "{written:?}");
            }
        }
    }

    #[test]
    fn only_texts_in_danger_get_escapes_and_quotes() {
        for text in ["", "alice/EUR", "rent for May", "1081327", "0", "it's", "order-17"] {
            assert_eq!(cell(text), text);
        }
        for text in ["=1+1", "'a", "007", "1234567890123456", "1E+15", "17.0", "1.500", "#REF!", " a"] {
            assert_eq!(cell(text), format!("'{text}"));
            assert_eq!(Cell::from_written(&cell(text)).text, text);
        }
        assert_eq!(["\ta", "a ", "a;=\"b\""].map(cell), ["\"'\ta\"", "\"a \"", "\"a;'=\"\"b\"\"\""]);
    }

    #[test]
    fn only_exports_escape_words() {
        for word in ["true", "MARCH1", "May 5"] {
            let escaped = format!("'{word}");
            assert_eq!([cell(word), export_cell(word)], [word, &escaped]);
            assert_eq!(Cell::from_written(&escaped).text, escaped);

            for text in [word, &escaped] {
                let mut read = Cell::from_written(&export_cell(text));
                read.unescape_word();
                assert_eq!(read.text, text);
            }
        }
    }

    #[test]
    fn typed_rows_know_their_lines() {
        let rows =
            read("\u{feff}\"a\r\nb\" , 5\" nails \r\n\r's-Gravenhage, \" c\"\n'7").expect("well formed");
        let found: Vec<_> = rows.iter().map(|row| (row.line, texts(row).join("|"))).collect();
        let expected = [(1, "a\r\nb|5\" nails"), (3, ""), (4, "'s-Gravenhage| c"), (5, "7")];
        assert_eq!(found, expected.map(|(line, text)| (line, text.to_string())));
        assert_matches!(read("a\n\"b\nc"), Err(RowError::OpenQuote(2)));
        assert_matches!(read("a\n\"b\nc,\"d\""), Err(RowError::TextAfterQuote(2)));
        assert_matches!(read(&"a".repeat(MAX_ROW_BYTES + 1)), Err(RowError::TooLong(1)));
    }
}
