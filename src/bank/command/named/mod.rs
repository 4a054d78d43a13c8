//! The blocks of named accounts.

pub(crate) mod block;
pub(crate) mod entry;
pub(crate) mod split;
