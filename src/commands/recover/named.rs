//! Finds the sides of transactions of named accounts that a shard lacks, and adds them (R2).
//!
//! A shard has every transaction up to the time to which it is settled. The journals of the other
//! shards show its later ones, with their stamps, keys and memos.

use std::collections::{BTreeMap, BTreeSet};

use super::report::Item;
use crate::config::Placement;
use crate::ledger::{Account, Stamp, home_of_name};
use crate::protocol::bank::command::{self, LedgerEntry};
use crate::protocol::bank::{Bank, Event, Status, StoppedShards};
use crate::types::{ShardId, TxnId, Value};

/// The shards of the accounts that an entry names. `world` has a part in each of them.
fn homes<'a>(placement: &'a Placement, entry: &LedgerEntry<'a>) -> impl Iterator<Item = ShardId> + use<'a> {
    let names = [entry.account].into_iter().chain(entry.transfers().flat_map(|one| [one.from, one.to]));
    names.filter_map(|name| home_of_name(placement, name))
}

/// Identifies a request across its attempts. Locks and events share no id.
fn identify(entry: &LedgerEntry<'_>) -> Vec<u8> {
    [&entry.contents().to_le_bytes(), entry.account, b"\0", entry.key].concat()
}

fn decode(side: &Value) -> LedgerEntry<'_> {
    LedgerEntry::decode(&side.0).expect("J1: the entry of a verified event")
}

/// The transactions that some shard may lack.
pub(super) struct Evidence {
    placement: Placement,
    /// The time up to which each shard is settled.
    settled: Vec<u64>,
    /// The locks of each request, with their votes.
    locks: BTreeMap<Vec<u8>, Vec<(ShardId, Stamp, TxnId)>>,
    /// The sides in the journals. Those that show no other shard anything new have no entry.
    sides: BTreeMap<Stamp, BTreeMap<ShardId, Option<Value>>>,
}

/// A side that a shard lacks.
struct Lacking {
    shard: ShardId,
    stamp: Stamp,
    /// The lock that waits for this outcome, if the shard still has it.
    lock: Option<TxnId>,
    entry: Value,
    /// The transaction as far as any shard knows it.
    text: String,
}

