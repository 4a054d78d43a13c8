//! A private copy of the file in UTF-8.
//!
//! The copy can be read several times even if the file is a pipe, and nobody can change it between
//! the check and the import. It is an anonymous file, so it disappears with the process.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use super::mistake::ImportMistake;
use crate::set_file::text::{Utf16, other_format_error, utf16_of, windows_1252};

/// The number of leading bytes from which the format of a file is detected.
const START_BYTES: u64 = 16;
/// The maximum number of consecutive non-ASCII letters in a Western European word. Other scripts
/// have more.
const MAX_WESTERN_NON_ASCII: usize = 3;
/// The maximum number of consecutive non-ASCII bytes that are examined. More would not fit into a
/// row.
const MAX_NON_ASCII: usize = 1 << 20;
pub(super) const BUFFER_BYTES: usize = 1 << 16;
pub(super) const SAVE_AS_UTF8: &str = "save the file as CSV UTF-8";

pub(super) struct InputFile {
    copy: File,
    /// The first line that is not UTF-8, if the file was therefore decoded as Windows-1252.
    pub first_non_utf8_line: Option<usize>,
}

impl InputFile {
    pub(super) fn open(path: &Path) -> Result<InputFile, ImportMistake> {
        if path.is_dir() {
            return Err(ImportMistake::File(
                "is a directory; name a CSV file, and the bank with --config".into(),
            ));
        }
        InputFile::copy(File::open(path).map_err(|e| ImportMistake::File(format!("cannot be opened: {e}")))?)
    }

    pub(super) fn copy(mut input: impl Read) -> Result<InputFile, ImportMistake> {
        let mut start = Vec::new();
        input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
        if let Some(mistake) = other_format_error(&start) {
            return Err(ImportMistake::File(mistake.to_string()));
        }
        if start.windows(2).take(3).any(|pair| pair == [0, 0]) {
            return Err(ImportMistake::File(format!("is UTF-32, or no text at all; {SAVE_AS_UTF8}")));
        }
        let mut raw = InputFile { copy: tempfile::tempfile()?, first_non_utf8_line: None };
        io::copy(&mut start.chain(input), &mut raw.copy)?;
        if let Some(unit) = utf16_of(&start) {
            return Ok(InputFile { copy: from_utf16(raw.bytes()?, unit)?, first_non_utf8_line: None });
        }
        if is_ascii(raw.bytes()?)? {
            return Ok(raw);
        }
        let Some(line) = first_legacy_line(raw.bytes()?)? else { return Ok(raw) };
        let text = raw.bytes()?.bytes().map(|byte| Ok(windows_1252(byte?)));
        Ok(InputFile { copy: write_utf8(text)?, first_non_utf8_line: Some(line) })
    }

    /// Starts a pass over the text. All passes share one file position, so a pass must end before
    /// the next one starts.
    pub(super) fn bytes(&self) -> io::Result<BufReader<&File>> {
        (&self.copy).rewind()?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, &self.copy))
    }
}

fn is_ascii(mut input: impl BufRead) -> io::Result<bool> {
    loop {
        let buffer = input.fill_buf()?;
        if buffer.is_empty() || !buffer.is_ascii() {
            return Ok(buffer.is_empty());
        }
        let length = buffer.len();
        input.consume(length);
    }
}

/// Writes `text` as UTF-8 to a new temporary file.
fn write_utf8(text: impl Iterator<Item = Result<char, ImportMistake>>) -> Result<File, ImportMistake> {
    let mut copy = BufWriter::new(tempfile::tempfile()?);
    for c in text {
        copy.write_all(c?.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    Ok(copy.into_inner().map_err(io::IntoInnerError::into_error)?)
}

fn from_utf16(mut input: impl BufRead, unit: Utf16) -> Result<File, ImportMistake> {
    let mut failure = Ok(());
    let units = std::iter::from_fn(|| {
        let mut pair = [0; 2];
        failure = match input.fill_buf() {
            Ok([]) => return None,
            Ok(_) => input.read_exact(&mut pair),
            Err(e) => Err(e),
        };
        failure.is_ok().then(|| unit(pair))
    });
    let broken = || ImportMistake::File(format!("is damaged or incomplete UTF-16; {SAVE_AS_UTF8}"));
    let copy = write_utf8(char::decode_utf16(units).map(|c| c.map_err(|_| broken())))?;
    match failure {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Err(broken()),
        Err(e) => Err(e.into()),
        Ok(()) => Ok(copy),
    }
}

/// Returns the first line that is not UTF-8, if there is one. Fails if the file is not UTF-8 and
/// does not consistently look like Windows-1252 either.
fn first_legacy_line(input: impl BufRead) -> Result<Option<usize>, ImportMistake> {
    let mut line = 1;
    let mut previous = 0;
    let mut non_ascii = Vec::new();
    let mut legacy = None;
    let mut has_utf8 = false;
    for byte in input.bytes().chain([Ok(b'\n')]) {
        let byte = byte?;
        if !byte.is_ascii() && non_ascii.len() < MAX_NON_ASCII {
            non_ascii.push(byte);
        } else if !non_ascii.is_empty() {
            if str::from_utf8(&non_ascii).is_ok() {
                has_utf8 = true;
            } else if non_ascii.len() > MAX_WESTERN_NON_ASCII
                || non_ascii.iter().any(|byte| windows_1252(*byte).is_control())
            {
                let what = "the text is neither UTF-8 nor Western European";
                return Err(ImportMistake::at(line, format!("{what}; {SAVE_AS_UTF8}")));
            } else {
                legacy.get_or_insert(line);
            }
            non_ascii.clear();
        }
        line += usize::from(byte == b'\r' || byte == b'\n' && previous != b'\r');
        previous = byte;
    }
    match legacy {
        Some(line) if has_utf8 => Err(ImportMistake::at(
            line,
            format!("the text is not UTF-8, but other lines are; type it again, and {SAVE_AS_UTF8}"),
        )),
        _ => Ok(legacy),
    }
}
