//! The shared locks that dead coordinators leave behind, in the sequential model (T4, T5).

use std::collections::{BTreeMap, BTreeSet};

use super::model::{ExpectedOutcome, SetFileModel, net_changes};
use super::{CrashPoint, accounts_of};
use crate::base::types::{AccountId, Reason, ShardId, Transfer};

/// A transaction whose coordinator has died, and which some shard has not finished.
#[derive(Clone, Debug)]
pub(super) struct InDoubt {
    participants: BTreeSet<ShardId>,
    /// The locked change of each account in the shards that have voted YES and have no outcome.
    locks: BTreeMap<AccountId, i128>,
    commits: bool,
    /// Whether the shards still wait before they recover it.
    is_paused: bool,
}

impl SetFileModel {
    /// Runs `transfers` until their coordinator dies at `point`.
    pub(super) fn run_until_crash(&mut self, transfers: &[Transfer], point: CrashPoint) -> ExpectedOutcome {
        let outcome = self.clone().run_transfers(transfers);
        // The coordinator itself refuses invalid transfers, and those without a majority.
        if !self.check(transfers).is_ok_and(|accounts| self.have_majorities(&accounts)) {
            return outcome;
        }
        let participants: BTreeSet<ShardId> =
            accounts_of(transfers).filter_map(|a| self.home_of(a)).collect();
        let mut voters: BTreeSet<Option<ShardId>> = match point {
            CrashPoint::AfterAllVotes => participants.iter().copied().map(Some).collect(),
            CrashPoint::AfterOneVote => [self.home_of(transfers[0].from)].into(),
        };
        let mut locks = net_changes(transfers);
        for (account, change) in &locks {
            if self.shortage(*account, *change).is_some() {
                voters.remove(&self.home_of(*account));
            }
        }
        locks.retain(|account, _| voters.contains(&self.home_of(*account)));
        let commits = voters.len() == participants.len();
        self.in_doubt.push(InDoubt { participants, locks, commits, is_paused: true });
        if point == CrashPoint::AfterOneVote { ExpectedOutcome::Unknown } else { outcome }
    }

    /// Returns the reason why an account cannot take `change` now. It is a lock conflict if the
    /// transactions in doubt may still leave enough money.
    pub(super) fn shortage(&self, account: AccountId, change: i128) -> Option<Reason> {
        let locked = || self.in_doubt.iter().filter_map(|txn| txn.locks.get(&account).copied());
        let after = i128::from(self.balance(account)) + change;
        if after + locked().filter(|change| *change < 0).sum::<i128>() >= 0 {
            None
        } else if after + locked().filter(|change| *change > 0).sum::<i128>() >= 0 {
            Some(Reason::LockContention)
        } else {
            Some(Reason::InsufficientBalance)
        }
    }

    pub(super) fn is_locked(&self, account: AccountId) -> bool {
        self.in_doubt.iter().any(|txn| txn.locks.contains_key(&account))
    }

    /// Lets the shards finish every transaction in doubt, as far as they have majorities.
    pub(super) fn recover_in_doubt(&mut self) {
        for mut txn in std::mem::take(&mut self.in_doubt) {
            txn.is_paused = false;
            for account in self.releasable(&txn) {
                let change = txn.locks.remove(&account).expect("it is locked");
                if txn.commits {
                    self.add(account, change);
                }
            }
            if !txn.locks.is_empty() {
                self.in_doubt.push(txn);
            }
        }
    }

    /// Continues a recovery that has waited for a majority, if the servers have changed so that it
    /// can.
    pub(super) fn resume_recovery(&mut self) {
        if self.in_doubt.iter().any(|txn| !txn.is_paused && !self.releasable(txn).is_empty()) {
            self.recover_in_doubt();
        }
    }

    /// Returns the locked accounts whose shards can learn the outcome. They can if they reach all
    /// participants, or one that has no YES in doubt.
    fn releasable(&self, txn: &InDoubt) -> Vec<AccountId> {
        let holders: BTreeSet<ShardId> = txn.locks.keys().filter_map(|a| self.home_of(*a)).collect();
        let is_known = txn.participants.iter().all(|shard| self.has_quorum(*shard))
            || txn.participants.difference(&holders).any(|shard| self.has_quorum(*shard));
        txn.locks.keys().copied().filter(|account| is_known && self.have_majorities(&[*account])).collect()
    }
}
