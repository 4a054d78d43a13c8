//! Joins the events that the participants of a transaction have under one stamp.
//!
//! A transaction is whole when every transfer has both of its sides, and all transfers together
//! give the hash of the request. Only that hash shows a participant that trades with no other one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::balances::home;
use super::report::{Differences, Spot};
use crate::config::Placement;
use crate::ledger::{NamedTransfer, Request, Stamp};
use crate::protocol::bank::Event;
use crate::protocol::bank::command::{self, LedgerEntry};
use crate::types::ShardId;

/// The parts of a request that all participants have.
#[derive(PartialEq, Eq)]
struct Common {
    /// It has no transfers.
    request: Request,
    user: Vec<u8>,
    hash: u128,
}

/// A transaction of which some side is missing.
struct Incomplete {
    first: Spot,
    common: Common,
    shards: Vec<ShardId>,
    /// By their places, each with the shard whose side is missing.
    transfers: BTreeMap<u16, (NamedTransfer, Option<ShardId>)>,
    is_reported: bool,
}

impl Incomplete {
    fn awaited(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.transfers.values().filter_map(|(_, awaited)| *awaited)
    }

    fn is_whole(&self) -> bool {
        if self.awaited().next().is_some() {
            return false;
        }
        let transfers = self.transfers.values().map(|(transfer, _)| transfer.clone()).collect();
        let mut entry = Vec::new();
        command::put_entry(&mut entry, &Request { transfers, ..self.common.request.clone() }, "", |_| false);
        LedgerEntry::decode(&entry).is_some_and(|entry| entry.contents() == self.common.hash)
    }
}

pub(super) struct Matching {
    placement: Placement,
    incomplete: BTreeMap<Stamp, Incomplete>,
}

impl Matching {
    pub(super) fn new(placement: Placement) -> Matching {
        Matching { placement, incomplete: BTreeMap::new() }
    }

    /// Adds one side of a transaction, and says how it contradicts the others.
    pub(super) fn add(&mut self, spot: Spot, event: &Event<'_>) -> Option<String> {
        let entry = event.entry.filter(|entry| entry.kind.pays())?;
        let mut request = entry.to_request();
        let transfers = std::mem::take(&mut request.transfers);
        let (common, mut agrees) =
            (Common { request, user: entry.user.into(), hash: entry.contents() }, true);
        let known = match self.incomplete.entry(spot.stamp) {
            Entry::Occupied(known) => {
                agrees = known.get().common == common && !known.get().shards.contains(&spot.shard);
                known.into_mut()
            }
            Entry::Vacant(place) => {
                let (shards, transfers) = Default::default();
                place.insert(Incomplete { first: spot, common, shards, transfers, is_reported: false })
            }
        };
        known.shards.push(spot.shard);
        for (one, transfer) in entry.transfers().zip(transfers) {
            let homes = [home(&self.placement, one.from, one.to), home(&self.placement, one.to, one.from)];
            match known.transfers.entry(one.place) {
                Entry::Vacant(place) => {
                    _ = place.insert((transfer, homes.into_iter().find(|home| *home != spot.shard)))
                }
                Entry::Occupied(mut other) => {
                    let (other, awaited) = other.get_mut();
                    agrees &= *other == transfer && awaited.take() == Some(spot.shard);
                }
            }
        }
        if !agrees {
            let Spot { shard, position, .. } = known.first;
            let is_first = !std::mem::replace(&mut known.is_reported, true);
            return is_first.then(|| {
                format!("{shard} has another transaction under this stamp, at its byte {position}")
            });
        }
        if !known.is_whole() {
            return None;
        }
        // This makes a stamp unique in the bank if it is unique in the journal of its shard (L3).
        let issuer = spot.stamp.shard();
        let has_issuer =
            self.incomplete.remove(&spot.stamp).is_some_and(|whole| whole.shards.contains(&issuer));
        (!has_issuer).then(|| format!("the stamp is one of {issuer}, which takes no part in the transaction"))
    }

    /// Reports the sides that are missing although their shards are `settled` beyond them. Returns
    /// the number of transactions whose other sides may still come.
    pub(super) fn finish(self, settled: &[u64], differences: &mut Differences) -> u64 {
        let mut in_doubt = 0;
        for (stamp, known) in self.incomplete.into_iter().filter(|(_, known)| !known.is_reported) {
            let is_final = |shard: &ShardId| settled[shard.index()] >= stamp.nanos();
            let mut others =
                (1..=settled.len() as u16).map(ShardId).filter(|shard| !known.shards.contains(shard));
            if let Some(shard) = known.awaited().find(is_final) {
                differences.add(known.first.differs(format!("{shard} lacks its side of this transaction")));
            } else if others.all(|shard| is_final(&shard)) {
                let problem = "the transfers under this stamp do not give the hash of their request";
                differences.add(known.first.differs(problem));
            } else {
                in_doubt += 1;
            }
        }
        in_doubt
    }
}
