//! Runs the sets of a set file: brings servers up and down, passes rows to the coordinator thread,
//! waits at barriers, and reports. A *set* is a group of rows that runs to its end before the next
//! one begins, and a *barrier* waits until all transactions are finished and applied.
//!
//! The runner decides nothing about a transaction. Every outcome comes from the servers, through
//! the coordinator. [`RunServers`] provides the state and figures of the servers.

pub(crate) mod capacity;
pub mod cluster;
mod contacts;
mod coordinator_failure;
pub mod coordinator_thread;
pub(crate) mod cores;
mod elections;
mod failover;
pub mod json;
pub(crate) mod partition;
pub mod report;
pub(crate) mod requests;
pub mod reset;
pub mod reshard;
pub(crate) mod servers;
pub(crate) mod tracing;
mod unknown;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crossbeam::channel::{Receiver, never};

use crate::base::config::Topology;
use crate::base::types::{AccountId, Ballot, NodeId, Reason, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::calls::failure::Failure;
use crate::calls::statement::Statement;
use crate::coordinator::{
    ControlOutcome, Detail, Op, Outcome, ReadOutcome, Retries, ShardReach, Unserved, WriteOutcome,
};
use crate::runner::cluster::{ChangeResult, Fleet};
use crate::runner::coordinator_thread::{
    BatchMeasurements, CoordinatorCommand, CoordinatorThread, CoordinatorUpdate, TaggedOp,
};
use crate::runner::report::{
    CoordinatorFailure, MendedCuts, Notation, Performance, Resolved, RowOutcome, RowRefusal, RowReport,
    Scope, ServerChange, ServerState, SetReport,
};
use crate::runner::reshard::Reshards;
use crate::runner::tracing::{Interlude, Tracing};
use crate::set_file::{Letters, Partition, Set, SetCommand, SetRow, cluster_of};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print::progress::row_bar;
use crate::trace::story::RowSubject;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use coordinator_failure::Orphan;
use failover::Stopwatch;
use requests::UnknownRequests;
use reset::EarlierBanks;
use unknown::{CommittedKeys, UnknownTransfer};
use waiting::{DiskSpeed, Wait};

pub(crate) use servers::RunServers;

/// The maximum number of transfers that the prompt lists for an account.
const MAX_HISTORY: u32 = 20;

/// The options for running the rows of a set.
#[derive(Clone, Copy, Default, Debug)]
pub struct RunOptions {
    /// The maximum number of concurrent rows, at least 1.
    pub in_flight: usize,
    /// Start rows at once, even if they share an account with earlier rows that are still in
    /// progress.
    pub race: bool,
    /// Start each set on fresh directories.
    pub reset_each_set: bool,
    /// Let reports cover all sets, although each has a bank of its own.
    pub whole_run: bool,
    /// Make the moves that the `reshard` of a set file proposes.
    pub apply_reshard: bool,
    /// Another client of this process uses the bank all the time.
    pub has_background_load: bool,
    /// The bank begins with this run, and no other client learns its addresses.
    pub is_private_bank: bool,
    /// Show a progress bar during long sets.
    pub progress: bool,
}

/// Starts the servers or connects to them. With `--reset-each-set`, it is called again for each
/// set.
pub type Factory = Box<dyn Fn() -> Result<Box<dyn Fleet>, CommandError>>;

/// A set in progress.
struct SetRun<'a> {
    set: &'a Set,
    /// The number of the set, or `None` for a row that was typed at the prompt.
    number: Option<u64>,
    /// One report for each row that has begun.
    results: Vec<RowReport>,
    performance: Performance,
    bar: indicatif::ProgressBar,
}

