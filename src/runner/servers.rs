//! The servers of a run: their states, and the queries that the runner and the prompt send them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::bank::Committed;
use crate::bank::named::JournalEvent;
use crate::base::config::{AccountMap, BucketMap, Roster, Topology};
use crate::base::types::{AccountId, NodeId, ShardId, Slot};
use crate::base::vec_map::VecMap;
use crate::ledger::bucket_of;
use crate::node::health::leadership::leads;
use crate::node::health::poll::poll_while_settling;
use crate::node::health::text::{BankHealth, reconnect};
use crate::runner::cluster::{BankWriter, Fleet, unexpected};
use crate::runner::report::{
    CommittedLog, ElectionReport, JournalPayment, LogLine, Performance, Scope, ServerBalances, ServerChange,
    ServerRow, ServerState, ServerWork,
};
use crate::set_file::Partition;
use crate::shard::Shard;
use crate::shard::history::committed_log::{Listing, SlotState};
use crate::support::metrics::ServerMetrics;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{Tone, fold};
use crate::transport::admin::command::{AdminCommand, AdminReport, CommittedLogReport};
use crate::transport::admin::held_locks::HeldLocks;
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;
use crate::wal::StoredRecord;

/// The servers of a run, and the elections that they have reported.
pub struct RunServers {
    pub(super) fleet: Box<dyn Fleet>,
    topology: Topology,
    account_map: AccountMap,
    /// The largest number of accounts that the servers have reported.
    accounts: u64,
    elections: VecMap<(u64, NodeId), ElectionReport>,
    /// The keys of the `elections` that precede the bank's beginning; see
    /// [`RunServers::begin_with`].
    early_elections: BTreeSet<(u64, NodeId)>,
    /// The number of reshards since the bank's beginning.
    pub(super) reshards: usize,
    partition: Partition,
}

impl RunServers {
    pub(super) fn new(fleet: Box<dyn Fleet>) -> RunServers {
        let topology = fleet.context().topology;
        RunServers {
            topology,
            account_map: fleet.context().account_map(),
            accounts: topology.accounts,
            fleet,
            elections: VecMap::new(),
            early_elections: BTreeSet::new(),
            reshards: 0,
            partition: Partition::default(),
        }
    }

    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn account_map(&self) -> &AccountMap {
        &self.account_map
    }

    /// All clusters of the configuration, including added ones. Set files know only the founding
    /// ones.
    pub(crate) fn roster(&self) -> Roster {
        self.context().roster()
    }

    /// The configuration and the addresses of the servers.
    pub fn context(&self) -> &Context {
        self.fleet.context()
    }

    /// Returns the servers that are in `state`.
    pub(crate) fn with_state(&self, state: ServerState) -> Vec<NodeId> {
        self.roster().servers().filter(|server| self.state(*server) == state).collect()
    }

    pub fn state(&self, server: NodeId) -> ServerState {
        match self.fleet.state(server) {
            ServerState::Live if self.partition.cuts_off(server, &self.roster()) => ServerState::CutOff,
            state => state,
        }
    }

    /// Returns the servers that run and answer clients, even if they are cut off.
    pub(crate) fn up(&self) -> Vec<NodeId> {
        self.roster().servers().filter(|server| self.state(*server).is_up()).collect()
    }

    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Cuts the links that `new` cuts, and mends none yet. Returns the earlier partition.
    pub(super) fn cut_links(&mut self, new: &Partition) -> Result<Partition, CommandError> {
        let roster = self.roster();
        for server in roster.servers() {
            let mut lost = self.partition.lost_peers(server, &roster);
            let earlier = lost.len();
            for peer in new.lost_peers(server, &roster) {
                if !lost.contains(&peer) {
                    lost.push(peer);
                }
            }
            if lost.len() > earlier {
                self.fleet.cut_links(server, lost)?;
            }
        }
        Ok(std::mem::replace(&mut self.partition, new.clone()))
    }

    /// Mends the links that only the `earlier` partition has cut.
    pub(super) fn mend_links(&mut self, earlier: &Partition) -> Result<(), CommandError> {
        let roster = self.roster();
        for server in roster.servers() {
            let lost = self.partition.lost_peers(server, &roster);
            if lost != earlier.lost_peers(server, &roster) {
                self.fleet.cut_links(server, lost)?;
            }
        }
        Ok(())
    }

