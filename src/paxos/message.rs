//! The messages of Paxos.

use serde::{Deserialize, Serialize};

use crate::base::types::{Ballot, Incarnation, Loss, Slot, SnapshotInfo, Value};

/// A message between two servers of a cluster. The connection identifies the sender.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Message {
    PreVote(PreVote),
    PreVoteReply(PreVoteReply),
    Prepare(Prepare),
    Promise(Promise),
    Refuse(Refuse),
    Accept(Accept),
    Accepted(Accepted),
    Heartbeat(Heartbeat),
    HeartbeatReply(HeartbeatReply),
    Fetch(Fetch),
    Entries(Entries),
    /// Offers a snapshot in place of entries that the receiver lacks and that the sender no longer
    /// has.
    Snapshot(SnapshotInfo),
    /// A lagging server asks for piece `n` of the snapshot of a slot, counted from 0.
    GetPiece {
        slot: Slot,
        n: u64,
    },
    Piece {
        slot: Slot,
        n: u64,
        bytes: Value,
    },
    Learner(Learner),
    /// The leader of this ballot steps down because it is about to stop, is too slow, or an
    /// operator has chosen another. The receiver may campaign at once. A leader that leaves at a
    /// switch names the start of the new epoch instead (M2).
    Resign {
        ballot: Ballot,
    },
    Outdated(Outdated),
}

impl Message {
    /// The ballot of a message that only the owner of that ballot may send.
    pub(crate) fn senders_ballot(&self) -> Option<Ballot> {
        match self {
            Message::Prepare(m) => Some(m.ballot),
            Message::Accept(m) => Some(m.ballot),
            Message::Heartbeat(m) => Some(m.ballot),
            Message::Resign { ballot } => ballot.leader().and(Some(*ballot)),
            _ => None,
        }
    }

    /// The epoch that the receiver must have reached to act on this message (M3).
    pub(super) fn epoch(&self) -> Option<u32> {
        match self {
            Message::Resign { ballot } => Some(ballot.epoch()),
            other => other.senders_ballot().map(Ballot::epoch),
        }
    }

    /// The decided slot that a leader reports with this message.
    pub fn decided(&self) -> Option<Slot> {
        match self {
            Message::Accept(m) => Some(m.decided),
            Message::Heartbeat(m) => Some(m.decided),
            _ => None,
        }
    }

    /// The incarnation of the sender's disk, for messages that count towards a majority.
    pub(crate) fn voting_disk(&self) -> Option<Incarnation> {
        match self {
            Message::Promise(m) => Some(m.incarnation),
            Message::Accepted(m) => Some(m.incarnation),
            Message::HeartbeatReply(m) => Some(m.incarnation),
            _ => None,
        }
    }

    /// Whether the sender's disk may be one that does not vote (W3).
    pub(crate) fn may_be_from_non_voter(&self) -> bool {
        match self {
            Message::PreVote(m) => !m.voter,
            Message::PreVoteReply(m) => !m.voter,
            Message::Promise(m) => !m.voter,
            Message::Learner(_) | Message::GetPiece { .. } => true,
            _ => false,
        }
    }

    /// The values in this message.
    pub fn values(&self) -> Box<dyn Iterator<Item = &Value> + '_> {
        match self {
            Message::Accept(m) => Box::new(m.values.iter()),
            Message::Promise(m) => Box::new(m.remembered_votes().map(|(_, _, value)| value)),
            Message::Entries(m) => Box::new(m.entries.iter().map(|(_, value)| value)),
            _ => Box::new(std::iter::empty()),
        }
    }
}

/// "Would you follow me if I campaigned?" This changes nothing at the receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct PreVote {
    /// Identifies the attempt, so that answers to old attempts can be ignored.
    pub attempt: u64,
    /// Whether the sender's log has space for new work. A server without space leads only where no
    /// other can.
    pub has_space: bool,
    /// Whether the sender's disk votes, as far as it knows (W3). If it does not, the sender wants
    /// to found a new bank.
    pub voter: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct PreVoteReply {
    pub attempt: u64,
    /// Yes, unless this server heard from a leader other than the sender within the election
    /// timeout, has space in its log while the sender has none, or has entries in its log while the
    /// sender's disk does not vote.
    pub granted: bool,
    /// The highest ballot that the answering server has promised. The campaign must use a higher
    /// one.
    pub promised: Ballot,
    /// Whether the answering server's disk votes, as far as it knows (W3).
    pub voter: bool,
}

