//! Handles an operator's report that some peers are down: the server acts at once as it would after
//! its timeouts.
//!
//! Safety does not depend on the report being true. Each step here is one that a timeout may cause
//! at any moment. A false report may cost an election, and the requests that are refused meanwhile.

use crate::base::types::{NodeId, Time};
use crate::paxos::output::Output;
use crate::paxos::replica::{Replica, Role};

impl Replica {
    /// Stops waiting for the `absent` servers. If the rest is no majority, this server steps down.
    /// Otherwise a leader sends heartbeats at once, because servers may just have returned, and any
    /// other server forgets that it has searched for a leader in vain.
    pub(crate) fn note_absent(&mut self, now: Time, absent: &[NodeId], out: &mut Output) {
        let absent: Vec<NodeId> = self.peers().into_iter().filter(|peer| absent.contains(peer)).collect();
        self.heard.retain(|peer, _| !absent.contains(peer));
        if self.members().iter().filter(|member| !absent.contains(member)).count() < self.majority() {
            self.step_down(now, "an operator reports that a majority is down", out);
            return self.election.give_up_on_majority(now);
        }
        if self.promised.leader().is_some_and(|leader| absent.contains(&leader)) {
            self.election.stop_waiting_for_leader();
        }
        match self.role {
            Role::Leader(_) => _ = self.begin_round(out),
            // The pre-vote may have been lost or refused before the report. The next client request
            // starts a new one.
            Role::PreCandidate { .. } => self.restart_as_follower(now, out),
            Role::Follower | Role::Candidate { .. } => self.election.end_search(),
        }
    }
}