    /// Returns the servers of its cluster that are up and that `server` reaches, itself included.
    pub(super) fn group_of(&self, server: NodeId) -> Vec<NodeId> {
        let roster = self.roster();
        let lost = self.partition.lost_peers(server, &roster);
        let cluster = roster.servers_of(roster.shard_of(server));
        cluster.filter(|other| !lost.contains(other) && self.state(*other).is_up()).collect()
    }

    /// See [`Fleet::inspect`].
    pub(super) fn inspect<T>(
        &mut self,
        server: NodeId,
        look: impl Fn(&Shard) -> T,
    ) -> Result<T, CommandError> {
        let mut seen = None;
        self.fleet.inspect(server, &mut |shard| seen = Some(look(shard)))?;
        Ok(seen.expect("a fleet looks, or fails"))
    }

    /// Whether a running thread thinks that it leads.
    pub(super) fn thinks_it_leads(&mut self, server: NodeId) -> Result<bool, CommandError> {
        self.inspect(server, |shard| shard.replica().is_leader())
    }

    /// Sends a command to a server. Returns `None` if the server has crashed or turns out to be
    /// down, which does not end the run.
    pub fn ask(
        &mut self,
        server: NodeId,
        command: AdminCommand,
    ) -> Result<Option<AdminReport>, CommandError> {
        match self.state(server) {
            ServerState::Crashed => Ok(None),
            _ => self.fleet.ask_unless_down(server, command),
        }
    }

    /// Returns the founding servers whose state has to change so that exactly `live` are up, each
    /// with `true` if it has to come up. Excluded servers, which cannot start from their
    /// directories, stay down.
    pub fn changes(&self, live: &[NodeId]) -> Vec<(NodeId, bool)> {
        let wanted =
            self.context().founding_clusters().servers().map(|server| (server, live.contains(&server)));
        let changes = wanted.filter(|(server, up)| *up != (self.fleet.state(*server) == ServerState::Live));
        changes.filter(|(server, up)| !(*up && self.fleet.is_excluded(*server))).collect()
    }

    /// Recovers the servers in `live` and disconnects the others; see [`RunServers::changes`].
    /// Returns whether any server had to change.
    pub(super) fn set_live_servers(&mut self, live: &[NodeId]) -> Result<bool, CommandError> {
        let mut changes = self.changes(live);
        // P7: a server that returns must not meet one that is about to leave.
        changes.sort_by_key(|(_, up)| *up);
        for (server, up) in &changes {
            self.fleet.change(*server, if *up { ServerChange::Recover } else { ServerChange::Fail })?;
        }
        Ok(!changes.is_empty())
    }

    /// Like [`RunServers::set_live_servers`], for a bank that has done nothing yet. The other
    /// servers count as down from its beginning, so an election that one has won is not listed.
    pub(super) fn begin_with(&mut self, live: &[NodeId]) -> Result<bool, CommandError> {
        let has_changed = self.set_live_servers(live)?;
        self.hide_elections(|won| !live.contains(&won.server));
        Ok(has_changed)
    }

    /// Leaves the elections so far for which `is_early` is true out of all later lists.
    pub(super) fn hide_elections(&mut self, is_early: impl Fn(&ElectionReport) -> bool) {
        self.collect_elections();
        self.early_elections
            .extend(self.elections.iter().filter(|(_, won)| is_early(won)).map(|(key, _)| *key));
    }

    /// See [`Fleet::replace_bank`].
    pub(super) fn replace_bank(&mut self, write: &BankWriter<'_>) -> Result<PathBuf, CommandError> {
        let earlier = self.fleet.replace_bank(write);
        self.reshards += usize::from(earlier.is_ok());
        self.account_map = self.context().account_map();
        earlier
    }

