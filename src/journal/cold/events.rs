//! The cold events that a leader's search for keys has asked for.
//!
//! The search never waits for one, because all later requests would wait with it. It is *uncertain*
//! instead (J3), and finds the event here when the coordinator repeats the request.

use std::collections::{BTreeMap, VecDeque};

use crossbeam::channel::{Receiver, Sender, unbounded};

use super::worker::Order;
use crate::bank::named::Event;
use crate::journal::files::Span;

/// The oldest events leave the cache beyond this size.
const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The position of an event, and its bytes unless they could not be read.
pub(in crate::journal) type Arrival = (u64, Option<Vec<u8>>);

pub(in crate::journal) struct EventCache {
    reads: Sender<Order>,
    reply: Sender<Arrival>,
    arrivals: Receiver<Arrival>,
    /// By position. `None` while the event is being read.
    events: BTreeMap<u64, Option<Vec<u8>>>,
    /// The positions of those that have arrived, oldest first, and their size.
    order: VecDeque<u64>,
    bytes: usize,
}

impl EventCache {
    pub(super) fn new(reads: Sender<Order>) -> EventCache {
        let (reply, arrivals) = unbounded();
        EventCache { reads, reply, arrivals, events: BTreeMap::new(), order: VecDeque::new(), bytes: 0 }
    }

    /// Takes the events that have been read.
    pub(in crate::journal) fn receive(&mut self) {
        for (position, event) in self.arrivals.try_iter() {
            let Some(event) = event else {
                self.events.remove(&position);
                continue;
            };
            self.bytes += event.len();
            self.order.push_back(position);
            self.events.insert(position, Some(event));
        }
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.events.remove(&oldest).flatten().map_or(0, |event| event.len());
        }
    }

    /// The event at a position of a cold file, if it has arrived. Otherwise it is ordered.
    pub(in crate::journal) fn get(&mut self, file: Span, position: u64) -> Option<Event<'_>> {
        if !self.events.contains_key(&position) {
            self.reads.try_send(Order::Event { file, position, reply: self.reply.clone() }).ok()?;
        }
        Event::decode(self.events.entry(position).or_default().as_deref()?)
    }
}
