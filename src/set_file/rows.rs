//! Splits text into rows of fields.
//!
//! The `csv` crate is too strict for set files: it treats a space before a quote as the start of an
//! unquoted field, and splits unquoted transactions and lists at their commas.

use std::borrow::Cow;

use super::cell::excerpt;
use super::cell_rows::begins_row;
use super::{MistakeAtLine, RowMistake, coordinator, invalid, keyed, partition, spaced};

/// The maximum size of a row or of an unfinished quote, in bytes. A list of 9,000 servers takes a
/// tenth of that.
pub(super) const ROW_BYTES: usize = 1 << 20;

/// Straight quotes, and the typographic ones that word processors substitute for them.
const QUOTES: &[(char, &[char])] = &[('"', &['"']), ('“', &['”', '“']), ('„', &['“', '”'])];

pub(super) struct RawRow<'a> {
    /// The line of the file on which the row begins, from 1.
    pub line: usize,
    /// The fields, trimmed and without their quotes.
    pub fields: Vec<Cow<'a, str>>,
    /// Whether the line begins with `#` or `//`, or is the fence of a Markdown code block.
    pub is_comment: bool,
    /// The row as it is written in the file.
    pub text: &'a str,
}

impl RawRow<'_> {
    /// Whether the row is neither blank nor a comment.
    pub(super) fn is_filled(&self) -> bool {
        !self.is_comment && self.fields.iter().any(|field| !field.is_empty())
    }
}

/// Iterates over all rows of a text, including blank ones. It ends at the first error.
#[derive(Clone)]
pub(super) struct RawRows<'a> {
    rest: &'a str,
    line: usize,
    separator: char,
}

impl<'a> RawRows<'a> {
    pub(crate) fn new(text: &'a str, separator: char) -> RawRows<'a> {
        RawRows { rest: text, line: 1, separator }
    }

    /// Returns the rows of another text with the same separator.
    pub(super) fn of(&self, text: &'a str) -> RawRows<'a> {
        RawRows::new(text, self.separator)
    }

    /// Whether only spaces separate the columns.
    pub(super) fn is_spaced(&self) -> bool {
        self.separator == spaced::SEPARATOR
    }

    fn split_next(&mut self) -> Result<RawRow<'a>, RowMistake> {
        let within = &self.rest[..self.rest.floor_char_boundary(ROW_BYTES)];
        let reaches_end = within.len() == self.rest.len();
        let start = within.trim_start_matches(' ');
        let comment = is_comment(start) || start.starts_with("```");
        let (fields, length) = if comment {
            // A comment always ends with its line.
            let text = &within[..within.find('\n').map_or(within.len(), |at| at + 1)];
            split(text, self.separator).unwrap_or_else(|_| (vec![Cow::Borrowed(text.trim())], text.len()))
        } else {
            let explain = |open: QuoteError<'_>| {
                if open.is_unclosed && !reaches_end { too_long() } else { open.mistake() }
            };
            split(within, self.separator).map_err(explain)?
        };
        if length == within.len() && !reaches_end && !within.ends_with('\n') {
            return Err(too_long());
        }
        let fields = unwrapped(&fields, self.separator).unwrap_or(fields);
        let line = self.line;
        self.line += self.rest[..length].matches('\n').count();
        let (text, rest) = self.rest.split_at(length);
        self.rest = rest;
        Ok(RawRow { line, fields, is_comment: comment, text })
    }
}

impl<'a> Iterator for RawRows<'a> {
    type Item = Result<RawRow<'a>, MistakeAtLine>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let row = self.split_next().map_err(|mistake| (self.line, mistake));
        if row.is_err() {
            self.rest = "";
        }
        Some(row)
    }
}

pub(super) fn is_comment(text: &str) -> bool {
    text.starts_with('#') || text.starts_with("//")
}

/// Splits a row that arrived as a single field. A spreadsheet that expects another separator puts
/// the whole row into the first cell, and saves that in quotes.
fn unwrapped<'a>(fields: &[Cow<'_, str>], separator: char) -> Option<Vec<Cow<'a, str>>> {
    let (whole, others) = fields.split_first()?;
    let is_row = whole.contains(separator) && whole.contains('"') && !is_comment(whole);
    if !is_row || others.iter().any(|field| !field.is_empty()) {
        return None;
    }
    let (fields, length) = split(whole, separator).ok()?;
    let owned = fields.into_iter().map(|field| Cow::Owned(field.into_owned())).collect();
    (length == whole.len()).then_some(owned)
}

fn too_long() -> RowMistake {
    invalid(format!("a row does not end within {ROW_BYTES} bytes"), "shorter rows, with every quote closed")
}

/// A malformed quoted field.
struct QuoteError<'a> {
    text: &'a str,
    /// `true` if the closing quote is missing, and `false` if more text follows the closing quote.
    is_unclosed: bool,
}

