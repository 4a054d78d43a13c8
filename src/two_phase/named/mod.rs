//! Transactions and reads of named accounts.
//!
//! Their transactions take the path of all others. They are routed by their names, and their votes
//! have stamps as notes. A key of a named account is remembered for ever, so its attempts need no
//! time limit, and the coordinator asks no shard for its time.

mod accounts;
pub(crate) mod block;
mod held_texts;
mod lists;
mod queries;
pub(crate) mod reads;
pub(crate) mod transaction;

pub(crate) use transaction::{owner_home, spans_shards};
