//! The frozen wire layout of the messages between the servers of one cluster. The messages of Paxos
//! and all others share one enum.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::base::codec::encode_as;
use crate::base::types::{Ballot, Slot, SnapshotInfo, Value};
use crate::paxos::Message;
use crate::paxos::message::{
    Accept, Accepted, Entries, Fetch, Heartbeat, HeartbeatReply, Learner, Outdated, PreVote, PreVoteReply,
    Prepare, Promise, Refuse,
};
use crate::shard::{Digests, NamedMessage, PeerMessage, WholeCopy};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenPeer<'a> {
    PreVote(PreVote),
    PreVoteReply(PreVoteReply),
    Prepare(Prepare),
    Promise(Cow<'a, Promise>),
    Refuse(Refuse),
    Accept(Cow<'a, Accept>),
    Accepted(Accepted),
    Heartbeat(Heartbeat),
    HeartbeatReply(HeartbeatReply),
    Fetch(Fetch),
    Entries(Cow<'a, Entries>),
    Snapshot(SnapshotInfo),
    GetPiece {
        slot: Slot,
        n: u64,
    },
    Piece {
        slot: Slot,
        n: u64,
        bytes: Value,
    },
    Digests(Cow<'a, Digests>),
    Learner(Learner),
    Resign {
        ballot: Ballot,
    },
    Outdated(Outdated),
    WallTime(u64),
    /// The sender's index of the journal reaches this position, and no cold files are unreadable.
    Indexed(u64),
    /// An encoded message between the keepers of the journals.
    Journal(Value),
    /// Like `Indexed`, but the sender has cold files that it cannot read at present.
    IndexedWithoutColdFiles(u64),
    WholeCopy(WholeCopy),
}

encode_as!(PeerMessage => FrozenPeer);

impl<'a> From<&'a PeerMessage> for FrozenPeer<'a> {
    fn from(message: &'a PeerMessage) -> FrozenPeer<'a> {
        match message {
            PeerMessage::Paxos(message) => message.into(),
            PeerMessage::Digests(digests) => FrozenPeer::Digests(Cow::Borrowed(digests)),
            PeerMessage::WholeCopy(report) => FrozenPeer::WholeCopy(*report),
            PeerMessage::Named(message) => match *message {
                NamedMessage::WallTime(wall) => FrozenPeer::WallTime(wall),
                NamedMessage::Indexed { position, has_cold_files: true } => FrozenPeer::Indexed(position),
                NamedMessage::Indexed { position, has_cold_files: false } => {
                    FrozenPeer::IndexedWithoutColdFiles(position)
                }
                NamedMessage::Journal(ref bytes) => FrozenPeer::Journal(bytes.clone()),
            },
        }
    }
}

impl<'a> From<&'a Message> for FrozenPeer<'a> {
    fn from(message: &'a Message) -> FrozenPeer<'a> {
        match message {
            Message::PreVote(m) => FrozenPeer::PreVote(m.clone()),
            Message::PreVoteReply(m) => FrozenPeer::PreVoteReply(m.clone()),
            Message::Prepare(m) => FrozenPeer::Prepare(m.clone()),
            Message::Promise(m) => FrozenPeer::Promise(Cow::Borrowed(m)),
            Message::Refuse(m) => FrozenPeer::Refuse(m.clone()),
            Message::Accept(m) => FrozenPeer::Accept(Cow::Borrowed(m)),
            Message::Accepted(m) => FrozenPeer::Accepted(m.clone()),
            Message::Heartbeat(m) => FrozenPeer::Heartbeat(m.clone()),
            Message::HeartbeatReply(m) => FrozenPeer::HeartbeatReply(m.clone()),
            Message::Fetch(m) => FrozenPeer::Fetch(m.clone()),
            Message::Entries(m) => FrozenPeer::Entries(Cow::Borrowed(m)),
            Message::Snapshot(m) => FrozenPeer::Snapshot(*m),
            Message::Learner(m) => FrozenPeer::Learner(m.clone()),
            Message::Outdated(m) => FrozenPeer::Outdated(m.clone()),
            Message::GetPiece { slot, n } => FrozenPeer::GetPiece { slot: *slot, n: *n },
            Message::Piece { slot, n, bytes } => {
                FrozenPeer::Piece { slot: *slot, n: *n, bytes: bytes.clone() }
            }
            Message::Resign { ballot } => FrozenPeer::Resign { ballot: *ballot },
        }
    }
}

impl From<FrozenPeer<'_>> for PeerMessage {
    fn from(frozen: FrozenPeer<'_>) -> PeerMessage {
        match frozen {
            FrozenPeer::PreVote(m) => Message::PreVote(m).into(),
            FrozenPeer::PreVoteReply(m) => Message::PreVoteReply(m).into(),
            FrozenPeer::Prepare(m) => Message::Prepare(m).into(),
            FrozenPeer::Promise(m) => Message::Promise(m.into_owned()).into(),
            FrozenPeer::Refuse(m) => Message::Refuse(m).into(),
            FrozenPeer::Accept(m) => Message::Accept(m.into_owned()).into(),
            FrozenPeer::Accepted(m) => Message::Accepted(m).into(),
            FrozenPeer::Heartbeat(m) => Message::Heartbeat(m).into(),
            FrozenPeer::HeartbeatReply(m) => Message::HeartbeatReply(m).into(),
            FrozenPeer::Fetch(m) => Message::Fetch(m).into(),
            FrozenPeer::Entries(m) => Message::Entries(m.into_owned()).into(),
            FrozenPeer::Snapshot(m) => Message::Snapshot(m).into(),
            FrozenPeer::Learner(m) => Message::Learner(m).into(),
            FrozenPeer::Outdated(m) => Message::Outdated(m).into(),
            FrozenPeer::GetPiece { slot, n } => Message::GetPiece { slot, n }.into(),
            FrozenPeer::Piece { slot, n, bytes } => Message::Piece { slot, n, bytes }.into(),
            FrozenPeer::Resign { ballot } => Message::Resign { ballot }.into(),
            FrozenPeer::Digests(digests) => PeerMessage::Digests(digests.into_owned()),
            FrozenPeer::WholeCopy(report) => PeerMessage::WholeCopy(report),
            FrozenPeer::WallTime(wall) => NamedMessage::WallTime(wall).into(),
            FrozenPeer::Indexed(position) => NamedMessage::Indexed { position, has_cold_files: true }.into(),
            FrozenPeer::IndexedWithoutColdFiles(position) => {
                NamedMessage::Indexed { position, has_cold_files: false }.into()
            }
            FrozenPeer::Journal(bytes) => NamedMessage::Journal(bytes).into(),
        }
    }
}
