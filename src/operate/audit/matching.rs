//! Matches the *sides* of each transaction: the events that its participant shards have under the
//! same stamp.
//!
//! A transaction is complete when every transfer has both of its sides, and all transfers together
//! give the hash of the request. Only that hash reveals a missing participant that has no transfer
//! with any other shard.
//!
//! A shard commits only after all participants have voted. Any later state of another participant
//! therefore has either the event or the lock, and a side with neither is lost (J7).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::balances::home;
use super::report::{Differences, EventLocation};
use super::walk::JournalWalk;
use crate::bank::command::{self, EntryTransfer, LedgerEntry};
use crate::bank::named::JournalEvent;
use crate::base::config::BucketMap;
use crate::base::types::ShardId;
use crate::base::vec_map::VecMap;
use crate::ledger::{NamedTransfer, Request, Stamp};
use crate::operate::reconcile::{SETTLES, settling_advice};

/// The fields of a request that are equal in all sides of its transaction.
#[derive(PartialEq, Eq)]
struct CommonFields {
    /// The request, with its transfers removed.
    request: Request,
    user: Vec<u8>,
    hash: u128,
    identity: u128,
}

/// A transaction of which not all sides have been seen yet.
struct Incomplete {
    common: CommonFields,
    sides: Vec<EventLocation>,
    /// The transfers by their index in the request. Each comes with the shards of its payer and
    /// payee, which become `None` once that shard's side has been seen.
    transfers: VecMap<u16, (NamedTransfer, [Option<ShardId>; 2])>,
    is_reported: bool,
}

impl Incomplete {
    /// The shards whose sides are still missing.
    fn awaited(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.transfers.values().flat_map(|(_, awaited)| *awaited).flatten()
    }

    fn has_side(&self, shard: ShardId) -> bool {
        self.sides.iter().any(|side| side.shard == shard)
    }

    fn is_complete(&self) -> bool {
        if self.awaited().next().is_some() {
            return false;
        }
        let transfers = self.transfers.values().map(|(transfer, _)| transfer.clone()).collect();
        let mut entry = Vec::new();
        command::put_entry(&mut entry, &Request { transfers, ..self.common.request.clone() }, "", |_| false);
        LedgerEntry::decode(&entry).is_some_and(|entry| entry.request_hash() == self.common.hash)
    }
}

pub(super) struct Matching {
    map: BucketMap,
    incomplete: BTreeMap<Stamp, Incomplete>,
    /// For each restore or recovery, the range of stamps whose transactions it may have lost.
    gaps: Vec<Range<Stamp>>,
    /// Pairs of stamps: a partially recovered transaction, and a forced transaction that settles
    /// it.
    settling: BTreeSet<(Stamp, Stamp)>,
    /// The transactions in which the shard that issued their stamp is not a participant.
    without_issuer: Vec<EventLocation>,
}

/// The transactions that are incomplete for a legitimate reason, so that the audit does not fail.
#[derive(Default)]
pub(super) struct Unmatched {
    pub in_doubt: u64,
    pub settlements: Vec<(Stamp, Stamp)>,
}

impl Matching {
    pub(super) fn new(map: BucketMap) -> Matching {
        Matching {
            map,
            without_issuer: Vec::new(),
            incomplete: BTreeMap::new(),
            gaps: Vec::new(),
            settling: BTreeSet::new(),
        }
    }

