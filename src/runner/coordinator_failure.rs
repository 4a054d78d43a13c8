//! Kills the coordinator during the two-phase commit of a row, which leaves the recovery to the
//! shards (T4).
//!
//! The transaction is then an *orphan*. The servers pause their recovery at first, so that further
//! rows, failures and commands find its locks however slow the machine is. Once the pause has
//! ended, the runner waits until the shards have finished the orphan. If a missing majority
//! prevents that, the locks stay, and the runner waits again when that majority returns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::waiting::Wait;
use super::{CoordinatorCommand, Runner, SetRun, start_coordinator};
use crate::base::types::{AccountId, ShardId, Transfer, TxnId};
use crate::coordinator::ShardReach;
use crate::runner::coordinator_thread::{CoordinatorThread, PlannedCrash};
use crate::runner::report::{CoordinatorFailure, RowOutcome, RowRefusal, Scope};
use crate::set_file::{CrashPoint, Set, SetCommand, accounts_of};
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print;
use crate::transport::admin::command::{AdminCommand, AdminReport};

const RECOVERY: &str = "the shards to finish the transactions of a dead coordinator";

/// A transaction whose coordinator has died, and whose locks some shard may hold.
pub(super) struct Orphan {
    id: TxnId,
    /// The tag of its row.
    tag: u64,
    participants: Vec<ShardId>,
    death: Instant,
    /// Whether the servers have paused their recovery for it.
    is_paused: bool,
    state: CoordinatorFailure,
}

impl Orphan {
    fn report(&self) -> CoordinatorFailure {
        CoordinatorFailure { locked: self.death.elapsed(), ..self.state.clone() }
    }

    /// Whether a shard can release its locks now. It needs a majority of its own, and must reach
    /// all other participants, or one that has no YES in doubt.
    fn can_advance(&self) -> bool {
        let CoordinatorFailure { holders, missing, .. } = &self.state;
        let reachable = || self.participants.iter().filter(|shard| !missing.contains(shard));
        let is_outcome_known = missing.is_empty() || reachable().any(|shard| !holders.contains(shard));
        is_outcome_known && reachable().any(|shard| holders.contains(shard))
    }
}

impl Runner {
    /// The transaction of a dead coordinator for which the servers have paused their recovery.
    pub(crate) fn paused_orphan(&self) -> Option<&CoordinatorFailure> {
        self.orphans.iter().find(|orphan| orphan.is_paused).map(|orphan| &orphan.state)
    }

    /// The transactions of dead coordinators that the shards have not finished.
    pub(crate) fn orphans(&self) -> impl Iterator<Item = CoordinatorFailure> {
        self.orphans.iter().map(Orphan::report)
    }

    /// Returns what has become of the transactions of dead coordinators since the last call.
    pub(crate) fn take_orphan_reports(&mut self) -> Vec<CoordinatorFailure> {
        std::mem::take(&mut self.orphan_reports)
    }

    /// Runs the next row, whose coordinator dies at `point` unless it refuses the row without a
    /// vote.
    pub(super) fn fail_coordinator(
        &mut self,
        run: &mut SetRun<'_>,
        point: CrashPoint,
        transfers: &Arc<[Transfer]>,
    ) -> Result<(), CommandError> {
        // Earlier transfers finish first, so that they do not lose their coordinator as well.
        self.barrier(false)?;
        // Those that wait for a majority keep theirs, and the row gets a coordinator of its own.
        let survivor = match self.coordinator.has_unfinished() {
            true => Some(self.replace_coordinator(run.set)?),
            false => None,
        };

        self.servers.fleet.pause_recovery(true);
        let result = self.run_until_crash(run, point, transfers);
        self.servers.fleet.pause_recovery(self.paused_orphan().is_some());

        let Some(survivor) = survivor else { return result };
        let result = result.and_then(|()| self.barrier(false));
        self.coordinator = survivor;
        result
    }

