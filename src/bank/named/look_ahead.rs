//! Finds the accounts and hashes the keys of several entries before their turn, so that their cache
//! misses and their hashes overlap.

use super::by_name::hash_name;
use super::keys::hash_keys;
use super::{Ledger, LedgerLock};
use crate::bank::command::LedgerEntry;
use crate::bank::prefetch::prefetch_all;

/// The facts that nearly every entry needs. No earlier entry can change them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Known<'a> {
    /// The entry's owner and the other account of its first transfer. An account without a position
    /// may be in this shard all the same.
    pub(super) accounts: [(&'a [u8], Option<u32>); 2],
    /// The hash of its key.
    pub(super) key: u128,
}

impl Ledger {
    /// Requests the memory that settling these locks will need.
    pub(in crate::bank) fn prefetch_locks<'a>(&self, locks: impl Iterator<Item = &'a LedgerLock> + Clone) {
        locks.clone().for_each(prefetch_all);
        for lock in locks {
            prefetch_all(&*lock.entry.0);
            lock.key.iter().for_each(|key| self.keys.prefetch(key.hash));
            for leg in &lock.legs {
                prefetch_all(self.accounts.get(leg.position));
                self.claims.prefetch(leg.position);
            }
        }
    }

    /// The most entries that [`Ledger::look_ahead`] takes at once.
    pub(in crate::bank) const LOOK_AHEAD: usize = 32;

    /// Fills `known` for these entries, and requests their accounts and keys for the cache.
    pub(in crate::bank) fn look_ahead<'a>(&self, entries: &[LedgerEntry<'a>], known: &mut [Known<'a>]) {
        let (known, mut hashes) = (&mut known[..entries.len()], [[0; 2]; Ledger::LOOK_AHEAD]);
        for ((entry, known), hashes) in entries.iter().zip(&mut *known).zip(&mut hashes) {
            let first = entry.transfers().next();
            let other = first.map(|first| if first.from == entry.account { first.to } else { first.from });
            known.accounts = [(entry.account, None), (other.unwrap_or_default(), None)];
            *hashes = known.accounts.map(|(name, _)| hash_name(name));
            hashes.iter().for_each(|hash| self.accounts.index().prefetch_bucket(*hash));
        }
        hashes[..entries.len()].as_flattened().iter().for_each(|hash| self.accounts.index().prefetch(*hash));
        let accounts = known.iter_mut().flat_map(|known| &mut known.accounts);
        for ((_, position), hash) in accounts.zip(hashes.as_flattened()) {
            *position = self.accounts.guess(*hash);
        }
        hash_keys(entries, |n, key| {
            known[n].key = key;
            self.keys.prefetch(key);
        });
        for (name, position) in known.iter_mut().flat_map(|known| &mut known.accounts) {
            *position = position.filter(|position| self.accounts.is_at(name, *position));
            position.iter().for_each(|position| self.claims.prefetch(*position));
        }
    }
}
