//! Keeps the [memory for output](crate::net::memory) within its limit, and returns free memory to
//! the system (Q4).

use std::time::Duration;

use crate::base::types::Time;
use crate::net::Connection;
use crate::net::connections::{Conns, ReceivedItem, refusals};
use crate::net::memory::EXCESSIVE_BYTES;

/// A connection has stalled if its socket has taken none of its queued bytes for this long.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Free memory goes back to the system once the buffers have shrunk by this much.
const FREED_BYTES: usize = 16 * 1024 * 1024;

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

impl Conns {
    /// Closes connections while they hold too much together: first those that have stalled, and
    /// among equals those that hold most.
    pub(super) fn limit_output(&mut self, received: &mut Vec<ReceivedItem>) {
        let mut total = self.output.total();
        self.peak_bytes = self.peak_bytes.max(total + self.input.granted_bytes());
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
        if held + FREED_BYTES <= self.peak_bytes && held <= self.peak_bytes / 2 {
            self.peak_bytes = held;
            mimalloc::collect(true);
        }
    }
}
