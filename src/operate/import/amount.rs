//! Parses amounts and limits as spreadsheets spell them. A spelling is accepted only if it has
//! exactly one meaning.
//!
//! A *mark* is a point or a comma. *Major units* are euros or dollars, for example, and *minor
//! units* are cents.
//!
//! `1 500`, `1'500`, `1500.0` and `1.500E+03` all mean 1500. So does `1.500`, but only if the other
//! cells or `--decimal-mark` show that the point separates thousands.

use smallvec::SmallVec;

use crate::ledger::Amount;
use crate::operate::csv::{EXACT_DIGITS, are_thousands, is_digits};
use crate::set_file::text::plain;

/// The thousands separators that are never a decimal mark.
const SPACERS: [char; 3] = [' ', '\'', '_'];
/// The marks. Each separates thousands in some countries, and decimals in others.
const MARKS: [char; 2] = ['.', ','];
/// The symbols that may appear next to an amount, each with the currencies that use it.
const SYMBOLS: [(char, &[&str]); 5] = [
    ('$', &["USD", "AUD", "CAD", "HKD", "MXN", "NZD", "SGD"]),
    ('€', &["EUR"]),
    ('£', &["GBP"]),
    ('¥', &["JPY", "CNY"]),
    ('₹', &["INR"]),
];

/// The reason why a cell is not an amount. The messages continue a sentence about the cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum AmountError {
    #[error("may have decimals or a separator of thousands; write it in plain digits, or add --decimal-mark")]
    Ambiguous,
    #[error("has decimals; add --decimals, or write whole minor units, such as 1050 for 10.50")]
    Decimals,
    #[error("has more decimals than --decimals allows; round it, or correct the flag")]
    TooPrecise,
    #[error("contradicts --decimal-mark; correct the flag or the number")]
    WrongMark,
    #[error("may be rounded; format the column as a number with all its digits")]
    Rounded,
    #[error("is negative; write it without the sign, and let from and to give a transfer its direction")]
    Negative,
    #[error("is too large; the maximum is {}", Amount::MAX)]
    TooLarge,
    #[error("is not a number; write it in plain digits, or with --decimals and the currency of its account")]
    NoNumber,
}

/// The currency of an amount and, if the file has major units, the number of decimal places of its
/// minor unit.
#[derive(Clone, Copy, Default)]
pub(super) struct AmountUnit<'a> {
    pub currency: &'a str,
    pub decimals: Option<usize>,
}

/// Parses the amounts of a file. It holds the meaning of each of [`MARKS`], as the user gives it or
/// as the cells reveal it.
#[derive(Default)]
pub(super) struct AmountParser {
    decimal_mark: Option<char>,
    separates_thousands: [bool; 2],
    separates_decimals: [bool; 2],
}

impl AmountParser {
    pub(super) fn new(decimal_mark: Option<char>) -> AmountParser {
        AmountParser { decimal_mark, ..AmountParser::default() }
    }

    /// Records the meaning of the last mark in a cell, if it can have only one.
    pub(super) fn observe(&mut self, text: &str) {
        if is_digits(text) {
            return;
        }
        let text = plain(text);
        let number = text.trim_matches(|c: char| !c.is_ascii_digit());
        let Some((whole, mark, last)) = split_at_last_mark(number) else { return };
        if whole.contains(MARKS[mark]) {
            self.separates_thousands[mark] |= is_integer(number);
        } else {
            self.separates_decimals[mark] |= !are_thousands(&[whole, last]);
        }
    }

    pub(super) fn parse(&self, text: &str, unit: AmountUnit) -> Result<Amount, AmountError> {
        u64::try_from(self.parse_signed(text, unit)?).map(Amount).map_err(|_| AmountError::Negative)
    }

    /// Parses an amount that may be negative, and returns it in minor units.
    pub(super) fn parse_signed(&self, text: &str, unit: AmountUnit) -> Result<i64, AmountError> {
        let places = unit.decimals.unwrap_or(0);
        if is_digits(text) {
            return scaled(text, "", places);
        }
        let text = plain(text);
        let (sign, number) = split_sign(without_currency(text.trim(), unit));
        let number = without_currency(number.trim(), unit);
        if let Some((mantissa, exponent)) = number.split_once(['e', 'E']) {
            return Ok(sign * scientific(mantissa, exponent, unit)?);
        }
        let (whole, fraction) = self.split_fraction(number, unit)?;
        match (unit.decimals, fraction) {
            (Some(_), _) | (None, "") => {}
            // Programs write integral floating-point numbers like `12.0`. In contrast, `12.00` is a
            // price.
            (None, "0") if is_digits(whole) && whole.len() <= EXACT_DIGITS => {}
            (None, "0") if is_digits(whole) => return Err(AmountError::Rounded),
            (None, _) => return Err(AmountError::Decimals),
        }
        Ok(sign * scaled(whole, fraction, places)?)
    }

