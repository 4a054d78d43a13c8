//! Joins the two kinds of accounts: it hands each block and each lock to the kind that it concerns.

use std::sync::Arc;

use super::{Bank, Effects};
use crate::bank::command::{self, Command, Fingerprint, GuardBlock, Range, StampRecord};
use crate::bank::named::{self, Ledger, LedgerLock, SplitStatus};
use crate::bank::numbered::lock::NumberedLock;
use crate::bank::numbered::plan::General;
use crate::bank::numbered::transfers::{self, LocalTransfers, Prepares};
use crate::bank::numbered::{NumberedAccounts, prefetch};
use crate::bank::participant::session_table::ActiveSession;
use crate::bank::participant::{self, Decision, Holds, Note, Settle, Status};
use crate::base::config::Topology;
use crate::base::config::rules::Feature;
use crate::base::types::{AccountId, ShardId, Transfer, TxnId};

/// The accounts of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::bank) struct Accounts {
    pub numbered: NumberedAccounts,
    pub named: Ledger,
}

impl Accounts {
    pub(super) fn new(topology: Topology, shard: ShardId) -> Accounts {
        Accounts {
            numbered: NumberedAccounts::new(topology, shard),
            named: Ledger::new(topology.placement(), shard),
        }
    }
}

/// An account of either kind, as a lock refers to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AccountRef {
    Numbered(AccountId),
    /// The position of a named account in its shard.
    Named(u32),
}

impl From<AccountId> for AccountRef {
    fn from(account: AccountId) -> AccountRef {
        AccountRef::Numbered(account)
    }
}

/// An undecided YES.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Lock {
    Numbered(NumberedLock),
    Named(Arc<LedgerLock>),
}

/// Every undecided YES of a shard.
pub type LockTable = participant::LockTable<Lock>;

/// Evaluates an expression for the lock inside, whichever kind that has.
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

    fn share(&self, id: TxnId) -> u64 {
        either!(self, lock => lock.share(id))
    }

    #[inline]
    fn image_bytes(&self) -> u64 {
        either!(self, lock => lock.image_bytes())
    }
}

impl From<NumberedLock> for Lock {
    #[inline(always)]
    fn from(lock: NumberedLock) -> Lock {
        Lock::Numbered(lock)
    }
}

impl Holds<NumberedLock> for Lock {
    #[inline(always)]
    fn as_kind(&self) -> Option<&NumberedLock> {
        if let Lock::Numbered(lock) = self { Some(lock) } else { None }
    }
}

impl From<Arc<LedgerLock>> for Lock {
    fn from(lock: Arc<LedgerLock>) -> Lock {
        Lock::Named(lock)
    }
}

impl Holds<Arc<LedgerLock>> for Lock {
    #[inline]
    fn as_kind(&self) -> Option<&Arc<LedgerLock>> {
        if let Lock::Named(lock) = self { Some(lock) } else { None }
    }
}

impl Lock {
    /// The record, if the transaction is one of named accounts. It then has no transfers of the
    /// other kind.
    #[inline]
    pub fn ledger(&self) -> Option<&LedgerLock> {
        if let Lock::Named(lock) = self { Some(lock) } else { None }
    }

    /// The transfers of numbered accounts that concern this shard.
    pub fn transfers(&self) -> &[Transfer] {
        if let Lock::Numbered(lock) = self { lock.transfers() } else { &[] }
    }

    /// All accounts of these transfers, those of other shards included.
    pub fn accounts(&self) -> impl Iterator<Item = AccountId> + '_ {
        self.transfers().iter().flat_map(|transfer| [transfer.from, transfer.to])
    }

    /// Those accounts, and the named accounts that it locks in this shard.
    pub(crate) fn account_refs(&self) -> impl Iterator<Item = AccountRef> + '_ {
        let named = self.ledger().into_iter().flat_map(|lock| &lock.legs);
        self.accounts().map(AccountRef::Numbered).chain(named.map(|leg| AccountRef::Named(leg.position)))
    }

    pub(crate) fn participants(&self) -> &[ShardId] {
        participant::Lock::participants(self)
    }

    /// The name of the transaction, if a client chose its id.
    pub fn name(&self) -> Option<Fingerprint> {
        participant::Lock::fingerprint(self)
    }

    /// The hash of the key of a numbered account, if this shard remembers that.
    pub fn key(&self) -> Option<u128> {
        if let Lock::Numbered(lock) = self { lock.key() } else { None }
    }
}

