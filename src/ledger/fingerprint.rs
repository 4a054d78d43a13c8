//! The record by which an import recognises the entries that it has made from a row (L14).

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::base::hash::sha256;
use crate::ledger::invalid::excerpt;
use crate::ledger::{Account, Invalid};

/// Keeps a spreadsheet from reading the text as a formula or a number.
const PREFIX: char = 'f';

const HAS_LEGS: u8 = 1;
const IS_UNDO: u8 = 2;

/// Identifies a row of a file, whatever flags have read it.
pub(crate) type RowHash = [u8; 12];

/// Ties an entry to a row. The row's payment has one, and so do its reversals and its cancellation.
#[derive(
    Clone, Copy, PartialEq, Eq, Hash, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub(crate) struct Fingerprint {
    pub row: RowHash,
    /// The order in which the row spells its days and months, which `row` leaves out.
    pub date_spelling: u8,
    /// A hash of the account that `--statement-of` has named, or zeros.
    statement: [u8; 4],
    flags: u8,
}

/// Returns the hash under which the journal's index lists the entries of a row.
pub(crate) fn index_hash(row: &RowHash) -> u64 {
    u64::from_le_bytes(*row.first_chunk().expect("a row's hash is longer"))
}

/// Returns the hash that asks for the entries under a key instead of a row, given the hash under
/// which the index lists that key.
pub(crate) fn for_key(index_hash: u64) -> RowHash {
    let mut hash = RowHash::default();
    hash[..size_of::<u64>()].copy_from_slice(&index_hash.to_le_bytes());
    hash
}

fn hash_of(account: &Account) -> [u8; 4] {
    let [a, b, c, d, ..] = sha256::of(&[account.as_bytes()]);
    [a | 1, b, c, d]
}

impl Fingerprint {
    pub(crate) fn new(row: RowHash, date_spelling: u8) -> Fingerprint {
        Fingerprint { row, date_spelling, statement: [0; 4], flags: 0 }
    }

    /// Returns the fingerprint in a field of a section, if that is a valid one.
    #[inline]
    pub(crate) fn decode(bytes: &[u8]) -> Option<Fingerprint> {
        Fingerprint::read_from_bytes(bytes).ok().filter(|print| print.flags & !(HAS_LEGS | IS_UNDO) == 0)
    }

    pub(crate) fn in_statement_of(self, account: &Account) -> Fingerprint {
        Fingerprint { statement: hash_of(account), ..self }
    }

    /// Like [`Fingerprint::in_statement_of`] for the account of `other`, without hashing it again.
    pub(crate) fn in_statement_like(self, other: Fingerprint) -> Fingerprint {
        Fingerprint { statement: other.statement, ..self }
    }

    pub(crate) fn is_in_statement(self) -> bool {
        self.statement != [0; 4]
    }

    pub(crate) fn is_in_statement_of(self, account: &Account) -> bool {
        self.statement == hash_of(account)
    }

    /// Marks a transaction of several rows.
    pub(crate) fn with_legs(self) -> Fingerprint {
        Fingerprint { flags: self.flags | HAS_LEGS, ..self }
    }

    pub(crate) fn has_legs(self) -> bool {
        self.flags & HAS_LEGS != 0
    }

    /// Returns the fingerprint of a reversal, which `bank import --undo` sends if `is_undo`.
    pub(crate) fn for_reversal(self, is_undo: bool) -> Fingerprint {
        Fingerprint { flags: self.flags & !IS_UNDO | if is_undo { IS_UNDO } else { 0 }, ..self }
    }

    pub(crate) fn is_undo(self) -> bool {
        self.flags & IS_UNDO != 0
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(self.as_bytes()))
    }
}

impl FromStr for Fingerprint {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Fingerprint, Invalid> {
        let bytes = text.strip_prefix(PREFIX).and_then(|digits| URL_SAFE_NO_PAD.decode(digits).ok());
        bytes.as_deref().and_then(Fingerprint::decode).ok_or_else(|| {
            Invalid::Syntax(format!(
                "'{}' is no fingerprint of an imported row; copy it as the bank has printed it",
                excerpt(text.as_bytes())
            ))
        })
    }
}
