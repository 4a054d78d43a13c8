//! The frozen wire layout of an outcome. It has one set of failures for writes and reads, so only
//! the program that knows the operation can turn it back into an [`Outcome`].

use serde::{Deserialize, Serialize};

use crate::base::codec;
use crate::base::types::{Reason, Session, Value};
use crate::calls::statement::Statement;
use crate::calls::{ControlOutcome, Found, Op, Outcome, ReadOutcome, ShardReach, Unserved, WriteOutcome};
use crate::ledger::section::{Section, put_field};
use crate::ledger::{AccountInfo, Decline, Difference, Field, Reading, Stamp, Unread};
use crate::net::call::sections::{TaggedAccount, TaggedReading};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum FrozenOutcome {
    Committed,
    Aborted(Reason),
    Unknown,
    Balance(u64),
    Opened(Session),
    SessionFull,
    Closed,
    Forgotten,
    Found(Found),
    NoAnswer,
    FullBalance {
        balance: u64,
        reserved: u64,
    },
    History(Statement),
    KeysFull,
    NotReserved,
    Unsupported,
    Confirmed(Vec<ShardReach>),
    Idle,
    Stamped(Stamp),
    Declined(Decline),
    Account(Box<AccountInfo>),
    Read(Box<Result<Reading, Unread>>),
    Repeated(Stamp),
    Skipped,
    Sequence(Vec<FrozenStep>),
    TimeInDoubt,
    TaggedAccount(TaggedAccount),
    TaggedRead(Box<TaggedReading>),
    /// From wire version 20 on.
    TaggedWrite(TaggedWrite),
}

/// The outcome of one transaction of a sequence. It is a separate type so that a decoder cannot
/// meet outcomes that are nested without limit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum FrozenStep {
    Stamped {
        stamp: Stamp,
        is_repeated: bool,
    },
    Declined(Decline),
    Aborted(Reason),
    Unsupported,
    Skipped,
    Unknown,
    TimeInDoubt,
    /// From wire version 20 on.
    TaggedWrite(TaggedWrite),
}

/// An outcome of a transaction that is newer than the frozen ones, as a [`Section`]. An outcome
/// that the receiver does not know counts as *unknown*.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TaggedWrite(Value);

impl TaggedWrite {
    /// The decline of a final refusal.
    const REFUSED: u8 = 1;
    /// The code of the field that differs, and the stamp of the original.
    const DIFFERS: u8 = 2;

    fn with_field(number: u8, value: &impl Serialize) -> TaggedWrite {
        let mut bytes = Vec::new();
        codec::encode(value, &mut bytes);
        let mut section = Vec::new();
        put_field(&mut section, number, &bytes);
        TaggedWrite(Value::from_slice(&section))
    }

    fn refused(decline: Decline) -> TaggedWrite {
        TaggedWrite::with_field(TaggedWrite::REFUSED, &decline)
    }

    fn differs(Difference { field, original }: Difference) -> TaggedWrite {
        TaggedWrite::with_field(TaggedWrite::DIFFERS, &(field as u8, original))
    }

    fn outcome(&self) -> WriteOutcome {
        let decode = |(number, bytes)| match number {
            TaggedWrite::REFUSED => codec::decode(bytes).ok().map(WriteOutcome::Refused),
            TaggedWrite::DIFFERS => {
                let (code, original) = codec::decode(bytes).ok()?;
                Some(WriteOutcome::Differs(Difference { field: Field::from_code(code)?, original }))
            }
            _ => None,
        };
        Section(&self.0.0).fields().find_map(decode).unwrap_or(WriteOutcome::Unknown)
    }
}

impl FrozenOutcome {
    /// Moves an account or a reading into the layout that has a place for its sections.
    pub(crate) fn with_sections(self) -> FrozenOutcome {
        match self {
            FrozenOutcome::Account(info) => FrozenOutcome::TaggedAccount(info.into()),
            FrozenOutcome::Read(result) => match *result {
                Ok(reading) => FrozenOutcome::TaggedRead(Box::new(reading.into())),
                Err(why) => FrozenOutcome::Read(Box::new(Err(why))),
            },
            other => other,
        }
    }

