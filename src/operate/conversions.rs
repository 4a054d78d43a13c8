//! Recognises the texts that a spreadsheet converts when it opens a CSV file. It then saves them in
//! another form: `2026.10` as `2026.1`, `401237e2` as `40123700`, and `MARCH1` as `01-Mar`.
//!
//! The rules differ between programs and languages, so these err on the side of a conversion.

use crate::operate::csv::{EXACT_DIGITS, is_digits};

const TRUTH_VALUES: [&str; 6] = ["true", "false", "wahr", "falsch", "vrai", "faux"];
/// In English, German and French. A month may be cut off after three letters.
const MONTHS: [&str; 29] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
    "januar",
    "februar",
    "märz",
    "mrz",
    "mai",
    "juni",
    "juli",
    "oktober",
    "dezember",
    "janvier",
    "février",
    "mars",
    "avril",
    "juin",
    "juillet",
    "août",
    "décembre",
];
/// The other words in dates and times.
const TIME_MARKS: [&str; 6] = ["t", "z", "a", "p", "am", "pm"];
/// The characters that may stand around a number.
const NUMBER_SIGNS: [char; 11] = ['$', '€', '£', '¥', '₹', '%', '(', ')', '+', '-', ' '];
/// No longer text is a number or a date.
const MAX_BYTES: usize = 400;

/// Whether a spreadsheet may save `text` in another form.
pub(crate) fn may_be_converted(text: &str) -> bool {
    let text = text.trim();
    if is_digits(text) {
        return text.len() > EXACT_DIGITS || text.len() > 1 && text.starts_with('0');
    }
    if !text.contains(|c: char| c.is_ascii_digit()) {
        return TRUTH_VALUES.iter().any(|value| value.eq_ignore_ascii_case(text));
    }
    text.len() <= MAX_BYTES && (is_number(text) || is_date_or_time(text))
}

fn is_number(text: &str) -> bool {
    let number = text.trim_matches(NUMBER_SIGNS);
    if number.starts_with(char::is_alphabetic) {
        return false;
    }

    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    mantissa.contains(|c: char| c.is_ascii_digit())
        && mantissa.chars().all(|c| c.is_ascii_digit() || ".,' \u{a0}\u{202f}".contains(c))
        && is_digits(exponent.trim_prefix(['+', '-']))
}

/// Fractions such as `1/2` count too.
fn is_date_or_time(text: &str) -> bool {
    let is_known = |word: &str| {
        // Comparing first bytes spares the other comparisons for nearly all names and keys.
        let has_initial = |month: &&&str| month.as_bytes()[0].eq_ignore_ascii_case(&word.as_bytes()[0]);
        TIME_MARKS.iter().any(|mark| mark.eq_ignore_ascii_case(word))
            || word.len() >= 3
                && MONTHS.iter().filter(has_initial).any(|month| month.starts_with(&word.to_lowercase()))
    };
    let words = || text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty());
    // Only a time or a fraction has a number that is longer than a year.
    let has_long_number = || text.split(|c: char| !c.is_ascii_digit()).any(|number| number.len() > 4);
    // `a1` and `T7` begin with no date.
    let begins_like_one = || {
        text.starts_with(|c: char| c.is_ascii_digit()) || words().next().is_some_and(|word| word.len() >= 3)
    };

    words().all(is_known)
        && text.chars().all(|c| c.is_alphanumeric() || "-/.:,+ ".contains(c))
        && (!has_long_number() || text.contains([':', '/']))
        && begins_like_one()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_dates_and_truth_values_may_be_converted() {
        let numbers =
            "2026.10|1.50|401237e2|1E5|2e-3|007|1234567890123456|.5|5.|1,5|1 000|(100)|5-|5%|$5|5 €";
        let dates =
            "2026-11-28|17-3|3/4|1 1/2|28.11.2026|10:30|9 pm|2026-11-28T10:30:00.123456Z|MARCH1|Sept-2|1-Okt";
        for text in [numbers, dates, "true|FALSE"].iter().flat_map(|texts| texts.split('|')) {
            assert!(may_be_converted(text), "{text}");
        }
    }

    #[test]
    fn usual_keys_and_names_are_not() {
        let uuid = "550e8400-e29b-41d4-a716-446655440000";
        let stamp = "1798236286123-145600000002";
        for text in
            ["", "0", "1081327", "order-17", "a1", "e5", "3 coffees", "May", "7/EUR", "mayor1", uuid, stamp]
        {
            assert!(!may_be_converted(text), "{text}");
        }
    }
}
