//! The rules of the bank: what each decided command does to the accounts of one shard.
//!
//! [`Bank::apply`] walks the blocks of a slot. Every transaction takes the same steps:
//!
//! 1. It looks for an existing answer in its session, so a repeated request changes nothing (B3).
//! 2. [`plan`] turns it into *legs*, the net change of each of its accounts in this shard, and
//!    checks that the accounts allow them.
//! 3. [`commit`] applies the legs at once, or locks their accounts and votes YES if other shards
//!    take part. The outcome then settles the lock.
//!
//! The other files of this folder serve these steps: [`keys`] uses keys and reservations up,
//! `named` takes the steps for named accounts, `guards` keeps the order of pipelines, `batches`
//! takes the first one for a whole block, `prefetch` hides cache misses, `parts` lists the state
//! for digests and snapshots, and `restored` turns a copy into a new bank with the help of
//! `stopped`.

mod commit;
mod effects;
mod guards;
mod held_locks;
mod named;
mod numbered;
pub(crate) mod part;
mod parts;
mod restored;
mod rule_upgrade;
mod state;
mod stopped;
#[cfg(test)]
mod tests;
pub(crate) mod users;

use std::collections::BTreeMap;

use crate::bank::command::{self, Command, GuardBlock, Range};
use crate::bank::numbered::balances::Balances;
use crate::bank::numbered::keys::Keys;
use crate::bank::numbered::locked::LockedAccounts;
use crate::bank::numbered::reservations::Reservations;
use crate::bank::participant::locks::LockTable;
use crate::bank::participant::notes::Notes;
use crate::bank::participant::session::Register;
use crate::bank::participant::session_table::ActiveSession;
use crate::bank::participant::sessions::Sessions;
use crate::bank::tables::digest::{TRAIL, share};
use crate::bank::{BlockResult, Fingerprint, Ledger, Status, UserRecords};
use crate::base::config::rules::Feature;
use crate::base::config::{Rules, Topology};
use crate::base::hash::crc32c;
use crate::base::types::{NodeId, Reason, Rejoined, ShardId, Slot, Transfer, TxnId, Value};
use crate::ledger::Stamp;

pub(crate) use effects::NewerRules;
pub use effects::{Committed, Effects};
use guards::check_guards;
pub use held_locks::{HeldLock, HeldLocks};
use numbered::batches::Batch;
use numbered::prefetch::KeyHashes;
pub(crate) use restored::{CannotBegin, begin_anew, begin_mended};
pub(crate) use stopped::StoppedShards;

/// One shard's accounts, locks, vote registers and sessions after a prefix of its log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Bank {
    topology: Topology,
    shard: ShardId,
    rules: Rules,
    /// The highest level of rules that this server supports.
    highest_level: u32,
    /// The size of the lock table.
    lock_bytes: u64,
    /// The available balances. An account is locked exactly while a lock has a leg on it.
    balances: Balances,
    locks: LockTable,
    locked: LockedAccounts,
    sessions: Sessions,
    /// The keys of transactions that accounts of this shard pay.
    keys: Keys,
    /// Money that has left an available balance without a transaction.
    reservations: Reservations,
    ledger: Ledger,
    notes: Notes,
    users: UserRecords,
    /// The replaced disks of this cluster's servers (W3).
    members: BTreeMap<NodeId, Rejoined>,
    /// A hash chain over all earlier states and committed transactions: see [`Bank::digest`].
    trail: u64,
    applied: Slot,
}

/// A transaction that a decided block refers to.
///
/// Several coordinators may carry out a transfer whose id a client chose, one after the other or at
/// once, and a client may give one id to two transfers. Each pair of id and transfer is a
/// transaction of its own, so neither takes effect by half. Only one of them gets the register of a
/// shard. The others get a NO there for as long as the register is kept (T1).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct TxnRef {
    /// Position in the block.
    index: usize,
    id: TxnId,
    /// The fingerprint, if a client chose the id.
    name: Option<Fingerprint>,
}

/// Checks a transfer without looking at the state, in order of precedence, and returns the shards
/// of both accounts. Coordinators and shards apply the same checks, so all of them reach the same
/// answer. Whether an account exists that the bank may have got later, only its shard can tell
/// (B5).
#[inline]
pub(crate) fn validate(topology: &Topology, transfer: &Transfer) -> Result<(ShardId, ShardId), Reason> {
    check_form(transfer)?;
    topology.placement().homes_of(transfer.from, transfer.to).ok_or(Reason::UnknownAccount)
}

/// The checks that need no topology.
#[inline]
pub(crate) fn check_form(transfer: &Transfer) -> Result<(), Reason> {
    if transfer.amount <= 0 {
        return Err(Reason::InvalidAmount);
    }
    if transfer.from == transfer.to {
        return Err(Reason::SameAccount);
    }
    Ok(())
}

