//! The blocks of named accounts.

pub(crate) mod block;
pub(crate) mod entry;
mod properties;
pub(super) mod request;
pub(crate) mod split;
