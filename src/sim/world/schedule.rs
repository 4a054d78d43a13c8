//! The queue of future events, in the order of their times.

use std::collections::VecDeque;

use crate::base::types::{ClientId, NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::sim::checks::bounds;
use crate::sim::world::network::{Endpoint, Packet};

/// The maximum number of events in one run. A run that needs more is in a livelock.
fn events_limit(servers: usize) -> u64 {
    (bounds::LIVELOCK_EVENTS_PER_SERVER * servers as u64).max(bounds::LIVELOCK_EVENTS)
}

pub(crate) enum WorldEvent {
    Arrive {
        from: Endpoint,
        to: Endpoint,
        /// Boxed, because the schedule moves its events often, so they must be small.
        packet: Box<Packet>,
    },
    /// A server or client takes a turn.
    Wake(Endpoint),
    /// The thread that writes a server's journal does its next piece of work.
    Keeper(NodeId),
    /// The thread that reads a server's journal does its next piece of work.
    Reader(NodeId),
    /// The operator repeats the request for a change of servers, unless it has taken effect.
    RepeatRequest,
    /// The operator starts a server that has been announced.
    Join(NodeId),
    ConnectTimeout {
        owner: Endpoint,
        server: NodeId,
        connection: ClientId,
    },
}

#[derive(Default)]
pub(crate) struct Schedule {
    /// Sorted by time. Events with the same time keep their order. Most new events belong near the
    /// front, where inserting is cheap.
    events: VecDeque<(Time, WorldEvent)>,
    taken: u64,
    /// The time of each endpoint's next turn. `Wake` events with other times are stale.
    turns: VecMap<Endpoint, Option<Time>>,
}

impl Schedule {
    pub(crate) fn add(&mut self, at: Time, event: WorldEvent) {
        let position = self.events.partition_point(|(other, _)| *other <= at);
        self.events.insert(position, (at, event));
    }

    /// Schedules a turn for `endpoint`, unless an earlier turn is due.
    pub(crate) fn add_turn(&mut self, at: Time, endpoint: Endpoint) {
        let turn = self.turns.entry(endpoint).or_default();
        if turn.is_none_or(|due| at < due) {
            *turn = Some(at);
            self.add(at, WorldEvent::Wake(endpoint));
        }
    }

    pub(crate) fn cancel_turn(&mut self, endpoint: Endpoint) {
        self.turns.remove(&endpoint);
    }

    /// Returns whether `endpoint` has its turn at `at`, and if so, marks the turn as taken.
    pub(crate) fn take_turn(&mut self, at: Time, endpoint: Endpoint) -> bool {
        self.turns.get_mut(&endpoint).is_some_and(|turn| turn.take_if(|due| *due == at).is_some())
    }

    /// The time of the next event.
    pub(crate) fn next_time(&self) -> Option<Time> {
        self.events.front().map(|(at, _)| *at)
    }

    /// Removes the next event. Panics if the run has had too many for this number of servers.
    pub(crate) fn take(&mut self, servers: usize) -> Option<(Time, WorldEvent)> {
        let next = self.events.pop_front()?;
        self.taken += 1;
        assert!(self.taken < events_limit(servers), "livelock: more than {} events", self.taken);
        Some(next)
    }

    /// The packets in flight as (from, to, packet), in the order of their arrival.
    pub(crate) fn packets(&self) -> impl Iterator<Item = (Endpoint, Endpoint, &Packet)> {
        self.events.iter().filter_map(|(_, event)| match event {
            WorldEvent::Arrive { from, to, packet } => Some((*from, *to, &**packet)),
            _ => None,
        })
    }

    /// Removes the packets in flight for which `is_taken` returns true, and returns them as (from,
    /// to, packet) in the order of their arrival.
    pub(crate) fn remove_packets(
        &mut self,
        mut is_taken: impl FnMut(Endpoint, Endpoint, &Packet) -> bool,
    ) -> Vec<(Endpoint, Endpoint, Packet)> {
        let mut removed = Vec::new();
        self.events.retain(|(_, event)| match event {
            WorldEvent::Arrive { from, to, packet } if is_taken(*from, *to, packet) => {
                removed.push((*from, *to, Packet::clone(packet)));
                false
            }
            _ => true,
        });
        removed
    }
}
