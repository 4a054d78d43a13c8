//! Computes the fingerprints of a file's rows, without the flags that say how to read them.
//!
//! The hash of a row covers all its cells, each in a form that survives a spreadsheet: `1,200.50`
//! equals `1200,5`, and `2026-11-30` equals `30.11.2026`. Equal rows are numbered. The formula must
//! never change, because banks have stored these hashes.

use foldhash::HashMap;

use crate::base::hash::sha256;
use crate::ledger::Date;
use crate::ledger::fingerprint::{Fingerprint, RowHash};
use crate::operate::csv::{Cell, CsvRow, RowError, RowReader, SEPARATORS, is_digits};
use crate::operate::import::date::{DateParser, WrittenDate, time_of_day};
use crate::operate::import::source::InputFile;
use crate::set_file::text::plain;

/// Separates the cells. It never occurs in UTF-8.
const CELL_END: u8 = 0xff;
const CURRENCY_SIGNS: [char; 4] = ['$', '€', '£', '¥'];

#[derive(Clone, Copy)]
pub(in crate::operate::import) struct Row {
    pub line: usize,
    pub print: Fingerprint,
    /// The first dates of the row whose day and month could be swapped, as the file means them.
    dates: [Option<Date>; 2],
}

impl Row {
    /// Whether the row writes its days and months in the order that `print` has recorded.
    pub(super) fn is_spelled_like(&self, print: Fingerprint) -> bool {
        print.date_spelling == self.print.date_spelling
    }

    pub(super) fn means(&self, date: Option<Date>) -> bool {
        date.is_some() && self.dates.contains(&date)
    }
}

/// Returns the fingerprints of the rows that the file has with this `separator`.
pub(in crate::operate::import) fn read(
    source: &InputFile,
    separator: u8,
    dates: &DateParser,
) -> Result<Vec<Row>, RowError> {
    let mut hasher = RowHasher::default();
    map(source, separator, |cells| hasher.next(cells, dates))
}

/// Converts all rows, including headers and titles, which no entry matches. A row of one cell
/// counts only with the first separator.
pub(super) fn map<T>(
    source: &InputFile,
    separator: u8,
    mut convert: impl FnMut(&CsvRow) -> T,
) -> Result<Vec<T>, RowError> {
    let mut reader = RowReader::new(source.bytes()?, separator);
    let mut cells = CsvRow::default();
    let mut rows = Vec::new();

    loop {
        match reader.read_into(&mut cells) {
            Ok(true) if cells.cells.len() > 1 || separator == SEPARATORS[0] => rows.push(convert(&cells)),
            Ok(true) | Err(RowError::TextAfterQuote(_) | RowError::OpenQuote(_) | RowError::TooWide(_)) => {}
            Ok(false) | Err(RowError::TooLong(_)) => return Ok(rows),
            Err(error) => return Err(error),
        }
    }
}

#[derive(Default)]
pub(super) struct RowHasher {
    bytes: Vec<u8>,
    /// The number of rows so far, by the fingerprint of the first one that equals them.
    counts: HashMap<Fingerprint, u32>,
}

impl RowHasher {
    pub(super) fn next(&mut self, row: &CsvRow, parser: &DateParser) -> Row {
        let mut spelling: u8 = 0;
        let mut dates: [Option<Date>; 2] = [None; 2];
        self.bytes.clear();

        for cell in &row.cells {
            let text = cell.text.trim();
            if let Some(date) = WrittenDate::of(text) {
                self.bytes.extend_from_slice(&date.unordered.code().to_le_bytes());
                put_time(&mut self.bytes, text);
                if let Some(order) = date.spelling {
                    spelling = spelling.rotate_left(2) ^ order;
                    if let Some(unset) = dates.iter_mut().find(|date| date.is_none()) {
                        *unset = parser.parse(text).ok();
                    }
                }
            } else if put_number(&mut self.bytes, text).is_none() {
                put_text(&mut self.bytes, text);
            }
            self.bytes.push(CELL_END);
        }

        // A spreadsheet adds and drops empty cells at the end.
        let end = self.bytes.iter().rposition(|byte| *byte != CELL_END).map_or(0, |last| last + 1);
        let mut print = Fingerprint::new(hash(&[&self.bytes[..end]]), spelling);
        let count = self.counts.entry(print).or_default();
        if *count > 0 {
            print.row = hash(&[&print.row, &count.to_le_bytes()]);
        }
        *count += 1;

        Row { line: row.line, print, dates }
    }
}

/// Whether two different texts are the same number or date, as `2026.1` and `2026.10` are.
pub(super) fn is_respelling(one: &str, other: &str) -> bool {
    let hash_of = |text: &str| {
        let row = CsvRow { cells: vec![Cell { text: text.into(), is_escaped: false }], ..CsvRow::default() };
        RowHasher::default().next(&row, &DateParser::default()).print.row
    };
    one != other && hash_of(one) == hash_of(other)
}

fn hash(parts: &[&[u8]]) -> RowHash {
    *sha256::of(parts).first_chunk().expect("the whole hash is longer")
}

/// Appends the time of day in a cell, without the zeros that a spreadsheet adds or drops.
fn put_time(out: &mut Vec<u8>, text: &str) {
    let Some(clock) = time_of_day(text) else { return };
    let parts = clock.split(':').map(|part| match part.split_once('.') {
        Some(_) => part.trim_end_matches('0').trim_end_matches('.').trim_start_matches('0'),
        None => part.trim_start_matches('0'),
    });
    out.extend_from_slice(Vec::from_iter(parts).join(":").trim_end_matches(':').as_bytes());
    out.extend(text.to_ascii_lowercase().ends_with("pm").then_some(b'p'));
}

