//! The entries that a leader has sent to one server, and that the server has not confirmed (Q7).

use std::collections::VecDeque;

use crate::base::config::limits::{VALUE_BYTES, VOTE_BYTES, WINDOW_SLOTS};
use crate::base::types::{Ballot, Slot, Time, Value};
use crate::support::window::Window;

/// A server that restarts may report all these entries as votes. Its promise must still fit into a
/// frame, which has room for one window of slots beside the undecided ones.
const MAX_BYTES: u64 = WINDOW_SLOTS * VALUE_BYTES as u64 * 3 / 4;

/// The bytes that a follower may have under way, whatever its link has carried so far.
const SMALL_BYTES: u64 = 4 * VALUE_BYTES as u64;

#[derive(Clone, Copy, Debug)]
struct SentEntries {
    last: Slot,
    bytes: u64,
    at: Time,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct InFlight {
    messages: VecDeque<SentEntries>,
    bytes: u64,
    window: Window,
}

impl InFlight {
    pub(super) fn has_room(&self) -> bool {
        self.bytes < MAX_BYTES && self.window.has_room(self.bytes)
    }

    pub(super) fn is_small(&self) -> bool {
        self.bytes < SMALL_BYTES
    }

    /// Records a message with `entries`, which end with the slot `last`.
    pub(super) fn record_sent(&mut self, now: Time, last: Slot, entries: &[(Ballot, Value)]) {
        let bytes = entries.iter().map(|(_, value)| (value.len() + VOTE_BYTES) as u64).sum();
        self.bytes += bytes;
        self.messages.push_back(SentEntries { last, bytes, at: now });
    }

    /// Records that the server has all slots up to `position`.
    pub(super) fn confirm(&mut self, now: Time, position: Slot) {
        let under_way = self.bytes;
        while let Some(sent) = self.messages.pop_front_if(|sent| sent.last <= position) {
            self.window.record_delivery(sent.bytes, now.since(sent.at), under_way);
            self.bytes -= sent.bytes;
        }
    }
}
