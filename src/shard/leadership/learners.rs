//! Lets a leader readmit a *learner*: a server that lost its disk, returned with a new one, and
//! does not vote yet (W3).

use crate::bank::command;
use crate::base::types::{Incarnation, Incidental, NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::paxos::Replica;
use crate::paxos::message::Learner;
use crate::shard::io::CoreSettings;
use crate::shard::leadership::lag::Lag;
use crate::shard::proposing::requests::ProposalQueue;

/// The readmissions that a leader has proposed.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Readmissions {
    /// The latest proposal for each server.
    proposed: VecMap<NodeId, ProposedRejoin>,
    /// The lag of each learner's disk.
    lags: Incidental<VecMap<(NodeId, Incarnation), Lag>>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct ProposedRejoin {
    at: Time,
    incarnation: Incarnation,
    /// The leader's decided slot at that time. The `Rejoin` gets a later one.
    decided: Slot,
}

impl Readmissions {
    /// Handles a learner's message, and proposes to readmit the learner once it keeps up
    /// (Q11). After the readmission its answers count towards majorities, so a lagging learner
    /// would slow down every decision that needs them. If the proposal is lost, the learner's next
    /// message triggers another one.
    pub(crate) fn on_learner(
        &mut self,
        now: Time,
        from: NodeId,
        learner: &Learner,
        replica: &Replica,
        settings: &CoreSettings,
        queue: &mut ProposalQueue,
    ) {
        let leads = replica.is_leader() && replica.promised() == learner.ballot;
        let lag = self.lags.0.entry((from, learner.incarnation)).or_default();
        lag.record(now, learner.decided, replica.decided(), settings);
        let is_excluded = replica.membership().lacks_rejoin(from, learner.incarnation);
        let is_in_cluster = replica.lineup().is_listed(from);
        let last = self.proposed.get(&from);
        let was_proposed_recently =
            last.is_some_and(|last| now.since(last.at) < settings.timeouts.election());
        // A late message from an older disk must not replace the disk that was readmitted since.
        let is_admitted_disk_alive = replica.hears(now, from);
        // That disk may be silent for a while, or its `Rejoin` may still be undecided. A learner
        // that really runs in its place soon reports a slot that was decided after the proposal.
        let may_be_late = last.is_some_and(|last| {
            let took_effect = !replica.membership().lacks_rejoin(from, last.incarnation);
            let may_take_effect =
                last.incarnation != learner.incarnation && (queue.has_open_slots() || !queue.is_empty());
            (took_effect || may_take_effect) && learner.decided <= last.decided
        });
        if !leads
            || lag.is_behind()
            || !is_excluded
            || !is_in_cluster
            || was_proposed_recently
            || is_admitted_disk_alive
            || may_be_late
        {
            return;
        }
        let proposal =
            ProposedRejoin { at: now, incarnation: learner.incarnation, decided: replica.decided() };
        self.proposed.insert(from, proposal);
        let mut bytes = Vec::new();
        command::put_rejoin(&mut bytes, from, learner.incarnation, learner.ballot);
        queue.push_own(bytes);
    }
}
