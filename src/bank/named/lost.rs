//! Repairs a shard during a recovery (R2). A *side* is one shard's part of a transaction. This file
//! gives a shard the sides that it has lost of transactions that other shards have kept.
//!
//! These transactions have already happened, so no limit or freeze stops them. They keep their
//! stamps.

use super::accounts::OpeningLimit;
use super::events::{EventBuffer, EventDetails, JournalEvent};
use super::keys::{
    KeyPurpose, KeyUseRecord, LOST_HOLD, contents_of, hash_key, reservation_end_hash, short_hash,
};
use super::plan::OwnKey;
use super::replay::{CopyFault, CopyProgress};
use super::{Ledger, NamedLeg};
use crate::bank::command::{self, LedgerEntry, Parent};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::vec_map::VecMap;
use crate::ledger::{Account, Kind, Limit, Mention, Metadata, Request, Stamp, State, is_world};

/// The reason why a lost side cannot be applied to a shard.
pub(crate) enum LostSideError {
    /// The shard's state contradicts the transaction: it is settled beyond the stamp, the key is
    /// used, or an account is closed.
    Contradicted,
    /// The balance of this account would not fit into 64 bits.
    Overflow(Account),
}

/// Encodes the entry of a request without transfers.
fn encode(request: &Request, user: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    command::put_entry(&mut bytes, request, &String::from_utf8_lossy(user), |_| false);
    bytes
}

impl Ledger {
    /// Sets whether the shard expects lost sides. Their stamps are after the shard's current time,
    /// so the settled time stays there while `expects_lost` is set.
    pub(in crate::bank) fn expect_lost_sides(&mut self, expects_lost: bool) {
        self.claims.lost_vote = expects_lost.then_some(self.complete_until() + 1);
    }

    /// Returns the time up to which the shard has the event or the lock of each of its
    /// transactions.
    pub(crate) fn complete_until(&self) -> u64 {
        self.claims.lost_vote.map_or(self.time, |vote| vote - 1)
    }

    /// Makes the ledger count as settled up to the time `settled` and no further, until it no
    /// longer [expects lost sides](Ledger::expect_lost_sides). New stamps follow `latest`.
    pub(in crate::bank) fn set_settled(&mut self, settled: u64, latest: u64) {
        self.raise_time(latest.max(settled));
        self.claims.lost_vote = Some(settled + 1);
    }

    /// Encodes `event` as it would be without the events before it that this ledger lacks (J14).
    /// Returns `None` if the ledger lacks one of its accounts.
    pub(crate) fn rebase(&self, event: &JournalEvent<'_>) -> Option<Vec<u8>> {
        let has_accounts = event.positions().all(|position| position < self.accounts.len());
        has_accounts.then(|| event.with_balances(|position| self.accounts.get(position).balance))
    }

    /// Applies `events` from the journal of the shard that owns `bucket`. Only the last event may
    /// be a cut (G10).
    pub(in crate::bank) fn apply_lost_events(&mut self, events: &[u8], bucket: u16) -> Result<(), CopyFault> {
        let Some(last) = JournalEvent::all(events).last() else { return Ok(()) };
        if !self.has_buckets() {
            // Use the token of the cut, so that this shard replaces whichever cluster the cut was
            // made for.
            let token = last.cut_record().map_or(0, |record| record.token.get());
            let parent = Parent {
                restoration: 0,
                shard: self.map().home(|| bucket),
                first_bucket: bucket,
                token,
                position: 0,
                checksum: 0,
            };
            self.split_state.copying = Some(CopyProgress::new(parent));
        }
        // The votes between these events are lost, so later sides may have earlier stamps.
        self.claims.lost_vote = Some(self.complete_until().max(last.shard_settled) + 1);
        self.replay(events, HIGHEST_LEVEL, &mut EventBuffer::default())
    }

    /// Whether the account belongs to this shard, and is not `world`.
    fn is_home(&self, name: &[u8]) -> bool {
        !is_world(name) && self.owns(name)
    }

    /// Opens the accounts of `entry` whose opening was lost, with the limit 0, and returns them.
    /// The openings get stamps after `earliest`. `is_taken` says whether a lost transaction already
    /// has a given stamp.
    pub(in crate::bank) fn open_lost(
        &mut self,
        entry: &LedgerEntry<'_>,
        earliest: u64,
        is_taken: impl Fn(Stamp) -> bool,
        events: &mut EventBuffer,
    ) -> Vec<Account> {
        let mut opened = Vec::new();
        for name in [entry.account]
            .into_iter()
            .chain(entry.transfers().flat_map(|transfer| [transfer.from, transfer.to]))
        {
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
            self.accounts.edit(position, |row| row.opening = OpeningLimit::LOST);
            let details = EventDetails {
                is_stand_in: true,
                terms: Some((Limit::ZERO, State::Open)),
                ..EventDetails::default()
            };
            self.emit(stamp, details, &bytes, &[NamedLeg::on(position)], events);
            opened.push(account);
        }
        opened
    }

    /// Handles a retried `OPEN` of an account that [`Ledger::open_lost`] has opened: sets the
    /// limit, as a `LIMIT` would. Returns the stamp of the opening, which further retries get, too.
    #[cold]
    pub(super) fn retry_lost_opening(
        &mut self,
        stamp: Stamp,
        entry: &LedgerEntry<'_>,
        position: u32,
        limit: Limit,
        events: &mut EventBuffer,
    ) -> Stamp {
        self.accounts.edit(position, |row| {
            row.limit = limit;
            row.opening = OpeningLimit::with(limit);
        });
        let mut request = Request { kind: Kind::Limit(limit), ..entry.to_request() };
        request.labels.set_metadata(&Metadata::default());
        let info = self.info(position);
        let details =
            EventDetails { is_stand_in: true, terms: Some((limit, info.state)), ..EventDetails::default() };
        self.record_request_key(entry, stamp);
        self.emit(stamp, details, &encode(&request, entry.user), &[NamedLeg::on(position)], events);
        self.restore_lost_metadata(entry, position, events);
        info.opened
    }

