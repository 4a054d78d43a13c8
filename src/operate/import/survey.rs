//! The first pass over a CSV file, which collects the facts that only all rows together reveal.

use super::amount::{AmountParser, sign_of};
use super::date::DateParser;
use super::ignored::IgnoredColumns;
use super::layout::{Column, CsvLayout};
use super::mistake::ImportMistake;
use super::source::InputFile;
use super::table::CsvHeader;
use crate::operate::csv::{CsvRow, EXACT_DIGITS, is_digits};
use crate::terminal::print::progress::counter;

/// The words with which bank statements give an amount its direction.
const DEBITS: [&str; 9] = ["debit", "dbit", "dr", "d", "withdrawal", "out", "soll", "s", "af"];
const CREDITS: [&str; 9] = ["credit", "crdt", "cr", "c", "deposit", "in", "haben", "h", "bij"];
/// The prepositions that may follow a direction to introduce the payment method, as in `withdrawal
/// in cash`. Other phrases are not accepted, because they may reverse the direction, as `credit
/// card` and `deposit to savings` do.
const PREPOSITIONS: [&str; 4] = ["in", "at", "by", "via"];

#[derive(Default)]
pub(super) struct CsvSurvey {
    pub amounts: AmountParser,
    pub dates: DateParser,
    /// Whether some row has more or fewer cells than the header, or than the first row.
    pub is_ragged: bool,
    first_width: Option<usize>,
    /// Whether some key has more digits than a spreadsheet would have kept.
    pub has_exact_long_key: bool,
    /// The line and text of the first number such as `25.0` that is read as minor units.
    pub round_number: Option<(usize, String)>,
    /// Whether some debit has no minus sign. Some banks write all debits with a minus sign, and
    /// others only the reversals of debits.
    pub has_positive_debit: bool,
    pub has_positive_fee: bool,
    pub ignored: IgnoredColumns,
    pub has_time_of_day: bool,
}

impl CsvSurvey {
    /// Surveys all rows of a file. Most mistakes of individual rows are left to the next pass.
    pub(super) fn of(
        source: &InputFile,
        header: &CsvHeader,
        layout: &CsvLayout,
    ) -> Result<CsvSurvey, ImportMistake> {
        let mut survey = CsvSurvey {
            amounts: AmountParser::new(layout.decimal_mark),
            dates: DateParser::new(layout.date_order),
            ..CsvSurvey::default()
        };
        // The bank's own files have no extra columns that matter.
        if !header.is_export() {
            survey.ignored = IgnoredColumns::new(header, layout);
        }
        let mut body = header.body(source)?;
        let mut row = CsvRow::default();
        let bar = counter("reading line");
        loop {
            match body.read(&mut row) {
                Ok(true) if header.is_skipped(&row) => continue,
                Ok(true) => survey.observe(&row, header, layout),
                Err(ImportMistake::Line(..)) => continue,
                Ok(false) | Err(_) => break,
            }
            bar.set_position(row.line as u64);
        }
        Ok(survey)
    }

    fn observe(&mut self, row: &CsvRow, header: &CsvHeader, layout: &CsvLayout) {
        let text = |column| header.cell(row, column).text.as_str();
        for number in Column::NUMBERS.into_iter().map(text).filter(|number| !number.is_empty()) {
            self.amounts.observe(number);
            if layout.decimals.is_empty() && matches!(number.trim_end().as_bytes(), [.., b'.' | b',', b'0']) {
                self.round_number.get_or_insert_with(|| (row.line, number.into()));
            }
        }
        if !text(Column::Date).is_empty() {
            self.dates.observe(text(Column::Date), row.line);
        }
        let width = row.cells.len();
        self.is_ragged |= width != *self.first_width.get_or_insert(width)
            || !(header.named_width()..=header.width()).contains(&width);
        self.ignored.observe(row, layout);
        self.has_time_of_day |= text(Column::Date).contains(':');
        self.has_exact_long_key |= inexact_digits(text(Column::Key)).contains(|c| c != '0');
        if layout.is_one_sided() {
            let sign = sign_of(text(Column::Amount));
            self.has_positive_fee |= sign_of(text(Column::Fee)) > 0;
            for number in [Column::Fee, Column::Balance].map(text) {
                self.amounts.observe(number);
            }
            self.has_positive_debit |= sign_of(text(Column::Debit)) > 0
                || sign > 0 && sign_of_direction(text(Column::Direction)) == Some(-1);
        }
    }
}

/// Whether the direction of a row depends on nothing but its sign, and the user has not said so.
pub(super) fn reads_only_signs(header: &CsvHeader, layout: &CsvLayout) -> bool {
    let has_direction = header.has(Column::Direction) || layout.name_of(Column::Direction).is_some();
    layout.is_one_sided() && !has_direction && !(header.has(Column::Debit) && header.has(Column::Credit))
}

/// Returns -1 for a word or phrase that means a debit, and 1 for one that means a credit.
pub(super) fn sign_of_direction(text: &str) -> Option<i64> {
    let is_preposition = |word: &str| PREPOSITIONS.iter().any(|known| known.eq_ignore_ascii_case(word));
    let mut words = text.split_whitespace();
    let text = match [words.next(), words.next(), words.next(), words.next()] {
        [Some(word), None, ..] => word,
        [Some(word), Some(second), Some(_), None] if word.len() > 2 && is_preposition(second) => word,
        _ => return None,
    };
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_among(&DEBITS) { Some(-1) } else { is_among(&CREDITS).then_some(1) }
}

/// Returns the trailing digits of a numeric key that a spreadsheet would replace with zeros. The
/// result is empty for any other key.
pub(super) fn inexact_digits(key: &str) -> &str {
    key.get(EXACT_DIGITS..).filter(|_| is_digits(key)).unwrap_or_default()
}
