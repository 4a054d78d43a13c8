//! Lets the owner of all servers direct their elections, so that it gets the same leaders and the
//! same adopted values at any pace (P7). `bank run` does that.
//!
//! Left alone, the first server whose timer expires campaigns, and takes the first majority of
//! promises. A directed cluster has at most one candidate, which waits for all servers that it can
//! reach. Its leader stays until it is told otherwise.
//!
//! Safety depends on none of this. A direction only delays steps that Paxos may delay at any time,
//! and a leader still needs a majority for each decision and each read (P2, P5).

use crate::base::config::Roster;
use crate::base::types::{NodeId, ShardId, Time};
use crate::paxos::output::Output;
use crate::paxos::replica::Replica;

/// The instructions for one server. The default lets nobody campaign.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Direction {
    /// The only server of the cluster that may campaign. It is `None` in a minority.
    pub candidate: Option<NodeId>,
    /// The servers whose promises the candidate waits for.
    pub voters: Vec<NodeId>,
    /// The servers of the whole bank that are down, or cut off from a majority.
    pub absent: Vec<NodeId>,
}

impl Direction {
    pub(crate) fn lacks_majority(&self, shard: ShardId, roster: &Roster) -> bool {
        roster.members_of(shard).filter(|server| self.absent.contains(server)).count()
            > roster.spare_of(shard)
    }
}

impl Replica {
    pub(crate) fn direction(&self) -> Option<&Direction> {
        self.direction.as_ref()
    }

    /// Follows `direction`, or its own timers if that is `None`. The voters of a new candidate stop
    /// leading, and stop following another server.
    pub(crate) fn direct(&mut self, now: Time, direction: Option<Direction>, out: &mut Output) {
        let candidate = direction.as_ref().and_then(|direction| direction.candidate);
        self.direction = direction;
        if candidate.is_some() && candidate != self.promised.leader() {
            self.step_down(now, "another server was chosen to lead", out);
            self.election.stop_waiting_for_leader();
        }
    }

    /// Whether this server is directed, and belongs to no majority.
    pub(crate) fn is_stranded(&self) -> bool {
        self.direction.as_ref().is_some_and(|direction| direction.candidate.is_none())
    }

    pub(super) fn may_campaign(&self) -> bool {
        match &self.direction {
            Some(direction) => direction.candidate == Some(self.me),
            None => !self.defers,
        }
    }

    /// Whether this server has to wait for a voter for which `has_answered` is false.
    pub(super) fn awaits_voter(&self, has_answered: impl Fn(&NodeId) -> bool) -> bool {
        let voters = self.direction.iter().flat_map(|direction| &direction.voters);
        voters.filter(|voter| **voter != self.me).any(|voter| !has_answered(voter))
    }
}
