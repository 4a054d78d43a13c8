//! Admission: the checks that an operation passes before it is sent.
//!
//! An operation may have to wait for these things, in this order:
//!
//! 1. confirmation that its accounts exist (`numbered/account_discovery.rs`),
//! 2. if its client chose the id, confirmation that the session exists (`sessions/clients.rs`),
//! 3. participants that have a majority and disk space,
//! 4. if it has an idempotency key of a numbered account, the time of the key's shard
//!    (`numbered/keyed.rs`),
//! 5. a sequence number in the coordinator's session (`sessions/own.rs`).
//!
//! A retried transaction waits for its backoff (`retry.rs`), and then begins at step 3.

pub(crate) mod flow_control;
pub(crate) mod queue;
pub(crate) mod readiness;
