//! A queue for the standard error of a server. A separate thread writes it, so that a pipe that
//! nobody reads cannot block an event loop (Q4). Lines that do not fit into the queue are dropped
//! and counted.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use log::Level;
use parking_lot::{Condvar, Mutex};

const MAX_BYTES: usize = 1024 * 1024;
/// The time for which an exiting process waits for its last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static IS_RUNNING: AtomicBool = AtomicBool::new(false);
static QUEUE: Mutex<LineQueue> = Mutex::new(LineQueue { bytes: Vec::new(), dropped: 0, is_writing: false });
static CHANGED: Condvar = Condvar::new();

struct LineQueue {
    bytes: Vec<u8>,
    dropped: u64,
    is_writing: bool,
}

impl LineQueue {
    fn push(&mut self, line: &[u8]) {
        match self.bytes.len() < MAX_BYTES {
            true => self.bytes.extend_from_slice(line),
            false => self.dropped += 1,
        }
    }
}

/// Standard error, through the queue once that has [started](start). Each write is a whole line.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !IS_RUNNING.load(Ordering::Relaxed) {
            return io::stderr().write(line);
        }
        QUEUE.lock().push(line);
        CHANGED.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the writer thread. If that fails, lines are written directly.
pub(crate) fn start() {
    let thread = std::thread::Builder::new().name("log".into()).spawn(write_lines);
    IS_RUNNING.store(thread.is_ok(), Ordering::Relaxed);
}

/// Waits for a limited time until the queued lines are written.
pub fn flush() {
    CHANGED.wait_while_for(
        &mut QUEUE.lock(),
        |queue| queue.is_writing || !queue.bytes.is_empty(),
        FLUSH_TIMEOUT,
    );
}

fn write_lines() {
    loop {
        let mut queue = QUEUE.lock();
        queue.is_writing = false;
        CHANGED.notify_all();
        CHANGED.wait_while(&mut queue, |queue| queue.bytes.is_empty());
        let LineQueue { mut bytes, dropped, .. } =
            std::mem::replace(&mut *queue, LineQueue { bytes: Vec::new(), dropped: 0, is_writing: true });
        drop(queue);
        if dropped > 0 {
            let text =
                format!("{dropped} lines of the log were dropped, because standard error was not read");
            let _ = writeln!(bytes, "{}", super::json_record(Level::Warn, None, &text).unwrap_or(text));
        }
        // One write for each line keeps the lines of several processes apart.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let _ = io::stderr().write_all(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_only_counted() {
        let mut queue = LineQueue { bytes: Vec::new(), dropped: 0, is_writing: true };
        for _ in 0..10 {
            queue.push(&vec![b'x'; MAX_BYTES / 4]);
        }
        assert_eq!((queue.bytes.len(), queue.dropped), (MAX_BYTES, 6), "Q4");
    }
}
