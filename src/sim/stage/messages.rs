//! The names and descriptions of messages. The names are those of the arrows in a trace.

use std::fmt;

use super::steps::{Purpose, Step, local_outcome, refusal};
use super::{Stage, Topic};
use crate::bank::{BlockResult, TxnStatus, command};
use crate::base::types::{NodeId, Slot, Value};
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::paxos::Message;
use crate::shard::PeerMessage;
use crate::sim::checks::acceptances::acknowledgement;
use crate::sim::world::network::{Endpoint, Packet};
use crate::sim::world::text;

/// A name by which a story selects messages. A message may have several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Name {
    PreVote,
    PreVoteReply,
    Prepare,
    Promise,
    Nack,
    Accept,
    Accepted,
    Learn,
    Heartbeat,
    HeartbeatReply,
    CatchUp,
    Resign,
    Request,
    Read,
    Reply,
    Refused,
    Unsure,
    VoteRequest,
    Vote,
    Yes,
    No,
    Commit,
    Abort,
    Ack,
    Query,
    Done,
}

/// The ends between which messages of one name travel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    WithinCluster,
    FromCoordinator,
    /// From a coordinator, or from a server that finishes a transaction in its place.
    ToServer,
    FromServer,
}

impl Name {
    pub(crate) const ALL: [(Name, &str, Route); 26] = [
        (Name::PreVote, "PreVote", Route::WithinCluster),
        (Name::PreVoteReply, "PreVoteReply", Route::WithinCluster),
        (Name::Prepare, "Prepare", Route::WithinCluster),
        (Name::Promise, "Promise", Route::WithinCluster),
        (Name::Nack, "Nack", Route::WithinCluster),
        (Name::Accept, "Accept", Route::WithinCluster),
        (Name::Accepted, "Accepted", Route::WithinCluster),
        (Name::Learn, "Learn", Route::WithinCluster),
        (Name::Heartbeat, "Heartbeat", Route::WithinCluster),
        (Name::HeartbeatReply, "HeartbeatReply", Route::WithinCluster),
        (Name::CatchUp, "Catch-up", Route::WithinCluster),
        (Name::Resign, "Resign", Route::WithinCluster),
        (Name::Request, "Request", Route::FromCoordinator),
        (Name::Read, "Read", Route::FromCoordinator),
        (Name::Reply, "Reply", Route::FromServer),
        (Name::Refused, "Refused", Route::FromServer),
        (Name::Unsure, "Unsure", Route::FromServer),
        (Name::VoteRequest, "PREPARE", Route::FromCoordinator),
        (Name::Vote, "VOTE", Route::FromServer),
        (Name::Yes, "VOTE YES", Route::FromServer),
        (Name::No, "VOTE NO", Route::FromServer),
        (Name::Commit, "COMMIT", Route::ToServer),
        (Name::Abort, "ABORT", Route::ToServer),
        (Name::Ack, "ACK", Route::FromServer),
        (Name::Query, "QUERY", Route::ToServer),
        (Name::Done, "DONE", Route::FromServer),
    ];

    pub(crate) fn word(self) -> &'static str {
        Name::ALL.iter().find(|(name, ..)| *name == self).expect("every name is listed").1
    }
}

/// A message as a story sees it.
pub(super) struct Label {
    pub from: Endpoint,
    pub to: Endpoint,
    pub topic: Topic,
    /// Empty for bookkeeping.
    pub names: Vec<Name>,
    parts: Vec<String>,
    /// Whether a timer sends this message again and again.
    pub repeats: bool,
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} → {}  {}", self.from, self.to, self.parts.join("; "))
    }
}

impl Label {
    fn new(from: Endpoint, to: Endpoint) -> Label {
        Label { from, to, topic: Topic::Protocol, names: Vec::new(), parts: Vec::new(), repeats: false }
    }

    fn add(&mut self, name: Name, details: impl fmt::Display) {
        let protocol = if name.word().contains(char::is_lowercase) { "" } else { "2PC " };
        self.parts.push(format!("{protocol}{} {details}", name.word()).trim_end().into());
        self.names.push(name);
        if matches!(name, Name::Yes | Name::No) {
            self.names.push(Name::Vote);
        }
    }

