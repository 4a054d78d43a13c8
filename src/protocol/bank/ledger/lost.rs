//! Gives a shard its sides of transactions that it has lost, and that other shards have kept (R2).
//!
//! These transactions have happened, so no limit or freeze stops them. They keep their stamps.

use std::collections::BTreeMap;

use super::events::{Details, Events};
use super::keys::{KeyUse, Purpose, contents_of, end_of, hash_key};
use super::plan::{OwnKey, Plan};
use super::{Ledger, Leg, NamedReservation};
use crate::ledger::{Account, Kind, Limit, Mention, Request, Stamp, home_of_name};
use crate::protocol::bank::command::{self, LedgerEntry};
use crate::types::Value;

impl Ledger {
    /// Keeps the shard unsettled beyond its present time, or ends that. The lost sides lie there.
    pub(in crate::protocol::bank) fn await_lost(&mut self, awaits: bool) {
        self.claims.lost_vote = awaits.then_some(self.time + 1);
    }

    fn is_home(&self, name: &[u8]) -> bool {
        home_of_name(&self.placement, name) == Some(self.shard)
    }

    /// Opens the accounts of an entry whose opening was lost, with the limit 0, and returns them.
    /// `is_taken` says whether a lost transaction has a stamp.
    pub(in crate::protocol::bank) fn open_lost(
        &mut self,
        entry: &LedgerEntry<'_>,
        is_taken: impl Fn(Stamp) -> bool,
        events: &mut Events,
    ) -> Vec<Account> {
        let mut opened = Vec::new();
        for name in [entry.account].into_iter().chain(entry.transfers().flat_map(|one| [one.from, one.to])) {
            if !self.is_home(name) || self.accounts.find(name).is_some() {
                continue;
            }
            while is_taken(self.stamp_at(0)) {
                self.time += 1;
            }
            let (account, mut bytes) = (Account::from_bytes(name).expect("J1: a verified event"), Vec::new());
            command::put_entry(&mut bytes, &Request::open(&account, Limit::ZERO), "", |_| false);
            let opening = LedgerEntry::decode(&bytes).expect("it was just encoded");
            self.commit(0, &opening, Plan { key: None, legs: Default::default() }, events);
            opened.push(account);
        }
        opened
    }

    /// Applies a lost side whose accounts are open. Returns `false` and changes nothing if its key
    /// has another use, or if the shard is settled beyond its stamp.
    pub(in crate::protocol::bank) fn adopt(
        &mut self,
        stamp: Stamp,
        entry: &LedgerEntry<'_>,
        events: &mut Events,
    ) -> bool {
        let position = |name| self.accounts.find(name).filter(|_| self.is_home(name));
        let owner = position(entry.account).filter(|_| !entry.key.is_empty());
        // A single transfer that another shard has kept has its other account there.
        let (hash, contents) = (hash_key(entry.account, entry.key), contents_of(entry, None));
        let key = owner.map(|owner| OwnKey { hash, contents, owner });
        let used = key.map(|key| if entry.kind == Kind::Post { end_of(key.hash) } else { key.hash });
        let is_taken = |hash| self.keys.get(hash).is_some() || self.claims.keys.contains(&hash);
        if stamp.nanos() <= self.all_settled() || used.is_some_and(is_taken) {
            return false;
        }
        let mut legs: BTreeMap<u32, Leg> = BTreeMap::new();
        for one in entry.transfers() {
            let sides =
                [(one.from, Mention::sender(one.place), -1), (one.to, Mention::receiver(one.place), 1)];
            for (name, mention, sign) in sides {
                let Some(position) = position(name) else { continue };
                legs.entry(position).or_insert(Leg { mention, ..Leg::on(position) }).change +=
                    sign * i128::from(one.amount);
            }
        }
        let mut legs: Vec<Leg> = legs.into_values().collect();
        legs.sort_unstable_by_key(|leg| leg.mention);
        if let Some(OwnKey { hash, owner, .. }) =
            key.filter(|key| entry.kind == Kind::Post && self.reservations.get(key.hash).is_none())
        {
            // The `HOLD` was lost as well.
            let entry = Value::from_slice(entry.bytes);
            self.reserve(NamedReservation {
                key: hash,
                owner,
                payer: owner,
                until: 0,
                is_posting: false,
                entry,
            });
            self.keys.push(KeyUse::new(hash, 0, Purpose::Reserved, stamp, self.head.position));
        }
        self.raise_time(stamp.nanos());
        self.take_effect((stamp, Details::default()), entry, key, &legs, events);
        true
    }
}
