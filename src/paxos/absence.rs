//! What a server does when an operator tells it which of its peers are down: it acts at once as it
//! would after its time-outs.
//!
//! Safety does not depend on the news being true. Each step here is one that a time-out may cause
//! at any moment. False news may cost an election, and the requests that are refused meanwhile.

use crate::base::types::{NodeId, Time};
use crate::paxos::output::Output;
use crate::paxos::replica::{Replica, Role};

impl Replica {
    /// Stops waiting for the `absent` servers, and addresses all others at once, because they may
    /// just have returned.
    pub(crate) fn note_absent(&mut self, now: Time, absent: &[NodeId], out: &mut Output) {
        let absent: Vec<NodeId> = self.peers().into_iter().filter(|peer| absent.contains(peer)).collect();
        self.heard.retain(|peer, _| !absent.contains(peer));
        if self.servers.len() - absent.len() < self.majority() {
            self.step_down(now, "an operator reports that a majority is down", out);
            return self.election.miss_majority(now);
        }
        if self.promised.leader().is_some_and(|leader| absent.contains(&leader)) {
            self.election.miss_leader();
        }
        match self.role {
            Role::Leader(_) => _ = self.begin_round(out),
            // Its pre-vote was lost or refused before the change. The next client starts a new one.
            Role::PreCandidate { .. } => self.resume(now, out),
            Role::Follower | Role::Candidate { .. } => self.election.end_search(),
        }
    }
}
