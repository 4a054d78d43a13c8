//! The events that are yet to happen, in the order of their times.

use std::collections::BTreeMap;

use crate::sim::network::{Packet, Place};
use crate::types::{ClientId, NodeId, Time};

/// The number of events in one run. A run that needs more is in a livelock.
const EVENTS_LIMIT: u64 = 3_000_000;

pub(crate) enum Event {
    Arrive {
        from: Place,
        to: Place,
        packet: Packet,
    },
    Wake(Place),
    /// A thread of a server's journal does its next piece of work.
    Keeper(NodeId),
    Reader(NodeId),
    ConnectTimeout {
        owner: Place,
        server: NodeId,
        connection: ClientId,
    },
}

#[derive(Default)]
pub(crate) struct Schedule {
    /// By time and number, so that events of the same time keep their order. The map moves its
    /// values often, so they are boxed.
    events: BTreeMap<(Time, u64), Box<Event>>,
    added: u64,
    taken: u64,
    /// The next turn of each place. Other `Wake` events are outdated.
    turns: BTreeMap<Place, Time>,
}

impl Schedule {
    pub(crate) fn add(&mut self, at: Time, event: Event) {
        self.events.insert((at, self.added), Box::new(event));
        self.added += 1;
    }

    /// Schedules a turn for this place, unless an earlier one is due.
    pub(crate) fn add_turn(&mut self, at: Time, place: Place) {
        if self.turns.get(&place).is_none_or(|due| at < *due) {
            self.turns.insert(place, at);
            self.add(at, Event::Wake(place));
        }
    }

    pub(crate) fn cancel_turn(&mut self, place: Place) {
        self.turns.remove(&place);
    }

    /// Whether a place has its turn at this time. The turn is no longer due afterwards.
    pub(crate) fn take_turn(&mut self, at: Time, place: Place) -> bool {
        let is_due = self.turns.get(&place) == Some(&at);
        if is_due {
            self.turns.remove(&place);
        }
        is_due
    }

    /// The time of the next event.
    pub(crate) fn next_time(&self) -> Option<Time> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes the next event. Panics if the run has had too many.
    pub(crate) fn take(&mut self) -> Option<(Time, Event)> {
        let ((at, _), event) = self.events.pop_first()?;
        self.taken += 1;
        assert!(self.taken < EVENTS_LIMIT, "livelock: more than {EVENTS_LIMIT} events");
        Some((at, *event))
    }

    /// Removes the packets under way for which `is_taken` returns true, and returns them in the
    /// order of their arrival.
    pub(crate) fn remove_packets(
        &mut self,
        mut is_taken: impl FnMut(Place, Place, &Packet) -> bool,
    ) -> Vec<(Place, Place, Packet)> {
        let mut removed = Vec::new();
        self.events.retain(|_, event| match &**event {
            Event::Arrive { from, to, packet } if is_taken(*from, *to, packet) => {
                removed.push((*from, *to, packet.clone()));
                false
            }
            _ => true,
        });
        removed
    }
}
