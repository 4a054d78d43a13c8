//! The duties of a leader that only numbered accounts need: the time of their keys and
//! reservations, the limit on keys, and more accounts.

pub(crate) mod growth;
pub(crate) mod key_clock;
pub(crate) mod key_limit;
