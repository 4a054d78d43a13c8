//! Applies decided slots to the state of a shard.
//!
//! [`Bank::apply`] iterates over the blocks (batches of commands) of a slot. A block of
//! transactions goes to the [participant](crate::bank::participant), and `kinds.rs` supplies the
//! accounts that the block concerns. A block of guards sets conditions for the transactions after
//! it. Any other block changes the sessions, the rules, the servers or the users of the shard, or
//! maintains its accounts.
//!
//! `parts.rs` lists the state for digests and snapshots. `restored.rs` turns a copy of a bank into
//! a new bank, with the help of `stopped.rs` and `resharded.rs`.

mod effects;
mod kinds;
pub(crate) mod money;
pub(crate) mod parts;
mod resharded;
mod restored;
mod rule_upgrade;
mod state;
mod stopped;
#[cfg(test)]
mod tests;
mod users;

use crate::bank::command::{self, Command, GuardBlock, TxnRange};
use crate::bank::levels::Feature;
use crate::bank::numbered::prefetch::KeyHashes;
use crate::bank::participant::session_table::ActiveSession;
use crate::bank::participant::{BlockResult, Participant, TxnStatus};
use crate::bank::tables::digest::{HISTORY_HASH, contribution};
use std::sync::Arc;

use crate::base::config::Lineup;
use crate::base::config::Topology;
use crate::base::hash::crc32c;
use crate::base::types::{NodeId, Rejoined, Session, ShardId, Slot, Value};
use crate::base::vec_map::VecMap;
pub(crate) use effects::NewerRules;
pub use effects::SlotEffects;
use kinds::ShardAccounts;
pub use kinds::{AccountRef, Lock, LockTable, TxnLock};
pub use money::Money;
pub(crate) use restored::{
    NewBankError, Prolonging, RESTART_ALLOWANCE, Resharded, begin_recovered, begin_resharded, begin_restored,
};
pub(crate) use stopped::StoppedShards;
pub(crate) use users::UserRecords;

/// The state of one shard after a prefix of its log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Bank {
    topology: Topology,
    shard: ShardId,
    participant: Participant<Lock>,
    accounts: ShardAccounts,
    users: UserRecords,
    /// The servers of this cluster that were readmitted with a new disk (W3).
    disks: VecMap<NodeId, Rejoined>,
    /// The servers of this cluster, unless they are still its founders (M1).
    lineup: Option<Arc<Lineup>>,
    /// A hash chain over all earlier states and committed transactions. See [`Bank::digest`].
    history_hash: u64,
    applied: Slot,
}

impl Bank {
    /// Applies the next decided slot. The same prefix of slots gives the same state and the same
    /// results (P4).
    ///
    /// If the slot needs rules that this release does not support, [`SlotEffects::newer_rules`] is
    /// set, and the bank must not be used any further.
    pub fn apply(&mut self, slot: Slot, value: &Value, effects: &mut SlotEffects) {
        assert_eq!(slot, self.applied.next(), "P4: slots are applied in order, none twice");
        effects.clear();
        let mut key_hashes = KeyHashes::new(&value.0);
        // Consecutive blocks of one session share one lookup of that session.
        let mut active: Option<ActiveSession> = None;
        let mut guards = None;
        for block in command::blocks(&value.0) {
            let command = block.as_ref().expect("P4: the leader checked these bytes before it proposed them");
            if let Command::Guards(block) = *command
                && self.participant.rules.has(Feature::Guards)
            {
                self.raise_time(block.not_before);
                guards = Some(block);
                effects.results.push(BlockResult::pack(TxnStatus::Done, &[TxnStatus::Done]));
                continue;
            }
            let session = command.used_session();
            // A touch looks for its session in the table.
            let is_touch = matches!(command, Command::Touch { .. });
            if let Some(other) = active.take_if(|active| is_touch || session != Some(active.id())) {
                self.return_session(other);
            }
            if let Some(session) = session.filter(|session| session.shard() == self.shard) {
                effects.used_sessions.push(session);
            }
            let result = match command.range() {
                Some(range) => {
                    let has_key = command.attempt().is_some();
                    let key = if has_key { Some(key_hashes.next(&self.accounts.numbered)) } else { None };
                    if guards.as_ref().is_some_and(|guards| !guards.covers(range)) {
                        guards = None;
                    }
                    self.apply_transactions(command, range, key, &mut guards, &mut active, effects)
                }
                None if let Command::Mark { session, mark } = *command => {
                    self.apply_mark(session, mark, &mut active)
                }
                None => self.apply_other(command, effects),
            };
            effects.results.push(result);
            if effects.newer_rules.is_some() {
                return;
            }
        }
        if let Some(session) = active {
            self.return_session(session);
        }
        self.accounts.numbered.balances.flush();
        self.history_hash =
            contribution(HISTORY_HASH, self.digest(), crc32c::crc32c(&effects.history).into());
        self.applied = slot;
    }

