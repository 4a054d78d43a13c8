//! The foundations that every other module may use: types, configuration, encoding and hashes, and
//! the calls of the operating system.

pub(crate) mod clock;
pub(crate) mod codec;
pub mod config;
pub(crate) mod glob;
pub(crate) mod hash;
pub(crate) mod os;
pub(crate) mod prefetch;
pub(crate) mod shell;
pub(crate) mod tagged;
pub mod types;
pub(crate) mod varint;
pub(crate) mod vec_map;