/// Both kinds of accounts during a block of outcomes. Only a lock tells to which one it belongs.
struct Outcomes<'a> {
    numbered: transfers::Outcomes<'a>,
    named: named::blocks::Outcomes<'a>,
    range: Range,
    has_stamps: bool,
}

impl Settle<Lock> for Outcomes<'_> {
    #[inline(always)]
    fn advance(&mut self, index: usize, locks: &mut LockTable) {
        let range = self.range;
        let later = prefetch::batch(index, range.count as usize);
        let id = |index: usize| range.id(range.first + index as u64);
        if self.has_stamps && !later.is_empty() {
            let ahead = locks.general_among(id(later.start)..id(later.end));
            return self.named.ledger.prefetch_locks(ahead.filter_map(Lock::ledger));
        }
        for index in later {
            if let Some(Lock::Numbered(lock)) = locks.peek(id(index)) {
                self.numbered.accounts.prefetch_lock(lock);
            }
        }
    }

    #[inline(always)]
    fn accepts(&self, lock: &Lock, note: Note) -> bool {
        match lock {
            Lock::Numbered(lock) => self.numbered.accepts(lock, note),
            Lock::Named(lock) => self.named.accepts(lock, note),
        }
    }

    #[inline(always)]
    fn settle(&mut self, index: usize, lock: &Lock, decision: Decision) -> Option<Note> {
        match lock {
            Lock::Numbered(lock) => self.numbered.settle(index, lock, decision),
            Lock::Named(lock) => self.named.settle(index, lock, decision),
        }
    }
}

