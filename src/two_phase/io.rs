//! The inputs and outputs of a coordinator.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::bank::Fingerprint;
use crate::bank::command::Span;
use crate::base::types::{Ballot, NodeId, Session, ShardId, Time, TxnId};
use crate::two_phase::message::{Request, Response};
use crate::two_phase::op::{Op, Outcome};

/// Names a pipeline. Its caller chooses the number.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PipelineId {
    pub number: u64,
    pub mode: PipelineMode,
}

/// The kinds of pipelines. One that can stop has only transactions of named accounts, gets all of
/// them in one turn, and tells [`Outcome::Repeated`] from a first success.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PipelineMode {
    /// As many transactions as possible are sent ahead of the answers to their predecessors.
    Overlapping,
    /// None is sent ahead of a transaction across shards. The pipeline never meets its own locks
    /// then, and the logs show no needless attempts.
    LocalOverlap,
    /// It stops when a transaction has to be submitted again, so that the caller can do that in
    /// order (O4).
    UntilUnknown,
    /// Each transaction takes effect only if all earlier ones have, whatever their accounts are
    /// (O4).
    UntilRefused,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// The caller chooses `tag`, and the answer returns it.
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
    Response {
        from: NodeId,
        response: Response,
    },
    /// A connection to this server is open. Without one, nothing is sent to a server.
    Connected(NodeId),
    /// The connection was closed, or could not be opened. Requests that were sent on it may or may
    /// not have arrived.
    Disconnected(NodeId),
    /// The buffer of the connection had no room for this request, so it was not sent (Q1).
    Unsent {
        to: NodeId,
        request: u64,
    },
    /// Nobody waits any longer for the operations with these tags, so no transaction among them may
    /// begin to take effect (Q2).
    GiveUp(BTreeSet<u64>),
    /// The server to ask first in its shard. If the shard has no leader, this server campaigns.
    Hint(NodeId),
    /// These servers of the bank are said to be down, and no others. That only shortens searches.
    Absent(Vec<NodeId>),
    /// Report a session that was just opened as used. Where room is needed, unused sessions expire
    /// first, and a program may take long before it uses its own.
    Claim(Session),
    /// Finish a transaction that is in doubt in its participant `home` (T4).
    Recover {
        id: TxnId,
        /// What the id stands for, if a client chose it.
        fingerprint: Option<Fingerprint>,
        participants: Vec<ShardId>,
        home: ShardId,
    },
    /// Let a session of this server's shard expire (T7). If there is no span of `expired` ones
    /// around it, `live` has the older sessions that have not expired.
    Retire {
        session: Session,
        live: Vec<Session>,
        expired: Option<Span>,
        /// The number of clusters that the shard counts (G2).
        clusters: u16,
    },
    /// Stop all recoveries: this server lost the leadership, or leads in another ballot.
    Abandon,
    /// The end of a turn: act on its inputs and on the time.
    TurnEnd,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Answer {
    pub tag: u64,
    pub outcome: Outcome,
    /// When the operation was first sent to a server, `None` if it never was.
    pub first_sent: Option<Time>,
    pub retries: Retries,
}

/// The further attempts of a transaction that met locks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Retries {
    pub count: u32,
    /// The time from each abort until the next attempt was sent, in total.
    pub paused_us: u32,
}

impl Retries {
    pub fn paused(self) -> Duration {
        Duration::from_micros(self.paused_us.into())
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    SessionOpened(Session),
    /// The window of the session cannot move, so another session replaces it.
    SessionRenewed,
    /// A shard has closed the session, or let it expire. Another session replaces it (T7).
    SessionLost {
        session: Session,
        expired: bool,
    },
    /// These transfers failed only because of others in progress, and are repeated.
    Repeating {
        transfers: usize,
    },
    /// These guarded transactions return to their pipelines (O2).
    PutOff {
        transfers: usize,
    },
    /// No shard remembers these transactions, so their outcomes are lost for good.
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
    Retrying {
        shard: ShardId,
        tasks: usize,
    },
    Fencing {
        id: TxnId,
        count: u32,
    },
    Recovered {
        id: TxnId,
        commit: bool,
    },
    RecoveryDropped {
        id: TxnId,
    },
    /// This leader lets a session expire (T7).
    Retiring {
        session: Session,
    },
    /// A transaction of the session is still in doubt in this shard.
    RetirementWaits {
        session: Session,
        shard: ShardId,
    },
    RetirementDropped {
        session: Session,
    },
    /// No shard knows the session any more.
    SessionExpired {
        session: Session,
    },
    /// A server's answer violates the protocol.
    Protocol {
        from: NodeId,
        what: String,
    },
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Output {
    pub send: Vec<(NodeId, Request)>,
    /// Servers to connect to. Each is listed again until the connection is open.
    pub connect: Vec<NodeId>,
    pub answers: Vec<Answer>,
    pub events: Vec<Event>,
}

impl Output {
    /// Lets later answers use the memory of earlier ones, which a busy turn has by the megabyte.
    pub(crate) fn reuse(&mut self, mut answers: Vec<Answer>) {
        if self.answers.capacity() == 0 {
            answers.clear();
            self.answers = answers;
        }
    }

    /// Answers an operation of which nothing was sent.
    pub(super) fn answer(&mut self, tag: u64, outcome: Outcome) {
        self.answers.push(Answer { tag, outcome, first_sent: None, retries: Retries::default() });
    }
}
