//! Lists of transfers without set numbers and parentheses. Each row is a *triple* such as `31, 32,
//! 4` or `31 32 4`.

use std::borrow::Cow;
use std::fmt;

use super::cell::{self, excerpt};
use super::numbers::{check_ungrouped, is_digits, is_grouped, without_point};
use super::rows::RawRow;
use super::text::plain;
use super::{MistakeAtLine, RowMistake, invalid};

/// The words by which a header names the payer, the payee and the amount.
pub(super) const NAMES: [&[&str]; 3] = [
    &["from", "sender", "payer", "source", "src", "debit"],
    &["to", "receiver", "recipient", "payee", "destination", "dest", "dst", "target", "credit"],
    &["amount", "amt", "value", "sum", "units"],
];
/// If a header does not name the payer, the payee and the amount, and one of its first three
/// columns has one of these words, those columns do not hold a transfer.
const OTHER_NAMES: [&str; 4] = ["set", "balance", "date", "time"];

/// The column indexes of the payer, the payee and the amount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ColumnOrder([usize; 3]);

impl ColumnOrder {
    pub(super) const USUAL: ColumnOrder = ColumnOrder([0, 1, 2]);

    /// Reads the order from a header, and merges the header's three names into one column. Names in
    /// another language imply the usual order.
    pub(super) fn from_header(header: &mut RawRow<'_>) -> Result<ColumnOrder, MistakeAtLine> {
        let words: Vec<&str> = header.text.split(is_separator).filter(|word| !word.is_empty()).collect();
        // A row with a typing error must not be taken for a header.
        if words.iter().step_by(2).take(2).any(|word| word.starts_with(|c: char| c.is_ascii_digit())) {
            return Err(refusal(header, "is neither a header nor a transfer"));
        }
        let Some((names, width)) = first_three(&header.fields) else { return Ok(ColumnOrder::USUAL) };
        let column = |words: &[&str]| names.iter().position(|name| has_word(name, words));
        let order = match NAMES.map(column) {
            [Some(from), Some(to), Some(amount)] if from != to && to != amount && amount != from => {
                ColumnOrder([from, to, amount])
            }
            // Three words in one field are probably a title.
            [None, None, None] if width == 1 => ColumnOrder::USUAL,
            [None | Some(0), None | Some(1), None | Some(2)] if column(&OTHER_NAMES).is_none() => {
                ColumnOrder::USUAL
            }
            _ => return Err(refusal(header, "does not name the payer, the payee and the amount")),
        };
        header.fields.drain(1..width);
        Ok(order)
    }

    /// Refuses a line above the rows that names the three columns in an order other than `self`.
    pub(super) fn check(self, line: &RawRow<'_>) -> Result<(), MistakeAtLine> {
        let words = line.text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
        let named: Vec<usize> =
            words.clone().filter_map(|word| NAMES.iter().position(|names| has_word(word, names))).collect();
        let is_prose = line.is_comment && words.count() > NAMES.len();
        match [0, 1, 2].map(|part| named.iter().position(|named| *named == part)) {
            [Some(from), Some(to), Some(amount)]
                if named.len() == 3 && !is_prose && ColumnOrder([from, to, amount]) != self =>
            {
                Err(refusal(line, "names the columns in an unusual order, but is not a plain header"))
            }
            _ => Ok(()),
        }
    }

    /// Replaces a triple at the start of a row by one field, `(from, to, amount)`.
    pub(super) fn join(self, fields: &mut Vec<Cow<'_, str>>) -> Result<(), RowMistake> {
        let Some((parts, width)) = find(fields) else { return Ok(()) };
        for part in &parts {
            check_ungrouped(part)?;
        }
        let [from, to, amount] = self.0.map(|column| &parts[column]);
        fields.splice(..width, [Cow::Owned(format!("({from}, {to}, {amount})"))]);
        Ok(())
    }
}

impl fmt::Display for ColumnOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = [""; 3];
        for (column, words) in self.0.into_iter().zip(NAMES) {
            names[column] = words[0];
        }
        f.write_str(&names.join(", "))
    }
}

