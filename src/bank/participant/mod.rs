//! The participant of two-phase commit.

pub(crate) mod client_ids;
pub(crate) mod expired_sessions;
pub(crate) mod locks;
pub(crate) mod notes;
pub(crate) mod session;
pub(crate) mod session_table;
pub(crate) mod sessions;
pub(crate) mod status;