    /// Gives an account the metadata of its retried `OPEN`, by an edit. Names that it has got since
    /// the recovery keep their values.
    fn restore_lost_metadata(&mut self, opening: &LedgerEntry<'_>, position: u32, events: &mut EventBuffer) {
        let merged = opening.metadata().edited(self.metadata.of(position));
        if opening.metadata().is_empty() || merged.pairs().check().is_err() {
            return;
        }

        let mut request = Request::edit_metadata(&self.accounts.get(position).name);
        request.labels.set_metadata(&merged);
        let bytes = encode(&request, opening.user);
        let stamp = self.next_stamp(0);
        self.commit_edit(
            stamp,
            &LedgerEntry::decode(&bytes).expect("it was just encoded"),
            None,
            position,
            events,
        );
    }

    /// Blocks the key of a partial transaction: every later request with it is refused as if the
    /// key belonged to a different request (R4). An open reservation under the key expires. The
    /// event gets a stamp at or after the time `not_before`.
    pub(in crate::bank) fn block_key(
        &mut self,
        partial: &LedgerEntry<'_>,
        memo: &str,
        not_before: u64,
        events: &mut EventBuffer,
    ) {
        let hash = hash_key(partial.account, partial.key);
        if self.reservations.get(hash).is_some() {
            self.expire(not_before, hash, events);
        }
        let owner = self.accounts.find(partial.account).expect("R2: lost accounts are opened first");
        let mut request =
            Request::cancel(&String::from_utf8_lossy(partial.key), &self.accounts.get(owner).name);
        if !partial.request_key.is_empty() {
            request = request.request_key(&String::from_utf8_lossy(partial.request_key));
        }
        let bytes = encode(&request.memo(memo).force(), b"");
        let stamp = self.next_stamp(not_before);
        self.keys.push(KeyUseRecord::new(hash, 0, KeyPurpose::Other, stamp, self.head.position));
        self.record_request_key(&LedgerEntry::decode(&bytes).expect("it was just encoded"), stamp);
        let details = EventDetails { key: Some(short_hash(hash)), ..EventDetails::default() };
        self.emit(stamp, details, &bytes, &[NamedLeg::on(owner)], events);
    }

    /// Returns the net changes that `entry` makes to this shard's accounts. A transfer with `world`
    /// uses the part of `world` in the shard of its other account.
    fn lost_legs(&self, entry: &LedgerEntry<'_>) -> Vec<NamedLeg> {
        let mut legs: VecMap<u32, NamedLeg> = VecMap::new();
        for transfer in
            entry.transfers().filter(|transfer| self.is_home(transfer.from) || self.is_home(transfer.to))
        {
            let sides = [
                (transfer.from, Mention::sender(transfer.index), -1),
                (transfer.to, Mention::receiver(transfer.index), 1),
            ];
            for (name, mention, sign) in sides {
                let Some(position) = self.accounts.find(name).filter(|_| self.is_live(name)) else {
                    continue;
                };
                legs.entry(position).or_insert(NamedLeg { mention, ..NamedLeg::on(position) }).change +=
                    sign * i128::from(transfer.amount);
            }
        }
        let mut legs: Vec<NamedLeg> = legs.into_values().collect();
        legs.sort_unstable_by_key(|leg| leg.mention);
        legs
    }

    /// Applies a lost side whose accounts exist. Returns whether it is a `POST` whose `HOLD` is
    /// lost, too. An error leaves the state unchanged.
    pub(in crate::bank) fn apply_lost_side(
        &mut self,
        stamp: Stamp,
        entry: &LedgerEntry<'_>,
        events: &mut EventBuffer,
    ) -> Result<bool, LostSideError> {
        let owner = self.accounts.find(entry.account).filter(|_| self.owns(entry.account));
        let hash = hash_key(entry.account, entry.key);
        let contents = contents_of(entry, self.other_row(entry));
        let is_late = entry.is_replayed_post()
            && self.keys.get(reservation_end_hash(hash)).is_some_and(KeyUseRecord::is_release);
        let lacks_hold = owner.is_some() && entry.kind == Kind::Post && !self.is_reserved(hash) && !is_late;
        let contents = if lacks_hold { LOST_HOLD } else { contents };
        let key = owner.map(|owner| OwnKey { hash, contents, owner });
        let used =
            key.map(|key| if entry.kind == Kind::Post { reservation_end_hash(key.hash) } else { key.hash });
        let is_taken = |hash| self.keys.get(hash).is_some() || self.claims.keys.contains(&hash);
        if stamp.nanos() <= self.all_settled() || used.is_some_and(is_taken) && !is_late {
            return Err(LostSideError::Contradicted);
        }
        let legs = self.lost_legs(entry);
        for leg in &legs {
            let row = self.accounts.get(leg.position);
            if row.state == State::Closed {
                return Err(LostSideError::Contradicted);
            }
            if !row.name.is_world() && i64::try_from(row.balance + leg.change).is_err() {
                return Err(LostSideError::Overflow(row.name.clone()));
            }
        }
        self.raise_time(stamp.nanos());
        self.take_effect(stamp, EventDetails::default(), entry, key, &legs, events);
        Ok(lacks_hold)
    }
}