fn refusal(line: &RawRow<'_>, what: &str) -> MistakeAtLine {
    let accepted =
        "three numbers a line, directly below a header such as from,to,amount or none; a title begins with #";
    (line.line, invalid(format!("{} {what}", excerpt(line.text.trim())), accepted))
}

/// Whether a header has separate columns for the payer, the payee and the amount.
pub(super) fn are_named_by(header: &RawRow<'_>) -> bool {
    let Some((names, _)) = first_three(&header.fields) else { return false };
    !names[0].contains('(') && NAMES.iter().all(|words| names.iter().any(|name| has_word(name, words)))
}

/// Returns the triple at the start of a row, and the number of fields that it occupies. One of its
/// parts may be malformed, which the parser then reports.
pub(super) fn find(fields: &[Cow<'_, str>]) -> Option<([String; 3], usize)> {
    if fields.iter().take(2).any(|field| field.contains('(')) {
        return None;
    }
    let (parts, width) = first_three(fields)?;
    let is_plausible = |part: &&String| is_number(part) || cell::account(part).is_ok();
    let is_triple = match parts.iter().filter(is_plausible).count() {
        3 => parts.iter().any(|part| is_number(part)),
        2 => parts[..2].iter().all(|part| is_plausible(&part)) && !parts[2].starts_with('['),
        _ => false,
    };
    // A fourth number rules out a triple: the first number may be a set number, or the last a group
    // of digits.
    (is_triple && !fields.get(width).is_some_and(|next| is_whole_number(next))).then_some((parts, width))
}

/// Returns the three parts of the first field, or else the first three fields, together with the
/// number of fields used (1 or 3).
fn first_three(fields: &[Cow<'_, str>]) -> Option<([String; 3], usize)> {
    fn three<'a>(parts: impl Iterator<Item = &'a str>) -> Option<[String; 3]> {
        let parts = parts.map(str::trim).filter(|part| !part.is_empty()).map(|part| plain(part).into_owned());
        parts.collect::<Vec<_>>().try_into().ok()
    }
    let first = plain(fields.first()?);
    let in_one = three(first.split([',', ';', '\t'])).or_else(|| three(first.split(is_separator)));
    match (in_one, three(fields.iter().take(3).map(|field| &**field))) {
        (Some(parts), others) if others.is_none() || parts.iter().any(|part| is_number(part)) => {
            Some((parts, 1))
        }
        (_, parts) => Some((parts?.map(|part| with_decimal_point(&part)), 3)),
    }
}

/// Whether a column name such as `to_account` or `toAccount` contains one of `words`.
pub(super) fn has_word(name: &str, words: &[&str]) -> bool {
    words_of(name).iter().any(|word| words.contains(&word.as_str()))
}

/// Whether a column name is one of `words`, and says nothing else.
pub(super) fn is_only_word(name: &str, words: &[&str]) -> bool {
    let name = name.split('(').next().unwrap_or("");
    matches!(&words_of(name)[..], [word] if words.contains(&word.as_str()))
}

/// Returns the words of a column name in lower case, without `account` and `id`.
fn words_of(name: &str) -> Vec<String> {
    let name = name.to_lowercase().replace("account", " ");
    let words = name.split(|c: char| !c.is_alphabetic()).map(|word| word.trim_end_matches("id"));
    words.filter(|word| !word.is_empty()).map(String::from).collect()
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';')
}

/// Whether a text is meant as a number, even in a form that the parser refuses, such as `1E+03`.
pub(super) fn is_number(text: &str) -> bool {
    text.ends_with(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_ok() || is_grouped(text)
}

fn is_whole_number(text: &str) -> bool {
    without_point(text, "number").is_ok_and(|whole| whole.parse::<i128>().is_ok())
}

/// Rewrites the decimal comma in `7,0` or `7,50` as a point. A comma before three digits may
/// separate thousands, so it stays.
pub(super) fn with_decimal_point(field: &str) -> String {
    match field.split_once(',') {
        Some((whole, fraction)) if is_number(whole) && is_digits(fraction) && fraction.len() < 3 => {
            format!("{whole}.{fraction}")
        }
        _ => field.into(),
    }
}
