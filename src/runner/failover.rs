//! Measures how long clusters take to elect a leader after servers have gone down or come back.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::RunServers;
use crate::base::types::{NodeId, ShardId};
use crate::runner::report::Failover;
use crate::terminal::exit::CommandError;

/// Times the elections that a change of servers may cause.
pub(super) struct Stopwatch {
    /// Each cluster that will need a new leader, with the leader that it loses, if it has one.
    vacancies: Vec<(ShardId, Option<NodeId>)>,
    since: Instant,
}

impl Stopwatch {
    /// Starts timing. Call it just before the servers in `changes` come up (`true`) or go down
    /// (`false`).
    pub(crate) fn start(changes: &[(NodeId, bool)], servers: &mut RunServers) -> Result<Self, CommandError> {
        let roster = servers.roster();
        let shards: BTreeSet<ShardId> = changes.iter().map(|(s, _)| roster.shard_of(*s)).collect();
        let mut vacancies = Vec::new();
        for shard in shards {
            let leader = servers.leader(shard)?.map(|status| status.server);
            let is_vacant = match leader {
                Some(leader) => changes.contains(&(leader, false)),
                None => roster.servers_of(shard).any(|server| changes.contains(&(server, true))),
            };
            if is_vacant {
                vacancies.push((shard, leader));
            }
        }
        Ok(Stopwatch { vacancies, since: Instant::now() })
    }

    /// Returns the failovers of the clusters that have a leader now. A failover is timed until its
    /// leader won the election, not until now, because the runner may have waited longer for other
    /// clusters.
    pub(crate) fn stop(self, servers: &mut RunServers) -> Result<Vec<Failover>, CommandError> {
        let mut failovers = Vec::new();
        for (shard, from) in self.vacancies {
            if let Some(leader) = servers.leader(shard)?
                && let Some(won) = leader.elections.last()
            {
                let in_office = leader.uptime.saturating_sub(Duration::from_micros(won.at_us));
                let took = self.since.elapsed().saturating_sub(in_office);
                let was_cut_off = from.is_some_and(|old| servers.state(old).is_up());
                failovers.push(Failover { shard, from, was_cut_off, to: leader.server, took });
            }
        }
        Ok(failovers)
    }
}
