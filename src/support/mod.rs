//! Utilities for servers and tools: metrics, worker threads, the kinds of data files, and the
//! pacing of timeouts and bulk transfers.

pub(crate) mod bulk;
pub(crate) mod data_files;
pub(crate) mod metrics;
pub(crate) mod patience;
pub(crate) mod usage;
pub(crate) mod window;
pub(crate) mod worker;
