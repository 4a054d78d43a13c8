//! The rules that only numbered accounts have: their legs, keys and reservations, and batches of
//! plain transfers.

pub(super) mod batches;
pub(super) mod keys;
pub(super) mod plan;
pub(super) mod prefetch;
