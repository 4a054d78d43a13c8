//! Splits the network between the servers of a cluster, so that a value can be accepted and not
//! decided.
//!
//! In a real partition, a leader that is cut off steps down within an election timeout, and clients
//! soon look for another. Nobody could type a transfer in that time, so the runner stretches it.
//! The *old leader* keeps thinking that it leads, and gets the next plain transfer and the next
//! read of its shard. Paxos is safe with any timing, so this needs no change of the protocol.
//!
//! The coordinator gets no answer, reports the transfer as unknown, and fences it (T8). The next
//! majority settles its fate. If one of its servers has accepted the transfer, the new leader finds
//! it in phase 1, and must adopt it (P2). Otherwise the fence is decided, and the old leader's vote
//! is overwritten when it returns.
//!
//! Each step waits until the servers have done all that they can, so no pause changes a fate (P7).

use std::time::Duration;

use super::failover::Stopwatch;
use super::waiting::Wait;
use super::{CoordinatorCommand, Runner, SetRun};
use crate::bank::command::{self, Command};
use crate::base::config::Roster;
use crate::base::types::{AccountId, NodeId, ShardId, Slot, Value};
use crate::runner::report::{RowOutcome, ServerState, UnansweredRow};
use crate::set_file::{Partition, SetCommand};
use crate::shard::Shard;
use crate::terminal::exit::CommandError;
use crate::transport::admin::command::AdminCommand;

/// The error message for servers that the runner has not started.
pub(crate) const NEEDS_THREADS: &str =
    "`partition` needs the servers in the same process, as `bank run` without --config starts them";

const OLD_LEADER: &str = "a leader that is cut off";

/// A leader that a partition has cut off.
pub(super) struct OldLeader {
    server: NodeId,
    shard: ShardId,
    /// Whether its cluster has elected another leader since.
    has_successor: bool,
    has_got_transfer: bool,
    has_got_read: bool,
}

impl Partition {
    /// Returns the clusters that this partition splits, and that the `next` one makes whole.
    pub(super) fn clusters_mended_by(&self, next: &Partition, roster: &Roster) -> Vec<ShardId> {
        let splits = |partition: &Partition, shard| {
            roster.servers_of(shard).any(|server| !partition.lost_peers(server, roster).is_empty())
        };
        let is_mended = |shard: &ShardId| splits(self, *shard) && !splits(next, *shard);
        roster.shards().filter(is_mended).collect()
    }
}

impl Runner {
    /// The servers that are cut off, and still think that they lead, in the order of their ballots.
    pub(crate) fn old_leaders(&self) -> impl DoubleEndedIterator<Item = NodeId> {
        self.old_leaders.iter().map(|old| old.server)
    }

    pub(super) fn is_old_leader(&self, server: NodeId) -> bool {
        self.old_leaders().any(|old| old == server)
    }

    /// Records that `shard` has a leader with a majority.
    pub(super) fn note_successor(&mut self, shard: ShardId) {
        for old in self.old_leaders.iter_mut().filter(|old| old.shard == shard) {
            old.has_successor = true;
        }
    }

    /// Replaces the partition, and waits until each majority has a leader.
    pub(super) fn partition(&mut self, partition: &Partition) -> Result<(), CommandError> {
        // An old leader cannot open a session, so the coordinator needs one beforehand.
        self.open_session()?;
        let roster = self.servers.roster();
        let mut changes = Vec::new();
        for server in roster.servers() {
            match (self.servers.state(server), partition.cuts_off(server, &roster)) {
                (ServerState::Live, true) => changes.push((server, false)),
                (ServerState::CutOff, false) => changes.push((server, true)),
                _ => {}
            }
        }
        let stopwatch = Stopwatch::start(&changes, &mut self.servers)?;

        // The new links are cut before any is mended, so that no majority meets that neither
        // partition allows. In between, an old leader that gets a majority back is deposed.
        let earlier = self.servers.cut_links(partition)?;
        self.trace_partition();
        for (&shard, &server) in &self.leaders {
            if partition.cuts_off(server, &roster) {
                let old = OldLeader {
                    server,
                    shard,
                    has_successor: false,
                    has_got_transfer: false,
                    has_got_read: false,
                };
                self.old_leaders.push(old);
            }
        }
        self.look_at_servers()?;
        if self.old_leaders.iter().any(|old| self.returns_without_majority(old)) {
            self.announce_absent()?;
        }
        self.servers.mend_links(&earlier)?;

        self.barrier(true)?;
        self.figures.failovers.extend(stopwatch.stop(&mut self.servers)?);
        self.resume_recovery()
    }

