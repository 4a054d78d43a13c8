//! Amounts of money, and overdraft limits.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::base::types::digits;
use crate::ledger::Invalid;
use crate::ledger::invalid::excerpt;

/// Money in whole minor units of its currency, such as cents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Amount(pub u64);

impl Amount {
    /// The largest amount of one transfer. The smallest is 1.
    pub const MAX: Amount = Amount(i64::MAX as u64);
}

impl FromStr for Amount {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Amount, Invalid> {
        let amount = digits(text).map(Amount).filter(|amount| *amount <= Amount::MAX);
        amount.ok_or_else(|| Invalid::Amount(excerpt(text.as_bytes())))
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An overdraft limit: how far the available balance of an account may fall below zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Limit(u64);

impl Limit {
    /// No overdraft.
    pub const ZERO: Limit = Limit(0);
    /// No limit, so an overdraft of any size is allowed.
    pub const NONE: Limit = Limit(u64::MAX);

    /// An overdraft up to this amount, or up to [`Amount::MAX`] if that is less.
    pub fn of(amount: Amount) -> Limit {
        Limit(amount.min(Amount::MAX).0)
    }

    /// The size of the overdraft, or `None` for [`Limit::NONE`].
    pub fn amount(self) -> Option<Amount> {
        Some(Amount(self.0)).filter(|amount| *amount <= Amount::MAX)
    }

    /// The number that encodes the limit in the log.
    pub(crate) fn code(self) -> u64 {
        self.0
    }

    pub(crate) fn from_code(code: u64) -> Option<Limit> {
        Some(Limit(code)).filter(|limit| limit.amount().is_some() || *limit == Limit::NONE)
    }
}

/// Parses an amount, or `none` in any letter case.
impl FromStr for Limit {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Limit, Invalid> {
        if text.eq_ignore_ascii_case("none") {
            return Ok(Limit::NONE);
        }
        text.parse().map(Limit::of).map_err(|_| Invalid::Limit(excerpt(text.as_bytes())))
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.amount() {
            Some(amount) => amount.fmt(f),
            None => f.pad("none"),
        }
    }
}
