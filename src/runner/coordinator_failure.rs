//! Lets the coordinator die between the phases of a transfer, and leaves the rest to the shards
//! (T4).

use std::time::{Duration, Instant};

use super::{Ask, BARRIER_TIMEOUT, Runner, SetRun, start_client};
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
    /// The accounts of a transaction whose coordinator has died, until the shards have finished it.
    pub(crate) fn orphaned_accounts(&self) -> Option<&[AccountId]> {
        self.orphan.as_ref().map(|orphan| &orphan.accounts[..])
    }

    /// Ends a typed row whose coordinator has died.
    pub(crate) fn await_recovery(&mut self) -> Result<(), CommandError> {
        let result = self.recover_orphan();
        self.end_recording();
        result.map(drop)
    }

    /// Lets the shards finish the transaction of a dead coordinator, and waits for that. Returns
    /// the time since its death.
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

    /// Runs the next row, whose coordinator dies, and the rows that meet its locks. Unless the set
    /// keeps the locks, it returns when the shards have released them.
    pub(super) fn fail_coordinator(&mut self, run: &mut SetRun<'_>) -> Result<(), CommandError> {
        let mut accounts = run.file.accounts(&run.rest()[0]);
        let n = run.results.len() + 1;
        // Earlier transfers must not lose their coordinator, too.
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
        // A later coordinator that dies causes a wait of its own.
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

    /// Returns when the coordinator died. It survives if it has refused the row without a vote.
    fn run_without_recovery(&mut self, run: &mut SetRun<'_>) -> Result<Option<Instant>, CommandError> {
        // Only the servers know the accounts that a bank got later, so the parser let them pass.
        if self.pending_row(0, &run.rest()[0], run.file).scope == Some(Scope::CrossShard) {
            self.client.send(Ask::DieAfter(self.next_tag));
        }
        if !self.run_rows(1, run)? {
            return Ok(None);
        }
        let death = Instant::now();
        self.coordinator += 1;
        self.client = start_client(self.servers.fleet.as_ref(), self.coordinator)?;
        self.choose_first(run.set);
        // It has to learn which clusters lack a majority, or their transfers would end as unknown.
        self.barrier(true)?;
        let meeting = run.file.rows_meeting_locks(run.rest());
        if meeting > 0 {
            self.run_rows(meeting, run)?;
        }
        Ok(Some(death))
    }

    /// Reads an account, because a read waits until its locks have ended (T6).
    fn await_release(&mut self, account: AccountId) -> Result<(), CommandError> {
        let begun = Instant::now();
        while self.op(Op::Read(account, Detail::Balance))? == Outcome::Aborted(Reason::LockContention) {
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
