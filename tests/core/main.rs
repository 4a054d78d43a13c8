//! The parts of the library without server processes: the protocol in virtual time, the log, the
//! parsers and the reports, and the project's rules for its sources.

// Without their conditions, the long tests and those for Linux are compiled as functions that
// nobody calls.
#![cfg_attr(not(all(feature = "full", linux_calls)), allow(dead_code))]

mod alone;
mod cluster;
mod digests;
mod golden;
mod history;
mod lineups;
mod narrow_link;
mod net;
mod planted_bugs;
mod report;
#[cfg(feature = "full")]
#[path = "../support/schema.rs"]
mod schema;
mod sim;
mod stories;
mod testset;
mod tidy;
mod wal;
mod window;
