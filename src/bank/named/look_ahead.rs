//! Looks up the accounts and hashes the idempotency keys of a batch of entries before they are
//! planned, so that their cache misses and their hash computations overlap.

use smallvec::SmallVec;

use super::keys::hash_keys;
use super::{Ledger, PreparedBlock};
use crate::bank::command::{LedgerBlock, LedgerEntry};
use crate::base::hash::seeded_hash;
use crate::base::prefetch::prefetch_all;
use crate::ledger::{bucket_of, is_world};

/// The results of the look-ahead for one entry. Nearly every entry needs them, and no earlier entry
/// of the batch can make them wrong.
#[derive(Clone, Copy, Default)]
pub(crate) struct ResolvedEntry<'a> {
    /// The name and the row position of the entry's owner, and of the other account of its first
    /// transfer. An account without a position may still be in this shard.
    pub(super) accounts: [(&'a [u8], Option<u32>); 2],
    /// The hash of the entry's key, which is always set if the owner is in this shard. Otherwise it
    /// depends on the seed of the index, so nothing may follow from its presence (P4).
    pub(super) key: Option<u128>,
    /// Whether each of the two accounts is known to be in another participant.
    pub(super) is_foreign: [bool; 2],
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

    /// Whether an account other than `world` belongs to another participant of the block.
    #[inline]
    fn is_foreign(&self, block: &LedgerBlock<'_>, name: &[u8]) -> bool {
        let home = self.map().home(|| bucket_of(name));
        home != self.shard && self.may_include(block, home) && !is_world(name)
    }

    /// Fills `resolved` for `entries`, and prefetches their accounts and keys.
    pub(in crate::bank) fn look_ahead<'a>(
        &self,
        block: &LedgerBlock<'_>,
        entries: &[LedgerEntry<'a>],
        resolved: &mut [ResolvedEntry<'a>],
    ) {
        let resolved = &mut resolved[..entries.len()];
        let mut hashes = [[None; 2]; Ledger::LOOK_AHEAD];
        for ((entry, resolved), hashes) in entries.iter().zip(&mut *resolved).zip(&mut hashes) {
            let first = entry.transfers().next();
            let other = first.map(|first| if entry.is_owner(first.from) { first.to } else { first.from });
            let names = [entry.account, other.unwrap_or_default()];
            *resolved =
                ResolvedEntry { accounts: names.map(|name| (name, None)), ..ResolvedEntry::default() };
            for (n, name) in names.into_iter().enumerate() {
                resolved.is_foreign[n] = !block.is_local() && self.is_foreign(block, name);
                hashes[n] = (!resolved.is_foreign[n] && self.is_live(name)).then(|| seeded_hash(name));
            }
            for hash in hashes.iter().flatten() {
                self.accounts.index().prefetch(*hash);
            }
        }
        let accounts = resolved.iter_mut().flat_map(|resolved| &mut resolved.accounts);
        for ((_, position), hash) in accounts.zip(hashes.as_flattened()) {
            *position = hash.and_then(|hash| self.accounts.guess(hash));
        }
        let mut owned: SmallVec<[usize; Ledger::LOOK_AHEAD]> =
            (0..resolved.len()).filter(|n| resolved[*n].accounts[0].1.is_some()).collect();
        hash_keys(owned.iter().map(|n| &entries[*n]), |n, key| {
            resolved[owned[n]].key = Some(key);
            self.keys.prefetch(key);
            self.claims.keys.prefetch(key);
        });
        owned.retain(|n| resolved[*n].is_foreign[1] && entries[*n].is_simple_transfer());
        if !owned.is_empty() {
            LedgerEntry::hash_simple_transfers(owned.iter().map(|n| &entries[*n]), |n, hash| {
                resolved[owned[n]].request_hash = Some(hash)
            });
        }
        for (name, position) in resolved.iter_mut().flat_map(|resolved| &mut resolved.accounts) {
            *position = position.filter(|position| self.accounts.is_at(name, *position));
            if let Some(position) = *position {
                self.claims.prefetch(position);
            }
        }
    }
}
