//! How a leader hands its leadership to another server, so that its cluster need not wait for an
//! election timeout. It does so before it stops, if it is too slow, or if an operator asks for it.
//!
//! Source: D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), section 3.10. The
//! successor, usually the most advanced follower, starts phase 1 at once, without a pre-vote, whose
//! purpose is to protect a healthy leader. Safety does not depend on this mechanism: a lost or
//! repeated message only delays a campaign or causes another one.

use crate::base::types::{Ballot, NodeId, Slot, Time};
use crate::paxos::message::{ForgottenVotes, Message};
use crate::paxos::output::{Event, Output};
use crate::paxos::replica::{Replica, Role};

/// Why a leader steps down before its server stops.
pub(crate) const STEP_DOWN_FOR_SHUTDOWN: &str = "it transfers leadership to another server";
/// Why a leader steps down for the server that an operator has chosen.
pub(crate) const STEP_DOWN_ON_REQUEST: &str = "another server was chosen to lead";
/// Why a slow leader steps down.
pub(crate) const STEP_DOWN_FOR_SLOWNESS: &str = "it is too slow, and transfers leadership to another server";

impl Replica {
    /// Steps down, unless a slot is in flight, whose clients would never get its outcome. Asks
    /// `successor` to campaign. Returns whether this server no longer leads.
    pub(crate) fn resign(
        &mut self,
        now: Time,
        successor: Option<NodeId>,
        why: &'static str,
        out: &mut Output,
    ) -> bool {
        let decided = self.decided;
        let ballot = self.promised;
        let Role::Leader(leader) = &self.role else { return true };
        if self.position > decided || leader.phase1_end > decided {
            return false;
        }
        if let Some(to) = successor {
            out.now.push((to, Message::Resign { ballot }));
        }
        self.step_down(now, why, out);
        // This server does not campaign before the others had their chance: they wait up to two
        // election timeouts for a silent leader. Once one of them campaigns, this server waits for
        // it like any follower.
        self.election.yield_until(now + self.timeouts.election() * 2);
        self.election.postpone(self.timeouts.election());
        true
    }

    /// Returns the best next leader: the most advanced follower that is able to lead, and for which
    /// `is_fit` is true.
    pub(crate) fn successor(&self, now: Time, is_fit: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let able = leader.progress.iter().filter(|(server, progress)| {
            let heard = now.since(progress.heard) < self.timeouts.election();
            **server != self.me
                && progress.is_member
                && heard
                && is_fit(**server)
                && progress.forgotten_votes == Some(ForgottenVotes::None)
                && progress.space.is_none()
        });
        able.max_by_key(|(_, progress)| progress.acked).map(|(server, _)| *server)
    }

    /// Whether this server leads, and `peer` has acknowledged all slots up to `slot`.
    pub(crate) fn has_replicated_to(&self, peer: NodeId, slot: Slot) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.get(&peer).is_some_and(|progress| progress.acked >= Some(slot))
    }

    /// Campaigns at once, because the leader steps down and has chosen this server as its
    /// successor. Ignores the request if this server is unable to lead.
    pub(super) fn on_resign(&mut self, now: Time, from: NodeId, ballot: Ballot, out: &mut Output) {
        // Somebody has campaigned since the switch.
        if ballot < self.promised {
            return;
        }
        let able = self.is_voter() && self.forgotten_votes() == ForgottenVotes::None && self.has_space();
        if !matches!(self.role, Role::Follower) || !able || !self.may_lead() {
            return out.events.push(Event::Ignored { from, what: "a transfer of leadership" });
        }
        out.events.push(Event::CampaignsAsSuccessor { from });
        self.campaign(now, out);
    }
}