impl Bank {
    /// Hands a block of transactions to the participant, together with the accounts that it
    /// concerns. `key` is the hash of the block's key, if it has one.
    pub(super) fn execute_block(
        &mut self,
        command: &Command<'_>,
        range: Range,
        key: Option<u128>,
        guards: &mut Option<GuardBlock<'_>>,
        session: &mut ActiveSession,
        effects: &mut Effects,
    ) {
        let Bank { participant, accounts: Accounts { numbered, named }, .. } = self;
        let Effects { tally, block_commits, legs, events, commits, .. } = effects;
        match *command {
            Command::Transfers { records, has_client_ids, .. } => {
                let mut block = LocalTransfers::new(numbered, block_commits, range, records, has_client_ids);
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Prepare { participants, records, has_client_ids, .. } => {
                let mut block = Prepares::new(numbered, participants, range, records, has_client_ids);
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Transaction { id, ref transaction, name } if numbered.supports(transaction) => {
                let mut block = General {
                    accounts: numbered,
                    commits: block_commits,
                    legs,
                    id,
                    transaction,
                    fingerprint: name,
                    key,
                };
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Ledger(ref block) if participant.rules.has(Feature::NamedAccounts) => {
                let mut block = named.begin_block(block, participant.rules.excludes(), events, commits);
                participant.vote(&mut block, guards, session, tally);
            }
            Command::Transaction { .. } | Command::Ledger(_) => tally.answer_all(range, Status::Invalid),
            Command::Fence { .. } => participant.fence(range, command, session, tally),
            Command::Outcome { commits: bits, stamps, .. } => {
                let decision = |index| match command::bit(bits, index) {
                    true => Decision::Commit(
                        stamps.get(index).map(StampRecord::get).map_or(Note::EARLIEST, Note::from),
                    ),
                    false => Decision::Abort,
                };
                let mut accounts = Outcomes {
                    numbered: transfers::Outcomes { accounts: numbered, commits: block_commits },
                    named: named::blocks::Outcomes { ledger: named, events, commits },
                    range,
                    has_stamps: !stamps.is_empty(),
                };
                participant.apply_outcomes(range, command, decision, &mut accounts, session, tally);
            }
            _ => unreachable!("other blocks have no transactions"),
        }
    }

    /// Carries out a block by which a leader looks after the accounts.
    pub(super) fn maintain_accounts(&mut self, command: &Command<'_>, effects: &mut Effects) -> Status {
        let rules = self.rules();
        let Accounts { numbered, named } = &mut self.accounts;
        match *command {
            Command::Clock { now, forgotten } => return numbered.advance_clock(now, forgotten),
            Command::Grow { total }
                if rules.has(Feature::AppliesGrowth) && total <= Topology::MAX_ACCOUNTS =>
            {
                numbered.balances.grow(total, 0);
            }
            Command::Raise(time) if rules.has(Feature::NamedAccounts) => named.raise_time(time),
            Command::Forget(position) if rules.has(Feature::NamedAccounts) => named.forget_keys(position),
            Command::WallTime(wall) if rules.has(Feature::NamedAccounts) => {
                named.end_overdue(wall, &mut effects.events)
            }
            Command::Split { wall, step } if rules.has(Feature::Splits) => {
                return named.split(wall, step, &mut effects.events);
            }
            Command::Copy { position, bytes } if rules.has(Feature::Splits) => {
                return named.copy(position, bytes, rules.level, &mut effects.events);
            }
            _ => return Status::Invalid,
        }
        Status::Done
    }

    /// Lets all later votes have timestamps beyond these nanoseconds (O3).
    pub(super) fn raise_time(&mut self, nanos: u64) {
        self.accounts.named.raise_time(nanos);
    }

    /// The second of the shard's latest timestamp, since 1970.
    pub(super) fn second(&self) -> u64 {
        self.ledger().time() / 1_000_000_000
    }

    /// Whether the shard owns accounts. An added one does only after its cut.
    pub(super) fn is_owner(&self) -> bool {
        self.ledger().has_buckets()
    }

    /// The number of clusters that this shard counts beside the founders (G2).
    pub(crate) fn added_clusters(&self) -> u16 {
        self.ledger().added_clusters()
    }

    /// The number of all clusters that this shard counts.
    pub(crate) fn counted_clusters(&self) -> u16 {
        self.ledger().counted_clusters()
    }

    /// The position in the journal behind the last event. It stays 0 without named accounts.
    pub(crate) fn events_end(&self) -> u64 {
        self.ledger().head().position
    }

    /// The named accounts of this shard.
    pub fn ledger(&self) -> &Ledger {
        &self.accounts.named
    }

    /// A restore, and nothing else, gives a shard a floor for its own sessions.
    pub fn split_status(&self) -> SplitStatus {
        self.ledger().split_status(self.sessions().floor(self.shard))
    }

    /// The number of undecided transactions that lock an account.
    pub(crate) fn locks_on(&self, account: impl Into<AccountRef>) -> u32 {
        match account.into() {
            AccountRef::Numbered(account) => self.accounts.numbered.locks_on(account),
            AccountRef::Named(position) => self.ledger().locks_on(position),
        }
    }

    /// The numbered accounts that a lock has in this shard, each with its change at a commit.
    pub(crate) fn changes_of(&self, lock: &Lock) -> Vec<(AccountId, i64)> {
        let Lock::Numbered(numbered) = lock else { return Vec::new() };
        let account_at =
            |index| lock.accounts().find(|account| self.balances().index(*account) == Some(index));
        numbered.legs().iter().filter_map(|leg| Some((account_at(leg.index)?, leg.change))).collect()
    }

    /// Whether this is an added shard that may have begun on empty disks after its cut (G12). A
    /// sound copy shows that it has not, and so does a restore.
    pub(crate) fn may_replace_lost_shard(&self) -> bool {
        !self.ledger().has_buckets()
            && self.ledger().copy_status().is_none_or(|copy| copy.fault.is_some())
            && self.sessions().floor(self.shard) == 0
    }
}
