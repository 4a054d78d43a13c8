//! How a bank begins, and what can be read from it.

use std::collections::BTreeMap;

use super::Bank;
use crate::config::rules::HIGHEST_LEVEL;
use crate::config::{Limits, Topology};
use crate::protocol::bank::accounts::{Account, Accounts};
use crate::protocol::bank::digest::{Shares, digest_balances};
use crate::protocol::bank::locks::LockTable;
use crate::types::{AccountId, NodeId, Rejoined, ShardId, Slot};

impl Bank {
    /// A new shard, in which every account has the initial balance.
    pub fn new(topology: Topology, shard: ShardId) -> Bank {
        let mut bank = Bank { next_session: 1, ..Bank::blank(topology, shard) };
        bank.accounts = Accounts::new(bank.first_count, topology.initial_balance);
        bank.shares = bank.compute_shares();
        bank
    }

    /// Replaces the default limits.
    pub fn with_limits(self, limits: &Limits) -> Bank {
        let mut sessions = self.sessions;
        if limits.session_window != self.session_window {
            sessions.set_window(limits.session_window);
        }
        Bank {
            session_window: limits.session_window,
            sessions_max: limits.sessions,
            more_sessions_max: limits.more_sessions,
            highest_level: limits.highest_level,
            sessions,
            ..self
        }
    }

    /// The same state in the hands of a server that supports all rules of this release.
    pub(crate) fn with_all_rules(self) -> Bank {
        Bank { highest_level: HIGHEST_LEVEL, ..self }
    }

    /// Computes the shares that belong to no table from scratch.
    pub(super) fn compute_shares(&self) -> Shares {
        let balances = digest_balances(self.first_account, self.accounts.iter().map(Account::available));
        self.first_parts().chain(self.last_parts()).map(|part| part.share()).chain([balances]).collect()
    }

    /// The last slot that was applied.
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// A digest of the whole state and of all states before it. It is equal on all servers of a
    /// shard that applied the same slots. Once two servers differed in any state or outcome, their
    /// digests differ for ever, even if their balances become equal again. So servers that agree at
    /// a slot agree at all slots before it.
    pub fn digest(&self) -> u64 {
        self.shares.sum().wrapping_add(self.share_of_tables())
    }

    /// The units on an account of this shard, `None` for any other account. They include the money
    /// of undecided debits, but no reserved money.
    pub fn balance(&self, id: AccountId) -> Option<u64> {
        let index = self.index(id)?;
        let debits = if self.rules.debits_at_vote() { self.undecided(index).debits } else { 0 };
        Some(self.accounts.get(index).available() + debits)
    }

    /// The number of undecided transactions that lock an account.
    pub(crate) fn locks_on(&self, account: AccountId) -> u32 {
        let locked = self.index(account).filter(|index| self.accounts.get(*index).is_locked());
        locked.map_or(0, |index| self.locked.count(index))
    }

    /// Whether an undecided transaction locks an account.
    pub fn is_locked(&self, account: AccountId) -> bool {
        self.index(account).is_some_and(|index| self.accounts.get(index).is_locked())
    }

    /// Every undecided YES, by transaction.
    pub fn locks(&self) -> &LockTable {
        &self.locks
    }

    /// The servers that were readmitted with another disk, and the disk that counts (S3).
    pub fn members(&self) -> &BTreeMap<NodeId, Rejoined> {
        &self.members
    }

    /// The sum of all balances and reservations of this shard.
    pub fn total(&self) -> u128 {
        let available: u128 = self.accounts.iter().map(|account| u128::from(account.available())).sum();
        let debits = self.locks.legs().filter(|leg| self.is_made_at_vote(*leg));
        available + debits.map(|leg| u128::from(leg.amount())).sum::<u128>() + self.reservations.total()
    }
}
