//! Splits the network between the servers of a cluster, so that a value can be accepted and not
//! decided.
//!
//! In a real partition, a leader that is cut off steps down within an election timeout, and clients
//! soon look for another. Nobody could type a transfer in that time, so the runner stretches it.
//! The *old leader* keeps thinking that it leads, and gets the next plain transfer and the next
//! read of its shard. Paxos is safe with any timing, so this needs no change of the protocol.
//!
//! The coordinator gets no answer, reports the transfer as unknown, and fences it (T8). If the
//! other servers are a majority, they decide that fence, and the old leader's vote is overwritten
//! when it returns. Otherwise the next leader finds the vote in phase 1, and must adopt it (P2).

use std::time::Instant;

use super::failover::Stopwatch;
use super::waiting::Wait;
use super::{CoordinatorCommand, Runner, SetRun};
use crate::base::types::{NodeId, Slot};
use crate::runner::report::{RowOutcome, ServerRole, ServerState, UnansweredRow};
use crate::set_file::{Partition, SetCommand, SetFile, SetRow};
use crate::terminal::exit::CommandError;

/// The error message for servers that the runner has not started.
pub(crate) const NEEDS_THREADS: &str =
    "`partition` needs the servers in the same process, as `bank run` without --config starts them";

/// The number of election timeouts after which a transfer is given up, even if its old leader has
/// not proposed it. A leader with a full window of slots never does.
const MAX_TIMEOUTS: u32 = 20;

/// A leader that a partition has cut off.
pub(super) struct OldLeader {
    server: NodeId,
    has_got_transfer: bool,
    has_got_read: bool,
}

impl Runner {
    /// The servers that are cut off, and still think that they lead.
    pub(crate) fn old_leaders(&self) -> impl Iterator<Item = NodeId> {
        self.old_leaders.iter().map(|old| old.server)
    }

    /// Forgets the old leaders that have failed, crashed, stepped down or returned.
    pub(super) fn update_old_leaders(&mut self) {
        let servers = &mut self.servers;
        self.old_leaders.retain(|old| {
            servers.state(old.server) == ServerState::CutOff
                && servers.fleet.latest_status(old.server).is_some_and(|s| s.role == ServerRole::Leader)
        });
    }

    /// Replaces the partition, and waits until each majority has a leader.
    pub(super) fn partition(&mut self, partition: &Partition) -> Result<(), CommandError> {
        // An old leader cannot open a session, so the coordinator needs one beforehand.
        self.open_session()?;
        let roster = self.servers.roster();
        let mut changes = Vec::new();
        for server in roster.servers() {
            match (self.servers.state(server), partition.cuts_off(server, roster)) {
                (ServerState::Live, true) => changes.push((server, false)),
                (ServerState::CutOff, false) => changes.push((server, true)),
                _ => {}
            }
        }
        let stopwatch = Stopwatch::start(&changes, &mut self.servers)?;
        let mut first_step = partition.clone();
        for shard in roster.shards() {
            match self.servers.leader(shard)? {
                Some(leader) if partition.cuts_off(leader.server, roster) => {
                    let server = leader.server;
                    self.old_leaders.push(OldLeader { server, has_got_transfer: false, has_got_read: false });
                }
                Some(_) => {}
                None => self.narrow_election(roster.servers_of(shard).collect(), &mut first_step)?,
            }
        }
        if first_step != *partition {
            self.cut_links(&first_step)?;
        }
        self.cut_links(partition)?;
        self.figures.failovers.extend(stopwatch.stop(&mut self.servers)?);
        self.resume_recovery()
    }

    /// Prepares the election in a `cluster` without a leader. A candidate takes the first majority
    /// of promises, which may or may not include an old leader's. So that every run ends alike,
    /// `partition` at first admits only a bare majority that does.
    fn narrow_election(
        &mut self,
        mut cluster: Vec<NodeId>,
        partition: &mut Partition,
    ) -> Result<(), CommandError> {
        let roster = self.servers.roster();
        cluster.retain(|server| self.servers.state(*server).is_up() && !partition.cuts_off(*server, roster));
        let (old, others): (Vec<NodeId>, Vec<NodeId>) =
            cluster.iter().partition(|server| self.old_leaders().any(|old| old == **server));
        if old.is_empty() {
            return Ok(());
        }
        for server in &old {
            self.servers.depose(*server)?;
        }
        for late in others.iter().skip(roster.majority().saturating_sub(old.len())) {
            // A server belongs to the first group that names it.
            partition.0.insert(0, vec![*late]);
        }
        Ok(())
    }