impl<'a> SetRun<'a> {
    /// The rows that have not begun.
    fn rest(&self) -> &'a [SetRow] {
        &self.set.rows[self.results.len()..]
    }

    /// Counts the upcoming rows that may run concurrently: those before the next failure or
    /// recovery of a server or of the coordinator. While recovery `is_paused`, the rows also end
    /// before the first that waits for it.
    fn count_concurrent(&self, is_paused: bool) -> usize {
        let is_concurrent =
            |row: &&SetRow| row.command.is_concurrent() && (!is_paused || row.command.runs_in_doubt());
        self.rest().iter().take_while(is_concurrent).count()
    }
}

/// Runs sets; see the [module documentation](self).
pub struct Runner {
    pub servers: RunServers,
    /// The accounts that tables print as letters.
    pub letters: Letters,
    factory: Factory,
    coordinator: CoordinatorThread,
    /// The number of the current coordinator, from 1. It increases with each simulated coordinator
    /// failure.
    coordinator_number: u32,
    /// The transactions of coordinators that have died, while the shards hold their locks.
    orphans: Vec<Orphan>,
    orphan_reports: Vec<CoordinatorFailure>,
    old_leaders: Vec<partition::OldLeader>,
    /// The server that leads, or is chosen to lead, each shard with a majority.
    leaders: VecMap<ShardId, NodeId>,
    /// The servers that the coordinator contacts first in the current set, at most one per cluster.
    first_choices: Vec<NodeId>,
    /// The contact servers of the set in progress.
    contacts: Vec<NodeId>,
    options: RunOptions,
    interrupt: Receiver<()>,
    /// The speed of each server's disk, by the server's index.
    disks: Vec<DiskSpeed>,
    next_tag: u64,
    /// Whether a row, a request or a change of servers has run on the present bank.
    is_bank_used: bool,
    /// The number of the set for which the present bank was started, if each set has its own.
    set_of_bank: Option<u64>,
    earlier: EarlierBanks,
    reshards: Option<Reshards>,
    /// Whether servers have been started, reconnected or disconnected for a set since the last
    /// [`Runner::catch_up`].
    needs_catch_up: bool,
    /// The transfers of sets whose outcome is unknown, by their tags.
    unknown_transfers: BTreeMap<u64, UnknownTransfer>,
    /// The outcomes of the retries of unknown transfers, if they have failed, by the same tags.
    failed_retries: BTreeMap<u64, RowOutcome>,
    committed_keys: CommittedKeys,
    /// The late outcomes that no report has shown yet, by their tags, and so in the order of rows.
    resolved: VecMap<u64, Resolved>,
    unknown_requests: UnknownRequests,
    /// The figures since the present bank started.
    figures: Performance,
    tracing: Option<Tracing>,
    /// For each row of the current set, which recorded events the trace page shows under it.
    subjects: Vec<RowSubject>,
}

impl Runner {
    pub fn new(
        factory: Factory,
        options: RunOptions,
        interrupt: Option<Receiver<()>>,
    ) -> Result<Runner, CommandError> {
        let fleet = factory()?;
        let coordinator = start_coordinator(fleet.as_ref(), 1)?;
        Ok(Runner {
            servers: RunServers::new(fleet),
            letters: Letters::default(),
            factory,
            coordinator,
            coordinator_number: 1,
            orphans: Vec::new(),
            orphan_reports: Vec::new(),
            old_leaders: Vec::new(),
            leaders: VecMap::new(),
            first_choices: Vec::new(),
            contacts: Vec::new(),
            options,
            interrupt: interrupt.unwrap_or_else(never),
            disks: Vec::new(),
            next_tag: 0,
            is_bank_used: false,
            set_of_bank: None,
            earlier: EarlierBanks::default(),
            reshards: None,
            needs_catch_up: true,
            unknown_transfers: BTreeMap::new(),
            failed_retries: BTreeMap::new(),
            committed_keys: CommittedKeys::default(),
            resolved: VecMap::new(),
            unknown_requests: UnknownRequests::default(),
            figures: Performance::default(),
            tracing: None,
            subjects: Vec::new(),
        })
    }

    /// The channel that receives a message when this process is asked to terminate.
    pub fn interrupt(&self) -> &Receiver<()> {
        &self.interrupt
    }