/// Appends a number in plain digits, or returns `None` if the text is no number, or may be an id.
fn put_number(out: &mut Vec<u8>, text: &str) -> Option<()> {
    let is_decoration = |c: char| c.is_whitespace() || CURRENCY_SIGNS.contains(&c) || "+-−()".contains(c);
    let number = text.trim_matches(is_decoration);
    if !number.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }

    let (whole, fraction) = match number.rfind(['.', ',']).map(|at| number.split_at(at)) {
        Some((whole, end)) if !whole.contains(&end[..1]) => (whole, &end[1..]),
        _ => (number, ""),
    };
    let is_group_mark = |c: char| matches!(c, '.' | ',' | '\'') || c.is_whitespace();
    let mut groups = whole.split(is_group_mark);
    let first =
        groups.next().filter(|first| is_digits(first) && (*first == "0" || !first.starts_with('0')))?;
    if !groups.all(|group| group.len() == 3 && is_digits(group))
        || !fraction.is_empty() && !is_digits(fraction)
    {
        return None;
    }

    // `1.500` may have decimals or thousands, so it keeps its zeros and equals neither.
    let is_ambiguous = fraction.len() == 3 && first == whole && first.len() <= 3 && first != "0";
    let fraction = if is_ambiguous { fraction } else { fraction.trim_end_matches('0') };

    out.extend(text.contains(['-', '−', '(']).then_some(b'-'));
    out.extend(whole.bytes().filter(u8::is_ascii_digit));
    if !fraction.is_empty() {
        out.push(b'.');
        out.extend_from_slice(fraction.as_bytes());
    }
    Some(())
}

/// Appends a text with single spaces. A spreadsheet writes truth values in capitals.
fn put_text(out: &mut Vec<u8>, text: &str) {
    if let Some(value) = ["true", "false"].into_iter().find(|value| text.eq_ignore_ascii_case(value)) {
        return out.extend_from_slice(value.as_bytes());
    }
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return out.extend_from_slice(text.as_bytes());
    }

    for (index, word) in plain(text).split_whitespace().enumerate() {
        out.extend((index > 0).then_some(b' '));
        out.extend_from_slice(word.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operate::import::DateOrder;

    fn rows(file: &str, separator: u8) -> Vec<Row> {
        let source = InputFile::copy(file.as_bytes()).expect("a copy");
        read(&source, separator, &DateParser::new(Some(DateOrder::DayFirst))).expect("rows")
    }

    fn hash_of(row: &str) -> RowHash {
        rows(row, b';')[0].print.row
    }

    #[test]
    fn a_spreadsheet_changes_no_hash() {
        for spellings in [
            &["1200.50", "1200,5", "1,200.50", "1.200,50", "1 200,50 €", "$1200.5", "+1200.500"][..],
            &["-40.00", "-40", "(40.00)", "40-", "-$40"],
            &["2026-11-30", "30.11.2026", "11/30/2026", "30 Nov 2026", "2026-11-30 00:00:00"],
            &["2026-04-03 09:05:00", "3.4.2026 9:05", "04/03/2026 09:05"],
            &["true", "TRUE"],
            &["\"two\r\nlines\"", "\"two\nlines\"", " two  lines "],
        ] {
            for spelling in spellings {
                assert_eq!(
                    hash_of(&format!("a;{spelling};;")),
                    hash_of(&format!("a;{}", spellings[0])),
                    "{spelling}"
                );
            }
        }
    }

    #[test]
    fn different_payments_have_different_hashes() {
        let cells = [
            "20",
            "2000",
            "-20",
            "2.0001",
            "1.5",
            "15",
            "1.500",
            "1500",
            "7",
            "007",
            "ann",
            "Ann",
            "é",
            "ж",
            "",
            ";20",
            "2026-11-30",
            "2026-11-29",
            "2026-11-30 10:15",
            "2026-11-30 10:15:01",
            "2026-11-30 10:15 PM",
            "20261130",
        ];
        let hashes = HashMap::from_iter(cells.map(|cell| (hash_of(&format!("a;{cell}")), cell)));
        assert_eq!(hashes.len(), cells.len(), "{hashes:?}");
    }

    #[test]
    fn equal_rows_are_numbered_and_swapped_dates_are_told_apart() {
        let [april, again, march, iso] =
            rows("a,03/04/2026\na,3.4.2026\na,04/03/2026\na,2026-04-03\n", b',')[..]
        else {
            panic!("four rows")
        };
        let booked = "2026-04-03".parse().ok();

        assert_ne!(april.print.row, again.print.row);
        assert_eq!([march.print.row, iso.print.row], [april.print.row; 2]);
        assert_eq!([april, march, iso].map(|row| row.means(booked)), [true, false, true], "L14");
        assert_eq!([again, march, iso].map(|row| row.is_spelled_like(april.print)), [true, false, false]);
    }

    #[test]
    fn the_formula_stays() {
        let row = rows("2026-04-03 10:15,Zoë  pays,\"-1,200.50\",\n", b',')[0];
        assert_eq!(row.print.to_string(), "fFgNkol4krxfOBAPRAQAAAAAA");
    }
}
