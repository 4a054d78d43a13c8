//! The buckets (groups of hashed account names) that a shard owns, and the *cut*, the event by
//! which it gives half of them to a child.
//!
//! The child copies the parent's journal (`replay.rs`), so both have the same ledger at the cut.
//! Both keep all rows, so all row positions stay valid. The rows of accounts that belong to the
//! other shard are *dead* (G8).

use serde::{Deserialize, Serialize};

use super::events::CutRecord;
use super::replay::{CopyFault, CopyProgress};
use super::{EventBuffer, Ledger};
use crate::bank::command::{LedgerBlock, LedgerEntry, Parent, SplitStep};
use crate::bank::participant::TxnStatus;
use crate::bank::tables::StateTable;
use crate::bank::tables::digest::{SPLIT_STATE, bytes_contribution, contribution_of, stem};
use crate::base::codec;
use crate::base::config::{BucketMap, Buckets, Cut, Placement};
use crate::base::types::ShardId;
use crate::ledger::{bucket_of, is_world};

/// The nanoseconds for which a parent takes no new locks, so that it can cut (G3).
const LOCK_PAUSE_NANOS: u64 = 700_000_000;

/// The minimum nanoseconds between two pauses. They are spaced out because a lock that waits for an
/// unavailable shard outlasts every pause.
const NANOS_BETWEEN_PAUSES: u64 = 3_000_000_000;

/// A shard's state concerning splits and added clusters.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct SplitState {
    /// The number of clusters that have joined the bank, including the founding ones (G2).
    clusters: u16,
    /// The owners of the buckets, according to the cuts in this shard's journal.
    map: BucketMap,
    /// The buckets of this shard according to `map`.
    buckets: Buckets,
    /// The number of dead rows.
    pub(super) dead_rows: u64,
    /// The wall time at which the last pause ends.
    paused_until: u64,
    pub(super) copying: Option<CopyProgress>,
}

impl SplitState {
    pub(super) fn new(map: BucketMap, shard: ShardId) -> SplitState {
        let buckets = map.buckets(shard);
        SplitState { clusters: map.founders(), map, buckets, dead_rows: 0, paused_until: 0, copying: None }
    }

    pub(in crate::bank) fn contribution(&self) -> u64 {
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        bytes_contribution(stem(SPLIT_STATE, 0), &bytes)
    }
}

/// A shard's state as the parent or the child of a split.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SplitStatus {
    /// The number of clusters that have joined the bank, according to this shard.
    pub clusters: u16,
    pub map: BucketMap,
    /// The length of the shard's journal in bytes.
    pub position: u64,
    /// The checksum of the shard's ledger at `position`.
    pub checksum: u64,
    /// See [`Parent::restoration`].
    pub restoration: u64,
    pub copy: Option<CopyStatus>,
}

/// The state of a child before its cut.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct CopyStatus {
    pub parent: Parent,
    /// The journal position after the last complete event that the child has.
    pub copied: u64,
    /// The journal position of the next byte that the child needs.
    pub next: u64,
    /// The reason why the copy has stopped permanently, if it has.
    pub fault: Option<CopyFault>,
}

impl Ledger {
    /// The owners of the buckets, according to the cuts in this journal. Other shards may have
    /// split since.
    #[inline]
    pub fn map(&self) -> &BucketMap {
        &self.split_state.map
    }

    /// Whether the shard serves named accounts. An added shard does so from its cut on.
    #[inline]
    pub fn has_buckets(&self) -> bool {
        !self.split_state.buckets.is_empty()
    }

    /// Whether `range_code`, which a sender has assumed, is the [range of
    /// buckets](BucketMap::range_code) that this shard owns.
    #[inline]
    pub fn has_range(&self, range_code: u16) -> bool {
        self.has_buckets()
            && range_code == if self.map().cuts().is_empty() { 0 } else { self.split_state.buckets.end }
    }

    /// The number of clusters that have joined the bank according to this shard, including the
    /// founding ones (G2).
    pub fn joined_clusters(&self) -> u16 {
        self.split_state.clusters
    }

    /// The number of joined clusters that were added after the creation of the bank.
    pub fn added_clusters(&self) -> u16 {
        self.split_state.clusters - self.map().founders()
    }

    /// Sets the number of joined clusters for a restored bank, in which it may be lower than before
    /// (G10).
    pub(in crate::bank) fn set_joined_clusters(&mut self, clusters: u16) {
        self.split_state.clusters = clusters;
    }

    pub fn copy_status(&self) -> Option<CopyStatus> {
        self.split_state.copying.as_ref().map(|copying| copying.status(self.head))
    }

    pub(in crate::bank) fn split_status(&self, restoration: u64) -> SplitStatus {
        SplitStatus {
            restoration,
            clusters: self.split_state.clusters,
            map: self.map().clone(),
            position: self.head.position,
            checksum: self.checksum(),
            copy: self.copy_status(),
        }
    }

    /// Whether an account other than `world` belongs to this shard.
    #[inline]
    pub(crate) fn owns(&self, name: &[u8]) -> bool {
        self.split_state.buckets.contains(bucket_of(name))
    }

    #[inline]
    pub(super) fn has_dead_rows(&self) -> bool {
        self.split_state.dead_rows > 0
    }

    /// Whether the row with this name, if there is one, is an account of this shard and not a dead
    /// row (G8).
    #[inline]
    pub(super) fn is_live(&self, name: &[u8]) -> bool {
        self.has_buckets() && (!self.has_dead_rows() || is_world(name) || self.owns(name))
    }

