//! Keeps the level of a cluster from rising while an operator tries a release.
//!
//! A server that *holds* a level reports it to its peers as the highest one that it supports, so a
//! leader of any release waits. The server still applies every level that its release knows.

use crate::base::codec::{Capabilities, kind};
use crate::base::config::rules::Feature;
use crate::node::event_loop::Node;
use crate::node::event_loop::state::NodeState;
use crate::transport::admin::command::AdminReport;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::wal::SharedDisk;

impl<D: SharedDisk> Node<D> {
    /// Tells the core and the peers up to which level this server lets its cluster rise.
    pub(super) fn announce_level(&mut self, state: &mut NodeState<D>) {
        let highest = state.shard.limits().highest_level;
        let level = state.wal.held_level().map_or(highest, |held| held.min(highest));
        state.shard.allow_level(level);
        let capabilities = Capabilities::up_to_level(level);
        self.conns.capabilities = capabilities;
        for peer in &self.peers {
            if let Some(token) = self.conns.dialled(*peer) {
                self.conns.send(token, kind::CAPABILITIES, &capabilities);
            }
        }
    }

    /// Ends this server's hold on the level.
    pub(super) fn release_level(&mut self, state: &mut NodeState<D>) -> AdminReport {
        if let Err(e) = state.wal.set_held_level(None) {
            return AdminReport::Failed(format!("{}: {e}", self.me));
        }
        self.announce_level(state);
        AdminReport::Done
    }
}

/// Returns a note if the server keeps its cluster below the level of its release.
pub(super) fn finding<D: SharedDisk>(state: &NodeState<D>) -> Option<Finding> {
    let level = state.wal.held_level()?.max(state.shard.bank().rules().level);
    (level < state.shard.limits().highest_level).then(|| {
        let missing = if Feature::RequestKeys.is_in(level) {
            ", so requests with metadata are refused"
        } else {
            ", so the idempotency key of a capture or a refund cannot be looked up, cancelling it does not \
             stop the payment, and requests with metadata are refused"
        };
        let text = format!("level {level} is held{missing}; `bank raise-level` makes the upgrade final");
        Finding::new(FindingKind::LevelHeld, text)
    })
}
