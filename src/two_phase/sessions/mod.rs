//! Sessions, which give transactions their ids: the coordinator's own session, the sessions of
//! clients, and the expiry of both.

pub(crate) mod clients;
pub(crate) mod expiry;
mod lost;
pub(crate) mod own;
