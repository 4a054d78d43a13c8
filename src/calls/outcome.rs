//! The results of the [operations](super::Op) that clients submit to a coordinator.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::base::types::{Ballot, NodeId, Reason, Session, Slot};
use crate::calls::statement::Statement;

use crate::ledger::{AccountInfo, Cause, Decline, Difference, Field, Mention, Reading, Stamp, Unread};

/// The result of an operation. A transaction always gets `Write`, and no other operation does.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    Write(WriteOutcome),
    Read(ReadOutcome),
    Control(ControlOutcome),
    /// A read or a control operation has no result.
    Unserved(Unserved),
    /// The outcomes of a prefix of a sequence. The transactions after that prefix were skipped.
    Sequence(Vec<WriteOutcome>),
}

/// The end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum WriteOutcome {
    /// A transaction of numbered accounts has taken effect.
    Committed,
    /// A transaction of named accounts has taken effect with this stamp. The library also gets
    /// this for a retry, unless its call is ordered.
    Stamped(Stamp),
    /// An earlier request with the same key has taken effect with this stamp, as the vote of the
    /// key's shard says.
    Repeated(Stamp),
    Aborted(Reason),
    /// A transaction of named accounts did nothing, because of the state of an account or of its
    /// key.
    Declined(Decline),
    /// Like `Declined` or `Aborted`, and no other attempt has taken effect or ever will, because
    /// the key is used up (L15). A numbered account is never mentioned.
    Refused(Decline),
    /// A request with this key has taken effect, but with other optional fields (L16).
    Differs(Difference),
    /// Nothing is reserved under the key: it was never reserved, has been released, or the
    /// reservation has expired. A request that needs no reservation gets this outcome if its key
    /// was cancelled.
    NotReserved,
    /// The shard that would store the idempotency key has reached its limit of keys. This request
    /// did nothing.
    KeysFull,
    /// The clocks of the shard disagree by too large a share of a new reservation's time (L4). This
    /// request did nothing.
    TimeInDoubt,
    /// The sequence number of the id is outside the session's range. Nothing was done.
    SessionFull,
    /// The session was closed before this transfer was executed. The transfer will never take
    /// effect.
    Closed,
    /// See [`Unserved::Unsupported`].
    Unsupported,
    /// See [`Unserved::Skipped`].
    Skipped,
    /// The outcome is not known at present. A coordinator sends a second answer if it learns the
    /// outcome later.
    Unknown,
    /// No shard knows the session of a transfer with a client-chosen id. Either the session was
    /// never opened, or the transfer's outcome is lost permanently.
    Forgotten,
}

/// The answer to a read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ReadOutcome {
    Balance(u64),
    FullBalance { balance: u64, reserved: u64 },
    History(Statement),
    Found(Found),
    Account(Box<AccountInfo>),
    NamedBalance(i64),
    Query(Box<Result<Reading, Unread>>),
}

/// The answer to an operation that concerns no account.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ControlOutcome {
    Opened(Session),
    /// The state of each shard. No entry is `Searching`.
    Confirmed(Vec<ShardReach>),
    Idle,
}

/// The cause for which an operation was not served.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Unserved {
    Refused(Reason),
    /// A shard does not support the operation yet, because its level is too low. Nothing was sent.
    Unsupported,
    /// The operation did nothing, because its pipeline has stopped (O4), or because a lane of the
    /// client library has returned it unsent.
    Skipped,
    /// No answer has arrived. For a lookup, this does not say how the transfer ended, and in
    /// particular not that it aborted (T8).
    NoAnswer,
}

/// Whether a shard can be reached at present.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ShardReach {
    /// Not known yet. The coordinator is probing the servers.
    Searching,
    /// A majority confirmed this leader when it was last asked.
    Leader { server: NodeId, ballot: Ballot, decided: Slot },
    /// The search has failed: every server was silent or reported that it cannot reach a majority,
    /// a majority is reported as down, or no leader appeared in time.
    NoQuorum,
}

impl Outcome {
    #[inline]
    pub fn is_committed(&self) -> bool {
        matches!(self, Outcome::Write(WriteOutcome::Committed))
    }

    #[inline]
    pub fn is_unknown(&self) -> bool {
        matches!(self, Outcome::Write(WriteOutcome::Unknown))
    }

    /// The reason for which a transaction was aborted, or another operation refused.
    #[inline]
    pub fn reason(&self) -> Option<Reason> {
        match *self {
            Outcome::Write(WriteOutcome::Aborted(reason)) | Outcome::Unserved(Unserved::Refused(reason)) => {
                Some(reason)
            }
            _ => None,
        }
    }

