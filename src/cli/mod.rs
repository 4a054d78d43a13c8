//! The command line: the subcommands that are not in [`crate::operate`], the interactive prompt,
//! and their output.
//!
//! | command | module |
//! |---|---|
//! | `bank run`, `bank demo` | [`run`], with `run_warnings`, `tour` and `demo` |
//! | `bank run FILE.story` | [`story`] |
//! | `bank node` | [`node`] |
//! | `bank up`, `bank restart`, `bank down` | [`local`] |
//! | `bank client` | [`client`] |
//! | `bank status` | [`status`] |
//! | `bank wal`, `bank log` | [`inspect`] |
//!
//! `bank client` and the [`prompt`] parse requests with [`request`], and describe outcomes with
//! `answer`. `queries` fetches from the servers the data that the prompt and the tour show.

mod answer;
pub mod bank_choice;
pub(crate) mod build;
mod burst;
pub mod client;
mod demo;
mod hints;
pub mod inspect;
pub mod local;
pub mod logs;
pub mod node;
pub mod output;
mod own_address;
pub mod prompt;
pub(crate) mod queries;
pub mod request;
mod reshard;
pub mod run;
mod run_warnings;
pub mod status;
pub mod story;
mod tour;
