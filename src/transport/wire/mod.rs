//! The layouts of messages on the wire, which are frozen once they are released.
//!
//! Bincode encodes a variant by its position and a field by its order, so a released enum can only
//! grow at its end. Whenever a release needed more fields, it added a second version of the old
//! variant, or hid the new value where older releases ignore it. The enums in this folder keep that
//! history.
//!
//! The rest of the program has *working types* with one variant for each idea. This folder
//! implements `Serialize` and `Deserialize` for them by way of the frozen layouts, so a message is
//! converted where it enters or leaves a socket. A message takes the oldest layout that holds it,
//! except for the request for a transaction's status and its response, whose second layouts every
//! supported release knows.
//!
//! Types inside the messages that have never changed derive their layouts. `tests/frames` has
//! messages that each release since 0.3.0 has encoded, and the tests check all types against them.
//!
//! # Versions
//!
//! Version 11 is the oldest supported one, and hellos name it. Later versions add the following.
//!
//! * **12:** the findings in a status, and the admin command `Money`, which goes only to a server
//!   whose status came with findings.
//! * **13:** the frames 11 to 14, the calls for named accounts, `TRANSACT` and `CANCEL`, and the
//!   admin commands `Absent`, `Audit` and `Backup`. A status gains figures of named accounts and
//!   clocks. The console gains its counts, and the ids of named transactions in doubt. The other
//!   messages of named accounts go only to shards of level 5.
//! * **14:** ordered calls, splits, the admin commands `FullLog` and `Slot`, the server's newest
//!   version in a status, a backup's queries of an opened log, and the locks in an audit. Dry runs,
//!   references, reversals, searches, the request `Key` and `QueryRound::Resume` go only to shards
//!   of level 6.
//! * **15:** the admin commands `HandOver`, `Locks` and `Wal`, the ballots of a `FullLog`, and an
//!   audit's `Verify`. Replays, `Subject::HeldTexts` and a peer's `IndexedWithoutColdFiles` need
//!   level 7.
//! * **16:** the admin commands that steer a cluster. Request keys and `QueryRound::CheckedRead`
//!   need level 8.
//! * **17:** the stall after a testimony, and a peer's `LeaderNote`.
//! * **18:** the pace in a status, a peer's `PeerPing`, the `LeaderNote` of a restart, and a
//!   gateway's answer `Sick`.
//! * **19:** a server returns its capabilities to another server that has dialled its client
//!   address, a gateway's outcome `TimeInDoubt`, the sections of entries and accounts, a backup's
//!   requests `Head` and `Events`, and its time in a status. Metadata and its searches need level
//!   9.
//!
//! # Splits
//!
//! The admin command `Split` reads the state of a split, or lets a leader propose a step. A child
//! fetches its parent's journal with `Journal`. The reads `AccountIn` and `BooksIn` carry a range
//! code, and a shard answers a wrong one with `Moved`. That response lists the shard's cuts, as
//! `LeadingWithCuts` does for a probe. Once an added cluster has joined, shards refuse coordinators
//! below version 14.
//!
//! # Optional messages
//!
//! These messages travel as extra fields of a resent capabilities frame, which version 11 skips:
//!
//! 1. A witness's *testimony* (W4), followed by the sender's wall time as a u64. The time serves
//!    only to warn of wrong clocks. From version 17, the sender's stall (P6) follows, as seconds
//!    (u64) and nanoseconds (u32). From release 0.9.0, its `max_clock_offset_ms` follows in the
//!    same form. A secured bank requires a certificate that names the sender.
//! 2. After an empty testimony, the aborted and unknown transactions of `bank run` or the prompt.
//!    They go to one server, at most ten times a second. A secured bank requires an operator.
//! 3. After the byte 2, a `UsersNote`. From level 5, a secured server sends the digest of its users
//!    to its witnesses every second, and all records to one whose digest differs. The note needs
//!    TLS, and a certificate that names the sender.
//! 4. From version 17, a peer's `LeaderNote`, which is one of the bytes 5 to 7. Version 18 adds
//!    the byte 8.
//! 5. From version 18, a `PeerPing` after the byte 9.

mod admin;
mod peers;
mod requests;
#[cfg(test)]
mod tests;

pub(crate) use admin::report_for;
pub(crate) use requests::response_for;
