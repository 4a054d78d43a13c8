//! The errors with which a request can end.
//!
//! A [`Failure`] has a [`Code`] for programs and a message for people. It is *definite* if the
//! attempt certainly had no effect. RESP, HTTP, the library, the command line and the metrics only
//! encode a failure; none of them bases a decision on its message.
//!
//! A *key* is the idempotency key that a client gives a transaction. An *id* is a session and a
//! sequence number in it.

use std::fmt::{self, Display};

use crate::base::types::{Reason, TxnId, named_enum};
use crate::ledger::Kind;
use crate::ledger::reversal::Irreversible;
use crate::ledger::{Account, Cause, Invalid, Unread};

named_enum! {
    /// An error code: the first word of a RESP error reply, and the field `code` of an HTTP error
    /// response. `UNKNOWN` means that the outcome of a write is unknown.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
    pub enum Code {
        Err => "ERR",
        AboveHold => "ABOVEHOLD",
        Busy => "BUSY",
        Cancelled => "CANCELLED",
        Closed => "CLOSED",
        Copied => "COPIED",
        ExecAbort => "EXECABORT",
        Exists => "EXISTS",
        Expired => "EXPIRED",
        Frozen => "FROZEN",
        IdRequired => "IDREQUIRED",
        IdReused => "IDREUSED",
        Insufficient => "INSUFFICIENT",
        Invalid => "INVALID",
        Locked => "LOCKED",
        NoAuth => "NOAUTH",
        NoEntry => "NOENTRY",
        NoHold => "NOHOLD",
        NoPerm => "NOPERM",
        NoProto => "NOPROTO",
        NoQuorum => "NOQUORUM",
        NotEmpty => "NOTEMPTY",
        Overflow => "OVERFLOW",
        SessionFull => "SESSIONFULL",
        StorageFull => "STORAGEFULL",
        Unavailable => "UNAVAILABLE",
        Unknown => "UNKNOWN",
        UnknownAccount => "UNKNOWNACCOUNT",
        WrongPass => "WRONGPASS",
    }
}

/// The reason why a request did not succeed, or is not known to have succeeded. `Display` writes
/// its message, which usually names a remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    Aborted(Reason),
    /// A shard declined the request because of the state of a named account, or of a key of that
    /// account.
    Declined {
        cause: Cause,
        account: Account,
    },
    /// The entry was already reversed, by a request that differs from this one in `FORCE` or in its
    /// request key. The account is the owner of the reversal's key.
    ReversalDiffers(Account),
    /// A `POST`, `VOID` or `CANCEL` does not fit what has taken effect under the key that it names.
    /// The account is the owner of that key.
    KeyConflict(Kind, Account),
    /// A `POST` exceeds its reservation, which stays open.
    AboveHold,
    /// A `POST` with a request key equals the one that has taken effect without any. The account is
    /// the owner of the reservation.
    PostedWithoutKey(Account),
    /// The key of a numbered account was cancelled.
    Cancelled,
    /// `CANCEL` came too late: a request with this key of a numbered account has taken effect.
    CancelTooLate,
    /// A request to hold, post or void money of a numbered account does not match the state of its
    /// key.
    KeyMismatch,
    /// A numbered account has no reservation under the key.
    NotReserved,
    /// The payer's shard has reached its limit of remembered keys.
    KeysFull,
    /// A shard or a gateway runs an older release that does not support the request.
    Unsupported,
    /// The sequence number of an id exceeds `last`, the highest one that a session has.
    SessionFull {
        last: u64,
    },
    /// The session of an id was closed before the transfer arrived.
    SessionClosed,
    /// No shard remembers the session of an id, or the outcomes of its transfers.
    SessionForgotten,
    /// The outcome of a write is unknown: it may or may not take effect.
    Unknown {
        advice: Advice,
        /// The reason why a shard cannot answer, if it is known.
        obstacle: Option<Reason>,
        /// The reason why the client stopped retrying, unless that was its timeout.
        detail: Option<String>,
    },
    /// A shard did not answer the lookup of an id, so the outcome of that transfer stays unknown
    /// (T8).
    LookupUnanswered,
    /// A shard did not answer a read.
    ReadUnanswered,
    /// A shard refused a query about named accounts.
    QueryRefused(Unread),
    /// The user lacks a permission, which the text names.
    Denied(String),
    /// The gateway did not accept the request. An earlier request with the same id may still take
    /// effect.
    Overloaded(Option<TxnId>),
    /// A server refused the connection of a client program that belongs to another bank or has a
    /// different configuration.
    Rejected(String),
    /// Any other failure. Callers distinguish these only by their code.
    Other {
        code: Code,
        message: String,
    },
}

