//! The messages between a coordinator and the servers of a shard. Here, *client* means the sender
//! of a request, which may be a server that recovers a transaction.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::command::ShardTime;
use crate::bank::{BlockResult, Fingerprint};
use crate::base::config::Cut;
use crate::base::types::{AccountId, Ballot, NodeId, Reason, ShardId, Slot, TxnId, Value};
pub use crate::calls::op::Detail;
use crate::calls::statement::Statement;
use crate::ledger::{Account, AccountInfo, Query, Reading, Stamp, Unread};

/// A message from a client to a server. The client numbers its requests in the field `request`, and
/// each response carries the same number.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ShardRequest {
    /// Submits blocks to the shard's log; see [`crate::bank::command`]. All of them go into one
    /// slot, in this order.
    Submit { request: u64, blocks: Value },
    /// Asks whether the server leads. The leader answers after a majority has confirmed it, as for
    /// a read (P5). If `campaign` is set, a server without a leader campaigns at once.
    Probe { request: u64, campaign: bool },
    /// Asks for this shard's record of a transaction. Unlike a fence, this changes nothing.
    Status { request: u64, id: TxnId },
    /// Asks the leader for the balance of a numbered account.
    Read { request: u64, account: AccountId, detail: Detail },
    /// Asks any server for its own balance of a numbered account, which may be stale.
    LocalRead { request: u64, account: AccountId },
    /// Asks for the latest `count` transfers of an account. The shard's core answers it like a read
    /// [with the reserved money](Detail::WithReserved), and the server then reads the transfers
    /// from its log.
    Statement { request: u64, account: AccountId, count: u32 },
    /// Asks for the shard's time. The deadlines of attempts with idempotency keys, and the ends of
    /// reservations, are based on that time.
    Clock { request: u64 },
    /// Asks whether an idempotency key of a numbered account has been used. `key` is its hash. If
    /// `ends_reservation` is set, an open reservation under the key is not reported as a use.
    Key { request: u64, key: u128, ends_reservation: bool },
    /// Like [`ShardRequest::Read`], for a named account or this shard's part of `world`. If
    /// `settled` is set, the answer waits only until the account is settled up to that stamp (L6).
    /// `range_code` is the [range of buckets](crate::base::config::BucketMap::range_code) that the
    /// sender assumes the shard to own (G7).
    Account { request: u64, account: Account, settled: Option<Stamp>, range_code: u16 },
    /// One round of a query about the history of named accounts. `range_code` is as in
    /// [`ShardRequest::Account`].
    Books { request: u64, ask: QueryRound, range_code: u16 },
    /// Asks any server for the confirmed bytes of its journal from the offset `position` on (G1).
    /// `event` is the offset of an event that begins at or shortly before `position`.
    Journal { request: u64, event: u64, position: u64 },
}

/// One round of a query about the history of named accounts (J4).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum QueryRound {
    /// Asks for the shard's time as soon as it reaches the stamp `from`, or after `wait_ms` at the
    /// latest.
    Watch { from: Stamp, wait_ms: u64 },
    /// Asks for the shard's time, once that time has reached every acknowledged transaction that is
    /// relevant to the query.
    Time(Arc<Query>),
    /// Evaluates the query at the stamp `at`, which some shard or clock has reached. If `at` is
    /// `None`, no other shard takes part, and this shard chooses the stamp.
    Read { query: Arc<Query>, at: Option<Stamp> },
    /// Like `Read`, for a stream with a [cursor](Query::cursor). If the cursor
    /// follows the last restore and is not a stamp in this shard's journal, the page begins with
    /// that restore (J5).
    Resume { query: Arc<Query>, at: Stamp },
    /// Like `Read` or `Resume`, for a query that [names a stamp](Query::named_stamp).
    /// The answer is [`Unread::Copied`] if this shard has no entry with that stamp, and
    /// imported entries follow it (L9).
    CheckedRead { query: Arc<Query>, at: Option<Stamp> },
}

impl QueryRound {
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            QueryRound::Watch { .. } => true,
            QueryRound::Time(query) => query.is_valid(),
            QueryRound::Resume { query, at } => query.cursor().is_some() && *at <= Stamp::MAX,
            QueryRound::Read { query, at } | QueryRound::CheckedRead { query, at } => {
                query.is_valid() && at.is_none_or(|at| at <= Stamp::MAX)
            }
        }
    }
}

/// The answer to a [`QueryRound`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum QueryRoundAnswer {
    /// The shard's time, and the wall-clock time of its cluster or 0, in nanoseconds.
    Time { time: u64, wall: u64 },
    /// The shard's part of the answer.
    Reading(Reading),
}

