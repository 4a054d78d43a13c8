//! Gives a shard its sides of transactions that it has lost, and that other shards have kept (R2).
//!
//! These transactions have happened, so no limit or freeze stops them. They keep their stamps.

use std::collections::BTreeMap;

use super::accounts::Opening;
use super::events::{Details, Event, Events};
use super::keys::{KeyUse, LOST_HOLD, Purpose, contents_of, end_of, hash_key, short_hash};
use super::plan::OwnKey;
use super::replay::{CopyFault, Copying};
use super::{Ledger, Leg};
use crate::bank::command::{self, LedgerEntry, Parent};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::ledger::{Account, Kind, Limit, Mention, Request, Stamp, State, is_world};

/// Why a shard cannot take a lost side.
pub(crate) enum Unadoptable {
    /// The state has something that cannot precede the transaction.
    Contradicted,
    /// This account would have a balance beyond 64 bits.
    Overflow(Account),
}

/// The encoded entry of a request without transfers.
fn encode(request: &Request, user: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    command::put_entry(&mut bytes, request, &String::from_utf8_lossy(user), |_| false);
    bytes
}

impl Ledger {
    /// Keeps the shard unsettled beyond its present time, or ends that. The lost sides lie there.
    pub(in crate::bank) fn await_lost(&mut self, awaits: bool) {
        self.claims.lost_vote = awaits.then_some(self.complete_until() + 1);
    }

    /// The time up to which the shard has the event or the lock of each of its transactions.
    pub(crate) fn complete_until(&self) -> u64 {
        self.claims.lost_vote.map_or(self.time, |vote| vote - 1)
    }

    /// Replays events of the owner of a bucket, of which only the last one may be a cut (G10).
    pub(in crate::bank) fn extend(&mut self, events: &[u8], bucket: u16) -> Result<(), CopyFault> {
        let Some(last) = Event::all(events).last() else { return Ok(()) };
        if !self.has_buckets() {
            // This shard takes the place of whichever cluster the cut names.
            let token = last.cut_record().map_or(0, |record| record.token.get());
            let parent = Parent {
                restoration: 0,
                shard: self.map().home(|| bucket),
                first_bucket: bucket,
                token,
                position: 0,
                checksum: 0,
            };
            self.growth.copying = Some(Copying::new(parent));
        }
        // The votes between these events are lost, so later sides may have earlier stamps.
        self.claims.lost_vote = Some(self.complete_until().max(last.shard_settled) + 1);
        self.replay(events, HIGHEST_LEVEL, &mut Events::default())
    }

    fn is_home(&self, name: &[u8]) -> bool {
        !is_world(name) && self.owns(name)
    }

    /// Opens the accounts of an entry whose opening was lost, with the limit 0, and returns them.
    /// `is_taken` says whether a lost transaction has a stamp.
    pub(in crate::bank) fn open_lost(
        &mut self,
        entry: &LedgerEntry<'_>,
        earliest: u64,
        is_taken: impl Fn(Stamp) -> bool,
        events: &mut Events,
    ) -> Vec<Account> {
        let mut opened = Vec::new();
        for name in [entry.account].into_iter().chain(entry.transfers().flat_map(|one| [one.from, one.to])) {
            if !self.is_home(name) || self.accounts.find(name).is_some() {
                continue;
            }
            self.raise_time(earliest);
            while is_taken(self.stamp_at(0)) {
                self.time += 1;
            }
            let account = Account::from_bytes(name).expect("J1: a verified event");
            let bytes = encode(&Request::open(&account, Limit::ZERO), b"");
            let stamp = self.next_stamp(0);
            let position = self.open(name, Limit::ZERO, stamp);
            self.accounts.edit(position, |row| row.opening = Opening::LOST);
            let details =
                Details { is_mended: true, terms: Some((Limit::ZERO, State::Open)), ..Details::default() };
            self.emit(stamp, details, &bytes, &[Leg::on(position)], events);
            opened.push(account);
        }
        opened
    }

