//! Two-phase commit across shards. The votes are the only record of the decision, so no
//! coordinator's death can lose it.
//!
//! The design follows J. Gray and L. Lamport, "Consensus on Transaction Commit" (2006): Paxos
//! decides the vote of each participant, so no crash blocks the others. Here, a vote is a
//! write-once register in the participant's log.
//!
//! # The path of a transaction
//!
//! 1. `Coordinator::submit` (`coordinator.rs`) turns an operation into a valid `Txn`
//!    (`transaction.rs`): a body, which says what happens to the accounts, and an identity, which
//!    is an id, a key or nothing.
//! 2. The transaction waits in the admission queue until it has all that it needs. `admission.rs`
//!    lists these needs. A plain transfer needs only a sequence number.
//! 3. **Prepare.** At the end of the turn, `form_groups` (`prepare.rs`) forms *groups*: consecutive
//!    transactions with the same participants. A group gets one *task* for each participant, which
//!    asks that shard to execute or to vote.
//! 4. `flush` (`send.rs`) sends the tasks of each shard to its leader, as blocks of one request.
//!    The plain transfers of a group share a block, and so do transactions of named accounts. Any
//!    other transaction has one of its own.
//! 5. `on_response` (`responses.rs`) finds the tasks that a response belongs to. `on_votes`
//!    (`prepare.rs`) stores the votes in the group.
//! 6. **Commit.** `evaluate` (`commit.rs`) acts on the votes. Once all are known, `decide` answers
//!    the clients and adds a task for each participant with the outcome (T2, T3).
//! 7. When every participant has confirmed the outcome, `finish` forgets the group, and the marks
//!    may pass its transactions (T7).
//!
//! A transaction inside one shard takes the same path and ends at step 6. For the coordinator, a
//! new kind of transaction is a new `Body` in `transaction.rs`, and an operation that `submit`
//! turns into it.
//!
//! If a shard has no majority or no space, `unavailable.rs` decides what the client hears.
//! `flow_control.rs` holds groups back while a shard has enough to do. `named.rs` routes the
//! transactions of named accounts, and finds their stamps. `cuts.rs` finds out about splits.
//!
//! # The parts
//!
//! Only the steps above, `unavailable.rs` and `turn.rs` see the whole coordinator. Its state
//! belongs to these parts:
//!
//! | part | file | state |
//! |---|---|---|
//! | `Pipelines` | `order/` | operations that must not overtake each other |
//! | `AdmissionQueue` | `admission_queue.rs` | operations that were not sent yet |
//! | `KnownAccounts` | `account_discovery.rs` | the numbered accounts that are known to exist |
//! | `OwnSession` | `own_session.rs` | the coordinator's session and its sequence numbers |
//! | `ClientSessions` | `client_sessions.rs` | sessions in which clients choose the ids |
//! | `Groups` | `groups.rs` | transactions in progress, and their votes |
//! | `Retrier` | `retry.rs` | the backoff of transactions that met locks |
//! | `Reads` | `reads/` | reads, lookups and queries in progress |
//! | `Waiters` | `waiters.rs` | clients that wait for all shards |
//! | `Recoveries` | `recovery.rs` | transactions of dead coordinators |
//! | `Retirements` | `session_expiry.rs` | sessions that are expiring |
//! | `Links` | `links.rs` | each shard's leader, level, clock, buckets, tasks and requests |
//!
//! # Invariants
//!
//! * **T1, T2** The vote registers are the decision: a transaction is committed if and only if
//!   every participant's register is YES.
//! * **T3** The client is answered as soon as every YES is decided. Outcomes travel ahead of the
//!   next request.
//! * **T4** Anyone may find out the decision with a *fence* in every participant's log. A fence
//!   turns an empty register into NO.
//! * **T7** A shard forgets a transaction only when the client's mark for that shard passes it, or
//!   when the session expires. The mark passes it only after every participant has confirmed its
//!   outcome. A session expires only after every shard has closed it and has nothing of it in
//!   doubt.
//! * **T8** *No quorum* is an abort, and therefore definite. It is reported only for a transaction
//!   that was never proposed anywhere, or that has a decided NO. Any other transaction without an
//!   answer is *unknown*. It is fenced and never executed, and the fences reveal its outcome later.
//!
//! [`Coordinator`] is pure. It runs in the coordinator thread, in the simulator, and twice inside
//! every server: in the gateway, and in the recoverer, which finishes the transactions of dead
//! coordinators. Deliberately absent: sockets, clocks, and a list of servers that an operator
//! believes to be up. The servers themselves are the only source for that.

mod admission;
mod commit;
mod coordinator;
mod group;
mod groups;
mod io;
mod kinds;
mod links;
pub mod message;
pub(crate) mod named;
pub(crate) mod numbered;
mod op;
mod order;
mod prepare;
mod reads;
mod recovery;
mod responses;
mod retry;
mod send;
pub(crate) mod sessions;
mod transaction;
mod turn;
mod unavailable;

pub use coordinator::Coordinator;
pub(crate) use io::Answer;
pub use io::{Event, Input, Output, PipelineId, PipelineMode, Retries};
pub use message::Detail;
pub use op::{Found, Op, Outcome, StepOutcome};
pub(crate) use order::Place;

pub(crate) use crate::two_phase::links::servers::Reach;
pub(crate) use crate::two_phase::sessions::clients::SIGNS_OF_LIFE;

#[cfg(test)]
mod tests;
