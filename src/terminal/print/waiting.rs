//! Tells the user what a command waits for, so that a slow machine does not look like a hang.

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam::channel::{RecvTimeoutError, bounded};
use parking_lot::Mutex;

/// Shorter waits need no explanation.
pub(crate) const NOTICEABLE: Duration = Duration::from_secs(2);
/// The least time between two lines. On a slow machine, every step waits for the same cause.
const QUIET_TIME: Duration = Duration::from_secs(30);

/// Prints that the command waits for `what`, unless it has explained a wait recently.
pub(crate) fn announce(what: impl Display) {
    static LAST_LINE: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last_line = LAST_LINE.lock();
    if last_line.is_none_or(|at| at.elapsed() >= QUIET_TIME) {
        *last_line = Some(Instant::now());
        super::note(format_args!("note: waiting for {what}"));
    }
}

/// Runs `work`, and [announces](announce) `what` if that takes long.
pub(crate) fn during<T>(what: &'static str, work: impl FnOnce() -> T) -> T {
    let (_running, ended) = bounded::<()>(0);
    // Without the thread, only the line is missing.
    let _ = thread::Builder::new().spawn(move || {
        if ended.recv_timeout(NOTICEABLE) == Err(RecvTimeoutError::Timeout) {
            announce(what);
        }
    });
    work()
}
