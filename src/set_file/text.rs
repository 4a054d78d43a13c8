//! Reads a set file and decodes its bytes, whichever program saved them. `bank import` decodes with
//! the same [`transcode`].
//!
//! The code page of a file that is not Unicode is never guessed. The manual names Windows-1252, and
//! the stored fingerprints of imported rows depend on it. `chardetng` takes some Western statements
//! for Windows-1250, and their rows would then be booked again.

use std::borrow::Cow;
use std::io::{self, BufRead, Cursor, Seek, Write};
use std::path::Path;

use encoding_rs::{CoderResult, Encoding, UTF_8, WINDOWS_1252};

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

/// How the bytes of a file were decoded.
pub(crate) struct Decoding {
    pub encoding: &'static Encoding,
    /// Whether some bytes are invalid in that encoding, and have become U+FFFD.
    pub is_damaged: bool,
}

/// Reads the bytes of a set file.
///
/// # Errors
///
/// The file cannot be read, or is too large. Pipes and devices without an end are too large, too.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    whole::read(path, whole::SET_FILE)
}

/// Decodes a set file. A wrong encoding changes no account or amount: those are ASCII, and a
/// misread character among them is an error. The lines of the result end in LF.
///
/// # Errors
///
/// The file is not text. The message says what it is.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, RowMistake> {
    if let Some(mistake) = other_format_error(bytes) {
        return Err(mistake);
    }

    let mut text = Vec::with_capacity(bytes.len());
    transcode(Cursor::new(bytes), &mut text).expect("memory does not fail");

    // Concatenated files have a byte-order mark in the middle.
    Ok(with_line_feeds(String::from_utf8_lossy(&text).replace('\u{feff}', "")))
}

/// Writes a file to `output` as UTF-8. A byte-order mark names its encoding, and is dropped. A file
/// without one is UTF-8 if it is valid as such, and otherwise Windows-1252.
pub(crate) fn transcode(mut input: impl BufRead + Seek, output: &mut dyn Write) -> io::Result<Decoding> {
    let is_utf8 = !transcode_from(UTF_8, &mut input, &mut io::sink())?.is_damaged;
    input.rewind()?;
    transcode_from(if is_utf8 { UTF_8 } else { WINDOWS_1252 }, &mut input, output)
}

/// The decoder uses `encoding` only if the input has no byte-order mark.
fn transcode_from(
    encoding: &'static Encoding,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
) -> io::Result<Decoding> {
    let mut decoder = encoding.new_decoder();
    let mut text = vec![0; 1 << 16];
    let mut is_damaged = false;
    loop {
        let bytes = input.fill_buf()?;
        let is_last = bytes.is_empty();
        let (result, read, written, has_errors) = decoder.decode_to_utf8(bytes, &mut text, is_last);
        input.consume(read);
        output.write_all(&text[..written])?;

        is_damaged |= has_errors;
        if is_last && result == CoderResult::InputEmpty {
            return Ok(Decoding { encoding: decoder.encoding(), is_damaged });
        }
    }
}

/// Converts all line ends to LF. Carriage returns before an LF are part of that line end. Any other
/// carriage return ends a line by itself, as in the CSV files of Excel for the Mac.
fn with_line_feeds(text: String) -> String {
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
    result
}

/// Returns an error if the file begins like another format, or like an encoding that is not read.
pub(crate) fn other_format_error(bytes: &[u8]) -> Option<RowMistake> {
    let begins = |start: &[u8]| bytes.get(..start.len()).is_some_and(|b| b.eq_ignore_ascii_case(start));
    if let Some((_, what, accepted)) = NOT_TEXT.iter().find(|(start, ..)| begins(start)) {
        return Some(invalid(what, accepted));
    }

    let (start, ..) = UTF_8.decode(&bytes[..bytes.len().min(4)]);
    start.contains('\0').then(|| {
        invalid(
            "UTF-32, UTF-16 without a byte-order mark, or no text at all",
            "UTF-8, so save the file as CSV UTF-8",
        )
    })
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
