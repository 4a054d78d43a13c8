//! The list of committed transactions: writing it to a server's log, reading it back, and computing
//! the statements of numbered accounts from it.

pub(crate) mod commit_list;
pub mod committed_log;
pub(crate) mod statement;
