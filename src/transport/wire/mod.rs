//! The layouts of messages on the wire, which are frozen once they are released.
//!
//! Bincode encodes a variant by its position and a field by its order, so a released enum can only
//! grow at its end. Up to wire version 19, a message that needed more fields got a *twin*: a second
//! variant beside the first. A variant that no supported release sends any more keeps its position,
//! and holds [`Retired`](crate::base::codec::Retired).
//!
//! **Messages that a later wire version adds or changes have tagged fields, so that no new twin is
//! needed.** A further field is then a further tag, as in a [section](crate::ledger::section).
//!
//! The rest of the program has *working types* with one variant for each idea. This folder
//! implements `Serialize` and `Deserialize` for them by way of the frozen layouts, so a message is
//! converted where it enters or leaves a socket. Types inside the messages that have never changed
//! derive their layouts. `tests/frames` has recorded messages of wire version 19, and the tests
//! check all types against them.
//!
//! # Splits
//!
//! The admin command `Split` reads the state of a split, or lets a leader propose a step. A child
//! fetches its parent's journal with `Journal`. The reads `AccountIn` and `BooksIn` carry a range
//! code, and a shard answers a wrong one with `Moved`. That response lists the shard's cuts, as
//! `LeadingWithCuts` does for a probe.
//!
//! # Optional messages
//!
//! These messages travel as extra fields of a resent capabilities frame. A receiver skips those
//! that it does not know.
//!
//! 1. A witness's *testimony* (W4). The sender's wall time follows as a u64, and serves only to
//!    warn of wrong clocks. Then come its stall (P6) and its `max_clock_offset_ms`, each as seconds
//!    (u64) and nanoseconds (u32). A secured bank requires a certificate that names the sender.
//! 2. After an empty testimony, the aborted and unknown transactions of `bank run` or the prompt.
//!    They go to one server, at most ten times a second. A secured bank requires an operator.
//! 3. After the byte 2, a `UsersNote`. A secured server sends the digest of its users
//!    to its witnesses every second, and all records to one whose digest differs. The note needs
//!    TLS, and a certificate that names the sender.
//! 4. After the byte 3, the name of a server that has dialled a client address. The other end
//!    returns its capabilities.
//! 5. After the byte 4, the servers whose client addresses a peer cannot reach (Q9).
//! 6. A peer's `LeaderNote`, which is one of the bytes 5 to 8.
//! 7. After the byte 9, a `PeerPing`.

mod admin;
mod peers;
mod requests;
#[cfg(test)]
mod tests;

pub(crate) use admin::frozen_report;
pub(crate) use requests::with_sections;
