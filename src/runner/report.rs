//! The results of a run, as plain data. The runner fills in [`SetReport`], and others only format
//! it, so people, programs and tests all see the same numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use crate::base::config::Scope;
use crate::base::types::{AccountId, Ballot, NodeId, Reason, ShardId, Slot, Transfer, TxnId};
use crate::base::vec_map::VecMap;
use crate::coordinator::Retries;
use crate::ledger::NamedTransfer;
use crate::set_file::{Letters, SetCommand};
use crate::shard::history::committed_log::PhaseEntry;
use crate::support::metrics::{Latencies, ServerMetrics, per_second};
pub use crate::transport::admin::status::ServerRole;
use crate::wal::Ballots;

/// The balances of accounts on each server of their clusters. A balance is `None` if its server has
/// crashed or refuses to report it.
pub(crate) type ServerBalances = BTreeMap<AccountId, VecMap<NodeId, Option<u64>>>;

/// The results of one set.
#[derive(Clone, PartialEq, Debug)]
pub struct SetReport {
    /// The set's number in the file, which need not be unique. A typed row has none.
    pub set: Option<u64>,
    /// The servers that the set lists as live, in ascending order. One that cannot be started is
    /// listed, too.
    pub live: Vec<NodeId>,
    /// The attempts to hand over to contact servers that did not lead when the set was about to
    /// begin, whether they succeeded or not.
    pub takeovers: Vec<Takeover>,
    /// One for each row, in file order.
    pub results: Vec<RowReport>,
    /// Transfers, usually of earlier sets, whose unknown outcome became known during this set.
    pub resolved: Vec<Resolved>,
    /// The balances of all existing accounts in the set's transfers and in those that it has
    /// resolved, whether they have changed or not.
    pub modified: ServerBalances,
    pub performance: Performance,
    /// The proposal of accounts to move to other shards, if the set file asks for one.
    pub reshard: Option<crate::runner::reshard::ReshardPlan>,
    pub notation: Notation,
}

/// How tables write accounts and balances, to match the set file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Notation {
    /// The accounts that are written as letters.
    pub letters: Letters,
    /// Whether balances are also written as `n4 : 8, n5 : 8, n6 : 10`.
    pub has_node_lines: bool,
}

/// A handover of leadership to a contact server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Takeover {
    pub shard: ShardId,
    pub from: NodeId,
    pub to: NodeId,
    /// The reason why the handover failed, if it did.
    pub obstacle: Option<&'static str>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowReport {
    /// The number of the row in its set, from 1.
    pub n: usize,
    /// The row as it ran. `LF` has become the failure of the server that led, and a `CF` whose
    /// coordinator lived has become its transfers.
    pub command: SetCommand,
    /// Whether the row crosses shards. It is set only for transfers between existing accounts.
    pub scope: Option<Scope>,
    pub outcome: RowOutcome,
    /// The time from the first request to the reply, including the backoff between attempts. `None`
    /// if nothing was sent or no server replied.
    pub latency: Option<Duration>,
    pub retries: Retries,
}

/// The outcome of a row: `Committed`, `Aborted`, `Refused` or `Unknown` for transfers, `Balance` or
/// `Aborted` for reads, and `Done` for changes of servers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RowOutcome {
    Committed,
    Aborted(Reason),
    Refused(RowRefusal),
    /// No server has reported the outcome so far.
    Unknown,
    Balance(u64),
    Done,
}

/// The reasons why a row has no effect, besides the abort reasons that shards give for single
/// transfers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RowRefusal {
    /// Nothing was reserved under the key.
    NotReserved,
    /// A shard has reached its limit of remembered idempotency keys.
    KeysFull,
    /// A shard runs at a level (a version of the rules) that predates this kind of transaction.
    OlderRules,
    /// The coordinator died before it had asked all shards to vote.
    CoordinatorDied,
}

/// An outcome that became known after the transfer had been reported as unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resolved {
    /// The number of the transfer's set, unless it was typed. `n` is its row in that set, from 1.
    pub set: Option<u64>,
    pub n: usize,
    pub command: SetCommand,
    pub scope: Option<Scope>,
    /// `Committed`, `Aborted` or `Refused`.
    pub outcome: RowOutcome,
    /// Whether the transfer's bank has been replaced since, because sets start afresh.
    pub is_of_earlier_bank: bool,
}

