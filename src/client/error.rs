//! The errors of the client library.

use std::fmt;

use crate::base::types::{MAX_KEY_BYTES, Reason, Transfer, TxnId};
use crate::calls::Op;
use crate::calls::failure::Failure;
use crate::calls::intent::Intent;
use crate::ledger::{Account, Cause, Difference, Invalid, Mention, Unread, Vocabulary};

/// The reason why a call failed, or why its outcome is unknown. [`Error::is_definite`] says whether
/// the call has certainly changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The call changed nothing. If `id` is set, the transfer will never take effect under this id,
    /// and a retry gets the same answer. `id` is `None` for reads, for requests with an idempotency
    /// key and for requests of named accounts. A retry of those may succeed, unless the refusal
    /// [is final](Error::is_final). A post of more than a numbered account has reserved gets
    /// [`Reason::InvalidAmount`], and its reservation stays open.
    #[error(
        "{}aborted: {reason}{}",
        .id.map_or(String::new(), |id| format!("{id} ")),
        if *.is_final && *.reason != Reason::IdReused { format!("; {}", Vocabulary::COMMANDS.final_advice()) } else { String::new() }
    )]
    Aborted { id: Option<TxnId>, reason: Reason, is_final: bool },
    /// The transfer may or may not take effect; its outcome was still unknown at the timeout. Look
    /// the id up, or retry the transfer under the same id. Under another id, the money could move
    /// twice. If a server rejected this client during the call, `refusal` has the reason.
    #[error(
        "unknown: {id} may or may not take effect; look it up, or repeat it under the same id{}",
        in_brackets(.refusal)
    )]
    Unknown { id: TxnId, refusal: Option<String> },
    /// The session of the id was never opened, or has expired after its idle timeout. If
    /// `ruled_out` is true, the transfer was not executed and never will be. Otherwise the bank has
    /// forgotten the outcome, and only the balances can show it.
    #[error(fmt = write_expired)]
    SessionExpired { id: TxnId, ruled_out: bool },
    /// The sequence number is 0 or larger than a session allows. Nothing was done, and nothing ever
    /// will be.
    #[error("{id} aborted: its sequence number is 0, or larger than a session allows")]
    NoSuchId { id: TxnId },
    /// The transaction had no transfers or more than 1000. Nothing was sent.
    #[error("{transfers} transfers; a transaction has 1 to {}", Transfer::MAX_PER_TRANSACTION)]
    TransactionSize { transfers: usize },
    /// A cluster's level is too low for this request. This call sent nothing.
    #[error("{id} was not sent: {}", Failure::Unsupported)]
    Unsupported { id: TxnId },
    /// The outcome of a request with an idempotency key is unknown, as with [`Error::Unknown`].
    /// Nothing is wrong with the key: retry the request with the same key. `refusal` may also say
    /// why a shard could not answer. `key` is empty if the request opens an account, which needs no
    /// key.
    #[error(
        "unknown: it may or may not take effect; send it again{}{key}{}",
        if .key.is_empty() { "" } else { " with the key " },
        in_brackets(.refusal)
    )]
    UnknownKey { key: String, refusal: Option<String> },
    /// The key was empty or longer than 128 bytes. Nothing was sent.
    #[error("the key has {bytes} bytes, but must have 1 to {MAX_KEY_BYTES}")]
    KeyLength { bytes: usize },
    /// The bank cannot store another key at present, follows the rules of a release that is too
    /// old, or cannot time a reservation because its clocks disagree; the text says which. This
    /// call did nothing, but an earlier call may have used the key, so retry with the same key.
    #[error("{0}")]
    KeyRefused(String),
    /// No money is reserved under the key: it was never reserved, has been released, or the
    /// reservation has expired. Nothing was done.
    #[error("{}", Failure::NotReserved)]
    NotReserved,
    /// The key of a numbered account was cancelled with [`Bank::cancel`](super::Bank::cancel).
    /// Nothing was done.
    #[error("{}", Failure::Cancelled)]
    Cancelled,
    /// A request for named accounts, or a part of it, is invalid. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The state of a named account, or of one of its keys, prevents the request. This call did
    /// nothing. A post of more than is reserved gets [`Cause::Insufficient`], and its reservation
    /// stays open.
    #[error(fmt = write_declined)]
    Declined {
        cause: Cause,
        account: Account,
        /// See [`Error::is_final`].
        is_final: bool,
        /// Set with [`Cause::KeyReused`] if only an optional field keeps the request from being a
        /// retry.
        difference: Option<Difference>,
    },
    /// A read of the history of named accounts failed.
    #[error(transparent)]
    Unread(Unread),
    /// The user has no permission for the request; the text says why. This call did nothing, but an
    /// earlier call may have used the key or id.
    #[error("not allowed: {0}")]
    Denied(String),
    /// No server could answer the read or lookup, or open the session, before the timeout. No
    /// transfer was sent. `reason` is `None` if there was no answer at all.
    #[error(
        "not available: {}; ask again later",
        .reason.map_or("no answer before the timeout".into(), |why| why.to_string())
    )]
    Unavailable { reason: Option<Reason> },
    /// The library could not connect, read or open a session, because a server rejected this client
    /// or runs a release that is too old for the read. A server rejects a client that belongs to
    /// another bank, or whose configuration or certificate does not match. The text has the reason.
    #[error("{0}")]
    Refused(String),
    /// The configuration or the user's certificate cannot be read, or is invalid. The text names
    /// the file and the error.
    #[error("{0}")]
    Config(String),
    /// The library's thread could not be started, or has ended. The log has the reason. This call
    /// sent no transfer.
    #[error("the client library has failed: {0}")]
    Broken(String),
}

