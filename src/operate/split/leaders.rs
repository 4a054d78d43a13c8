//! Finds the leaders of the shards that a split involves, and sends requests to them.

use std::time::{Duration, Instant};

use super::POLL_INTERVAL;
use crate::bank::command::SplitStep;
use crate::bank::named::SplitStatus;
use crate::base::types::{NodeId, ShardId};
use crate::base::vec_map::VecMap;
use crate::terminal::exit::CommandError;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnections, AskError};
use crate::transport::admin::growth::SplitReport;
use crate::transport::connections::Context;
use crate::wal::DiskSpace;

/// A cluster in which no server has answered as the leader.
#[derive(Debug, thiserror::Error)]
#[error("no leader of C{} answers{}", shard.0, refusal.as_ref().map_or(String::new(), |why| format!(" ({why})")))]
pub(super) struct Leaderless {
    shard: ShardId,
    refusal: Option<String>,
}

/// The connections to all shards from D1 to the child.
pub(super) struct Leaders<'a> {
    context: &'a Context,
    child: ShardId,
    connections: AdminConnections,
    /// The last known leader of each shard.
    known: VecMap<ShardId, NodeId>,
    /// See [`SplitReport::hears_parent`]; from the last report of the child's leader.
    hears_parent: bool,
}

impl Leaders<'_> {
    pub(super) fn new(context: &Context, child: ShardId) -> Leaders<'_> {
        Leaders {
            context,
            child,
            connections: AdminConnections::default(),
            known: VecMap::new(),
            hears_parent: false,
        }
    }

    /// Queries the leader of each shard for its state.
    pub(super) fn states(&mut self) -> Result<Vec<SplitStatus>, Leaderless> {
        (1..=self.child.0).map(|shard| self.state(ShardId(shard))).collect()
    }

    /// Like [`Leaders::states`], but waits up to `timeout` for elections, unless a server refuses
    /// this user.
    pub(super) fn await_states(&mut self, timeout: Duration) -> Result<Vec<SplitStatus>, CommandError> {
        let begun = Instant::now();
        loop {
            match self.states() {
                Err(Leaderless { refusal: Some(why), .. }) => return Err(CommandError::usage(why)),
                Err(_) if begun.elapsed() < timeout => std::thread::sleep(POLL_INTERVAL),
                states => return states.map_err(CommandError::failure),
            }
        }
    }

    /// Sends a step to the leader that reported the shard's last state. The answer is ignored: the
    /// next state shows whether the step took effect.
    pub(super) fn propose(&mut self, shard: ShardId, step: SplitStep) {
        let _ = self.ask(self.known[&shard], Some(step));
    }

    /// Whether the child was in contact with its parent at the last query.
    pub(super) fn child_hears_parent(&self) -> bool {
        self.hears_parent
    }

    /// Returns the disk space of each server of the child that answers.
    pub(super) fn spaces_of_child(&mut self) -> Vec<(NodeId, DiskSpace)> {
        let servers = self.context.roster().servers_of(self.child);
        servers.filter_map(|server| Some((server, self.ask(server, None).ok()?.space?))).collect()
    }

    fn state(&mut self, shard: ShardId) -> Result<SplitStatus, Leaderless> {
        let mut servers: Vec<NodeId> = self.context.roster().servers_of(shard).collect();
        servers.sort_by_key(|server| self.known.get(&shard) != Some(server));
        let mut refusal = None;
        for server in servers {
            match self.ask(server, None) {
                Ok(SplitReport { status: Some(status), hears_parent, .. }) => {
                    if shard == self.child {
                        self.hears_parent = hears_parent;
                    }
                    self.known.insert(shard, server);
                    return Ok(status);
                }
                Err(AskError::Refused(why)) => refusal = Some(why),
                Ok(_) | Err(AskError::Unreachable(_)) => {}
            }
        }
        Err(Leaderless { shard, refusal })
    }

    fn ask(&mut self, server: NodeId, step: Option<SplitStep>) -> Result<SplitReport, AskError> {
        match self.connections.ask(self.context, server, &AdminCommand::Split(step))? {
            AdminReport::Split(report) => Ok(report),
            AdminReport::Failed(why) => Err(AskError::Refused(why)),
            _ => Err(AskError::Refused(format!("{server} sent an unexpected answer"))),
        }
    }
}
