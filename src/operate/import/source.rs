//! A private copy of the file in UTF-8.
//!
//! The copy can be read several times even if the file is a pipe, and nobody can change it between
//! the check and the import. It is an anonymous file, so it disappears with the process.
//!
//! Any bytes are valid Windows-1252. The import therefore refuses such a file if it has another
//! script, or lines in UTF-8: misread names would be other accounts, and misread rows would get
//! other keys.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;

use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::mistake::ImportMistake;
use crate::set_file::text::{Decoding, other_format_error, transcode};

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

        let mut raw = tempfile::tempfile()?;
        io::copy(&mut start.chain(input), &mut raw)?;
        let mut copy = tempfile::tempfile()?;
        let Decoding { encoding, is_damaged } = transcode(from_start(&raw)?, &mut copy)?;

        if is_damaged && [UTF_16LE, UTF_16BE].contains(&encoding) {
            return Err(ImportMistake::File(format!("is damaged or incomplete UTF-16; {SAVE_AS_UTF8}")));
        }
        let is_unicode = !is_damaged && encoding != WINDOWS_1252;
        let first_non_utf8_line = if is_unicode { None } else { first_legacy_line(from_start(&raw)?)? };
        Ok(InputFile { copy, first_non_utf8_line })
    }

    /// Starts a pass over the text. All passes share one file position, so a pass must end before
    /// the next one starts.
    pub(super) fn bytes(&self) -> io::Result<BufReader<&File>> {
        from_start(&self.copy)
    }
}

pub(super) fn from_start(mut file: &File) -> io::Result<BufReader<&File>> {
    file.rewind()?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, file))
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
                || WINDOWS_1252.decode_without_bom_handling(&non_ascii).0.contains(char::is_control)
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
