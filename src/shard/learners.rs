//! How a leader readmits a server that lost its disk and returned with another one (W3).

use crate::bank::command;
use crate::paxos::message::Learner;
use crate::shard::Shard;
use crate::types::{NodeId, Time};

impl Shard {
    /// Proposes to readmit a learner once it has nearly caught up. From then on its answers count,
    /// and it would slow down every decision that needs them. If the proposal is lost, the
    /// learner's next message repeats it.
    pub(super) fn on_learner(&mut self, now: Time, from: NodeId, m: &Learner) {
        let leads = self.replica.is_leader() && self.replica.promised() == m.ballot;
        let near = m.decided.0 + self.limits.window_slots >= self.replica.decided().0;
        let outside = self.replica.membership().is_outside(from, m.incarnation);
        let known = self.topology.roster().servers_of(self.shard).any(|server| server == from);
        let early = self.readmissions.get(&from).is_some_and(|at| now.since(*at) < self.timeouts.election());
        // A late message from an older disk must not replace the disk that was readmitted since.
        let heard = self.replica.hears(now, from);
        if !leads || !near || !outside || !known || early || heard {
            return;
        }
        self.readmissions.insert(from, now);
        let mut bytes = Vec::new();
        command::put_rejoin(&mut bytes, from, m.incarnation, m.ballot);
        self.requests.push_own(bytes);
    }
}