    /// Returns the row position, live or dead, of the account in the entry's first transfer that is
    /// not the entry's owner.
    pub(super) fn other_row(&self, entry: &LedgerEntry<'_>) -> Option<u32> {
        let first = entry.transfers().next()?;
        self.accounts.find(if first.from == entry.account { first.to } else { first.from })
    }

    /// Whether the block's participants may include the shard of an account. `home` is that shard
    /// as far as this shard knows, but an added shard may have taken the account over since. Each
    /// participant checks its own range (G6).
    #[inline]
    pub(super) fn may_include(&self, block: &LedgerBlock<'_>, home: ShardId) -> bool {
        block.includes(home)
            || block.participants().any(|other| other != self.shard && other.0 > self.map().founders())
    }

    /// Whether the new transactions of a block may be planned: its sender has assumed the right
    /// buckets (G6), and it needs no locks during a pause (G3).
    #[inline]
    pub(in crate::bank) fn accepts(&self, block: &LedgerBlock<'_>) -> bool {
        // A wall time that has jumped back does not prolong the pause.
        let is_paused =
            (1..=LOCK_PAUSE_NANOS).contains(&self.split_state.paused_until.saturating_sub(block.wall));
        self.has_range(block.range_code) && (block.is_local() || !is_paused)
    }

    /// Returns a checksum of the accounts, the number of open reservations and the journal's hash.
    /// The journal alone determines these, even while transactions are in doubt.
    pub(super) fn checksum(&self) -> u64 {
        let accounts = self.rows().contribution().wrapping_add(self.metadata.contribution());
        bytes_contribution(contribution_of(accounts, self.open_reservations() as u64), &self.head.hash)
    }

    /// Like [`Ledger::checksum`], but also covers the contents of the reservations. They are fully
    /// derived from the journal only in a ledger without locks.
    pub(super) fn checksum_at_cut(&self) -> u64 {
        contribution_of(self.checksum(), self.reservations.table().contribution())
    }

    /// Returns the state for an image, or `None` if the bank has never begun to split.
    pub(in crate::bank) fn split_state_part(&self) -> Option<SplitState> {
        (self.added_clusters() > 0 || self.split_state.copying.is_some()).then(|| self.split_state.clone())
    }

    /// Applies one step of a split.
    pub(in crate::bank) fn split(
        &mut self,
        wall: u64,
        step: SplitStep,
        events: &mut EventBuffer,
    ) -> TxnStatus {
        match step {
            SplitStep::Follow(parent) | SplitStep::FollowRestored { parent, .. } => {
                let is_parent =
                    (1..self.shard.0).contains(&parent.shard.0) && parent.first_bucket < Placement::BUCKETS;
                if !is_parent || self.has_buckets() || self.split_state.copying.is_some() {
                    return TxnStatus::Invalid;
                }
                self.split_state.copying = Some(CopyProgress::new(parent));
            }
            SplitStep::Count(clusters) => self.split_state.clusters = self.split_state.clusters.max(clusters),
            SplitStep::Cut { child, token } => return self.cut(wall, child, token, events),
        }
        TxnStatus::Done
    }

    /// Performs the cut. If there are locks, returns `Busy` and pauses new locks, so that a later
    /// attempt can succeed (G3). Returns `Invalid` if `child` did not join last, has its cut
    /// already, or would get no bucket.
    fn cut(&mut self, wall: u64, child: ShardId, token: u64, events: &mut EventBuffer) -> TxnStatus {
        let buckets = self.split_state.buckets.upper_half();
        let is_newest = child.0 == self.split_state.clusters && self.added_clusters() > 0;
        if !is_newest || self.map().cut_for(child).is_some() || buckets.is_empty() {
            return TxnStatus::Invalid;
        }
        if self.claims.first_vote().is_some() {
            if wall.abs_diff(self.split_state.paused_until) >= NANOS_BETWEEN_PAUSES {
                self.split_state.paused_until = wall + LOCK_PAUSE_NANOS;
            }
            return TxnStatus::Busy;
        }
        let record = CutRecord {
            child: child.0.into(),
            first: buckets.first.into(),
            end: buckets.end.into(),
            token: token.into(),
            checksum: self.checksum_at_cut().into(),
        };
        let stamp = self.next_stamp(wall);
        self.head.position = events.push_cut(self.head.position, stamp, record);
        self.seal_events(events);
        self.divide(Cut { nanos: stamp.nanos(), parent: self.shard, child, buckets }, self.shard);
        TxnStatus::Done
    }

    /// Applies a cut, and keeps what belongs to `side`, which is the cut's parent or child (G5).
    /// The child's parts of `world` begin at 0. A child that copies an earlier cut takes the side
    /// from which its own parent descends.
    pub(super) fn divide(&mut self, cut: Cut, side: ShardId) {
        self.split_state.map.learn(&[cut]);
        self.split_state.buckets = self.map().buckets(self.shard);
        self.split_state.clusters = self.split_state.clusters.max(cut.child.0);
        self.split_state.paused_until = 0;
        let kept = self.map().buckets(side);
        let is_dead = |name: &[u8]| !is_world(name) && !kept.contains(bucket_of(name));
        let dropped = self.reservations.table().iter().filter(|held| is_dead(held.entry().account));
        for key in dropped.map(|held| held.key).collect::<Vec<_>>() {
            self.release(key);
        }
        self.split_state.dead_rows = 0;
        for position in 0..self.accounts.len() {
            let name = self.accounts.get(position).name.as_bytes();
            self.split_state.dead_rows += u64::from(is_dead(name));
            if side == cut.child && is_world(name) {
                self.accounts.edit(position, |row| row.balance = 0);
            }
        }
    }
}
