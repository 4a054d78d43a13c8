//! Streams the journal as server-sent events. A stream is a series of reads, each of which begins
//! after the last entry that was sent. A client that reconnects continues in the same way.

use std::time::Duration;

use crate::base::types::text::json_line;
use crate::ledger::read::Read;
use crate::ledger::{Entry, Query, Selection, Stamp};
use crate::protocols::api::list::MAX_LIMIT;

/// The interval at which an idle stream gets a comment line, so that proxies keep it open.
const HEARTBEAT: Duration = Duration::from_secs(15);

pub(super) struct EventStream {
    /// The lowest stamp that the next event may have.
    from: Stamp,
    has_begun: bool,
}

impl EventStream {
    pub(super) fn new(from: Stamp) -> EventStream {
        EventStream { from, has_begun: false }
    }

    /// Whether the head of the response has been produced.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Returns the read for the next events. The first read does not wait for new entries, so that
    /// the client sees at once whether its request is accepted.
    pub(super) fn next_read(&self) -> Read {
        let selection = Selection::ALL.from(self.from).count(MAX_LIMIT);
        Read::unlimited(Query::Stream { selection, wait_ms: 0 }, self.has_begun.then_some(HEARTBEAT))
    }

    /// Advances the stream past `entries`, and returns them as events. Without entries, returns a
    /// heartbeat comment.
    pub(super) fn advance(&mut self, entries: &[Entry]) -> String {
        self.has_begun = true;
        let Some(last) = entries.last() else { return ":\n\n".into() };
        self.from = last.stamp.next();
        let event = |entry: &Entry| format!("id: {}\ndata: {}\n\n", entry.stamp, json_line(&entry.to_json()));
        entries.iter().map(event).collect()
    }
}
