//! Simulates the death of the coordinator between the phases of a transfer, which leaves the
//! recovery to the shards (T4).

use std::time::{Duration, Instant};

use super::{BARRIER_TIMEOUT, CoordinatorCommand, Runner, SetRun, start_coordinator};
use crate::base::exit::CommandError;
use crate::base::types::{AccountId, Reason};
use crate::runner::report::{CoordinatorFailure, Scope};
use crate::two_phase::{Detail, Op, Outcome};

/// A transaction whose coordinator has died.
pub(super) struct Orphan {
    accounts: Vec<AccountId>,
    death: Instant,
}

impl Runner {
    /// The accounts of a transaction whose coordinator has died, until the runner has waited for
    /// its recovery.
    pub(crate) fn orphaned_accounts(&self) -> Option<&[AccountId]> {
        self.orphan.as_ref().map(|orphan| &orphan.accounts[..])
    }

    /// Finishes a row from the prompt whose coordinator has died: waits for its recovery, and ends
    /// the trace recording.
    pub(crate) fn await_recovery(&mut self) -> Result<(), CommandError> {
        let result = self.recover_orphan();
        self.end_recording();
        result.map(drop)
    }

    /// Lets the shards finish the transaction of a dead coordinator, and waits for that. Returns
    /// the time from the coordinator's death until the locks were released.
    fn recover_orphan(&mut self) -> Result<Duration, CommandError> {
        self.servers.fleet.pause_recovery(false);
        let Some(orphan) = self.orphan.take() else { return Ok(Duration::ZERO) };
        for account in orphan.accounts {
            self.await_release(account)?;
        }
        let locked = orphan.death.elapsed();
        self.barrier(false)?;
        Ok(locked)
    }

    /// Runs the next row, whose coordinator dies, and then the rows that are meant to run against
    /// its locks. Unless [`SetRun::keeps_locks`] is set, this also waits until the shards have
    /// released the locks.
    pub(super) fn fail_coordinator(&mut self, run: &mut SetRun<'_>) -> Result<(), CommandError> {
        let mut accounts = run.file.accounts(&run.rest()[0]);
        let n = run.results.len() + 1;
        // Earlier transfers finish first, so that they do not lose their coordinator as well.
        self.barrier(false)?;
        self.servers.fleet.pause_recovery(true);
        let death = self.run_without_recovery(run);
        let Ok(Some(death)) = death else {
            self.servers.fleet.pause_recovery(false);
            return death.map(drop);
        };
        self.orphan = Some(Orphan { accounts: accounts.clone(), death });
        if run.keeps_locks {
            return Ok(());
        }
        let begun = Instant::now();
        let locked = self.recover_orphan()?;
        // Finds the rows that had to wait for the locks. The search ends at the next coordinator
        // failure, which causes a separate wait.
        let next_death = run.rest().iter().position(|row| run.file.coordinator_failures.contains(&row.line));
        let rows = (run.results.len() + 1..).zip(run.rest()).take(next_death.map_or(usize::MAX, |at| at + 1));
        let mut waiting = Vec::new();
        for (n, row) in rows {
            let needed = run.file.accounts(row);
            if accounts.extract_if(.., |account| needed.contains(account)).count() > 0 {
                waiting.push(n);
            }
        }
        let failure = CoordinatorFailure { n, locked, waiting, waited: begun.elapsed() };
        run.performance.coordinator_failures.push(failure);
        Ok(())
    }

    /// Runs the next row and, if the coordinator dies with it, the rows that run against its locks.
    /// Returns the time of death, or `None` if the coordinator survived because it refused the row
    /// without a vote.
    fn run_without_recovery(&mut self, run: &mut SetRun<'_>) -> Result<Option<Instant>, CommandError> {
        // The scope is checked again here: only the servers know the accounts that were added to
        // the bank later, so the parser accepted those unchecked.
        if self.pending_row(0, &run.rest()[0], run.file).scope == Some(Scope::CrossShard) {
            self.coordinator.send(CoordinatorCommand::DieAfter(self.next_tag));
        }
        // `run_rows` returns whether the coordinator has died.
        if !self.run_rows(1, run)? {
            return Ok(None);
        }
        let death = Instant::now();
        self.coordinator_number += 1;
        self.coordinator = start_coordinator(self.servers.fleet.as_ref(), self.coordinator_number)?;
        self.send_server_hints(run.set);
        // The new coordinator has to find out which clusters have no majority, or their transfers
        // would end as unknown.
        self.barrier(true)?;
        let meeting = run.file.rows_meeting_locks(run.rest());
        if meeting > 0 {
            self.run_rows(meeting, run)?;
        }
        Ok(Some(death))
    }

    /// Waits until `account` is unlocked. It does so by reading the account, because a read waits
    /// for the locks to be released (T6).
    fn await_release(&mut self, account: AccountId) -> Result<(), CommandError> {
        let begun = Instant::now();
        while self.execute_op(Op::Read(account, Detail::Balance))? == Outcome::Aborted(Reason::LockContention)
        {
            if begun.elapsed() > BARRIER_TIMEOUT {
                let seconds = BARRIER_TIMEOUT.as_secs();
                let what =
                    format!("account {account} is still locked {seconds} s after its coordinator died");
                return Err(CommandError::failure(format!("{what}; giving up")));
            }
        }
        Ok(())
    }
}
