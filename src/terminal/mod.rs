//! The process as its user sees it: output, progress bars, signals and exit codes.

pub(crate) mod exit;
pub(crate) mod parallel;
pub(crate) mod print;
pub(crate) mod signals;
