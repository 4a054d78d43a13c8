//! The commands of the executable.
//!
//! | command | module |
//! |---|---|
//! | `bank run`, `bank demo` | [`run`], with [`runner`] for sets and [`cluster`] for the servers |
//! | `bank node` | [`node`] |
//! | `bank up`, `bank down` | [`local`] |
//! | `bank client` | [`client`] |
//! | `bank import` | [`import`], with `csv` for cells and rows |
//! | `bank export` | [`export`] |
//! | `bank status` | [`status`] |
//! | `bank inspect`, `bank log` | [`inspect`] |
//! | `bank audit` | [`audit`] |
//! | `bank backup`, `bank restore` | [`backup`] |
//! | `bank recover` | [`recover`] |
//!
//! [`exit`] has the exit codes, and [`report`] the output of a run as tables, as JSON and at the
//! prompt. `tour` guides through a run, and `demo` has the addresses and the load of `bank demo`.
//! `bank client` and the prompts read requests with [`typed`], and word outcomes with `answer`.

pub mod access;
mod answer;
pub mod audit;
pub mod backup;
pub(crate) mod build;
mod burst;
pub(crate) mod capacity;
pub mod client;
pub mod cluster;
pub mod configuration;
pub mod coordinator;
pub(crate) mod cores;
mod csv;
mod demo;
pub mod exit;
pub mod export;
pub mod grow;
pub mod import;
pub mod inspect;
mod interactive;
pub mod local;
pub mod logs;
pub mod node;
pub mod recover;
pub mod report;
pub mod run;
pub mod runner;
pub(crate) mod side_by_side;
pub(crate) mod signals;
pub mod status;
mod tour;
pub(crate) mod tracing;
pub mod typed;
