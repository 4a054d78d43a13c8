//! The rules by which a shard applies its log. They are part of the shard's state: its log changes
//! them, so all servers follow the same rules at the same slot (P4).

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::base::types::named_enum;

/// The highest level of rules that this release knows.
///
/// * **0**: the rules of log format 7. Every shard begins with them, so old logs keep their
///   meaning.
/// * **4**: [`EXTENDED`].
/// * **5**: [`LEDGER`].
/// * **6**: [`RECOVERABLE`].
/// * **7**: [`ADDED_ISSUERS`] and [`REPLAYS`].
///
/// No release ended at one of the levels 1 to 3. Logs may contain them all the same, so the
/// bank applies them, and everything else treats them like level 0.
pub const HIGHEST_LEVEL: u32 = 7;

/// The level of release 0.2.0. It adds the choice of [`Locks`], more sessions, transactions of
/// several transfers, keys, reservations, and more accounts.
pub(crate) const EXTENDED: u32 = 4;

/// The level that adds named accounts and the wall time. Numbered accounts get `CANCEL`, and
/// further transfers beside a `POST`.
pub(crate) const LEDGER: u32 = 5;

/// The level at which every participant keeps all transfers of a transaction of named accounts
/// (R2). It also adds dry runs (L7), a quota for locks (Q3), guards (O2), references, reversals
/// (L8), searches, splits, and what a recovery leaves in a state.
pub(crate) const RECOVERABLE: u32 = 6;

/// The level at which an added shard issues sessions, and every shard accepts them (G11).
pub(crate) const ADDED_ISSUERS: u32 = 7;

/// The level at which an import may mark a request as replayed (L9), a recovery prolongs
/// reservations (R5), and a shard tells others the texts of its reservations.
pub(crate) const REPLAYS: u32 = 7;

named_enum! {
    /// How an undecided transaction affects other transactions on its account (T5).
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

/// A text that names no kind of [`Locks`].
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

    /// Whether a debit leaves the available balance when it is prepared, not when it commits.
    pub(crate) fn debits_at_vote(self) -> bool {
        self.level >= 1
    }

    /// Whether an undecided transaction keeps all others away from its account.
    pub fn excludes(self) -> bool {
        self.locks == Locks::Exclusive
    }
}
