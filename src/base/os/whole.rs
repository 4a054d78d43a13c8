//! Reads a file whole, up to a limit for its kind. Without one, a wrong path could take all the
//! memory of the machine, because parsing needs several times the size of a text.

use std::fs::File;
use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The size of the largest file of one kind.
#[derive(Clone, Copy)]
pub(crate) struct SizeLimit {
    bytes: u64,
    kind: &'static str,
    remedy: &'static str,
}

const CHECK_PATH: &str = "check that this is the right file";

/// The table of the most moved accounts takes 0.6 MiB, and a thousand clusters about as much.
pub(crate) const CONFIGURATION: SizeLimit =
    SizeLimit { bytes: 16 * MIB, kind: "a configuration", remedy: CHECK_PATH };
pub(crate) const USERS: SizeLimit =
    SizeLimit { bytes: 16 * MIB, kind: "a file of users", remedy: CHECK_PATH };
/// A bundle of all public authorities takes a quarter of this.
pub(crate) const CERTIFICATE: SizeLimit =
    SizeLimit { bytes: MIB, kind: "a certificate or a key", remedy: CHECK_PATH };
pub(crate) const SET_FILE: SizeLimit =
    SizeLimit { bytes: GIB, kind: "a set file", remedy: "split it into several smaller files" };
pub(crate) const MOVES: SizeLimit =
    SizeLimit { bytes: 16 * MIB, kind: "a file of moves", remedy: CHECK_PATH };
pub(crate) const AUDIT_REPORTS: SizeLimit =
    SizeLimit { bytes: 256 * MIB, kind: "reports of audits", remedy: "keep only the lines with hashes" };
pub(crate) const MANIFEST: SizeLimit =
    SizeLimit { bytes: 16 * MIB, kind: "the manifest of a backup", remedy: CHECK_PATH };
pub(crate) const SOAK_PROGRESS: SizeLimit =
    SizeLimit { bytes: 16 * MIB, kind: "a progress file", remedy: CHECK_PATH };
const ANSWER: SizeLimit = SizeLimit { bytes: MIB, kind: "a line of input", remedy: "check what is piped in" };

impl SizeLimit {
    /// Fails with [`ErrorKind::FileTooLarge`] if `length` is beyond the limit. The caller adds the
    /// path.
    pub(crate) fn check(self, length: u64) -> io::Result<()> {
        let SizeLimit { bytes, kind, remedy } = self;
        if length <= bytes {
            return Ok(());
        }

        let size = if bytes >= GIB { format!("{} GiB", bytes / GIB) } else { format!("{} MiB", bytes / MIB) };
        let message = format!("it has more than {size}, the limit for {kind}; {remedy}");
        Err(io::Error::new(ErrorKind::FileTooLarge, message))
    }
}

/// Reads a file, a pipe or a device to its end.
pub(crate) fn read(path: &Path, limit: SizeLimit) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    limit.check(file.metadata()?.len())?;

    // Pipes and devices report no length, so the read itself is limited too.
    let mut bytes = Vec::new();
    file.take(limit.bytes + 1).read_to_end(&mut bytes)?;
    limit.check(bytes.len() as u64)?;
    Ok(bytes)
}

/// Like [`read`], for text in UTF-8.
pub(crate) fn read_text(path: &Path, limit: SizeLimit) -> io::Result<String> {
    text_of(read(path, limit)?)
}

/// Reads an answer or a password: one line of standard input, with its line break.
pub(crate) fn read_answer() -> io::Result<String> {
    let mut line = Vec::new();
    io::stdin().lock().take(ANSWER.bytes + 1).read_until(b'\n', &mut line)?;
    ANSWER.check(line.len() as u64)?;
    text_of(line)
}

fn text_of(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "it is not text in UTF-8; save it as such"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_up_to_its_limit_and_refused_beyond() -> io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        file.as_file().set_len(MIB)?;
        assert_eq!(read(file.path(), CERTIFICATE)?.len() as u64, MIB);

        file.as_file().set_len(MIB + 1)?;
        for path in [file.path(), Path::new("/dev/zero")] {
            assert_eq!(read(path, CERTIFICATE).map_err(|e| e.kind()), Err(ErrorKind::FileTooLarge));
        }
        Ok(())
    }
}
