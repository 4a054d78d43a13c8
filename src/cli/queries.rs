//! The commands of the prompt that ask the servers for balances, logs, locks, money and figures.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::bank::Money;
use crate::base::types::{AccountId, NodeId, ShardId, Slot, Transfer, TxnId};
use crate::base::vec_map::VecMap;
use crate::cli::output::locks::{self, ServerLocks};
use crate::cli::output::logs::{self, ClusterLog, ReplicaLog};
use crate::cli::output::performance::{self, Overview};
use crate::cli::output::slot::{self, SlotCopy};
use crate::cli::output::tables::{self, RowLimit};
use crate::cli::output::total::{Holding, ShardMoney, Total};
use crate::cli::output::wal;
use crate::cli::reshard::earlier_logs;
use crate::node::health::leadership::leads;
use crate::runner::cluster::unexpected;
use crate::runner::report::{Performance, ServerRole, ServerRow, ServerState};
use crate::runner::reset::Period;
use crate::runner::{RunServers, Runner};
use crate::set_file::SetFile;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{Tone, fold, stack};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::status::Status;

/// How long `total` keeps trying to get two consecutive counts between which no shard changes.
const QUIET_TIMEOUT: Duration = Duration::from_secs(2);
/// Counting the money scans all accounts of each server and delays its clients. So between attempts
/// `total` sleeps for this multiple of the time that the last attempt took, but no longer than
/// [`QUIET_TIMEOUT`]. A large bank therefore gets only two attempts.
const BACKOFF_FACTOR: u32 = 10;
/// How long `performance` samples the load from other clients.
const SAMPLE_DURATION: Duration = Duration::from_millis(500);
/// How long `log` waits for lagging servers to catch up.
const LAG_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which `log` polls lagging servers.
const LAG_POLL: Duration = Duration::from_millis(10);

/// Formats the balances of `accounts` on each of their servers.
pub(crate) fn balances(runner: &mut Runner, accounts: &[AccountId]) -> Result<String, CommandError> {
    runner.catch_up()?;
    let notation = runner.notation();
    let servers = &mut runner.servers;
    let last = servers.count_accounts();
    let mut missing = accounts.iter().filter(|account| servers.shard_of(**account).is_none());
    let note = missing.next().map(|first| match missing.count() {
        0 => format!("there is no account {first}; the accounts are 1 to {last}"),
        n => format!("there is no account {first}, nor {n} more of these; the accounts are 1 to {last}"),
    });
    let balances = servers.balances(accounts.iter().copied())?;
    let table = tables::balances(&balances, &servers.server_rows(), RowLimit::All, notation);
    Ok(stack([table, fold(&note.unwrap_or_default())]))
}

/// Formats the most recent transfers of each account, under a heading if there are several
/// accounts.
pub(crate) fn histories(runner: &mut Runner, accounts: &[AccountId]) -> Result<String, CommandError> {
    let mut parts = Vec::new();
    for account in accounts {
        if accounts.len() > 1 {
            parts.push(Tone::Title.paint(format_args!("Account {}", runner.letters.account(*account))));
        }
        parts.push(match runner.history(*account)? {
            Ok(statement) => tables::statement(&statement, runner.letters),
            Err(why) => fold(&why),
        });
    }
    Ok(stack(parts))
}

/// Formats the logs of all servers, with only the transfers that involve an account of the set
/// file.
pub(crate) fn logs(runner: &mut Runner, file: &SetFile) -> Result<String, CommandError> {
    runner.catch_up()?;
    let used: BTreeSet<AccountId> = file.sets.iter().flat_map(|set| set.all_transfer_accounts()).collect();
    let servers: Vec<NodeId> = runner.servers.context().founding_clusters().servers().collect();
    let mut has_others = false;
    let table = side_by_side(runner, &servers, RowLimit::Abridged, |transfer| {
        let is_used = used.contains(&transfer.from) || used.contains(&transfer.to);
        has_others |= !is_used;
        is_used
    })?;
    let note =
        has_others.then(|| "Transfers between other accounts than those of the sets are left out.".into());
    Ok(stack([table, note.unwrap_or_default()]))
}

