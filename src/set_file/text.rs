//! Reads a set file and decodes its bytes, whichever program saved them. `bank import` uses the
//! same rules.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use super::{RowMistake, invalid};
use crate::base::os::whole;

/// The first bytes of other formats that users mistake for set files, each with the format's name
/// and the advice. HTML is recognized in any letter case.
const NOT_TEXT: &[(&[u8], &str, &str)] = &[
    (b"PK\x03\x04", "an Excel workbook, or another zip archive", "text, so save the sheet as CSV UTF-8"),
    (b"\xD0\xCF\x11\xE0", "an old Excel workbook", "text, so save the sheet as CSV UTF-8"),
    (b"{\\rtf", "rich text", "plain text, so save it as such"),
    (b"%PDF", "a PDF document", "text, so copy the rows into a text file"),
    (b"\x1F\x8B", "a gzip archive", "text, so unpack it first"),
    (b"<!doctype", "a web page", "text, so download the file itself"),
    (b"<html", "a web page", "text, so download the file itself"),
];

/// The characters 0x80 to 0x9F of Windows-1252. All others equal Latin-1, whose numbers are those
/// of Unicode.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}', '\u{90}',
    '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

/// Reads the bytes of a set file.
///
/// # Errors
///
/// The file cannot be read, or is too large. Pipes and devices without an end are too large, too.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    whole::read(path, whole::SET_FILE)
}

/// Decodes a file from UTF-8 or UTF-16, and otherwise from Windows-1252. A wrong guess changes no
/// account or amount: those are ASCII, and a misread character among them is an error. The lines of
/// the result end in LF.
///
/// # Errors
///
/// The file is not text. The message says what it is.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, RowMistake> {
    if let Some(mistake) = other_format_error(bytes) {
        return Err(mistake);
    }
    let text = match (utf16_of(bytes), std::str::from_utf8(bytes)) {
        (Some(unit), _) => Cow::Owned(utf16(bytes, unit)),
        (None, Ok(text)) => Cow::Borrowed(text),
        (None, Err(_)) => Cow::Owned(bytes.iter().map(|byte| windows_1252(*byte)).collect()),
    };
    // Concatenated files have a byte-order mark in the middle.
    let text = if text.contains('\u{feff}') { Cow::Owned(text.replace('\u{feff}', "")) } else { text };
    Ok(with_line_feeds(text))
}

/// Converts all line ends to LF. Carriage returns before an LF are part of that line end. Any other
/// carriage return ends a line by itself, as in the CSV files of Excel for the Mac.
fn with_line_feeds(text: Cow<'_, str>) -> Cow<'_, str> {
    if !text.contains('\r') {
        return text;
    }
    let mut result = String::with_capacity(text.len());
    for line in text.split('\n') {
        result += &line.trim_end_matches('\r').replace('\r', "\n");
        result.push('\n');
    }
    // The last line had no LF.
    result.pop();
    Cow::Owned(result)
}

/// Returns an error if the file begins like another format.
pub(crate) fn other_format_error(bytes: &[u8]) -> Option<RowMistake> {
    let begins = |start: &[u8]| bytes.get(..start.len()).is_some_and(|b| b.eq_ignore_ascii_case(start));
    NOT_TEXT.iter().find(|(start, ..)| begins(start)).map(|(_, what, accepted)| invalid(what, accepted))
}

/// A function that decodes a UTF-16 code unit in one byte order.
pub(crate) type Utf16 = fn([u8; 2]) -> u16;

/// Returns the decoder for the byte order of a file that begins like UTF-16, with or without a
/// byte-order mark.
pub(crate) fn utf16_of(bytes: &[u8]) -> Option<Utf16> {
    match bytes {
        [0xFF, 0xFE, ..] | [1..=255, 0, ..] => Some(u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=255, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

fn utf16(bytes: &[u8], unit: Utf16) -> String {
    let (pairs, _) = bytes.as_chunks();
    char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).map(|c| c.unwrap_or('\u{fffd}')).collect()
}

pub(crate) fn windows_1252(byte: u8) -> char {
    match byte {
        0x80..=0x9F => WINDOWS_1252[usize::from(byte - 0x80)],
        _ => char::from(byte),
    }
}

/// Replaces typographic characters of a cell by ASCII: quotes, dashes and spaces of word
/// processors, and full-width characters. It also removes zero-width characters.
pub(crate) fn plain(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let ascii = |c: char| match c {
        '“' | '”' | '„' => '"',
        '‘' | '’' | '‚' => '\'',
        '‐'..='—' | '−' => '-',
        '！'..='～' => char::from_u32(u32::from(c) - 0xFEE0).unwrap_or(c),
        c if c.is_whitespace() => ' ',
        c => c,
    };
    Cow::Owned(text.chars().filter(is_visible).map(ascii).collect())
}

/// Whether `c` is visible, unlike the zero-width characters that people copy without noticing.
pub(super) fn is_visible(c: &char) -> bool {
    !matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}')
}
