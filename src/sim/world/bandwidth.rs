//! The bandwidth of the link into each server. All senders share it, and a packet waits until the
//! earlier ones have passed. Only values, snapshots and journals count as bytes.

use std::collections::VecDeque;

use crate::base::types::{NodeId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardResponse;
use crate::paxos::Message;
use crate::shard::{NamedMessage, PeerMessage};
use crate::sim::checks::bounds;
use crate::sim::world::network::{Endpoint, Packet};

/// A peer's message is dropped if it would wait longer than this, as when a send buffer is full.
const MAX_WAIT_US: u64 = 3_000_000;

/// What an answer with many bytes begins with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Answer {
    Entries(Slot),
    Piece(Slot, u64),
}

#[derive(Default, Debug)]
struct Link {
    /// The time at which the last packet has passed.
    free_at: Time,
    /// The answers that have not passed yet, each with the time at which it will have.
    answers: VecDeque<(Time, Endpoint, Answer)>,
    total_bytes: u64,
}

#[derive(Default, Debug)]
pub struct Bandwidth {
    /// The bytes per second of every link that is not narrowed. `None` means no limit.
    pub usual: Option<u64>,
    narrowed: VecMap<NodeId, u64>,
    links: VecMap<NodeId, Link>,
}

impl Bandwidth {
    /// Limits the link into `server` to this number of bytes per second.
    pub fn narrow(&mut self, server: NodeId, bytes_per_second: u64) {
        self.narrowed.insert(server, bytes_per_second);
    }

    pub(crate) fn mend(&mut self) {
        self.narrowed.clear();
    }

    /// The bytes that were sent to `server` while its link had a limit.
    pub fn bytes_to(&self, server: NodeId) -> u64 {
        self.links.get(&server).map_or(0, |link| link.total_bytes)
    }

    /// Returns the time at which a packet that is sent at `at` has passed its link, or `None` if it
    /// is dropped.
    pub(crate) fn pass(&mut self, at: Time, from: Endpoint, to: Endpoint, packet: &Packet) -> Option<Time> {
        let Endpoint::Server(server) = to else { return Some(at) };
        let Some(rate) = self.narrowed.get(&server).copied().or(self.usual) else { return Some(at) };
        let (bytes, answer) = contents(packet);
        if bytes == 0 {
            // The order of its own connection still holds it back.
            return Some(at);
        }
        let link = self.links.entry(server).or_default();
        if link.free_at.0 > at.0 + MAX_WAIT_US && matches!(packet, Packet::Peer(_)) {
            return None;
        }
        link.total_bytes += bytes;
        link.free_at = Time(link.free_at.max(at).0 + (bytes * 1_000_000 / rate).min(MAX_WAIT_US));
        while link.answers.pop_front_if(|(passed, ..)| *passed <= at).is_some() {}
        if let Some(answer) = answer {
            link.answers.push_back((link.free_at, from, answer));
            let copies = link.answers.iter().filter(|(_, sender, other)| (*sender, *other) == (from, answer));
            assert!(
                copies.count() <= bounds::ANSWER_COPIES,
                "Q7: copies of {answer:?} from {from} flood the link to {to}"
            );
        }
        Some(link.free_at)
    }
}

/// Returns the bytes of a packet, and what it answers.
fn contents(packet: &Packet) -> (u64, Option<Answer>) {
    let size = |value: &Value| value.len() as u64;
    match packet {
        Packet::Peer(PeerMessage::Paxos(Message::Entries(m))) => {
            (m.entries.iter().map(|(_, value)| size(value)).sum(), Some(Answer::Entries(m.first)))
        }
        Packet::Peer(PeerMessage::Paxos(Message::Piece { slot, n, bytes })) => {
            (size(bytes), Some(Answer::Piece(*slot, *n)))
        }
        Packet::Peer(PeerMessage::Paxos(message)) => (message.values().map(size).sum(), None),
        Packet::Peer(PeerMessage::Named(NamedMessage::Journal(bytes)))
        | Packet::Response(_, ShardResponse::Journal { bytes, .. }) => (size(bytes), None),
        _ => (0, None),
    }
}
