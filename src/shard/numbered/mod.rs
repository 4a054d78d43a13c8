//! The work of a leader that only numbered accounts need: keeping the time for their idempotency
//! keys and reservations, limiting the number of keys, and adding accounts.

pub(crate) mod growth;
pub(crate) mod key_clock;
pub(crate) mod key_limit;
