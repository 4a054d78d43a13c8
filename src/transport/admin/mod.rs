//! The admin messages that operators send, and the status that a server reports to them.

pub(crate) mod activity;
pub mod backup;
pub mod backup_log;
pub mod command;
pub mod config_changes;
pub mod connection;
pub(crate) mod failures;
pub mod findings;
pub mod growth;
pub mod held_locks;
pub mod status;
pub(crate) mod users;
