//! The record of a final refusal (L15). It is a field of the `CANCEL` that uses up the key.

use std::fmt;
use std::str::FromStr;

use crate::ledger::invalid::excerpt;
use crate::ledger::{Cause, Decline, Invalid, Mention};

/// The number of low bits that hold the decline.
const DECLINE_BITS: u32 = 24;

/// A decline, and as much of the hash of the refused request as fits beside it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Refusal(u128);

impl Refusal {
    pub(crate) fn new(decline: Decline, request_hash: u128) -> Refusal {
        Refusal(request_hash << DECLINE_BITS | u128::from(decline.to_bits()))
    }

    pub(crate) fn from_bits(bits: u128) -> Option<Refusal> {
        Decline::from_bits(bits as u32).map(|_| Refusal(bits))
    }

    pub(crate) fn to_bits(self) -> u128 {
        self.0
    }

    /// Decodes the field of a section.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Refusal> {
        Refusal::from_bits(u128::from_le_bytes(bytes.try_into().ok()?))
    }

    pub(crate) fn decline(self) -> Decline {
        Decline::from_bits(self.0 as u32).expect("every constructor checks the cause")
    }
}

impl Decline {
    /// Packs the decline into three bytes.
    pub(crate) fn to_bits(self) -> u32 {
        u32::from(self.cause as u8) << u16::BITS | u32::from(self.mention.0)
    }

    /// Unpacks the lowest three bytes.
    pub(crate) fn from_bits(bits: u32) -> Option<Decline> {
        Some(Decline { cause: Cause::from_code((bits >> u16::BITS) as u8)?, mention: Mention(bits as u16) })
    }
}

/// The text of the record in an export.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for Refusal {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Refusal, Invalid> {
        let refusal = u128::from_str_radix(text, 16).ok().and_then(Refusal::from_bits);
        refusal.ok_or_else(|| Invalid::Syntax(format!("the refusal {} is unknown", excerpt(text.as_bytes()))))
    }
}
