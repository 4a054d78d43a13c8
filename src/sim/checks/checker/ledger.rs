//! Tracks the named accounts of each shard slot by slot, and checks that stamps rise and that
//! settled times never fall (L3). A stamp is the time and number of a transaction; an account is
//! *settled* up to a time if it can get no stamp up to that time any more.
//!
//! The checker also collects the events, which [`crate::sim::serializability::ledger`] checks at
//! the end of a run.

use std::collections::BTreeMap;

use crate::bank::command::{self, Command};
use crate::bank::{self, Bank, SlotEffects, TxnStatus};
use crate::base::config::{BucketMap, Cut};
use crate::base::types::{ShardId, TxnId, Value};
use crate::base::vec_map::VecMap;
use crate::ledger::{Account, AccountInfo, Kind, Request, Stamp};
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::faults::wall_clocks::YEAR_NANOS;
use crate::sim::serializability::ledger::{AccountPart, AppliedEvent, ShardVote};

/// A YES vote on a transaction whose outcome the shard has not applied yet.
struct InDoubtYes {
    vote: ShardVote,
    request: Request,
}

/// The state of one shard's named accounts, as the checker derives it from the log.
#[derive(Default)]
pub(super) struct ExpectedLedger {
    locks: VecMap<TxnId, InDoubtYes>,
    /// The nanoseconds of the highest stamp of all votes and events.
    time: u64,
    /// The time up to which the shard has reported each account as settled.
    settled: VecMap<Account, u64>,
    /// The time up to which the shard has reported all of its accounts as settled.
    all_settled: u64,
    /// The stamp of each account's last freeze or change of its limit.
    changed: VecMap<Account, Stamp>,
    /// Whether the shard had level 10 before the present slot.
    has_one_outcome: bool,
    /// The deadlines of the open reservations, by account and key.
    deadlines: VecMap<(Account, Vec<u8>), u64>,
}

impl ExpectedLedger {
    /// Checks a stamp that the shard issues itself, when its time is `before`.
    fn check_issued(ShardVote { stamp, wall, .. }: ShardVote, before: u64) {
        assert!(stamp.nanos() > before, "L3: {stamp} is issued after a vote or an event at {before}");
        assert!(stamp.nanos() >= wall, "L3: {stamp} is issued at the wall time {wall}");
    }

    fn settle(&mut self, account: &Account, time: u64) {
        let before = self.settled.insert(account.clone(), time).unwrap_or_default();
        assert!(before <= time, "L3: {account} was settled up to {before}, and is now only up to {time}");
    }

    fn settle_all(&mut self, time: u64) {
        let before = std::mem::replace(&mut self.all_settled, time);
        assert!(before <= time, "L3: a shard was settled up to {before}, and is now only up to {time}");
    }

    fn follow_event(&mut self, event: &bank::named::JournalEvent<'_>, request: &Request) {
        let stamp = event.stamp;
        for (account, line) in lines(event) {
            let settled = self.settled.get(&account).copied().unwrap_or_default().max(self.all_settled);
            assert!(settled < stamp.nanos(), "L3: {account} gets {stamp}, but was settled up to {settled}");
            self.settle(&account, line.settled);
        }
        self.settle_all(event.shard_settled);
        self.time = self.time.max(stamp.nanos());
        let key = (request.account.clone(), request.key.as_deref().unwrap_or_default().into());
        match (event.details.until, request.kind) {
            (Some(until), _) => {
                self.deadlines.insert(key, until);
            }
            (None, Kind::Hold { .. } | Kind::Post | Kind::Void) => {
                self.deadlines.remove(&key);
            }
            (None, Kind::Freeze(_) | Kind::Limit(_)) => {
                self.changed.insert(key.0, stamp);
            }
            _ => {}
        }
    }

    /// Applies a cut, which moves half of the parent's buckets to the child. `shard` is one of the
    /// two.
    fn follow_cut(&mut self, shard: ShardId, cut: Cut, map: &BucketMap, coverage: &mut Coverage) {
        assert!(cut.nanos > self.time.max(self.all_settled), "G4: {cut:?} lies in the past of {shard}");
        coverage.see_if(self.all_settled > self.time && shard == cut.parent, Seen::CutAfterRaise);
        self.time = cut.nanos;
        self.settle_all(cut.nanos);
        self.deadlines.retain(|(account, _), _| account.home_in(map) == Some(shard));
        coverage.see_if(!self.deadlines.is_empty() && shard == cut.child, Seen::ReservationMoved);
    }