/// Outcomes and speed of the transactions in a set, or in a whole run.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Performance {
    /// The number of committed transfers, where a row with several counts once. Reads are not
    /// counted here, in `aborted` or in `unknown`.
    pub committed: u64,
    /// The number of aborted and refused transfers, by outcome.
    pub aborted: VecMap<RowOutcome, u64>,
    pub unknown: u64,
    /// The transfers within one shard; `cross` has those across shards. A transfer with an unknown
    /// account belongs to neither.
    pub intra: ScopeTally,
    pub cross: ScopeTally,
    /// The latencies of all rows with a reply, including reads.
    pub latency: Latencies,
    /// The times for which rows waited for earlier rows with the same account.
    pub deferred: Latencies,
    pub peak_in_flight: usize,
    /// The number of syncs on all servers during the set.
    pub syncs: u64,
    /// The time from the first request to the last reply, without `paused` and without the time for
    /// failures and recoveries.
    pub span: Duration,
    /// The time in which all rows in progress were backing off between two attempts.
    pub paused: Duration,
    /// The time in which most unanswered rows waited for earlier rows with the same account.
    pub held_up: Duration,
    /// The number of attempts after the first, over all transfers.
    pub retries: u64,
    /// The total backoff time of each transfer that was retried.
    pub pauses: Latencies,
    /// The state of the servers at the end.
    pub servers: Vec<ServerRow>,
    /// The work of each server while the transactions ran.
    pub work: VecMap<NodeId, ServerWork>,
    /// The failovers. Their time is not part of `span`.
    pub failovers: Vec<Failover>,
    pub coordinator_failures: Vec<CoordinatorFailure>,
    /// The rows of this set that went to a leader which was cut off.
    pub unanswered: Vec<UnansweredRow>,
    /// The rows of this set whose partition has mended the cuts of an earlier one.
    pub mended: Vec<MendedCuts>,
    /// For each shard, the commits that were unknown at first; see [`ScopeTally::late`].
    pub late_in_shard: VecMap<ShardId, u64>,
}

/// A partition that has replaced an earlier one, and so has made these clusters whole again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MendedCuts {
    pub n: usize,
    pub clusters: Vec<ShardId>,
}

/// A row that a leader could not answer, because a partition had cut it off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnansweredRow {
    pub n: usize,
    pub old_leader: NodeId,
    /// The slot in which that server accepted the row, if it did.
    pub slot: Option<Slot>,
}

/// The work of one server in some period.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ServerWork {
    /// The committed transactions that the server applied, as a leader or as a follower.
    pub commits: u64,
    pub syncs: u64,
}

/// The election of a new leader after a change of servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Failover {
    pub shard: ShardId,
    /// The leader that failed. `None` if the cluster had none, and got its majority back.
    pub from: Option<NodeId>,
    /// Whether `from` still runs, behind a partition.
    pub was_cut_off: bool,
    pub to: NodeId,
    /// The time from the failure or the recovery until the new leader won its election.
    pub took: Duration,
}

/// The state of a transaction whose coordinator has died, after the shards have tried to finish it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoordinatorFailure {
    /// The number of the transaction's set, unless it was typed. `n` is its row there, from 1.
    pub set: Option<u64>,
    pub n: usize,
    pub transfers: Arc<[Transfer]>,
    /// The participants that the coordinator never asked to vote.
    pub unasked: Vec<ShardId>,
    /// The participants that voted YES, and so took locks.
    pub voted_yes: Vec<ShardId>,
    /// The participants that still hold their locks, because those in `missing` have no majority.
    pub holders: Vec<ShardId>,
    pub missing: Vec<ShardId>,
    /// The time from the coordinator's death until this report.
    pub locked: Duration,
    /// The rows that needed the locked accounts next, in ascending order. They waited for `waited`.
    pub waiting: Vec<usize>,
    pub waited: Duration,
}

/// The outcomes and latencies of the transfers of one scope: inside a shard, or across shards.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct ScopeTally {
    pub committed: u64,
    /// The commits among these that were unknown at first. No span includes their wait, so no rate
    /// counts them.
    pub late: u64,
    pub aborted: u64,
    pub unknown: u64,
    /// The latencies of the transfers with a reply, without the backoff between their attempts.
    pub latency: Latencies,
}

/// The state and the figures of one server at some time, such as the end of a set.
#[derive(Clone, PartialEq, Debug)]
pub struct ServerRow {
    pub server: NodeId,
    pub shard: ShardId,
    /// Whether the server is live, failed or crashed.
    pub up: ServerState,
    pub role: ServerRole,
    pub ballot: Ballot,
    pub decided: Slot,
    pub applied: Slot,
    pub disk_full: bool,
    pub metrics: ServerMetrics,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum ServerState {
    #[default]
    Live,
    /// Running, but a partition keeps it from a majority of its cluster.
    CutOff,
    /// Disconnected, with its memory and disk intact.
    Failed,
    /// The server's thread and memory are gone, and only its directory is left. A process that
    /// cannot be reached also counts as crashed.
    Crashed,
}

impl ServerState {
    /// Whether the server runs, and answers clients.
    pub(crate) fn is_up(self) -> bool {
        matches!(self, ServerState::Live | ServerState::CutOff)
    }