    /// Splits a number at its decimal mark, into the integer part and the fraction.
    fn split_fraction<'a>(
        &self,
        number: &'a str,
        unit: AmountUnit,
    ) -> Result<(&'a str, &'a str), AmountError> {
        let Some((whole, mark, last)) = split_at_last_mark(number) else {
            return if is_integer(number) { Ok((number, "")) } else { Err(AmountError::NoNumber) };
        };
        let may_be_decimal =
            is_digits(last) && !whole.contains(MARKS[mark]) && (whole.is_empty() || is_integer(whole));
        let is_decimal = match (may_be_decimal, is_integer(number)) {
            (false, false) => return Err(AmountError::NoNumber),
            (true, true) => self.is_decimal_mark(mark, unit).ok_or(AmountError::Ambiguous)?,
            (is_decimal, _) => is_decimal,
        };
        if self.decimal_mark.is_some_and(|given| (given == MARKS[mark]) != is_decimal) {
            return Err(AmountError::WrongMark);
        }
        Ok(if is_decimal { (whole, last) } else { (number, "") })
    }

    /// Decides whether `MARKS[mark]` is the decimal mark in an ambiguous number such as `1.500`.
    /// Returns `None` if the evidence is missing or contradictory.
    fn is_decimal_mark(&self, mark: usize, unit: AmountUnit) -> Option<bool> {
        if let Some(given) = self.decimal_mark {
            return Some(given == MARKS[mark]);
        }
        let has_other_decimal_mark = unit.decimals.is_some() && self.separates_decimals[1 - mark];
        match (self.separates_decimals[mark], self.separates_thousands[mark] || has_other_decimal_mark) {
            (true, false) if unit.decimals >= Some(3) => Some(true),
            (false, true) => Some(false),
            _ => None,
        }
    }
}

/// Returns the sign of the number in a cell as -1, 0 or 1, without needing to know its spelling.
pub(super) fn sign_of(text: &str) -> i64 {
    let sign = if plain(text).contains(['-', '(']) { -1 } else { 1 };
    if text.contains(|c| matches!(c, '1'..='9')) { sign } else { 0 }
}

/// Returns the most common currency that uses the symbol in `text`, if it has a symbol.
pub(super) fn currency_of_symbol(text: &str) -> Option<&'static str> {
    SYMBOLS.iter().find(|(symbol, _)| text.contains(*symbol)).map(|(_, currencies)| currencies[0])
}

/// Strips the currency code or symbol from an amount in major units. Minor units keep it, and so
/// fail to parse, because `€5` is not five cents.
fn without_currency<'a>(text: &'a str, unit: AmountUnit) -> &'a str {
    if unit.decimals.is_none() {
        return text;
    }
    let is_symbol =
        |c| SYMBOLS.iter().any(|(symbol, currencies)| *symbol == c && currencies.contains(&unit.currency));
    let bare = text.strip_prefix(unit.currency).or_else(|| text.strip_suffix(unit.currency));
    bare.unwrap_or_else(|| text.trim_matches(is_symbol)).trim()
}

fn split_sign(text: &str) -> (i64, &str) {
    let in_brackets = || text.strip_prefix('(')?.strip_suffix(')');
    match text.strip_prefix('-').or_else(|| text.strip_suffix('-')).or_else(in_brackets) {
        Some(number) => (-1, number),
        None => (1, text.trim_prefix('+')),
    }
}

/// Returns the text before the last mark, the index of that mark in [`MARKS`], and the text after
/// it.
fn split_at_last_mark(number: &str) -> Option<(&str, usize, &str)> {
    let (whole, last) = number.rsplit_once(MARKS)?;
    Some((whole, usize::from(number[whole.len()..].starts_with(MARKS[1])), last))
}

/// Whether `number` consists of digits, with at most one kind of thousands separator.
fn is_integer(number: &str) -> bool {
    let Some(separator) = number.chars().find(|c| !c.is_ascii_digit()) else { return !number.is_empty() };
    let groups: SmallVec<&str, 7> = number.split(separator).collect();
    (SPACERS.contains(&separator) || MARKS.contains(&separator)) && are_thousands(&groups)
}

/// Returns the number `whole.fraction` with its decimal mark moved `places` digits to the right.
/// Fails rather than rounds.
fn scaled(whole: &str, fraction: &str, places: usize) -> Result<i64, AmountError> {
    if fraction.bytes().skip(places).any(|digit| digit != b'0') {
        return Err(AmountError::TooPrecise);
    }
    let fraction = fraction.bytes().chain(std::iter::repeat(b'0')).take(places);
    let mut digits = whole.bytes().filter(u8::is_ascii_digit).chain(fraction);
    let append = |number: i64, digit: u8| number.checked_mul(10)?.checked_add(i64::from(digit - b'0'));
    digits.try_fold(0, append).ok_or(AmountError::TooLarge)
}

