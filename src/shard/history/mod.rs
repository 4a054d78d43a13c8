//! The list of committed transactions: how a server writes it to its log, and reads it back.

pub(crate) mod commit_list;
pub mod committed_log;
pub(crate) mod statement;
