//! The blocks of named accounts.

pub(crate) mod block;
mod properties;
pub(crate) mod split;
