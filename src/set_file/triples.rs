//! Lists of transfers without set numbers and parentheses. Each row is a *triple* such as `31, 32,
//! 4` or `31 32 4`.

use std::borrow::Cow;
use std::fmt;

use super::cell::{self, excerpt};
use super::names::{Part, mentioned_parts};
use super::numbers::{check_ungrouped, is_digits, is_grouped, without_point};
use super::rows::RawRow;
use super::text::plain;
use super::{MistakeAtLine, RowMistake, invalid, parts};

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

        // Three words in one field are probably a title.
        let is_title = width == 1 && !names.iter().any(|name| mentioned_parts(name).next().is_some());
        if is_title {
            return Ok(ColumnOrder::USUAL);
        }

        let further = header.fields[width..].iter().map(|name| name.to_string());
        let names = Vec::from_iter(names.into_iter().chain(further));
        let is_in_triple = |at: usize| at < Part::ALL.len();
        let columns = parts::find(&names, &is_in_triple).map_err(|doubt| (header.line, doubt))?;
        if let Some(outside) = columns.into_iter().find(|at| !is_in_triple(*at)) {
            let what = format!("has the column {} after the three numbers", excerpt(&names[outside]));
            return Err(refusal(header, &what));
        }
        header.fields.drain(1..width);
        Ok(ColumnOrder(columns))
    }

    /// Refuses a line above the rows that names the three columns in an order other than `self`.
    pub(super) fn check(self, line: &RawRow<'_>) -> Result<(), MistakeAtLine> {
        let words = line.text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
        let named = Vec::from_iter(words.clone().flat_map(mentioned_parts));
        let is_prose = line.is_comment && words.count() > Part::ALL.len();
        match Part::ALL.map(|part| named.iter().position(|named| *named == part)) {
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
        for (column, word) in self.0.into_iter().zip(["from", "to", "amount"]) {
            names[column] = word;
        }
        f.write_str(&names.join(", "))
    }
}

fn refusal(line: &RawRow<'_>, what: &str) -> MistakeAtLine {
    let accepted =
        "three numbers a line, directly below a header such as from,to,amount or none; a title begins with #";
    (line.line, invalid(format!("{} {what}", excerpt(line.text.trim())), accepted))
}

/// Whether one of the first three names of a header speaks of a part of a transfer.
pub(super) fn are_mentioned_by(header: &RawRow<'_>) -> bool {
    let Some((names, _)) = first_three(&header.fields) else { return false };
    names.iter().any(|name| mentioned_parts(name).next().is_some())
}

/// Returns the triple at the start of a row, and the number of fields that it occupies. One of its
/// parts may be malformed, which the parser then reports.
pub(super) fn find(fields: &[Cow<'_, str>]) -> Option<([String; 3], usize)> {
    if fields.iter().take(2).any(|field| field.contains('(')) {
        return None;
    }
    let (parts, width) = first_three(fields)?;
    let is_triple = match parts.iter().filter(|part| may_be_part(part)).count() {
        3 => parts.iter().any(|part| is_number(part)),
        2 => parts[..2].iter().all(|part| may_be_part(part)) && !parts[2].starts_with('['),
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

/// Whether a cell is meant as an account or an amount.
pub(super) fn may_be_part(cell: &str) -> bool {
    let cell = with_decimal_point(&plain(cell));
    is_number(&cell) || cell::account(&cell).is_ok()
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
