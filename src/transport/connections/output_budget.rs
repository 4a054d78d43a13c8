//! Keeps the [memory for output](crate::net::memory) within its limit, and returns free memory to
//! the system (Q4).

use std::time::Duration;

use mimalloc::sys::mi_option_arena_purge_min_size;

use crate::base::types::Time;
use crate::net::memory::EXCESSIVE_BYTES;
use crate::net::{Connection, refusals};
use crate::transport::connections::{Conn, ConnectionRole, Conns, ReceivedItem};

/// A connection has stalled if its socket has taken none of its queued bytes for this long.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Free memory goes back to the system once the buffers have shrunk by this much.
const FREED_BYTES: usize = 16 * 1024 * 1024;
/// The requests of a crowd outlive its buffers, so free memory keeps going back for this long.
const RELEASE_TIME: Duration = Duration::from_secs(60);

/// The time since which a socket has taken none of its queued bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Blocked(Option<Time>);

impl Blocked {
    /// Writes the queued bytes like [`Connection::flush`], and records the progress.
    pub(super) fn flush(&mut self, now: Time, connection: &mut Connection) -> std::io::Result<bool> {
        let before = connection.bytes_out();
        let is_empty = connection.flush()?;
        let since = self.0.filter(|_| connection.bytes_out() == before).unwrap_or(now);
        self.0 = (!is_empty).then_some(since);
        Ok(is_empty)
    }

    pub(super) fn is_longer_than(self, now: Time, time: Duration) -> bool {
        self.0.is_some_and(|since| now.since(since) >= time)
    }
}

impl Conn {
    /// Returns a warning, once, if a pipeline has stalled on its unread replies. A library that
    /// sends all requests before it reads a reply shows its user only a timeout.
    pub(super) fn stall_warning(&mut self, now: Time) -> Option<String> {
        let is_unread = self.connection.is_full() || self.is_throttled || self.resumes_below.is_some();
        let has_stalled = is_unread && self.blocked.is_longer_than(now, STALLED_AFTER);
        if self.role != ConnectionRole::Resp || !has_stalled || self.is_stall_logged {
            return None;
        }
        self.is_stall_logged = true;
        Some(format!(
            "{} does not read its replies, so the server has stopped reading its requests, and its pipeline may be \
             partly executed; send shorter pipelines, or read replies while sending",
            self.name()
        ))
    }
}

/// Decides when free memory goes back to the system.
#[derive(Default)]
pub(super) struct ReleaseSchedule {
    /// The most bytes that the buffers have held since they last shrank.
    peak_bytes: usize,
    until: Time,
}

impl ReleaseSchedule {
    fn record(&mut self, held_bytes: usize) {
        self.peak_bytes = self.peak_bytes.max(held_bytes);
    }

    fn is_due(&mut self, now: Time, held_bytes: usize) -> bool {
        if held_bytes + FREED_BYTES <= self.peak_bytes && held_bytes <= self.peak_bytes / 2 {
            self.peak_bytes = held_bytes;
            self.until = now + RELEASE_TIME;
        }
        now < self.until
    }
}

impl Conns {
    /// Closes connections while they hold too much together: first those that have stalled, and
    /// among equals those that hold most.
    pub(super) fn limit_output(&mut self, received: &mut Vec<ReceivedItem>) {
        let mut total = self.output.total();
        self.releases.record(total + self.input.granted_bytes());
        if total <= EXCESSIVE_BYTES {
            return;
        }
        let open = self.conns.iter().filter(|(token, _)| !self.limit.is_server(**token));
        let open = open.map(|(token, conn)| (*token, conn.blocked, &conn.connection));
        let closing = self.draining.iter().map(|(token, conn)| (*token, conn.blocked, &conn.connection));
        let rank = |(token, blocked, connection): (usize, Blocked, &Connection)| {
            (blocked.is_longer_than(self.now, STALLED_AFTER), connection.charge().of_connection(), token)
        };
        let mut holders: Vec<_> = open.chain(closing).map(rank).collect();
        holders.sort_unstable();
        while total > EXCESSIVE_BYTES
            && let Some((_, bytes, token)) = holders.pop()
        {
            let why = "it does not read its replies, and the memory for replies is used up";
            refusals::CONNECTIONS
                .log(format_args!("closing the connection with {}: {why}", self.name(token)));
            self.close(token, why, received);
            total -= bytes;
        }
    }

    /// Makes the allocator return its free memory after a crowd has left. Otherwise it would wait
    /// for further allocations, of which an idle server makes few.
    pub(super) fn release_memory(&mut self) {
        let held = self.output.total() + self.input.granted_bytes();
        if self.releases.is_due(self.now, held) {
            // The allocator normally returns only whole huge pages, and after a crowd most of them
            // still hold something. The size is in KiB, and 0 restores the default.
            mimalloc::option_set(mi_option_arena_purge_min_size, 64);
            mimalloc::collect(true);
            mimalloc::option_set(mi_option_arena_purge_min_size, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_goes_back_for_a_while_after_a_crowd_has_left() {
        let mut schedule = ReleaseSchedule::default();
        let start = Time::default();
        schedule.record(FREED_BYTES);
        assert!(!schedule.is_due(start, FREED_BYTES));
        let times = [start, start + RELEASE_TIME / 2, start + RELEASE_TIME];
        assert_eq!(times.map(|now| schedule.is_due(now, 0)), [true, true, false]);
    }
}
