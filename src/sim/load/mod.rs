//! The clients of a run that have coordinators of their own, and the operator who splits shards.
//!
//! Numbered accounts get transactions with [`client_ids`] and with idempotency [`keys`]. Named
//! accounts get the transactions of [`ledger`] and [`pipelines`], and the queries of [`readers`]
//! and [`hold_lists`].

pub(crate) mod client_ids;
pub(crate) mod hold_lists;
pub(crate) mod keys;
pub(crate) mod ledger;
pub(crate) mod metadata;
pub(crate) mod pipelines;
pub(crate) mod readers;
pub(crate) mod resizing;
pub(crate) mod splits;