    /// Returns the outcome of a transaction. An answer of another kind proves nothing about it.
    #[inline]
    pub fn of_write(&self) -> WriteOutcome {
        if let Outcome::Write(outcome) = self { *outcome } else { WriteOutcome::Unknown }
    }
}

/// The causes for which a request of numbered accounts is finally refused (L15). Keys store these
/// numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum NumberedCause {
    NotReserved = 1,
    UnknownAccount = 2,
    Insufficient = 3,
}

impl NumberedCause {
    pub(crate) const ALL: [NumberedCause; 3] =
        [NumberedCause::NotReserved, NumberedCause::UnknownAccount, NumberedCause::Insufficient];

    pub(crate) fn refusal(self) -> WriteOutcome {
        WriteOutcome::Refused(Decline::from(match self {
            NumberedCause::NotReserved => Cause::NotReserved,
            NumberedCause::UnknownAccount => Cause::UnknownAccount,
            NumberedCause::Insufficient => Cause::Insufficient,
        }))
    }
}

impl WriteOutcome {
    /// The final refusal of a post or a void that finds no reservation.
    pub(crate) const NO_RESERVATION: WriteOutcome =
        WriteOutcome::Refused(Decline { cause: Cause::NotReserved, mention: Mention::OWNER });
    /// A numbered account has the same reservation with another TTL.
    pub(crate) const OTHER_TTL: WriteOutcome =
        WriteOutcome::Differs(Difference { field: Field::Ttl, original: Stamp::ZERO });

    /// Returns what the outcome says about this attempt alone. `is_named` is the kind of account.
    pub fn of_attempt(self, is_named: bool) -> WriteOutcome {
        match self {
            WriteOutcome::Refused(decline) if is_named => WriteOutcome::Declined(decline),
            WriteOutcome::Refused(Decline { cause, .. }) => match cause {
                Cause::UnknownAccount => WriteOutcome::Aborted(Reason::UnknownAccount),
                Cause::Insufficient => WriteOutcome::Aborted(Reason::InsufficientBalance),
                _ => WriteOutcome::NotReserved,
            },
            WriteOutcome::Differs(_) if is_named => WriteOutcome::Declined(Cause::KeyReused.into()),
            WriteOutcome::Differs(_) => WriteOutcome::Aborted(Reason::IdReused),
            other => other,
        }
    }

    /// The stamp with which this request, or an earlier one with its key, has taken effect.
    #[inline]
    pub fn stamp(self) -> Option<Stamp> {
        if let WriteOutcome::Stamped(stamp) | WriteOutcome::Repeated(stamp) = self {
            Some(stamp)
        } else {
            None
        }
    }
}

impl From<WriteOutcome> for Outcome {
    #[inline]
    fn from(outcome: WriteOutcome) -> Outcome {
        Outcome::Write(outcome)
    }
}

impl From<ReadOutcome> for Outcome {
    #[inline]
    fn from(outcome: ReadOutcome) -> Outcome {
        Outcome::Read(outcome)
    }
}

impl From<ControlOutcome> for Outcome {
    #[inline]
    fn from(outcome: ControlOutcome) -> Outcome {
        Outcome::Control(outcome)
    }
}

impl From<Unserved> for Outcome {
    #[inline]
    fn from(outcome: Unserved) -> Outcome {
        Outcome::Unserved(outcome)
    }
}

/// The result of looking up a transaction by its id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Found {
    Committed,
    /// Aborted permanently, unless the client gives the id to another transfer. The reason is
    /// `None` if no shard remembers it, or if the session was closed before the transfer was
    /// executed.
    Aborted(Option<Reason>),
    /// The transfer is in progress, or waits for its recovery (T4).
    InDoubt,
    /// The transaction has ended, and the bank has forgotten its outcome. (If a coordinator chose
    /// the id, a shard that does not take part in the transaction may cause this answer too early.)
    Finished,
    /// No shard knows the transfer, which may still arrive. A bank that was restored from a backup
    /// also gives this answer for the original bank's ids that were unused when the backup was
    /// made. Their transfers may have been executed afterwards.
    NeverSeen,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Found::Committed => f.write_str("committed"),
            Found::Aborted(Some(reason)) => write!(f, "aborted: {}", reason.name()),
            Found::Aborted(None) => f.write_str("aborted"),
            Found::InDoubt => f.write_str("in doubt"),
            Found::Finished => f.write_str("finished"),
            Found::NeverSeen => f.write_str("never seen"),
        }
    }
}