impl Evidence {
    pub(super) fn new(placement: Placement, banks: &[Bank]) -> Evidence {
        let mut locks: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, bank) in (1..).map(ShardId).zip(banks) {
            for (id, lock) in bank.locks().iter().filter_map(|(id, lock)| Some((id, lock.ledger()?))) {
                locks.entry(identify(&lock.entry())).or_default().push((shard, lock.vote, id));
            }
        }
        let settled = banks.iter().map(|bank| bank.ledger().all_settled()).collect();
        Evidence { placement, settled, locks, sides: BTreeMap::new() }
    }

    /// Looks at an event in the journal of a shard.
    pub(super) fn add(&mut self, shard: ShardId, event: &Event<'_>) {
        let Some(entry) = event.entry.filter(|entry| entry.kind.pays()) else { return };
        let is_open = |shard: &ShardId| event.stamp.nanos() > self.settled[shard.index()];
        let is_locked = !self.locks.is_empty() && self.locks.contains_key(&identify(&entry));
        let others = || homes(&self.placement, &entry).filter(|home| *home != shard);
        let shows = is_locked || others().any(|other| is_open(&other));
        if shows || is_open(&shard) && others().next().is_some() {
            self.sides
                .entry(event.stamp)
                .or_default()
                .insert(shard, shows.then(|| Value::from_slice(entry.bytes)));
        }
    }

    /// The missing sides, in the order of their stamps.
    fn lacking(&self, banks: &[Bank]) -> Vec<Lacking> {
        let mut lacking = Vec::new();
        for (&stamp, sides) in &self.sides {
            let mut entries: Vec<LedgerEntry<'_>> = sides.values().flatten().map(decode).collect();
            let lacks =
                |shard: &ShardId| !sides.contains_key(shard) && stamp.nanos() > self.settled[shard.index()];
            let mut locks = entries
                .first()
                .and_then(|entry| self.locks.get(&identify(entry)))
                .cloned()
                .unwrap_or_default();
            locks.retain(|(shard, vote, _)| lacks(shard) && *vote <= stamp);
            // A shard may hold locks of several attempts, and the last one in this order counts. If
            // the others have forgotten which one committed, any will do, and the rest abort.
            let has_committed =
                |id| banks.iter().any(|bank| bank.sessions().status(id) == Some(Status::YesCommitted));
            locks.sort_unstable_by_key(|(_, vote, id)| (has_committed(*id), *vote));
            let locks: BTreeMap<ShardId, TxnId> =
                locks.into_iter().map(|(shard, _, id)| (shard, id)).collect();
            let locked =
                locks.iter().filter_map(|(shard, id)| banks[shard.index()].locks().get(id)?.ledger());
            entries.extend(locked.map(|lock| lock.entry()));
            let homes = entries.iter().flat_map(|entry| homes(&self.placement, entry));
            for shard in homes.filter(lacks).chain(locks.keys().copied()).collect::<BTreeSet<_>>() {
                let join = |is_own: &dyn Fn(&[u8]) -> bool| {
                    let mut bytes = Vec::new();
                    command::put_joined_entry(&mut bytes, &entries, |one| is_own(one.from) || is_own(one.to));
                    Value(bytes.into())
                };
                let entry = join(&|name| home_of_name(&self.placement, name) == Some(shard));
                let text = format!("{stamp} {}", decode(&join(&|_| true)).to_request());
                lacking.push(Lacking { shard, stamp, lock: locks.get(&shard).copied(), entry, text });
            }
        }
        lacking
    }

    /// Commits the locks whose transactions another shard has committed. Returns the sides that
    /// have to be added once no other lock is left.
    pub(super) fn commit_locks(self, shards: &mut StoppedShards<'_>, items: &mut Vec<Item>) -> LostSides {
        let (locked, lost): (Vec<_>, Vec<_>) =
            self.lacking(shards.banks()).into_iter().partition(|side| side.lock.is_some());
        shards.await_lost(true);
        // The openings come first, while the times of the shards are still before all these stamps.
        let mut opened = Vec::new();
        for Lacking { shard, entry, .. } in &lost {
            opened.extend(shards.open_lost(*shard, &decode(entry), |stamp| self.sides.contains_key(&stamp)));
        }
        items.extend(opened.iter().map(|account| Item::Opened(account.to_string())));
        for Lacking { shard, stamp, lock, .. } in locked {
            lock.into_iter().for_each(|id| shards.end_lock(shard, id, true, Some(stamp)));
        }
        LostSides(lost)
    }
}

/// The sides of which their shards have not even a lock.
pub(super) struct LostSides(Vec<Lacking>);

impl LostSides {
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.0.iter().map(|side| side.shard)
    }

    /// Adds them, and names the accounts that are beyond their limits afterwards.
    pub(super) fn adopt(self, shards: &mut StoppedShards<'_>, items: &mut Vec<Item>) {
        let mut payers: BTreeSet<(ShardId, Account)> = BTreeSet::new();
        for Lacking { shard, stamp, entry, text, .. } in self.0 {
            let entry = decode(&entry);
            let is_adopted = entry.is_valid() && shards.adopt(shard, stamp, &entry);
            items.push(if is_adopted { Item::Completed(shard, text) } else { Item::Unsettled(shard, text) });
            payers.extend(
                entry.transfers().filter_map(|one| Some((shard, Account::from_bytes(one.from).ok()?))),
            );
        }
        shards.await_lost(false);
        for (shard, payer) in payers {
            let info = shards.banks()[shard.index()].ledger().account(&payer);
            let beyond = info
                .filter(|info| info.limit.amount().is_some_and(|limit| info.balance < -i128::from(limit.0)));
            items.extend(beyond.map(|info| Item::Overdrawn(payer.to_string(), info.balance)));
        }
    }
}