    /// Copies the locks and the settled times from `bank` after a slot, and checks them. `before`
    /// is the shard's time at the start of the slot.
    fn follow_state(&mut self, bank: &Bank, wall: u64, before: u64) {
        self.locks.retain(|id, _| bank.locks().get(id).is_some());
        for (id, lock) in bank.locks().iter().filter_map(|(id, lock)| Some((id, lock.ledger()?))) {
            self.time = self.time.max(lock.vote.nanos());
            self.locks.entry(id).or_insert_with(|| {
                let vote = ShardVote { stamp: lock.vote, wall, has_one_outcome: self.has_one_outcome };
                ExpectedLedger::check_issued(vote, before);
                InDoubtYes { vote, request: lock.entry().to_request() }
            });
        }
        let ledger = bank.ledger();
        for (account, _) in ledger.accounts() {
            let position = ledger.position(account).expect("G8: a shard finds the accounts that it lists");
            self.settle(account, ledger.settled(position));
        }
        self.settle_all(ledger.all_settled());
    }

    /// Counts the situations of an event for the coverage. Call it before `follow_event`.
    fn see(
        &self,
        event: &bank::named::JournalEvent<'_>,
        request: &Request,
        vote: ShardVote,
        coverage: &mut Coverage,
    ) {
        let is_overtaken = |(account, _)| self.changed.get(&account).is_some_and(|at| *at > vote.stamp);
        coverage.see_if(lines(event).any(is_overtaken), Seen::YesOutlivedFreeze);
        coverage
            .see_if(event.stamp.nanos() > self.time && event.stamp != vote.stamp, Seen::TimeRaisedByCommit);
        coverage.see_if(event.stamp.nanos() < self.time, Seen::AppliedOutOfOrder);
        coverage.see_if(event.details.is_expiry, Seen::NamedReservationExpired);
        coverage.see_if(
            event.details.is_expiry && event.stamp.nanos() > vote.wall + YEAR_NANOS,
            Seen::ExpiredYearsAhead,
        );
        coverage.see_if(
            request.labels.refusal().is_some() && lines(event).next().is_none(),
            Seen::RefusedWithoutAccount,
        );
        coverage.see_if(request.is_forced, Seen::Forced);
        coverage.see_if(request.kind == Kind::Close, Seen::AccountClosed);
        coverage.see_if(request.kind == Kind::Post && request.transfers.len() > 1, Seen::PostedWithMore);
    }
}

fn lines<'a>(
    event: &bank::named::JournalEvent<'a>,
) -> impl Iterator<Item = (Account, bank::named::EventLine)> + use<'a> {
    event
        .lines_with_accounts()
        .map(|(name, line)| (Account::from_bytes(name).expect("P4: an event has valid names"), line))
}

/// Returns the transactions of named accounts that a slot reports as committed in `shard`,
/// including duplicates of earlier ones. Panics if the shard has refused a stamp.
fn executed(shard: ShardId, value: &Value, effects: &SlotEffects) -> Vec<TxnId> {
    let mut all = Vec::new();
    for (block, result) in command::blocks(&value.0).flatten().zip(&effects.results) {
        match block {
            Command::Ledger(block) => {
                let statuses = block.range.seqs().zip(result.unpack().unwrap_or_default());
                all.extend(
                    statuses.filter(|(_, s)| *s == TxnStatus::Committed).map(|(seq, _)| block.range.id(seq)),
                );
            }
            Command::Outcome { range, stamps: [_, ..], .. } => {
                assert!(
                    !result.has(TxnStatus::Invalid),
                    "L3: {shard} refuses the stamped outcome of {range:?}"
                );
            }
            _ => {}
        }
    }
    all
}

/// Returns the YES votes on transactions of named accounts that a slot reports.
fn yes_votes(
    value: &Value,
    effects: &SlotEffects,
    wall: u64,
    has_one_outcome: bool,
) -> VecMap<TxnId, InDoubtYes> {
    let mut all = VecMap::new();
    for (block, result) in command::blocks(&value.0).flatten().zip(&effects.results) {
        let Command::Ledger(block) = block else { continue };
        let votes = result.unpack().unwrap_or_default().into_iter().zip(result.notes());
        for ((seq, entry), (status, note)) in block.range.seqs().zip(block.entries()).zip(votes) {
            if status == TxnStatus::Yes
                && let Some(stamp) = note.and_then(|note| note.stamp())
            {
                all.insert(
                    block.range.id(seq),
                    InDoubtYes {
                        vote: ShardVote { stamp, wall, has_one_outcome },
                        request: entry.to_request(),
                    },
                );
            }
        }
    }
    all
}

