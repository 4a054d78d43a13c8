//! Finds the transactions of named accounts of which a shard lacks its *side*, the event in its own
//! journal, and adds the missing sides (R2).
//!
//! The sides are matched across the entire journals. A shard's time proves nothing, because stale
//! directories that have run again are settled beyond the transactions that they lack. Below level
//! 6, a journal has only the transfers that concern its shard, so some transfers may be lost
//! permanently (R4).

use std::collections::{BTreeMap, BTreeSet};

use super::{Irreconcilable, RecoveryItem};
use crate::bank::command::{self, LedgerEntry};
use crate::bank::named::{JournalEvent, LostSideError};
use crate::bank::{Bank, StoppedShards, TxnStatus};
use crate::base::config::BucketMap;
use crate::base::types::{ShardId, TxnId, Value};
use crate::base::vec_map::VecMap;
use crate::ledger::{Account, Stamp, bucket_of, is_world};

/// The time by which the reopening of lost accounts precedes the first lost transaction.
const OPENING_LEAD_NANOS: u64 = 1_000_000_000;

/// Returns the shards that owned the accounts of an entry's transfers at `stamp` (G9). `world` is
/// left out, because every shard has a part of it.
fn homes<'a>(
    map: &'a BucketMap,
    stamp: Stamp,
    entry: &LedgerEntry<'a>,
) -> impl Iterator<Item = ShardId> + use<'a> {
    let names = entry.transfers().flat_map(|one| [one.from, one.to]).filter(|name| !is_world(name));
    names.map(move |name| map.home_at(stamp.nanos(), || bucket_of(name)))
}

fn decode(side: &Value) -> LedgerEntry<'_> {
    LedgerEntry::decode(&side.0).expect("J1: the entry of a verified event")
}