    /// Applies a block of transactions. `key` is the hash of the idempotency key, if the block has
    /// one of a numbered account.
    fn apply_transactions(
        &mut self,
        command: &Command<'_>,
        range: TxnRange,
        key: Option<u128>,
        guards: &mut Option<GuardBlock<'_>>,
        active: &mut Option<ActiveSession>,
        effects: &mut SlotEffects,
    ) -> BlockResult {
        effects.block_commits.begin(range.count as usize);
        match self.activate(range.session, active) {
            Ok(session) => self.execute_block(command, range, key, guards, session, effects),
            Err(status) => effects.tally.answer_all(range, status),
        }
        effects.commits += effects.block_commits.count();
        effects.plain_cross_shard_commits += effects.block_commits.plain_cross_shard_commits();
        effects.block_commits.put(&mut effects.history, command);
        effects.tally.take_result(usual_status(command))
    }

    /// Advances the low-water mark of a session, and forgets the notes below it.
    fn apply_mark(&mut self, id: Session, mark: u64, active: &mut Option<ActiveSession>) -> BlockResult {
        let reached = self.activate(id, active).map(|session| {
            session.advance(mark);
            session.state().mark()
        });
        self.participant.notes.forget(id, reached.ok());
        BlockResult::pack(TxnStatus::Done, &[reached.err().unwrap_or(TxnStatus::Done)])
    }

    /// Applies a block that has neither transactions nor a mark.
    fn apply_other(&mut self, command: &Command<'_>, effects: &mut SlotEffects) -> BlockResult {
        let level = self.participant.rules.level;
        let is_added_issuer = Feature::AddedIssuers.is_in(level) && self.shard.0 > self.topology.clusters;
        let status = match *command {
            // G11: until its cut, an added shard may be deleted and founded again, so it could
            // issue a session number twice.
            Command::Open { .. } if is_added_issuer && !self.owns_accounts() => TxnStatus::Busy,
            Command::Open { has_client_ids } => {
                if is_added_issuer {
                    self.participant.sessions.skip_to_second(self.time_in_seconds());
                }
                if let Some(session) = self.participant.sessions.open(has_client_ids) {
                    effects.used_sessions.push(session);
                    return BlockResult::Opened(session);
                }
                effects.is_session_table_full = true;
                TxnStatus::Busy
            }
            Command::Expire { expired: Some(_), .. } | Command::MoreSessions
                if !Feature::MoreSessions.is_in(level) =>
            {
                TxnStatus::Invalid
            }
            Command::Guards(_) => TxnStatus::Invalid,
            Command::MoreSessions => self.participant.sessions.issue_more(),
            Command::Touch { session } if self.participant.sessions.has_client_ids(session) => {
                TxnStatus::Done
            }
            Command::Touch { .. } => TxnStatus::Expired,
            Command::Close { added, .. } if added < self.added_clusters() => TxnStatus::Busy,
            Command::Close { session, .. } => {
                self.participant.sessions.close(session, &self.participant.locks, level)
            }
            Command::Expire { session, live, expired } => {
                let live = live.iter().map(|number| number.get());
                let added = if Feature::AddedIssuers.is_in(level) { self.added_clusters() } else { 0 };
                self.participant.sessions.expire(
                    session,
                    expired,
                    live,
                    &self.participant.locks,
                    level,
                    self.topology.clusters + added,
                )
            }
            Command::Rejoin { server, incarnation, ballot } => {
                self.disks.insert(server, Rejoined { incarnation, ballot });
                TxnStatus::Done
            }
            Command::Lineup(block) => {
                let lineup = block.lineup();
                if lineup.follows(self.lineup().map_or(0, |current| current.version)) {
                    self.lineup = Some(Arc::new(lineup));
                }
                TxnStatus::Done
            }
            Command::Level { rules, release } => self.set_rules(rules, release, effects),
            Command::Users(_) if !Feature::StoredUsers.is_in(level) => TxnStatus::Invalid,
            Command::Users(block) => {
                self.users.merge(&block.records());
                TxnStatus::Done
            }
            _ => self.maintain_accounts(command, effects),
        };
        if let Some(session) = command.session().filter(|session| self.participant.notes.has(*session)) {
            self.participant.notes.forget(session, self.participant.sessions.mark(session));
        }
        BlockResult::pack(TxnStatus::Done, &[status])
    }

    /// Takes a session out of its table, unless it is `active` already. No other session may be.
    #[inline]
    fn activate<'a>(
        &mut self,
        id: Session,
        active: &'a mut Option<ActiveSession>,
    ) -> Result<&'a mut ActiveSession, TxnStatus> {
        match active {
            Some(session) => Ok(session),
            None => Ok(active.insert(self.participant.sessions.take(id, self.participant.rules.level)?)),
        }
    }

    fn return_session(&mut self, session: ActiveSession) {
        self.participant.sessions.put_back(session);
        self.participant.locks.flush();
    }
}

/// Returns the status that most transactions of a block are expected to have. [`BlockResult::pack`]
/// stores that status in one bit.
fn usual_status(command: &Command<'_>) -> TxnStatus {
    match command {
        Command::Transfers { .. } => TxnStatus::Committed,
        Command::Transaction { transaction, .. } if transaction.is_local() => TxnStatus::Committed,
        Command::Outcome { .. } => TxnStatus::Done,
        _ => TxnStatus::Yes,
    }
}