    #[inline(always)]
    pub(crate) fn into_outcome_of(self, op: &Op) -> Outcome {
        match self {
            FrozenOutcome::Committed => WriteOutcome::Committed.into(),
            FrozenOutcome::SessionFull => WriteOutcome::SessionFull.into(),
            FrozenOutcome::Closed => WriteOutcome::Closed.into(),
            FrozenOutcome::Forgotten => WriteOutcome::Forgotten.into(),
            FrozenOutcome::TimeInDoubt => WriteOutcome::TimeInDoubt.into(),
            FrozenOutcome::KeysFull => WriteOutcome::KeysFull.into(),
            FrozenOutcome::NotReserved => WriteOutcome::NotReserved.into(),
            FrozenOutcome::Stamped(stamp) => WriteOutcome::Stamped(stamp).into(),
            FrozenOutcome::Declined(decline) => WriteOutcome::Declined(decline).into(),
            FrozenOutcome::Repeated(stamp) => WriteOutcome::Repeated(stamp).into(),
            FrozenOutcome::TaggedWrite(tagged) => tagged.outcome().into(),
            FrozenOutcome::Balance(balance) => ReadOutcome::Balance(balance).into(),
            FrozenOutcome::Found(found) => ReadOutcome::Found(found).into(),
            FrozenOutcome::FullBalance { balance, reserved } => {
                ReadOutcome::FullBalance { balance, reserved }.into()
            }
            FrozenOutcome::History(statement) => ReadOutcome::History(statement).into(),
            FrozenOutcome::Account(info) => ReadOutcome::Account(info).into(),
            FrozenOutcome::Read(result) => ReadOutcome::Query(result).into(),
            FrozenOutcome::TaggedAccount(tagged) => ReadOutcome::Account(tagged.into()).into(),
            FrozenOutcome::TaggedRead(tagged) => ReadOutcome::Query(Box::new(Ok((*tagged).into()))).into(),
            FrozenOutcome::Opened(session) => ControlOutcome::Opened(session).into(),
            FrozenOutcome::Confirmed(reaches) => ControlOutcome::Confirmed(reaches).into(),
            FrozenOutcome::Idle => ControlOutcome::Idle.into(),
            FrozenOutcome::Sequence(steps) => Outcome::Sequence(steps.into_iter().map(Into::into).collect()),
            FrozenOutcome::Aborted(reason) => op.failed(Unserved::Refused(reason)),
            FrozenOutcome::Unknown | FrozenOutcome::NoAnswer => op.failed(Unserved::NoAnswer),
            FrozenOutcome::Unsupported => op.failed(Unserved::Unsupported),
            FrozenOutcome::Skipped => op.failed(Unserved::Skipped),
        }
    }
}