    /// Whether an old leader is no longer cut off, but too many servers are down for an election to
    /// depose it. It must then step down before its value can reach further servers.
    fn returns_without_majority(&self, old: &OldLeader) -> bool {
        self.servers.state(old.server) == ServerState::Live && !self.leaders.contains_key(&old.shard)
    }

    fn open_session(&mut self) -> Result<(), CommandError> {
        self.coordinator.send(CoordinatorCommand::OpenSession);
        self.barrier(false)
    }

    /// Waits until the servers that an old leader reaches have its values, or have deposed it. Then
    /// forgets the old leaders that have failed, crashed, stepped down or returned.
    pub(super) fn settle_old_leaders(&mut self) -> Result<(), CommandError> {
        self.old_leaders.retain(|old| self.servers.state(old.server) == ServerState::CutOff);
        for leader in Vec::from_iter(self.old_leaders()) {
            let group = self.servers.group_of(leader);
            let mut wait = Wait::begin(OLD_LEADER, Duration::ZERO);
            while self.servers.thinks_it_leads(leader)? && !self.is_followed(leader, &group)? {
                self.await_next_poll(&mut wait)?;
            }

            if !self.servers.thinks_it_leads(leader)? {
                self.old_leaders.retain(|old| old.server != leader);
                continue;
            }
            let decided = self.servers.inspect(leader, |shard| shard.replica().decided())?;
            for server in group {
                if self.servers.inspect(server, is_voter_with_space)? {
                    self.servers.ask(server, AdminCommand::AwaitApplied(decided))?;
                }
            }
        }
        Ok(())
    }