/// Advice on how a client can find out the outcome of a write without moving the money twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Advice {
    SameKey,
    SameId(TxnId),
    SameReversal,
    /// The write changes a named account and has no key.
    CheckAccount,
    /// The transfer has neither a key nor an id, so a retry would be a second transfer.
    CheckBalances,
}

impl Failure {
    pub(crate) fn new(code: Code, message: impl Display) -> Failure {
        Failure::Other { code, message: message.to_string() }
    }

    pub fn code(&self) -> Code {
        match self {
            Failure::Aborted(reason) => describe_abort(*reason).0,
            Failure::Declined { cause, .. } => Code::from(*cause),
            Failure::ReversalDiffers(_)
            | Failure::KeyConflict(..)
            | Failure::PostedWithoutKey(_)
            | Failure::CancelTooLate
            | Failure::KeyMismatch => Code::IdReused,
            Failure::AboveHold => Code::AboveHold,
            Failure::Cancelled => Code::Cancelled,
            Failure::NotReserved => Code::NoHold,
            Failure::KeysFull | Failure::Overloaded(_) | Failure::QueryRefused(Unread::Busy(_)) => Code::Busy,
            Failure::SessionFull { .. } => Code::SessionFull,
            Failure::SessionClosed | Failure::SessionForgotten => Code::Expired,
            Failure::Unknown { .. } => Code::Unknown,
            Failure::LookupUnanswered | Failure::ReadUnanswered => Code::Unavailable,
            Failure::QueryRefused(Unread::UnknownAccount(_)) => Code::UnknownAccount,
            Failure::QueryRefused(Unread::Copied) => Code::Copied,
            Failure::QueryRefused(why) if why.is_temporary() => Code::Unavailable,
            Failure::QueryRefused(_) | Failure::Unsupported | Failure::Rejected(_) => Code::Err,
            Failure::Denied(_) => Code::NoPerm,
            Failure::Other { code, .. } => *code,
        }
    }

