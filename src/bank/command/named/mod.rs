//! The blocks of named accounts.

pub(crate) mod block;
mod levels;
mod properties;
pub(crate) mod split;
pub(crate) mod work;