/// Appends a note that `answer` covers only numbered accounts, if the bank also has named ones.
fn with_scope_note(runner: &mut Runner, answer: String) -> String {
    let mut ledgers = runner.servers.statuses().into_iter().filter_map(|(_, status)| status?.ledger);
    match ledgers.any(|ledger| ledger.accounts > 0) {
        true => stack([answer, "This covers only numbered accounts. The bank has named ones, too.".into()]),
        false => answer,
    }
}

/// Formats the whole log of one server, or the logs of several side by side. With
/// [`RowLimit::All`], the output includes the phases of two-phase commits.
pub(crate) fn logs_of(
    runner: &mut Runner,
    wanted: &[NodeId],
    rows: RowLimit,
) -> Result<String, CommandError> {
    runner.catch_up()?;
    if let [server] = *wanted {
        let log = runner.servers.log_with(server, rows == RowLimit::All, u64::MAX)?;
        return Ok(stack([logs::one(server, &log, runner.letters), earlier_logs(runner)]));
    }
    side_by_side(runner, wanted, rows, |_| true)
}

fn side_by_side(
    runner: &mut Runner,
    wanted: &[NodeId],
    rows: RowLimit,
    mut is_shown: impl FnMut(&Transfer) -> bool,
) -> Result<String, CommandError> {
    // The logs are read one after the other while other clients extend them, so the logs of each
    // cluster are all shown only up to the same point.
    let journal_ends = journal_lengths(&mut runner.servers);
    let ends = applied_slots(runner)?;
    let interrupt = runner.interrupt().clone();
    let Runner { servers, letters, .. } = runner;
    let roster = servers.roster();
    let mut replica = |server: NodeId| {
        let shard = roster.shard_of(server);
        let mut log = servers.log_with(server, rows == RowLimit::All, journal_ends[&shard]);
        if let Ok(log) = &mut log {
            log.lines.retain(|line| line.slot <= ends[&shard] && is_shown(&line.transfer));
            log.phases.retain(|entry| entry.slot <= ends[&shard]);
        }
        ReplicaLog { server, state: servers.state(server), log }
    };
    let cluster = |shard| {
        let wanted =
            roster.servers_of(shard).filter(|server| wanted.contains(server) && interrupt.is_empty());
        let replicas: Vec<ReplicaLog> = wanted.map(&mut replica).collect();
        (!replicas.is_empty()).then(|| ClusterLog::new(shard, &replicas, *letters))
    };
    let table = logs::many(&roster.shards().filter_map(cluster).collect::<Vec<_>>(), rows);
    runner.sleep(Duration::ZERO)?;
    Ok(stack([table, earlier_logs(runner)]))
}

/// Formats one slot of the log on each server.
pub(crate) fn slot(runner: &mut Runner, slot: Slot) -> Result<String, CommandError> {
    runner.catch_up()?;
    let servers = &mut runner.servers;
    let roster = servers.roster();
    let copy = |server| {
        let slot = servers.slot(server, slot);
        SlotCopy { server, shard: roster.shard_of(server), state: servers.state(server), slot }
    };
    let copies: Vec<SlotCopy> = roster.servers().map(copy).collect();
    Ok(slot::table(slot, &copies, runner.letters))
}

/// Formats the locks on all servers.
pub(crate) fn locks(runner: &mut Runner) -> Result<String, CommandError> {
    runner.catch_up()?;
    let servers = &mut runner.servers;
    let roster = servers.roster();
    let mut all = Vec::new();
    for server in roster.servers() {
        let locks = servers.locks(server);
        all.push(ServerLocks { server, shard: roster.shard_of(server), state: servers.state(server), locks });
    }
    Ok(locks::table(&all, runner.letters, "`help CF` shows how to stop one in between."))
}

/// Formats the newest records in the write-ahead logs of `servers`.
pub(crate) fn wal(runner: &mut Runner, servers: &[NodeId]) -> Result<String, CommandError> {
    runner.catch_up()?;
    let mut parts = Vec::new();
    let mut has_table = false;
    for &server in servers {
        match runner.servers.wal(server) {
            Ok(records) => {
                has_table |= !records.is_empty();
                parts.push(wal::table(server, &records, runner.letters));
            }
            Err(why) => parts.push(fold(&format!("error: {why}"))),
        }
    }
    if has_table {
        parts.push(fold(wal::LEGEND));
    }
    Ok(stack(parts))
}