/// Phase 1a, for all slots above the candidate's decided slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Prepare {
    pub ballot: Ballot,
    /// Every slot up to this one is decided at the candidate.
    pub decided: Slot,
}

/// Phase 1b.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Promise {
    pub ballot: Ballot,
    /// Every slot up to this one is decided at the acceptor.
    pub decided: Slot,
    /// The acceptor's votes for `decided + 1`, `decided + 2`, …, each with its ballot.
    pub votes: Vec<(Ballot, Value)>,
    /// Replaces `votes` if the acceptor's disk was damaged: the votes that are left (W2).
    pub loss: Option<Loss>,
    pub incarnation: Incarnation,
    /// Whether the acceptor's disk votes, as far as it knows (W3).
    pub voter: bool,
}

impl Promise {
    /// The last slot for which the acceptor has voted, unless its disk was damaged.
    pub(super) fn last_vote(&self) -> Option<Slot> {
        self.loss.is_none().then_some(Slot(self.decided.0 + self.votes.len() as u64))
    }
}

/// "I have promised a higher ballot than that of your message."
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Refuse {
    pub ballot: Ballot,
    pub promised: Ballot,
}

/// Phase 2a for one or several consecutive slots.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Accept {
    pub ballot: Ballot,
    /// Every slot up to this one is decided at the leader.
    pub decided: Slot,
    /// The slot of the first value.
    pub first: Slot,
    pub values: Vec<Value>,
}

/// Phase 2b, cumulative within the ballot: every slot up to `position` is accepted in it, or
/// decided.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Accepted {
    pub ballot: Ballot,
    pub position: Slot,
    pub incarnation: Incarnation,
}

/// "I lead in this ballot."
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    pub ballot: Ballot,
    /// The heartbeat round, which the answer echoes (P5).
    pub round: u64,
    /// Every slot up to this one is decided at the leader.
    pub decided: Slot,
    /// The last slot that phase 1 of this ballot found (W2).
    pub phase1_end: Slot,
}

/// Whether a server may have forgotten votes (W2), and of which ballots.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ForgottenVotes {
    None,
    /// The forgotten votes matter until the server has accepted every slot that phase 1 of this
    /// ballot found. A server that has lost the values of decided slots reports this, too.
    OfOlderBallots,
    /// The forgotten votes matter until there is a later ballot.
    OfThisBallot,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct HeartbeatReply {
    pub ballot: Ballot,
    pub round: u64,
    /// As in [`Accepted`]. It shows the leader which messages were lost.
    pub position: Slot,
    /// If the disk is full, how many bytes of records this server would still accept.
    pub space: Option<u64>,
    pub forgotten_votes: ForgottenVotes,
    pub incarnation: Incarnation,
}

/// "I do not vote until my log names this disk. Every slot up to `decided` is decided" (W3). In the
/// answer to a heartbeat, the sender has the values of these slots. In the answer to a prepare, it
/// may have lost some of them (W2).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Learner {
    pub ballot: Ballot,
    pub decided: Slot,
    pub incarnation: Incarnation,
}

/// "Another disk has replaced yours, and I know every slot up to `decided`." The receiver's disk
/// was believed lost and came back (W3).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Outdated {
    pub incarnation: Incarnation,
    pub decided: Slot,
}

/// Asks for the decided entries from the slot `from` on. The sender is a candidate or learner that
/// lacks them, or a server whose disk cannot return the first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Fetch {
    pub from: Slot,
}

/// Decided entries from slot `first` on, each with the ballot in the sender's log.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Entries {
    pub first: Slot,
    pub entries: Vec<(Ballot, Value)>,
}
