//! The shared locks that a dead coordinator leaves behind, in the sequential model (T5).

use std::collections::{BTreeMap, BTreeSet};

use super::model::{ExpectedOutcome, SetFileModel, net_changes};
use super::{SetCommand, SetRow};
use crate::base::types::{AccountId, Reason, Transfer};

impl SetFileModel {
    /// Runs `transfers`, whose coordinator dies, and the rows in `meeting`, which run while those
    /// locks are held. Returns the outcome of `transfers`, followed by those of the rows.
    pub(super) fn run_in_doubt(
        &mut self,
        transfers: &[Transfer],
        meeting: &[SetRow],
    ) -> Vec<ExpectedOutcome> {
        let locks = self.locks_of(transfers);
        let first = self.clone().run_transfers(transfers);
        let debit = |account| locks.get(&account).map_or(0, |change| (-change).max(0));
        let credit = |account| locks.get(&account).map_or(0, |change| *change.max(&0));
        let mut outcomes = vec![first];
        for row in meeting {
            let SetCommand::Transfer(transfer @ Transfer { from, amount, .. }) = row.command else {
                unreachable!("only transfers meet locks")
            };
            let balance = i128::from(self.balance(from));
            let amount = i128::from(amount);
            let depends_on_locks = balance - debit(from) < amount && amount <= balance + credit(from);
            outcomes.push(match depends_on_locks && self.is_sent(&[transfer]) {
                true => ExpectedOutcome::Aborted(Reason::LockContention),
                false => self.run_transfers(&[transfer]),
            });
        }
        if first == ExpectedOutcome::Committed {
            self.transfer(transfers).expect("the locks have kept the money");
        }
        outcomes
    }

    /// Returns the locked change of each account in the shards that vote YES.
    fn locks_of(&self, transfers: &[Transfer]) -> BTreeMap<AccountId, i128> {
        let mut changes = if self.is_sent(transfers) { net_changes(transfers) } else { BTreeMap::new() };
        let is_short =
            |(account, change): &(&AccountId, &i128)| i128::from(self.balance(**account)) + **change < 0;
        let refusing: BTreeSet<_> = changes.iter().filter(is_short).map(|(a, _)| self.home_of(*a)).collect();
        changes.retain(|account, _| !refusing.contains(&self.home_of(*account)));
        changes
    }

    /// Whether the coordinator sends the transfers to the shards, instead of refusing them itself.
    fn is_sent(&self, transfers: &[Transfer]) -> bool {
        self.check(transfers).is_ok_and(|accounts| self.have_majorities(&accounts))
    }
}
