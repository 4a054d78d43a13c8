//! Sessions give transactions their ids: the coordinator's own one, those of clients, and their
//! end.

pub(crate) mod clients;
pub(crate) mod expiry;
mod lost;
pub(crate) mod own;