impl Checker {
    /// Checks a slot that the checker's bank has just applied, and records its events. Returns the
    /// transactions of named accounts that have taken effect in the slot.
    pub(super) fn follow_ledger(
        &mut self,
        shard: ShardId,
        value: &Value,
        effects: &SlotEffects,
    ) -> Vec<TxnId> {
        let wall = self.check_wall_time(shard, value).unwrap_or_default();
        let log = &mut self.logs[shard.index()];
        let expected = &mut log.ledger;
        if log.bank.ledger().time() == 0 {
            return Vec::new();
        }
        let mut done = executed(shard, value, effects);
        let is_new =
            |id: &TxnId| self.txns.get(&(*id, None)).is_none_or(|txn| !txn.committed.contains(&shard));
        done.retain(is_new);
        // A slot may have several copies of one block.
        done.sort_unstable();
        done.dedup();
        let has_one_outcome = expected.has_one_outcome;
        let mut new_locks = yes_votes(value, effects, wall, has_one_outcome);
        let ended = effects.tally.general_commits().filter_map(|(id, _)| {
            expected.locks.remove(&id).map(|lock| (id, lock)).or_else(|| {
                // O7: the vote and its outcome share this slot.
                let lock = new_locks.remove(&id)?;
                ExpectedLedger::check_issued(lock.vote, expected.time);
                Some((id, lock))
            })
        });
        let ended: Vec<(TxnId, InDoubtYes)> = ended.collect();
        let before: u64 = expected.time;
        let earlier_events = self.events.len();
        done.extend(ended.iter().map(|(id, _)| *id));
        for event in effects.events.iter() {
            if let Some(cut) = event.cut() {
                if [cut.parent, cut.child].contains(&shard) {
                    expected.follow_cut(shard, cut, &self.map, &mut self.coverage);
                }
                continue;
            }
            let bank::named::JournalEvent {
                stamp,
                details: bank::named::EventDetails { is_expiry, until, .. },
                ..
            } = event;
            let request = event.entry.expect("only a restore has no request").to_request();
            // An event that a child copies is recorded only for the shard that created it.
            if self.map.buckets_at(expected.time + 1, shard).is_empty() {
                expected.follow_event(&event, &request);
                continue;
            }
            let lock = ended.iter().find(|(_, lock)| lock.request == request);
            let vote = lock.map_or(ShardVote { stamp, wall, has_one_outcome }, |(_, lock)| lock.vote);
            if lock.is_none() {
                ExpectedLedger::check_issued(vote, expected.time);
            }
            expected.see(&event, &request, vote, &mut self.coverage);
            expected.follow_event(&event, &request);
            let lines = lines(&event).map(|(account, line)| (account, (line.change, line.balance))).collect();
            self.events.push(AppliedEvent {
                shard,
                decided_at: self.logical_time,
                stamp,
                vote,
                request,
                is_expiry,
                until,
                lines,
            });
        }
        if log.bank.ledger().has_buckets() {
            expected.follow_state(&log.bank, wall, before);
        }
        expected.has_one_outcome = log.bank.rules().has_one_outcome_per_key();
        for until in self.events[earlier_events..].iter().filter_map(|event| event.until) {
            self.check_start_of_reservation(shard, wall, until);
        }
        done
    }

    /// Checks that a freeze or a new limit is acknowledged only when every earlier YES on the
    /// account has its outcome (L6).
    pub(crate) fn check_acknowledgement(&self, request: &Request, stamp: Stamp) {
        let (Kind::Freeze(_) | Kind::Limit(_), account) = (request.kind, &request.account) else { return };
        let Some(home) = account.home_in(&self.map) else { return };
        for (id, InDoubtYes { vote, request: other }) in &self.logs[home.index()].ledger.locks {
            let takes_part = other.transfers.iter().any(|t| t.from == *account || t.to == *account);
            assert!(
                !takes_part || vote.stamp > stamp,
                "L6: {request} at {stamp} is answered while {id} {other} is in doubt"
            );
        }
    }

    /// A named account after everything that was decided.
    pub(crate) fn named_account(&self, account: &Account) -> Option<AccountInfo> {
        self.logs[account.home_in(&self.map)?.index()].bank.ledger().account(account)
    }

    /// All named accounts, and each shard's part of `world`, after everything that was decided.
    pub(crate) fn named_accounts(&self) -> BTreeMap<AccountPart, AccountInfo> {
        let of_shard = |shard: ShardId| {
            let bank = self.completed_bank(shard);
            bank.ledger()
                .accounts()
                .map(|(account, info)| ((shard, account.clone()), info))
                .collect::<Vec<_>>()
        };
        self.roster.shards().flat_map(of_shard).collect()
    }

    /// Describes a remaining lock on named accounts of `shard`, or a reservation that should have
    /// ended by the wall time `wall`.
    pub(crate) fn unfinished_in_ledger(&self, shard: ShardId, wall: u64) -> Option<String> {
        let ExpectedLedger { locks, deadlines, .. } = &self.logs[shard.index()].ledger;
        let lock =
            locks.iter().next().map(|(id, lock)| format!("T5: {id} {} is still in doubt", lock.request));
        let overdue = deadlines.iter().find(|(_, until)| **until <= wall && self.ledger(shard).has_buckets());
        lock.or(
            overdue.map(|((account, _), until)| format!("L4: a reservation of {account} outlasts {until}"))
        )
    }
}
