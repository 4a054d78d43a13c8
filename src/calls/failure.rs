//! The errors with which a request can end.
//!
//! A [`Failure`] has a [`Code`] for programs and a message for people. It is *definite* if the
//! attempt certainly had no effect. RESP, HTTP, the library, the command line and the metrics only
//! encode a failure; none of them bases a decision on its message.
//!
//! A *key* is the idempotency key that a client gives a transaction. An *id* is a session and a
//! sequence number in it.

use std::fmt::Display;

use crate::base::types::{Reason, TxnId};
pub(crate) use crate::ledger::code::Code;
use crate::ledger::reversal::Irreversible;
use crate::ledger::{Account, Cause, Difference, Invalid, Kind, Unread};

/// The reason why a request did not succeed, or is not known to have succeeded. `remedy.rs` has
/// its message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    Aborted(Reason),
    /// A shard declined the request because of the state of a named account, or of a key of that
    /// account.
    Declined {
        cause: Cause,
        account: Account,
        request: DeclinedRequest,
    },
    /// The inner refusal has used up the key, so every attempt gets it (L15).
    Final(Box<Failure>),
    /// The key belongs to a request with other optional fields (L16). The account is its owner,
    /// unless that is numbered.
    Differs(Difference, Option<Account>),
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
    /// A new reservation could end much too early, because the clocks of its shard disagree.
    TimeInDoubt,
    /// A shard is at a level whose rules do not know the request.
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

/// The kind of request that was declined, where it needs a remedy of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeclinedRequest {
    /// The client has named no account, so it cannot know which one owns the request key.
    Reversal {
        key_owner: Account,
        has_key: bool,
    },
    Cancel,
    /// Only a `VOID` stops every attempt of a post. A cancellation misses those without a request
    /// key, which includes all that were sent over HTTP below level 8 (A5).
    Post {
        key_owner: Account,
    },
    /// Any other request with a key. Its owner need not be the account that has declined it.
    Keyed {
        key_owner: Account,
    },
    Other,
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

    pub(crate) fn declined(cause: Cause, account: Account) -> Failure {
        Failure::Declined { cause, account, request: DeclinedRequest::Other }
    }

    pub fn code(&self) -> Code {
        match self {
            Failure::Aborted(reason) => Code::from(*reason),
            Failure::Final(refusal) => refusal.code(),
            Failure::Declined { cause, .. } => Code::from(*cause),
            Failure::ReversalDiffers(_)
            | Failure::Differs(..)
            | Failure::KeyConflict(..)
            | Failure::PostedWithoutKey(_)
            | Failure::CancelTooLate
            | Failure::KeyMismatch => Code::IdReused,
            Failure::AboveHold => Code::AboveHold,
            Failure::Cancelled => Code::Cancelled,
            Failure::NotReserved => Code::NoHold,
            Failure::KeysFull
            | Failure::TimeInDoubt
            | Failure::Overloaded(_)
            | Failure::QueryRefused(Unread::Busy(_)) => Code::Busy,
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

    /// Whether no attempt of this request has taken effect or ever will, because its key is used
    /// up.
    pub fn is_final(&self) -> bool {
        matches!(self, Failure::Final(_)) || matches!(self.code(), Code::IdReused | Code::Cancelled)
    }

    /// The named account whose state or key has caused the refusal.
    pub(crate) fn account(&self) -> Option<&Account> {
        match self {
            Failure::Final(refusal) => refusal.account(),
            Failure::Differs(_, owner) => owner.as_ref(),
            Failure::Declined { account, .. }
            | Failure::ReversalDiffers(account)
            | Failure::KeyConflict(_, account)
            | Failure::PostedWithoutKey(account)
            | Failure::QueryRefused(Unread::UnknownAccount(account)) => Some(account),
            _ => None,
        }
    }

    /// The account on which the key of a refused request is cancelled and looked up.
    pub(crate) fn key_owner(&self) -> Option<&Account> {
        match self {
            Failure::Final(refusal) => refusal.key_owner(),
            Failure::Differs(_, owner) => owner.as_ref(),
            Failure::Declined {
                request:
                    DeclinedRequest::Reversal { key_owner, .. }
                    | DeclinedRequest::Keyed { key_owner }
                    | DeclinedRequest::Post { key_owner },
                ..
            }
            | Failure::ReversalDiffers(key_owner) => Some(key_owner),
            _ => None,
        }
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
            Failure::Final(refusal) => refusal.refusal_name()?,
            Failure::Declined { cause, .. } => cause.name(),
            Failure::ReversalDiffers(_)
            | Failure::Differs(..)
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

impl From<Reason> for Code {
    fn from(reason: Reason) -> Code {
        match reason {
            Reason::InvalidAmount | Reason::SameAccount => Code::Invalid,
            Reason::UnknownAccount => Code::UnknownAccount,
            Reason::NoQuorum => Code::NoQuorum,
            Reason::StorageFull => Code::StorageFull,
            Reason::LockContention => Code::Locked,
            Reason::InsufficientBalance => Code::Insufficient,
            Reason::IdReused => Code::IdReused,
            Reason::NoSession => Code::Busy,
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
