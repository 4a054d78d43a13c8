//! Amounts and limits in the spellings of spreadsheets, which must have exactly one meaning.

use crate::ledger::Amount;
use crate::operate::csv::{EXACT_DIGITS, are_thousands, is_digits};
use crate::set_file::text::plain;

/// Separators of thousands that are never a decimal mark.
const SPACERS: [char; 3] = [' ', '\'', '_'];
/// Each of these separates thousands in some countries, and decimals in the others.
const MARKS: [char; 2] = ['.', ','];

/// Why a cell is no amount. The messages continue a sentence about the cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum AmountError {
    #[error("may have decimals or a separator of thousands; write whole minor units in plain digits")]
    Ambiguous,
    #[error("has decimals; write whole minor units, such as 1050 for 10.50")]
    Decimals,
    #[error("may be rounded; format the column as a number with all its digits")]
    Rounded,
    #[error("is negative; write it without the sign, and let from and to give a transfer its direction")]
    Negative,
    #[error("is too large; the most is {}", Amount::MAX)]
    TooLarge,
    #[error("is no number; write whole minor units without a currency, such as 1050 for 10.50")]
    NoNumber,
}

/// The evidence of a column about each of [`MARKS`].
#[derive(Default)]
pub(super) struct Amounts {
    separates_thousands: [bool; 2],
    separates_decimals: [bool; 2],
}

impl Amounts {
    /// Learns from a cell. Only a separator of thousands can stand twice in one number.
    pub(super) fn observe(&mut self, text: &str) {
        let text = plain(text);
        for (index, mark) in MARKS.into_iter().enumerate() {
            let groups: Vec<&str> = text.trim().split(mark).collect();
            self.separates_thousands[index] |= groups.len() > 2 && are_thousands(&groups);
            self.separates_decimals[index] |= groups.len() == 2 && groups[1].len() != 3;
        }
    }

    pub(super) fn parse(&self, text: &str) -> Result<Amount, AmountError> {
        let text = plain(text);
        let text = text.trim();
        let digits = match text.strip_prefix('+').unwrap_or(text) {
            text if is_digits(text) => text.to_string(),
            text if text.starts_with(['-', '(']) && text.contains(|c: char| c.is_ascii_digit()) => {
                return Err(AmountError::Negative);
            }
            text => match text.split_once(['e', 'E']) {
                Some((mantissa, exponent)) => scientific(mantissa, exponent)?,
                None => self.formatted(text)?,
            },
        };
        digits.parse().map_err(|_| AmountError::TooLarge)
    }

    /// The digits of a number with separators.
    fn formatted(&self, text: &str) -> Result<String, AmountError> {
        let groups: Vec<&str> = text.split(SPACERS).collect();
        if are_thousands(&groups) {
            return Ok(groups.concat());
        }
        for (index, mark) in MARKS.into_iter().enumerate() {
            let groups: Vec<&str> = text.split(mark).collect();
            if are_thousands(&groups) {
                let is_certain = self.separates_thousands[index] && !self.separates_decimals[index];
                return if is_certain || groups.len() > 2 {
                    Ok(groups.concat())
                } else {
                    Err(AmountError::Ambiguous)
                };
            }
        }
        match text.rsplit_once(MARKS) {
            // Programs write whole floating-point numbers like this. `12.00` is a price instead.
            Some((whole, "0")) if is_digits(whole) && whole.len() <= EXACT_DIGITS => Ok(whole.into()),
            Some((whole, "0")) if is_digits(whole) => Err(AmountError::Rounded),
            Some((whole, decimals))
                if is_digits(decimals) && is_digits(&whole.replace(MARKS, "").replace(SPACERS, "")) =>
            {
                Err(AmountError::Decimals)
            }
            _ => Err(AmountError::NoNumber),
        }
    }
}

/// The digits of a number such as `1.299E+03`, if it shows them all.
fn scientific(mantissa: &str, exponent: &str) -> Result<String, AmountError> {
    let (whole, decimals) = mantissa.split_once(MARKS).unwrap_or((mantissa, ""));
    let places = exponent.parse::<isize>().ok().filter(|_| is_digits(&[whole, decimals].concat()));
    let places = usize::try_from(places.ok_or(AmountError::NoNumber)?).map_err(|_| AmountError::Decimals)?;
    match decimals.split_at_checked(places) {
        Some((_, rest)) if rest.contains(|c| c != '0') => Err(AmountError::Decimals),
        Some((shifted, _)) if (1..=EXACT_DIGITS).contains(&(whole.len() + places)) => {
            Ok([whole, shifted].concat())
        }
        _ => Err(AmountError::Rounded),
    }
}

#[cfg(test)]
mod tests {
    use super::AmountError::*;
    use super::*;

    fn parse(text: &str, column: &[&str]) -> Result<u64, AmountError> {
        let mut amounts = Amounts::default();
        column.iter().chain([&text]).for_each(|cell| amounts.observe(cell));
        amounts.parse(text).map(|amount| amount.0)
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
            (&["-5", "−5", "(5)"], Negative),
            (&["9223372036854775808"], TooLarge),
            (&["5 EUR", "€5", "NaN", "#VALUE!", "15 00", "5-", "e", "+", "-", "."], NoNumber),
        ] {
            texts.iter().for_each(|text| assert_eq!(parse(text, &[]), Err(error), "{text}"));
        }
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