/// Returns an encoded entry with all transfers that `sides` have.
fn join(sides: &[LedgerEntry<'_>]) -> Value {
    let mut bytes = Vec::new();
    command::put_joined_entry(&mut bytes, sides);
    Value(bytes.into())
}

/// The encoded entries of one transaction, by the shard in whose journal each was found.
type Sides = VecMap<ShardId, Value>;

/// The transactions that some shard may lack.
pub(super) struct NamedEvidence {
    map: BucketMap,
    /// The time of the last restore or recovery, from which all shards started.
    restored_at: u64,
    /// The locks of each [request](LedgerEntry::identity), as (shard, stamp of its vote,
    /// transaction).
    locks: BTreeMap<u128, Vec<(ShardId, Stamp, TxnId)>>,
    /// The transactions whose sides are incomplete so far, by stamp and request.
    sides: BTreeMap<(Stamp, u128), Sides>,
}

/// A transaction that some participants have not applied.
struct Unfinished {
    stamp: Stamp,
    /// The encoded entry, with all transfers that any shard knows.
    entry: Value,
    /// The locks that are waiting for the transaction's outcome.
    locks: VecMap<ShardId, TxnId>,
    /// The participants that have neither their side nor a lock.
    lacking: BTreeSet<ShardId>,
    /// The shard that owns the idempotency key, if some transfers are lost and the key must be
    /// blocked.
    blocked_in: Option<ShardId>,
}

impl Unfinished {
    fn describe(&self) -> String {
        format!("{} {}", self.stamp, decode(&self.entry).to_request())
    }
}

impl NamedEvidence {
    pub(super) fn new(mut map: BucketMap, banks: &[Bank]) -> NamedEvidence {
        for bank in banks {
            map.learn(bank.ledger().map().cuts());
        }
        let mut locks: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, bank) in (1..).map(ShardId).zip(banks) {
            for (id, lock) in bank.locks().iter().filter_map(|(id, lock)| Some((id, lock.ledger()?))) {
                locks.entry(lock.entry().identity()).or_default().push((shard, lock.vote, id));
            }
        }
        NamedEvidence { map, restored_at: 0, locks, sides: BTreeMap::new() }
    }

    /// Adds an event from the journal of `shard`. A transaction is dropped from the evidence once
    /// it is complete.
    pub(super) fn add(&mut self, shard: ShardId, event: &JournalEvent<'_>) {
        // G9: an event that a child has copied is considered only in the journal of the shard that
        // wrote it.
        if self.map.cut_for(shard).is_some_and(|cut| event.shard_time <= cut.nanos) {
            return;
        }
        if event.details.backup.is_some() {
            self.restored_at = self.restored_at.max(event.stamp.nanos());
        }
        let Some(entry) = event.entry.filter(|entry| entry.kind.pays()) else { return };
        // A complete entry within one shard needs no matching. If it has only some of the
        // transfers, any shard may be a participant.
        if homes(&self.map, event.stamp, &entry).all(|home| home == shard) && entry.has_all_transfers() {
            return;
        }
        let key = (event.stamp, entry.identity());
        let sides = self.sides.entry(key).or_default();
        sides.insert(shard, Value::from_slice(entry.bytes));
        let joined = join(&sides.values().map(decode).collect::<Vec<_>>());
        let joined = decode(&joined);
        if homes(&self.map, event.stamp, &joined).all(|home| sides.contains_key(&home))
            && joined.has_all_transfers()
        {
            self.sides.remove(&key);
        }
    }

    /// Decides how to repair each transaction, in stamp order.
    pub(super) fn plan_repairs(
        self,
        banks: &[Bank],
        items: &mut Vec<RecoveryItem>,
    ) -> Result<Repairs, Irreconcilable> {
        let mut repairs = Repairs { unfinished: Vec::new(), stamps: BTreeSet::new() };
        for (&(stamp, _), sides) in &self.sides {
            let txn = self.unfinished(banks, stamp, sides);
            // No log reaches back before the last restore, and an earlier recovery has already
            // reported the partial transactions of that time.
            if stamp.nanos() <= self.restored_at {
                items.extend(txn.lacking.iter().map(|shard| RecoveryItem::Unmatched(*shard, txn.describe())));
                continue;
            }
            let has_passed =
                |shard: &&ShardId| banks[shard.index()].ledger().complete_until() >= stamp.nanos();
            if let Some(shard) = txn.lacking.iter().find(has_passed) {
                return Err(Irreconcilable::Diverged(*shard, stamp));
            }
            // A shard that was started from a stale copy may have issued the same stamp again.
            if !repairs.stamps.insert(stamp) {
                return Err(Irreconcilable::Contradicted(stamp.shard(), txn.describe()));
            }
            repairs.unfinished.push(txn);
        }
        Ok(repairs)
    }

    fn unfinished(&self, banks: &[Bank], stamp: Stamp, sides: &Sides) -> Unfinished {
        let mut entries: Vec<LedgerEntry<'_>> = sides.values().map(decode).collect();
        let first = entries[0];
        let lacks = |shard: &ShardId| !sides.contains_key(shard);
        let lock_entry =
            |shard: &ShardId, id: &TxnId| Some(banks[shard.index()].locks().get(id)?.ledger()?.entry());
        // Retries of a request may differ in these fields, but the sides of one transaction do not.
        let is_same = |other: LedgerEntry<'_>| {
            (other.memo, other.date, other.user) == (first.memo, first.date, first.user)
                && (other.is_replayed, other.request_key) == (first.is_replayed, first.request_key)
        };
        let mut locks = self.locks.get(&first.identity()).cloned().unwrap_or_default();
        locks.retain(|(shard, vote, id)| {
            lacks(shard) && *vote <= stamp && lock_entry(shard, id).is_some_and(is_same)
        });
        // A shard may hold locks of several attempts, and the last one in this sort order is used.
        // If the other shards have forgotten which attempt committed, any will do, and the rest
        // abort.
        let has_committed =
            |id| banks.iter().any(|bank| bank.sessions().status(id) == Some(TxnStatus::YesCommitted));
        locks.sort_unstable_by_key(|(_, vote, id)| (has_committed(*id), *vote));
        let locks: VecMap<ShardId, TxnId> = locks.into_iter().map(|(shard, _, id)| (shard, id)).collect();
        entries.extend(locks.iter().filter_map(|(shard, id)| lock_entry(shard, id)));
        let entry = join(&entries);
        let joined = decode(&entry);
        let lacking: BTreeSet<ShardId> = homes(&self.map, stamp, &joined)
            .filter(|shard| lacks(shard) && !locks.contains_key(shard))
            .collect();
        // A retry goes to the shard that currently owns the key.
        let blocked_in = (!joined.has_all_transfers()).then(|| self.map.home(|| bucket_of(joined.account)));
        Unfinished { stamp, entry, locks, lacking, blocked_in }
    }
}

