//! The list of committed transactions: writing it to a server's log, and reading it back.

pub(crate) mod commit_list;
pub mod committed_log;
pub(crate) mod statement;