    /// Adds one side of a transaction. Returns a description if it contradicts the sides seen
    /// before.
    pub(super) fn add(&mut self, location: EventLocation, event: &JournalEvent<'_>) -> Option<String> {
        self.gaps.extend(event.details.backup.map(|kept| Stamp::last_of(kept)..event.stamp));
        let entry = event.entry.filter(|entry| entry.kind.pays())?;
        if self.is_complete_alone(location, &entry) {
            return None;
        }

        let mut request = entry.to_request();
        let settles = request.key.as_ref().and_then(|key| key.strip_prefix(SETTLES)?.parse::<Stamp>().ok());
        if entry.is_forced
            && let Some(partial) = settles
        {
            self.settling.insert((partial, event.stamp));
        }
        let transfers = std::mem::take(&mut request.transfers);
        let common = CommonFields {
            request,
            user: entry.user.into(),
            hash: entry.request_hash(),
            identity: entry.identity(),
        };
        let mut agrees = true;
        let known = match self.incomplete.entry(location.stamp) {
            Entry::Occupied(known) => {
                agrees = known.get().common == common && !known.get().has_side(location.shard);
                known.into_mut()
            }
            Entry::Vacant(vacant) => vacant.insert(Incomplete {
                common,
                sides: Vec::new(),
                transfers: VecMap::new(),
                is_reported: false,
            }),
        };
        known.sides.push(location);
        for (one, transfer) in entry.transfers().zip(transfers) {
            let homes = [
                home(&self.map, location.stamp, one.from, one.to),
                home(&self.map, location.stamp, one.to, one.from),
            ];
            let (other, awaited) =
                known.transfers.entry(one.index).or_insert_with(|| (transfer.clone(), homes.map(Some)));
            agrees &= *other == transfer;
            *awaited = awaited.map(|home| home.filter(|home| *home != location.shard));
        }
        if !agrees {
            let EventLocation { shard, position, .. } = known.sides[0];
            let is_first = !std::mem::replace(&mut known.is_reported, true);
            return is_first.then(|| {
                format!("{shard} has another transaction under this stamp, at its byte {position}")
            });
        }
        if !known.is_complete() {
            return None;
        }
        // The issuer of a stamp must be a participant. A stamp is then unique in the bank if it is
        // unique in the issuer's journal (L3).
        let issuer = location.stamp.shard();
        let has_issuer =
            self.incomplete.remove(&location.stamp).is_some_and(|complete| complete.has_side(issuer));
        if !has_issuer {
            self.without_issuer.push(location);
        }
        None
    }

    /// Whether `entry` is a plain transfer within the shard that has issued its stamp. Most are.
    fn is_complete_alone(&self, location: EventLocation, entry: &LedgerEntry<'_>) -> bool {
        let EventLocation { shard, stamp, .. } = location;
        let is_local = |one: EntryTransfer<'_>| {
            home(&self.map, stamp, one.from, one.to) == shard
                && home(&self.map, stamp, one.to, one.from) == shard
        };
        entry.is_simple_transfer()
            && entry.has_shortest_amount()
            && stamp.shard() == shard
            && entry.transfers().all(is_local)
            && !self.incomplete.contains_key(&stamp)
    }

    /// Reports the sides and transfers that are missing and can no longer arrive, and stamps whose
    /// issuer is not a participant. Returns the incomplete transactions that are not faults.
    pub(super) fn finish(self, walks: &[JournalWalk], differences: &mut Differences) -> Unmatched {
        let mut unmatched = Unmatched::default();
        for location in &self.without_issuer {
            // G10: a recovery may have given the issuer's side to its parent or its child.
            let issuer = location.stamp.shard();
            let has_relatives =
                issuer.0 > self.map.founders() || self.map.cuts().iter().any(|cut| cut.parent == issuer);
            if !(has_relatives && self.gaps.iter().any(|gap| gap.contains(&location.stamp))) {
                differences.add(location.to_difference(format!(
                    "the stamp was issued by {issuer}, which takes no part in the transaction"
                )));
            }
        }
        for (stamp, known) in self.incomplete.into_iter().filter(|(_, known)| !known.is_reported) {
            let have_voted =
                known.sides.iter().any(|side| walks[side.shard.index()].precedes_audit(side.position));
            let may_come = |shard: ShardId| {
                let walk = &walks[shard.index()];
                !known.has_side(shard)
                    && walk.may_get(stamp)
                    && (!have_voted || walk.may_hold_lock(known.common.identity))
            };
            let mut settling = self.settling.range((stamp, Stamp::ZERO)..=(stamp, Stamp::MAX)).peekable();
            let problem = if let Some(shard) = known.awaited().find(|shard| !may_come(*shard)) {
                match walks[shard.index()].may_get(stamp) {
                    true => format!(
                        "{shard} lacks its side of this transaction, and holds no lock for it; \
                         the audited copies are stale"
                    ),
                    false => format!("{shard} lacks its side of this transaction"),
                }
            } else if (1..=walks.len() as u16).map(ShardId).any(may_come) {
                unmatched.in_doubt += 1;
                continue;
            } else if !self.gaps.iter().any(|gap| gap.contains(&stamp)) {
                "the transfers under this stamp do not give the hash of their request".into()
            } else if settling.peek().is_some() {
                unmatched.settlements.extend(settling);
                continue;
            } else {
                format!("a recovery has kept only a part of this transaction; {}", settling_advice(stamp))
            };
            differences.add(known.sides[0].to_difference(problem));
        }
        unmatched
    }
}