    pub fn topology(&self) -> &Topology {
        self.servers.topology()
    }

    /// How tables write the accounts and balances of this run.
    pub(crate) fn notation(&self) -> Notation {
        Notation { letters: self.letters, has_node_lines: self.options.reset_each_set }
    }

    /// Runs a set of a file, on a new bank if each set has its own.
    pub fn run_set(&mut self, set: &Set) -> Result<SetReport, CommandError> {
        self.reset_for(set)?;
        self.run_traced(set, false)
    }

    /// Runs a row that was typed at the prompt, without resetting the bank. If its coordinator
    /// dies, the locks stay until [`Runner::end_pause`], so that the user can look at them.
    pub(crate) fn run_typed(&mut self, set: &Set) -> Result<SetReport, CommandError> {
        self.run_traced(set, true)
    }

    fn run_traced(&mut self, set: &Set, is_typed: bool) -> Result<SetReport, CommandError> {
        self.is_bank_used = true;
        self.trace_set(set, is_typed);
        self.contacts.clone_from(&set.contacts);
        let report = self.run_to_end(set, is_typed);
        self.contacts.clear();
        if let Ok(report) = &report {
            self.trace_rows(report);
        }
        report
    }

    fn run_to_end(&mut self, set: &Set, is_typed: bool) -> Result<SetReport, CommandError> {
        let earlier_failovers = self.figures.failovers.len();
        let stopwatch = Stopwatch::start(&self.servers.changes(&set.live), &mut self.servers)?;
        self.needs_catch_up |= self.servers.set_live_servers(&set.live)?;
        self.send_server_hints(set);
        self.catch_up()?;
        self.figures.failovers.extend(stopwatch.stop(&mut self.servers)?);
        self.resume_recovery()?;
        // Otherwise the first rows would race with the recovery of what an earlier run has left.
        if self.next_tag == 0 && !is_typed && self.is_only_client() {
            self.await_inherited_locks()?;
        }
        let takeovers = self.hand_over_to_contacts(&set.contacts)?;
        self.trace_interlude(Interlude::BeforeRows);
        let before = self.servers.begin_measuring();
        let bar = row_bar(if self.options.progress { set.rows.len() } else { 0 }, set.number);
        let results = Vec::with_capacity(set.rows.len());
        let number = (!is_typed).then_some(set.number);
        let mut run = SetRun { set, number, results, performance: Performance::default(), bar };
        while let Some(row) = run.rest().first() {
            if !row.command.runs_in_doubt() {
                self.end_pause_in_set(&run)?;
            }
            self.run_next(&mut run)?;
        }
        if !is_typed {
            self.end_pause()?;
        }
        let SetRun { results, mut performance, bar, .. } = run;
        bar.finish_and_clear();
        self.barrier(false)?;
        self.resolve_failed_retries();

        for row in &results {
            performance.count_row(row);
        }
        self.servers.measure(&before, &mut performance);
        performance.failovers = self.figures.failovers.split_off(earlier_failovers);
        performance.coordinator_failures = std::mem::take(&mut self.orphan_reports);
        self.figures.merge(&performance);

        // A row of an earlier bank has moved no money in this one.
        let mut accounts = set.all_transfer_accounts();
        accounts.extend(self.resolved.values().flat_map(|late| late.command.accounts()));
        Ok(SetReport {
            reshard: None,
            notation: self.notation(),
            set: number,
            live: set.live.clone(),
            takeovers,
            results,
            resolved: self.take_resolved(),
            modified: self.servers.balances(accounts)?,
            performance,
        })
    }

    /// Runs the next row, and with it those that may run concurrently.
    fn run_next(&mut self, run: &mut SetRun<'_>) -> Result<(), CommandError> {
        match &run.rest()[0].command {
            SetCommand::Transfer(_)
            | SetCommand::Transaction(_)
            | SetCommand::Keyed(_)
            | SetCommand::Balance(_) => self.run_concurrent(run),
            SetCommand::FailCoordinator(point, transfers) => self.fail_coordinator(run, *point, transfers),
            SetCommand::Fail(_)
            | SetCommand::FailLeader
            | SetCommand::Recover(_)
            | SetCommand::Partition(_)
            | SetCommand::Heal => self.change_servers(run),
        }
    }