    /// Whether the server shows its state, but misses the decisions of its cluster.
    pub(crate) fn is_stale(self) -> bool {
        matches!(self, ServerState::CutOff | ServerState::Failed)
    }
}

/// A change of a server's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerChange {
    /// Disconnect the server.
    Fail,
    /// Reconnect the server, or start it if it is a thread that has crashed.
    Recover,
    /// End the server's thread and drop its memory. Only its disk stays.
    Crash,
    /// Start the server from its data directory alone.
    Restart,
    /// Start the server on an empty directory. It votes once the others have readmitted it (W3).
    Rejoin,
}

/// An election: a server finished phase 1 and proposed the open slots again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ElectionReport {
    pub shard: ShardId,
    pub server: NodeId,
    pub ballot: Ballot,
    /// The time since the servers were started, or since the server's own start if it is a process.
    pub at: Duration,
    /// The number of open slots that phase 1 found.
    pub phase1_slots: u64,
    /// The number of reshards before the election. Each begins the ballots anew.
    pub reshards: usize,
}

/// One transfer of a committed transaction in the log of one server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogLine {
    pub slot: Slot,
    pub id: TxnId,
    pub transfer: Transfer,
    pub scope: Scope,
}

/// The committed transactions of one server, in log order.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct CommittedLog {
    pub lines: Vec<LogLine>,
    /// Ranges of slots, with both ends included, that the log no longer covers.
    pub gaps: Vec<(Slot, Slot)>,
    /// The idempotency keys of the transactions that have one. Only the shard of the paying account
    /// knows a key.
    pub keys: BTreeMap<TxnId, Vec<u8>>,
    /// The prepares and outcomes of two-phase commits, if they were requested.
    pub phases: Vec<PhaseEntry>,
    /// The ballot of each slot.
    pub ballots: Ballots,
    /// The payments between named accounts in the server's journal, from `journal_start` on.
    pub payments: Vec<JournalPayment>,
    pub journal_start: u64,
    /// Whether the events before `journal_start` are missing or damaged.
    pub has_journal_gap: bool,
}

/// A committed transaction between named accounts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalPayment {
    /// The position of its event in the journal.
    pub position: u64,
    pub key: String,
    /// The transfers that involve this shard.
    pub transfers: Vec<NamedTransfer>,
    pub scope: Scope,
}

impl RowOutcome {
    /// One word for the outcome. For an abort, that word is the reason.
    pub(crate) fn name(self) -> &'static str {
        match self {
            RowOutcome::Committed => "committed",
            RowOutcome::Aborted(reason) => reason.name(),
            RowOutcome::Refused(RowRefusal::NotReserved) => "not-reserved",
            RowOutcome::Refused(RowRefusal::KeysFull) => "keys-full",
            RowOutcome::Refused(RowRefusal::OlderRules) => "older-rules",
            RowOutcome::Refused(RowRefusal::CoordinatorDied) => "coordinator-died",
            RowOutcome::Unknown => "unknown",
            RowOutcome::Balance(_) => "balance",
            RowOutcome::Done => "done",
        }
    }
}

impl RowReport {
    /// The latency without the backoff between attempts.
    pub fn latency_without_backoff(&self) -> Option<Duration> {
        self.latency.map(|latency| latency.saturating_sub(self.retries.paused()))
    }
}

impl ServerWork {
    /// The work of a server since its start.
    pub fn of(metrics: &ServerMetrics) -> ServerWork {
        ServerWork { commits: metrics.counts.committed, syncs: metrics.syncs }
    }

    /// Returns the part of this work that was done after `before` was measured. A server that was
    /// restarted meanwhile counts from zero.
    pub(crate) fn since(self, before: ServerWork) -> ServerWork {
        match (self.commits.checked_sub(before.commits), self.syncs.checked_sub(before.syncs)) {
            (Some(commits), Some(syncs)) => ServerWork { commits, syncs },
            _ => self,
        }
    }
}

impl SetReport {
    /// Returns the rows that have committed on the set's bank, whether at once or late.
    pub(crate) fn committed(&self) -> impl DoubleEndedIterator<Item = &SetCommand> {
        let late = self.resolved.iter().filter(|late| !late.is_of_earlier_bank);
        let late = late.map(|late| (&late.command, late.outcome));
        let rows = self.results.iter().map(|row| (&row.command, row.outcome));
        late.chain(rows).filter(|(_, outcome)| *outcome == RowOutcome::Committed).map(|(row, _)| row)
    }

