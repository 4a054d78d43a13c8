//! Tracing of transactions: records the messages between servers and coordinators, matches them to
//! the rows of a set, and writes them as a web page.
//!
//! * [`Recorder`] collects events from the threads of a bank, or from a simulation.
//! * [`ServerTap`] records a server's turns (iterations of its event loop): their inputs, the
//!   outputs that pass through [`Ports`], and the state.
//! * [`story`] turns events into steps, and finds the steps that belong to each row.
//! * [`page`] writes the steps as one page of HTML, which also explains them.
//!
//! Deliberately absent: any influence on decisions. A bank behaves the same whether it is recorded
//! or not.
//!
//! [`Ports`]: crate::shard::drive::Ports

mod background;
mod callers;
mod operations;
pub mod page;
mod recorder;
mod replay;
mod server;
mod step;
pub mod story;
#[cfg(test)]
mod tests;

pub use operations::operations;
pub use recorder::{Actor, MAX_EVENTS, Recorder, TraceEvent, TraceRecording};
pub(crate) use recorder::{TraceEventKind, TracePacket, coordinator_input, coordinator_sends};
pub(crate) use server::ServerTap;
