//! The foundations that every other module may use: types, configuration, encoding and hashes, and
//! the process's clock, output, signals and exit codes.

#[cfg(feature = "server")]
pub(crate) mod bulk;
pub(crate) mod calls;
pub(crate) mod clock;
pub(crate) mod codec;
pub mod config;
#[cfg(feature = "server")]
pub(crate) mod data_files;
#[cfg(feature = "server")]
pub(crate) mod exit;
pub(crate) mod hash;
#[cfg(feature = "server")]
pub(crate) mod metrics;
pub(crate) mod os;
#[cfg(feature = "server")]
pub(crate) mod parallel;
#[cfg(feature = "server")]
pub(crate) mod patience;
pub(crate) mod prefetch;
#[cfg(feature = "server")]
pub(crate) mod print;
#[cfg(feature = "server")]
pub(crate) mod signals;
pub(crate) mod tagged;
pub mod types;
#[cfg(feature = "server")]
pub(crate) mod usage;
pub(crate) mod varint;
pub(crate) mod vec_map;
#[cfg(feature = "server")]
pub(crate) mod window;
#[cfg(feature = "server")]
pub(crate) mod worker;