    /// Starts a new coordinator, and returns the earlier one.
    fn replace_coordinator(&mut self, set: &Set) -> Result<CoordinatorThread, CommandError> {
        self.coordinator_number += 1;
        let new = start_coordinator(self.servers.fleet.as_ref(), self.coordinator_number)?;
        let earlier = std::mem::replace(&mut self.coordinator, new);
        self.send_server_hints(set);
        // The new coordinator has to find out which clusters have no majority, or their transfers
        // would end as unknown.
        self.barrier(true)?;
        Ok(earlier)
    }

    fn run_until_crash(
        &mut self,
        run: &mut SetRun<'_>,
        point: CrashPoint,
        transfers: &Arc<[Transfer]>,
    ) -> Result<(), CommandError> {
        let row = self.pending_row(run.results.len() + 1, SetCommand::of_transfers(transfers));
        let only_shard =
            self.servers.shard_of(transfers[0].from).filter(|_| point == CrashPoint::AfterOneVote);
        let tag = self.next_tag;
        // The scope is checked again here: only the servers know the accounts that were added to
        // the bank later, or have moved.
        if row.scope == Some(Scope::CrossShard) {
            self.coordinator.send(CoordinatorCommand::Crash(PlannedCrash::new(tag, only_shard)));
        } else if row.scope.is_some() {
            print::note(format_args!(
                "warning: row {} stays inside one shard, so it has no two-phase commit, and its coordinator is not killed",
                row.n
            ));
        }

        let Some(id) = self.run_rows(1, run)? else {
            // The coordinator lives, so the row is reported without `CF`.
            run.results[row.n - 1].command = row.command;
            return Ok(());
        };
        let death = Instant::now();
        self.replace_coordinator(run.set)?;

        let participants = Vec::from_iter(self.shards_of(&row.command).unwrap_or_default());
        let is_unasked = |shard: &ShardId| only_shard.is_some_and(|only| only != *shard);
        let state = CoordinatorFailure {
            set: run.number,
            n: row.n,
            transfers: transfers.clone(),
            unasked: participants.iter().copied().filter(is_unasked).collect(),
            voted_yes: Vec::new(),
            holders: participants.clone(),
            missing: Vec::new(),
            locked: Duration::ZERO,
            waiting: Vec::new(),
            waited: Duration::ZERO,
        };
        self.orphans.push(Orphan { id, tag, participants, death, is_paused: true, state });
        self.observe_orphans()?;
        let state = &mut self.orphans.last_mut().expect("it was just added").state;
        state.voted_yes.clone_from(&state.holders);
        Ok(())
    }