    /// Runs as many transfers and reads as may run together. One that goes to a leader which is cut
    /// off runs alone.
    fn run_concurrent(&mut self, run: &mut SetRun<'_>) -> Result<(), CommandError> {
        let rows = &run.rest()[..run.count_concurrent(self.paused_orphan().is_some())];
        match rows.iter().take_while(|row| self.misled_by(&row.command).is_empty()).count() {
            0 => self.run_misled(run, self.misled_by(&rows[0].command)),
            count => self.run_rows(count, run).map(drop),
        }
    }

    /// Chooses the server of each cluster that the coordinator should contact first, and tells the
    /// coordinator.
    fn send_server_hints(&mut self, set: &Set) {
        self.send_hints_among(&set.live, &set.contacts);
    }

    fn send_hints_among(&mut self, live: &[NodeId], contacts: &[NodeId]) {
        self.first_choices = self.servers.first_choices(live, contacts);
        self.coordinator.send(CoordinatorCommand::Hints(self.first_choices.clone()));
    }

    /// Executes the next row, which fails or recovers a server, or changes the network.
    fn change_servers(&mut self, run: &mut SetRun<'_>) -> Result<(), CommandError> {
        let begun = self.trace_time();
        self.barrier(false)?;

        let mut command = run.rest()[0].command.clone();
        match command {
            SetCommand::Fail(server) => _ = self.change(server, ServerChange::Fail)?,
            SetCommand::FailLeader => {
                let cluster =
                    cluster_of(run.set, run.results.len(), |account| self.servers.shard_of(account));
                command = SetCommand::Fail(self.fail_leader(cluster)?);
            }
            SetCommand::Recover(server) if self.servers.fleet.is_excluded(server) => {}
            SetCommand::Recover(server) => _ = self.change(server, ServerChange::Recover)?,
            SetCommand::Partition(ref partition) => {
                let clusters = self.servers.partition().clusters_mended_by(partition, &self.servers.roster());
                self.partition(partition)?;
                if !clusters.is_empty() {
                    run.performance.mended.push(MendedCuts { n: run.results.len() + 1, clusters });
                }
            }
            SetCommand::Heal => self.partition(&Partition::default())?,
            SetCommand::Transfer(_)
            | SetCommand::Transaction(_)
            | SetCommand::Keyed(_)
            | SetCommand::FailCoordinator(..)
            | SetCommand::Balance(_) => unreachable!("the coordinator runs transfers and reads"),
        }

        self.subjects.push(RowSubject::Between(begun, self.trace_time()));
        let pending = self.pending_row(run.results.len() + 1, command);
        run.results.push(RowReport { outcome: RowOutcome::Done, ..pending });
        run.bar.inc(1);
        Ok(())
    }

    /// Returns the report of a row that has no outcome yet. `n` is the row's number in its set.
    fn pending_row(&self, n: usize, command: SetCommand) -> RowReport {
        let scope = self.scope_of(&command);
        RowReport {
            n,
            command,
            scope,
            outcome: RowOutcome::Unknown,
            latency: None,
            retries: Retries::default(),
        }
    }

    /// Returns whether a row stays inside one shard or crosses shards, or `None` if it is no write,
    /// or if an account does not exist.
    fn scope_of(&self, command: &SetCommand) -> Option<Scope> {
        if !command.is_write() {
            return None;
        }
        Some(if self.shards_of(command)?.len() == 1 { Scope::IntraShard } else { Scope::CrossShard })
    }

    /// Returns the shards of a row, or `None` if an account does not exist.
    fn shards_of(&self, command: &SetCommand) -> Option<BTreeSet<ShardId>> {
        command.accounts().map(|account| self.servers.shard_of(account)).collect()
    }

