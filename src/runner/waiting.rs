//! Keeps the outcomes of rows independent of the machine's speed.
//!
//! A coordinator alone cannot tell a slow cluster from one without a majority. The runner can,
//! because it knows which servers are down. It tells the servers and the coordinator, which then
//! need no timeout to give up on a lost majority, and never give up on a live one. Servers that
//! are threads also learn [whom to elect](super::elections).
//!
//! The runner limits the wait instead. It says what it waits for, and ends the run with an error if
//! disks are too slow, or if nothing happens for [`LIMIT`].

use std::time::{Duration, Instant};

use crossbeam::channel::{after, select_biased};
use crossbeam::select;

use super::{CoordinatorCommand, CoordinatorUpdate, Runner};
use crate::base::config::Timeouts;
use crate::base::types::{NodeId, ShardId};
use crate::node::health::leadership::leads;
use crate::runner::cluster::slow_disk_remedy;
use crate::runner::report::{ServerRole, ServerState};
use crate::support::metrics::Durations;
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print::layout::{duration, joined};
use crate::terminal::print::waiting;
use crate::transport::admin::command::AdminCommand;
use crate::transport::admin::findings::FindingKind;
use crate::transport::admin::status::Status;

/// How long the runner waits for any update from the coordinator, or for the release of a lock.
const LIMIT: Duration = Duration::from_secs(120);
/// The interval at which a waiting runner looks at the servers.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_SYNCS_PER_TURN: u32 = 5;
/// A disk is too slow once this many syncs in a row have exceeded [`Timeouts::MAX_SYNC`].
const OVERLONG_SYNCS: u64 = 3;
/// Shorter syncs do not explain a long wait.
const SLOW_SYNC: Duration = Duration::from_millis(20);

/// One wait of the runner.
pub(super) struct Wait {
    what: &'static str,
    since: Instant,
    next_look: Instant,
}

impl Wait {
    /// Begins a wait that takes up to `usual` on any machine. Only the time after that counts.
    pub(super) fn begin(what: &'static str, usual: Duration) -> Wait {
        let since = Instant::now() + usual;
        Wait { what, since, next_look: since + LOOK_INTERVAL }
    }
}

/// The speed of one server's disk.
#[derive(Clone, Copy, Default)]
pub(super) struct DiskSpeed {
    seen: Durations,
    /// The average of the syncs between the last two looks that found any.
    sync: Duration,
    overlong_syncs: u64,
}

impl DiskSpeed {
    fn update(&mut self, all: Durations) {
        let earlier = std::mem::replace(&mut self.seen, all);
        let count = all.count().saturating_sub(earlier.count());
        if count > 0 {
            self.sync = all.sum().saturating_sub(earlier.sum()).div_f64(count as f64);
            self.overlong_syncs =
                if self.sync > Timeouts::MAX_SYNC { self.overlong_syncs + count } else { 0 };
        }
    }
}

impl Runner {
    /// Tells the servers and the coordinator which servers are down.
    pub(super) fn announce_absent(&mut self) -> Result<(), CommandError> {
        let statuses = self.look_at_servers()?;
        let mut absent = Vec::new();
        let mut listeners = Vec::new();
        for server in self.servers.roster().servers() {
            match statuses.iter().find(|status| status.server == server) {
                Some(status) if status.failed => absent.push(server),
                Some(_) => listeners.push(server),
                // A process that does not answer the runner may still answer its peers.
                None if !self.servers.are_threads() => {}
                None => absent.push(server),
            }
        }
        // The servers that the coordinator contacts first are notified last: they campaign at once,
        // and peers that have not been notified yet would refuse them.
        let is_chosen = |server| self.leaders.values().any(|leader| *leader == server);
        listeners.sort_by_key(|server| (is_chosen(*server), self.first_choices.contains(server)));
        let roster = self.servers.context().founding_clusters();
        for server in listeners {
            let peers: Vec<NodeId> = roster.peers_of(server).filter(|peer| absent.contains(peer)).collect();
            // A server that refuses the notification falls back on its timeouts.
            self.servers.ask(server, AdminCommand::Absent(peers))?;
        }
        let is_cut_off = |server: &NodeId| self.servers.state(*server) == ServerState::CutOff;
        let (cut_off, down) = absent.into_iter().partition(is_cut_off);
        self.coordinator.send(CoordinatorCommand::Absent { down, cut_off });
        Ok(())
    }

    pub(super) fn next_update(&mut self) -> Result<CoordinatorUpdate, CommandError> {
        let mut wait = Wait::begin("the answers of the leaders", Duration::ZERO);
        loop {
            select! {
                recv(self.coordinator.updates) -> update => return match update {
                    Ok(CoordinatorUpdate::TurnedAway(why)) => Err(CommandError::failure(why)),
                    Ok(update) => Ok(update),
                    Err(_) => Err(CommandError::failure("the coordinator has stopped; see the log above")),
                },
                recv(self.interrupt) -> _ => return Err(CommandError::new(Exit::Interrupted, "interrupted")),
                recv(after(LOOK_INTERVAL)) -> _ => self.keep_waiting(&mut wait)?,
            }
        }
    }

    /// Pauses between two checks of the condition that `wait` is for.
    pub(super) fn await_next_poll(&mut self, wait: &mut Wait) -> Result<(), CommandError> {
        self.keep_waiting(wait)?;
        self.sleep(POLL_INTERVAL)
    }

    /// Sleeps, unless the user interrupts the run.
    pub(crate) fn sleep(&self, time: Duration) -> Result<(), CommandError> {
        select_biased! {
            recv(self.interrupt) -> _ => Err(CommandError::new(Exit::Interrupted, "interrupted")),
            recv(after(time)) -> _ => Ok(()),
        }
    }