/// Returns the length of each cluster's journal: the greatest that one of its servers reports.
fn journal_lengths(servers: &mut RunServers) -> VecMap<ShardId, u64> {
    let mut lengths = VecMap::new();
    for (server, status) in servers.statuses() {
        let length = status.and_then(|status| status.ledger).map_or(0, |ledger| ledger.journal.length);
        let longest = lengths.entry(servers.roster().shard_of(server)).or_default();
        *longest = length.max(*longest);
    }
    lengths
}

/// Returns the last slot that each cluster has applied, after waiting up to [`LAG_TIMEOUT`] for its
/// live servers to reach that slot.
fn applied_slots(runner: &mut Runner) -> Result<VecMap<ShardId, Slot>, CommandError> {
    let begun = Instant::now();
    let mut rows = runner.servers.server_rows();
    let ends = highest(&rows, |row| row.applied);
    let is_behind = |row: &ServerRow| row.up == ServerState::Live && row.applied < ends[&row.shard];
    while rows.iter().any(is_behind) && begun.elapsed() < LAG_TIMEOUT {
        runner.sleep(LAG_POLL)?;
        rows = runner.servers.server_rows();
    }
    Ok(ends)
}

/// Returns the highest value of `figure` in each cluster.
fn highest<T: Ord + Copy>(rows: &[ServerRow], figure: impl Fn(&ServerRow) -> T) -> VecMap<ShardId, T> {
    let mut highest = VecMap::new();
    for row in rows {
        let value = figure(row);
        highest.entry(row.shard).and_modify(|most| *most = value.max(*most)).or_insert(value);
    }
    highest
}

/// Formats the elections of the present bank, or of the banks of all sets.
pub(crate) fn views(runner: &mut Runner, wants_whole_run: bool) -> String {
    if runner.period(wants_whole_run) != Period::AllBanks {
        return tables::views(&runner.servers.views());
    }
    let titled = |(set, elections): (Option<u64>, Vec<_>)| {
        let title = set.map_or("Before the first set".into(), |number| format!("Set {number}"));
        stack([Tone::Title.paint(title), tables::views(&elections)])
    };
    stack(runner.views_of_all_banks().into_iter().map(titled))
}

/// Formats the overview of throughput and latency that a run gives unasked.
pub(crate) fn performance(runner: &mut Runner) -> Result<String, CommandError> {
    overview(runner, runner.period(false), None)
}

/// Formats all figures of `period`. If that has several sets, those of `last_set` stand beside
/// them.
pub(crate) fn details(runner: &mut Runner, period: Period, last_set: Option<&Performance>) -> String {
    let mut servers = runner.servers.server_rows();
    runner.add_earlier_work(period, &mut servers);
    let figures = runner.figures_of(period);
    match period {
        Period::Set(_) => performance::details(&Performance { servers, ..figures }, None),
        Period::OnlyBank | Period::AllBanks => {
            let last_set = Performance { servers, ..last_set.cloned().unwrap_or_default() };
            performance::details(&last_set, Some(&figures))
        }
    }
}