    /// Passes the next `count` rows to the coordinator, and waits until each has an answer, which
    /// may be that its outcome is unknown. Returns the transaction with which the coordinator died,
    /// if it did.
    fn run_rows(&mut self, count: usize, run: &mut SetRun<'_>) -> Result<Option<TxnId>, CommandError> {
        self.submit_rows(count, run);
        self.await_rows(count, run)
    }

    fn submit_rows(&mut self, count: usize, run: &mut SetRun<'_>) {
        let from = run.results.len();
        for (row, n) in run.rest()[..count].iter().zip(from + 1..) {
            run.results.push(self.pending_row(n, row.command.clone()));
        }
        let rows = &run.results[from..];
        let first_tag = self.next_tag;
        self.next_tag += rows.len() as u64;
        if self.tracing.is_some() {
            self.subjects.extend((first_tag..self.next_tag).map(|tag| RowSubject::Operation { tag }));
        }
        let given = rows.iter().zip(first_tag..).map(|(row, tag)| for_coordinator(row, tag)).collect();
        let RunOptions { in_flight, race, .. } = self.options;
        self.coordinator.send(CoordinatorCommand::Rows { rows: given, in_flight, race });
    }

    /// Waits for the answers to the `count` rows that were submitted last.
    fn await_rows(&mut self, count: usize, run: &mut SetRun<'_>) -> Result<Option<TxnId>, CommandError> {
        let set = run.number;
        let first_tag = self.next_tag - count as u64;
        let from = run.results.len() - count;
        let rows = &mut run.results[from..];
        loop {
            match self.next_update()? {
                CoordinatorUpdate::RowAnswered { tag, outcome, unsent, latency, retries } => {
                    let row = &mut rows[(tag - first_tag) as usize];
                    row.latency = latency;
                    row.retries = retries;
                    row.outcome = outcome_of(&outcome);
                    self.note_answer(tag, set, row, unsent);
                    run.bar.inc(1);
                }
                CoordinatorUpdate::RowsDone(measurements) => {
                    add_measurements(&mut run.performance, &measurements);
                    return Ok(measurements.died_with);
                }
                CoordinatorUpdate::Op(_) | CoordinatorUpdate::TurnedAway(_) => {}
                CoordinatorUpdate::Resolved { tag, outcome } => self.resolve(tag, outcome),
            }
        }
    }

    /// Executes an operation that is not a row, and waits for its answer.
    fn execute_op(&mut self, op: Op) -> Result<Outcome, CommandError> {
        self.coordinator.send(CoordinatorCommand::Op(op));
        loop {
            match self.next_update()? {
                CoordinatorUpdate::Op(outcome) => return Ok(outcome),
                CoordinatorUpdate::Resolved { tag, outcome } => self.resolve(tag, outcome),
                CoordinatorUpdate::RowAnswered { .. }
                | CoordinatorUpdate::RowsDone(_)
                | CoordinatorUpdate::TurnedAway(_) => {}
            }
        }
    }

    /// Returns an account's most recent transfers. The inner error is the reason why the servers
    /// did not provide them.
    pub fn history(&mut self, account: AccountId) -> Result<Result<Statement, String>, CommandError> {
        Ok(match self.execute_op(Op::History(account, MAX_HISTORY))? {
            Outcome::Read(ReadOutcome::History(statement)) => Ok(statement),
            Outcome::Unserved(Unserved::Refused(reason)) => {
                Err(format!("{reason}: {}", self.explain_refused_read(account, reason)))
            }
            _ => Err(Failure::Unsupported.to_string()),
        })
    }

