//! Chooses the leaders of servers that are threads, so that the rows alone determine them (P7).
//!
//! It matters who leads: `LF` disconnects that server, and a partition may cut it off. The runner
//! therefore names one candidate for each cluster with a majority, and the servers
//! [elect it](crate::paxos::Direction). A leader stays for as long as it belongs to a majority.

use super::waiting::can_vote;
use super::{CoordinatorCommand, Runner};
use crate::base::types::{NodeId, ShardId};
use crate::coordinator::ShardReach;
use crate::paxos::Direction;
use crate::runner::report::ServerState;
use crate::terminal::exit::CommandError;
use crate::transport::admin::status::Status;

impl Runner {
    /// Directs the running servers, whose `statuses` count those that are cut off as failed. `live`
    /// lists the shards whose majority is able to vote.
    pub(super) fn direct_elections(
        &mut self,
        statuses: &[Status],
        live: &[ShardId],
    ) -> Result<(), CommandError> {
        if !self.servers.are_threads() {
            return Ok(());
        }
        let roster = self.servers.roster();
        let is_present = |server| statuses.iter().any(|status| status.server == server && !status.failed);
        let absent = Vec::from_iter(roster.servers().filter(|server| !is_present(*server)));
        let stranded = Direction { candidate: None, voters: Vec::new(), absent };

        for shard in roster.shards() {
            let able = statuses.iter().filter(|s| roster.shard_of(s.server) == shard && can_vote(s));
            let voters = Vec::from_iter(able.map(|status| status.server));
            let of_majority = if live.contains(&shard) {
                let candidate = Some(self.choose_leader(shard, &voters));
                Some(Direction { candidate, voters, ..stranded.clone() })
            } else {
                self.leaders.remove(&shard);
                // Only the servers know which of them can lead with a damaged, new or full disk.
                stranded.lacks_majority(shard, &roster).then(|| stranded.clone())
            };

            // An old leader steps down first, or its heartbeats would win its followers back.
            let mut servers = Vec::from_iter(roster.servers_of(shard));
            servers.sort_by_key(|server| !self.is_old_leader(*server));
            for server in servers {
                let direction = match self.servers.state(server) {
                    ServerState::Live => of_majority.clone(),
                    ServerState::CutOff => Some(stranded.clone()),
                    // It acts on this when it is back, and others may be back by then, too.
                    ServerState::Failed | ServerState::Crashed => Some(Direction::default()),
                };
                if statuses.iter().any(|status| status.server == server) {
                    self.servers.fleet.direct(server, direction)?;
                }
            }
        }
        self.coordinator.send(CoordinatorCommand::Hints(self.leaders.values().copied().collect()));
        Ok(())
    }

    /// Keeps the leader of `shard` if it is among the `voters`. Otherwise the set's contact server
    /// takes over, or else the voter with the lowest number. An old leader comes last, so that
    /// another server finds its value in phase 1.
    fn choose_leader(&mut self, shard: ShardId, voters: &[NodeId]) -> NodeId {
        let rank = |server: &NodeId| {
            let leads = self.leaders.get(&shard) == Some(server);
            (!leads, self.is_old_leader(*server), !self.contacts.contains(server))
        };
        let leader = voters.iter().copied().min_by_key(rank).expect("a majority is at least one server");
        self.leaders.insert(shard, leader);
        leader
    }

    /// Records the leaders that the coordinator has found. They differ from the chosen ones if a
    /// leader has handed over by itself, for example because its disk is full.
    pub(super) fn note_leaders(&mut self, reaches: &[ShardReach]) {
        for (shard, reach) in self.servers.roster().shards().zip(reaches) {
            if let ShardReach::Leader { server, .. } = reach {
                self.leaders.insert(shard, *server);
                self.note_successor(shard);
            } else {
                self.leaders.remove(&shard);
            }
        }
    }
}
