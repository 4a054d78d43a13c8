//! Stops a server gracefully: no request fails, except on connections to the stopping server.
//!
//! The server stops accepting connections, transfers its leadership to another server of its
//! cluster, finishes the requests in its gateway, and closes client connections once their replies
//! are sent. Each step has a time limit. A second `Control::Leave` is ignored, but `Control::Stop`
//! takes effect at once.

use std::time::Duration;

use crate::base::types::Time;
use crate::node::event_loop::Node;
use crate::node::event_loop::state::NodeState;
use crate::shard::Input;
use crate::transport::connections::ReceivedItem;
use crate::wal::{MissingFiles, SharedDisk};

/// The time limit for the whole shutdown, including the wait for another leader.
const GRACE: Duration = Duration::from_secs(5);
/// The time within the shutdown at which open requests time out. The rest is for sending their
/// replies (Q2).
const ANSWERS_DUE: Duration = Duration::from_secs(4);
/// The time for which the server waits for another leader, in election timeouts. The cluster may
/// have to elect one without its help.
const LEADERSHIP_TRANSFER: u32 = 3;

/// The state of a graceful shutdown in progress.
pub(super) struct ShutdownState {
    deadline: Time,
    transfer_deadline: Time,
    answers_due: Time,
    /// Whether the client connections are being closed.
    closing: bool,
}

impl<D: SharedDisk> Node<D> {
    pub(super) fn begin_shutdown(&mut self, state: &mut NodeState<D>, now: Time, inputs: &mut Vec<Input>) {
        if self.operator.shutdown.is_some() {
            return;
        }
        log::info!("{} is told to stop", self.me);
        self.listeners.close();
        state.wal.hasten_census();
        self.announce_stop(&state.shard);
        inputs.push(Input::Leave);

        let answers_due = now + ANSWERS_DUE;
        let transfer_deadline =
            answers_due.min(now + self.conns.context.timeouts.election() * LEADERSHIP_TRANSFER);
        self.operator.shutdown =
            Some(ShutdownState { deadline: now + GRACE, transfer_deadline, answers_due, closing: false });
    }

    /// Makes the server stop after this turn, without waiting for clients or a new leader.
    pub(super) fn stop_after_turn(&mut self, now: Time) {
        self.operator.shutdown =
            Some(ShutdownState { deadline: now, transfer_deadline: now, answers_due: now, closing: false });
    }

    /// Advances a shutdown: once the wait for another leader is over, closes the gateway to new
    /// requests. Returns whether the server may stop now, because it has finished or has run out of
    /// time.
    pub(super) fn advance_shutdown(
        &mut self,
        state: &NodeState<D>,
        now: Time,
        received: &mut Vec<ReceivedItem>,
    ) -> bool {
        let Some(shutdown) = &mut self.operator.shutdown else { return false };
        if self.operator.is_disconnected || now >= shutdown.deadline && !state.wal.is_replacing_files() {
            if state.wal.missing_files().is_some() {
                log::error!("{} stops although it has lost files; its next start needs its peers", self.me);
            }
            return true;
        }
        if !state.shard.may_stop(now) && now < shutdown.transfer_deadline {
            return false;
        }
        if !std::mem::replace(&mut shutdown.closing, true) {
            self.gateway.stop_accepting(shutdown.answers_due);
        }
        self.conns.flush(received);
        // W5: only this process can still replace a lost file.
        let has_all_files = state.wal.census_due() > now
            && !matches!(state.wal.missing_files(), Some(MissingFiles::UntilSnapshot));
        has_all_files && !self.gateway.has_clients() && self.conns.has_drained()
    }
}
