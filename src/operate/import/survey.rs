//! The first pass over a CSV file, for the facts that only all rows together show.

use super::amount::{Amounts, sign_of};
use super::date::Dates;
use super::layout::{Column, Layout};
use super::mistake::Mistake;
use super::source::Source;
use super::table::Header;
use crate::operate::csv::{EXACT_DIGITS, Row, is_digits};
use crate::print::progress::counter;

/// The words with which statements give an amount its direction.
const DEBITS: [&str; 9] = ["debit", "dbit", "dr", "d", "withdrawal", "out", "soll", "s", "af"];
const CREDITS: [&str; 9] = ["credit", "crdt", "cr", "c", "deposit", "in", "haben", "h", "bij"];

#[derive(Default)]
pub(super) struct Survey {
    pub amounts: Amounts,
    pub dates: Dates,
    /// Whether some row has more or fewer cells than the header.
    pub is_ragged: bool,
    /// Whether some key has more digits than a spreadsheet would have kept.
    pub has_exact_long_key: bool,
    /// The line and text of the first number such as `25.0` that is read as minor units.
    pub round_number: Option<(usize, String)>,
    /// Some banks write all debits with a minus sign, and others only their reversals.
    pub has_positive_debit: bool,
    pub has_negative_amount: bool,
}

impl Survey {
    /// Leaves the mistakes of single rows to the next pass.
    pub(super) fn of(source: &Source, header: &Header, layout: &Layout) -> Result<Survey, Mistake> {
        let mut survey = Survey {
            amounts: Amounts::new(layout.decimal_mark),
            dates: Dates::new(layout.date_order),
            ..Survey::default()
        };
        let goes_by_sign = layout.is_one_sided()
            && header.has(Column::Amount)
            && !header.has(Column::Direction)
            && layout.name_of(Column::Direction).is_none();
        let mut unread_debit = None;
        let mut body = header.body(source)?;
        let mut row = Row::default();
        let bar = counter("reading line");
        loop {
            match body.read(&mut row) {
                Ok(true) => survey.observe(&row, header, layout),
                Err(Mistake::Line(..)) => continue,
                Ok(false) | Err(_) => break,
            }
            if goes_by_sign && unread_debit.is_none() && sign_of(&header.cell(&row, Column::Amount).text) > 0
            {
                let is_debit = |place: usize| {
                    row.cells.get(place).and_then(|cell| sign_of_direction(&cell.text)) == Some(-1)
                };
                unread_debit =
                    header.others().find(|(place, _)| is_debit(*place)).map(|(_, name)| (row.line, name));
            }
            bar.set_position(row.line as u64);
        }
        match unread_debit {
            Some((line, name)) => Err(Mistake::at(
                line,
                format!(
                    "the column {name:?} marks a debit, but the amount is positive; add --column 'direction={name}', \
                 or --column direction= if only signs count"
                ),
            )),
            None => Ok(survey),
        }
    }

    fn observe(&mut self, row: &Row, header: &Header, layout: &Layout) {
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
        self.is_ragged |= row.cells.len() != header.width();
        self.has_exact_long_key |= inexact_digits(text(Column::Key)).contains(|c| c != '0');
        if layout.is_one_sided() {
            let sign = sign_of(text(Column::Amount));
            self.has_negative_amount |= sign < 0;
            self.has_positive_debit |= sign_of(text(Column::Debit)) > 0
                || sign > 0 && sign_of_direction(text(Column::Direction)) == Some(-1);
        }
    }
}

/// Returns -1 for a word that means a debit, and 1 for one that means a credit.
pub(super) fn sign_of_direction(text: &str) -> Option<i64> {
    let text = text.trim();
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_among(&DEBITS) { Some(-1) } else { is_among(&CREDITS).then_some(1) }
}

/// The digits of a number that a spreadsheet replaces with zeros.
pub(super) fn inexact_digits(key: &str) -> &str {
    key.get(EXACT_DIGITS..).filter(|_| is_digits(key)).unwrap_or_default()
}
