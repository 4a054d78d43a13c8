//! Recovery (T4): a leader finishes transactions that stay *in doubt*, that is, for which its shard
//! has voted YES and received no outcome. The leader's *recoverer* runs the same commit machine
//! as a coordinator.

pub(crate) mod in_doubt;
pub(crate) mod session_expiry;
pub(crate) mod timers;

use crate::base::types::{NodeId, Time};
use crate::coordinator::{self, LinkEvent, RecoveryInput};
use crate::shard::proposing::requests::ResponseTarget;
use crate::shard::recovery::session_expiry::blocks_to_forget;
use crate::shard::{Event, Output, Shard};
use crate::two_phase::Expiry;

impl Shard {
    /// Pauses or resumes recovery. While it is paused, an expired timer is only restarted. Set
    /// files use this, so that the rows after a dead coordinator run into its locks however slow
    /// the machine is.
    pub(crate) fn pause_recovery(&mut self, is_paused: bool) {
        self.recovery_timers.set_paused(is_paused);
    }

    /// Passes the transactions whose timers have expired to the recoverer.
    pub(super) fn recover_in_doubt(&mut self, now: Time, out: &mut Output) {
        for range in self.recovery_timers.take_due(now) {
            let input = self.recovery_timers.on_timeout(
                now,
                range,
                &self.bank,
                &self.settings,
                &mut self.jitter,
                out,
            );
            if let Some(recover) = input {
                self.recovery_step(now, recover, out);
            }
        }
    }

    /// Starts the expiry of idle sessions (T7).
    pub(super) fn expire_idle_sessions(&mut self, now: Time, out: &mut Output) {
        let session_idle = self.settings.shared_timeouts.session_idle;
        let due = self.session_expiry.poll(now, session_idle, &self.bank, &self.replica, &self.requests);
        for session in due.retire {
            let expiry =
                Expiry::new(self.bank.joined_clusters(), self.bank.sessions().expired_around(session));
            self.recovery_step(now, RecoveryInput::Expire(session, expiry), out);
        }
        // No other cluster knows these sessions, so the close is also valid for a cluster that is
        // about to join.
        let added = self.settings.roster.clusters() - self.settings.topology.clusters;
        for blocks in blocks_to_forget(&due.forget, added, self.settings.limits.batch_bytes) {
            // If the queue is full, the next check tries again.
            let _ = self.enqueue(now, ResponseTarget::Nobody, 0, blocks);
        }
    }

    /// Handles an input from the connections to other clusters.
    pub(super) fn remote_input(&mut self, now: Time, input: LinkEvent, out: &mut Output) {
        if let Some(input) = self.take_remote(now, input) {
            self.recovery_step(now, input.into(), out);
        }
    }

    /// Steps the recoverer, and directly serves the requests that it sends to this server.
    pub(super) fn recovery_step(&mut self, now: Time, input: RecoveryInput, out: &mut Output) {
        let mut recoverer_output = coordinator::Output::default();
        self.recoverer.step(now, input, &mut recoverer_output);
        out.events.extend(recoverer_output.events.into_iter().map(Event::Recovery));
        // The recoverer reaches its own shard only through this server. Peers do not expect a
        // client on their connections.
        let is_peer = |server: &NodeId| self.settings.roster.shard_of(*server) == self.settings.shard;
        out.connect.extend(recoverer_output.connect.into_iter().filter(|server| !is_peer(server)));
        let mut answers = Vec::new();
        for (to, request) in recoverer_output.send {
            if to == self.settings.me {
                answers.extend(self.request(now, ResponseTarget::Recoverer, request, out));
            } else {
                out.remote.push((to, request));
            }
        }
        for response in answers {
            self.reply(now, ResponseTarget::Recoverer, response, out);
        }
    }
}