    /// Whether this attempt has changed nothing and never will. That says nothing about an earlier
    /// attempt with the same key.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Failure::SessionForgotten | Failure::LookupUnanswered) && self.code() != Code::Unknown
    }

    /// Whether the cause may be a shard that the gateway could not reach.
    pub(crate) fn suggests_unreachable_shard(&self) -> bool {
        matches!(
            self,
            Failure::Unknown { .. }
                | Failure::LookupUnanswered
                | Failure::ReadUnanswered
                | Failure::Aborted(Reason::NoQuorum | Reason::NoSession)
        )
    }

    /// Returns the name of the reason for metrics and `bank client`, if a shard refused a write.
    pub(crate) fn refusal_name(&self) -> Option<&'static str> {
        Some(match self {
            Failure::Aborted(reason) => reason.name(),
            Failure::Declined { cause, .. } => cause.name(),
            Failure::ReversalDiffers(_)
            | Failure::KeyConflict(..)
            | Failure::PostedWithoutKey(_)
            | Failure::CancelTooLate
            | Failure::KeyMismatch => Reason::IdReused.name(),
            Failure::AboveHold => Reason::InvalidAmount.name(),
            Failure::Cancelled => Cause::Cancelled.name(),
            Failure::NotReserved => Cause::NotReserved.name(),
            Failure::KeysFull => "keys-full",
            Failure::Unsupported => "older-rules",
            Failure::SessionClosed => "session-closed",
            Failure::SessionFull { .. } => "session-full",
            _ => return None,
        })
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Aborted(reason) => f.write_str(describe_abort(*reason).1),
            Failure::Declined { cause, account } => f.write_str(&cause.explain(account)),
            Failure::ReversalDiffers(_) => f.write_str(
                "this entry is reversed already; nothing was done: a retry gets the stamp only if it agrees on \
                 KEY and FORCE",
            ),
            Failure::KeyConflict(Kind::Cancel, account) => write!(
                f,
                "{account} has a request that took effect with this KEY, so CANCEL came too late; nothing was done: \
                 LOOKUP shows whether it has paid or only reserved; while a reservation is open, VOID ends it"
            ),
            Failure::KeyConflict(Kind::Void, account) => write!(
                f,
                "{account} has posted this reservation already, or this KEY belongs to no reservation; nothing was \
                 done: LOOKUP shows what was paid"
            ),
            Failure::KeyConflict(_, account) => write!(
                f,
                "{account} has posted this reservation already with another request, or this POST does not match \
                 what its key has reserved; nothing was done: LOOKUP with the reservation's key shows what was \
                 reserved and paid; while a reservation is open, VOID ends it"
            ),
            Failure::AboveHold => f.write_str(
                "the amount is more than is reserved; nothing was done, and the reservation is still open: post up to \
                 its amount, or VOID it",
            ),
            Failure::PostedWithoutKey(account) => write!(
                f,
                "{account} has posted this reservation already, without this KEY; nothing was done: LOOKUP with the \
                 reservation's key shows that payment"
            ),
            Failure::Cancelled => f.write_str("this KEY is cancelled; nothing was done: a new request needs another KEY"),
            Failure::CancelTooLate => {
                f.write_str("a request with this KEY has taken effect, so CANCEL came too late; nothing was done")
            }
            Failure::KeyMismatch => f.write_str(
                "this KEY does not match the request: it is for another account or amount, or it was spent or given \
                 back, or its time is over; nothing was done",
            ),
            Failure::NotReserved => f.write_str(
                "no money is reserved under this KEY: it never was, it was given back, or its time is over; nothing \
                 was done",
            ),
            Failure::KeysFull => f.write_str(
                "the bank remembers as many keys as [keep] keys in cluster.toml allows; this request was not taken, \
                 send it again later with the same KEY",
            ),
            Failure::Unsupported => f.write_str(
                "a cluster still follows the rules of an older release, which does not know this request; nothing was \
                 done, all of its servers must be up and run this release, and a held level needs `bank raise-level`",
            ),
            Failure::SessionFull { last } => {
                write!(f, "a session has the IDs 1 to {last}; nothing was done, open another one with SESSION")
            }
            Failure::SessionClosed => {
                f.write_str("the session is closed; nothing was done, open another one with SESSION")
            }
            Failure::SessionForgotten => f.write_str(
                "the session was never opened, or nobody used it for so long that the bank has forgotten it and what \
                 became of its transfers, or a reshard has ended it; look at the balances, and open another one with SESSION",
            ),
            Failure::Unknown { advice, obstacle: None, .. } => write!(f, "it may or may not take effect; {advice}"),
            Failure::Unknown { advice, obstacle: Some(reason), .. } => {
                write!(f, "it may or may not take effect while {}; {advice}", reason.obstacle())
            }
            Failure::LookupUnanswered => f.write_str(
                "too few servers of a shard are up to tell what became of it; ask again later, and never send it \
                 under another ID before",
            ),
            Failure::ReadUnanswered => f.write_str("too few servers of a shard are up to answer; ask again later"),
            Failure::QueryRefused(why) => why.fmt(f),
            Failure::Denied(why) => write!(f, "{why}; nothing was done"),
            Failure::Overloaded(id) => {
                f.write_str("too many requests are under way; this one was not taken, send it again later")?;
                match id {
                    Some(id) => write!(f, ", with ID {id}"),
                    None => Ok(()),
                }
            }
            Failure::Rejected(message) | Failure::Other { message, .. } => f.write_str(message),
        }
    }
}

