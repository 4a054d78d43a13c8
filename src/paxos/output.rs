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
    /// Servers that need entries which this one no longer has. Only a snapshot helps them.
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
    /// A candidate or learner asked for entries that it lacks.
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
    /// Every server of the cluster has promised, and a new bank starts (W3).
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
    Succeeds {
        from: NodeId,
    },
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
    /// W2: a campaign failed because of damage. Either too few servers know their votes for a slot,
    /// or slots are decided and no server has their values. Each pair is the first and last slot of
    /// a range.
    Lost {
        slots: Vec<(Slot, Slot)>,
        decided: bool,
    },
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
    /// A message was dropped for lack of space, as if it had been lost.
    NoSpace {
        what: &'static str,
    },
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
    /// No leader is known, but a majority answers, so there will be one.
    Searching,
    /// This server has asked for a leader for an election timeout, and no majority answered.
    NoQuorum,
}
