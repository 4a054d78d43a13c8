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

pub(crate) mod answer;
pub(crate) mod build;
mod burst;
pub mod client;
mod demo;
pub mod local;
pub mod logs;
pub mod node;
pub mod output;
pub mod prompt;
pub mod request;
pub mod run;
pub mod status;
mod tour;
