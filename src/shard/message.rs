//! The messages between the servers of one cluster.

use crate::base::types::Value;
use crate::paxos;
use crate::shard::Digests;

/// A message between two servers of a cluster. The connection identifies the sender.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum PeerMessage {
    Paxos(paxos::Message),
    Digests(Digests),
    Named(NamedMessage),
}

/// A message that only shards with named accounts send.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum NamedMessage {
    /// The sender's wall clock shows these nanoseconds since 1970 (L4).
    WallTime(u64),
    /// The sender's index reaches this position of the journal (J3). A server that cannot read its
    /// cold files says so (J9).
    Indexed { position: u64, has_cold_files: bool },
    /// A message between the keepers of two journals, of which one lacks a part (J2).
    Journal(Value),
}

impl PeerMessage {
    /// The message, if it belongs to Paxos.
    pub fn as_paxos(&self) -> Option<&paxos::Message> {
        if let PeerMessage::Paxos(message) = self { Some(message) } else { None }
    }
}

impl From<paxos::Message> for PeerMessage {
    fn from(message: paxos::Message) -> PeerMessage {
        PeerMessage::Paxos(message)
    }
}

impl From<NamedMessage> for PeerMessage {
    fn from(message: NamedMessage) -> PeerMessage {
        PeerMessage::Named(message)
    }
}
