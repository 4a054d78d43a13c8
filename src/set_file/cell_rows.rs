//! Cells in which semicolons, or on request commas, separate several rows: `(1, 2, 4); LF; (5, 6,
//! 2)`.

use super::cell::{ANY_BANK, transaction};
use super::keyed::{self, QUOTES};
use super::text::plain;
use super::{coordinator, partition};

/// The meaning of commas between the transfers of one cell.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Commas {
    /// The transfers take effect together or not at all.
    #[default]
    Join,
    /// Each transfer is a row of its own, as after a semicolon.
    Split,
}

/// Whether a text begins like a transaction, even a malformed one.
pub(super) fn begins_row(text: &str) -> bool {
    // Only the start of the text matters, and a cell may be long.
    let start: String = text.trim_start().chars().take(16).collect();
    let start = plain(&start);
    let name = start.split(['(', ';', ',']).next().unwrap_or("");
    let has_parenthesis = start[name.len()..].starts_with('(');
    match name.trim_end() {
        _ if partition::length(&start).is_some() => true,
        "" | "F" | "f" | "R" | "r" => has_parenthesis,
        name if name.eq_ignore_ascii_case("LF") => !has_parenthesis,
        name if matches!(coordinator::split_word(name), Some((_, ""))) => true,
        _ => keyed::split_verb(&start).is_some_and(|(_, rest)| rest.starts_with('(')),
    }
}

/// Splits a cell at each semicolon, and with [`Commas::Split`] at each comma, that is followed by a
/// transaction or by the end of the cell. Separators inside parentheses or quoted keys are ignored.
pub(super) fn split(cell: &str, commas: Commas) -> Vec<&str> {
    let mut rows = Vec::new();
    let mut from = 0;
    let mut depth = 0usize;
    let mut closing = None;
    for (at, c) in cell.char_indices() {
        let after = at + c.len_utf8();
        match c {
            _ if closing.is_some() => closing = closing.filter(|closing| *closing != c),
            '(' | '（' => depth += 1,
            ')' | '）' => depth = depth.saturating_sub(1),
            ',' | '，' if commas == Commas::Join => {}
            ';' | '；' | ',' | '，' if depth == 0 && (after == cell.len() || begins_row(&cell[after..])) => {
                rows.push(cell[from..at].trim());
                from = after;
            }
            _ => {
                let quote = QUOTES.iter().find(|(open, _)| *open == c && ends_with_key(&cell[..at]));
                closing = quote.map(|(_, close)| *close);
            }
        }
    }
    if from < cell.len() || rows.is_empty() {
        rows.push(cell[from..].trim());
    }
    rows
}

/// Whether a cell holds valid transactions, and nothing else.
pub(super) fn are_transactions(cell: &str) -> bool {
    let are_valid = |commas| split(cell, commas).into_iter().all(|text| transaction(text, &ANY_BANK).is_ok());
    are_valid(Commas::Join) || are_valid(Commas::Split)
}

fn ends_with_key(text: &str) -> bool {
    text.trim_end().as_bytes().last_chunk::<3>().is_some_and(|word| word.eq_ignore_ascii_case(b"key"))
}