impl ShardRequest {
    pub fn number(&self) -> u64 {
        match self {
            ShardRequest::Submit { request, .. }
            | ShardRequest::Read { request, .. }
            | ShardRequest::Status { request, .. }
            | ShardRequest::Journal { request, .. }
            | ShardRequest::Clock { request }
            | ShardRequest::LocalRead { request, .. }
            | ShardRequest::Statement { request, .. }
            | ShardRequest::Account { request, .. }
            | ShardRequest::Key { request, .. }
            | ShardRequest::Books { request, .. }
            | ShardRequest::Probe { request, .. } => *request,
        }
    }
}

/// A message from a server to a client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ShardResponse {
    /// The blocks are decided and applied. There is one result for each, in order.
    Done { request: u64, results: Vec<BlockResult> },
    /// The server proposed nothing of the request.
    Refused { request: u64, why: ServerRefusal },
    /// The request may or may not take effect. After proposing it, the server lost the leadership,
    /// or other servers contradicted its state (P4).
    Unsure { request: u64 },
    /// This server leads, and a majority confirmed that after the probe arrived. Its shard follows
    /// the rules of `level` or a higher level, and has `cuts` in its journal (G6).
    Leading { request: u64, ballot: Ballot, decided: Slot, level: u32, cuts: Vec<Cut> },
    /// This shard's record of a transaction. `status` is the code of its [`crate::bank::Status`],
    /// or `None` if no block ever referred to it. `name` is the fingerprint of its transfers if a
    /// client chose the id. `participants` is set while it is in doubt.
    Status { request: u64, status: Option<u8>, name: Option<Fingerprint>, participants: Option<Vec<ShardId>> },
    /// The answer to a read. `reserved` is set if the read succeeded and asked for the reserved
    /// money.
    Balance { request: u64, balance: Result<u64, Reason>, reserved: Option<u64> },
    /// The latest transfers of an account.
    Statement { request: u64, statement: Statement },
    /// The shard's time, and whether its table of idempotency keys is full.
    Clock { request: u64, now: ShardTime, is_full: bool },
    /// The answer to [`ShardRequest::Key`].
    Key { request: u64, is_used: bool },
    /// The answer to [`ShardRequest::Account`].
    Account { request: u64, info: Result<Box<AccountInfo>, Reason> },
    /// The answer to [`ShardRequest::Books`].
    Books { request: u64, told: Box<Result<QueryRoundAnswer, Unread>> },
    /// The shard owns a different range of buckets than the read of named accounts assumed. `cuts`
    /// are the cuts in its journal (G7).
    Moved { request: u64, cuts: Vec<Cut> },
    /// The answer to [`ShardRequest::Journal`]. The last complete event ends at the offset
    /// `boundary`.
    Journal { request: u64, position: u64, bytes: Value, boundary: u64 },
}

impl ShardResponse {
    /// The shard's part of the answer to a query, if the response has one.
    pub(crate) fn reading(&self) -> Option<&Reading> {
        let ShardResponse::Books { told, .. } = self else { return None };
        if let Ok(QueryRoundAnswer::Reading(reading)) = &**told { Some(reading) } else { None }
    }

    pub fn number(&self) -> u64 {
        match self {
            ShardResponse::Done { request, .. }
            | ShardResponse::Journal { request, .. }
            | ShardResponse::Balance { request, .. }
            | ShardResponse::Status { request, .. }
            | ShardResponse::Leading { request, .. }
            | ShardResponse::Refused { request, .. }
            | ShardResponse::Clock { request, .. }
            | ShardResponse::Statement { request, .. }
            | ShardResponse::Account { request, .. }
            | ShardResponse::Moved { request, .. }
            | ShardResponse::Key { request, .. }
            | ShardResponse::Books { request, .. }
            | ShardResponse::Unsure { request } => *request,
        }
    }
}

/// Why a server refused a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ServerRefusal {
    /// This server does not lead. The value is the leader as far as this server knows, or `None` if
    /// there is no leader yet.
    NotLeader(Option<NodeId>),
    /// This server has received nothing from a majority for an election timeout.
    NoQuorum,
    /// The server's queue is full, or other servers contradict its state and it waits for a
    /// majority (P4).
    Busy,
    /// The blocks are malformed, or belong to another shard.
    Malformed(String),
    /// The disks of a majority have no space for the request. The shard still accepts reads, and
    /// everything that releases locks.
    StorageFull,
}