impl QuoteError<'_> {
    fn mistake(&self) -> RowMistake {
        let what =
            if self.is_unclosed { "has no closing quote" } else { "continues after its closing quote" };
        let line = excerpt(self.text.lines().next().unwrap_or(""));
        invalid(format!("the quoted field {line} {what}"), "fields such as \"(100, 501, 8)\"")
    }
}

/// A field, and the rest of the text, starting at the field's separator or line end.
type Field<'a> = (Cow<'a, str>, &'a str);

/// Splits the first row of `text`. Returns its fields, and its length in bytes, including the line
/// end.
fn split(text: &str, separator: char) -> Result<(Vec<Cow<'_, str>>, usize), QuoteError<'_>> {
    if separator == spaced::SEPARATOR {
        return Ok(spaced::split(text));
    }
    let mut fields = Vec::new();
    let mut rest = text;
    loop {
        let (value, after) = field(rest, separator)?;
        fields.push(value);
        // A field ends with one byte: a separator or a line feed.
        rest = after.get(1..).unwrap_or("");
        if !after.starts_with(separator) {
            return Ok((fields, text.len() - rest.len()));
        }
    }
}

fn field(text: &str, separator: char) -> Result<Field<'_>, QuoteError<'_>> {
    let start = text.trim_start_matches(|c| c == ' ' || c == '\t' && c != separator);
    if let Some((open, close)) = QUOTES.iter().find(|(open, _)| start.starts_with(*open)) {
        return quoted(&start[open.len_utf8()..], close, separator);
    }
    let after_word = keyed::split_verb(start)
        .map(|(_, rest)| rest)
        .or_else(|| coordinator::split_word(start).map(|(_, rest)| rest));
    let partition_length = |rest| match start.len() == text.len() {
        true => partition::length_in_tight_row(rest, separator),
        false => partition::length(rest),
    };
    // Separators inside a transaction or list belong to the field. If the closing bracket is
    // missing, the field takes the rest of the line.
    let mut from = match start.as_bytes().first() {
        Some(b'(') => end_of_transfers(start),
        _ if after_word.is_some_and(|rest| rest.starts_with('(')) => end_of_transfers(start),
        Some(b'[') => start.find([']', '\n']).unwrap_or(start.len()),
        _ => partition_length(start).unwrap_or(0),
    };
    loop {
        let end = start[from..].find([separator, '\n']).map_or(start.len(), |at| from + at);
        // A further transaction may follow after a semicolon.
        let further = start[from..end].rsplit_once(';').map(|(_, last)| last).filter(|last| begins_row(last));
        let partition_at = further.map(|last| end - last.len());
        if let Some(after) = partition_at.and_then(|at| Some(at + partition_length(&start[at..])?)) {
            from = after;
            continue;
        }
        match further.and_then(|last| Some(end - last.len() + last.find('(')?)) {
            Some(open) => from = open + end_of_transfers(&start[open..]),
            None => return Ok((Cow::Borrowed(start[..end].trim()), &start[end..])),
        }
    }
}

/// Returns the offset of the closing parenthesis of the last of several adjacent transfers, or of
/// the line end if that parenthesis is missing.
fn end_of_transfers(text: &str) -> usize {
    let mut from = 0;
    loop {
        from += text[from..].find([')', '\n']).unwrap_or(text.len() - from);
        let after = text[from..].strip_prefix(')').unwrap_or("");
        let next = after.trim_start_matches([' ', '+']);
        if !next.starts_with('(') {
            return from;
        }
        from = text.len() - next.len();
    }
}

/// Reads a quoted field. `text` starts after the opening quote.
fn quoted<'a>(text: &'a str, close: &[char], separator: char) -> Result<Field<'a>, QuoteError<'a>> {
    let mut value = Cow::Borrowed("");
    let mut rest = text;
    loop {
        let (before, from) = rest.split_at(rest.find(close).ok_or(QuoteError { text, is_unclosed: true })?);
        value += before;
        let (quote, after) = from.split_at(from.chars().next().map_or(0, char::len_utf8));
        // A doubled quote is an escaped quote.
        if let Some(after) = after.strip_prefix(quote) {
            value += quote;
            rest = after;
            continue;
        }
        let end = after.trim_start_matches(|c| matches!(c, ' ' | '\t' | '\r') && c != separator);
        if !end.is_empty() && !end.starts_with([separator, '\n']) {
            return Err(QuoteError { text, is_unclosed: false });
        }
        let value = match value {
            Cow::Borrowed(text) => Cow::Borrowed(text.trim()),
            Cow::Owned(text) => Cow::Owned(text.trim().to_string()),
        };
        return Ok((value, end));
    }
}
