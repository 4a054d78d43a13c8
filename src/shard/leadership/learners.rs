//! How a leader readmits a server that lost its disk and returned with another one (W3).

use std::collections::BTreeMap;

use crate::bank::command;
use crate::base::types::{NodeId, Time};
use crate::paxos::Replica;
use crate::paxos::message::Learner;
use crate::shard::proposing::requests::ProposalQueue;
use crate::shard::settings::Settings;

/// The readmissions that a leader has proposed.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Readmissions {
    /// When it last proposed to readmit each server.
    proposed_at: BTreeMap<NodeId, Time>,
}

impl Readmissions {
    /// Proposes to readmit a learner once it has nearly caught up. From then on its answers count,
    /// and it would slow down every decision that needs them. If the proposal is lost, the
    /// learner's next message repeats it.
    pub(crate) fn on_learner(
        &mut self,
        now: Time,
        from: NodeId,
        learner: &Learner,
        replica: &Replica,
        settings: &Settings,
        queue: &mut ProposalQueue,
    ) {
        let leads = replica.is_leader() && replica.promised() == learner.ballot;
        let near = learner.decided.0 + settings.limits.window_slots >= replica.decided().0;
        let outside = replica.membership().is_outside(from, learner.incarnation);
        let known = settings.topology.roster().servers_of(settings.shard).any(|server| server == from);
        let early =
            self.proposed_at.get(&from).is_some_and(|at| now.since(*at) < settings.timeouts.election());
        // A late message from an older disk must not replace the disk that was readmitted since.
        let heard = replica.hears(now, from);
        if !leads || !near || !outside || !known || early || heard {
            return;
        }
        self.proposed_at.insert(from, now);
        let mut bytes = Vec::new();
        command::put_rejoin(&mut bytes, from, learner.incarnation, learner.ballot);
        queue.push_own(bytes);
    }
}
