//! The parts of the library without server processes: the protocol in virtual time, the log, the
//! parsers and the reports, and the project's rules for its sources.

mod alone;
mod cluster;
mod digests;
mod golden;
mod history;
mod net;
mod planted_bugs;
mod report;
mod sim;
mod testset;
mod tidy;
mod wal;
mod window;
