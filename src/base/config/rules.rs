//! The rules by which a shard applies its log. They are part of the shard's state: its log changes
//! them, so all servers follow the same rules at the same slot (P4).

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::base::types::named_enum;

/// The highest level of rules that this release knows.
///
/// Every shard begins at level 0, the rules of log format 7, so old logs keep their meaning. Each
/// later level adds some [`Feature`]s.
pub const HIGHEST_LEVEL: u32 = 9;

/// The levels of earlier releases, for tests and for the simulator, which runs them side by side.
pub(crate) const LEVEL_OF_0_2: u32 = 4;
pub(crate) const LEVEL_OF_0_3: u32 = 5;
pub(crate) const LEVEL_OF_0_4: u32 = 6;
pub(crate) const LEVEL_OF_0_5: u32 = 7;
pub(crate) const LEVEL_OF_0_6: u32 = 8;

/// A capability that a shard has from a certain level of its rules on. Code tests for a feature,
/// and only [`Feature::level`] knows the numbers.
///
/// No release ended at one of the levels 1 to 3, but logs may contain them. The state machine
/// therefore applies their features, while coordinators and leaders use them only from level 4 on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Feature {
    /// A debit leaves the available balance when it is prepared, which shared [`Locks`] need.
    DebitsAtVote,
    /// A shard can hold more sessions, and expired sessions are announced to it in ranges (T7).
    MoreSessions,
    /// The state machine applies the commands of [`Feature::Transactions`], but nobody sends them
    /// yet.
    AppliesTransactions,
    /// The state machine applies the commands of [`Feature::Growth`], but nobody sends them yet.
    AppliesGrowth,
    /// Transactions of several transfers, and the keys and reservations of numbered accounts.
    Transactions,
    /// No answer depends on an in-doubt transaction with the same key.
    DecidedKeys,
    /// A bank can get more numbered accounts (B5).
    Growth,
    /// Statements of numbered accounts.
    Statements,
    /// Named accounts, with their wall time and their journal.
    NamedAccounts,
    /// The key of a numbered account can be cancelled.
    CancelledKeys,
    /// The `POST` of a numbered account can have further transfers.
    PostLists,
    /// Blocks of plain transfers whose numbers take fewer than eight bytes.
    NarrowBlocks,
    /// The log stores the users (U1).
    StoredUsers,
    /// Every participant keeps all transfers of a transaction of named accounts (R2).
    WholeEntries,
    /// A shard can check a request without carrying it out (L7).
    DryRuns,
    /// The locks of one set of participants have a quota (Q3).
    LockQuota,
    /// A transaction can depend on earlier ones (O2).
    Guards,
    /// References and reversals (L8).
    Labels,
    /// Searches, lists and sums over named accounts.
    Searches,
    /// A stream detects a cursor from before a restore (J5).
    ResumedStreams,
    /// A coordinator can read whether the key of a numbered account is used.
    KeyReads,
    /// A shard can give half of its named accounts to an added cluster.
    Splits,
    /// A shard's state can hold the records that `bank recover` adds.
    Recoveries,
    /// An added shard issues sessions, and every shard accepts them (G11).
    AddedIssuers,
    /// An import can mark a request as replayed (L9).
    Replays,
    /// A restore or a recovery prolongs reservations (R5).
    ProlongedReservations,
    /// A shard can report the memo and reference of a reservation to other shards.
    HeldTexts,
    /// A server reports to its peers that it cannot read its cold files (J9).
    ColdFileReports,
    /// Servers compare their digests as the journal grows. Older servers keep too few reports for
    /// that.
    SteadyConfirmations,
    /// A request can have a key of its own beside the key that it refers to (L10).
    RequestKeys,
    /// A `POST` of more than is reserved gets its own refusal.
    AboveHold,
    /// A child of a restored bank refuses the sessions from before the restore (G10).
    InheritedFloors,
    /// A copy of a bank refuses the stamps of its original (L9).
    StampChecks,
    /// A shard's state can hold a table of moved accounts (B6).
    MovedAccounts,
    /// A pipeline can send reads through the log, and outcomes with the last vote (O6, O7).
    LoggedReads,
    /// An entry can have a section of tagged fields, and transactions and accounts can have
    /// metadata (L13).
    Metadata,
}

impl Feature {
    /// The first level that has this feature.
    #[inline]
    pub(crate) const fn level(self) -> u32 {
        use Feature::*;
        match self {
            DebitsAtVote | MoreSessions => 1,
            AppliesTransactions => 2,
            AppliesGrowth => 3,
            Transactions | DecidedKeys | Growth | Statements => LEVEL_OF_0_2,
            NamedAccounts | CancelledKeys | PostLists | NarrowBlocks | StoredUsers => LEVEL_OF_0_3,
            WholeEntries | DryRuns | LockQuota | Guards | Labels | Searches | ResumedStreams | KeyReads
            | Splits | Recoveries => LEVEL_OF_0_4,
            AddedIssuers
            | Replays
            | ProlongedReservations
            | HeldTexts
            | ColdFileReports
            | SteadyConfirmations => LEVEL_OF_0_5,
            RequestKeys | AboveHold | InheritedFloors | StampChecks | MovedAccounts | LoggedReads => {
                LEVEL_OF_0_6
            }
            Metadata => 9,
        }
    }

    /// Whether the rules of `level` have the feature.
    #[inline]
    pub(crate) const fn is_in(self, level: u32) -> bool {
        level >= self.level()
    }
}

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

    #[inline]
    pub(crate) fn has(self, feature: Feature) -> bool {
        feature.is_in(self.level)
    }

    /// Whether a transaction in doubt excludes all others from its accounts.
    pub fn excludes(self) -> bool {
        self.locks == Locks::Exclusive
    }
}
