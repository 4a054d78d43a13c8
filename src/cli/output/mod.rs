//! Presents the [results of a run](crate::runner::report) as tables.
//!
//! * [`tables`]: outcomes and balances for people, [`logs`] the committed transactions, [`slot`]
//!   one entry of the log, [`wal`] its newest records, [`locks`] the locked accounts,
//!   [`performance`] throughput and latency, and [`total`] all money.
//!
//! Deliberately absent: requests to servers, clocks, and printing.

pub(crate) mod blocks;
pub(crate) mod locks;
mod log_rows;
pub mod logs;
pub(crate) mod orphans;
pub mod performance;
pub(crate) mod slot;
pub mod tables;
pub mod total;
pub(crate) mod wal;
