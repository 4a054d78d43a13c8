//! Joins the two kinds of accounts, numbered and named: passes each block and each lock to the kind
//! that it concerns.

use std::ops::Range;
use std::sync::Arc;

use super::{Bank, SlotEffects};
use crate::bank::command::{
    self, Command, Fingerprint, GuardBlock, ReadTarget, SplitStep, StampRecord, TxnRange,
};
use crate::bank::levels::Feature;
use crate::bank::named::{self, Ledger, LedgerLock, PreparedBlock, SplitStatus};
use crate::bank::numbered::lock::NumberedLock;
use crate::bank::numbered::plan::GeneralBlock;
use crate::bank::numbered::transfers::{self, LocalTransfers, Prepares};
use crate::bank::numbered::{NumberedAccounts, prefetch};
use crate::bank::participant::session_table::ActiveSession;
use crate::bank::participant::{self, Decision, LockRef, PlainLocks, Settle, TxnStatus, VoteNote, WrapsLock};
use crate::base::config::Topology;
use crate::base::types::{AccountId, ShardId, Transfer, Value};

/// The accounts of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::bank) struct ShardAccounts {
    pub numbered: NumberedAccounts,
    pub named: Ledger,
}

impl ShardAccounts {
    pub(super) fn new(topology: Topology, shard: ShardId) -> ShardAccounts {
        ShardAccounts {
            numbered: NumberedAccounts::new(topology, shard),
            named: Ledger::new(topology.placement(), shard),
        }
    }
}

/// An account of either kind, as a lock refers to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AccountRef {
    Numbered(AccountId),
    /// The position of a named account's row in its shard.
    Named(u32),
}

impl From<AccountId> for AccountRef {
    fn from(account: AccountId) -> AccountRef {
        AccountRef::Numbered(account)
    }
}

/// A lock record: one transaction of numbered accounts, or a block of transactions of named ones.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Lock {
    Numbered(NumberedLock),
    Named(Arc<PreparedBlock>),
}

/// The locks of all in-doubt YES votes of a shard.
pub type LockTable = participant::LockTable<Lock>;

/// The lock of a transaction on which this shard has voted YES, and whose outcome is not applied
/// yet.
pub type TxnLock<'a> = LockRef<'a, Lock>;

/// Evaluates an expression for the inner lock, whichever kind it is.
macro_rules! either {
    ($lock:expr, $inner:ident => $body:expr) => {
        match $lock {
            Lock::Numbered($inner) => $body,
            Lock::Named($inner) => $body,
        }
    };
}

impl participant::Lock for Lock {
    fn participants(&self) -> &[ShardId] {
        either!(self, lock => lock.participants())
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        either!(self, lock => lock.fingerprint())
    }

    #[inline(always)]
    fn plain_hash(&self) -> Option<u64> {
        either!(self, lock => lock.plain_hash())
    }

    fn contribution(&self, first_index: usize, ids: TxnRange) -> u64 {
        either!(self, lock => lock.contribution(first_index, ids))
    }

    #[inline]
    fn image_bytes(&self, indices: Range<usize>) -> u64 {
        either!(self, lock => lock.image_bytes(indices))
    }

    fn part(&self, indices: Range<usize>) -> Lock {
        either!(self, lock => lock.part(indices).into())
    }
}

impl From<NumberedLock> for Lock {
    #[inline(always)]
    fn from(lock: NumberedLock) -> Lock {
        Lock::Numbered(lock)
    }
}

impl WrapsLock<NumberedLock> for Lock {
    #[inline(always)]
    fn as_kind(&self) -> Option<&NumberedLock> {
        if let Lock::Numbered(lock) = self { Some(lock) } else { None }
    }
}

impl From<Arc<PreparedBlock>> for Lock {
    fn from(lock: Arc<PreparedBlock>) -> Lock {
        Lock::Named(lock)
    }
}