    /// Returns the servers to contact first: for each cluster, its contact server if that is
    /// live, or else the first live server.
    pub(super) fn first_choices(&self, live: &[NodeId], contacts: &[NodeId]) -> Vec<NodeId> {
        let up = |s: &NodeId| live.contains(s) && self.state(*s) == ServerState::Live;
        let choice = |shard: ShardId| {
            let contact = contacts.iter().copied().find(|c| self.roster().shard_of(*c) == shard);
            contact.filter(up).or_else(|| self.roster().servers_of(shard).find(up))
        };
        self.topology.roster().shards().filter_map(choice).collect()
    }

    /// Returns a warning if servers will stay disconnected after this program exits.
    pub(crate) fn exit_warning(&self) -> Option<String> {
        let failed = self.with_state(ServerState::Failed);
        let stay = !failed.is_empty() && !self.are_threads();
        stay.then(|| Tone::Unsure.paint(fold(&reconnect(&failed))))
    }

    /// Whether the servers are threads of this process, and end with it.
    pub(crate) fn are_threads(&self) -> bool {
        self.fleet.recorder().is_some()
    }

    /// Returns the address of the page that shows the bank live. For servers that are threads, the
    /// first call starts serving it.
    pub fn console(&mut self) -> Result<String, CommandError> {
        self.fleet.console(0)
    }

    // ---- reports ----

    /// Asks the servers how many accounts there are, because the bank may have grown.
    pub(crate) fn count_accounts(&mut self) -> u64 {
        let statuses = self.statuses();
        self.update_account_count(&statuses)
    }

    /// Updates the number of accounts from `statuses`, asks the servers if necessary, and returns
    /// it.
    fn update_account_count(&mut self, statuses: &[(NodeId, Option<Status>)]) -> u64 {
        for status in statuses.iter().filter_map(|(_, status)| status.as_ref()) {
            // Only servers that are threads of this process include the number in their status.
            let mut accounts = status.accounts;
            if accounts == 0
                && let Ok(Some(AdminReport::Accounts(reported))) =
                    self.ask(status.server, AdminCommand::Accounts { at_least: 0 })
            {
                accounts = reported;
            }
            self.accounts = self.accounts.max(accounts);
        }
        self.accounts
    }

    /// Returns the shard of an account, or `None` if the account did not exist when the servers
    /// were last asked.
    pub fn shard_of(&self, account: AccountId) -> Option<ShardId> {
        if account.0 > self.accounts {
            return None;
        }
        self.account_map.home_of(account)
    }

    /// Queries the current health of the clusters.
    pub(crate) fn health(&mut self) -> BankHealth {
        let cut_off = self.with_state(ServerState::CutOff);
        let mut look = || {
            let mut statuses = self.statuses();
            let accounts = self.update_account_count(&statuses);
            for status in statuses.iter_mut().filter_map(|(_, status)| status.as_mut()) {
                status.accounts = accounts;
            }
            let answers = statuses.iter().filter_map(|(server, status)| Some((*server, status.as_ref()?)));
            ((), BankHealth::new(self.topology, self.roster(), &answers.collect()))
        };
        if cut_off.is_empty() {
            return poll_while_settling(look).1;
        }

        // Waiting does not make a server well that is cut off.
        let ((), mut health) = look();
        health.blame_partition(&cut_off);
        health
    }

    /// Queries the status of each server. It is `None` for a server that does not answer.
    pub fn statuses(&mut self) -> Vec<(NodeId, Option<Status>)> {
        let servers = self.roster().servers();
        let status = |server| match self.ask(server, AdminCommand::Status).inspect_err(|e| log::warn!("{e}"))
        {
            Ok(Some(AdminReport::Status(status))) => (server, Some(*status)),
            _ => (server, None),
        };
        servers.map(status).collect()
    }

    /// Updates the number of accounts, and returns the work of each server since its start.
    pub(crate) fn begin_measuring(&mut self) -> VecMap<NodeId, ServerWork> {
        let statuses = self.statuses();
        self.update_account_count(&statuses);
        let work = |(server, status): (NodeId, Option<Status>)| {
            let metrics = status.map(|status| status.metrics).unwrap_or_default();
            (server, ServerWork::of(&self.with_earlier_work(server, metrics)))
        };
        statuses.into_iter().map(work).collect()
    }

    /// Adds the work of a server before its last start to its `metrics`.
    fn with_earlier_work(&self, server: NodeId, mut metrics: ServerMetrics) -> ServerMetrics {
        if let Some(earlier) = self.fleet.earlier_work(server) {
            metrics.add_work(earlier);
        }
        metrics
    }

