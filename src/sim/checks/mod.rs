//! The checks of a run. Each panics with the number of the rule that it finds violated.
//!
//! The [`checker`] sees everything at once. [`promises`] checks P1 for servers that restart, and
//! [`acceptances`] checks P2 for servers that lead and decide. At the end, [`verdict`] passes the
//! transcript of the clients to [`serializability`](super::serializability). [`recovery`] then lets
//! shards lose their last slots, and checks what `bank recover` would make of the rest.
//!
//! [`pipelines`] checks the order of pipelines, and lets a [`predictor`] foretell their answers.

pub(crate) mod acceptances;
pub(crate) mod checker;
pub(crate) mod listing;
pub(crate) mod pipelines;
pub(crate) mod predictor;
pub(crate) mod promises;
pub(crate) mod recovery;
pub(crate) mod reservations;
pub(crate) mod sessions;
pub(crate) mod verdict;