    /// Gives such an account the limit of a repeated `OPEN`, as a `LIMIT` would. Returns the stamp
    /// of the opening, which further repetitions get, too.
    #[cold]
    pub(super) fn repeat_lost_opening(
        &mut self,
        stamp: Stamp,
        entry: &LedgerEntry<'_>,
        (position, limit): (u32, Limit),
        events: &mut Events,
    ) -> Stamp {
        self.accounts.edit(position, |row| {
            row.limit = limit;
            row.opening = Opening::with(limit);
        });
        let request = Request { kind: Kind::Limit(limit), ..entry.to_request() };
        let info = self.info(position);
        let details = Details { is_mended: true, terms: Some((limit, info.state)), ..Details::default() };
        self.emit(stamp, details, &encode(&request, entry.user), &[Leg::on(position)], events);
        info.opened
    }

    /// Lets every later request under the key of a partial transaction find a different one (R4).
    /// The event gets a stamp from the time `after` on.
    pub(in crate::bank) fn block_key(
        &mut self,
        partial: &LedgerEntry<'_>,
        memo: &str,
        after: u64,
        events: &mut Events,
    ) {
        let hash = hash_key(partial.account, partial.key);
        if self.reservations.get(hash).is_some() {
            self.expire(after, hash, events);
        }
        let owner = self.accounts.find(partial.account).expect("R2: lost accounts are opened first");
        let request = Request::cancel(&String::from_utf8_lossy(partial.key), &self.accounts.get(owner).name);
        let stamp = self.next_stamp(after);
        self.keys.push(KeyUse::new(hash, 0, Purpose::Other, stamp, self.head.position));
        let details = Details { key: Some(short_hash(hash)), ..Details::default() };
        self.emit(stamp, details, &encode(&request.memo(memo).force(), b""), &[Leg::on(owner)], events);
    }

    /// The net changes of this shard's accounts. `world` has its part beside the other account.
    fn lost_legs(&self, entry: &LedgerEntry<'_>) -> Vec<Leg> {
        let mut legs: BTreeMap<u32, Leg> = BTreeMap::new();
        for one in entry.transfers().filter(|one| self.is_home(one.from) || self.is_home(one.to)) {
            let sides =
                [(one.from, Mention::sender(one.place), -1), (one.to, Mention::receiver(one.place), 1)];
            for (name, mention, sign) in sides {
                let Some(position) = self.accounts.find(name).filter(|_| self.is_live(name)) else {
                    continue;
                };
                legs.entry(position).or_insert(Leg { mention, ..Leg::on(position) }).change +=
                    sign * i128::from(one.amount);
            }
        }
        let mut legs: Vec<Leg> = legs.into_values().collect();
        legs.sort_unstable_by_key(|leg| leg.mention);
        legs
    }

    /// Applies a lost side whose accounts are open, or changes nothing. Returns whether it is a
    /// `POST` whose `HOLD` is lost.
    pub(in crate::bank) fn adopt(
        &mut self,
        stamp: Stamp,
        entry: &LedgerEntry<'_>,
        events: &mut Events,
    ) -> Result<bool, Unadoptable> {
        let owner = self.accounts.find(entry.account).filter(|_| self.owns(entry.account));
        let hash = hash_key(entry.account, entry.key);
        let contents = contents_of(entry, self.other_row(entry), None);
        let is_late = entry.is_replayed_post() && self.keys.get(end_of(hash)).is_some_and(KeyUse::is_release);
        let lacks_hold = owner.is_some() && entry.kind == Kind::Post && !self.is_reserved(hash) && !is_late;
        let contents = if lacks_hold { LOST_HOLD } else { contents };
        let key = owner.map(|owner| OwnKey { hash, contents, owner });
        let used = key.map(|key| if entry.kind == Kind::Post { end_of(key.hash) } else { key.hash });
        let is_taken = |hash| self.keys.get(hash).is_some() || self.claims.keys.contains(&hash);
        if stamp.nanos() <= self.all_settled() || used.is_some_and(is_taken) && !is_late {
            return Err(Unadoptable::Contradicted);
        }
        let legs = self.lost_legs(entry);
        for leg in &legs {
            let row = self.accounts.get(leg.position);
            if row.state == State::Closed {
                return Err(Unadoptable::Contradicted);
            }
            if !row.name.is_world() && i64::try_from(row.balance + leg.change).is_err() {
                return Err(Unadoptable::Overflow(row.name.clone()));
            }
        }
        self.raise_time(stamp.nanos());
        self.take_effect((stamp, Details::default()), entry, key, &legs, events);
        Ok(lacks_hold)
    }
}
