//! Whole numbers that are written with a decimal point, such as `7.0`. Programs write them if they
//! treat a column as floating-point numbers. Thousands separators are refused, because some
//! countries write a fraction in the same way.

use super::cell::excerpt;
use super::{RowMistake, invalid};

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

/// Splits a number such as `-7.50` at its point. Returns `None` for any other text.
fn split_at_point(text: &str) -> Option<(&str, &str)> {
    let (whole, fraction) = text.split_once('.')?;
    let digits = whole.trim_prefix(['+', '-']);
    (is_digits(digits) && is_digits(fraction)).then_some((whole, fraction))
}

/// Returns `7` for `7.0` and `7.00`. Any text that is not a number with a point is returned
/// unchanged. `kind` names the number in error messages.
///
/// # Errors
///
/// The number has a fraction, or its point may separate thousands, as in `1.000`.
pub(super) fn without_point<'a>(text: &'a str, kind: &str) -> Result<&'a str, RowMistake> {
    let Some((whole, fraction)) = split_at_point(text) else { return Ok(text) };
    let digits = whole.trim_start_matches(['+', '-']);
    let is_integer = fraction.bytes().all(|b| b == b'0');
    let may_be_grouped = digits.len() <= 3 && !digits.starts_with('0') && fraction.len() == 3;
    let shown = excerpt(text);
    match (is_integer, may_be_grouped) {
        (true, false) => Ok(whole),
        (true, true) => Err(invalid(
            format!("the {kind} {shown} may mean {whole} or {whole}{fraction}"),
            "one of these, without a point",
        )),
        (false, true) => Err(invalid(
            format!("the {kind} {shown} is a fraction, or has a separator of thousands"),
            format!("a whole number without separators, such as {whole}{fraction}"),
        )),
        (false, false) => Err(invalid(format!("the {kind} {shown} is a fraction"), "a whole number")),
    }
}

/// Returns the first number with a point in a valid transaction, and its integer part. The key is
/// not searched.
pub(super) fn first_with_point(transaction: &str) -> Option<(&str, &str)> {
    let words = transaction.split(|c: char| !c.is_alphanumeric() && c != '.');
    let mut before_key = words.take_while(|word| !word.eq_ignore_ascii_case("key"));
    before_key.find_map(|word| Some((word, split_at_point(word)?.0)))
}

/// The thousands separators other than the point.
const GROUP_SEPARATORS: [char; 3] = [',', ' ', '\''];

/// Whether a text is a number such as `1,650` or `1 650`.
pub(super) fn is_grouped(text: &str) -> bool {
    let Some((first, rest)) = text.split_once(GROUP_SEPARATORS) else { return false };
    let is_group = |group: &str| group.len() == 3 && is_digits(group);
    first.len() <= 3 && is_digits(first) && rest.split(GROUP_SEPARATORS).all(is_group)
}

/// Refuses a number such as `1,650` in a column of its own.
pub(super) fn check_ungrouped(text: &str) -> Result<(), RowMistake> {
    if !is_grouped(text) {
        return Ok(());
    }
    let what = format!("the number {} has a separator", excerpt(text));
    let digits = text.replace(GROUP_SEPARATORS, "");
    Err(invalid(what, format!("a whole number without separators, such as {digits}")))
}
