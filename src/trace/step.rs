//! The steps of a recording, and the roles that they play in a row.

use super::recorder::Actor;
use super::replay::first_transfer;
use crate::base::types::{Ballot, Slot, Time, Transfer, named_enum};
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::paxos::Message;

/// A message, or work inside one server or coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TraceStep {
    pub at: Time,
    /// The time at which the message arrived or the work was done. `None` for a message that was
    /// lost, or was still on its way when the recording ended.
    pub until: Option<Time>,
    pub from: Actor,
    pub to: Actor,
    /// The ballot of a Paxos message, or the ballot in which a server begins to lead.
    pub ballot: Option<Ballot>,
    /// The slot of a value that is adopted or overwritten, and its first transfer if it has one.
    /// For a server that begins to lead, it is the last slot that was decided before.
    pub value: Option<(Slot, Option<Transfer>)>,
    /// The accepted values that a `Promise` carries.
    pub reported: Vec<ReportedValue>,
}

impl TraceStep {
    /// Returns a step without a ballot or a value.
    pub(crate) fn new(at: Time, until: Option<Time>, from: Actor, to: Actor) -> TraceStep {
        TraceStep { at, until, from, to, ballot: None, value: None, reported: Vec::new() }
    }
}

/// A value that an acceptor has accepted, and does not know to be decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReportedValue {
    pub slot: Slot,
    /// The ballot in which the value was accepted.
    pub ballot: Ballot,
    /// The first transfer of the value, if it has one.
    pub transfer: Option<Transfer>,
}

/// Returns the accepted values that a message reports to a candidate.
pub(crate) fn reported_by(message: &Message) -> Vec<ReportedValue> {
    let Message::Promise(promise) = message else { return Vec::new() };

    let slots = (promise.decided.next().0..).map(Slot);
    let votes = slots.zip(&promise.votes);
    votes
        .map(|(slot, (ballot, value))| ReportedValue {
            slot,
            ballot: *ballot,
            transfer: first_transfer(value),
        })
        .collect()
}

/// The ballot that a message belongs to. For a refusal, it is the ballot that the sender has
/// promised.
pub(crate) fn ballot_of(message: &Message) -> Option<Ballot> {
    match message {
        Message::Promise(m) => Some(m.ballot),
        Message::Accepted(m) => Some(m.ballot),
        Message::HeartbeatReply(m) => Some(m.ballot),
        Message::Refuse(m) => Some(m.promised),
        other => other.senders_ballot(),
    }
}

named_enum! {
    /// The meaning of a step for a row. The page has a text for each.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    pub(crate) enum Role {
        Request,
        Answer,
        /// The server refused the request and proposed nothing of it.
        NotLeader,
        NoQuorum,
        /// The server refused a coordinator's request for another reason.
        Refused,
        Unsure,
        Accept,
        /// Like `Accept`, for a slot that is already decided.
        AcceptDecided,
        Accepted,
        /// A server syncs its vote for a slot.
        Disk,
        /// A message tells a server that a slot is decided.
        Decided,
        Applied,
        Heartbeat,
        HeartbeatReply,
        /// A server begins to finish a transaction that another coordinator left unfinished (T4).
        Recovering,
        PreVote,
        PreVoteReply,
        /// A candidate asks for promises. This is the prepare of Paxos, not that of two-phase
        /// commit.
        Prepare,
        Promise,
        /// A server refuses a Paxos message of a peer.
        Refuse,
        Resign,
        Leads,
        Down,
        Up,
        /// A coordinator asks a server whether it leads.
        Probe,
        /// A read waits for the outcome of a transaction that has locked its account (T6).
        ReadWaits,
        /// A server sends decided slots to one that lags.
        CatchUp,
        /// A new leader has found a value in phase 1, and must propose it again (P2).
        Adopts,
        /// Like `Accept` and `Accepted`, for such a value.
        AcceptAdopted,
        AcceptedAdopted,
        /// A server replaces a value that it had accepted, and that was never decided.
        Overwrites,
    }
}

impl Role {
    pub(crate) fn of(response: &ShardResponse) -> Role {
        match response {
            ShardResponse::Refused { why: ServerRefusal::NotLeader(_), .. } => Role::NotLeader,
            ShardResponse::Refused { why: ServerRefusal::NoQuorum, .. } => Role::NoQuorum,
            ShardResponse::Refused { .. } => Role::Refused,
            ShardResponse::Unsure { .. } => Role::Unsure,
            _ => Role::Answer,
        }
    }
}

/// A step as it occurs in one row: the index of the step, and its role in that row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct RowStep {
    pub step: usize,
    pub role: Role,
    /// The index into the row's acts, if the step belongs to one of them.
    pub act: Option<usize>,
}