    /// Returns the cause and the remedy of a read of `account` that was refused for `reason`.
    fn explain_refused_read(&mut self, account: AccountId, reason: Reason) -> String {
        let name = self.letters.account(account);
        match reason {
            Reason::LockContention => format!(
                "a transfer in doubt has locked account {name}, so its history is not final; `locks` shows \
                 that transfer, and `log` the committed ones"
            ),
            Reason::NoQuorum => format!(
                "no majority serves account {name}; `status` shows why, and `log` what each server has stored"
            ),
            Reason::UnknownAccount => format!("the accounts are 1 to {}", self.servers.count_accounts()),
            _ => Failure::Aborted(reason).to_string(),
        }
    }

    /// Waits until servers that were just started or reconnected have applied everything that their
    /// cluster has decided. Until then, they would show stale data. Does nothing unless
    /// `needs_catch_up` is set.
    pub(crate) fn catch_up(&mut self) -> Result<(), CommandError> {
        if self.needs_catch_up {
            self.barrier(true)?;
            self.needs_catch_up = false;
        }
        Ok(())
    }

    /// Waits until three conditions hold. First, every shard has a confirmed leader or is known to
    /// have no majority; `anew` forces this to be checked again, because servers have changed.
    /// Second, all submitted transactions are finished. Third, all live servers of clusters with a
    /// majority have applied all decided slots. A server whose disk is full is skipped with a
    /// warning. With `anew`, new and damaged disks must also vote again, if their cluster works.
    fn barrier(&mut self, anew: bool) -> Result<(), CommandError> {
        if anew {
            self.announce_absent()?;
            self.settle_old_leaders()?;
            self.execute_op(Op::Confirm { anew: true })?;
        }
        let mut wait = Wait::begin("all live servers to catch up", Duration::ZERO);
        self.execute_op(Op::AwaitIdle)?;
        for (shard, reach) in self.servers.roster().shards().zip(self.shard_reaches()?) {
            let ShardReach::Leader { decided, .. } = reach else { continue };
            for server in self.servers.roster().servers_of(shard) {
                if self.servers.state(server) == ServerState::Live
                    && let Some(AdminReport::Behind { applied }) =
                        self.servers.ask(server, AdminCommand::AwaitApplied(decided))?
                {
                    log::warn!(
                        "{server} has no space for its log: it is at slot {applied} of {decided}, and what it \
                         shows is old"
                    );
                }
            }
        }
        while anew && self.has_returning_voter()? {
            self.await_next_poll(&mut wait)?;
        }
        // The coordinator never waits for a slow follower, so only a barrier can notice one.
        self.check_disks_after(&wait)
    }

    /// Returns the state of each shard: its leader, or that it has no majority.
    fn shard_reaches(&mut self) -> Result<Vec<ShardReach>, CommandError> {
        match self.execute_op(Op::Confirm { anew: false })? {
            Outcome::Control(ControlOutcome::Confirmed(reaches)) => {
                self.note_leaders(&reaches);
                Ok(reaches)
            }
            _ => Err(CommandError::failure("the coordinator sent an unexpected answer")),
        }
    }

    /// Fails the leader of a cluster, and returns that server. A cluster without a majority has no
    /// leader; then this returns a server that is already down, unless one thinks that it leads. If
    /// none is down either, the server that led last fails.
    pub fn fail_leader(&mut self, cluster: ShardId) -> Result<NodeId, CommandError> {
        if let Some(&ShardReach::Leader { server, .. }) = self.shard_reaches()?.get(cluster.index()) {
            return self.change(server, ServerChange::Fail).map(|_| server);
        }
        let servers = Vec::from_iter(self.servers.roster().servers_of(cluster));
        let old = self.old_leaders().rfind(|old| servers.contains(old));
        let down = servers.iter().copied().find(|server| !self.servers.state(*server).is_up());
        if let Some(old) = old {
            return self.change(old, ServerChange::Fail).map(|_| old);
        }
        if let Some(down) = down {
            return Ok(down);
        }
        let statuses = servers.iter().filter_map(|server| self.servers.fleet.latest_status(*server));
        let last = statuses.map(|status| status.ballot).max().and_then(Ballot::leader).unwrap_or(servers[0]);
        self.change(last, ServerChange::Fail).map(|_| last)
    }

