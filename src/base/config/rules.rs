//! The rules by which a shard applies its log. They are part of the shard's state: its log changes
//! them, so all servers follow the same rules at the same slot (P4).

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::base::types::named_enum;

/// The highest level of rules that this release knows.
///
/// Every shard begins at level 0, the rules of log format 7, so old logs keep their meaning.
pub const HIGHEST_LEVEL: u32 = 10;

/// The lowest level at which a shard serves. Every server that the handshake admits supports it.
/// Only the bank knows the lower ones, to replay old logs.
pub const SERVING_LEVEL: u32 = 9;

/// The level from which a key names one request, and that request has one outcome (L15, L16).
pub(crate) const ONE_OUTCOME_LEVEL: u32 = 10;

/// The first level at which the servers of a cluster can change.
pub(crate) const LINEUP_LEVEL: u32 = 10;

named_enum! {
    /// How a transaction in doubt affects other transactions on its account (T5).
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Locks {
        /// No other transaction may use the account: two-phase locking as in a textbook.
        Exclusive => "exclusive",
        /// Others may use the account as long as its available balance allows it.
        #[default]
        Shared => "shared",
    }
}

/// The error for a text that is not the name of a kind of [`Locks`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("must be \"shared\" or \"exclusive\", not {0:?}")]
pub struct UnknownLocks(String);

impl FromStr for Locks {
    type Err = UnknownLocks;

    fn from_str(text: &str) -> Result<Locks, UnknownLocks> {
        Locks::from_name(text).ok_or_else(|| UnknownLocks(text.into()))
    }
}

/// The rules of one shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Rules {
    pub level: u32,
    pub locks: Locks,
}

impl Rules {
    /// The rules with which every shard begins.
    pub const FIRST: Rules = Rules { level: 0, locks: Locks::Exclusive };

    /// Whether a shard with these rules serves requests (P8).
    #[inline]
    pub(crate) fn can_serve(self) -> bool {
        self.level >= SERVING_LEVEL
    }

    /// Whether a key names one request, and that request has one outcome.
    pub(crate) fn has_one_outcome_per_key(self) -> bool {
        self.level >= ONE_OUTCOME_LEVEL
    }

    /// Whether a transaction in doubt excludes all others from its accounts.
    pub fn excludes(self) -> bool {
        self.locks == Locks::Exclusive
    }
}