/// Returns the minor units of a number such as `1.299E+03`. Fails if digits may have been rounded
/// away.
fn scientific(mantissa: &str, exponent: &str, unit: AmountUnit) -> Result<i64, AmountError> {
    let (whole, fraction) = mantissa.split_once(MARKS).unwrap_or((mantissa, ""));
    let power = exponent.parse::<i16>().ok().filter(|_| is_digits(&[whole, fraction].concat()));
    let power = power.ok_or(AmountError::NoNumber)?;
    let too_precise = if unit.decimals.is_some() { AmountError::TooPrecise } else { AmountError::Decimals };
    let places = unit.decimals.unwrap_or(0).checked_add_signed(power.into()).ok_or(too_precise)?;
    // Spreadsheets round, and write the exponent with a sign. Java writes `1.0E7`, and drops only
    // zeros.
    let is_complete = fraction.len() >= places || is_digits(exponent) && !fraction.is_empty();
    if !is_complete || whole.len() + places > EXACT_DIGITS {
        return Err(AmountError::Rounded);
    }
    scaled(whole, fraction, places).map_err(|_| too_precise)
}

#[cfg(test)]
mod tests {
    use super::AmountError::*;
    use super::*;

    fn parse(text: &str, column: &[&str]) -> Result<u64, AmountError> {
        let mut amounts = AmountParser::default();
        for cell in column.iter().chain([&text]) {
            amounts.observe(cell);
        }
        amounts.parse(text, AmountUnit::default()).map(|amount| amount.0)
    }

    #[test]
    fn an_amount_has_one_meaning_or_none() {
        for text in
            ["1500", "+1500", "01500", "1 500", "1\u{202f}500", "1’500", "１５００", "1500.0", "1.5000E+03"]
        {
            assert_eq!(parse(text, &[]), Ok(1500), "{text}");
        }
        for (texts, error) in [
            (&["1.500", "1,500", "1.000"][..], Ambiguous),
            (&["15.00", "10,50", "1,500.00", "1 500,5", "0.500", "1500.000", "1.55E+1", "1e-2"], Decimals),
            (&["1E+15", "1.5E+03", "1234567890123456.0"], Rounded),
            (&["-5", "−5", "(5)", "5-"], Negative),
            (&["9223372036854775808"], TooLarge),
            (&["5 EUR", "€5", "NaN", "#VALUE!", "15 00", "e", "+", "-", "."], NoNumber),
        ] {
            for text in texts {
                assert_eq!(parse(text, &[]), Err(error), "{text}");
            }
        }
    }

    #[test]
    fn major_units_are_converted_exactly_or_refused() {
        let cents = |text, neighbour, decimal_mark| {
            let mut amounts = AmountParser::new(decimal_mark);
            for cell in [text, neighbour] {
                amounts.observe(cell);
            }
            amounts.parse_signed(text, AmountUnit { currency: "EUR", decimals: Some(2) })
        };
        for (texts, expected) in [
            (
                &["1500", "1500.0", "1.500,00", "1,500.000", "1'500.00", "€1500", "1 500 EUR", "1.5E3"][..],
                Ok(150_000),
            ),
            (&["-0,5", "-.50", "(€0.50)", "€-0.5", "-€0.5", "0,50-", "−0,50 €"], Ok(-50)),
            (&["92233720368547758.07"], Ok(i64::MAX)),
            (&["92233720368547758.08"], Err(TooLarge)),
            (&["0.005", "0.30000000000000004"], Err(TooPrecise)),
            (&["1.500", "-1,500"], Err(Ambiguous)),
            (&["1.50E+03"], Err(Rounded)),
            (&["$5", "5 USD", "1.2.3", "1,50.00", "--5", "€", "5 DR"], Err(NoNumber)),
        ] {
            for text in texts {
                assert_eq!(cents(text, "7", None), expected, "{text}");
            }
        }
        assert_eq!(cents("1.500", "-2,50", None), Ok(150_000));
        assert_eq!(cents("1.500", "2.50", None), Err(Ambiguous));
        assert_eq!(cents("1.500", "7", Some('.')), Ok(150));
        assert_eq!(cents("1.500", "7", Some(',')), Ok(150_000));
        assert_eq!(cents("1.50", "7", Some(',')), Err(WrongMark));
    }

    #[test]
    fn the_column_decides_what_a_single_mark_means() {
        assert_eq!(parse("1.500", &["7", "2.000.000"]), Ok(1500));
        assert_eq!(parse("1,500", &["2,000,000"]), Ok(1500));
        for column in [&["7", "2.000"][..], &["2,000,000"], &["2.000.000", "7.0"]] {
            assert_eq!(parse("1.500", column), Err(Ambiguous), "{column:?}");
        }
    }
}