    /// Fills in the state of the servers, and their work since `before`.
    pub(crate) fn measure(&mut self, before: &VecMap<NodeId, ServerWork>, performance: &mut Performance) {
        performance.servers = self.server_rows();
        let work = |row: &ServerRow| (row.server, ServerWork::of(&row.metrics).since(before[&row.server]));
        performance.work = performance.servers.iter().map(work).collect();
        performance.syncs = performance.work.values().map(|work| work.syncs).sum();
    }

    /// Returns the commits of each server since its start, in units of half a commit. A plain
    /// transfer across shards counts one unit on each of its two shards, and any other transaction
    /// counts two on one shard. So the sum over one server per shard is twice the bank's commits.
    pub(crate) fn half_commits(&mut self) -> VecMap<NodeId, u64> {
        let statuses = self.statuses();
        let mut halves = |status: Status| {
            let last =
                match self.fleet.ask(status.server, AdminCommand::Activity { after: Some(status.uptime) }) {
                    Ok(AdminReport::Activity(activity)) => activity.samples.last().copied(),
                    _ => None,
                };
            last.map_or(0, |sample| sample.tally.half_commits)
        };
        statuses.into_iter().map(|(server, status)| (server, status.map_or(0, &mut halves))).collect()
    }

    pub(crate) fn server_rows(&mut self) -> Vec<ServerRow> {
        let statuses = self.statuses();
        let row = |(server, status): (NodeId, Option<Status>)| {
            let Status { role, ballot, decided, applied, room, metrics, .. } =
                status.unwrap_or_else(|| Status::new(server));
            let shard = self.roster().shard_of(server);
            let up = self.state(server);
            ServerRow {
                server,
                shard,
                up,
                role,
                ballot,
                decided,
                applied,
                disk_full: room.is_some(),
                metrics: self.with_earlier_work(server, metrics),
            }
        };
        statuses.into_iter().map(row).collect()
    }

    /// Queries the balances of `accounts` on each server of their clusters. A balance is `None` if
    /// the server has crashed or refuses the query. Accounts that do not exist are left out.
    pub fn balances(
        &mut self,
        accounts: impl IntoIterator<Item = AccountId>,
    ) -> Result<ServerBalances, CommandError> {
        let mut by_shard: VecMap<ShardId, Vec<AccountId>> = VecMap::new();
        for account in accounts {
            if let Some(shard) = self.shard_of(account) {
                by_shard.entry(shard).or_default().push(account);
            }
        }
        let mut table = ServerBalances::new();
        for (shard, accounts) in by_shard {
            for server in self.roster().servers_of(shard) {
                let stored = match self.ask(server, AdminCommand::Balances(accounts.clone()))? {
                    None => vec![None; accounts.len()],
                    Some(AdminReport::Balances(stored)) if stored.len() == accounts.len() => stored,
                    Some(AdminReport::Failed(why)) => {
                        log::warn!("{why}");
                        vec![None; accounts.len()]
                    }
                    Some(other) => return Err(unexpected(server, other)),
                };
                for (account, balance) in accounts.iter().zip(stored) {
                    table.entry(*account).or_default().insert(server, balance);
                }
            }
        }
        Ok(table)
    }

    /// Fetches the committed transactions of one server, in log order.
    pub fn log(&mut self, server: NodeId) -> Result<CommittedLog, CommandError> {
        self.log_with(server, false, u64::MAX)
    }

    /// Like [`RunServers::log`], but includes the phases of two-phase commits if `with_phases` is
    /// set, and reads the journal only up to the position `journal_end`.
    pub(crate) fn log_with(
        &mut self,
        server: NodeId,
        with_phases: bool,
        journal_end: u64,
    ) -> Result<CommittedLog, CommandError> {
        let report = self.fleet.ask(server, AdminCommand::Status)?;
        let map = match &report {
            AdminReport::Status(status) if let Some(growth) = &status.growth => growth.split.map.clone(),
            _ => self.topology.placement().founding_map(),
        };
        match self.fleet.ask(server, AdminCommand::Log { with_phases, journal_end })? {
            AdminReport::Log(log) => Ok(committed_log(*log, &self.account_map, &map)),
            other => Err(unexpected(server, other)),
        }
    }

