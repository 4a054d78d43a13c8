//! The messages between clients and servers. A server that recovers a transaction is a client, too.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::command::ShardTime;
use crate::bank::numbered::statement::Statement;
use crate::bank::{BlockResult, Fingerprint};
use crate::base::config::Cut;
use crate::base::types::{AccountId, Ballot, NodeId, Reason, ShardId, Slot, TxnId, Value};
use crate::ledger::{Account, AccountInfo, Query, Reading, Stamp, Unread};

/// A message from a client to a server. The client numbers its requests, and each response repeats
/// the number.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Blocks for the shard's log, see [`crate::bank::command`]. All of them get into one slot, in
    /// this order.
    Submit { request: u64, blocks: Value },
    /// Asks whether the server leads. The leader answers after a majority has confirmed it, as for
    /// a read (P5). If `campaign` is set, a server without a leader campaigns at once.
    Probe { request: u64, campaign: bool },
    /// Asks what this shard knows about a transaction. In contrast to a fence, this changes
    /// nothing.
    Status { request: u64, id: TxnId },
    /// Asks the leader for the balance of a numbered account.
    Read { request: u64, account: AccountId, detail: Detail },
    /// Asks any server for its own balance of a numbered account, which may be stale.
    LocalRead { request: u64, account: AccountId },
    /// Asks for the last transfers of an account. The core answers as to a read
    /// [with the reserved money](Detail::WithReserved), and the server reads the transfers from its
    /// log.
    Statement { request: u64, account: AccountId, count: u32 },
    /// Asks for the time of the shard, which limits attempts with keys, and from which reservations
    /// are counted.
    Clock { request: u64 },
    /// Asks whether an attempt has taken the key of a numbered account with this hash. An open
    /// reservation does not count for a request that would end it.
    Key { request: u64, key: u128, ends_reservation: bool },
    /// Like [`Request::Read`], for a named account or this shard's part of `world`. With a stamp,
    /// the answer waits only until the account is settled up to there (L6). The sender assumes
    /// that the shard has this [range](crate::base::config::BucketMap::range_code) (G7).
    Account { request: u64, account: Account, settled: Option<Stamp>, range_code: u16 },
    /// One step of a question about the past of named accounts, with the same assumption.
    Books { request: u64, ask: Ask, range_code: u16 },
    /// Asks any server for the confirmed bytes of its journal from a position on (G1). An `event`
    /// begins there, or shortly before.
    Journal { request: u64, event: u64, position: u64 },
}

/// How much a read of a numbered account tells.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Detail {
    Balance,
    /// The balance, and the money that is reserved beside it.
    WithReserved,
}

/// The steps of a question about the past (J4).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Ask {
    /// Tell the shard's time as soon as it reaches a stamp, or after at most so long.
    Watch { from: Stamp, wait_ms: u64 },
    /// Tell the shard's time, when that has reached every acknowledged transaction that matters.
    Time(Arc<Query>),
    /// Answer for a moment that some shard or clock has reached. Without one, the shard chooses it,
    /// because no other shard is asked.
    Read { query: Arc<Query>, at: Option<Stamp> },
    /// Like `Read`, for a stream with a [cursor](Query::cursor), from level 6 on. If the cursor
    /// follows the last restore and is no stamp of this shard's journal, the page begins with that
    /// restore (J5).
    Resume { query: Arc<Query>, at: Stamp },
}

impl Ask {
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Ask::Watch { .. } => true,
            Ask::Time(query) => query.is_valid(),
            Ask::Resume { query, at } => query.cursor().is_some() && *at <= Stamp::MAX,
            Ask::Read { query, at } => query.is_valid() && at.is_none_or(|at| at <= Stamp::MAX),
        }
    }
}

/// The answer to an [`Ask`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Told {
    /// The time of the shard, and the wall time of its cluster or 0.
    Time { time: u64, wall: u64 },
    /// The shard's part of the answer.
    Reading(Reading),
}

impl Request {
    pub fn number(&self) -> u64 {
        match self {
            Request::Submit { request, .. }
            | Request::Read { request, .. }
            | Request::Status { request, .. }
            | Request::Journal { request, .. }
            | Request::Clock { request }
            | Request::LocalRead { request, .. }
            | Request::Statement { request, .. }
            | Request::Account { request, .. }
            | Request::Key { request, .. }
            | Request::Books { request, .. }
            | Request::Probe { request, .. } => *request,
        }
    }
}

/// A message from a server to a client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Response {
    /// The blocks are decided and applied. There is one result for each, in order.
    Done { request: u64, results: Vec<BlockResult> },
    /// The server proposed nothing of the request.
    Refused { request: u64, why: Refusal },
    /// The request may or may not take effect. After proposing it, the server lost the leadership,
    /// or other servers contradicted its state (P4).
    Unsure { request: u64 },
    /// This server leads, and a majority confirmed it after the probe arrived. Its shard has rules
    /// of this level, or of a higher one by now, and has these cuts in its journal (G6).
    Leading { request: u64, ballot: Ballot, decided: Slot, level: u32, cuts: Vec<Cut> },
    /// This shard's record of a transaction: the code of its [`crate::bank::Status`], or
    /// `None` if no block ever referred to it; its transfer, if a client chose the id; and its
    /// participants while it is in doubt.
    Status { request: u64, status: Option<u8>, name: Option<Fingerprint>, participants: Option<Vec<ShardId>> },
    /// The answer to a read. It has the reserved money if the read has succeeded and asked for it.
    Balance { request: u64, balance: Result<u64, Reason>, reserved: Option<u64> },
    /// The last transfers of an account.
    Statement { request: u64, statement: Statement },
    /// The time of the shard, and whether it remembers as many keys as it may.
    Clock { request: u64, now: ShardTime, is_full: bool },
    /// The answer to [`Request::Key`].
    Key { request: u64, is_used: bool },
    /// The answer to [`Request::Account`].
    Account { request: u64, info: Result<Box<AccountInfo>, Reason> },
    /// The answer to [`Request::Books`].
    Books { request: u64, told: Box<Result<Told, Unread>> },
    /// The shard has another range than a question about named accounts assumes. These are the cuts
    /// in its journal (G7).
    Moved { request: u64, cuts: Vec<Cut> },
    /// The answer to [`Request::Journal`]. Its last whole event ends at `boundary`.
    Journal { request: u64, position: u64, bytes: Value, boundary: u64 },
}

impl Response {
    pub fn number(&self) -> u64 {
        match self {
            Response::Done { request, .. }
            | Response::Journal { request, .. }
            | Response::Balance { request, .. }
            | Response::Status { request, .. }
            | Response::Leading { request, .. }
            | Response::Refused { request, .. }
            | Response::Clock { request, .. }
            | Response::Statement { request, .. }
            | Response::Account { request, .. }
            | Response::Moved { request, .. }
            | Response::Key { request, .. }
            | Response::Books { request, .. }
            | Response::Unsure { request } => *request,
        }
    }
}

/// Why a server refused a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// Another server leads, as far as this one knows. `None` if there is no leader yet.
    NotLeader(Option<NodeId>),
    /// This server has not heard from a majority for an election time-out.
    NoQuorum,
    /// The server's queue is full, or other servers contradict its state and it waits for a
    /// majority (P4).
    Busy,
    /// The blocks are malformed, or belong to another shard.
    Malformed(String),
    /// The disks of a majority lack space for the request. The shard still accepts reads, and
    /// everything that frees locks.
    StorageFull,
}
