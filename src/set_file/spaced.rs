//! Splits the rows of a table that has only spaces between its columns, as one that was pasted from
//! a PDF:
//!
//! ```text
//! 1 (100, 501, 8) [S1, S2, S3, S4,
//! S5, S6] [S1, S4]
//! (501, 1650, 15)
//! ```
//!
//! Empty cells leave no trace in such a table, so the syntax of each part determines its column.

use std::borrow::Cow;

use super::cell_rows::begins_row;
use super::layout::COMMENT_SIGNS;
use super::rows::is_comment;
use super::{RowMistake, partition};

/// The separator value that selects this format.
pub(super) const SEPARATOR: char = ' ';

/// The column of the first field after the lists.
const NOTES: usize = 4;
const QUOTES: [char; 3] = ['"', '“', '”'];

/// Splits the first row of `text`. Returns its fields, and its length in bytes, including the line
/// end. A line that begins with neither a number nor a transaction is one field.
pub(super) fn split(text: &str) -> (Vec<Cow<'_, str>>, usize) {
    let line = first_line(text);
    let (number, after_number) = line.split_at(number_length(line));
    let start = after_number.trim_start_matches(is_padding);
    if number.is_empty() && !begins_row(start) {
        return (vec![Cow::Borrowed(line.trim())], line.len());
    }
    let transaction = &after_number[..transaction_length(after_number)];
    let mut fields = vec![Cow::Borrowed(number.trim()), Cow::Borrowed(unquoted(transaction))];
    let mut rest = &text[number.len() + transaction.len()..];
    while let Some((list, after)) = next_list(rest) {
        fields.push(Cow::Borrowed(list));
        rest = after;
    }
    fields.resize(fields.len().max(NOTES), Cow::Borrowed(""));
    let notes = first_line(rest);
    fields.extend(notes.split(is_padding).filter(|note| !note.is_empty()).map(Cow::Borrowed));
    (fields, text.len() - rest.len() + notes.len())
}

/// Appends the usual remedy to a mistake: in a pasted table, cells of several lines scatter a row
/// over those lines.
pub(super) fn explain(mut mistake: RowMistake) -> RowMistake {
    if let RowMistake::Malformed { accepted, .. } | RowMistake::Invalid { accepted, .. } = &mut mistake {
        accepted.push_str(
            ". In a table pasted from a PDF, put a set's number and lists on the line of its first row",
        );
    }
    mistake
}

/// Returns the first line of `text`, including its line end.
fn first_line(text: &str) -> &str {
    text.split_inclusive('\n').next().unwrap_or("")
}

fn is_padding(c: char) -> bool {
    c.is_whitespace() || QUOTES.contains(&c)
}

fn unquoted(field: &str) -> &str {
    let field = field.trim();
    if field.starts_with(QUOTES) { field.trim_matches(is_padding) } else { field }
}

/// Returns the length of `line` up to the end of its set number, or 0 if it has none. Leading
/// comment signs are included in the number, as they are with other separators.
fn number_length(line: &str) -> usize {
    let start = line.trim_start();
    let word = if is_comment(start) { start.trim_start_matches(COMMENT_SIGNS) } else { start };
    let signs = start.len() - word.len();
    let number = word.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(word.len());
    if signs + number == 0 { 0 } else { line.len() - word.len() + number }
}

/// Returns the length of the text before the first list, or else before the end of the line.
fn transaction_length(text: &str) -> usize {
    let follows_gap = |at: &usize| text[..*at].ends_with(|c| is_padding(c) || c == ')');
    let start = text.trim_start_matches(is_padding);
    let groups_end =
        partition::length_in_spaced_row(start).map_or(0, |length| text.len() - start.len() + length);
    let list = text.match_indices('[').map(|(at, _)| at).find(|at| *at >= groups_end && follows_gap(at));
    match list {
        Some(at) => text[..at].strip_suffix(QUOTES).map_or(at, str::len),
        None => text.trim_end_matches('\n').len(),
    }
}

/// Splits off the list at the start of `text`, and returns the list and the rest. The list may
/// begin on a later line, and span several.
fn next_list(text: &str) -> Option<(&str, &str)> {
    let start = text.trim_start_matches(is_padding);
    let inside = start.strip_prefix('[')?;
    let length = match inside.find([']', '[', '(']) {
        Some(at) if inside[at..].starts_with(']') => at + "[]".len(),
        // The list is not closed, which the parser reports.
        _ => first_line(start).trim_end().len(),
    };
    Some(start.split_at(length))
}
