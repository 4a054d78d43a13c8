//! A private copy of the file in UTF-8.
//!
//! The copy can be read several times even if the file is a pipe, and nobody can change it between
//! the check and the import. It has no name, so it disappears with the process.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use super::mistake::Mistake;
use crate::runner::set_file::text::{Utf16, not_text, utf16_of, windows_1252};

/// The bytes that tell the format of a file.
const START_BYTES: u64 = 16;
/// Western words have at most so many letters outside of ASCII in a row, and other scripts more.
const MAX_WESTERN_RUN: usize = 3;
/// A longer run of bytes outside of ASCII fits into no row.
const MAX_RUN: usize = 1 << 20;
pub(super) const BUFFER_BYTES: usize = 1 << 16;
pub(super) const SAVE_AS_UTF8: &str = "save the file as CSV UTF-8";

pub(super) struct Source {
    copy: File,
    /// The first line that is not UTF-8, if the file was taken for Windows-1252.
    pub guessed_at: Option<usize>,
}

impl Source {
    pub(super) fn open(path: &Path) -> Result<Source, Mistake> {
        if path.is_dir() {
            return Err(Mistake::File("is a directory; name a CSV file, and the bank with --config".into()));
        }
        Source::copy(File::open(path).map_err(|e| Mistake::File(format!("cannot be opened: {e}")))?)
    }

    pub(super) fn copy(mut input: impl Read) -> Result<Source, Mistake> {
        let mut start = Vec::new();
        input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
        if let Some(mistake) = not_text(&start) {
            return Err(Mistake::File(mistake.to_string()));
        }
        if start.windows(2).take(3).any(|pair| pair == [0, 0]) {
            return Err(Mistake::File(format!("is UTF-32, or no text at all; {SAVE_AS_UTF8}")));
        }
        let mut raw = Source { copy: tempfile::tempfile()?, guessed_at: None };
        io::copy(&mut start.chain(input), &mut raw.copy)?;
        if let Some(unit) = utf16_of(&start) {
            return Ok(Source { copy: from_utf16(raw.bytes()?, unit)?, guessed_at: None });
        }
        if is_ascii(raw.bytes()?)? {
            return Ok(raw);
        }
        let Some(line) = first_legacy_line(raw.bytes()?)? else { return Ok(raw) };
        let text = raw.bytes()?.bytes().map(|byte| Ok(windows_1252(byte?)));
        Ok(Source { copy: written(text)?, guessed_at: Some(line) })
    }

    /// Starts a pass over the text. Passes share their position, so one must end before the next.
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

fn written(text: impl Iterator<Item = Result<char, Mistake>>) -> Result<File, Mistake> {
    let mut copy = BufWriter::new(tempfile::tempfile()?);
    for c in text {
        copy.write_all(c?.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    Ok(copy.into_inner().map_err(io::IntoInnerError::into_error)?)
}

fn from_utf16(mut input: impl BufRead, unit: Utf16) -> Result<File, Mistake> {
    let mut failure = Ok(());
    let units = std::iter::from_fn(|| {
        let mut pair = [0; 2];
        let read = input.fill_buf().map(<[u8]>::is_empty).and_then(|is_end| match is_end {
            true => Ok(None),
            false => input.read_exact(&mut pair).map(|()| Some(unit(pair))),
        });
        read.map_err(|e| failure = Err(e)).ok().flatten()
    });
    let broken = || Mistake::File(format!("is damaged or incomplete UTF-16; {SAVE_AS_UTF8}"));
    let copy = written(char::decode_utf16(units).map(|c| c.map_err(|_| broken())))?;
    match failure {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Err(broken()),
        failure => Ok(failure.map(|()| copy)?),
    }
}

/// Returns the first line that is not UTF-8, provided that the whole file looks like Windows-1252.
fn first_legacy_line(input: impl BufRead) -> Result<Option<usize>, Mistake> {
    let mut line = 1;
    let mut previous = 0;
    let mut run = Vec::new();
    let mut legacy = None;
    let mut has_utf8 = false;
    for byte in input.bytes().chain([Ok(b'\n')]) {
        let byte = byte?;
        if !byte.is_ascii() && run.len() < MAX_RUN {
            run.push(byte);
        } else if !run.is_empty() {
            if str::from_utf8(&run).is_ok() {
                has_utf8 = true;
            } else if run.len() > MAX_WESTERN_RUN || run.iter().any(|byte| windows_1252(*byte).is_control()) {
                let what = "the text is neither UTF-8 nor Western European";
                return Err(Mistake::at(line, format!("{what}; {SAVE_AS_UTF8}")));
            } else {
                legacy.get_or_insert(line);
            }
            run.clear();
        }
        line += usize::from(byte == b'\r' || byte == b'\n' && previous != b'\r');
        previous = byte;
    }
    match legacy {
        Some(line) if has_utf8 => Err(Mistake::at(
            line,
            format!("the text is not UTF-8, but other lines are; type it again, and {SAVE_AS_UTF8}"),
        )),
        _ => Ok(legacy),
    }
}
