//! The settings, inputs and outputs of a server's core.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::bank::command::SplitStep;
use crate::bank::{ImageError, NewerRules, StateImage};
use crate::base::config::{Amendment, ClusterTimeouts, Limits, Lineups, Roster, Rules, Timeouts, Topology};
use crate::base::types::records::Records;
use crate::base::types::{
    AccountId, Ballot, ClientId, NodeId, Reason, ShardId, Slot, SnapshotInfo, TxnId, Value,
};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::{self, LinkEvent};
use crate::paxos::{self, ReadPurpose};
use crate::shard::leadership::peer_timeouts::SharedTimeouts;
use crate::shard::witness::Testimony;
use crate::shard::{Digests, Divergence, Notice, ReadPiece, UnlistedCluster, WholeCopy};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// A message from another server of the cluster, or from this server to itself.
    Peer {
        from: NodeId,
        message: PeerMessage,
    },
    Request {
        client: ClientId,
        request: ShardRequest,
    },
    /// The client's connection is closed, so answers to it would be lost.
    ClientGone(ClientId),
    /// The entries for a [`paxos::ReadLog`], as many of them as the disk holds.
    LogRead {
        purpose: ReadPurpose,
        first: Slot,
        entries: Vec<(Ballot, Value)>,
    },
    /// The entries for a [`paxos::ReadLog`] cannot be read or are damaged (W2).
    LogUnreadable {
        purpose: ReadPurpose,
        slot: Slot,
    },
    /// An input for the recoverer: a change in a connection to a server of another cluster, or a
    /// response from that server.
    Remote(LinkEvent),
    /// Another server of the cluster has reported the highest level of rules that it supports.
    Supports {
        server: NodeId,
        level: u32,
    },
    /// The timeouts of the other connected servers, of any cluster. The driver sends this when they
    /// change.
    Timeouts(Vec<Timeouts>),
    /// A message from a witness, in this cluster or another one (W4).
    Testimony(Box<Testimony>),
    /// The time on this server's wall clock, in nanoseconds since 1970. Drivers send this in each
    /// turn.
    WallTime(u64),
    /// The time that [`Shard::next_deadline`](super::Shard::next_deadline) returned has passed.
    /// `random` is a fresh random number.
    Timer {
        random: u64,
    },
    /// The server is about to stop: it accepts no new requests and, if it leads, transfers its
    /// leadership.
    Leave,
    /// An operator requests that the given peer lead. Only a leader acts on this input.
    HandOver(NodeId),
    /// A story makes this server start phase 1, without a timeout or a pre-vote.
    Campaign,
    /// A peer refuses connections and has closed its own, so its process has probably ended.
    Stopped(NodeId),
    /// The server resumes after it was disconnected with its timers stopped.
    Resume,
    /// An operator reports that the listed peers are down, and that all others are up.
    Absent(Vec<NodeId>),
    /// The owner of all servers directs their elections, or stops doing that (P7).
    Direct(Option<paxos::Direction>),
    /// An operator allows this server to found its shard (W3). The driver first checks
    /// [`Shard::founding_obstacle`](super::Shard::founding_obstacle).
    Found,
    /// An operator requests that the bank grow to `total` numbered accounts. Only a leader acts on
    /// this input.
    Grow {
        total: u64,
    },
    /// An operator requests one step of a split. Only a leader acts on this input.
    Split(SplitStep),
    /// An operator announces or cancels a change of the servers, after the lineup with `version`.
    /// Only a leader acts on this input.
    Amend {
        version: u64,
        amendment: Amendment,
    },
    /// The lineups in the configuration, or those that another server knows.
    Lineups(Lineups),
    /// The user records that this server has, which its shard may not have yet (U1).
    Users(Arc<Records>),
    /// The number of bytes of records that are certain to fit into the log, or `None` while the
    /// disk has enough space. The driver sends this before each turn and after each group of
    /// records.
    FreeSpace(Option<u64>),
    /// The newest durable snapshot has changed. `None` means that no snapshot is left.
    Snapshot(Option<SnapshotInfo>),
    /// A snapshot from another server could not be stored, because the disk had no space.
    SnapshotLost,
    /// The result of a [`ReadPiece`]. `bytes` is `None` if the piece does not exist or cannot be
    /// read.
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
    /// The messages to servers of this cluster that are not in `paxos`. They may be sent without
    /// waiting for the sync.
    pub peers: Vec<(NodeId, PeerMessage)>,
    /// Replies that may be sent without waiting for the sync: they concern decided slots, or
    /// promise nothing about the disk.
    pub replies: Vec<(ClientId, ShardResponse)>,
    /// The recoverer's requests to servers of other clusters.
    pub remote: Vec<(NodeId, ShardRequest)>,
    /// The servers of other clusters to which the recoverer needs a connection.
    pub connect: Vec<NodeId>,
    /// The messages of this server's witness, to servers of any cluster (W4).
    pub testimonies: Vec<(NodeId, Testimony)>,
    /// A snapshot to write in the background, and whether it came from another server.
    pub snapshot: Option<(StateImage, bool)>,
    /// Pieces of snapshots that the driver reads from disk and passes back.
    pub pieces: Vec<ReadPiece>,
    pub events: Vec<Event>,
    /// If set, the server must send the messages that need no disk, and then stop permanently
    /// without writing its records. The core has emptied `replies` and `remote`.
    pub stop: Option<Divergence>,
    /// If set, the server must stop at once, because the log needs a later release.
    pub newer_rules: Option<NewerRules>,
    /// If set, the server must stop, because its configuration omits a cluster that has joined the
    /// bank.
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
    /// Transactions have ended in the slots that were just applied. `committed` is the number that
    /// committed, and `aborted` has the reason for each of the others. The reason is `None` if
    /// another shard voted NO. Duplicates are not included.
    Applied {
        committed: u64,
        /// Summed over all shards, this is two for each committed transaction. Each shard of a
        /// single cross-shard transfer adds one. For any other transaction, the first participant
        /// adds two.
        half_commits: u64,
        aborted: Vec<Option<Reason>>,
    },
    /// This leader has proposed a change of its shard's rules.
    RulesProposed(Rules),
    /// This leader misses its own deadlines by so much that it starts to transfer its leadership.
    TooSlow,
    /// This leader finishes a transaction that was in doubt for too long.
    Recovering {
        id: TxnId,
    },
    Recovery(coordinator::CoordinatorEvent),
    /// A read waits for the outcome of a transaction that locks its numbered account (T6).
    ReadWaits {
        account: AccountId,
    },
    /// This leader has begun a drain: it withholds its votes on new transactions, because reads of
    /// their accounts are waiting (T6).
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
    /// Another server has reported a digest for `slot` that differs from this server's.
    DigestsDiffer {
        slot: Slot,
    },
    /// `witness` has seen this server's disk with a longer log than it holds, so the disk was
    /// restored from an old copy (W4).
    DiskFromThePast {
        witness: NodeId,
    },
    /// This server lags so far behind that the server `from` sends it a snapshot.
    SnapshotBegun {
        from: NodeId,
        slot: Slot,
    },
    /// The transfer of a snapshot continues with `from` as the new sender.
    SnapshotSourceChanged {
        from: NodeId,
        slot: Slot,
    },
    /// A snapshot from another server is not a valid state of this shard, or is not the snapshot
    /// that was announced (P4).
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
    /// A decided value cannot be read back from the log, and is requested from other servers (W2).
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
    WholeCopy(WholeCopy),
}