impl Error {
    /// Converts the final failure of `op` into an error.
    pub(super) fn of(op: &Op, failure: Failure) -> Error {
        let id = op.id();
        // The reservation that a numbered `HOLD` has made may have been posted since.
        let may_have_held = failure == Failure::KeyMismatch && matches!(op.intent(), Some(Intent::Hold(_)));
        let is_final = id.is_none() && failure.is_final() && !may_have_held;
        let declined = |cause, account| Error::Declined { cause, account, is_final, difference: None };
        let failure = if let Failure::Final(refusal) = failure { *refusal } else { failure };
        match (failure, id) {
            (Failure::Differs(difference, Some(account)), _) => {
                Error::Declined { cause: Cause::KeyReused, account, is_final, difference: Some(difference) }
            }
            (Failure::Aborted(reason), _) if op.is_transaction() || reason == Reason::UnknownAccount => {
                Error::Aborted { id, reason, is_final }
            }
            (Failure::Aborted(reason), _) => Error::Unavailable { reason: Some(reason) },
            (Failure::CancelTooLate | Failure::KeyMismatch | Failure::Differs(..), _) => {
                Error::Aborted { id, reason: Reason::IdReused, is_final }
            }
            (Failure::Declined { cause, account, .. }, _) => declined(cause, account),
            (
                Failure::ReversalDiffers(account)
                | Failure::KeyConflict(_, account)
                | Failure::PostedWithoutKey(account),
                _,
            ) => declined(Cause::KeyReused, account),
            (Failure::AboveHold, _) if let Op::Ledger { request, .. } = op => {
                declined(Cause::Insufficient, request.account_at(Mention::OWNER))
            }
            (Failure::AboveHold, _) => Error::Aborted { id, reason: Reason::InvalidAmount, is_final },
            (Failure::QueryRefused(Unread::UnknownAccount(account)), _) => {
                declined(Cause::UnknownAccount, account)
            }
            (Failure::QueryRefused(why), _) => Error::Unread(why),
            (Failure::Cancelled, _) => Error::Cancelled,
            (Failure::NotReserved, _) => Error::NotReserved,
            (Failure::Denied(why), _) => Error::Denied(why),
            (Failure::LookupUnanswered, _) => Error::Unavailable { reason: Some(Reason::NoQuorum) },
            (Failure::ReadUnanswered | Failure::Overloaded(_), _) => Error::Unavailable { reason: None },
            (Failure::SessionFull { .. }, Some(id)) => Error::NoSuchId { id },
            (Failure::SessionClosed, Some(id)) => Error::SessionExpired { id, ruled_out: true },
            (Failure::SessionForgotten, Some(id)) => Error::SessionExpired { id, ruled_out: false },
            (Failure::Unsupported, Some(id)) => Error::Unsupported { id },
            (Failure::Unknown { detail, .. }, Some(id)) => Error::Unknown { id, refusal: detail },
            (Failure::Unknown { obstacle, detail, .. }, None) => unknown_outcome_error(op, obstacle, detail),
            (failure, _) if !op.is_transaction() => Error::Refused(failure.to_string()),
            (failure, _) if failure.is_definite() => Error::KeyRefused(failure.to_string()),
            (failure, _) => unknown_outcome_error(op, None, Some(failure.to_string())),
        }
    }