impl WrapsLock<Arc<PreparedBlock>> for Lock {
    #[inline]
    fn as_kind(&self) -> Option<&Arc<PreparedBlock>> {
        if let Lock::Named(lock) = self { Some(lock) } else { None }
    }
}

impl<'a> TxnLock<'a> {
    /// Returns the inner lock if the transaction is one of named accounts. Such a transaction has
    /// no transfers of numbered accounts.
    #[inline]
    pub fn ledger(self) -> Option<LedgerLock<'a>> {
        if let Lock::Named(record) = self.record { Some(record.lock(self.index)) } else { None }
    }

    /// The transfers of numbered accounts that concern this shard.
    pub fn transfers(self) -> &'a [Transfer] {
        if let Lock::Numbered(lock) = self.record { lock.transfers() } else { &[] }
    }

    /// Returns all accounts of [`TxnLock::transfers`], including those of other shards.
    pub fn accounts(self) -> impl Iterator<Item = AccountId> + 'a {
        self.transfers().iter().flat_map(|transfer| [transfer.from, transfer.to])
    }

    /// Returns [`TxnLock::accounts`], and the named accounts that are locked in this shard.
    pub(crate) fn account_refs(self) -> impl Iterator<Item = AccountRef> + 'a {
        let named = self.ledger().into_iter().flat_map(|lock| lock.legs);
        self.accounts().map(AccountRef::Numbered).chain(named.map(|leg| AccountRef::Named(leg.position)))
    }

    pub(crate) fn participants(self) -> &'a [ShardId] {
        participant::Lock::participants(self.record)
    }

    /// The fingerprint of the transaction, if a client chose its id.
    pub fn fingerprint(self) -> Option<Fingerprint> {
        participant::Lock::fingerprint(self.record)
    }

    /// The hash of the transaction's idempotency key, if the key belongs to a numbered account of
    /// this shard.
    pub fn key(self) -> Option<u128> {
        if let Lock::Numbered(lock) = self.record { lock.key() } else { None }
    }
}

/// Settles the locks of a block of outcomes. It borrows both kinds of accounts, because only the
/// lock shows which kind a transaction concerns.
struct AnySettler<'a> {
    numbered: transfers::NumberedSettler<'a>,
    named: named::blocks::NamedSettler<'a>,
    range: TxnRange,
    has_stamps: bool,
}

impl Settle<Lock> for AnySettler<'_> {
    #[inline(always)]
    fn prefetch_ahead_of(&mut self, index: usize, locks: &mut PlainLocks<Lock>) {
        if self.has_stamps {
            return;
        }
        let range = self.range;
        let later = prefetch::batch(index, range.count as usize);
        let id = |index: usize| range.id(range.first + index as u64);
        for index in later {
            if let Some(Lock::Numbered(lock)) = locks.peek(id(index)) {
                self.numbered.accounts.prefetch_lock(lock);
            }
        }
    }

    #[inline(always)]
    fn accepts(&self, lock: TxnLock<'_>, note: VoteNote) -> bool {
        lock.as_kind().is_none_or(|lock| self.named.accepts(lock, note))
    }

    #[inline(always)]
    fn settle(&mut self, index: usize, lock: TxnLock<'_>, decision: Decision) -> Option<VoteNote> {
        match lock.record {
            Lock::Numbered(record) => self.numbered.settle(index, LockRef::only(record), decision),
            Lock::Named(record) => self.named.settle(index, LockRef { record, index: lock.index }, decision),
        }
    }
}

