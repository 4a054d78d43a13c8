//! Everything that tests and measures the bank.
//!
//! [`sim`] runs whole clusters in virtual time, with crashes and partitions, and checks every step.
//! [`history`] decides whether a bank that does one thing at a time could have given clients their
//! answers. [`workload`] generates random set files, and [`bench`] measures a running bank.

pub(crate) mod bench;
pub mod history;
pub(crate) mod sim;
pub mod workload;
