//! Decides which part of an answer about the whole bank one shard has to give (G9).
//!
//! After the *cut* of a split, parent and child both have all accounts and all events from before
//! it. The parent answers for that time, and each shard for its own accounts afterwards. A query
//! about one account needs none of this, because its current owner has its whole history.

use crate::bank::named::AccountRow;
use crate::base::config::{BucketMap, Buckets};
use crate::base::types::ShardId;
use crate::ledger::{Account, Selection, Stamp, bucket_of};
use crate::shard::JournalReadTask;

/// The accounts that a shard owned at the stamp for which a query is answered.
pub(super) struct Ownership<'a> {
    map: &'a BucketMap,
    at: Stamp,
    buckets: Buckets,
    /// The time of the cut at which the shard began, in nanoseconds, or 0 for a founding shard.
    began: u64,
}

impl Ownership<'_> {
    pub(super) fn of(task: &JournalReadTask, shard: ShardId) -> Ownership<'_> {
        let JournalReadTask { ref map, at, .. } = *task;
        let began = map.cut_for(shard).map_or(0, |cut| cut.nanos);
        Ownership { map, at, buckets: map.buckets_at(at.nanos(), shard), began }
    }

    /// Whether the shard answers for its account `name`.
    pub(super) fn includes(&self, name: &Account) -> bool {
        self.map.cuts().is_empty()
            || !self.buckets.is_empty()
                && (name.is_world() || self.buckets.contains(bucket_of(name.as_bytes())))
    }

    /// Whether the account had been opened by the stamp of the query, even if it was closed again.
    /// `world` has no opening stamp, and counts as opened at any time.
    pub(super) fn had_been_opened(&self, row: &AccountRow) -> bool {
        let opener = || self.map.home_at(row.opened, || bucket_of(row.name.as_bytes()));
        row.opened < self.at.nanos() || Stamp::new(row.opened, opener()) <= self.at
    }

    /// Returns the time from which the lines of the account `name` are included in its balance. A
    /// child's parts of `world` begin at its cut (G5).
    pub(super) fn balance_start_time(&self, name: &Account) -> u64 {
        if name.is_world() { self.began } else { 0 }
    }

    /// Narrows `selection` to exclude the entries that the shard has copied from its parent. The
    /// coordinator gets them from an ancestor, so reading them again would only take time.
    pub(super) fn narrow(&self, selection: Selection) -> Selection {
        selection.from(selection.from.max(Stamp::new(self.began, ShardId(0))))
    }
}