    /// Fails if a wait that has ended was long because a disk is too slow.
    pub(super) fn check_disks_after(&mut self, wait: &Wait) -> Result<(), CommandError> {
        if Instant::now() >= wait.next_look {
            self.look_at_servers()?;
        }
        Ok(())
    }

    /// Whether a server of this process needs only time before its new or damaged disk votes again.
    pub(super) fn has_returning_voter(&mut self) -> Result<bool, CommandError> {
        if !self.servers.are_threads() {
            return Ok(false);
        }
        let statuses = self.look_at_servers()?;
        let live = self.live_shards(&statuses);
        let is_in_live_shard =
            |status: &Status| live.contains(&self.servers.roster().shard_of(status.server));
        Ok(statuses
            .iter()
            .any(|status| !can_vote(status) && !is_hindered(status) && is_in_live_shard(status)))
    }

    /// An upper estimate of the timeouts that the servers use on their disks (P6).
    pub(super) fn stretched_timeouts(&self) -> Timeouts {
        let slowest = self.disks.iter().map(|disk| disk.sync).max().unwrap_or_default();
        self.servers.context().timeouts.stretched(slowest * MAX_SYNCS_PER_TURN)
    }

    /// Explains a wait that has become long, and fails once it is too long.
    fn keep_waiting(&mut self, wait: &mut Wait) -> Result<(), CommandError> {
        if Instant::now() < wait.next_look {
            return Ok(());
        }
        let statuses = self.look_at_servers()?;
        wait.next_look = Instant::now() + LOOK_INTERVAL;
        let waited = wait.since.elapsed();
        if waited < waiting::NOTICEABLE {
            return Ok(());
        }
        let what = self.explain(wait, &statuses);
        if waited >= LIMIT {
            return Err(CommandError::failure(format!(
                "gave up after waiting {} s for {what}",
                LIMIT.as_secs()
            )));
        }
        waiting::announce(what);
        Ok(())
    }

    /// Describes what the runner waits for, with the cause if the servers show one.
    fn explain(&self, wait: &Wait, statuses: &[Status]) -> String {
        let mut leaderless = self.live_shards(statuses);
        for leader in statuses.iter().filter(|status| leads(status, status.uptime)) {
            leaderless.retain(|shard| *shard != self.servers.roster().shard_of(leader.server));
        }
        let what = match leaderless.is_empty() {
            true => wait.what.to_string(),
            false => {
                format!("a leader in {}", joined(leaderless.iter().map(|shard| format!("C{}", shard.0))))
            }
        };
        let syncs = statuses.iter().map(|status| (self.disks[status.server.index()].sync, status.server));
        let isolated = statuses.iter().find(|status| has_finding(status, FindingKind::Isolated));
        match (syncs.max(), isolated) {
            (Some((sync, server)), _) if sync >= SLOW_SYNC => {
                format!("{what}: the disk of {server} takes {} for a sync", duration(sync))
            }
            (_, Some(status)) => format!("{what}: {} cannot reach its peers", status.server),
            _ => what,
        }
    }

    /// Returns the statuses of the running servers. Tells the coordinator which shards have a live
    /// majority, and the servers whom to elect. Fails if a disk is too slow.
    pub(super) fn look_at_servers(&mut self) -> Result<Vec<Status>, CommandError> {
        let roster = self.servers.roster();
        let mut statuses: Vec<Status> =
            roster.servers().filter_map(|server| self.servers.fleet.latest_status(server)).collect();
        // For the rest of its cluster, a server that is cut off is like one that has failed.
        for status in &mut statuses {
            status.failed |= self.servers.state(status.server) == ServerState::CutOff;
        }
        let live = self.live_shards(&statuses);
        self.coordinator.send(CoordinatorCommand::LiveShards(live.clone()));
        self.disks.resize(roster.last_server().0.into(), DiskSpeed::default());
        for status in &statuses {
            let disk = &mut self.disks[status.server.index()];
            disk.update(status.metrics.sync_durations);
            if disk.overlong_syncs >= OVERLONG_SYNCS && !status.failed {
                let cause = format!("the disk of {} takes {} for a sync", status.server, duration(disk.sync));
                return Err(CommandError::failure(format!("{cause}; {}", slow_disk_remedy())));
            }
        }
        self.direct_elections(&statuses, &live)?;
        Ok(statuses)
    }

    /// Returns the shards in which a majority needs nothing but time to elect a leader.
    pub(super) fn live_shards(&self, statuses: &[Status]) -> Vec<ShardId> {
        let roster = self.servers.roster();
        let is_live = |shard: &ShardId| {
            let mut members = statuses.iter().filter(|status| roster.shard_of(status.server) == *shard);
            let counts = |status: &&Status| can_vote(status) && roster.is_member(status.server);
            members.clone().filter(counts).count() >= roster.majority_of(*shard)
                && !members.any(|status| has_finding(status, FindingKind::ShardFromThePast))
        };
        roster.shards().filter(is_live).collect()
    }
}

pub(super) fn can_vote(status: &Status) -> bool {
    status.role != ServerRole::Learner && !status.repairing && !is_hindered(status)
}

/// Whether a server may stay out of its cluster until somebody helps it.
fn is_hindered(status: &Status) -> bool {
    status.failed
        || status.disputed
        || status.room.is_some()
        || !status.awaited.is_empty()
        || has_finding(status, FindingKind::Unfounded)
        || has_finding(status, FindingKind::DiskFromThePast)
}

fn has_finding(status: &Status, kind: FindingKind) -> bool {
    status.findings.iter().any(|finding| finding.kind == kind.name())
}