    /// The state of a server at the end of the set. A server that is not listed is taken as live.
    pub(crate) fn state_of(&self, server: NodeId) -> ServerState {
        let row = self.performance.servers.iter().find(|row| row.server == server);
        row.map_or(ServerState::Live, |row| row.up)
    }
}

impl Performance {
    /// Counts one finished row if it is a transfer, and records its latency for its scope.
    pub fn count_row(&mut self, row: &RowReport) {
        if row.command.is_write() {
            self.count_outcome(row.scope, row.outcome);
            if let (Some(tally), Some(latency)) = (self.tally(row.scope), row.latency_without_backoff()) {
                tally.latency.record(latency);
            }
            if row.retries.count > 0 {
                self.retries += u64::from(row.retries.count);
                self.pauses.record(row.retries.paused());
            }
        }
    }

    fn count_outcome(&mut self, scope: Option<Scope>, outcome: RowOutcome) {
        match outcome {
            RowOutcome::Committed => self.committed += 1,
            RowOutcome::Aborted(_) | RowOutcome::Refused(_) => *self.aborted.entry(outcome).or_default() += 1,
            RowOutcome::Unknown => self.unknown += 1,
            RowOutcome::Balance(_) | RowOutcome::Done => return,
        }
        let Some(tally) = self.tally(scope) else { return };
        match outcome {
            RowOutcome::Committed => tally.committed += 1,
            RowOutcome::Unknown => tally.unknown += 1,
            _ => tally.aborted += 1,
        }
    }

    fn tally(&mut self, scope: Option<Scope>) -> Option<&mut ScopeTally> {
        scope.map(|scope| match scope {
            Scope::IntraShard => &mut self.intra,
            Scope::CrossShard => &mut self.cross,
        })
    }

    /// Committed transfers per second, from the first request to the last reply. Unlike `span`,
    /// that time includes `paused`.
    pub fn throughput(&self) -> f64 {
        per_second(self.timely_commits(), self.span + self.paused)
    }

    /// The commits that were reported within `span`.
    pub fn timely_commits(&self) -> u64 {
        self.committed - self.intra.late - self.cross.late
    }

    pub fn aborted_total(&self) -> u64 {
        self.aborted.values().sum()
    }

    /// Adds the figures of a later set, whose server states replace the earlier ones.
    pub fn merge(&mut self, later: &Performance) {
        self.committed += later.committed;
        for (reason, count) in &later.aborted {
            *self.aborted.entry(*reason).or_default() += count;
        }
        self.unknown += later.unknown;
        self.intra.merge(&later.intra);
        self.cross.merge(&later.cross);
        self.latency.merge(&later.latency);
        self.deferred.merge(&later.deferred);
        self.peak_in_flight = self.peak_in_flight.max(later.peak_in_flight);
        self.syncs += later.syncs;
        self.span += later.span;
        self.paused += later.paused;
        self.held_up += later.held_up;
        self.retries += later.retries;
        self.pauses.merge(&later.pauses);
        self.servers.clone_from(&later.servers);
        for (server, work) in &later.work {
            let sum = self.work.entry(*server).or_default();
            *sum = ServerWork { commits: sum.commits + work.commits, syncs: sum.syncs + work.syncs };
        }
        for (shard, late) in &later.late_in_shard {
            *self.late_in_shard.entry(*shard).or_default() += late;
        }
        self.failovers.extend(&later.failovers);
        self.coordinator_failures.extend_from_slice(&later.coordinator_failures);
    }

    /// Counts a transfer of these `shards` by its late outcome, instead of as unknown.
    pub fn resolve(&mut self, late: &Resolved, shards: &BTreeSet<ShardId>) {
        let commits = u64::from(late.outcome == RowOutcome::Committed);
        self.unknown = self.unknown.saturating_sub(1);
        if let Some(tally) = self.tally(late.scope) {
            tally.unknown = tally.unknown.saturating_sub(1);
            tally.late += commits;
        }
        for shard in shards {
            *self.late_in_shard.entry(*shard).or_default() += commits;
        }
        self.count_outcome(late.scope, late.outcome);
    }
}

impl ScopeTally {
    fn merge(&mut self, later: &ScopeTally) {
        self.committed += later.committed;
        self.late += later.late;
        self.aborted += later.aborted;
        self.unknown += later.unknown;
        self.latency.merge(&later.latency);
    }
}

impl fmt::Display for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ServerState::Live => "live",
            ServerState::CutOff => "cut off",
            ServerState::Failed => "failed",
            ServerState::Crashed => "crashed",
        })
    }
}

impl fmt::Display for RowOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RowOutcome::Aborted(_) | RowOutcome::Refused(_) => write!(f, "aborted: {}", self.name()),
            RowOutcome::Balance(balance) => write!(f, "balance {balance}"),
            _ => f.write_str(self.name()),
        }
    }
}
