//! The Redis protocol, which lets Redis tools and libraries use the bank.
//!
//! RESP (Redis serialization protocol,
//! <https://redis.io/docs/latest/develop/reference/protocol-spec/>) has two versions. A connection
//! begins with RESP2. `HELLO 3` changes the form of replies, but not of requests.
//!
//! * [`codec`] decodes bytes into the arguments of a request, and encodes a [`Reply`].
//! * [`command`] parses arguments into a [`Command`], or returns a failure that explains the
//!   mistake.
//! * [`transaction`] collects the transfers between `MULTI` and `EXEC`.
//! * [`catalog`] answers `COMMAND`, and [`parameters`] answers `CONFIG GET`.
//! * [`reading`] encodes the replies to queries about named accounts, such as journal entries and
//!   past balances.
//! * [`reply_reader`] is the client's side: it turns bytes back into replies.
//!
//! The caller stores the received bytes and the protocol version of the connection. It decodes
//! until no complete request is left, answers in the order of the requests, and closes the
//! connection after a [`ProtocolError`]. No input makes the decoder panic, or wait for more than
//! [`codec::MAX_REQUEST_BYTES`].
//!
//! Deliberately absent: sockets, and checks that depend on the state of the bank, such as whether
//! an account exists. For numbered accounts, the bank also refuses an amount of 0 itself. RESP's
//! push messages, attributes, and quotes in inline commands are not supported.

pub(crate) mod catalog;
pub mod codec;
pub mod command;
pub(crate) mod parameters;
pub(crate) mod reading;
pub mod reply_reader;
pub(crate) mod transaction;

use crate::calls::failure::Failure;
pub(crate) use codec::ProtocolError;
pub use codec::{Protocol, Reply, decode};
pub use command::{ClientSubcommand, Command, parse};
pub(crate) use transaction::MultiState;

/// A decoded request. The outer error is a protocol error, after which the connection closes. The
/// inner error is a malformed command, after which the connection continues.
pub(crate) type RespRequest = Result<Result<Command, Failure>, ProtocolError>;

#[cfg(test)]
mod tests;