    /// Changes one server like [`Fleet::change`], and waits for its cluster.
    pub fn change(&mut self, server: NodeId, change: ServerChange) -> ChangeResult {
        self.change_all(&[server], change)?.remove(0)
    }

    /// Applies `change` to all `servers` together, waits for their clusters, and records the
    /// failovers. An error on one server does not stop the change on the others.
    pub(crate) fn change_all(
        &mut self,
        servers: &[NodeId],
        change: ServerChange,
    ) -> Result<Vec<ChangeResult>, CommandError> {
        self.is_bank_used = true;
        let comes_up = !matches!(change, ServerChange::Fail | ServerChange::Crash);
        // The elections are collected first, because a server that crashes loses its record of
        // them.
        self.servers.collect_elections();
        let changes: Vec<(NodeId, bool)> = servers.iter().map(|server| (*server, comes_up)).collect();
        let stopwatch = Stopwatch::start(&changes, &mut self.servers)?;
        let changed = servers.iter().map(|server| self.servers.fleet.change(*server, change)).collect();
        self.barrier(true)?;
        self.figures.failovers.extend(stopwatch.stop(&mut self.servers)?);
        self.resume_recovery()?;
        Ok(changed)
    }
}

fn start_coordinator(fleet: &dyn Fleet, number: u32) -> Result<CoordinatorThread, CommandError> {
    let context = fleet.context().clone();
    let client = match fleet.recorder() {
        Some(recorder) => CoordinatorThread::start_alone(context, Some(recorder.clone()), number),
        None => CoordinatorThread::start(context),
    };
    client.or_failure("the coordinator cannot start")
}

/// Converts a transfer or a read into a row for the coordinator thread.
fn for_coordinator(row: &RowReport, tag: u64) -> TaggedOp {
    TaggedOp { tag, op: op_of(&row.command) }
}

/// Returns the operation that a row requests.
pub(crate) fn op_of(command: &SetCommand) -> Op {
    match command {
        SetCommand::Transfer(transfer) => Op::Transfer(*transfer),
        SetCommand::Transaction(transfers) => Op::Transaction { id: None, transfers: transfers[..].into() },
        SetCommand::Keyed(keyed) => Op::keyed(keyed.key.as_bytes(), keyed.request.clone()),
        SetCommand::FailCoordinator(_, transfers) => op_of(&SetCommand::of_transfers(transfers)),
        SetCommand::Balance(account) => Op::Read(*account, Detail::Balance),
        SetCommand::Fail(_)
        | SetCommand::FailLeader
        | SetCommand::Recover(_)
        | SetCommand::Partition(_)
        | SetCommand::Heal => unreachable!("the runner changes servers itself"),
    }
}

fn outcome_of(outcome: &Outcome) -> RowOutcome {
    match *outcome {
        Outcome::Write(WriteOutcome::Committed) => RowOutcome::Committed,
        _ if let Some(reason) = outcome.reason() => RowOutcome::Aborted(reason),
        Outcome::Read(ReadOutcome::Balance(balance)) => RowOutcome::Balance(balance),
        Outcome::Write(WriteOutcome::NotReserved) => RowOutcome::Refused(RowRefusal::NotReserved),
        Outcome::Write(WriteOutcome::KeysFull) => RowOutcome::Refused(RowRefusal::KeysFull),
        Outcome::Write(WriteOutcome::Unsupported) => RowOutcome::Refused(RowRefusal::OlderRules),
        _ => RowOutcome::Unknown,
    }
}

/// Adds the measurements of some rows to those of their set.
fn add_measurements(performance: &mut Performance, measurements: &BatchMeasurements) {
    performance.span += measurements.span;
    performance.paused += measurements.paused;
    performance.held_up += measurements.held_up;
    performance.latency.merge(&measurements.latency);
    performance.deferred.merge(&measurements.deferred);
    performance.peak_in_flight = performance.peak_in_flight.max(measurements.peak_in_flight);
}
