//! Derives the only journal that the servers of a shard may have (J1), and checks the blocks and
//! answers that concern it. The journal is the sequence of all events of named accounts.

use zerocopy::IntoBytes;

use crate::bank::SlotEffects;
use crate::bank::command::{self, Command, KeyFinding};
use crate::bank::named::Anchor;
use crate::base::types::{ShardId, Slot, Value};
use crate::base::vec_map::VecMap;
use crate::ledger::{Account, Query, Reading};
use crate::shard::Shard;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::Seen;
use crate::sim::serializability::ledger::home_at;

/// An event is *late* if the shard's time had passed its stamp by this much. A reader finds a late
/// event only through the index.
const LATE_NANOS: u64 = 100_000_000;

/// The journal of one shard, as the checker derives it from the log.
#[derive(Default)]
pub(super) struct ExpectedJournal {
    bytes: Vec<u8>,
    head: Anchor,
    /// The hash of the journal after each event, by the position at which the event ends.
    hashes: VecMap<u64, [u8; 32]>,
    /// The journal's length after slots 1, 2, …
    ends: Vec<u64>,
    /// The time of the shard after the last slot.
    time: u64,
    /// The position before which the shard's state has dropped the idempotency keys.
    forgotten: u64,
}

impl ExpectedJournal {
    fn push(&mut self, event: &[u8]) {
        self.bytes.extend_from_slice(event);
        self.head = self.head.after(event);
        self.hashes.insert(self.head.position, self.head.hash);
    }

    /// Appends the event with which a restore ends the last slot.
    pub(super) fn follow_restore(&mut self, event: &[u8]) {
        self.push(event);
        *self.ends.last_mut().expect("a restored shard has a slot") = self.head.position;
    }
}

impl Checker {
    /// Extends the journal with the events of a slot that the checker's bank has just applied, and
    /// checks the slot's blocks.
    pub(super) fn follow_journal(&mut self, shard: ShardId, value: &Value, effects: &SlotEffects) {
        for block in command::blocks(&value.0).flatten() {
            self.check_journal_block(shard, block);
        }
        let log = &mut self.logs[shard.index()];
        let journal = &mut log.journal;
        let ledger = log.bank.ledger();
        let mut index_records = Vec::new();
        for event in effects.events.iter() {
            event.list(journal.head.position, &mut index_records);
            journal.push(event.bytes);
            self.coverage.see_if(event.shard_time > event.stamp.nanos() + LATE_NANOS, Seen::LateEvent);
        }
        assert_eq!(ledger.head(), journal.head, "J1: the events of {shard} lead to its hash");
        assert_eq!(
            effects.events.index_records(),
            index_records,
            "J3: {shard} lists its events as a rebuilt index would"
        );
        self.coverage.see_if(ledger.forgotten() > journal.forgotten, Seen::KeysLeftState);
        journal.ends.push(journal.head.position);
        journal.time = ledger.time();
        journal.forgotten = ledger.forgotten();
    }

    fn check_journal_block(&mut self, shard: ShardId, block: Command<'_>) {
        match block {
            Command::Raise(time) => {
                let by_shard = self.logs.iter().any(|log| log.journal.time >= time);
                // The reader may have got the time from earlier members.
                let by_clocks = self.roster.shards().any(|any| {
                    self.epochs(any).iter().any(|epoch| self.clocks_have_reached(any, &epoch.members, time))
                });
                assert!(
                    by_shard || by_clocks,
                    "J4: {shard} is raised to {time}, beyond all shards and clocks"
                );
                self.coverage.see(if by_shard { Seen::RaisedToShard } else { Seen::RaisedToClock });
                self.raises += 1;
            }
            Command::Ledger(block) => {
                let is_outdated = block.searched < self.logs[shard.index()].journal.forgotten;
                let is_uncertain = |finding: &KeyFinding| *finding == KeyFinding::uncertain();
                let is_hit = |finding: &KeyFinding| {
                    finding.as_bytes()[0] != 0 && *finding != KeyFinding::time_in_doubt()
                };
                self.coverage.see_if(is_outdated, Seen::KeySearchOutdated);
                for finding in block.findings.iter().filter(|finding| is_hit(finding)) {
                    self.coverage.see(if is_uncertain(finding) {
                        Seen::KeySearchFailed
                    } else {
                        Seen::OldKeyFound
                    });
                }
            }
            _ => {}
        }
    }

    /// The bytes of all events that a shard has decided.
    pub(crate) fn journal(&self, shard: ShardId) -> &[u8] {
        &self.logs[shard.index()].journal.bytes
    }

    /// The length of a shard's journal after a decided slot.
    pub(crate) fn journal_end(&self, shard: ShardId, slot: Slot) -> u64 {
        slot.0.checked_sub(1).map_or(0, |n| self.logs[shard.index()].journal.ends[n as usize])
    }

    /// Whether the shard's journal has the hash of `anchor` at the position of `anchor`.
    pub(crate) fn has_anchor(&self, shard: ShardId, anchor: Anchor) -> bool {
        let hashes = &self.logs[shard.index()].journal.hashes;
        anchor == Anchor::default() || hashes.get(&anchor.position) == Some(&anchor.hash)
    }

    /// Checks the bytes that a server appends to a file of its journal (J2).
    pub(crate) fn check_appended(&self, server: &Shard, position: u64, bytes: &[u8]) {
        let id = server.id();
        let shard = server.shard();
        let end = position + bytes.len() as u64;
        let is_right = self.journal(shard).get(position as usize..end as usize) == Some(bytes);
        assert!(is_right, "J2: {id} writes wrong events from {position} to {end}");
        let slot = server.confirmed_digest().map_or(Slot::ZERO, |(slot, _)| slot);
        let is_confirmed = end <= self.journal_end(shard, slot);
        assert!(is_confirmed, "J2: {id} writes events up to {end}, but only slot {slot} is confirmed");
    }

    /// Checks that the accounts of a query are settled up to the time of its answer, so that no
    /// earlier stamp can still appear (J4). The contents of the answer are compared at the end of
    /// the run, when no event can be missing.
    pub(crate) fn check_settled(&self, query: &Query, reading: &Reading) {
        let at = reading.at();
        for shard in self.map.owners().filter(|shard| !self.map.buckets_at(at.nanos(), *shard).is_empty()) {
            let ledger = self.logs[shard.index()].bank.ledger();
            let is_here =
                |account: &&Account| home_at(&self.map, account, at).is_none_or(|home| home == shard);
            let of = |account| ledger.position(account).map_or(ledger.time(), |own| ledger.settled(own));
            let settled = match (query, query.accounts()) {
                (Query::Accounts { first, .. }, _) if first.shard != shard => None,
                (_, Some(accounts)) => accounts.iter().filter(is_here).map(of).min(),
                (_, None) => Some(ledger.all_settled()),
            };
            assert!(
                settled.is_none_or(|settled| settled >= at.nanos()),
                "J4: {query:?} is answered for {at}, but {shard} is settled only up to {settled:?}"
            );
        }
    }
}
