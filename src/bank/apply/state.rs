//! Creates a bank, and answers questions about its state.

use std::collections::BTreeMap;

use super::Bank;
use crate::bank::{AccountRef, LockTable, Sessions, UserRecords};
use crate::base::config::rules::Feature;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Limits, Topology};
use crate::base::types::{AccountId, NodeId, Rejoined, ShardId, Slot};

impl Bank {
    /// A new shard, in which every account has the initial balance.
    pub fn new(topology: Topology, shard: ShardId) -> Bank {
        let mut bank = Bank::blank(topology, shard);
        bank.balances.grow(topology.accounts, topology.initial_balance);
        bank
    }

    /// Replaces the default limits.
    pub fn with_limits(mut self, limits: &Limits) -> Bank {
        self.sessions.set_limits(limits);
        Bank { highest_level: limits.highest_level, lock_bytes: limits.lock_bytes, ..self }
    }

    /// Returns a bank that accepts every level of this release.
    pub(crate) fn with_all_rules(self) -> Bank {
        Bank { highest_level: HIGHEST_LEVEL, ..self }
    }

    /// The last slot that was applied.
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// The number of accounts in the whole bank, as far as this shard has heard (B5).
    pub(crate) fn total_accounts(&self) -> u64 {
        self.balances.total_accounts()
    }

    /// The number of accounts in this shard.
    pub(crate) fn own_accounts(&self) -> u64 {
        self.balances.accounts().len() as u64
    }

    /// The units on an account of this shard, `None` for any other account. They include the money
    /// of undecided debits, but no reserved money.
    pub fn balance(&self, id: AccountId) -> Option<u64> {
        let index = self.balances.index(id)?;
        let debits = if self.rules.has(Feature::DebitsAtVote) { self.undecided(index).debits } else { 0 };
        Some(self.balances.get(index).available() + debits)
    }

    /// The number of undecided transactions that lock an account.
    pub(crate) fn locks_on(&self, account: impl Into<AccountRef>) -> u32 {
        let account = match account.into() {
            AccountRef::Numbered(account) => account,
            AccountRef::Named(position) => return self.ledger.locks_on(position),
        };
        let locked = self.balances.index(account).filter(|index| self.balances.get(*index).is_locked());
        locked.map_or(0, |index| self.locked.count(index))
    }

    /// Whether an undecided transaction locks an account.
    pub fn is_locked(&self, account: impl Into<AccountRef>) -> bool {
        self.locks_on(account) > 0
    }

    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Every undecided YES, by transaction.
    pub fn locks(&self) -> &LockTable {
        &self.locks
    }

    /// The users of the bank, as far as this shard has stored them (U1).
    pub(crate) fn users(&self) -> &UserRecords {
        &self.users
    }

    /// The servers that were readmitted with another disk, and the disk that counts (W3).
    pub fn members(&self) -> &BTreeMap<NodeId, Rejoined> {
        &self.members
    }

    /// Whether this is an added shard that may have begun on empty disks after its cut (G12). A
    /// sound copy shows that it has not, and so does a restore.
    pub(crate) fn may_replace_lost_shard(&self) -> bool {
        !self.ledger.has_buckets()
            && self.ledger.copy_status().is_none_or(|copy| copy.fault.is_some())
            && self.sessions.floor(self.shard) == 0
    }

    /// The sum of all balances and reservations of the numbered accounts of this shard.
    pub fn total(&self) -> u128 {
        let accounts = self.balances.accounts().iter();
        let available: u128 = accounts.map(|account| u128::from(account.available())).sum();
        let debits = self.locks.legs().filter(|leg| self.is_made_at_vote(*leg));
        available + debits.map(|leg| u128::from(leg.amount())).sum::<u128>() + self.reservations.total()
    }
}
