//! The inputs and outputs of a server's core.

use std::sync::Arc;
use std::time::Duration;

use crate::bank::command::SplitStep;
use crate::bank::{Image, ImageError, NewerRules};
use crate::base::config::{Rules, Timeouts};
use crate::base::types::records::Records;
use crate::base::types::{AccountId, Ballot, ClientId, NodeId, Reason, Slot, SnapshotInfo, TxnId, Value};
use crate::paxos::{self, Purpose};
use crate::shard::witness::Testimony;
use crate::shard::{Digests, Divergence, Notice, ReadPiece, UnlistedCluster};
use crate::two_phase;
use crate::two_phase::message::{Request, Response};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// A message from another server of the cluster, or from this server to itself.
    Peer {
        from: NodeId,
        message: PeerMessage,
    },
    Request {
        client: ClientId,
        request: Request,
    },
    /// The client's connection is closed, so answers to it would be lost.
    ClientGone(ClientId),
    /// The entries for a [`paxos::ReadLog`], as far as the disk holds them.
    LogRead {
        purpose: Purpose,
        first: Slot,
        entries: Vec<(Ballot, Value)>,
    },
    /// The entries for a [`paxos::ReadLog`] cannot be read or are damaged (W2).
    LogUnreadable {
        purpose: Purpose,
        slot: Slot,
    },
    /// For the recoverer: connections to servers of other clusters, and their answers.
    Remote(two_phase::Input),
    /// Another server of the cluster has reported the highest level of rules that it supports.
    Supports {
        server: NodeId,
        level: u32,
    },
    /// The time-outs of the other servers that are connected, of any cluster, have changed.
    Timeouts(Vec<Timeouts>),
    /// A message from a witness, in this cluster or another one (W4).
    Testimony(Box<Testimony>),
    /// This server's wall clock shows these nanoseconds since 1970. Drivers send this in each turn.
    WallTime(u64),
    /// The deadline passed.
    Timer {
        random: u64,
    },
    /// The server is about to stop: it accepts no new requests, and transfers its leadership if it
    /// has it.
    Leave,
    /// An operator wants this peer to lead. Only a leader acts on it.
    HandOver(NodeId),
    /// The server was disconnected, with its timers stopped, and is back.
    Resume,
    /// An operator reports that these peers are down, and that all others are up.
    Absent(Vec<NodeId>),
    /// An operator wants the bank to have this many accounts.
    Grow {
        total: u64,
    },
    /// An operator asks for a step of a split. Only a leader acts on it.
    Split(SplitStep),
    /// The server knows these records of users, which its shard may lack (U1).
    Users(Arc<Records>),
    /// How many bytes of records are certain to fit into the log, or `None` while the disk has
    /// space. This comes before each turn and after each group of records.
    FreeSpace(Option<u64>),
    /// The newest durable snapshot has changed, or there is none any more.
    Snapshot(Option<SnapshotInfo>),
    /// There was no space for a snapshot from another server.
    SnapshotLost,
    /// The answer to a [`ReadPiece`], if the piece exists.
    PieceRead {
        read: ReadPiece,
        bytes: Option<Value>,
    },
    /// All inputs of this turn have been stepped.
    TurnEnd,
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Output {
    pub paxos: paxos::Output,
    /// The other messages to servers of this cluster. They may leave at once.
    pub peers: Vec<(NodeId, PeerMessage)>,
    /// Replies that may leave at once: they concern decided slots, or vouch for nothing.
    pub replies: Vec<(ClientId, Response)>,
    /// The recoverer's requests to servers of other clusters. `connect` has the servers to which it
    /// needs a connection.
    pub remote: Vec<(NodeId, Request)>,
    pub connect: Vec<NodeId>,
    pub testimonies: Vec<(NodeId, Testimony)>,
    /// A snapshot to write in the background, and whether it came from another server.
    pub snapshot: Option<(Image, bool)>,
    /// Pieces of snapshots that the driver reads from disk and passes back.
    pub pieces: Vec<ReadPiece>,
    pub events: Vec<Event>,
    /// If set, the server must stop for good after `paxos.now` and `peers` have left. Nothing else
    /// may leave.
    pub stop: Option<Divergence>,
    /// If set, the server must stop at once, because the log needs a later release.
    pub newer_rules: Option<NewerRules>,
    /// The server has to stop, because its configuration is outdated.
    pub unlisted: Option<UnlistedCluster>,
}

/// Events of a shard, in addition to those of its replica.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// A slot that this leader proposed has been decided and applied.
    Led {
        slot: Slot,
        transactions: u64,
        latency: Duration,
    },
    /// Transactions ended in the slots that were just applied: how many committed, and why each of
    /// the others aborted. The reason is `None` if another shard voted NO. Repetitions are left
    /// out.
    Applied {
        committed: u64,
        /// Over all shards, these add up to two for each committed transaction. Both shards of a
        /// single transfer count one, and the first participant of any other kind counts two.
        half_commits: u64,
        aborted: Vec<Option<Reason>>,
    },
    /// This leader has proposed other rules for its shard.
    RulesProposed(Rules),
    /// This leader misses its own deadlines by so much that it starts to transfer its leadership.
    TooSlow,
    /// This leader finishes a transaction that was in doubt for too long.
    Recovering {
        id: TxnId,
    },
    Recovery(two_phase::Event),
    /// A read waits for the outcome of a transaction that locks its numbered account (T6).
    ReadWaits {
        account: AccountId,
    },
    /// This leader keeps its votes on new transactions back, because reads of their accounts wait
    /// (T6).
    Draining {
        accounts: usize,
    },
    Malformed {
        client: ClientId,
        what: String,
    },
    /// A majority has the same digest as this server at an agreed slot (P4).
    DigestConfirmed {
        slot: Slot,
    },
    /// Some other server has another digest than this one.
    DigestsDiffer {
        slot: Slot,
    },
    /// This witness has seen more of this server's disk than the disk holds (W4).
    DiskFromThePast {
        witness: NodeId,
    },
    /// This server lags so far behind that another one sends it a snapshot.
    SnapshotBegun {
        from: NodeId,
        slot: Slot,
    },
    /// The transfer of a snapshot continues at another server.
    SnapshotMoved {
        from: NodeId,
        slot: Slot,
    },
    /// A snapshot from another server is no state of this shard, or not the one that was announced
    /// (P4).
    SnapshotRefused {
        from: NodeId,
        slot: Slot,
        why: ImageError,
    },
    /// A snapshot on disk cannot be read, and is no longer used (W2).
    SnapshotDamaged {
        slot: Slot,
        why: String,
    },
    /// This server continues from a snapshot that another one sent.
    SnapshotInstalled {
        slot: Slot,
    },
    Journal(Notice),
    /// A decided value cannot be read back from the log. Other servers are asked for it (W2).
    LogDamaged {
        slot: Slot,
        why: String,
    },
}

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
