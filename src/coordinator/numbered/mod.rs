//! Transactions and reads of numbered accounts.

pub(crate) mod account_discovery;
pub(crate) mod blocks;
pub(crate) mod keyed;
pub(crate) mod transaction;
