//! The optional fields in which a request must agree with the original to be its retry (L16).

use crate::base::types::named_enum;
use crate::ledger::Stamp;

named_enum! {
    /// An optional field of a request. A retry may leave it out, but must not change it.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
    #[non_exhaustive]
    #[repr(u8)]
    pub enum Field {
        Ttl = 1 => "ttl",
        Date = 2 => "date",
        Memo = 3 => "memo",
        Metadata = 4 => "metadata",
        Reference = 5 => "ref",
    }
}

impl Field {
    pub(crate) fn from_code(code: u8) -> Option<Field> {
        Field::ALL.into_iter().find(|field| *field as u8 == code)
    }
}

/// The reason why a request is no retry, although it has the key, the accounts and the amounts of
/// one that has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Difference {
    /// The first field that differs, in the order of [`Field`].
    pub field: Field,
    /// The stamp of the original. Numbered accounts have no stamps, and get [`Stamp::ZERO`].
    pub original: Stamp,
}