impl Bank {
    /// Passes a block of transactions to the participant, together with the accounts that it
    /// concerns. `key` is the hash of the idempotency key, if the block has one of a numbered
    /// account.
    pub(super) fn execute_block(
        &mut self,
        command: &Command<'_>,
        range: TxnRange,
        key: Option<u128>,
        guards: &mut Option<GuardBlock<'_>>,
        session: &mut ActiveSession,
        effects: &mut SlotEffects,
    ) {
        let Bank { participant, accounts: ShardAccounts { numbered, named }, .. } = self;
        let SlotEffects { tally, block_commits, legs, events, commits, .. } = effects;
        match *command {
            Command::Transfers { records, has_client_ids, .. } => {
                let mut block = LocalTransfers::new(numbered, block_commits, range, records, has_client_ids);
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Prepare { participants, records, has_client_ids, .. } => {
                let mut block = Prepares::new(numbered, participants, range, records, has_client_ids);
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Transaction { id, ref transaction, fingerprint } if numbered.supports(transaction) => {
                let mut block = GeneralBlock {
                    accounts: numbered,
                    commits: block_commits,
                    legs,
                    id,
                    transaction,
                    fingerprint,
                    key,
                };
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Ledger(ref block) if participant.rules.has(Feature::NamedAccounts) => {
                events.defer_sealing();
                let mut block = named.begin_block(block, participant.rules, events, commits);
                participant.vote(&mut block, guards, session, tally);
                drop(block);
                named.seal_events(events);
            }
            Command::Transaction { .. } | Command::Ledger(_) => tally.answer_all(range, TxnStatus::Invalid),
            Command::Reads(_) | Command::Outcome { is_early: true, .. }
                if !participant.rules.has(Feature::LoggedReads) =>
            {
                tally.answer_all(range, TxnStatus::Invalid)
            }
            Command::Reads(block) => {
                let unlocked_balance = |target: ReadTarget<'_>, locks: &LockTable| match target {
                    ReadTarget::Numbered(account) if numbered.locks_on(account) > 0 => None,
                    ReadTarget::Numbered(account) => numbered.balance(account, locks)?.try_into().ok(),
                    ReadTarget::Named(name) => named.unlocked_balance(name),
                };
                participant.read(block, unlocked_balance, guards, session, tally);
            }
            Command::Fence { .. } => participant.fence(range, command, session, tally),
            Command::Outcome { commits: bits, stamps, is_early, .. } => {
                let stated = |index| match command::bit(bits, index) {
                    true => Decision::Commit(
                        stamps.get(index).map(StampRecord::get).map_or(VoteNote::EARLIEST, VoteNote::from),
                    ),
                    false => Decision::Abort,
                };
                let early = is_early.then(|| participant.early_decisions(range, stated, tally));
                let decision =
                    |index: usize| early.as_ref().map_or_else(|| Some(stated(index)), |early| early[index]);
                events.defer_sealing();
                let mut accounts = AnySettler {
                    numbered: transfers::NumberedSettler { accounts: numbered, commits: block_commits },
                    named: named::blocks::NamedSettler { ledger: named, events, commits },
                    range,
                    has_stamps: !stamps.is_empty(),
                };
                participant.apply_outcomes(range, command, decision, &mut accounts, session, tally);
                named.seal_events(events);
            }
            _ => unreachable!("other blocks have no transactions"),
        }
    }

    /// Applies a block by which a leader maintains the accounts: it advances a clock, ends overdue
    /// reservations, adds accounts, forgets keys, or advances a split.
    pub(super) fn maintain_accounts(
        &mut self,
        command: &Command<'_>,
        effects: &mut SlotEffects,
    ) -> TxnStatus {
        let rules = self.rules();
        let ShardAccounts { numbered, named } = &mut self.accounts;
        match *command {
            Command::Clock { now, forgotten } => return numbered.advance_clock(now, forgotten),
            Command::Grow { total } if rules.has(Feature::Growth) && total <= Topology::MAX_ACCOUNTS => {
                numbered.balances.grow(total, 0);
            }
            Command::Raise(time) if rules.has(Feature::NamedAccounts) => named.raise_time(time),
            Command::Forget(position) if rules.has(Feature::NamedAccounts) => named.forget_keys(position),
            Command::WallTime(wall) if rules.has(Feature::NamedAccounts) => {
                named.end_overdue(wall, rules, &mut effects.events)
            }
            Command::Split { wall, step } if rules.has(Feature::Splits) => {
                let status = named.split(wall, step, &mut effects.events);
                if let SplitStep::FollowRestored { floor, .. } = step
                    && status == TxnStatus::Done
                {
                    self.participant.sessions.inherit_floor(floor);
                }
                return status;
            }
            Command::Copy { position, bytes } if rules.has(Feature::Splits) => {
                return named.copy(position, bytes, rules.level, &mut effects.events);
            }
            _ => return TxnStatus::Invalid,
        }
        TxnStatus::Done
    }

    /// Raises the shard's time, so that all later votes get stamps after `nanos` (O3). This does
    /// nothing in an added shard before its cut.
    pub(super) fn raise_time(&mut self, nanos: u64) {
        self.accounts.named.raise_time(nanos);
    }

    /// The time of the shard, from which its stamps continue, in whole seconds since 1970.
    pub(super) fn time_in_seconds(&self) -> u64 {
        self.ledger().time() / 1_000_000_000
    }

    /// Whether the shard owns accounts. An added shard does so only after its cut.
    pub(super) fn owns_accounts(&self) -> bool {
        self.ledger().has_buckets()
    }

    /// The number of added clusters that have joined the bank, according to this shard's log (G2).
    pub(crate) fn added_clusters(&self) -> u16 {
        self.ledger().added_clusters()
    }

    /// The number of founding clusters, plus the added clusters that have joined.
    pub(crate) fn joined_clusters(&self) -> u16 {
        self.ledger().joined_clusters()
    }

    /// The position in the journal after the last event. It stays 0 without named accounts.
    pub(crate) fn events_end(&self) -> u64 {
        self.ledger().head().position
    }

    /// The named accounts of this shard.
    pub fn ledger(&self) -> &Ledger {
        &self.accounts.named
    }

    /// Returns the shard's state as the parent or the child of a split. Its `restoration` is the
    /// floor of the shard's own sessions, which only a restore or a recovery changes.
    pub fn split_status(&self) -> SplitStatus {
        self.ledger().split_status(self.sessions().floor(self.shard))
    }

    /// The work of applying the outcomes in `blocks` beyond that for their bytes (Q6). The commit
    /// of a named transaction writes the event of the entry in its lock.
    pub(crate) fn outcome_work(&self, blocks: &Value) -> usize {
        let mut work = 0;
        for block in command::blocks(&blocks.0).flatten() {
            if let Command::Outcome { range, stamps: [_, ..], .. } = block {
                let entries = self.locks().general_in(range).filter_map(|lock| Some(lock.ledger()?.entry()));
                work += entries.map(|entry| entry.bytes.len() + entry.extra_work()).sum::<usize>();
            }
        }
        work
    }

    /// The number of transactions in doubt that lock an account.
    pub(crate) fn locks_on(&self, account: impl Into<AccountRef>) -> u32 {
        match account.into() {
            AccountRef::Numbered(account) => self.accounts.numbered.locks_on(account),
            AccountRef::Named(position) => self.ledger().locks_on(position),
        }
    }

    /// Returns the numbered accounts of this shard that `lock` covers, each with the change of its
    /// balance if the transaction commits.
    pub(crate) fn changes_of(&self, lock: TxnLock<'_>) -> Vec<(AccountId, i64)> {
        let Lock::Numbered(numbered) = lock.record else { return Vec::new() };
        let account_at =
            |index| lock.accounts().find(|account| self.balances().index(*account) == Some(index));
        numbered.legs().iter().filter_map(|leg| Some((account_at(leg.index)?, leg.change))).collect()
    }

    /// Whether this added shard may be an empty replacement for one that lost all its disks after
    /// its cut (G12). It is not if it has buckets, has a fault-free copy of its parent, or was
    /// restored.
    pub(crate) fn may_be_empty_replacement(&self) -> bool {
        !self.ledger().has_buckets()
            && self.ledger().copy_status().is_none_or(|copy| copy.fault.is_some())
            && self.sessions().floor(self.shard) == 0
    }
}