    /// Makes a message of which nothing has been described bookkeeping.
    fn or_bookkeeping(mut self, text: impl FnOnce() -> String) -> Label {
        if self.parts.is_empty() {
            self.topic = Topic::Bookkeeping;
            self.parts.push(text());
        }
        self
    }
}

impl Stage {
    /// Describes a packet. Returns `None` for those that a story never shows, such as the opening
    /// of a connection.
    pub(super) fn label(&self, from: Endpoint, to: Endpoint, packet: &Packet) -> Option<Label> {
        match (packet, from, to) {
            (Packet::Peer(message), Endpoint::Server(from), Endpoint::Server(to)) => {
                self.peer_label(from, to, message)
            }
            (Packet::Request(_, request) | Packet::Late(request), ..) => {
                Some(self.request_label(from, to, request))
            }
            (Packet::Response(_, response), ..) => Some(self.response_label(from, to, response)),
            _ => None,
        }
    }

    pub(super) fn peer_label(&self, from: NodeId, to: NodeId, message: &PeerMessage) -> Option<Label> {
        let mut label = Label::new(Endpoint::Server(from), Endpoint::Server(to));
        match message {
            PeerMessage::Paxos(message) => self.describe_paxos(&mut label, to, message),
            PeerMessage::WholeCopy(_) => {
                label.parts.push("I have a whole copy".into());
                label.repeats = true;
            }
            _ if text::is_chatter(message) => return None,
            _ => {}
        }
        Some(label.or_bookkeeping(|| text::peer_message(message)))
    }

    fn describe_paxos(&self, label: &mut Label, to: NodeId, message: &Message) {
        match message {
            Message::PreVote(_) => label.add(Name::PreVote, ""),
            Message::PreVoteReply(m) => label.add(Name::PreVoteReply, if m.granted { "yes" } else { "no" }),
            Message::Prepare(m) => label.add(Name::Prepare, format_args!("ballot {}", m.ballot)),
            Message::Promise(m) => {
                let mut text = format!("ballot {}", m.ballot);
                if let Some(slot) = self.news_for(to, m.decided) {
                    text += &format!(", slot {slot} is decided");
                }
                for (slot, ballot, value) in m.remembered_votes() {
                    text += &self.transactions.vote_clause(slot, ballot, value);
                }
                label.add(Name::Promise, text);
            }
            Message::Refuse(m) => {
                label.add(Name::Nack, format_args!("ballot {}, promised {}", m.ballot, m.promised));
            }
            Message::Accept(m) => {
                if let Some(slots) = self.describe_slots(m.first, m.values.iter()) {
                    label.add(Name::Accept, format_args!("ballot {}, {slots}", m.ballot));
                }
            }
            Message::Accepted(m) if self.has_transaction(to, m.position) => {
                label.add(Name::Accepted, format_args!("ballot {}, slot {}", m.ballot, m.position));
            }
            Message::Fetch(m) => label.add(Name::CatchUp, format_args!("wanted from slot {} on", m.from)),
            Message::Entries(m) => {
                let slots = self.describe_slots(m.first, m.entries.iter().map(|(_, value)| value));
                label.add(Name::CatchUp, slots.as_deref().unwrap_or("with bookkeeping"));
            }
            Message::Snapshot(info) => {
                label.add(Name::CatchUp, format_args!("snapshot of slot {}", info.slot))
            }
            Message::Resign { ballot } if ballot.leader().is_none() => {
                label.add(Name::Resign, format_args!("for epoch {}", ballot.epoch()));
            }
            Message::Resign { ballot } => label.add(Name::Resign, format_args!("ballot {ballot}")),
            _ => {}
        }
        let is_bare = label.parts.is_empty();
        label.repeats =
            is_bare || matches!(label.names[..], [Name::PreVote | Name::PreVoteReply | Name::Nack]);

        // Decisions and acknowledgements also travel with other messages.
        if let Some(slot) = message.decided().and_then(|decided| self.news_for(to, decided))
            && matches!(message, Message::Accept(_) | Message::Heartbeat(_))
        {
            label.add(Name::Learn, format_args!("slot {slot}"));
        }
        if let Some((ballot, position)) = acknowledgement(message)
            && let Some(slot) = self.news_for(to, position).filter(|_| is_bare)
        {
            label.add(Name::Accepted, format_args!("ballot {ballot}, slot {slot}, again"));
        }

        let (name, ballot) = match message {
            Message::Heartbeat(m) => (Name::Heartbeat, m.ballot),
            Message::HeartbeatReply(m) => (Name::HeartbeatReply, m.ballot),
            _ => return,
        };
        if label.parts.is_empty() {
            label.topic = Topic::Heartbeats;
            label.repeats = false;
            label.add(name, format_args!("ballot {ballot}"));
        } else {
            label.names.push(name);
        }
    }

