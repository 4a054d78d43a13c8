//! Two-phase commit across shards: the coordinator. The other half of the protocol is the
//! [participant](crate::bank::participant), which is a part of each shard's replicated state.
//!
//! In textbook two-phase commit, the coordinator logs the decision, and participants that have
//! voted YES are stuck while it is down. Here the coordinator logs nothing. Each vote is a
//! write-once *register* in the Paxos log of its shard, and **a transaction is committed if and
//! only if every participant's register is YES (T1, T2).** The coordinator only collects the votes
//! and distributes the result, and any other coordinator can do the same. The design follows J.
//! Gray and L. Lamport, "Consensus on Transaction Commit" (2006).
//!
//! # The two phases
//!
//! **Prepare.** Unless its client chose an id, a transaction gets one, which is the next sequence
//! number of the coordinator's *session*. Consecutive transactions with the same participants form
//! a *group*, and share their messages. The coordinator asks the leader of each participant for its
//! votes (`prepare.rs`). The leader puts that request into its log. When the slot is decided, each
//! server of the shard checks the accounts, and either locks them and votes YES, or votes NO. A
//! request that is sent again finds the register, and gets the same answer.
//!
//! **Commit.** With all votes, the coordinator knows the decision (`group.rs`). The votes are
//! durable, so it answers the client at once (T3). It then sends the *outcome* to each participant,
//! which logs it, moves or returns the money, and releases the locks (`commit.rs`). A transaction
//! inside one shard takes the same path, but its one vote already executes it.
//!
//! # When somebody dies
//!
//! **A leader.** Its shard elects a new leader, which has every decided vote and lock, because they
//! follow from the log. The coordinator finds the new leader, and resends the unanswered requests
//! (`responses.rs`).
//!
//! **The coordinator.** Its transactions stay *in doubt*: the shards keep their locks, and never
//! abort on a timeout. After a while, the leader of such a shard lets its own coordinator, the
//! *recoverer*, finish them (`recovery.rs`). The recoverer puts a *fence* into the log of each
//! participant. A fence returns the vote, and turns an empty register into NO (T4). So the
//! recoverer either finds all YES and commits, or has a NO that nothing can overturn, and aborts.
//! If the old coordinator was only slow, it reads the same registers and reaches the same decision.
//!
//! **A majority of a shard.** The shard's registers cannot be read, so a transaction that it may
//! have voted on stays in doubt until the shard returns. The client gets *no quorum*, which is a
//! definite abort, only if the transaction was never proposed anywhere or has a decided NO.
//! Otherwise the client gets *unknown*, and the coordinator sends only fences for the transaction
//! from then on (T8, `unavailable.rs`).
//!
//! # Forgetting
//!
//! A shard must keep a register as long as a coordinator may ask for it. When all participants have
//! confirmed an outcome, the coordinator moves its low-water *mark* past the transaction, and the
//! shards forget everything below the mark. The session of a dead coordinator expires once every
//! shard has closed it and has none of its transactions in doubt (T7, `sessions/`).
//!
//! # The other files
//!
//! The steps above access a transaction only through the traits in `transaction.rs`. The folders
//! `numbered` and `named` implement them for the two kinds of accounts, and `kinds.rs` turns each
//! [`Op`] into a transaction of one kind.
//!
//! | file or folder | job |
//! |---|---|
//! | `coordinator.rs`, `turn.rs` | the state, the single entry point, and the end of a turn |
//! | `admission/` | keeps operations until their shards are ready for them |
//! | `links/`, `send.rs` | each shard's leader, and the *tasks* that become requests to it |
//! | `retry.rs` | gives a new id to a transaction that met locks |
//! | `order/` | keeps the order among the operations of one client |
//! | `reads/` | operations that change nothing |
//!
//! [`Coordinator`] is a pure state machine. It runs in the coordinator thread, in the simulator,
//! and twice inside every server: in the gateway and in the recoverer. It deliberately has no
//! sockets and no clocks. It learns from the servers themselves whether a shard has a majority; an
//! operator's list of absent servers only shortens the search for leaders.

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
pub(crate) use io::OpAnswer;
pub use io::{CoordinatorEvent, Input, Output, PipelineId, PipelineMode, Retries};
pub use message::Detail;
pub use op::{Found, Op, Outcome, StepOutcome};
pub(crate) use order::PipelinePosition;

pub(crate) use crate::two_phase::links::servers::ShardReach;
pub(crate) use crate::two_phase::sessions::clients::TOUCHES_PER_IDLE_TIMEOUT;

#[cfg(test)]
mod tests;
