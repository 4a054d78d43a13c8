//! The rate-limited log of refused connections and requests. Unauthenticated clients cause these
//! lines, and could otherwise fill the disk with them.

use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The sustained rate is one line per interval.
const LINE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of lines that may be logged in a burst.
const BURST: u32 = 1000;

/// The log of connections that break the protocol. All threads of a process share it, because they
/// share a disk.
pub(crate) static CONNECTIONS: RefusalLog = RefusalLog::new();
/// The log of wrong passwords, and of operations that a login does not allow.
pub(crate) static LOGINS: RefusalLog = RefusalLog::new();

pub(crate) struct RefusalLog(Mutex<LineRateLimiter>);

struct LineRateLimiter {
    /// The time at which all lines so far would have been written, at one line per
    /// [`LINE_INTERVAL`].
    due: Option<Instant>,
    /// The number of refusals that were not logged since the last line.
    omitted: u64,
}

impl RefusalLog {
    const fn new() -> RefusalLog {
        RefusalLog(Mutex::new(LineRateLimiter { due: None, omitted: 0 }))
    }

    /// Logs a refusal, unless there were too many lately.
    pub(crate) fn log(&self, what: impl Display) {
        let line = self.0.lock().next(what, Instant::now());
        if let Some(line) = line {
            log::warn!("{line}");
        }
    }
}

impl LineRateLimiter {
    fn next(&mut self, what: impl Display, now: Instant) -> Option<String> {
        let due = self.due.map_or(now, |due| due.max(now));
        if due >= now + LINE_INTERVAL * BURST {
            self.omitted += 1;
            return None;
        }
        self.due = Some(due + LINE_INTERVAL);
        Some(match std::mem::take(&mut self.omitted) {
            0 => what.to_string(),
            omitted => format!("{what} ({omitted} refusals before this one were not logged)"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_refusals_take_few_lines() {
        let mut log = LineRateLimiter { due: None, omitted: 0 };
        let start = Instant::now();
        let mut lines = |second, count| {
            let now = start + LINE_INTERVAL * second;
            (0..count).filter_map(|_| log.next("refused", now)).collect::<Vec<_>>()
        };
        assert_eq!(lines(0, 5000), vec!["refused"; 1000]);
        let after = "refused (4000 refusals before this one were not logged)";
        assert_eq!(lines(1, 3), [after], "one for each second");
        assert_eq!(lines(2, 1), ["refused (2 refusals before this one were not logged)"]);
        assert_eq!(lines(5000, 5000).len(), 1000);
    }
}