impl Bank {
    /// Applies the next decided slot. The same prefix of slots gives the same state and the same
    /// results (P4). If the slot needs rules that this release does not know, the effects say so,
    /// and the bank is of no further use.
    pub fn apply(&mut self, slot: Slot, value: &Value, effects: &mut Effects) {
        assert_eq!(slot, self.applied.next(), "P4: slots are applied in order, none twice");
        effects.clear();
        let mut key_hashes = KeyHashes::new(&value.0);
        // Consecutive blocks of one session look it up once.
        let mut active: Option<ActiveSession> = None;
        let mut guards = None;
        for block in command::blocks(&value.0) {
            let command = block.expect("P4: the leader checked these bytes before it proposed them");
            if let Command::Guards(block) = command
                && self.rules.has(Feature::Guards)
            {
                self.ledger.raise_time(block.not_before);
                guards = Some(block);
                effects.results.push(BlockResult::pack(Status::Done, &[Status::Done]));
                continue;
            }
            let range = command.range();
            if let Some(other) =
                active.take_if(|active| range.is_none_or(|range| range.session != active.id()))
            {
                self.return_session(other);
            }
            effects.used.extend(command.used().filter(|session| session.shard() == self.shard));
            let result = match range {
                Some(range) => {
                    let key = command.attempt().map(|_| key_hashes.next(self));
                    guards.take_if(|guards| !guards.covers(range));
                    self.apply_transactions(&command, range, (key, &mut guards), &mut active, effects)
                }
                None => self.apply_other(&command, effects),
            };
            effects.results.push(result);
            if effects.newer_rules.is_some() {
                return;
            }
        }
        if let Some(session) = active {
            self.return_session(session);
        }
        self.balances.flush();
        self.trail = share(TRAIL, self.digest(), crc32c::crc32c(&effects.history).into());
        self.applied = slot;
    }

