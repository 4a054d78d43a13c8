//! The inputs and outputs of a coordinator.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::config::Lineups;
use crate::base::config::Scope;
use crate::base::types::{Ballot, NodeId, Reason, Session, ShardId, Time, TxnId};
use crate::calls::op::Op;
use crate::calls::outcome::Outcome;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::two_phase::CommitEvent;

/// Identifies a pipeline: a sequence of operations that take effect in their order. The caller
/// chooses the number.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PipelineId {
    pub number: u64,
    pub mode: PipelineMode,
}

/// The kinds of pipelines. `UntilUnknown` and `UntilRefused` can stop early. Such a pipeline has
/// only transactions of named accounts, and gets all of them in one turn.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PipelineMode {
    /// As many transactions as possible are sent before their predecessors are answered.
    Overlapping,
    /// No transaction is sent before a cross-shard predecessor is answered. The pipeline then never
    /// meets its own locks, and the logs show no needless attempts.
    LocalOverlap,
    /// The pipeline stops at a transaction that has to be submitted again, so that the caller can
    /// resubmit in order (O4).
    UntilUnknown,
    /// Each transaction takes effect only if all earlier ones have, whatever their accounts are
    /// (O4).
    UntilRefused,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// Submits an operation. The caller chooses `tag`, and the answer carries it.
    Submit {
        tag: u64,
        op: Op,
    },
    /// Like `Submit`, in order with the earlier operations of a pipeline (O1).
    Enqueue {
        pipeline: PipelineId,
        tag: u64,
        op: Op,
    },
    Link(LinkEvent),
    /// The callers have stopped waiting for the operations with these tags, so no transaction among
    /// them may begin to take effect (Q2).
    GiveUp(BTreeSet<u64>),
    /// The server to contact first in its shard. If the shard has no leader, this server campaigns.
    Hint(NodeId),
    /// Some clusters may have other servers than this coordinator knows.
    Lineups(Lineups),
    /// The complete list of the servers that are reported to be down. It only shortens the search
    /// for leaders.
    Absent(Vec<NodeId>),
    /// Like `Absent`, for the servers that run, but cannot reach a majority of their cluster.
    CutOff(Vec<NodeId>),
    /// The complete list of the shards that are reported to have a live majority. No operation
    /// fails because such a shard is slow, so the sender has to limit its own wait (T8).
    LiveShards(Vec<ShardId>),
    /// Marks a newly opened session as used. When the bank needs capacity, unused sessions expire
    /// first, and a program may not use its session for a long time.
    Claim(Session),
    /// Opens the coordinator's session now, and not with its first transaction.
    OpenSession,
    /// Sends new transactions and reads of this server's shard to it, as a client with outdated
    /// knowledge would. These requests do not time out.
    AssumeLeader(NodeId),
    /// Stops waiting for all assumed leaders.
    EndAssumptions,
    /// Ends a turn: the coordinator acts on the turn's inputs and on its timeouts.
    TurnEnd,
}

/// An event on the connections to the servers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum LinkEvent {
    Response {
        from: NodeId,
        response: ShardResponse,
    },
    /// A connection to this server is open. Without one, nothing is sent to a server.
    Connected(NodeId),
    /// The connection was closed, or could not be opened. Requests that were sent on it may or may
    /// not have arrived.
    Disconnected(NodeId),
    /// The request did not fit into the connection's send buffer, so it was not sent (Q1).
    Unsent {
        to: NodeId,
        request: u64,
    },
}

impl From<LinkEvent> for Input {
    fn from(event: LinkEvent) -> Input {
        Input::Link(event)
    }
}

/// The answer to a submitted operation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct OpAnswer {
    pub tag: u64,
    pub outcome: Outcome,
    /// The reason why no copy of a transaction from this coordinator can take effect, if it was
    /// refused before it was sent. With a key or an id, the outcome is still unknown (T8).
    pub unsent: Option<Reason>,
    /// When the operation was first sent to a server, `None` if it never was.
    pub first_sent: Option<Time>,
    pub retries: Retries,
    /// The scope of a transaction, if this answer comes from its group.
    pub scope: Option<Scope>,
}

impl OpAnswer {
    #[inline(always)]
    pub(crate) fn new(tag: u64, outcome: Outcome, first_sent: Option<Time>) -> OpAnswer {
        OpAnswer { tag, outcome, unsent: None, first_sent, retries: Retries::default(), scope: None }
    }
}

/// Statistics on the retries of a transaction that met locks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Retries {
    pub count: u32,
    /// The total time from each abort until the next attempt was sent, in microseconds.
    pub paused_us: u32,
}

impl Retries {
    pub fn paused(self) -> Duration {
        Duration::from_micros(self.paused_us.into())
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum CoordinatorEvent {
    SessionOpened(Session),
    /// The session's window of sequence numbers cannot advance, so the coordinator leaves the
    /// session and opens another.
    SessionRenewed,
    /// The coordinator has given up its session, and opens another (T7). A shard has closed the
    /// session or let it expire, another client uses the same ids, or a shard has contradicted an
    /// outcome.
    SessionLost {
        session: Session,
        expired: bool,
    },
    /// This many transactions failed only because of other transactions in progress, and are
    /// retried under new ids.
    Repeating {
        transfers: usize,
    },
    /// This many transactions failed a guard, and return to their pipelines (O2).
    PutOff {
        transfers: usize,
    },
    /// No shard remembers the `count` transactions from `id` on, so their outcomes are lost
    /// permanently.
    Forgotten {
        id: TxnId,
        count: u32,
    },
    LeaderFound {
        shard: ShardId,
        leader: NodeId,
        ballot: Ballot,
    },
    NoQuorum {
        shard: ShardId,
    },
    /// A request to `shard` has failed or timed out, and its tasks are queued to be sent again.
    Retrying {
        shard: ShardId,
        tasks: usize,
    },
    Commit(CommitEvent),
    /// A server's answer violates the protocol.
    Protocol {
        from: NodeId,
        what: String,
    },
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Output {
    pub send: Vec<(NodeId, ShardRequest)>,
    /// Servers to connect to. Each is listed again until the connection is open.
    pub connect: Vec<NodeId>,
    pub answers: Vec<OpAnswer>,
    pub events: Vec<CoordinatorEvent>,
}

impl Output {
    /// Takes back a processed list of answers to reuse its allocation, which can be megabytes after
    /// a busy turn.
    pub(crate) fn reuse(&mut self, mut answers: Vec<OpAnswer>) {
        if self.answers.capacity() == 0 {
            answers.clear();
            self.answers = answers;
        }
    }

    /// Answers an operation for which nothing was sent to a server.
    pub(super) fn answer(&mut self, tag: u64, outcome: impl Into<Outcome>) {
        self.answer_sent(tag, outcome, None);
    }

    /// Answers a transaction that is not sent because of `why`.
    pub(super) fn answer_unsent(&mut self, tag: u64, outcome: impl Into<Outcome>, why: Reason) {
        self.answers.push(OpAnswer { unsent: Some(why), ..OpAnswer::new(tag, outcome.into(), None) });
    }

    #[inline(always)]
    pub(super) fn answer_sent(&mut self, tag: u64, outcome: impl Into<Outcome>, first_sent: Option<Time>) {
        self.answers.push(OpAnswer::new(tag, outcome.into(), first_sent));
    }
}
