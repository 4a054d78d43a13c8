//! A cache of the cold events that a leader's search for idempotency keys has requested.
//!
//! The search never waits for an event, because all later requests would wait with it. Its result
//! is *uncertain* instead (J3), and it finds the event here when the coordinator retries the
//! request.

use std::collections::{BTreeMap, VecDeque};

use crossbeam::channel::{Receiver, Sender, unbounded};

use super::worker::ColdJob;
use crate::bank::named::JournalEvent;
use crate::journal::files::FileSpan;

/// The oldest events are evicted when the cache exceeds this size.
const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The position of an event, and its bytes unless they could not be read.
pub(in crate::journal) type LoadedEvent = (u64, Option<Vec<u8>>);

pub(in crate::journal) struct EventCache {
    reads: Sender<ColdJob>,
    reply: Sender<LoadedEvent>,
    arrivals: Receiver<LoadedEvent>,
    /// The events by position. `None` while the event is being read.
    events: BTreeMap<u64, Option<Vec<u8>>>,
    /// The positions of the events that have arrived, oldest first.
    arrival_order: VecDeque<u64>,
    /// The total size of the cached events.
    bytes: usize,
}

impl EventCache {
    pub(super) fn new(reads: Sender<ColdJob>) -> EventCache {
        let (reply, arrivals) = unbounded();
        EventCache {
            reads,
            reply,
            arrivals,
            events: BTreeMap::new(),
            arrival_order: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Adds the events that the worker has read, and evicts the oldest ones.
    pub(in crate::journal) fn receive(&mut self) {
        for (position, event) in self.arrivals.try_iter() {
            let Some(event) = event else {
                self.events.remove(&position);
                continue;
            };
            self.bytes += event.len();
            self.arrival_order.push_back(position);
            self.events.insert(position, Some(event));
        }
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.arrival_order.pop_front()
        {
            self.bytes -= self.events.remove(&oldest).flatten().map_or(0, |event| event.len());
        }
    }

    /// Returns the event at `position` in the cold `file`, if it has arrived. Otherwise requests it
    /// from the worker.
    pub(in crate::journal) fn get(&mut self, file: FileSpan, position: u64) -> Option<JournalEvent<'_>> {
        if !self.events.contains_key(&position) {
            self.reads.try_send(ColdJob::Event { file, position, reply: self.reply.clone() }).ok()?;
        }
        JournalEvent::decode(self.events.entry(position).or_default().as_deref()?)
    }
}
