//! The foundations that every other module may use: types, configuration, encoding and hashes, and
//! the process's clock, output, signals and exit codes.

pub(crate) mod clock;
pub(crate) mod codec;
pub mod config;
pub(crate) mod data_files;
pub(crate) mod exit;
pub(crate) mod hash;
pub(crate) mod metrics;
pub(crate) mod os;
pub(crate) mod parallel;
pub(crate) mod patience;
pub(crate) mod print;
pub(crate) mod signals;
pub mod types;
pub(crate) mod usage;
pub(crate) mod worker;
