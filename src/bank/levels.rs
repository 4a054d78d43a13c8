//! Lists the rules that each level has added. A shard serves only at the newest levels, but it
//! replays every slot by the rules under which that slot was decided (P4). Nothing outside the bank
//! knows the older levels.

use crate::base::config::Rules;
use crate::base::config::rules::ONE_OUTCOME_LEVEL;
use crate::calls::intent::Intent;

/// A rule that a shard has from a certain level on. Code tests for a feature, and only
/// [`Feature::level`] knows the numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Feature {
    /// A debit leaves the available balance when it is prepared, which shared locks need.
    DebitsAtVote,
    /// A shard can hold more sessions, and expired sessions are announced to it in ranges (T7).
    MoreSessions,
    /// Transactions of several transfers, and the keys and reservations of numbered accounts.
    Transactions,
    /// A bank can get more numbered accounts (B5).
    Growth,
    /// No answer depends on an in-doubt transaction with the same key.
    DecidedKeys,
    /// Named accounts, with their wall time and their journal.
    NamedAccounts,
    /// The key of a numbered account can be cancelled.
    CancelledKeys,
    /// The `POST` of a numbered account can have further transfers.
    PostLists,
    /// The log stores the users (U1).
    StoredUsers,
    /// The locks of one set of participants have a quota (Q3).
    LockQuota,
    /// A transaction can depend on earlier ones (O2).
    Guards,
    /// References and reversals (L8).
    Labels,
    /// A shard can give half of its named accounts to an added cluster.
    Splits,
    /// An added shard issues sessions, and every shard accepts them (G11).
    AddedIssuers,
    /// An import can mark a request as replayed (L9).
    Replays,
    /// A restore or a recovery prolongs reservations (R5).
    ProlongedReservations,
    /// A request can have a key of its own beside the key that it refers to (L10).
    RequestKeys,
    /// A `POST` of more than is reserved gets its own refusal.
    AboveHold,
    /// A pipeline can send reads through the log, and outcomes with the last vote (O6, O7).
    LoggedReads,
    /// An entry can have a section of tagged fields, and transactions and accounts can have
    /// metadata (L13).
    Metadata,
    /// A key names one request, which has one outcome: final refusals, and exclusive keys whose
    /// retries must not change a field (L15, L16).
    OneOutcome,
    /// The blocks of a slot share one limit on the overdue reservations that they end (Q6).
    ExpiriesPerSlot,
}

impl Feature {
    /// The first level that has this feature.
    #[inline]
    pub(super) const fn level(self) -> u32 {
        use Feature::*;
        match self {
            DebitsAtVote | MoreSessions => 1,
            Transactions => 2,
            Growth => 3,
            DecidedKeys => 4,
            NamedAccounts | CancelledKeys | PostLists | StoredUsers => 5,
            LockQuota | Guards | Labels | Splits => 6,
            AddedIssuers | Replays | ProlongedReservations => 7,
            RequestKeys | AboveHold | LoggedReads => 8,
            Metadata => 9,
            OneOutcome | ExpiriesPerSlot => ONE_OUTCOME_LEVEL,
        }
    }

    /// Whether the rules of `level` have the feature.
    #[inline]
    pub(super) const fn is_in(self, level: u32) -> bool {
        level >= self.level()
    }

    /// The feature for an attempt with a key of a numbered account, and with `transfers` transfers.
    pub(super) fn of_intent<End>(intent: Intent<End>, transfers: usize) -> Feature {
        match intent {
            Intent::Cancel => Feature::CancelledKeys,
            Intent::Post if transfers > 1 => Feature::PostLists,
            _ => Feature::Transactions,
        }
    }
}

impl Rules {
    #[inline]
    pub(super) fn has(self, feature: Feature) -> bool {
        feature.is_in(self.level)
    }
}
