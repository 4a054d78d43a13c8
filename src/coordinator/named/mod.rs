//! Transactions and reads of named accounts.
//!
//! These transactions follow the same protocol as those of numbered accounts. They are routed by
//! the names of their accounts, and their votes carry stamps as notes. An idempotency key of a
//! named account is remembered forever, so attempts need no time limit, and the coordinator asks no
//! shard for its time.

pub(crate) mod accounts;
pub(crate) mod block;
mod held_texts;
mod lists;
mod queries;
pub(crate) mod reads;
pub(crate) mod receivers;
pub(crate) mod transaction;

pub(crate) use transaction::spans_shards;