impl Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Advice::SameKey => f.write_str("send it again with the same KEY"),
            Advice::SameId(id) => {
                write!(f, "send it again with ID {id}, or ask with TXN {id}; never send it under another ID")
            }
            Advice::SameReversal => f.write_str("send the same REVERSE again"),
            Advice::CheckAccount => f.write_str("send it again, or look at the account with ACCOUNT"),
            Advice::CheckBalances => f.write_str("look at the balances before you send it again"),
        }
    }
}

/// Returns the code and the message for an abort. A transfer with an id gets the same abort each
/// time that it is sent, so a new attempt needs a new id.
fn describe_abort(reason: Reason) -> (Code, &'static str) {
    match reason {
        Reason::InvalidAmount => (Code::Invalid, "the amount must be at least 1"),
        Reason::SameAccount => (Code::Invalid, "sender and receiver must be two accounts"),
        Reason::UnknownAccount => (Code::UnknownAccount, "the bank has no such account, choose another one"),
        Reason::NoQuorum => (
            Code::NoQuorum,
            "too few servers of a shard are up; nothing was done, try later: with the same KEY, or a new ID",
        ),
        Reason::StorageFull => (
            Code::StorageFull,
            "the disks of a shard are full; nothing was done, try when there is space: with the same KEY, or a new ID",
        ),
        Reason::LockContention => (
            Code::Locked,
            "undecided transfers are in the way; nothing was done, try again: with the same KEY, or a new ID",
        ),
        Reason::InsufficientBalance => {
            (Code::Insufficient, "the sender has less than the amount; nothing was done, choose a lower one")
        }
        Reason::IdReused => (
            Code::IdReused,
            "this ID or KEY belongs to another transfer; nothing was done, check whether that one made this payment",
        ),
        Reason::NoSession => (
            Code::Busy,
            "as many sessions are open as the bank keeps; nothing was done, send a new request later",
        ),
    }
}

impl From<Cause> for Code {
    fn from(cause: Cause) -> Code {
        match cause {
            Cause::Cancelled => Code::Cancelled,
            Cause::KeyReused => Code::IdReused,
            Cause::NotReserved => Code::NoHold,
            Cause::UnknownAccount => Code::UnknownAccount,
            Cause::Exists => Code::Exists,
            Cause::Closed => Code::Closed,
            Cause::Frozen => Code::Frozen,
            Cause::NotEmpty => Code::NotEmpty,
            Cause::Insufficient => Code::Insufficient,
            Cause::Overflow => Code::Overflow,
        }
    }
}

impl From<Invalid> for Failure {
    fn from(mistake: Invalid) -> Failure {
        let code = match mistake {
            Invalid::NoKey => Code::IdRequired,
            Invalid::ZeroAmount
            | Invalid::SameAccount(_)
            | Invalid::Currencies { .. }
            | Invalid::Mixed { .. }
            | Invalid::World(_)
            | Invalid::NoPayer(_)
            | Invalid::ForeignReservation { .. } => Code::Invalid,
            _ => Code::Err,
        };
        Failure::new(code, mistake)
    }
}

impl From<Irreversible> for Failure {
    fn from(why: Irreversible) -> Failure {
        let code = match why {
            Irreversible::NoEntry(_) => Code::NoEntry,
            Irreversible::MovesNoMoney(_) | Irreversible::Partial(_) => Code::Invalid,
            Irreversible::Hidden => Code::NoPerm,
        };
        Failure::new(code, why)
    }
}

/// The number of error replies with each code.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ErrorCounts([u64; Code::ALL.len()]);

impl ErrorCounts {
    pub fn count(&mut self, code: Code) {
        self.0[code as usize] += 1;
    }

    /// Returns the name and the count of every code, including counts of 0.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        Code::ALL.map(Code::name).into_iter().zip(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_count_under_their_codes() {
        let mut counts = ErrorCounts::default();
        for code in [Code::Unknown, Failure::Aborted(Reason::UnknownAccount).code(), Code::Unknown] {
            counts.count(code);
        }
        let counted: Vec<_> = counts.iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("UNKNOWN", 2), ("UNKNOWNACCOUNT", 1)]);
    }
}
