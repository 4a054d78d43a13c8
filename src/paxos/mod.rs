//! Multi-Paxos within one cluster: the replicated log of one shard.
//!
//! Sources: L. Lamport, "Paxos Made Simple" (2001), §2.2 for the two phases and §3 for running them
//! over a sequence of slots; D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), §9.6 for
//! the pre-vote, §6.2 for check-quorum and §6.4 for confirming a read with a round of heartbeats.
//!
//! A stable leader runs phase 1 once for all open slots. From then on each slot costs one accept
//! round, and many slots are in flight. One part differs from the textbook: *state synchronisation
//! in prepare*. `Prepare` and `Promise` carry how far each side has decided, a candidate proposes
//! only after it has every slot that its quorum knows as decided, and an acceptor accepts a slot
//! only after the slot before it *in that ballot*.
//!
//! * **P1 Durable first.** Promises and acceptances leave through [`Output::after`], which the
//!   driver releases only when all earlier records are on disk; so does a candidate's own
//!   `Prepare`. The leader votes for its own proposals by a message to itself through the same
//!   list. A restarted server finds its promise on disk and campaigns only above it, so it never
//!   leads in a ballot of an earlier life.
//! * **P2 One value per slot, ever.** A server's position counts in its current ballot only, from
//!   its decided slot on. "Decided up to d" lets it apply slots up to min(d, position). Votes above
//!   that remain until they are overwritten slot by slot. For each slot, a new leader proposes the
//!   vote of the highest ballot in its quorum, or a no-op.
//! * **P5 Reads.** [`Replica::begin_round`] starts one heartbeat round for all reads of a turn.
//!   Once a majority has echoed it, the ballot was still in force after those reads arrived.
//!
//! The moment of commit is `Replica::decide_accepted` in `commit.rs`: a leader counts the
//! acceptances of its ballot and moves the decided slot.
//!
//! A server whose log has no space drops what it cannot write, as if the message had been lost;
//! [`disk_space`] defines the order in which the last bytes are spent.
//!
//! Deliberately absent: the meaning of values, clients, disks, clocks and random numbers. The
//! driver supplies the last two.

mod absence;
mod commit;
pub(crate) mod disk_space;
mod election;
mod entries;
mod founding;
pub(crate) mod leader;
pub(crate) mod leadership_transfer;
pub mod log;
pub(crate) mod membership;
pub mod message;
pub(crate) mod output;
mod repair;
pub mod replica;
mod replication;
#[cfg(test)]
mod tests;

pub(crate) use membership::{Membership, RejoinCodec};
pub use message::Message;
pub use output::{Event, Output};
pub(crate) use output::{Purpose, ReadLog, Standing};
pub(crate) use repair::choose;
pub use replica::{DurableState, Replica};