    /// Carries out a block of transactions. `key` is the hash of the block's key, if it has one.
    fn apply_transactions(
        &mut self,
        command: &Command<'_>,
        range: Range,
        (key, guards): (Option<u128>, &mut Option<GuardBlock<'_>>),
        active: &mut Option<ActiveSession>,
        effects: &mut Effects,
    ) -> BlockResult {
        let mut statuses = std::mem::take(&mut effects.statuses);
        statuses.clear();
        effects.block_commits.begin(range.count as usize);
        let session = match active {
            Some(session) => Ok(session),
            None => self.sessions.take(range.session, self.rules.level).map(|session| active.insert(session)),
        };
        match session {
            Ok(session) => self.execute_block(command, range, (key, guards), session, &mut statuses, effects),
            Err(status) => statuses.resize(range.count as usize, status),
        }
        let result = match effects.notes.is_empty() {
            true => BlockResult::pack(usual_status(command), &statuses),
            false => {
                BlockResult::Noted(statuses.iter().map(|s| s.code()).zip(effects.notes.drain(..)).collect())
            }
        };
        effects.statuses = statuses;
        effects.commits += effects.block_commits.count();
        effects.singles_across += effects.block_commits.singles_across();
        effects.block_commits.put(&mut effects.history, command);
        result
    }

    /// Pushes one status for each transaction of a block.
    fn execute_block(
        &mut self,
        command: &Command<'_>,
        range: Range,
        (key, guards): (Option<u128>, &mut Option<GuardBlock<'_>>),
        session: &mut ActiveSession,
        statuses: &mut Vec<Status>,
        effects: &mut Effects,
    ) {
        let txn = |(index, seq)| TxnRef { index, id: range.id(seq), name: command.name(index) };
        let txns = range.seqs().enumerate().map(txn);
        let is_unused = session.state().is_unused(&range.seqs());
        match *command {
            Command::Transfers { records, has_client_ids: false, .. } if is_unused => {
                let batch = Batch { range, records, guards: guards.take(), session, statuses, effects };
                self.run_batch(batch, Register::Committed, |bank, _, transfer| bank.execute(&transfer));
            }
            Command::Prepare { participants, records, has_client_ids: false, .. } if is_unused => {
                let (batch, partner) = (
                    Batch { range, records, guards: guards.take(), session, statuses, effects },
                    self.partner(participants),
                );
                self.run_batch(batch, Register::Yes, |bank, id, transfer| {
                    bank.plan_lock(transfer, &partner, false).map(|lock| bank.take_lock(id, lock))
                });
            }
            Command::Transfers { records, .. } => statuses.extend(txns.map(|txn| {
                check_guards(guards, session, txn);
                self.transfer(session, txn, records.get(txn.index), effects)
            })),
            Command::Prepare { participants, records, .. } => {
                let partner = self.partner(participants);
                statuses.extend(txns.map(|txn| {
                    check_guards(guards, session, txn);
                    self.prepare(session, txn, &partner, records.get(txn.index), effects)
                }));
            }
            Command::Transaction { ref transaction, .. } => {
                statuses.extend(txns.map(|txn| {
                    check_guards(guards, session, txn);
                    self.transact(session, txn, transaction, key, effects)
                }));
            }
            Command::Ledger(ref block) => self.execute_entries(block, guards, session, statuses, effects),
            Command::Fence { .. } => {
                statuses.extend(txns.map(|txn| self.fence(session, txn, effects)));
                let notes = range.seqs().map(|seq| self.notes.get(range.id(seq)));
                if self.notes.has(range.session) && notes.clone().any(|note| note.is_some()) {
                    effects.notes.extend(notes);
                }
            }
            Command::Outcome { commits, stamps, .. } => {
                statuses.extend(txns.map(|txn| {
                    self.prefetch_locks(range, txn.index, !stamps.is_empty());
                    let stamp = stamps.get(txn.index).map_or(Stamp::ZERO, |stamp| stamp.get());
                    self.outcome(session, txn, command::bit(commits, txn.index), stamp, effects)
                }));
                self.notes.set_all(range.session, effects.stamps.drain(..));
            }
            _ => unreachable!("other blocks have no transactions"),
        }
    }

    /// Carries out a block without transactions.
    fn apply_other(&mut self, command: &Command<'_>, effects: &mut Effects) -> BlockResult {
        let level = self.rules.level;
        let is_added_issuer = Feature::AddedIssuers.is_in(level) && self.shard.0 > self.topology.clusters;
        let status = match *command {
            // G11: until its cut, an added shard may be deleted, and founded again.
            Command::Open { .. } if is_added_issuer && !self.ledger.has_buckets() => Status::Busy,
            Command::Open { has_client_ids } => {
                if is_added_issuer {
                    self.sessions.skip_to_second(self.ledger.time() / 1_000_000_000);
                }
                if let Some(session) = self.sessions.open(has_client_ids) {
                    effects.used.push(session);
                    return BlockResult::Opened(session);
                }
                effects.crowded = true;
                Status::Busy
            }
            Command::Expire { expired: Some(_), .. } | Command::MoreSessions
                if !Feature::MoreSessions.is_in(level) =>
            {
                Status::Invalid
            }
            Command::Guards(_) => Status::Invalid,
            Command::MoreSessions => self.sessions.issue_more(),
            Command::Mark { session, mark } => self.sessions.advance_mark(session, mark, level),
            Command::Touch { session } if self.sessions.is_naming(session) => Status::Done,
            Command::Touch { .. } => Status::Expired,
            Command::Close { added, .. } if added < self.ledger.added_clusters() => Status::Busy,
            Command::Close { session, .. } => self.sessions.close(session, &self.locks, level),
            Command::Expire { session, live, expired } => {
                let live = live.iter().map(|number| number.get());
                let added = if Feature::AddedIssuers.is_in(level) { self.ledger.added_clusters() } else { 0 };
                self.sessions.expire(
                    session,
                    expired,
                    live,
                    &self.locks,
                    level,
                    self.topology.clusters + added,
                )
            }
            Command::Rejoin { server, incarnation, ballot } => {
                self.members.insert(server, Rejoined { incarnation, ballot });
                Status::Done
            }
            Command::Level { rules, release } => self.set_rules(rules, release, effects),
            Command::Clock { now, forgotten } => self.advance_clock(now, forgotten),
            Command::Grow { total }
                if !Feature::AppliesGrowth.is_in(level) || total > Topology::MAX_ACCOUNTS =>
            {
                Status::Invalid
            }
            Command::Grow { total } => {
                self.balances.grow(total, 0);
                Status::Done
            }
            Command::WallTime(_) | Command::Raise(_) | Command::Forget(_) | Command::Users(_)
                if !Feature::NamedAccounts.is_in(level) =>
            {
                Status::Invalid
            }
            Command::Raise(time) => {
                self.ledger.raise_time(time);
                Status::Done
            }
            Command::Forget(position) => {
                self.ledger.forget_keys(position);
                Status::Done
            }
            Command::WallTime(wall) => {
                self.ledger.end_overdue(wall, &mut effects.events);
                Status::Done
            }
            Command::Split { .. } | Command::Copy { .. } if !Feature::Splits.is_in(level) => Status::Invalid,
            Command::Split { wall, step } => self.ledger.split(wall, step, &mut effects.events),
            Command::Copy { position, bytes } => {
                self.ledger.copy(position, bytes, level, &mut effects.events)
            }
            Command::Users(block) => {
                self.users.merge(&block.records());
                Status::Done
            }
            _ => unreachable!("other blocks have transactions"),
        };
        if let Some(session) = command.session().filter(|session| self.notes.has(*session)) {
            self.notes.forget(session, self.sessions.mark(session));
        }
        BlockResult::pack(Status::Done, &[status])
    }

    fn return_session(&mut self, session: ActiveSession) {
        self.sessions.put_back(session);
        self.locks.flush();
    }
}

/// The status that most transactions of a block have, which [`BlockResult::pack`] stores in one
/// bit.
fn usual_status(command: &Command<'_>) -> Status {
    match command {
        Command::Transfers { .. } => Status::Committed,
        Command::Transaction { transaction, .. } if transaction.is_local() => Status::Committed,
        Command::Outcome { .. } => Status::Done,
        _ => Status::Yes,
    }
}
