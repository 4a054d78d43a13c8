//! Writes the pieces of an export, shows its progress, and reports where an incomplete export ends.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, select_biased};
use indicatif::{HumanCount, ProgressBar};

use super::ExportFormat;
use super::read::{ExportEvent, ExportItems, ExportPiece, ExportStop};
use crate::ledger::Stamp;
use crate::terminal::exit::{CommandError, Exit, ResultExt};
use crate::terminal::print;
use crate::terminal::print::progress::bar;
use crate::terminal::signals::interrupt_or_exit;

/// The delay before the progress bar appears. It is also the interval at which a closed pipe is
/// checked for while there is nothing to write.
const TICK: Duration = Duration::from_millis(500);
const BAR_STEPS: u64 = 1000;

/// Writes what the reading thread sends, until the export completes, fails or is interrupted. A
/// closed output pipe ends it with success.
pub(super) fn write(
    events: &Receiver<ExportEvent>,
    format: ExportFormat,
    header: &str,
) -> Result<Exit, CommandError> {
    let interrupt = interrupt_or_exit()?;
    let mut output = ExportWriter::open().or_failure("standard output cannot be written")?;
    loop {
        let event = select_biased! {
            recv(interrupt) -> _ => return Err(output.incomplete(Exit::Interrupted, "interrupted")),
            recv(events) -> event => event.or_failure("the thread that reads from the bank has failed")?,
            default(TICK) => match output.is_closed() {
                true => return Ok(Exit::Success),
                false => continue,
            },
        };
        let written = match event {
            ExportEvent::Begun => output.begin(header),
            ExportEvent::Piece(piece) => output.add(format, &piece),
            ExportEvent::Scanned(count, share) => {
                output.show_progress(Some(share), format!("{} entries read", HumanCount(count as u64)));
                continue;
            }
            ExportEvent::CaughtUp => {
                output.bar.finish_and_clear();
                continue;
            }
            ExportEvent::Note(note) => {
                output.bar.suspend(|| print::note(format_args!("note: {note}")));
                continue;
            }
            ExportEvent::End(Ok(())) => return Ok(Exit::Success),
            ExportEvent::End(Err(stop @ ExportStop::Restored { .. })) => {
                return Err(CommandError::failure(stop));
            }
            ExportEvent::End(Err(stop)) => return Err(output.incomplete(Exit::Failure, stop)),
        };
        match written {
            Ok(()) => {}
            Err(e) if e.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Success),
            Err(e) => {
                let cause = format!("standard output cannot be written: {e}");
                return Err(output.incomplete(Exit::Failure, cause));
            }
        }
    }
}

struct ExportWriter {
    /// Standard output, unbuffered so that it is known exactly what has been written.
    file: File,
    is_terminal: bool,
    opened: Instant,
    bar: ProgressBar,
    /// The number of entries or accounts in the pieces written so far, including those that have no
    /// row.
    count: usize,
    /// The stamp of the last entry that has been written.
    last: Option<Stamp>,
}

impl ExportWriter {
    fn open() -> io::Result<ExportWriter> {
        let file = print::buffered().get_ref().as_fd().try_clone_to_owned()?.into();
        let is_terminal = print::out_is_terminal();
        let opened = Instant::now();
        Ok(ExportWriter { file, is_terminal, opened, bar: ProgressBar::hidden(), count: 0, last: None })
    }

    /// The size of the output, if it is a regular file.
    fn size(&self) -> Option<u64> {
        self.file.metadata().ok().filter(|found| found.is_file()).map(|found| found.len())
    }

    /// Writes the header, unless the export is appended to a file that is not empty.
    fn begin(&mut self, header: &str) -> io::Result<()> {
        if self.size().is_some_and(|size| size > 0) { Ok(()) } else { self.put(header) }
    }

    fn add(&mut self, format: ExportFormat, piece: &ExportPiece) -> io::Result<()> {
        let text = match &piece.items {
            ExportItems::Entries(entries) => format.entries(entries),
            ExportItems::Accounts(accounts) => accounts.iter().map(|listed| format.account(listed)).collect(),
        };
        self.put(&text)?;

        self.count += piece.count;
        self.last = piece.last;
        let count = HumanCount(self.count as u64);
        let message = match self.last {
            Some(last) => format!("{count} entries, up to {}", last.to_rfc3339()),
            None => format!("{count} accounts"),
        };
        self.show_progress(piece.share, message);
        Ok(())
    }

    fn show_progress(&mut self, share: Option<f64>, message: String) {
        if self.bar.is_hidden() && !self.bar.is_finished() && self.opened.elapsed() > TICK {
            let template = if share.is_some() { "exporting {wide_bar} {msg}" } else { "exporting: {msg}" };
            self.bar = bar(!self.is_terminal, BAR_STEPS, template);
        }
        if !self.bar.is_finished() {
            self.bar.set_position((share.unwrap_or(1.0) * BAR_STEPS as f64) as u64);
            self.bar.set_message(message);
        }
    }

    /// Writes `text`. A regular file gets all of it or nothing, so the file never ends in the
    /// middle of a transaction.
    fn put(&mut self, text: &str) -> io::Result<()> {
        if self.is_terminal {
            // Escape ESC too, so that a colour code in a memo does not reach the terminal.
            return self.file.write_all(print::escape_hidden(text).replace('\x1b', r"\u001b").as_bytes());
        }
        let size = self.size();
        self.file.write_all(text.as_bytes()).map_err(|error| {
            let Some(size) = size.filter(|size| self.size() > Some(*size)) else { return error };
            match self.file.set_len(size).and_then(|()| self.file.seek(SeekFrom::Start(size))) {
                Ok(_) => error,
                Err(_) => io::Error::other(format!("{error}; truncate the file to its first {size} bytes")),
            }
        })
    }

    /// Whether the reading end of the output pipe has been closed.
    fn is_closed(&self) -> bool {
        // macOS reports nothing unless some event is requested.
        let mut polled = libc::pollfd { fd: self.file.as_raw_fd(), events: libc::POLLHUP, revents: 0 };
        // SAFETY: the call gets one valid structure, and does not wait.
        let ready = unsafe { libc::poll(&raw mut polled, 1, 0) };
        ready > 0 && polled.revents & (libc::POLLERR | libc::POLLHUP) != 0
    }

    /// Returns the error for an export that ends early. Its message says how to get the rest.
    fn incomplete(&self, exit: Exit, cause: impl Display) -> CommandError {
        let rest = match (self.last, self.count) {
            (Some(last), _) => {
                format!("the output is complete up to the stamp {last}; continue with --from '({last}'")
            }
            (None, 0) => "nothing was exported".into(),
            (None, _) => "the list of accounts is incomplete; export it again".into(),
        };
        CommandError::new(exit, format!("{cause}\n{rest}"))
    }
}

impl Drop for ExportWriter {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
