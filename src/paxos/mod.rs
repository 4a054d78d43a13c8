//! Multi-Paxos within one cluster: the replicated log of one shard.
//!
//! The servers of a cluster agree on a sequence of values, one for each *slot*. A value is a string
//! of bytes whose meaning Paxos does not know. Every server accepts values and learns the
//! decisions, and at most one of them leads in any *ballot*. Once the bank is founded, a majority
//! is enough for everything, and any two majorities share a server. All of the protocol's safety
//! comes from that shared server.
//!
//! # Electing a leader
//!
//! A server that hears no leader for a while first asks the others whether they would follow it.
//! This *pre-vote* changes nothing, so a server with a broken link cannot disturb a working leader
//! (`pre_vote.rs`). With a majority of consents, it picks a ballot above all that it has seen, and
//! sends `Prepare`. That is phase 1, for all undecided slots at once.
//!
//! An acceptor that has promised no higher ballot writes a promise to its disk: it will accept
//! nothing in a lower ballot. Its `Promise` tells how far it knows the log to be decided, and lists
//! its votes beyond that. With promises from a majority, the candidate first fetches the decided
//! slots that it lacks. For each later slot, it then proposes the value of the vote with the
//! highest ballot, or a no-op if there is no vote. A value that a majority has accepted is among
//! those votes, because the two majorities share a server. **So a new leader continues every value
//! that may have been decided (P2),** even if the old leader died before it told anybody.
//! `election.rs` has the candidate's side of this, and `acceptor.rs` the other.
//!
//! # Deciding a slot
//!
//! From then on, each slot costs one round trip, which is phase 2. The leader sends `Accept` with
//! the next value, and many slots may be in flight. An acceptor takes the slots of a ballot in
//! order, writes each to its disk, and answers `Accepted` with the last one (`acceptor.rs`). When a
//! majority has accepted a slot, it is *decided*: `Replica::decide_accepted` in `commit.rs` is the
//! moment of commit. Followers learn of it with the leader's next message.
//!
//! A follower's *position* is the slot up to which everything is decided, or accepted in its
//! current ballot. "Decided up to d" therefore lets it apply slots up to the lower of d and that
//! position. Its votes beyond remain until the new leader overwrites them slot by slot, because a
//! later election may still need them.
//!
//! # Disks and crashes
//!
//! **No server acknowledges something that a crash could make it forget (P1).** Promises and
//! acceptances leave through [`Output::after`], which the driver releases only when all earlier
//! records are on disk. So does a candidate's own `Prepare`, and the leader votes for its own
//! proposals by a message to itself through the same list. A restarted server finds its promise on
//! disk and campaigns only above it, so it never leads in a ballot that it used before the restart.
//!
//! A server whose log has no space drops what it cannot write, as if the message had been lost.
//! [`disk_space`] defines the order in which the last bytes are spent.
//!
//! # Changing the servers
//!
//! The log names the servers whose majority decides the next slot. [`epochs`] shows how that set
//! changes.
//!
//! # Reads
//!
//! A leader may have been replaced without knowing it. [`Replica::begin_round`] therefore starts
//! one heartbeat round for all reads of a turn. Once a majority has echoed it, the ballot was still
//! in force after those reads arrived (P5).
//!
//! This module knows nothing about the meaning of values or about clients, and does no I/O. The
//! driver writes the records, and supplies the time and random numbers.
//!
//! Sources: L. Lamport, "Paxos Made Simple" (2001), §2.2 for the two phases and §3 for running them
//! over a sequence of slots; D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), §9.6 for
//! the pre-vote, §6.2 for check-quorum and §6.4 for confirming a read with a round of heartbeats.

mod absence;
mod acceptor;
mod commit;
mod direction;
pub(crate) mod disk_space;
mod election;
mod election_timer;
mod entries;
pub(crate) mod epochs;
mod fetching;
mod founding;
mod in_flight;
pub(crate) mod leader;
pub(crate) mod leadership_transfer;
pub mod log;
pub(crate) mod membership;
pub mod message;
pub(crate) mod output;
mod pre_vote;
mod repair;
pub mod replica;
mod replication;
#[cfg(test)]
mod tests;

pub use direction::Direction;
pub(crate) use election_timer::ElectionPace;
pub(crate) use membership::{EntryCodec, Membership};
pub use message::Message;
pub use output::{Event, Output};
pub(crate) use output::{ReadLog, ReadPurpose, Standing};
pub(crate) use repair::choose;
pub use replica::{DurableState, Replica};
