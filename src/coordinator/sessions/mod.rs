//! Sessions, which give transactions their ids: the coordinator's own session, and the sessions of
//! clients.

pub(crate) mod clients;
pub(crate) mod own;