/// A message that only shards with named accounts send.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum NamedMessage {
    /// The time on the sender's wall clock, in nanoseconds since 1970 (L4).
    WallTime(u64),
    /// The sender's index covers the journal up to `position` (J3). `has_cold_files` is false if
    /// the sender cannot read the files in its cold directory (J9).
    Indexed { position: u64, has_cold_files: bool },
    /// A message between the journal keepers of two servers, one of which is missing a part of its
    /// journal (J2).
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

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CoreSettings {
    pub me: NodeId,
    pub shard: ShardId,
    pub topology: Topology,
    /// All clusters of the configuration, the added ones included, with their latest known servers.
    pub roster: Roster,
    /// The other servers that the roster lists for this cluster.
    pub peers: Vec<NodeId>,
    /// The members of this cluster according to this server's log (M1).
    pub members: BTreeSet<NodeId>,
    pub limits: Limits,
    pub configured_timeouts: Timeouts,
    /// The timeouts with which this server waits for each cluster: the configured ones, stretched
    /// while servers are slow (P6).
    pub cluster_timeouts: ClusterTimeouts,
    /// Those for its own cluster.
    pub timeouts: Timeouts,
    /// The configured timeouts, adjusted so that they also suit the connected servers.
    pub shared_timeouts: SharedTimeouts,
}

impl CoreSettings {
    /// The number of members that must agree.
    pub(crate) fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }
}