    /// Like [`Runner::end_pause`], before the next row of a set. Notes which rows had to wait.
    pub(super) fn end_pause_in_set(&mut self, run: &SetRun<'_>) -> Result<(), CommandError> {
        let begun = Instant::now();
        let earlier = self.orphan_reports.len();
        self.end_pause()?;
        for report in self.orphan_reports[earlier..].iter_mut().filter(|report| report.holders.is_empty()) {
            report.waited = begun.elapsed();
            let mut accounts: Vec<AccountId> = accounts_of(&report.transfers).collect();
            for (n, row) in (run.results.len() + 1..).zip(run.rest()) {
                let needed = Vec::from_iter(row.command.accounts());
                if accounts.extract_if(.., |account| needed.contains(account)).count() > 0 {
                    report.waiting.push(n);
                }
                // The next coordinator failure causes a separate wait.
                if let SetCommand::FailCoordinator(..) = row.command {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Ends the pause of recovery, if there is one, and waits until the shards have released all
    /// locks that they can.
    pub(crate) fn end_pause(&mut self) -> Result<(), CommandError> {
        if self.paused_orphan().is_some() { self.recover_orphans() } else { Ok(()) }
    }

    /// Gives the shards time to finish the transactions in doubt that no coordinator of this run
    /// has left, such as those in a kept data directory. Returns whether there were any.
    pub(crate) fn await_inherited_locks(&mut self) -> Result<bool, CommandError> {
        self.catch_up()?;
        let usual = 3 * self.servers.context().timeouts.in_doubt();
        let begun = Instant::now();
        let mut wait = Wait::begin(RECOVERY, usual);
        let mut has_found = false;
        loop {
            let mut statuses = self.look_at_servers()?;
            statuses.retain(|status| !status.failed);
            let is_sure_to_end = self.is_only_client()
                && self.live_shards(&statuses).len() == usize::from(self.servers.roster().clusters());
            let has_locks = statuses.iter().any(|status| status.in_doubt > 0 && status.room.is_none());
            if !has_locks || begun.elapsed() >= 3 * self.stretched_timeouts().in_doubt() && !is_sure_to_end {
                return Ok(has_found);
            }
            has_found = true;
            self.await_next_poll(&mut wait)?;
        }
    }

    pub(super) fn is_only_client(&self) -> bool {
        self.servers.are_threads() && !self.options.has_background_load
    }

    /// Continues a recovery that has waited for a majority, if a change of servers allows that.
    pub(super) fn resume_recovery(&mut self) -> Result<(), CommandError> {
        self.observe_orphans()?;
        let is_due = |orphan: &Orphan| orphan.can_advance() || orphan.state.holders.is_empty();
        if self.orphans.iter().any(|orphan| !orphan.is_paused && is_due(orphan)) {
            self.recover_orphans()?;
        }
        Ok(())
    }

    /// Lets the shards recover the orphans, and reports those that have ended or were paused.
    fn recover_orphans(&mut self) -> Result<(), CommandError> {
        self.servers.fleet.pause_recovery(false);
        let begun = Instant::now();
        // A leader begins to recover within two timeouts. An orphan that lacks a majority gets that
        // time as well, so that the report and the trace show locks that have outlasted it.
        let first_attempt = 2 * self.servers.context().timeouts.in_doubt();
        let mut wait = Wait::begin(RECOVERY, first_attempt);
        loop {
            self.observe_orphans()?;
            let is_untried = |orphan: &Orphan| {
                orphan.is_paused && !orphan.state.holders.is_empty() && begun.elapsed() < first_attempt
            };
            if !self.orphans.iter().any(|orphan| orphan.can_advance() || is_untried(orphan)) {
                break;
            }
            if let Err(e) = self.await_next_poll(&mut wait) {
                self.orphans.retain(|_| e.exit == Exit::Interrupted);
                return Err(e);
            }
        }
        for mut orphan in std::mem::take(&mut self.orphans) {
            let has_ended = orphan.state.holders.is_empty();
            if std::mem::take(&mut orphan.is_paused) || has_ended {
                self.orphan_reports.push(orphan.report());
            }
            if !has_ended {
                self.orphans.push(orphan);
            } else if !orphan.state.unasked.is_empty() {
                // T2: a shard that was never asked has not voted YES.
                self.resolve_row(orphan.tag, RowOutcome::Refused(RowRefusal::CoordinatorDied));
            }
        }
        self.barrier(false)
    }

    /// Finds out which participants of each orphan have no majority, and asks the leaders of the
    /// others whether they hold its locks.
    fn observe_orphans(&mut self) -> Result<(), CommandError> {
        if self.orphans.is_empty() {
            return Ok(());
        }
        let reaches = self.shard_reaches()?;
        for Orphan { id, participants, state, .. } in &mut self.orphans {
            state.missing.clear();
            for shard in participants.iter().copied() {
                let ShardReach::Leader { server, .. } = reaches[shard.index()] else {
                    state.missing.push(shard);
                    continue;
                };
                let question = AdminCommand::Activity { after: Some(Duration::MAX) };
                if let Some(AdminReport::Activity(activity)) = self.servers.ask(server, question)?
                    && activity.in_doubt.iter().all(|(other, _)| other != id)
                {
                    state.holders.retain(|holder| *holder != shard);
                }
            }
        }
        Ok(())
    }
}
