//! Looks up the accounts and hashes the idempotency keys of a batch of entries before they are
//! planned, so that their cache misses and their hash computations overlap.

use smallvec::SmallVec;

use super::keys::hash_keys;
use super::request_keys::usage_hash;
use super::{Ledger, PreparedBlock};
use crate::bank::command::{EntryTransfer, LedgerBlock, LedgerEntry};
use crate::base::hash::seeded_hash;
use crate::base::prefetch::prefetch_all;
use crate::ledger::{bucket_of, is_world};

/// The location of an account, as far as the look-ahead knows it.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Place {
    /// The account needs a search, which is right in every case. For example, an earlier entry of
    /// the batch may open it, and the shard of `world` depends on the other account.
    #[default]
    Unresolved,
    /// The account has the row at this position.
    Row(u32),
    /// The account is in another participant.
    Foreign,
}

/// The results of the look-ahead for one entry. Nearly every entry needs them, and no earlier entry
/// of the batch can make them wrong.
#[derive(Clone, Copy, Default)]
pub(crate) struct ResolvedEntry<'a> {
    /// The first transfer of the entry.
    pub(super) first: Option<EntryTransfer<'a>>,
    pub(super) owner: Place,
    /// The account of the first transfer that is not the owner.
    pub(super) other: Place,
    pub(super) other_name: &'a [u8],
    /// The hash of the entry's key, which is always set if the owner is in this shard. Otherwise it
    /// depends on the seed of the index, so nothing may follow from its presence (P4).
    pub(super) key: Option<u128>,
    /// The hash of the request, if it is a single unforced transfer whose owner is in this shard
    /// and whose other account is in another participant.
    pub(super) request_hash: Option<u128>,
}

impl Ledger {
    /// Prefetches the memory that settling the next locks of `record`, from `index` on, will need.
    pub(super) fn prefetch_locks(&self, record: &PreparedBlock, index: usize) {
        let (legs, keys) = record.prefetch(index, Ledger::LOOK_AHEAD);
        for leg in legs {
            self.claims.prefetch(leg.position);
            prefetch_all(self.accounts.get(leg.position));
        }
        for key in keys {
            self.keys.prefetch(key.hash);
            self.claims.keys.prefetch(key.hash);
        }
    }

    /// The maximum number of entries that [`Ledger::look_ahead`] takes at once.
    pub(in crate::bank) const LOOK_AHEAD: usize = 32;

    /// Fills `resolved` for `entries`, and prefetches their accounts and keys. Each pass uses the
    /// memory that an earlier one has asked for.
    pub(in crate::bank) fn look_ahead<'a>(
        &self,
        block: &LedgerBlock<'_>,
        entries: &[LedgerEntry<'a>],
        resolved: &mut [ResolvedEntry<'a>],
    ) {
        let resolved = &mut resolved[..entries.len()];
        let mut hashes = SmallVec::<_, { Ledger::LOOK_AHEAD }>::new();
        for (entry, resolved) in entries.iter().zip(&mut *resolved) {
            let first = entry.transfers().next();
            let other_name =
                first.map(|first| if entry.is_owner(first.from) { first.to } else { first.from });
            let other_name = other_name.unwrap_or_default();
            *resolved = ResolvedEntry { first, other_name, ..ResolvedEntry::default() };
            if !block.is_local() {
                // Both accounts are rarely foreign, and the second one is then left to a search.
                if self.is_foreign(block, entry.account) {
                    resolved.owner = Place::Foreign;
                } else if self.is_foreign(block, other_name) {
                    resolved.other = Place::Foreign;
                }
            }
            hashes.push((
                self.hash_name(entry.account, resolved.owner),
                self.hash_name(other_name, resolved.other),
            ));
        }
        let mut owned = SmallVec::<usize, { Ledger::LOOK_AHEAD }>::new();
        for (n, (resolved, (owner, other))) in resolved.iter_mut().zip(&hashes).enumerate() {
            if let Some(position) = owner.and_then(|hash| self.accounts.guess(hash)) {
                resolved.owner = Place::Row(position);
                owned.push(n);
            }
            if let Some(position) = other.and_then(|hash| self.accounts.guess(hash)) {
                resolved.other = Place::Row(position);
            }
        }
        hash_keys(owned.iter().map(|n| &entries[*n]), |n, key| {
            resolved[owned[n]].key = Some(key);
            self.keys.prefetch(key);
            self.keys.prefetch(usage_hash(key));
            self.claims.keys.prefetch(key);
        });
        if !block.is_local() {
            owned.retain(|n| resolved[*n].other == Place::Foreign && entries[*n].is_simple_transfer());
            LedgerEntry::hash_simple_transfers(owned.iter().map(|n| &entries[*n]), |n, hash| {
                resolved[owned[n]].request_hash = Some(hash)
            });
        }
        for (entry, resolved) in entries.iter().zip(resolved) {
            self.confirm_guess(entry.account, &mut resolved.owner);
            self.confirm_guess(resolved.other_name, &mut resolved.other);
        }
    }

    /// Whether an account other than `world` belongs to another participant of the block.
    #[inline]
    fn is_foreign(&self, block: &LedgerBlock<'_>, name: &[u8]) -> bool {
        let home = self.map().home(|| bucket_of(name));
        home != self.shard && self.may_include(block, home) && !is_world(name)
    }

    /// Hashes the name of an account that may be in this shard, and prefetches its part of the
    /// index.
    #[inline(always)]
    fn hash_name(&self, name: &[u8], place: Place) -> Option<u64> {
        if place == Place::Foreign || is_world(name) || !self.is_live(name) {
            return None;
        }
        let hash = seeded_hash(name);
        self.accounts.index().prefetch(hash);
        Some(hash)
    }

    /// Takes back a guess whose row has another name. Prefetches the claim of any other.
    #[inline(always)]
    fn confirm_guess(&self, name: &[u8], place: &mut Place) {
        let Place::Row(position) = *place else { return };
        if self.accounts.is_at(name, position) {
            self.claims.prefetch(position);
        } else {
            *place = Place::Unresolved;
        }
    }
}
