//! Presents the [results of a run](crate::runner::report) as tables and as JSON.
//!
//! * [`tables`]: outcomes and balances for people, [`logs`] the committed transactions, [`slot`]
//!   one entry of the log, [`performance`] throughput and latency, and [`total`] all money.
//! * [`json`]: one object for each set, as defined by `data/run-output.schema.json`.
//! * [`health`]: how the clusters are, and what is wrong.
//!
//! Deliberately absent: requests to servers, clocks, and printing.

pub(crate) mod blocks;
pub(crate) mod health;
pub mod json;
mod log_rows;
pub mod logs;
pub mod performance;
pub(crate) mod slot;
pub mod tables;
pub mod total;