    /// Whether `leader` knows that the voters of its `group` have all its values, and none of them
    /// is going to refuse its ballot.
    fn is_followed(&mut self, leader: NodeId, group: &[NodeId]) -> Result<bool, CommandError> {
        let ballot = self.servers.inspect(leader, |shard| shard.replica().promised())?;
        for &peer in group.iter().filter(|peer| **peer != leader) {
            let has_all = |shard: &Shard| shard.replica().has_replicated_to(peer, shard.replica().position());
            let refuses = self.servers.inspect(peer, |shard| shard.replica().promised() > ballot)?;
            let lags =
                self.servers.inspect(peer, is_voter_with_space)? && !self.servers.inspect(leader, has_all)?;
            if refuses || lags {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the old leader that the coordinator takes for the leader of `shard`: the last one.
    /// Once that has a successor, it counts only while a majority can overwrite its value.
    /// Otherwise its fate would depend on how many slots the successor happened to fill.
    fn presumed_leader(&self, shard: ShardId) -> Option<&OldLeader> {
        let last = self.old_leaders.iter().rfind(|old| old.shard == shard);
        last.filter(|old| !old.has_successor || self.leaders.contains_key(&shard))
    }

    /// Returns the old leaders to which the coordinator sends `row`. Keys, transactions of several
    /// transfers, and accounts that the bank did not begin with need answers of a leader before
    /// they are sent, so they go to none.
    pub(super) fn misled_by(&self, row: &SetCommand) -> Vec<NodeId> {
        let is_later = |account: AccountId| account.0 > self.topology().accounts;
        if self.old_leaders.is_empty() || row.accounts().any(is_later) {
            return Vec::new();
        }
        let gets_row = |old: &&OldLeader| {
            let is_next = match row {
                SetCommand::Transfer(_) => !old.has_got_transfer,
                SetCommand::Balance(_) => !old.has_got_read,
                SetCommand::Transaction(_)
                | SetCommand::Keyed(_)
                | SetCommand::FailCoordinator(..)
                | SetCommand::Fail(_)
                | SetCommand::FailLeader
                | SetCommand::Recover(_)
                | SetCommand::Partition(_)
                | SetCommand::Heal => false,
            };
            is_next && row.accounts().any(|account| self.servers.shard_of(account) == Some(old.shard))
        };
        let presumed = self.servers.roster().shards().filter_map(|shard| self.presumed_leader(shard));
        presumed.filter(gets_row).map(|old| old.server).collect()
    }

    /// Sends the next row to the old `leaders`, and gives up on them when they have got it.
    pub(super) fn run_misled(
        &mut self,
        run: &mut SetRun<'_>,
        leaders: Vec<NodeId>,
    ) -> Result<(), CommandError> {
        self.open_session()?;
        let command = &run.rest()[0].command;
        let is_transfer = matches!(command, SetCommand::Transfer(_));
        let mut ends = Vec::new();
        for &leader in &leaders {
            ends.push((leader, self.servers.inspect(leader, |shard| shard.replica().position())?));
        }

        self.coordinator.send(CoordinatorCommand::Mislead(leaders.clone()));
        self.submit_rows(1, run);
        let waited = ends.iter().try_for_each(|&(leader, end)| self.await_arrival(command, leader, end));
        let is_refused = !self.coordinator.updates.is_empty();
        self.coordinator.send(CoordinatorCommand::GiveUp);
        waited?;
        self.await_rows(1, run)?;

        let n = run.results.len();
        let was_sent =
            if is_transfer { run.results[n - 1].outcome == RowOutcome::Unknown } else { !is_refused };
        for (old_leader, end) in ends.into_iter().filter(|_| was_sent) {
            let slot = self.servers.inspect(old_leader, |shard| slot_of(command, shard, end))?;
            run.performance.unanswered.push(UnansweredRow { n, old_leader, slot });
        }
        for old in self.old_leaders.iter_mut().filter(|old| was_sent && leaders.contains(&old.server)) {
            old.has_got_transfer |= is_transfer;
            old.has_got_read |= !is_transfer;
        }
        self.barrier(true)
    }

    /// Waits until `leader` has the read of `command`, or has accepted its transfer in a slot after
    /// `end`. The wait ends early if the coordinator refuses the row.
    fn await_arrival(&mut self, command: &SetCommand, leader: NodeId, end: Slot) -> Result<(), CommandError> {
        let has_arrived = |shard: &Shard| match *command {
            _ if !shard.replica().is_leader() => true,
            SetCommand::Balance(account) => shard.has_waiting_read(account),
            // Other clients may have used up the slots that it may leave undecided.
            _ => slot_of(command, shard, end).is_some() || !shard.replica().can_propose(),
        };
        let mut wait = Wait::begin(OLD_LEADER, Duration::ZERO);
        while self.coordinator.updates.is_empty() && !self.servers.inspect(leader, has_arrived)? {
            self.await_next_poll(&mut wait)?;
        }
        Ok(())
    }
}

fn is_voter_with_space(shard: &Shard) -> bool {
    shard.replica().is_voter() && shard.replica().has_space()
}

/// Returns the first slot after `end` in which a server has accepted the transfer of a row. Other
/// slots may hold the fences of other shards, and the transfers of other clients.
fn slot_of(row: &SetCommand, shard: &Shard, end: Slot) -> Option<Slot> {
    let is_row = |block: Command<'_>| match block {
        Command::Transfers { records, .. } | Command::Prepare { records, .. } => {
            records.iter().any(|transfer| row.transfers() == [transfer])
        }
        _ => false,
    };
    let has_row = |value: &Value| command::blocks(&value.0).flatten().any(is_row);
    let mut slots = (end.0 + 1..=shard.replica().position().0).map(Slot);
    slots.find(|slot| shard.replica().entry(*slot).is_some_and(|(_, value)| has_row(value)))
}