/// The changes to named accounts that make the shards consistent.
pub(super) struct Repairs {
    unfinished: Vec<Unfinished>,
    /// The stamps of these transactions. A shard may have issued them in its lost slots, so a
    /// reopened account must not get one of them.
    stamps: BTreeSet<Stamp>,
}

impl Repairs {
    pub(super) fn lacking_shards(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.unfinished.iter().flat_map(|txn| &txn.lacking).copied()
    }

    /// Reopens the accounts that shards have lost and that the missing sides need. Then commits the
    /// locks whose transactions another shard has committed.
    pub(super) fn reopen_and_commit_locks(
        &self,
        shards: &mut StoppedShards<'_>,
        items: &mut Vec<RecoveryItem>,
    ) {
        shards.expect_lost_sides(true);
        // Lost accounts are reopened first, shortly before the stamps of all these transactions.
        let time =
            self.unfinished.first().map_or(0, |first| first.stamp.nanos().saturating_sub(OPENING_LEAD_NANOS));
        for Unfinished { entry, lacking, blocked_in, .. } in &self.unfinished {
            for shard in lacking.iter().chain(blocked_in) {
                let opened =
                    shards.open_lost(*shard, &decode(entry), time, |stamp| self.stamps.contains(&stamp));
                items.extend(opened.iter().map(|account| RecoveryItem::Opened(account.to_string())));
            }
        }
        for Unfinished { stamp, locks, .. } in &self.unfinished {
            for (shard, id) in locks {
                shards.end_lock(*shard, *id, true, Some(*stamp));
            }
        }
    }

    /// Adds the lost sides, reports the accounts that exceed their limits afterwards, and blocks
    /// the keys of partially recovered transactions. It is called once no lock is left.
    pub(super) fn add_lost_sides(
        self,
        shards: &mut StoppedShards<'_>,
        items: &mut Vec<RecoveryItem>,
    ) -> Result<(), Irreconcilable> {
        let mut payers: BTreeSet<(ShardId, Account)> = BTreeSet::new();
        for Unfinished { stamp, entry, lacking, blocked_in, .. } in &self.unfinished {
            let entry = decode(entry);
            let request = entry.to_request();
            for &shard in lacking {
                let lacks_hold = shards.apply_lost_side(shard, *stamp, &entry).map_err(|why| match why {
                    LostSideError::Contradicted => {
                        Irreconcilable::Contradicted(shard, format!("{stamp} {request}"))
                    }
                    LostSideError::Overflow(account) => Irreconcilable::Overflow(account),
                })?;
                if blocked_in.is_none() {
                    items.push(RecoveryItem::Completed(shard, format!("{stamp} {request}")));
                }
                if lacks_hold && entry.reference.is_empty() {
                    items.push(RecoveryItem::WithoutReference(format!("{stamp} {request}")));
                }
                payers.extend(request.transfers().iter().map(|one| (shard, one.from.clone())));
            }
        }
        shards.expect_lost_sides(false);
        for (shard, payer) in payers {
            let info = shards.banks()[shard.index()].ledger().account(&payer);
            let beyond = info
                .filter(|info| info.limit.amount().is_some_and(|limit| info.balance < -i128::from(limit.0)));
            items.extend(beyond.map(|info| RecoveryItem::Overdrawn(payer.to_string(), info.balance)));
        }
        for Unfinished { stamp, entry, blocked_in, .. } in &self.unfinished {
            let Some(home) = blocked_in else { continue };
            shards.block_key(*home, &decode(entry), &format!("{stamp} was recovered in part"));
            items.push(RecoveryItem::Partial(*stamp, decode(entry).to_request().into()));
        }
        Ok(())
    }
}
