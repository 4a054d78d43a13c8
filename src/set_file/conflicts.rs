//! Finds rows that would conflict on a lock if they ran concurrently under exclusive locks.

use std::collections::{BTreeSet, HashMap};

use super::model::{self, ExpectedOutcome};
use super::{Set, SetCommand, SetFile, SetRow};
use crate::base::config::Topology;
use crate::base::types::{AccountId, Reason};

/// Two transfers across shards that share an account, with no failure or recovery between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Conflict {
    pub set: u64,
    /// The numbers of the rows in their set, from 1.
    pub rows: [usize; 2],
    pub account: AccountId,
}

impl SetFile {
    /// Returns the first conflict among rows that start together, up to `in_flight` at a time. Two
    /// rows conflict only if the earlier one commits in the [`model`], so that it takes its locks,
    /// and the later one reaches the shards.
    pub fn first_conflict(
        &self,
        topology: &Topology,
        reset_each_set: bool,
        in_flight: usize,
    ) -> Option<Conflict> {
        let outcomes = model::run(topology, self, reset_each_set);
        let mut sets = self.sets.iter().zip(outcomes);
        sets.find_map(|(set, outcome)| self.conflict_in(set, &outcome.rows, topology, in_flight))
    }

    fn conflict_in(
        &self,
        set: &Set,
        outcomes: &[ExpectedOutcome],
        topology: &Topology,
        in_flight: usize,
    ) -> Option<Conflict> {
        // The index of the last row that locks each account.
        let mut locked_by: HashMap<AccountId, usize> = HashMap::new();
        let mut next = 0;
        while let Some(row) = set.rows.get(next) {
            let at = next;
            next += 1;
            if let SetCommand::FailCoordinator(..) = row.command {
                // These rows run against the dead coordinator's locks even without `--race`, so
                // they are skipped.
                next += set.rows[next..].iter().take_while(|row| row.command.runs_in_doubt()).count();
            }
            if !row.command.is_concurrent() {
                locked_by.clear();
                continue;
            }
            let is_sent = matches!(
                outcomes[at],
                ExpectedOutcome::Committed | ExpectedOutcome::Aborted(Reason::InsufficientBalance)
            );
            // A row with an idempotency key may need no lock, because it may be a duplicate or a
            // reservation.
            if !is_sent || row.command.key().is_some() || !self.crosses_shards(row, topology) {
                continue;
            }
            let accounts = Vec::from_iter(row.command.accounts());
            for account in &accounts {
                if let Some(earlier) = locked_by.get(account).filter(|earlier| at - **earlier < in_flight) {
                    return Some(Conflict {
                        set: set.number,
                        rows: [earlier + 1, at + 1],
                        account: *account,
                    });
                }
            }
            if outcomes[at] == ExpectedOutcome::Committed {
                locked_by.extend(accounts.into_iter().map(|account| (account, at)));
            }
        }
        None
    }

    fn crosses_shards(&self, row: &SetRow, topology: &Topology) -> bool {
        let map = self.account_map(topology);
        let homes = row.command.accounts().map(|account| map.first_home_of(account));
        homes.collect::<BTreeSet<_>>().len() > 1
    }
}
