//! The checks of a run. Each panics with the number of the rule that it finds violated.
//!
//! The [`checker`] sees all servers and clients at once. [`promises`] checks P1 for servers that
//! restart, and [`acceptances`] checks P2 for servers that lead and decide. At the end of a run,
//! [`verdict`] passes the clients' transcript (their operations and answers) to
//! [`serializability`](super::serializability). [`recovery`] then drops the last slots of some
//! shards, and checks the bank that `bank recover` would build from the rest.
//!
//! [`pipelines`] checks that pipelined requests take effect in order, and compares their answers
//! with those of a [`predictor`].
//!
//! [`bounds`] has every figure by which a check judges the product.

pub(crate) mod acceptances;
pub mod bounds;
pub(crate) mod checker;
pub(crate) mod listing;
pub(crate) mod pipelines;
pub(crate) mod predictor;
pub(crate) mod promises;
pub(crate) mod recovery;
pub(crate) mod reservations;
pub(crate) mod sessions;
pub(crate) mod verdict;
