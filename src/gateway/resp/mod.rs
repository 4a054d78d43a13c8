//! The protocol of Redis clients, which lets Redis tools and libraries use the bank.
//!
//! RESP (Redis serialization protocol,
//! <https://redis.io/docs/latest/develop/reference/protocol-spec/>) has two versions. A connection
//! begins with RESP2. `HELLO 3` changes the form of replies, but not of requests.
//!
//! * [`codec`] decodes bytes into the arguments of a request, and encodes a [`Reply`].
//! * [`command`] parses arguments into a [`Command`], or returns the failure that explains the
//!   mistake.
//! * [`transaction`] gathers the transfers between `MULTI` and `EXEC`.
//! * [`catalog`] answers `COMMAND`, and [`parameters`] answers `CONFIG GET`.
//! * [`reading`] has the replies with entries of the journal, and with balances of the past.
//! * [`reply_reader`] is the client's side: it turns bytes back into replies.
//!
//! A driver stores the received bytes and the protocol version of the connection. It decodes until
//! no complete request is left, answers in the order of the requests, and closes the connection
//! after a [`ProtocolError`]. No input makes this module panic or hold more than
//! [`codec::MAX_REQUEST_BYTES`].
//!
//! Deliberately absent: sockets, and any judgement of a transfer. This module checks only the form
//! of a request. The bank judges amount 0 and unknown accounts. Of RESP, push messages, attributes
//! and quotes in inline commands are missing.

pub(crate) mod catalog;
pub mod codec;
pub mod command;
pub(crate) mod parameters;
pub(crate) mod reading;
pub mod reply_reader;
pub(crate) mod transaction;

use crate::gateway::failure::Failure;
pub(crate) use codec::ProtocolError;
pub use codec::{Protocol, Reply, decode};
pub use command::{Client, Command, parse};
pub(crate) use transaction::Transaction;

/// A request as it has arrived: a command, the failure that explains its mistake, or a protocol
/// error, after which nothing more follows.
pub(crate) type Request = Result<Result<Command, Failure>, ProtocolError>;

#[cfg(test)]
mod tests;