    /// Fetches one slot of a server's log.
    pub(crate) fn slot(&mut self, server: NodeId, slot: Slot) -> Result<SlotState, CommandError> {
        match self.fleet.ask(server, AdminCommand::Slot(slot))? {
            AdminReport::Slot(state) => Ok(state),
            other => Err(unexpected(server, other)),
        }
    }

    /// Fetches the locks that a server holds.
    pub(crate) fn locks(&mut self, server: NodeId) -> Result<HeldLocks, CommandError> {
        match self.fleet.ask(server, AdminCommand::Locks)? {
            AdminReport::Locks(locks) => Ok(locks),
            other => Err(unexpected(server, other)),
        }
    }

    /// Fetches the newest records in a server's write-ahead log.
    pub(crate) fn wal(&mut self, server: NodeId) -> Result<Vec<StoredRecord>, CommandError> {
        match self.fleet.ask(server, AdminCommand::Wal)? {
            AdminReport::Wal(records) => Ok(records),
            other => Err(unexpected(server, other)),
        }
    }

    /// Returns the status of a live server that leads the cluster of `shard`, if there is one.
    pub(crate) fn leader(&mut self, shard: ShardId) -> Result<Option<Box<Status>>, CommandError> {
        for server in self.roster().servers_of(shard) {
            if self.state(server) == ServerState::Live
                && let Some(AdminReport::Status(status)) = self.ask(server, AdminCommand::Status)?
                && leads(&status, status.uptime)
            {
                return Ok(Some(status));
            }
        }
        Ok(None)
    }

    /// Asks the servers which elections they have won, and remembers them.
    pub(super) fn collect_elections(&mut self) {
        for (server, status) in self.statuses() {
            for won in status.into_iter().flat_map(|s| s.elections) {
                let shard = self.roster().shard_of(server);
                let at = Duration::from_micros(won.at_us);
                let election = ElectionReport {
                    shard,
                    server,
                    ballot: won.ballot,
                    at,
                    phase1_slots: won.reproposed,
                    reshards: self.reshards,
                };
                self.elections.insert((won.at_us, server), election);
            }
        }
    }

    /// Returns all elections so far, oldest first.
    pub fn views(&mut self) -> Vec<ElectionReport> {
        self.collect_elections();
        let listed = self.elections.iter().filter(|(key, _)| !self.early_elections.contains(key));
        listed.map(|(_, election)| *election).collect()
    }
}

/// Adds the scopes of the transactions to the log that a server has reported.
pub(crate) fn committed_log(log: CommittedLogReport, accounts: &AccountMap, map: &BucketMap) -> CommittedLog {
    let CommittedLogReport { listing: Listing { committed, gaps, .. }, keys, phases, events, ballots } = log;
    let line = |l: Committed| {
        let scope = accounts.scope_of(&l.transfer)?;
        Some(LogLine { slot: l.slot, id: l.id, transfer: l.transfer, scope })
    };
    CommittedLog {
        lines: committed.into_iter().filter_map(line).collect(),
        gaps,
        keys,
        phases,
        ballots,
        payments: events.iter().filter_map(|(position, event)| payment(position, event, map)).collect(),
        journal_start: events.start,
        has_journal_gap: events.starts_after_gap(),
    }
}

/// Converts a journal event into a payment, if the event has moved money.
fn payment(position: u64, event: JournalEvent<'_>, map: &BucketMap) -> Option<JournalPayment> {
    let entry = event.to_entry(None).filter(|entry| entry.kind.moves_money())?;
    let accounts = entry.transfers.iter().flat_map(|one| [&one.from, &one.to]).chain(&entry.account);
    let shards: BTreeSet<ShardId> = accounts
        .filter(|account| !account.is_world())
        .map(|account| map.home_at(entry.stamp.nanos(), || bucket_of(account.as_bytes())))
        .collect();
    let scope = if shards.len() > 1 { Scope::CrossShard } else { Scope::IntraShard };
    Some(JournalPayment { position, key: entry.key, transfers: entry.transfers, scope })
}