    fn cut_links(&mut self, partition: &Partition) -> Result<(), CommandError> {
        self.servers.set_partition(partition)?;
        let mut candidates = self.servers.with_state(ServerState::Live);
        candidates.retain(|server| self.old_leaders().all(|old| old != *server));
        self.send_hints_among(&candidates, &[]);
        self.barrier(true)
    }

    fn open_session(&mut self) -> Result<(), CommandError> {
        self.coordinator.send(CoordinatorCommand::OpenSession);
        self.barrier(false)
    }

    /// Returns the old leaders to which the coordinator sends `row`. Keys and transactions of
    /// several transfers need answers of a leader before they are sent, so they go to none.
    pub(super) fn misled_by(&self, file: &SetFile, row: &SetRow) -> Vec<NodeId> {
        let gets_row = |old: &&OldLeader| {
            let shard = self.servers.roster().shard_of(old.server);
            let is_next = match row.command {
                SetCommand::Transfer(_) => !old.has_got_transfer && file.runs_in_doubt(row),
                _ => !old.has_got_read,
            };
            is_next && row.command.accounts().any(|account| self.servers.shard_of(account) == Some(shard))
        };
        self.old_leaders.iter().filter(gets_row).map(|old| old.server).collect()
    }

    /// Sends the next row to the old `leaders`, and gives up on them when they have accepted it.
    pub(super) fn run_misled(
        &mut self,
        run: &mut SetRun<'_>,
        leaders: Vec<NodeId>,
    ) -> Result<(), CommandError> {
        self.open_session()?;
        let is_transfer = matches!(run.rest()[0].command, SetCommand::Transfer(_));
        let mut ends = Vec::new();
        for leader in &leaders {
            ends.push((*leader, self.servers.last_accepted(*leader)?));
        }
        self.coordinator.send(CoordinatorCommand::Mislead(leaders.clone()));
        self.submit_rows(1, run);
        let waited = self.await_votes(if is_transfer { &ends } else { &[] });
        let is_refused = !self.coordinator.updates.is_empty();
        self.coordinator.send(CoordinatorCommand::GiveUp);
        waited?;
        self.await_rows(1, run)?;
        let n = run.results.len();
        let was_sent =
            if is_transfer { run.results[n - 1].outcome == RowOutcome::Unknown } else { !is_refused };
        for (old_leader, end) in ends.into_iter().filter(|_| was_sent) {
            let slot =
                Some(self.servers.last_accepted(old_leader)?).filter(|last| is_transfer && *last > end);
            run.performance.unanswered.push(UnansweredRow { n, old_leader, slot });
        }
        for old in self.old_leaders.iter_mut().filter(|old| was_sent && leaders.contains(&old.server)) {
            old.has_got_transfer |= is_transfer;
            old.has_got_read |= !is_transfer;
        }
        self.barrier(true)
    }

    /// Waits for an election timeout, as a client would, and until each of the servers has accepted
    /// a slot after the given one. The wait ends early if the coordinator refuses the row.
    fn await_votes(&mut self, ends: &[(NodeId, Slot)]) -> Result<(), CommandError> {
        let timeout = self.stretched_timeouts().election();
        let begun = Instant::now();
        let mut wait = Wait::begin("a leader that is cut off", timeout);
        while self.coordinator.updates.is_empty() && begun.elapsed() < MAX_TIMEOUTS * timeout {
            let mut is_over = begun.elapsed() >= timeout;
            for (server, end) in ends {
                is_over &= self.servers.last_accepted(*server)? > *end;
            }
            if is_over {
                break;
            }
            self.await_next_poll(&mut wait)?;
        }
        Ok(())
    }
}
