//! Watching transactions: what servers and coordinators say to each other is recorded, joined to
//! the rows of a set, and written as a page.
//!
//! * [`Recorder`] collects events from the threads of a bank, or from a simulation.
//! * [`ServerTap`] records a server's turns: their inputs, what passes [`Ports`], and the state.
//! * [`story`] turns events into steps, and finds the steps that belong to each row.
//! * [`page`] writes the steps as one page of HTML, which also explains them.
//!
//! Deliberately absent: decisions. A bank behaves the same whether it is recorded or not.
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
pub use recorder::{Event, LIMIT, Place, Record, Recorder};
pub(crate) use recorder::{Packet, What, coordinator_input, coordinator_sends};
pub(crate) use server::ServerTap;
