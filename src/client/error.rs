//! The errors of the client library.

use std::fmt;

use crate::client::keyed::NOT_RESERVED;
use crate::types::{MAX_KEY_BYTES, Reason, Transfer, TxnId};

/// Why a call has no result. [`Error::is_definite`] tells whether the program may send a transfer
/// again under another id.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Error {
    /// The operation changed nothing. A transfer will never take effect under this id, and a
    /// repetition gets the same answer. `id` is `None` for a read and for
    /// [`Bank::transact`](super::Bank::transact).
    Aborted { id: Option<TxnId>, reason: Reason },
    /// The transfer may or may not take effect; its outcome was unknown until the time-out. Look
    /// the id up, or repeat the transfer under the same id: under another id, the money could move
    /// twice. `refusal` is the reason if a server rejected this client meanwhile.
    Unknown { id: TxnId, refusal: Option<String> },
    /// The session of the id expired because nobody used it for as long as the configuration
    /// allows, or it was never opened. With `ruled_out`, the transfer was not executed and never
    /// will be. Otherwise the bank has forgotten the outcome, and only the balances can tell.
    SessionExpired { id: TxnId, ruled_out: bool },
    /// The sequence number is 0 or beyond the end of a session. Nothing was done, and never will
    /// be.
    NoSuchId { id: TxnId },
    /// A transaction has 1 to 1000 transfers, and this one had another number. Nothing was sent.
    TransactionSize { transfers: usize },
    /// A cluster still follows the rules of an older release, which has no transactions of several
    /// transfers. This call sent nothing.
    Unsupported { id: TxnId },
    /// Like [`Error::Unknown`], for transfers with a key. Send them again with the same key.
    /// `refusal` may also say why a shard could not answer.
    UnknownKey { key: String, refusal: Option<String> },
    /// A key has 1 to 128 bytes, and this one had another number. Nothing was sent.
    KeyLength { bytes: usize },
    /// The shard of the account that pays cannot remember another key now; the text says why. This
    /// call did nothing.
    KeyRefused(String),
    /// No money is reserved under the key: it never was, it was given back, or its time is over.
    /// Nothing was done.
    NotReserved,
    /// The user has no right to do that; the text says why. This call did nothing.
    Denied(String),
    /// No server could answer the read or look-up, or open the session, until the time-out. No
    /// transfer was sent. Without a reason, there was no answer at all.
    Unavailable { reason: Option<Reason> },
    /// Like [`Error::Unavailable`], and a server rejected this client because it belongs to another
    /// bank or has another configuration. The text names the server and the difference.
    Refused(String),
    /// The configuration cannot be read, or is invalid. The text names the file and the fault.
    Config(String),
    /// The library's thread could not be started, or has ended. The log has the reason. This call
    /// sent no transfer.
    Broken(String),
}

impl Error {
    /// The id of the transfer that failed.
    pub fn id(&self) -> Option<TxnId> {
        match self {
            Error::Aborted { id, .. } => *id,
            Error::Unknown { id, .. }
            | Error::SessionExpired { id, .. }
            | Error::NoSuchId { id }
            | Error::Unsupported { id } => Some(*id),
            _ => None,
        }
    }

    /// Whether it is certain that the call changed nothing and never will, so that the program may
    /// send the transfer again under another id. After [`Bank::repeat`](super::Bank::repeat), this
    /// also covers earlier attempts under the same id.
    pub fn is_definite(&self) -> bool {
        match self {
            Error::Unknown { .. } | Error::UnknownKey { .. } => false,
            Error::SessionExpired { ruled_out, .. } => *ruled_out,
            // This call sent nothing, but an earlier one may have sent the same id or key.
            Error::Broken(_) | Error::Unsupported { .. } | Error::KeyRefused(_) | Error::Denied(_) => false,
            _ => true,
        }
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Aborted { id: Some(id), reason } => write!(f, "{id} aborted: {reason}"),
            Error::Aborted { id: None, reason } => write!(f, "aborted: {reason}"),
            Error::Unknown { id, refusal } => {
                write!(
                    f,
                    "unknown: {id} may or may not take effect; look it up, or repeat it under the same id"
                )?;
                refusal.as_ref().map_or(Ok(()), |why| write!(f, " ({why})"))
            }
            Error::SessionExpired { id, ruled_out: true } => {
                write!(
                    f,
                    "{id} aborted: its session is closed; nothing was done, take an id of another session"
                )
            }
            Error::SessionExpired { id, ruled_out: false } => write!(
                f,
                "unknown: the session of {id} was never opened, or the bank has forgotten it and what became of its \
                 transfers; look at the balances"
            ),
            Error::NoSuchId { id } => write!(f, "{id} aborted: no session has an id with this number"),
            Error::TransactionSize { transfers } => {
                write!(f, "{transfers} transfers; a transaction has 1 to {}", Transfer::MAX_PER_TRANSACTION)
            }
            Error::Unsupported { id } => write!(f, "{id} was not sent: {}", super::keyed::UNSUPPORTED),
            Error::UnknownKey { key, refusal } => {
                write!(f, "unknown: it may or may not take effect; send it again with the key {key}")?;
                refusal.as_ref().map_or(Ok(()), |why| write!(f, " ({why})"))
            }
            Error::KeyLength { bytes } => {
                write!(f, "a key of {bytes} bytes; it has 1 to {MAX_KEY_BYTES}")
            }
            Error::NotReserved => f.write_str(NOT_RESERVED),
            Error::Unavailable { reason: Some(reason) } => {
                write!(f, "not available: {reason}; ask again later")
            }
            Error::Unavailable { reason: None } => {
                f.write_str("not available: no answer before the time-out; ask again later")
            }
            Error::Refused(why) | Error::Config(why) | Error::KeyRefused(why) => f.write_str(why),
            Error::Denied(why) => write!(f, "not allowed: {why}"),
            Error::Broken(why) => write!(f, "the client library has failed: {why}"),
        }
    }
}