impl From<Outcome> for FrozenOutcome {
    fn from(outcome: Outcome) -> FrozenOutcome {
        match outcome {
            Outcome::Write(WriteOutcome::Aborted(reason)) => FrozenOutcome::Aborted(reason),
            Outcome::Write(WriteOutcome::Unknown) => FrozenOutcome::Unknown,
            Outcome::Write(WriteOutcome::Unsupported) => FrozenOutcome::Unsupported,
            Outcome::Write(WriteOutcome::Skipped) => FrozenOutcome::Skipped,
            Outcome::Write(WriteOutcome::Committed) => FrozenOutcome::Committed,
            Outcome::Write(WriteOutcome::SessionFull) => FrozenOutcome::SessionFull,
            Outcome::Write(WriteOutcome::Closed) => FrozenOutcome::Closed,
            Outcome::Write(WriteOutcome::Forgotten) => FrozenOutcome::Forgotten,
            Outcome::Write(WriteOutcome::KeysFull) => FrozenOutcome::KeysFull,
            Outcome::Write(WriteOutcome::TimeInDoubt) => FrozenOutcome::TimeInDoubt,
            Outcome::Write(WriteOutcome::NotReserved) => FrozenOutcome::NotReserved,
            Outcome::Write(WriteOutcome::Stamped(stamp)) => FrozenOutcome::Stamped(stamp),
            Outcome::Write(WriteOutcome::Declined(decline)) => FrozenOutcome::Declined(decline),
            Outcome::Write(WriteOutcome::Repeated(stamp)) => FrozenOutcome::Repeated(stamp),
            Outcome::Write(WriteOutcome::Refused(decline)) => {
                FrozenOutcome::TaggedWrite(TaggedWrite::refused(decline))
            }
            Outcome::Write(WriteOutcome::Differs(difference)) => {
                FrozenOutcome::TaggedWrite(TaggedWrite::differs(difference))
            }
            Outcome::Read(ReadOutcome::Balance(balance)) => FrozenOutcome::Balance(balance),
            Outcome::Read(ReadOutcome::Found(found)) => FrozenOutcome::Found(found),
            Outcome::Read(ReadOutcome::FullBalance { balance, reserved }) => {
                FrozenOutcome::FullBalance { balance, reserved }
            }
            Outcome::Read(ReadOutcome::History(statement)) => FrozenOutcome::History(statement),
            Outcome::Read(ReadOutcome::Account(info)) => FrozenOutcome::Account(info),
            Outcome::Read(ReadOutcome::NamedBalance(_)) => unreachable!("no call asks for a bare balance"),
            Outcome::Read(ReadOutcome::Query(result)) => FrozenOutcome::Read(result),
            Outcome::Control(ControlOutcome::Opened(session)) => FrozenOutcome::Opened(session),
            Outcome::Control(ControlOutcome::Confirmed(reaches)) => FrozenOutcome::Confirmed(reaches),
            Outcome::Control(ControlOutcome::Idle) => FrozenOutcome::Idle,
            Outcome::Unserved(Unserved::Refused(reason)) => FrozenOutcome::Aborted(reason),
            Outcome::Unserved(Unserved::NoAnswer) => FrozenOutcome::NoAnswer,
            Outcome::Unserved(Unserved::Unsupported) => FrozenOutcome::Unsupported,
            Outcome::Unserved(Unserved::Skipped) => FrozenOutcome::Skipped,
            Outcome::Sequence(steps) => FrozenOutcome::Sequence(steps.into_iter().map(Into::into).collect()),
        }
    }
}

impl From<WriteOutcome> for FrozenStep {
    fn from(outcome: WriteOutcome) -> FrozenStep {
        match outcome {
            WriteOutcome::Stamped(stamp) => FrozenStep::Stamped { stamp, is_repeated: false },
            WriteOutcome::Repeated(stamp) => FrozenStep::Stamped { stamp, is_repeated: true },
            WriteOutcome::Declined(decline) => FrozenStep::Declined(decline),
            WriteOutcome::Aborted(reason) => FrozenStep::Aborted(reason),
            WriteOutcome::Unsupported => FrozenStep::Unsupported,
            WriteOutcome::Skipped => FrozenStep::Skipped,
            WriteOutcome::TimeInDoubt => FrozenStep::TimeInDoubt,
            WriteOutcome::Refused(decline) => FrozenStep::TaggedWrite(TaggedWrite::refused(decline)),
            WriteOutcome::Differs(difference) => FrozenStep::TaggedWrite(TaggedWrite::differs(difference)),
            _ => FrozenStep::Unknown,
        }
    }
}

impl From<FrozenStep> for WriteOutcome {
    fn from(step: FrozenStep) -> WriteOutcome {
        match step {
            FrozenStep::Stamped { stamp, is_repeated: false } => WriteOutcome::Stamped(stamp),
            FrozenStep::Stamped { stamp, is_repeated: true } => WriteOutcome::Repeated(stamp),
            FrozenStep::Declined(decline) => WriteOutcome::Declined(decline),
            FrozenStep::Aborted(reason) => WriteOutcome::Aborted(reason),
            FrozenStep::Unsupported => WriteOutcome::Unsupported,
            FrozenStep::Skipped => WriteOutcome::Skipped,
            FrozenStep::TimeInDoubt => WriteOutcome::TimeInDoubt,
            FrozenStep::TaggedWrite(tagged) => tagged.outcome(),
            FrozenStep::Unknown => WriteOutcome::Unknown,
        }
    }
}
