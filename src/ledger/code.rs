//! The codes by which programs tell errors apart. The journal shows them for final refusals.

use crate::base::types::named_enum;
use crate::ledger::{Cause, Decline};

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
            Cause::MetadataFull => Code::Invalid,
        }
    }
}

impl From<Decline> for Code {
    fn from(decline: Decline) -> Code {
        if decline == Decline::ABOVE_HOLD { Code::AboveHold } else { decline.cause.into() }
    }
}
