//! Snapshots of the bank: when a server takes one, and how it reaches a server that lags.

pub(crate) mod schedule;
pub(crate) mod transfer;