    /// Describes those of the `values` from slot `first` on that have transactions, if any does.
    fn describe_slots<'a>(&self, first: Slot, values: impl Iterator<Item = &'a Value>) -> Option<String> {
        let describe = |(slot, value)| Some(format!("slot {slot}: {}", self.transactions.describe(value)?));
        let slots = Vec::from_iter((first.0..).zip(values).filter_map(describe));
        (!slots.is_empty()).then(|| slots.join(", "))
    }

    pub(super) fn request_label(&self, from: Endpoint, to: Endpoint, request: &ShardRequest) -> Label {
        let mut label = Label::new(from, to);
        match request {
            ShardRequest::Submit { blocks, .. } => {
                for Step { purpose, subject, .. } in self.transactions.steps(blocks) {
                    let name = match purpose {
                        Purpose::Execute => Name::Request,
                        Purpose::Prepare => Name::VoteRequest,
                        Purpose::Fence => Name::Query,
                        Purpose::Commit => Name::Commit,
                        Purpose::Abort => Name::Abort,
                    };
                    label.add(name, subject);
                }
            }
            ShardRequest::Read { account, .. } => label.add(Name::Read, format_args!("account {account}")),
            ShardRequest::Account { account, .. } => label.add(Name::Read, format_args!("account {account}")),
            _ => {}
        }
        label.or_bookkeeping(|| text::request(request))
    }

    pub(super) fn response_label(&self, from: Endpoint, to: Endpoint, response: &ShardResponse) -> Label {
        let mut label = Label::new(from, to);
        match (self.requests.get(&(to, from, response.number())), response) {
            (None, _) => {}
            (Some(ShardRequest::Submit { blocks, .. }), ShardResponse::Done { results, .. }) => {
                self.describe_results(&mut label, blocks, results);
            }
            (_, ShardResponse::Balance { balance: Ok(balance), .. }) => {
                label.add(Name::Reply, format_args!("balance {balance}"));
            }
            (_, ShardResponse::Refused { why: ServerRefusal::NotLeader(Some(leader)), .. }) => {
                label.add(Name::Refused, format_args!("because {leader} leads"));
            }
            (_, ShardResponse::Refused { why, .. }) => {
                let why = match why {
                    ServerRefusal::NotLeader(_) => "it does not lead",
                    ServerRefusal::NoQuorum => "it reaches no majority",
                    ServerRefusal::Busy => "it is busy",
                    ServerRefusal::Malformed(_) => "the request is malformed",
                    ServerRefusal::StorageFull => "the disks are full",
                };
                label.add(Name::Refused, format_args!("because {why}"));
            }
            (_, ShardResponse::Unsure { .. }) => label.add(Name::Unsure, "because it no longer leads"),
            (_, other) => label.add(Name::Reply, text::response(other)),
        }
        label.or_bookkeeping(|| text::response(response))
    }

    fn describe_results(&self, label: &mut Label, blocks: &Value, results: &[BlockResult]) {
        for (block, result) in command::blocks(&blocks.0).flatten().zip(results) {
            let statuses = result.unpack().unwrap_or_default();
            for (Step { purpose, subject, .. }, status) in
                self.transactions.steps_of(block).into_iter().zip(statuses)
            {
                match (purpose, status) {
                    (Purpose::Commit | Purpose::Abort, _) => label.add(Name::Ack, subject),
                    (Purpose::Execute, _) | (_, TxnStatus::Committed) => {
                        label.add(Name::Reply, format_args!("{subject} {}", local_outcome(status)));
                    }
                    (_, TxnStatus::Yes | TxnStatus::YesCommitted | TxnStatus::YesAborted) => {
                        label.add(Name::Yes, subject);
                    }
                    _ if refusal(status).is_some() => label.add(Name::No, subject),
                    (_, TxnStatus::Finished | TxnStatus::Expired) => label.add(Name::Done, subject),
                    _ => label.add(Name::Refused, format_args!("{subject} for now")),
                }
            }
        }
    }
}
