//! Two-phase commit across shards, as a pure state machine. The other half of the protocol is the
//! [participant](crate::bank::participant), which is a part of each shard's replicated state.
//!
//! In textbook two-phase commit, the coordinator logs the decision, and participants that have
//! voted YES are stuck while it is down. Here the coordinator logs nothing. Each vote is a
//! write-once *register* in the Paxos log of its shard, and **a transaction is committed if and
//! only if every participant's register is YES (T1, T2).** The coordinator only collects the votes
//! and distributes the result, and any other coordinator can do the same. The design follows J.
//! Gray and L. Lamport, "Consensus on Transaction Commit" (2006). Labels such as T1 name the rules
//! in `docs/internals/safety/`.
//!
//! # The two phases
//!
//! **Prepare.** A transaction's id is a sequence number in a *session*, which one shard, the
//! *issuer*, has opened for the coordinator. Consecutive transactions with the same participants
//! form a *group*, and share their messages (`group.rs`). The machine asks each participant for its
//! votes (`prepare.rs`). The shard puts that request into its log. When the slot is decided, the
//! shard either takes locks and votes YES, or votes NO. A request that is sent again finds the
//! register, and changes nothing.
//!
//! **Commit.** The votes determine the decision (`decision.rs`). They are durable, so the machine
//! reports it at once (T3). It then sends the *outcome* to each participant, which logs it, applies
//! it, and releases the locks (`commit.rs`). A transaction inside one shard needs no second phase,
//! because its one vote already executes it.
//!
//! **Both at once.** A caller may name a participant that votes last. That shard gets the result of
//! all other votes with its request, and applies the outcome as it votes (O7, `early_outcome.rs`).
//! Pipelines with reads commit in this way, because the shard then keeps no lock.
//!
//! A shard replies with a [status](crate::bank::TxnStatus) for each transaction:
//!
//! | status | meaning |
//! |---|---|
//! | `Yes` | The vote is YES, and the locks wait for the outcome. |
//! | `YesCommitted`, `YesAborted` | The vote was YES, and this outcome is applied. |
//! | `Committed` | The shard was the only participant, and has executed the transaction. |
//! | `Aborted` and other causes | The vote is NO. |
//! | `Closed` | The session was closed before any vote. This is a NO, too. |
//! | `Finished`, `Expired` | The register is forgotten, because of a mark or with its session. |
//! | `Busy` | The shard has no capacity yet, and the register stays empty. |
//! | `Done`, `Invalid` | An outcome is applied, or contradicts the register. |
//!
//! # When somebody dies
//!
//! **A leader.** Its shard elects a new leader, which has every decided vote and lock, because they
//! follow from the log. The open requests are sent again, and the machine counts the copies that
//! may take effect (`requests.rs`).
//!
//! **The coordinator.** Its transactions stay *in doubt*: the shards keep their locks, and never
//! abort on a timeout. After a while, the leader of such a shard lets a machine of its own finish
//! them (`recovery.rs`). That puts a *fence* into the log of each participant. A fence returns the
//! vote, and turns an empty register into NO (T4). So the recovery either finds all YES and
//! commits, or has a NO that nothing can overturn, and aborts. If the old coordinator was only
//! slow, it reads the same registers and reaches the same decision.
//!
//! **A majority of a shard.** The shard's registers cannot be read, so a transaction that it may
//! have voted on stays in doubt until the shard returns, unless another one votes NO. The machine
//! reports that, and sends only fences for the transaction from then on (T8, `fencing.rs`).
//!
//! # Forgetting
//!
//! A shard must keep a register as long as a coordinator may ask for it. When all participants have
//! confirmed an outcome, the session's low-water *mark* may pass the transaction, and the shards
//! forget everything below the mark (`marks.rs`). The session of a dead coordinator expires once
//! every shard has closed it and has none of its transactions in doubt (T7, `expiry.rs`).
//!
//! # The boundary
//!
//! [`CommitMachine`] takes groups and the replies of shards. Its caller carries out the
//! [`Action`]s and reads the [`Report`]s (`machine.rs`). The machine does not know what a
//! transaction does, which server leads a shard, or how long to wait. [`crate::coordinator`] adds
//! all that.

mod commit;
mod decision;
mod early_outcome;
mod expiry;
mod fencing;
mod group;
mod machine;
mod marks;
mod prepare;
mod recovery;
mod requests;
#[cfg(test)]
mod tests;
mod unusual_replies;

pub(crate) use commit::Contradiction;
pub(crate) use decision::Decision;
pub(crate) use expiry::Expiry;
pub(crate) use group::{Group, GroupId};
pub use machine::CommitEvent;
pub(crate) use machine::{Action, CommitMachine, Report};
pub(crate) use recovery::InDoubtTxn;
pub(crate) use requests::{Delivery, OpenRequest, Request};