    /// The id of the transfer that the error is about, if it has one.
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

    /// Whether the idempotency key is used up, so that no call with this request has taken effect
    /// or ever will. A new try then needs a new key. If the key was used for something else, look
    /// it up first, because that request may have paid the same order.
    ///
    /// A refusal is final unless the request [keeps its key](crate::ledger::Request::keep_key) or
    /// has none of its own. Otherwise an earlier call may still take effect, until its key is
    /// cancelled. [`Error::NotReserved`] does not tell.
    pub fn is_final(&self) -> bool {
        matches!(
            self,
            Error::Aborted { is_final: true, .. } | Error::Declined { is_final: true, .. } | Error::Cancelled
        )
    }

    /// Whether it is certain that this call changed nothing and never will.
    ///
    /// With an id, the program may then send the transfer again under another id. After
    /// [`Bank::repeat`](super::Bank::repeat), the result also covers earlier attempts under the id.
    ///
    /// With an idempotency key, only [`Error::is_final`] also covers earlier calls.
    ///
    /// The result is also false if this call did nothing, but could not find out whether an earlier
    /// call has used the id or key.
    pub fn is_definite(&self) -> bool {
        match self {
            Error::Unknown { .. } | Error::UnknownKey { .. } => false,
            Error::SessionExpired { ruled_out, .. } => *ruled_out,
            // This call sent nothing, but an earlier call may have sent the same id or key.
            Error::Broken(_) | Error::Unsupported { .. } | Error::KeyRefused(_) | Error::Denied(_) => false,
            _ => true,
        }
    }
}

/// Builds the error for an operation without an id whose outcome is unknown.
fn unknown_outcome_error(op: &Op, obstacle: Option<Reason>, detail: Option<String>) -> Error {
    let key = match op {
        _ if let Some(key) = op.numbered_key() => String::from_utf8_lossy(key).into_owned(),
        Op::Ledger { request, .. } => request.decode().own_key().unwrap_or_default().into(),
        _ => String::new(),
    };
    Error::UnknownKey { key, refusal: detail.or(obstacle.map(|why| why.obstacle().into())) }
}

/// Formats the cause of an unknown outcome as the suffix of a message. Returns an empty string for
/// `None`.
fn in_brackets(cause: &Option<String>) -> String {
    cause.as_ref().map_or(String::new(), |cause| format!(" ({cause})"))
}

fn write_declined(
    cause: &Cause,
    account: &Account,
    is_final: &bool,
    difference: &Option<Difference>,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    match difference {
        Some(difference) => write!(f, "{}", Failure::Differs(*difference, Some(account.clone()))),
        None if *is_final => f.write_str(&cause.explain_final(account, &Vocabulary::COMMANDS)),
        None => f.write_str(&cause.explain(account, &Vocabulary::COMMANDS)),
    }
}

fn write_expired(id: &TxnId, ruled_out: &bool, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match ruled_out {
        true => {
            write!(f, "{id} aborted: its session is closed; nothing was done, take an id of another session")
        }
        false => write!(
            f,
            "unknown: the session of {id} was never opened, or the bank has forgotten it and what became of its \
             transfers; look at the balances"
        ),
    }
}
