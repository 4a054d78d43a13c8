//! The log of refused connections and requests. Strangers cause these lines, and could fill the
//! disk with them.

use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// In the long run, there is one line in this time.
const PAUSE: Duration = Duration::from_secs(1);
/// So many lines may come at once.
const BURST: u32 = 1000;

/// Connections that break the protocol. All threads of a process share a log, because they share a
/// disk.
pub(crate) static CONNECTIONS: RefusalLog = RefusalLog::new();
/// Wrong passwords, and whatever a login does not allow.
pub(crate) static LOGINS: RefusalLog = RefusalLog::new();

pub(crate) struct RefusalLog(Mutex<Lines>);

struct Lines {
    /// When all lines until now would have been written at one in each pause.
    due: Option<Instant>,
    /// Refusals without a line since the last one.
    omitted: u64,
}

impl RefusalLog {
    const fn new() -> RefusalLog {
        RefusalLog(Mutex::new(Lines { due: None, omitted: 0 }))
    }

    /// Logs a refusal, unless there were too many lately.
    pub(crate) fn log(&self, what: impl Display) {
        let line = self.0.lock().next(what, Instant::now());
        if let Some(line) = line {
            log::warn!("{line}");
        }
    }
}

impl Lines {
    fn next(&mut self, what: impl Display, now: Instant) -> Option<String> {
        let due = self.due.map_or(now, |due| due.max(now));
        if due >= now + PAUSE * BURST {
            self.omitted += 1;
            return None;
        }
        self.due = Some(due + PAUSE);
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
        let mut log = Lines { due: None, omitted: 0 };
        let start = Instant::now();
        let mut lines = |second, count| {
            let now = start + PAUSE * second;
            (0..count).filter_map(|_| log.next("refused", now)).collect::<Vec<_>>()
        };
        assert_eq!(lines(0, 5000), vec!["refused"; 1000]);
        let after = "refused (4000 refusals before this one were not logged)";
        assert_eq!(lines(1, 3), [after], "one for each second");
        assert_eq!(lines(2, 1), ["refused (2 refusals before this one were not logged)"]);
        assert_eq!(lines(5000, 5000).len(), 1000);
    }
}