/// Formats the overview of `period`, with the throughput of `last_set` if that is given. If other
/// clients seem to be active, it first measures their load for [`SAMPLE_DURATION`].
pub(crate) fn overview(
    runner: &mut Runner,
    period: Period,
    last_set: Option<&Performance>,
) -> Result<String, CommandError> {
    runner.catch_up()?;
    let commits = |rows: &[ServerRow]| rows.iter().map(|row| row.metrics.counts.committed).sum::<u64>();
    let mut servers = runner.servers.server_rows();
    let mut half_commits = runner.servers.half_commits();
    let mut others = None;
    // Commits since the last set come from other clients, or from a server that has caught up.
    if commits(&servers) != commits(&runner.figures().servers) {
        let begun = Instant::now();
        let before = runner.servers.begin_measuring();
        let half_commits_before = runner.servers.half_commits();
        runner.sleep(SAMPLE_DURATION)?;
        // The queries before and after the sleep reach each server with the same delay, so the span
        // runs from the start of the first ones to the start of the second ones.
        let mut watched = Performance { span: begun.elapsed(), ..Performance::default() };
        runner.servers.measure(&before, &mut watched);
        half_commits = runner.servers.half_commits();
        servers = std::mem::take(&mut watched.servers);
        // Only leaders are included, because a follower may be catching up.
        let leaders =
            servers.iter().filter(|row| row.up == ServerState::Live && row.role == ServerRole::Leader);
        let grown =
            leaders.map(|row| half_commits[&row.server].saturating_sub(half_commits_before[&row.server]));
        watched.committed = grown.sum::<u64>().div_ceil(2);
        others = (watched.committed > 0).then_some(watched);
    }
    let all_commits = highest(&servers, |row| half_commits[&row.server]).values().sum::<u64>().div_ceil(2);
    let figures = runner.figures_of(period);
    let all_commits = all_commits + figures.committed - runner.figures().committed;
    runner.add_earlier_work(period, &mut servers);
    let others = others.as_ref();
    Ok(Overview { period, figures: &figures, last_set, servers: &servers, all_commits, others }.text())
}

/// Formats the sum of all numbered accounts on every server.
pub(crate) fn total(runner: &mut Runner) -> Result<String, CommandError> {
    numbered_total(runner).map(|total| with_scope_note(runner, total))
}

/// Counts the money twice. The sum is valid only if no shard has changed between the two counts, so
/// this may take several attempts.
fn numbered_total(runner: &mut Runner) -> Result<String, CommandError> {
    runner.catch_up()?;
    let end = Instant::now() + QUIET_TIMEOUT;
    let statuses = runner.servers.statuses();
    let mut alarm = None;
    loop {
        let begun = Instant::now();
        let first = count_money(&mut runner.servers, &statuses, &[]);
        let mut total = count_money(&mut runner.servers, &statuses, &first.in_doubt());
        total.is_simultaneous = total.confirms(&first);
        if total.is_alarming() {
            // Tries again, because the alarm may be false: a new leader may be about to apply the
            // last slots of one that has crashed.
            alarm = Some(total.text());
        } else if total.is_simultaneous {
            return Ok(total.text());
        }
        if begun >= end {
            return Ok(alarm.unwrap_or_else(|| total.text()));
        }
        runner.sleep((begun.elapsed() * BACKOFF_FACTOR).min(QUIET_TIMEOUT))?;
    }
}

/// Asks each server for its total, and which of the transactions in `about` it has committed.
fn count_money(servers: &mut RunServers, statuses: &[(NodeId, Option<Status>)], about: &[TxnId]) -> Total {
    let topology = *servers.topology();
    let roster = servers.context().founding_clusters();
    let nothing = |shard| ShardMoney { shard, has_leader: false, servers: Vec::new() };
    let mut shards: Vec<ShardMoney> = topology.roster().shards().map(nothing).collect();
    // Added clusters have no numbered accounts.
    for (server, status) in statuses.iter().filter(|(server, _)| roster.has_server(*server)) {
        let money = money(servers, *server, about);
        let shard = &mut shards[roster.shard_of(*server).index()];
        let is_leader = status.as_ref().is_some_and(|status| leads(status, status.uptime));
        shard.has_leader |= is_leader && money.is_ok() && !servers.state(*server).is_stale();
        shard.servers.push(Holding { server: *server, state: servers.state(*server), money });
    }
    let expected = u128::from(topology.accounts) * u128::from(topology.initial_balance);
    Total { expected, shards, is_simultaneous: false }
}

fn money(servers: &mut RunServers, server: NodeId, about: &[TxnId]) -> Result<Money, CommandError> {
    match servers.ask(server, AdminCommand::Money { about: about.to_vec() })? {
        Some(AdminReport::Money(money)) => Ok(money),
        Some(other) => Err(unexpected(server, other)),
        None => Err(CommandError::failure(format!("{server} has crashed"))),
    }
}
