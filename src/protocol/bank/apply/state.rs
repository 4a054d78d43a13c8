//! How a bank begins, and what can be read from it.

use std::collections::BTreeMap;

use super::Bank;
use super::digest::digest_balances;
use crate::config::rules::HIGHEST_LEVEL;
use crate::config::{Limits, Topology};
use crate::protocol::bank::accounts::{Account, Accounts};
use crate::protocol::bank::holds::Holds;
use crate::types::{AccountId, NodeId, Rejoined, Session, ShardId, Slot};

impl Bank {
    /// A new shard, in which every account holds the initial balance.
    pub fn new(topology: Topology, shard: ShardId) -> Bank {
        let mut bank = Bank { next_session: 1, ..Bank::blank(topology, shard) };
        bank.accounts = Accounts::new(bank.first_count, topology.initial_balance);
        bank.digest = bank.compute_digest();
        bank
    }

    /// Replaces the default limits.
    pub fn with_limits(self, limits: &Limits) -> Bank {
        let mut sessions = self.sessions;
        if limits.session_window != self.session_window {
            let all: Vec<Session> = sessions.iter().map(|(session, _)| session).collect();
            for session in all {
                sessions.edit(session, |state| state.set_window(limits.session_window));
            }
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
    pub fn with_all_rules(self) -> Bank {
        Bank { highest_level: HIGHEST_LEVEL, ..self }
    }

    /// Computes the digest from the whole state.
    pub(super) fn compute_digest(&self) -> u64 {
        let balances = digest_balances(self.first_account, self.accounts.iter().map(Account::available));
        self.parts().map(|part| part.share()).fold(balances, u64::wrapping_add)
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
        self.digest
    }

    /// The units on an account of this shard, `None` for any other account. They include the money
    /// of undecided debits, but no reserved money.
    pub fn balance(&self, id: AccountId) -> Option<u64> {
        let index = self.index(id)?;
        let debits = if self.rules.reserves() { self.undecided(index, std::iter::empty()).debits } else { 0 };
        Some(self.accounts.get(index).available() + debits)
    }

    /// The number of undecided transactions that hold an account.
    pub fn holds_on(&self, account: AccountId) -> u32 {
        let held = self.index(account).filter(|index| self.accounts.get(*index).is_held());
        held.map_or(0, |index| self.held.count(index))
    }

    /// Whether an undecided transaction holds an account.
    pub fn is_held(&self, account: AccountId) -> bool {
        self.index(account).is_some_and(|index| self.accounts.get(index).is_held())
    }

    /// Every undecided YES, by transaction.
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// The servers that were readmitted with another disk, and the disk that counts (S3).
    pub fn members(&self) -> &BTreeMap<NodeId, Rejoined> {
        &self.members
    }

    /// The sum of all balances and reservations of this shard.
    pub fn total(&self) -> u128 {
        let available: u128 = self.accounts.iter().map(|account| u128::from(account.available())).sum();
        let undecided = if self.rules.reserves() { self.undecided_debits() } else { 0 };
        available + undecided + self.reservations.total()
    }

    /// The money of all undecided debits. This looks at all holds.
    fn undecided_debits(&self) -> u128 {
        let transfers = self.holds.singles().map(|(_, hold)| hold.transfer);
        let debits = transfers.filter(|t| self.index(t.from).is_some());
        let singles: u128 = debits.map(|transfer| u128::from(transfer.amount.unsigned_abs())).sum();
        let changes = self.holds.bundles().flat_map(|(_, hold)| self.hold_changes(hold));
        let debits = changes.filter(|(_, change)| change.is_debit);
        singles + debits.map(|(_, change)| u128::from(change.amount)).sum::<u128>()
    }
}
