//! The output of a replica: requests to its driver, and events.

use crate::base::types::{Ballot, NodeId, Record, Slot};
use crate::paxos::message::Message;

/// The requests of one step to the driver, which acts on each list in order.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Output {
    /// Records that must be durable before any message in `after` leaves.
    pub records: Vec<Record>,
    /// Messages that depend on no record, and may leave at once.
    pub now: Vec<(NodeId, Message)>,
    /// Messages, also to this server itself, that may leave only when all records so far are
    /// durable (P1).
    pub after: Vec<(NodeId, Message)>,
    /// Decided entries that the driver reads from disk and passes back.
    pub reads: Vec<ReadLog>,
    /// Servers that need entries which this one no longer has, or cannot read. Only a snapshot
    /// helps them.
    pub gone: Vec<NodeId>,
    pub events: Vec<Event>,
}

/// Asks for decided entries that are no longer in memory.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ReadLog {
    pub purpose: ReadPurpose,
    pub from: Slot,
    /// The last slot to read.
    pub to: Slot,
    pub max_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ReadPurpose {
    /// A follower lags behind the entries in the leader's memory.
    CatchUp(NodeId),
    /// Another server asked for entries with a `Fetch` message.
    Fetch(NodeId),
    /// This server's own log was damaged, and it needs the entries after the damage (W2).
    Salvage,
}

/// Events for logs, metrics and golden tests. The core itself never logs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    PreVoteBegun,
    PreVoteRefused {
        by: NodeId,
    },
    Campaigning {
        ballot: Ballot,
    },
    Promised {
        ballot: Ballot,
    },
    /// Every server of the cluster has promised, and this server proposes the founding entry of a
    /// new bank (W3).
    Founding {
        ballot: Ballot,
    },
    /// Phase 1 has ended, and the slots up to `phase1_end` are proposed again.
    Leading {
        ballot: Ballot,
        decided: Slot,
        phase1_end: Slot,
    },
    LostLeadership {
        ballot: Ballot,
        why: &'static str,
    },
    /// The previous leader stepped down in favour of this server, which campaigns at once.
    CampaignsAsSuccessor {
        from: NodeId,
    },
    /// This server has learned that other members decide from now on (M3).
    Switched {
        epoch: u32,
    },
    /// Entries from the server `from` have advanced this server's decided slot to `decided`. It may
    /// still lag.
    CaughtUp {
        from: NodeId,
        decided: Slot,
    },
    /// W2: this server recovered values that follow the damage in its own log.
    Salvaged {
        decided: Slot,
    },
    /// W2: all damage to this server's log is repaired.
    LogRepaired,
    /// W2: another server sent a decided value that the disk could not return, and it is written
    /// again.
    Rewritten {
        slot: Slot,
    },
    /// W2: a campaign failed because of damage. If `decided` is set, the slots are decided and no
    /// server that promised has their values. Otherwise too few servers know their votes for a
    /// slot. Each pair is the first and last slot of a range.
    Lost {
        slots: Vec<(Slot, Slot)>,
        decided: bool,
    },
    /// Proposals to the server `to` were lost, and are sent again from the slot `from` on.
    Resending {
        to: NodeId,
        from: Slot,
    },
    /// The disk is full, and `room` bytes still fit into the log.
    SpaceShort {
        room: u64,
    },
    /// The disk has space again.
    SpaceBack,
    /// There was no space to write `what`. The message that needed it was dropped, or the campaign
    /// was given up.
    NoSpace {
        what: &'static str,
    },
    /// Values were dropped, because the disk is behind with other work.
    Paused,
    /// A message was ignored, because it does not fit the current state of this server.
    Ignored {
        from: NodeId,
        what: &'static str,
    },
}

/// This server's view of its cluster, as it reports it to clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Standing {
    Leading,
    Following(NodeId),
    /// No leader is known. Either a majority answers, or this server has not searched for an
    /// election timeout yet.
    Searching,
    /// This server has asked for a leader for an election timeout, and no majority answered. A new
    /// bank has no quorum while any of its servers is silent, even at the leader.
    NoQuorum,
}
